"""Writes the batch, then the HSM stamp, and only then sends the messages that waited for them.

A Raft message is a promise. "I have this entry" lets the leader commit it, and "I vote for you"
lets a candidate lead. A node that made a promise and forgot it could lose an acknowledged change
(rule I4) or elect two leaders in one term (I8). There are two ways to forget, and so a message
waits in up to two queues of its `Group`:

- A crash forgets what is not on disk. So the message stays in `messages_needing_fsync` until the
  batch with its entries, term and vote has been written with fsync.
- An operator, or a hypervisor, can put back an older copy of the disk, which no fsync prevents. So
  if the term or vote has changed, the message stays in `messages_needing_stamp` until the HSM has
  them too. The next start compares the disk with that *stamp*, and refuses a disk that is behind.

The stamp comes after the fsync and never before it. Otherwise a crash between the two would leave
an honest disk behind its stamp, and the node could never start again. Entries are not stamped,
because an HSM is too slow for that. The peers remember them instead (`rollback_check`).

One batch holds all changes of all shards: log entries, records, ledger rows, and the index up to
which they are applied. If the records and that index were written apart, a crash between them would
apply a command twice or not at all.

Not every change is worth an fsync. Applying a committed entry can be repeated from the log, so such
changes may wait 400 ms for a later batch. A share cannot be taken back, so a request for one calls
`require_sync`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster import state_hash
from cluster.limits import LAZY_PUTS_NS, MARKS_NS, MS, STAMP_RETRY_NS, TICK_MS
from cluster.ports import Batch
from cluster.raft.hsm_stamp import Stamped, encode_stamp
from cluster.raft.messages import RaftHeader
from cluster.raft.replication import queue_marks, send_stamped
from cluster.schema import encode_row, group_key
from cluster.types import check

if TYPE_CHECKING:
    from collections.abc import Callable
    from collections.abc import Set as AbstractSet

    from cluster.raft.elections import ElectionTimeouts
    from cluster.raft.rollback_check import PeerMemory
    from cluster.raft.stamp_waits import StampWaits
    from cluster.raft.state import Group, HostState, TermVote
    from cluster.schema import ShardMark
    from cluster.types import RecordId

UNSTAMPED: Final = "the HSM did not take the stamp: this node votes and leads no more"
"""Text of the alarm that is shown from a failed stamp until the next successful one."""


class Durability:
    """Writes batches to disk and stamps to the HSM, and holds back messages that need them."""

    def __init__(
        self,
        core: HostState,
        memory: PeerMemory,
        timeouts: ElectionTimeouts,
        stamp_waits: StampWaits,
        incarnation: int,
        on_durable: Callable[[list[RecordId] | None], None],
    ) -> None:
        self._core = core
        self._memory = memory
        self._timeouts = timeouts
        self._stamp_waits = stamp_waits
        self._on_durable = on_durable
        self.incarnation = incarnation
        self.batch = Batch()
        """Pending writes of log, snapshots and meta; `_submit` adds records and ledger rows."""
        self._dirty: set[int] = set()
        """Shards whose `GroupRow` must be written."""
        self._unstamped: set[int] = set()
        """The shards for which `group.stamped` differs from `group.durable`."""
        self._unpersisted: list[tuple[int, int]] = []
        """(shard, Ready number) for each raft-rs `Ready` whose writes are in the batch."""
        self._advance: list[tuple[int, int]] = []
        """(shard, applied index) to report to raft-rs."""
        self._in_flight: list[tuple[Group, TermVote, int, ShardMark, bool]] | None = None
        """What each shard will have on disk after the batch that is being written. There is at most
        one such batch, and the groups may change again while it is under way."""
        self._submitted_at = 0
        self._deferred_since: int | None = None
        self._must_sync = False
        self._stamping = False
        self._stamp_failed = False
        self._restamp_at: int | None = None

    @property
    def busy(self) -> bool:
        """Whether a batch is being written. No Ready may be taken from raft-rs meanwhile."""
        return self._in_flight is not None

    @property
    def unstamped(self) -> AbstractSet[int]:
        """The shards whose durable term or vote the HSM has not stamped."""
        return self._unstamped

    def age_ms(self, now: int) -> float:
        """Time since the write of the current batch began."""
        return (now - self._submitted_at) / MS if self.busy else 0.0

    # ---- before the write

    def group_changed(self, shard: int) -> None:
        """Write the shard's term, vote, indexes and members with the next batch."""
        self._dirty.add(shard)

    def add_ready(self, group: Group, number: int, *, must_sync: bool, applied: bool) -> None:
        """Record that the batch now contains a *Ready*, the work that raft-rs has for one shard.

        `must_sync` says that it cannot wait for a later write, and `applied` that it has advanced
        the shard's applied index.
        """
        self._unpersisted.append((group.shard, number))
        if applied:
            self._advance.append((group.shard, group.applied))
        self._must_sync = self._must_sync or must_sync

    def require_sync(self) -> None:
        """Write the batch in this turn."""
        self._must_sync = True

    def probe_disk(self) -> None:
        """Force a write in this turn, to measure the disk's speed.

        It rewrites one row, because an empty batch would not reach the disk.
        """
        self.group_changed(min(self._core.groups))
        self.require_sync()

    def write_or_defer(self, now: int) -> None:
        """Write the batch, or keep it for a later turn if nothing in it needs an fsync yet."""
        something = bool(self._dirty or self.batch.ops or self._core.overlay.ledger_changed)
        if self._deferred_since is None and (something or self._memory.dirty):
            self._deferred_since = now
        overdue = False
        if self._deferred_since is not None:
            # The next check comes a tick later. Marks may also have waited a tick to be read.
            bound = (LAZY_PUTS_NS if something else MARKS_NS - TICK_MS * MS) - TICK_MS * MS
            overdue = now - self._deferred_since >= bound
        if self._must_sync or overdue:
            self._submit(now)
        elif self._unpersisted:
            self._complete()

    def _submit(self, now: int) -> None:
        core = self._core
        batch, self.batch = self.batch, Batch()
        batch.level = max(batch.level, core.config.level)
        in_flight = []
        for shard in sorted(self._dirty):
            group = core.groups[shard]
            records = core.overlay.shards[shard]
            row = group.row(records.slot, records.count, state_hash.encode_hash(records.hash))
            batch.put("group", group_key(group.shard), encode_row(row))
            term_vote = (group.term, group.vote)
            in_flight.append((group, term_vote, group.applied, group.next_mark(), group.ledger))
        core.overlay.write(batch)
        self._memory.write(batch)
        self._dirty = set()
        self._must_sync = False
        self._deferred_since = None
        self._in_flight = in_flight
        self._submitted_at = now
        core.counters.batches += 1
        core.ports.disk.submit(batch, self._durable)

    # ---- after the write

    def _durable(self) -> None:
        check(self._in_flight is not None, "disk: a batch was reported durable that was not given")
        in_flight, self._in_flight = self._in_flight or [], None
        self._core.disk.written(self._core.now())
        marks: dict[int, ShardMark] = {}
        for group, term_vote, applied, mark, ledger in in_flight:
            group.durable = term_vote
            group.durable_applied = applied
            group.durable_ledger = ledger
            if group.stamped != term_vote:
                self._unstamped.add(group.shard)
                self._stamp_waits.watch([group.shard])
                self._timeouts.mark_stale([group.shard])
            if group.mark != mark:
                group.mark = marks[group.shard] = mark
        self._complete()
        self._on_durable(self._core.overlay.mark_durable())
        queue_marks(self._core, marks, is_stamping=bool(self._unstamped))
        self._core.ports.wake()

    def _complete(self) -> None:
        raft = self._core.raft
        unpersisted, self._unpersisted = self._unpersisted, []
        advance, self._advance = self._advance, []
        for shard, number in unpersisted:
            raft.on_persist_ready(shard, number)
        for shard, applied in advance:
            raft.advance_apply_to(shard, applied)
        self.stamp()
        for shard, _ in unpersisted:
            group = self._core.groups[shard]
            if group.messages_needing_fsync:
                group.messages_needing_stamp.extend(group.messages_needing_fsync)
                group.messages_needing_fsync = []
                self._send_if_stamped(group)

    def _send_if_stamped(self, group: Group) -> None:
        """Send the messages that waited, if the HSM stamp has the durable term and vote."""
        if group.stamped == group.durable:
            send_stamped(self._core, group)
            group.messages_needing_stamp.clear()

    # ---- the stamp

    def stamp(self) -> None:
        """Write a stamp if the last one lacks the durable term or vote of a shard."""
        core = self._core
        if self._stamping or not self._unstamped:
            return
        stamped = [(group, group.durable) for group in core.groups.values()]
        self.write_stamp(lambda ok: self._stamped(ok, stamped))

    def write_stamp(self, done: Callable[[bool], None]) -> None:
        """Write an HSM stamp with this start's number and the durable state of all shards.

        `done` is called with whether the write succeeded.
        """
        core = self._core
        first = core.config.rules.first_era
        shards = [
            Stamped(*group.durable, max(0, group.durable_applied - first))
            for group in core.groups.values()
        ]
        data = encode_stamp(
            core.config.life_id.bytes, core.config.node_id, self.incarnation, shards
        )
        self._stamping = True
        self._restamp_at = None
        core.counters.stamps += 1

        def written(ok: bool) -> None:  # noqa: FBT001 - the port's callback
            self._stamping = False
            if not ok:
                core.counters.stamp_failures += 1
                self._restamp_at = core.now() + STAMP_RETRY_NS
            done(ok)
            core.ports.wake()

        core.ports.stamper.write(data, written)

    def _stamped(self, ok: bool, stamped: list[tuple[Group, TermVote]]) -> None:  # noqa: FBT001
        self._stamp_failed = not ok
        if not ok:
            self._core.alarm_while(lambda: self._stamp_failed, UNSTAMPED)
            return
        for group, term_vote in stamped:
            if group.stamped != term_vote:
                group.stamped = term_vote
                self._drop_old_terms(group)
                self._timeouts.mark_stale([group.shard])
            if group.stamped == group.durable:
                self._unstamped.discard(group.shard)
            self._send_if_stamped(group)
        self.stamp()

    def _drop_old_terms(self, group: Group) -> None:
        """Drop the held messages of earlier terms, because the stamp has only the latest vote."""
        kept = [
            (to, message)
            for to, message in group.messages_needing_stamp
            if RaftHeader.of(self._core.raft, message).term >= group.term
        ]
        group.messages_needing_stamp.clear()
        group.messages_needing_stamp.extend(kept)

    def stamp_due(self, now: int) -> bool:
        """Whether it is time to try a failed write of the stamp again."""
        return self._restamp_at is not None and now >= self._restamp_at
