"""Links between real Raft hosts: heartbeats replace pings, and dead links are still noticed."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import subprocess
import sys
import time
from typing import TYPE_CHECKING, NamedTuple

import pytest

from cluster.membership.cluster_file import save
from cluster.transport.outgoing import DEAD_AFTER_S, MAX_ROUND_TRIP_S, PING_AFTER_S
from tests.support.cluster.runtime_vault import Vault, VaultNode
from tests.support.cluster.wire import Wire
from tests.support.waiting import until
from tools.bench.builds import CHECKOUT, Build

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.search

NOTICED_S = DEAD_AFTER_S + 0.5
"""An answer may wait 0.2 s for its frame, and the rest is for a busy machine."""
OBSERVED_S = DEAD_AFTER_S + 1.5


class Pair(NamedTuple):
    """Nodes 1 and 2, and the wires of their links to each other."""

    one: VaultNode
    two: VaultNode
    there: Wire
    back: Wire


def is_answered(node: VaultNode, peer: int) -> bool:
    return any(each.node_id == peer and each.rtt_ms for each in node.runtime.host.status().peers)


def connects(node: VaultNode, peer: int) -> int:
    """How often the link to the peer came up; it must be up now."""
    (link,) = (each for each in node.mesh_node.links.report() if each.peer == peer)
    assert link.connected
    return link.connects


async def seconds_until_down(node: VaultNode, peer: int) -> float:
    began = time.monotonic()
    await until(lambda: not node.mesh_node.links.connected(peer), 10)
    return time.monotonic() - began


@pytest.fixture
async def pair(tmp_path: Path) -> AsyncIterator[Pair]:
    vault = Vault(tmp_path, nodes=3)
    one, two, cluster = vault.nodes[1], vault.nodes[2], vault.mesh.cluster
    with Wire(cluster.node(2).peer) as there, Wire(cluster.node(1).peer) as back:
        one.addresses, two.addresses = {2: there.address}, {1: back.address}
        await vault.start()
        await until(lambda: vault.led() and is_answered(one, 2) and is_answered(two, 1))
        yield Pair(one, two, there, back)
        await vault.stop()


async def test_links_with_answered_heartbeats_stay_up_without_pings(pair: Pair) -> None:
    async with asyncio.timeout(30):  # a stall of the machine rightly causes a ping
        before = None
        while before != (now := pair.there.returned_bytes + pair.back.returned_bytes):
            before = now
            await asyncio.sleep(OBSERVED_S)
    assert (connects(pair.one, 2), connects(pair.two, 1)) == (1, 1)


@pytest.mark.parametrize("direction", ["there", "back"])
async def test_of_two_links_only_the_silent_one_is_closed(pair: Pair, direction: str) -> None:
    """Its node still gets frames over the other link, whose node gets no more answers."""
    sender, receiver = (pair.one, pair.two) if direction == "there" else (pair.two, pair.one)
    getattr(pair, direction).silent = True
    assert await seconds_until_down(sender, receiver.node_id) < NOTICED_S
    await asyncio.sleep(PING_AFTER_S)  # by now the other link would be closed too
    assert connects(receiver, sender.node_id) == 1
    getattr(pair, direction).silent = False
    await until(lambda: is_answered(sender, receiver.node_id))


async def test_links_without_heartbeats_are_watched_with_pings(pair: Pair) -> None:
    pair.two.runtime.host.halt()
    await asyncio.sleep(OBSERVED_S)
    assert (connects(pair.one, 2), connects(pair.two, 1)) == (1, 1)
    pair.there.silent = pair.back.silent = True
    noticed = seconds_until_down(pair.one, 2), seconds_until_down(pair.two, 1)
    assert max(await asyncio.gather(*noticed)) < NOTICED_S


async def test_late_answers_do_not_keep_a_silent_link_open(pair: Pair) -> None:
    links, began = pair.one.mesh_node.links, time.monotonic()
    pair.there.silent = True
    while links.connected(2):
        assert time.monotonic() - began < NOTICED_S
        links.answered(2, MAX_ROUND_TRIP_S + 0.1)
        await asyncio.sleep(0.05)


OTHER_PROCESS = """
import asyncio, sys
from pathlib import Path
from cluster.membership.cluster_file import load
from tests.support.cluster.runtime_vault import Vault

async def main():
    vault = Vault(Path(sys.argv[1]), 3)
    vault.mesh.cluster = load(vault.root / "cluster.json")
    await vault.start(2)
    while await asyncio.to_thread(sys.stdin.readline):
        print(vault.nodes[2].mesh_node.links.report()[0].connects, flush=True)

asyncio.run(main())
"""


async def test_a_peer_keeps_its_links_until_it_is_paused(tmp_path: Path) -> None:
    vault = Vault(tmp_path, nodes=3)
    save(tmp_path / "cluster.json", vault.mesh.cluster)
    vault.mesh.tls(2)
    one = vault.nodes[1]
    async with contextlib.AsyncExitStack() as closing:
        await vault.start(1, 3)
        closing.push_async_callback(vault.stop)
        peer = await asyncio.create_subprocess_exec(
            *(sys.executable, "-c", OTHER_PROCESS, tmp_path),
            env=Build(source=CHECKOUT).environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        closing.push_async_callback(peer.communicate)
        closing.callback(peer.kill)
        await until(lambda: is_answered(one, 2), 60)
        await asyncio.sleep(OBSERVED_S)
        peer.stdin.write(b"\n")
        assert (connects(one, 2), int(await peer.stdout.readline())) == (1, 1)
        peer.send_signal(signal.SIGSTOP)
        assert await seconds_until_down(one, 2) < NOTICED_S
        peer.send_signal(signal.SIGCONT)
        await until(lambda: is_answered(one, 2))
