"""Twelve devices of one account recover at the same time, more than the account has guesses."""

import asyncio
import contextlib

import pytest

from chaos.process.clock import SOURCE, WallClock
from chaos.process.disk_shim import build
from quorumvault import AsyncVault
from quorumvault._io.transport import Transport

pytestmark = pytest.mark.system


async def test_each_device_gets_the_key_with_one_attempt_and_one_proof(
    shared_vault, tmp_path, monkeypatch
):
    """With -s, it prints the number of requests. A busy machine adds copies of them."""
    requests, send = [], Transport.send

    async def recording(transport, endpoint, request, *others):
        requests.extend([] if request.connect_only else [request])
        return await send(transport, endpoint, request, *others)

    async def call(number, operation):
        state_file = tmp_path / f"{number}.json"
        async with AsyncVault.from_connection(
            shared_vault.connection_file, "twelve-healthy", state_file=state_file, timeout_s=120
        ) as phone:
            return await operation(phone, "right")

    key = (await call("first", AsyncVault.register)).backup_key
    monkeypatch.setattr(Transport, "send", recording)
    assert await asyncio.gather(*(call(n, AsyncVault.recover) for n in range(12))) == [key] * 12
    print(f"\n{len(requests)} requests")  # noqa: T201
    assert len({each.body for each in requests if each.path.split("?")[0] == "/v1/attempts"}) == 12
    assert len({each.body for each in requests if each.path.endswith("/proof")}) == 12


@pytest.fixture
def troubled_vault(killable_vault, tmp_path):
    """The clock of node 1 is ten minutes behind."""
    node = killable_vault.cluster.nodes[1]
    clock = WallClock(build(tmp_path, SOURCE), tmp_path / "clock")
    usual = node.environment
    node.environment = {**usual, **clock.environment, "LD_PRELOAD": str(clock.library)}
    killable_vault.kill(1)
    killable_vault.restart(1)
    node.environment = usual
    clock.jump(-600_000)
    yield killable_vault
    clock.close()


@pytest.mark.gate
async def test_each_device_gets_the_key_despite_abandoned_calls_a_dead_node_and_a_slow_clock(
    troubled_vault, tmp_path, seeded
):
    def device(number):
        state_file = tmp_path / f"{number}.json" if number % 2 else None
        return AsyncVault.from_connection(
            troubled_vault.connection_file, "twelve", state_file=state_file, timeout_s=120
        )

    async def recover(number):
        async with device(number) as phone:
            if number % 3 == 0:
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(phone.recover("right"), seeded.uniform(0.1, 1))
            return await phone.recover("right")

    async with device(13) as first:
        key = (await first.register("right")).backup_key
        recoveries = [asyncio.create_task(recover(number)) for number in range(12)]
        await asyncio.wait(recoveries, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.to_thread(troubled_vault.kill, 2)
        assert await asyncio.gather(*recoveries, return_exceptions=True) == [key] * 12
        assert (await first.status()).state == "active"
