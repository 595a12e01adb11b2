"""Compares state hashes among the nodes; a node whose state differs stops (I8, I9).

Nodes compare at every index divisible by 1,024, and every 10 s at an index that the shard's leader
names. A node whose hash is contradicted gives no shares until that is settled. It stops when too
few peers agree with it and none are left to ask, or after 10 s.

A lying peer must not stop honest nodes. Honest nodes say nothing about an index that they passed
without keeping a hash, so a lying peer could name such an index and be the only one to report one.
Hence:

- only the leader of the shard, as known here, can ask for a comparison at another index;
- silence counts against this node only when two peers contradict it. If only one contradicts it,
  the node stays up, gives no shares and raises an alarm, until two peers agree, a second one
  disagrees, or the index is too old. A state that really differs is contradicted by more than one
  peer at the next index.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import CONTRADICTORS, HASH_EVERY, HASH_PATIENCE_NS, HASHES_KEPT
from cluster.next_step import replace_node
from cluster.raft.alarms import STATE_HASH
from cluster.raft.messages import HashPoint
from cluster.types import HostStopped

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.types import NodeId, ShardId

Point = tuple[int, int]
"""(shard, index)."""


class HashCheck:
    """Compares this node's state hashes with those that its peers report."""

    def __init__(self, peers: Iterable[NodeId], shards: Sequence[int]) -> None:
        self._peers = tuple(peers)
        self._needed = (len(self._peers) + 1) // 2
        """How many peers must confirm this node's state hash after another peer has reported a
        different one."""
        self._own: dict[int, dict[int, bytes]] = {shard: {} for shard in shards}
        self._reported: dict[Point, dict[NodeId, bytes]] = {}
        self._reported_by: dict[NodeId, list[Point]] = {peer: [] for peer in self._peers}
        self._contradictions: dict[Point, int] = {}
        """Points at which a peer reported another hash, with the time of the first report."""
        self.wanted: dict[int, set[int]] = {shard: set() for shard in shards}
        """Future indexes at which the leader asked for a hash."""
        self.outgoing: list[HashPoint] = []

    def adopt(self, peers: Iterable[NodeId]) -> None:
        """Set the peers, after a change of the cluster file; forget what replaced ones reported."""
        now = tuple(peers)
        for gone in set(self._peers) - set(now):
            for point in self._reported_by[gone]:
                self._forget_report(gone, point)
        self._peers = now
        self._needed = (len(now) + 1) // 2
        self._reported_by = {peer: self._reported_by.get(peer, []) for peer in now}

    @property
    def contradicted(self) -> bool:
        """Whether a peer has reported a state hash that differs from this node's.

        This stays true until the dispute is resolved.
        """
        return bool(self._contradictions)

    def last(self, shard: ShardId) -> tuple[int, bytes] | None:
        """Return this node's newest recorded (log index, state hash) of the shard, or None."""
        own = self._own[shard]
        return max(own.items(), default=None)

    def due(self, shard: ShardId, index: int) -> bool:
        """Whether the state hash at this log index must be recorded, for the nodes to compare."""
        return index % HASH_EVERY == 0 or index in self.wanted[shard]

    def record(self, shard: ShardId, index: int, value: bytes, now: int) -> None:
        """Keep this node's hash at an index, and report it to all peers once."""
        own = self._own[shard]
        self.wanted[shard] = {want for want in self.wanted[shard] if want > index}
        if index in own:
            return
        own[index] = value
        for old in sorted(own)[: -2 * HASHES_KEPT]:
            del own[old]
            self._reported.pop((shard, old), None)
            self._contradictions.pop((shard, old), None)
        self.outgoing.append(HashPoint(shard, index, value))
        self._compare((shard, index), now)

    def forget(self, shard: ShardId) -> None:
        """Drop all of the shard's hashes, because a snapshot has replaced its state."""
        self._own[shard].clear()
        for points in (self._reported, self._contradictions):
            for point in [point for point in points if point[0] == shard]:
                del points[point]

    def on_report(
        self,
        peer: NodeId,
        point: HashPoint,
        applied: int,
        now: int,
        *,
        from_leader: bool = False,
    ) -> None:
        """Handle a state hash from a peer. `from_leader` says whether the peer leads the shard."""
        key = (point.shard, point.index)
        own = self._own[point.shard]
        if point.index > applied:
            if from_leader:
                wanted = self.wanted[point.shard]
                wanted.add(point.index)
                if len(wanted) > 4 * HASHES_KEPT:
                    wanted.remove(max(wanted))
        elif point.index not in own:
            return
        self._remember(peer, key, point.hash)
        if point.index in own:
            self._compare(key, now)

    def _remember(self, peer: NodeId, key: Point, value: bytes) -> None:
        reported = self._reported.setdefault(key, {})
        if peer not in reported:
            points = self._reported_by[peer]
            points.append(key)
            if len(points) > 16 * HASHES_KEPT * len(self._own):
                old = points.pop(0)
                if old not in self._contradictions:
                    self._forget_report(peer, old)
        reported[peer] = value

    def _forget_report(self, peer: NodeId, key: Point) -> None:
        """Forget only this peer's report, so that a flood from one peer displaces no other's."""
        reported = self._reported.get(key)
        if reported is not None:
            reported.pop(peer, None)
            if not reported:
                del self._reported[key]
                self._contradictions.pop(key, None)

    def tick(self, now: int) -> list[str]:
        """Compare the hashes that a peer disputes again, and return alarms for lasting disputes."""
        alarms: list[str] = []
        for key in list(self._contradictions):
            self._compare(key, now)
            if now - self._contradictions.get(key, now) >= HASH_PATIENCE_NS:
                shard, index = key
                own = self._own[shard].get(index)
                reported = self._reported.get(key, {})
                contradicting = [peer for peer, value in reported.items() if value != own]
                alarms.append(
                    f"shard {shard}: only node {contradicting[0]} contradicts this node's"
                    f" {STATE_HASH} at index {index}, and too few others have one. This node gives"
                    " no shares until that is settled; compare this index on all nodes"
                )
        return alarms

    def _compare(self, key: Point, now: int) -> None:
        shard, index = key
        own = self._own[shard].get(index)
        reported = self._reported.get(key, {})
        if own is None:
            return
        agreeing = sum(1 for value in reported.values() if value == own)
        disagreeing = len(reported) - agreeing
        if disagreeing == 0 or agreeing >= self._needed:
            self._contradictions.pop(key, None)
            return
        since = self._contradictions.setdefault(key, now)
        silent = len(self._peers) - len(reported)
        overdue = now - since >= HASH_PATIENCE_NS and disagreeing >= CONTRADICTORS
        if agreeing + silent < self._needed or overdue:
            raise HostStopped(
                f"shard {shard}: {disagreeing} peers contradict this node's state hash at index"
                f" {index}, {agreeing} agree: keep the data directory for examination and"
                f" {replace_node()}"
            )
