"""Finds the shards whose election waits for an HSM stamp, so that this time is not counted.

A request for votes and each answer leave a node only after its stamp, which may take
longer than any timeout. But a node sends its marks before the stamp. So a peer whose mark
has a term in which it has not spoken yet is writing a stamp. A peer may lie, so each wait for it
ends after STAMP_WAIT_NS. Safety never depends on any of this (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import STAMP_WAIT_NS
from cluster.raft.proposals import NO_NODE
from cluster.raft.state import CANDIDATE

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from cluster.raft.rollback_check import PeerMemory
    from cluster.raft.state import Group, HostState, Peer


class StampWaits:
    """The shards in which an election may be under way."""

    def __init__(self, core: HostState, memory: PeerMemory) -> None:
        self._core = core
        self._memory = memory
        self._electing: set[int] = set()

    def watch(self, shards: Iterable[int]) -> None:
        """This node or a peer has a new term or vote on its disk for these shards."""
        self._electing.update(shards)

    def waiting_shards(self, unstamped: Container[int], now: int) -> list[int]:
        """The shards whose election timer stands still in this tick."""
        waiting = [
            shard
            for shard in sorted(self._electing)
            if self._waits_for_a_peer(self._core.groups[shard], now) or shard in unstamped
        ]
        self._electing = set(waiting)
        return waiting

    def _waits_for_a_peer(self, group: Group, now: int) -> bool:
        waits = False
        for node in group.voters:
            peer = self._core.peers.get(node)
            if peer is None or not (peer.heard(now) and peer.hsm):
                continue
            marked = self._memory.term_of(node, group.shard)
            if _is_awaited(group, peer, marked):
                waits |= now < group.awaited.setdefault((node, marked), now + STAMP_WAIT_NS)
        return waits


def _is_awaited(group: Group, peer: Peer, marked: int) -> bool:
    """Whether the election depends on this peer, whose disk has the term `marked`."""
    spoken = peer.spoken.get(group.shard, (0, False))
    silent = spoken < (marked, False)
    if marked == group.term + 1:
        return silent  # It will ask for votes: a second candidate would split them.
    if marked != group.term or group.leader != NO_NODE:
        return False
    if group.role == CANDIDATE:
        return silent  # It will answer this node's request.
    # This node's candidate waits for the stamps of other voters, until it gives up.
    return group.vote == peer.node_id and spoken == (marked, False)
