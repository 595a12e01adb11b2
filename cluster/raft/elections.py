"""Election timeouts, and which node should lead a shard.

Each seat has its own timeout slot, shifted by shard and term, so that after the loss of a leader
one node campaigns well before all others. The slot replaces the random timeouts of raft-rs. That
also keeps a simulation repeatable from its seed. Safety never depends on timeouts (I10).

A lagging follower may lack committed entries, and then cannot win. So when a leader falls silent,
the other voters take the first slots in the order of their logs, which they know from each other's
reported log positions (*marks*).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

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
    """Return this node's rank, from 0, in the order in which the voters start an election."""

    def rank(node: NodeId, mark: ShardMark) -> tuple[int, int, int]:
        slot = (core.config.seats[node] + group.shard + group.term) % ELECTION_SLOTS
        return -mark.term, -mark.last_index, slot

    own, peers = rank(core.config.node_id, group.mark), core.peers
    if group.leader not in peers:
        return own[-1]
    rivals = [node for node in group.voters if node in peers and node != group.leader]
    return sum(rank(node, memory.mark_of(node, group.shard)) < own for node in rivals)


def slot_ticks(slot: int, *, reluctant: bool) -> int:
    """Return the ticks without a leader after which a node of this rank starts an election.

    `ElectionTimeouts.update` may add one at random. A *reluctant* node, which avoids leadership,
    times out after all others. Reluctant nodes still differ by rank, because they may be the only
    ones left.
    """
    return MIN_ELECTION_TICKS + ELECTION_GAP_TICKS * slot + (RELUCTANCE_TICKS if reluctant else 0)


class ElectionTimeouts:
    """Sets the timeouts of one node's groups."""

    def __init__(self, raft: MultiRaft, shards: Sequence[int], random: Random) -> None:
        self._raft = raft
        self._random = random
        self._set = dict.fromkeys(shards, (NO_TERM, 0, 0))
        """For each shard, the term, the timeout in ticks and the leader when its timeout was last
        set."""
        self._may_campaign = dict.fromkeys(shards, True)
        self._stale: set[int] = set()

    def mark_stale(self, shards: Iterable[int]) -> None:
        """Record that these shards need a new timeout after a change of term, members or stamp."""
        self._stale.update(shards)

    def take_stale(self) -> list[int]:
        """Return the shards that need a new timeout, in ascending order, and forget them.

        They are those of `mark_stale`, and those whose leader has just fallen silent.
        """
        stale, self._stale = self._stale, set()
        stale.update([x for x in self._set if self._raft.election_timeout(x)[1] == ELECTION_TICKS])
        return sorted(stale)

    def allow_campaign(self, shard: ShardId, *, allowed: bool) -> None:
        """Allow or forbid this node to start elections in the shard.

        They are forbidden while the HSM cannot record the node's vote. The node could not win, but
        would disturb a leader that all other nodes can reach. The ticks continue, so it keeps its
        own leadership and notices a lost leader.
        """
        if self._may_campaign[shard] != allowed:
            self._may_campaign[shard] = allowed
            self._raft.set_reluctant(shard, not allowed)

    def update(self, group: Group, ticks: int) -> None:
        """Set the shard's election timeout.

        Without a leader, two nodes may compute the same timeout, so 0 or 1 tick is added at random.
        """
        new = group.term, ticks, group.leader
        if self._set[group.shard] != new:
            self._set[group.shard] = new
            extra = 0 if group.leader else self._random.randrange(2)
            self._raft.set_election_timeout(group.shard, ticks + extra)


def preferred_node(shard: ShardId, seats: Mapping[NodeId, Seat]) -> NodeId:
    """Return the node that should lead the shard. Shards are assigned to seats round-robin."""
    by_seat = sorted((seat, node) for node, seat in seats.items())
    return by_seat[shard % len(by_seat)][1]


def nearly_matched(status: GroupStatus, node: NodeId) -> bool:
    """Whether `node` is a voter that receives the log and is at most a few entries behind.

    This does not test raft-rs's flag for a recently active voter, because raft-rs clears it at the
    start of each election timeout.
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
