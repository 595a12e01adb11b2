"""Election timeouts, and which node should lead a shard.

Each seat has its own timeout slot, shifted by shard and term, so that after the loss of a leader
one node campaigns well before all others. The slot replaces the random timeouts of raft-rs. That
also keeps a simulation repeatable from its seed. Safety never depends on timeouts (I10).

A late follower may lack committed entries, and then cannot win. So when a leader falls silent, the
other voters take the first slots in the order of their logs, which they know from the marks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import LINK_5
from cluster.limits import (
    ELECTION_GAP_TICKS,
    ELECTION_SLOTS,
    ELECTION_TICKS,
    MIN_ELECTION_TICKS,
    RELUCTANCE_TICKS,
    SPREAD_LAG_ENTRIES,
)
from cluster.raft.progress import progress_by_node

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from random import Random

    from cluster.raft.rollback_check import PeerMemory
    from cluster.raft.state import Group, HostState
    from cluster.schema import ShardMark
    from cluster.types import NodeId, Seat, ShardId
    from quorumvault_engines._engines import GroupStatus, MultiRaft

NO_TERM = -1


def election_slot(core: HostState, memory: PeerMemory, group: Group) -> int:
    """This node's place in the order of campaigns, from 0."""

    def rank(node: NodeId, mark: ShardMark) -> tuple[int, int, int]:
        slot = (core.config.seats[node] + group.shard + group.term) % ELECTION_SLOTS
        return -mark.term, -mark.last_index, slot

    own, peers = rank(core.config.node_id, group.mark), core.peers
    # A peer with link 4 keeps the slot of its seat, which another node must not take.
    if group.leader not in peers or any(x.connected and x.version < LINK_5 for x in peers.values()):
        return own[-1]
    rivals = [node for node in group.voters if node in peers and node != group.leader]
    return sum(rank(node, memory.mark_of(node, group.shard)) < own for node in rivals)


def slot_ticks(slot: int, *, reluctant: bool) -> int:
    """Ticks without a leader after which a node campaigns, before the random 0 or 1.

    Reluctant nodes time out after all others. They have slots of their own, because they may be all
    that is left.
    """
    return MIN_ELECTION_TICKS + ELECTION_GAP_TICKS * slot + (RELUCTANCE_TICKS if reluctant else 0)


class ElectionTimeouts:
    """Sets the timeouts of one node's groups."""

    def __init__(self, raft: MultiRaft, shards: Sequence[int], random: Random) -> None:
        self._raft = raft
        self._random = random
        self._set = dict.fromkeys(shards, (NO_TERM, 0, 0))
        """By shard: the term, ticks and leader as last set."""
        self._may_campaign = dict.fromkeys(shards, True)
        self._stale: set[int] = set()

    def mark_stale(self, shards: Iterable[int]) -> None:
        """The term, members or stamp of these shards have changed since their timeout was set."""
        self._stale.update(shards)

    def take_stale(self) -> list[int]:
        """The shards that were marked, or whose leader has just fallen silent; ascending."""
        stale, self._stale = self._stale, set()
        stale.update([x for x in self._set if self._raft.election_timeout(x)[1] == ELECTION_TICKS])
        return sorted(stale)

    def allow_campaign(self, shard: ShardId, *, allowed: bool) -> None:
        """Forbid elections while this node cannot stamp its own vote, or allow them again.

        This node could not win, but would disturb a leader that all other nodes can reach. The
        ticks continue, so it keeps its own leadership and notices a lost leader.
        """
        if self._may_campaign[shard] != allowed:
            self._may_campaign[shard] = allowed
            self._raft.set_reluctant(shard, not allowed)

    def update(self, group: Group, ticks: int) -> None:
        """Set the timeout. Nodes without a leader may disagree on their slots, and add 0 or 1."""
        new = group.term, ticks, group.leader
        if self._set[group.shard] != new:
            self._set[group.shard] = new
            extra = 0 if group.leader else self._random.randrange(2)
            self._raft.set_election_timeout(group.shard, ticks + extra)


def preferred_node(shard: ShardId, seats: Mapping[NodeId, Seat]) -> NodeId:
    """The node that should lead the shard: of seat 1 + shard mod the number of seats."""
    by_seat = sorted((seat, node) for node, seat in seats.items())
    return by_seat[shard % len(by_seat)][1]


def nearly_matched(status: GroupStatus, node: NodeId) -> bool:
    """The voter replicates and is at most a few entries behind.

    This does not test whether the voter is heard: raft-rs clears that flag at the start of each
    election timeout.
    """
    progress = progress_by_node(status).get(node)
    if progress is None or node not in status.voters:
        return False
    near = progress.matched + SPREAD_LAG_ENTRIES >= status.last_index
    return near and progress.is_replicating(status.last_index)


def best_successor(status: GroupStatus, node_id: NodeId, willing: set[NodeId]) -> NodeId | None:
    """Of the voters that are willing to lead, the one that has most of this leader's log."""
    matched = {
        peer: progress.matched
        for peer, progress in progress_by_node(status).items()
        if peer != node_id and peer in status.voters and peer in willing
        if progress.recently_active and progress.is_replicating(status.last_index)
    }
    return max(matched, key=matched.__getitem__, default=None)
