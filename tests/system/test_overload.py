"""Five real nodes under twice the load that their slow HSMs can serve (I14)."""

import asyncio
import contextlib
import json
import time

import aiohttp
import pytest

from chaos.bench import load
from chaos.local.cluster import ProcessCluster, answers
from chaos.process.slow_hsm import SlowHsm
from quorumvault import AsyncVault, Unavailable, WrongPassword
from tests.support.waiting import until
from tools.bench.builds import Build, balance_leaders
from tools.bench.devices import Devices

pytestmark = pytest.mark.search

HMAC_S, SHARDS, LOAD_S = 0.08, 5, 150
CAPACITY = 5 / (20 * HMAC_S)
"""Five HSMs share the 20 HMACs of each recovery."""


@contextlib.asynccontextmanager
async def slow_vault(root, hsm, workers):
    """A vault with a second tenant, whose connection file is `second.json`."""
    tenant = f'iss = "second"\nalg = "EdDSA"\npublic_key_file = "{root}/tenant/public.pem"\n'
    vault = await ProcessCluster.create(
        root, wan="none", shards=SHARDS, grace_s=30, workers=workers,
        settings=f"[[tenants]]\n{tenant}",
    )  # fmt: skip
    try:
        for node in vault.nodes.values():
            node.environment |= hsm.environment
        await vault.start()
        await asyncio.to_thread(balance_leaders, vault.connection_file)
        second = vault.connection()
        second["tenant"]["iss"] = "second"
        (root / "second.json").write_text(json.dumps(second))
        yield vault
    finally:
        await vault.stop()


def device(file, account):
    state = file.with_name(f"{account}.state")
    return AsyncVault.from_connection(file, account, state_file=state, hazmat_identity_ksf=True)


async def register(file, account, typos):
    async with device(file, account) as phone:
        await phone.register(load.PASSWORD, load.KEY)
        for number in range(typos):
            with pytest.raises(WrongPassword):
                await phone.recover(b"typo %d" % number)


async def recover(file, account):
    async with device(file, account) as phone:
        return await phone.recover(load.PASSWORD)


async def keep_trying(file, account):
    while True:
        with contextlib.suppress(Unavailable):
            return await recover(file, account)


async def until_metric(session, nodes, name, total):
    """Wait until the metric's sum over these nodes and all labels is at least `total`."""
    prefix = f"quorumvault_{name}{{"
    while True:
        lines = []
        for node in nodes:
            async with session.get(f"http://{node.entry.ops}/metrics") as answer:
                lines += (await answer.text()).splitlines()
        if sum(float(x.split()[-1]) for x in lines if x.startswith(prefix)) >= total:
            return


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("workers", [1, 2])
async def test_last_guesses_a_small_tenant_and_elections_get_through(tmp_path, workers):
    hsm, accounts = SlowHsm(tmp_path / "delay"), load.Accounts(250)
    owners = [f"owner-{number}" for number in range(10)]
    async with (
        slow_vault(tmp_path / "vault", hsm, [workers] * 5) as vault,
        aiohttp.ClientSession() as session,
    ):
        file, second = vault.connection_file, vault.root / "second.json"
        await load.register(file, accounts)
        await asyncio.gather(register(second, "small", 0), *(register(file, x, 9) for x in owners))
        hsm.set(workers * HMAC_S)  # each worker has its own session
        with Devices.of(Build(), accounts, "--crowd") as devices:
            crowd = asyncio.create_task(
                asyncio.to_thread(devices.call, "recover", file, LOAD_S, per_second=2 * CAPACITY)
            )
            *survivors, victim = nodes = list(vault.nodes.values())
            await until(lambda: all(b'"busy"' in each.log.read_bytes() for each in nodes), 60)
            keys = asyncio.gather(*(keep_trying(file, owner) for owner in owners))
            for _ in range(8):
                assert await recover(second, "small") == load.KEY
            for node in nodes:
                assert await answers(session, f"http://{node.entry.ops}/readyz")

            await asyncio.wait_for(until_metric(session, [victim], "raft_leader", 1), 5)
            killed_at = time.monotonic()
            await vault.kill(victim.id)
            await until_metric(session, survivors, "raft_leader", SHARDS)
            failover_s = time.monotonic() - killed_at
            assert not crowd.done()
            assert failover_s < 5

            assert await keys == [load.KEY] * len(owners)
            outcome = await crowd
    assert len(outcome.ended_s) > CAPACITY * LOAD_S / 2
    assert set(outcome.failures) == {"Unavailable"}
    print(f"failover {failover_s:.1f} s, {len(outcome.ended_s)} of {outcome.started} calls")  # noqa: T201
