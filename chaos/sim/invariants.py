"""Raft invariants, checked at every node after every event (I4, I8).

A node's term, commit index and applied index never fall, neither in memory nor on disk, and not
across a restart. A node votes once in a term, and a term has one leader. The committed entries on
every disk are those of the agreed log. A node sends a message only after the term and vote that it
depends on are on its disk and in its HSM.

These checks begin anew for a node that restarts from an old disk image. The vault must detect the
old image, and other checks judge the consequences.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.levels import HIGHEST_LEVEL
from cluster.ports import Batch
from cluster.raft.hsm_stamp import decode_stamp
from cluster.raft.messages import RaftMessages, decode_frame
from cluster.raft.state import LEADER
from cluster.schema import (
    FIRST_INDEX,
    FIRST_TERM,
    GroupRow,
    decode_group,
    log_key,
)
from cluster.state_hash import decode_hash
from cluster.types import ShardId

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.node import SimNode
    from chaos.sim.reference import Reference
    from chaos.sim.trace import Trace
    from chaos.sim.worker import Moment, SimWorker
    from chaos.sim.world import World
    from cluster.raft.state import Group

APPEND, APPEND_RESPONSE, REQUEST_VOTE, VOTE_RESPONSE, HEARTBEAT = 3, 4, 5, 6, 8
NEED_DURABLE_VOTE = frozenset({APPEND, APPEND_RESPONSE, REQUEST_VOTE, VOTE_RESPONSE, HEARTBEAT})
"""A node may send these messages only once its term and vote are on its disk and in its stamp."""


@dataclass(slots=True)
class _MemoryState:
    """The Raft state that a node had in memory for one shard at the last check."""

    term: int = FIRST_TERM
    vote: int = 0
    commit: int = FIRST_INDEX
    applied: int = FIRST_INDEX
    role: int = 0
    leader: int = 0


@dataclass(slots=True)
class _DiskState:
    """The Raft state of one shard on a node's disk, and the term and vote in the node's stamp."""

    term: int = FIRST_TERM
    vote: int = 0
    commit: int = FIRST_INDEX
    applied: int = FIRST_INDEX
    stamped: tuple[int, int] = (0, 0)


@dataclass(slots=True)
class _NodeState:
    ram: list[_MemoryState]
    disk: list[_DiskState]
    votes: dict[tuple[int, int], int] = field(default_factory=dict)
    """The vote that the disk has recorded for each (shard, term)."""


class Invariants:
    """Checks every node of a world."""

    def __init__(
        self, world: World, reference: Reference, trace: Trace, broken: Callable[[str], None]
    ) -> None:
        self._world = world
        self._reference = reference
        self._trace = trace
        self._report_violation = broken
        self._watched: dict[int, _NodeState] = {}
        self._leaders: dict[tuple[int, int], int] = {}
        self._senders: set[tuple[int, int]] = set()
        """The (node, incarnation) of every process that has sent a frame."""
        self.elections = 0
        self.snapshots = 0
        world.moments.append(self._on_moment)
        world.process_watchers.append(self._on_start_or_end)

    def forget(self, node: int) -> None:
        """Forget a node's earlier states, because its disk was replaced by an old image."""
        self._watched.pop(node, None)

    def _state_of(self, node: int) -> _NodeState:
        watched = self._watched.get(node)
        if watched is None:
            shards = range(self._world.shards)
            watched = _NodeState([_MemoryState() for _ in shards], [_DiskState() for _ in shards])
            self._watched[node] = watched
        return watched

    def _on_moment(self, worker: SimWorker, moment: Moment, what: bytes | Batch) -> None:
        if moment == "sending" and isinstance(what, bytes):
            self._check_outgoing_frame(worker, what)
        elif moment == "fsynced" and isinstance(what, Batch):
            self._check_durable_batch(worker, what)
        elif moment == "stamp written" and isinstance(what, bytes):
            self._record_stamp(worker, what)
        elif moment in ("turned", "durable", "stamped"):
            self.check(worker)

    def _on_start_or_end(self, node: SimNode, what: str) -> None:
        """Check that a node which has just started still has all data that was durable."""
        watched = self._state_of(node.id)
        if what == "ended":
            self._trace_role(node.id, watched)
            return
        for worker in node.workers:
            self._check_incarnation(worker)
            for shard, group in worker.running._core.groups.items():  # noqa: SLF001
                self._check_started_group(worker, group, watched, watched.disk[shard])
            self._record_stamp(worker, worker.stamp)

    def _check_incarnation(self, worker: SimWorker) -> None:
        """Check that a new process does not reuse the incarnation of one that has sent frames."""
        incarnation = worker.running.status().incarnation
        if (worker.id, incarnation) in self._senders:
            self._report_violation(
                f"incarnation-again: node {worker.id} already used {incarnation}"
            )
        self._reference.forget_refusals(worker.id, incarnation)

    def _check_started_group(
        self, worker: SimWorker, group: Group, watched: _NodeState, disk: _DiskState
    ) -> None:
        name = f"node {worker.id}, shard {group.shard}"
        if group.term < disk.term or group.commit < disk.commit or group.applied < disk.applied:
            self._report_violation(f"forgot: {name}: started with less than its disk had: {disk}")
        if group.term == disk.term and disk.vote not in (0, group.vote):
            self._report_violation(
                f"forgot: {name}: started without the vote that its disk had: {disk}"
            )
        if group.vote:
            before = watched.votes.setdefault((group.shard, group.term), group.vote)
            if before != group.vote:
                self._report_violation(
                    f"second-vote: {name}, term {group.term}: {before}, then {group.vote}"
                )
        if group.commit > disk.commit:
            # The node was killed just after its last batch became durable, before this commit index
            # could be checked.
            self._reference.commit(worker.id, group.shard, group.commit, group.voters)
        disk.term, disk.vote = group.term, group.vote
        disk.commit, disk.applied = group.commit, group.applied
        watched.ram[group.shard] = _MemoryState(group.term, group.vote, group.commit, group.applied)

    def _trace_role(self, node: int, watched: _NodeState) -> None:
        for shard, seen in enumerate(watched.ram):
            if seen.role == LEADER:
                self._trace.say(node, f"led shard {shard} in term {seen.term} when it ended")

    def check(self, worker: SimWorker) -> None:
        """Check what has changed at a node since the last check."""
        if worker.host is None:
            return
        watched = self._state_of(worker.id)
        for shard, group in worker.host._core.groups.items():  # noqa: SLF001
            seen = watched.ram[shard]
            if (
                group.commit != seen.commit
                or group.applied != seen.applied
                or group.term != seen.term
                or group.vote != seen.vote
                or group.role != seen.role
            ):
                self._check_changed_group(worker, group, seen)

    def _check_changed_group(self, worker: SimWorker, group: Group, seen: _MemoryState) -> None:
        shard, name = group.shard, f"node {worker.id}, shard {group.shard}"
        if group.term < seen.term or group.commit < seen.commit or group.applied < seen.applied:
            self._report_violation(
                f"not-monotonic: {name}: term {seen.term}, commit {seen.commit}, applied"
                f" {seen.applied} became {group.term}, {group.commit}, {group.applied}"
            )
        if group.term == seen.term and seen.vote and group.vote != seen.vote:
            self._report_violation(
                f"second-vote: {name}, term {group.term}: {seen.vote}, then {group.vote}"
            )
        if group.role == LEADER and (seen.role != LEADER or seen.term != group.term):
            self.elections += 1
            self._trace.say(worker.id, f"leads shard {shard} in term {group.term}")
            other = self._leaders.setdefault((shard, group.term), worker.id)
            if other != worker.id:
                self._report_violation(
                    f"two-leaders: shard {shard}, term {group.term}: {other}, {worker.id}"
                )
        elif seen.role == LEADER and group.role != LEADER:
            self._trace.say(worker.id, f"no longer leads shard {shard}")
        if group.truncated_index > seen.applied:
            self.snapshots += 1
            self._trace.say(worker.id, f"has shard {shard} from a snapshot at {group.applied}")
        if group.commit > seen.commit:
            self._reference.commit(worker.id, shard, group.commit, group.voters)
        if group.applied != seen.applied:
            records = worker.running._core.overlay.shards[shard]  # noqa: SLF001
            self._reference.check_state(worker.id, shard, group.applied, records.hash, "state")
        seen.term, seen.vote, seen.role = group.term, group.vote, group.role
        seen.commit, seen.applied = group.commit, group.applied

    def _check_durable_batch(self, worker: SimWorker, batch: Batch) -> None:
        watched = self._state_of(worker.id)
        for kind, table, key, value in batch.ops:
            if table == "group" and kind == "put":
                shard = ShardId(int.from_bytes(key, "big"))
                self._check_group_row(worker, watched, shard, decode_group(value))
        self._check_log_tails(worker, batch)
        if worker.store.level != HIGHEST_LEVEL:
            self._report_violation(f"level: node {worker.id} has data above its store's level")

    def _check_log_tails(self, worker: SimWorker, batch: Batch) -> None:
        """Check that a batch which overwrites log entries also removes all later entries."""
        written = {
            key[:2]: int.from_bytes(key[2:], "big")
            for kind, table, key, _ in batch.ops
            if table == "log" and kind == "put"
        }
        for raw, index in written.items():
            shard = ShardId(int.from_bytes(raw, "big"))
            if worker.store.get("log", log_key(shard, index + 1)) is not None:
                self._report_violation(
                    f"old-tail: the disk of node {worker.id}, shard {shard}: an old entry"
                    f" remains after the new entry {index}"
                )

    def _check_group_row(
        self, worker: SimWorker, watched: _NodeState, shard: ShardId, row: GroupRow
    ) -> None:
        disk, name = watched.disk[shard], f"the disk of node {worker.id}, shard {shard}"
        if row.term < disk.term or row.commit < disk.commit or row.applied < disk.applied:
            self._report_violation(f"not-monotonic: {name}: {disk} became {row}")
        if row.vote:
            before = watched.votes.setdefault((shard, row.term), row.vote)
            if before != row.vote:
                self._report_violation(
                    f"second-vote: {name}, term {row.term}: {before}, then {row.vote}"
                )
        if row.commit > disk.commit:
            # This commit index was already checked in memory, unless the process was killed before
            # that check.
            self._reference.commit(worker.id, shard, row.commit, row.voters)
            self._check_committed_entries(
                worker, shard, max(disk.commit, row.truncated_index), row.commit
            )
        if row.applied != disk.applied:
            self._reference.check_state(
                worker.id, shard, row.applied, decode_hash(row.hash), "disk"
            )
        disk.term, disk.vote = row.term, row.vote
        disk.commit, disk.applied = row.commit, row.applied

    def _check_committed_entries(
        self, worker: SimWorker, shard: ShardId, after: int, upto: int
    ) -> None:
        log, values = worker.store.tables["log"], self._reference.values[shard]
        for index in range(after + 1, upto + 1):
            stored, agreed = log.get(log_key(shard, index)), values.get(index)
            if stored is not None and agreed is not None and stored != agreed:
                self._report_violation(
                    f"log-differs: node {worker.id}: entry {index} of shard {shard} is not the"
                    " committed one"
                )

    def _record_stamp(self, worker: SimWorker, data: bytes) -> None:
        watched = self._state_of(worker.id)
        for shard, stamped in zip(worker.slot.shards, decode_stamp(data).shards, strict=False):
            watched.disk[shard].stamped = (stamped.term, stamped.vote)

    def _check_outgoing_frame(self, worker: SimWorker, payload: bytes) -> None:
        """Check that an outgoing frame depends on no term or vote that is only in memory."""
        host, watched = worker.host, self._state_of(worker.id)
        if host is None:
            return
        self._senders.add((worker.id, host._parts.durability.incarnation))  # noqa: SLF001
        disks = (watched.disk[shard] for shard in worker.slot.shards)
        ahead = {
            group.shard
            for group, disk in zip(host._core.groups.values(), disks, strict=True)  # noqa: SLF001
            if not (group.term, group.vote) == (disk.term, disk.vote) == disk.stamped
        }
        if not ahead:
            return
        raft = host._core.raft  # noqa: SLF001
        for item in decode_frame(payload).items:
            if not isinstance(item, RaftMessages):
                continue
            for shard, message in item.messages:
                if shard in ahead:
                    kind, _, to, term, *_ = raft.peek(message)
                    if kind in NEED_DURABLE_VOTE:
                        group = host._core.groups[shard]  # noqa: SLF001
                        self._check_outgoing_message(worker, group, watched, kind, to, term)

    def _check_outgoing_message(
        self, worker: SimWorker, group: Group, watched: _NodeState, kind: int, to: int, term: int
    ) -> None:
        disk = watched.disk[group.shard]
        name = f"node {worker.id}, shard {group.shard}, message kind {kind} to {to} of term {term}"
        if term > disk.term:
            self._report_violation(f"spoke-before-fsync: {name}; its disk has term {disk.term}")
        elif term > disk.stamped[0] and disk.stamped[0]:
            self._report_violation(
                f"spoke-before-stamp: {name}; its HSM has term {disk.stamped[0]}"
            )
        elif kind == VOTE_RESPONSE and term == group.term and group.vote == to:
            if disk.vote != to:
                self._report_violation(f"voted-before-fsync: {name}; its disk has vote {disk.vote}")
            elif disk.stamped != (term, to):
                self._report_violation(f"voted-before-stamp: {name}; its HSM has {disk.stamped}")
