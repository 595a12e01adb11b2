"""Finds the shards whose election waits for a write to an HSM, so that their timers can pause.

A node sends a vote, or a request for votes, only after its HSM has recorded the term (the *stamp*).
That may take longer than any timeout. But the node reports its position on disk (its *mark*) before
the stamp. So if a peer's mark has a term in which the peer has sent no election message yet, the
peer is writing a stamp. A peer may lie, so each wait for it ends after STAMP_WAIT_NS. Safety never
depends on any of this (I10).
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
    """Tracks the shards in which an election may be waiting for a write to an HSM."""

    def __init__(self, core: HostState, memory: PeerMemory) -> None:
        self._core = core
        self._memory = memory
        self._electing: set[int] = set()

    def watch(self, shards: Iterable[int]) -> None:
        """Watch these shards, in which this node or a peer has stored a new term or vote."""
        self._electing.update(shards)

    def waiting_shards(self, unstamped: Container[int], now: int) -> list[int]:
        """Return the shards whose election timer is paused in this tick for an HSM stamp."""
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
            if _election_needs(group, peer, marked):
                deadlines = group.peer_stamp_deadlines
                waits |= now < deadlines.setdefault((node, marked), now + STAMP_WAIT_NS)
        return waits


def _election_needs(group: Group, peer: Peer, marked: int) -> bool:
    """Whether this node should pause its election timer to wait for a message from `peer`.

    `marked` is the highest Raft term that the peer has reported to have on its disk.
    """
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
