"""Peers refuse a node that runs on an old copy of its disk, and the node is replaced.

raft-host.md, Rolled-back disks, rule (c): same incarnation, same term, fewer entries.
"""

from __future__ import annotations

import asyncio
import sys
import time
from typing import TYPE_CHECKING

import pytest

from chaos.clients.client import Endpoints
from chaos.process import replacement
from tests.support.system.background_load import Load
from tests.support.system.disk_vault import SMALL_LIMIT
from tests.support.system.judgement import judge

if TYPE_CHECKING:
    import random

    from tests.support.system.disk_vault import DiskVault

pytestmark = pytest.mark.system

SERVED_AGAIN_S = 30.0


async def started_on_a_copy_of_this_term(
    vault: DiskVault, victim: int, load: Load
) -> tuple[int, str]:
    """Start a node on a copy of its disk; returns exit code and message.

    The node must not have voted since the copy was made. If there was an election meanwhile (the
    node was paused for the copy), its HSM has a newer stamp and refuses the copy without any peer.
    Then the right disk is restored, and the test tries again.
    """
    for _ in range(5):
        vault.cluster.pause(victim)
        await asyncio.to_thread(vault.disks[victim].copy)
        vault.cluster.resume(victim)
        await asyncio.to_thread(vault.until_ready, victim)
        await load.progress(100, SERVED_AGAIN_S)
        await asyncio.to_thread(vault.kill, victim)
        vault.disks[victim].use_copy()
        code, line = await asyncio.to_thread(vault.refused, victim)
        if code != 8:
            return code, line
        assert "older than the HSM's stamp" in line
        vault.disks[victim].restore_original()
        await asyncio.to_thread(vault.restart, victim)
    pytest.fail("every copy of the disk was followed by an election")


@pytest.mark.gate
async def test_peers_refuse_a_rolled_back_node_and_it_is_replaced(
    disk_vault: DiskVault, seeded: random.Random
) -> None:
    vault = disk_vault
    victim = max(vault.disks.keys() & set(vault.ids))  # a new node's disk cannot be exchanged
    async with (
        await Endpoints.connect(vault.connection_file, limit=SMALL_LIMIT) as endpoints,
        Load(endpoints, 4, seeded, "rolled-back") as load,
    ):
        await load.start()
        code, line = await started_on_a_copy_of_this_term(vault, victim, load)
        assert code == 70
        assert line.startswith("quorumvault: fatal: the data directory is older than what node ")
        assert "it was rolled back; replace the node with 'quorumvault member replace" in line
        # From now on no copy of this directory may start, not even the right one, because the node
        # must be replaced.
        code, line = await asyncio.to_thread(vault.refused, victim)
        assert code in (8, 70)
        assert "quorumvault member replace" in line
        began = time.monotonic()
        new = await asyncio.to_thread(
            lambda: vault.call(replacement.replace(vault.cluster, victim))
        )
        sys.stdout.write(f"replaced by node {new} in {time.monotonic() - began:.1f} s\n")
        await asyncio.to_thread(vault.until_ready)
        await load.everybody(SERVED_AGAIN_S)
        await load.stop()
    async with await Endpoints.connect(vault.connection_file, limit=SMALL_LIMIT) as endpoints:
        for client in load.clients:
            client.vault = endpoints
        await judge(vault, load.clients)
