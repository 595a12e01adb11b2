"""An upgrade from release 0.1.0 under load, with real processes."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys

import pytest

from quorumvault.local.cluster import ClusterError
from tests.support.deploy.builds import BUILD_TIMEOUT_S, RELEASED, released_checkout
from tests.support.deploy.customers import Crowd, crowd
from tests.support.system.released_vault import PROGRAM, ReleasedVault, killed_at, released_vault

FORMER = ("env", "-u", "PYTHONPATH", str(RELEASED / "0.1.0/.venv/bin/quorumvault"))
KILLED = -signal.SIGKILL


@pytest.fixture
def installed_first_release():
    checkout = released_checkout("0.1.0")
    # That release has no workspace, so Cargo would find the one of the clone around it.
    manifest = checkout / "engines/Cargo.toml"
    if "[workspace]" not in (text := manifest.read_text()):
        manifest.write_text(f"{text}\n[workspace]\n")
    argv = ["make", "-C", checkout, ".venv/.ready"]
    subprocess.run(argv, check=True, timeout=BUILD_TIMEOUT_S)


async def shown(*argv: object) -> int:
    done = await asyncio.to_thread(subprocess.run, argv, check=False)
    sys.stdout.write(f"-> {done.returncode}\n")
    return done.returncode


async def finalize(vault: ReleasedVault, *options: str, program=PROGRAM) -> int:
    directory = vault.root / "cluster"
    return await shown(*program, "cluster", "finalize", "--cluster", directory, *options)


async def roll(vault: ReleasedVault, clients: Crowd, program, *numbers: int) -> None:
    for number in numbers or vault.nodes:
        await vault.terminate(number)
        vault.nodes[number].program = program
        await vault.start([number])
        await clients.served()


async def refuses_the_downgrade(vault: ReleasedVault, released_file: bytes) -> None:
    await vault.terminate(1)
    node = vault.nodes[1]
    node.program = FORMER
    finalized_file = node.cluster_file.read_bytes()
    for content, line in ((released_file, "has format 7"), (finalized_file, "field `level`")):
        node.cluster_file.write_bytes(content)
        with pytest.raises(ClusterError, match=line) as refused:
            await vault.start([1])
        sys.stdout.write(f"{refused.value}\n")


@pytest.mark.platform
@pytest.mark.timeout(1200, func_only=True)
@pytest.mark.usefixtures("installed_first_release")
async def test_upgrade_downgrade_and_upgrade_work_and_finalize_survives_a_kill_at_each_step(
    tmp_path,
):
    async with released_vault(tmp_path / "vault") as vault:
        released_file = vault.nodes[1].cluster_file.read_bytes()
        status = ("cluster", "status", "--connection", vault.connection_file)
        for node in vault.nodes.values():
            node.program = FORMER
        await vault.start()
        async with crowd(vault.connection_file, tmp_path) as clients:
            await roll(vault, clients, PROGRAM)
            assert await finalize(vault, "--dry-run") == 0
            for step in ("written", "renamed"):
                assert await finalize(vault, program=killed_at(step)) == KILLED
            await roll(vault, clients, FORMER)  # no node has the file, so the way back is open

            for number, step in enumerate(("written", "renamed", "stored"), start=1):
                await roll(vault, clients, killed_at(step), number)
            await roll(vault, clients, PROGRAM, 4)
            await shown(*PROGRAM, *status)
            await shown(*FORMER, *status)
            assert await finalize(vault) == 4  # node 6 is too old
            await vault.terminate(6)
            assert await finalize(vault) == 4  # and now away
            await roll(vault, clients, PROGRAM, 6)
            assert {node.stored() for node in vault.nodes.values()} == {(1, 3)}

            for number in (1, 1, 2, 3, 4, 6):  # node 1 dies the first time before it has the file
                assert await finalize(vault, program=killed_at("sent")) == KILLED
                if vault.nodes[number].program != PROGRAM:
                    assert await vault.nodes[number].process.wait() == KILLED
                    await roll(vault, clients, PROGRAM, number)
                await clients.served()
            assert await finalize(vault) == 0
            assert {node.stored() for node in vault.nodes.values()} == {(5, 7)}

            await refuses_the_downgrade(vault, released_file)
            await roll(vault, clients, PROGRAM, 1)
        sys.stdout.write(f"{sum(each.calls for each in clients.customers)} calls, none failed\n")
