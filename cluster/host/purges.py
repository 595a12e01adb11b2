"""Erases deleted keys for good once their undo period is over (deletion.md, The purge).

A deleted key is only *hidden* until then. The leader proposes the Purge, but every node tracks
which keys are due, so that a new leader can go on at once. The clock decides when Purge is
proposed, not what it does (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import MAX_OPEN_PURGES, PROPOSER_DEADLINE_S
from cluster.raft.state import LEADER
from cluster.state_machine.commands import Purge
from cluster.state_machine.record import HiddenRecord
from cluster.types import ShardId

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.types import RecordId


class Purges:
    """Proposes Purge for the deleted keys on one host whose undo period is over."""

    def __init__(self, parts: HostComponents) -> None:
        self._parts = parts
        self._core = parts.core
        self._rules = parts.core.config.rules
        self._due: dict[int, list[RecordId]] = {shard: [] for shard in parts.machine.hidden}
        """For each shard, the records taken from its queue whose deleted key may be due to be
        purged."""
        self._proposed: set[RecordId] = set()

    def tick(self) -> None:
        """Propose to erase deleted keys whose undo period is over, in the shards this node leads.

        The current time is the median of the nodes' clocks. While that is unknown, nothing is
        proposed.
        """
        now_ms = self._core.median_time_ms()
        if now_ms is None or now_ms < self._rules.undo_until_ms(0):
            return
        latest_ms = now_ms - self._rules.undo_s * 1000
        for shard, due in self._due.items():
            queue = self._parts.machine.hidden[shard]
            while len(due) < MAX_OPEN_PURGES and (taken := queue.take(latest_ms)) is not None:
                due.append(taken)
            if due:
                due[:] = [each for each in due if self._purge(ShardId(shard), each, latest_ms)]

    def _purge(self, shard: ShardId, record_id: RecordId, latest_ms: int) -> bool:
        """Return whether the record has a key that was deleted at or before `latest_ms`.

        If so, and if this node leads the shard, propose to purge that key.
        """
        record = self._core.overlay.record(shard, record_id)
        if not isinstance(record, HiddenRecord):
            return False
        if record.hidden.deleted_ms > latest_ms:  # The account has deleted a key again since.
            self._parts.machine.hidden[shard].add(record_id, record.hidden.deleted_ms)
            return False
        if self._core.groups[shard].role == LEADER and record_id not in self._proposed:
            self._proposed.add(record_id)
            self._parts.router.propose(
                Purge(record_id, record.era, record.hidden.registration.registration_id),
                timeout_s=PROPOSER_DEADLINE_S,
                done=lambda _result: self._proposed.discard(record_id),
            )
        return True
