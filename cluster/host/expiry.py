"""Times the grace periods of records that have no guesses left (I3).

When a period is over, the shard's leader proposes to lock the record.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.host.access import shard_access
from cluster.limits import (
    GRACE_STEP_NS,
    HEARD_NS,
    MAX_OPEN_EXPIRES,
    MS,
    PROPOSER_DEADLINE_S,
    SECOND,
    TICK_MS,
)
from cluster.raft.state import LEADER
from cluster.state_machine.commands import Attributed, Expire
from cluster.types import Access

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.types import RecordId


class Expiry:
    """Advances the grace periods on one host, and proposes Expire for those that are over."""

    def __init__(self, parts: HostComponents) -> None:
        self._parts = parts
        self._core = parts.core
        self._grace_ns = int(parts.core.config.grace_s * SECOND) + GRACE_STEP_NS
        """The grace period plus one step of its clock, because the step in which a record became
        exhausted had already begun."""
        self._counted_at = parts.core.now()
        self._proposed: set[RecordId] = set()

    def tick(self, now: int) -> None:
        """Advance the grace periods by the elapsed time, and propose Expire where one is over.

        A long pause of this process counts only as GRACE_STEP_NS.
        """
        elapsed_ns = now - self._counted_at
        if elapsed_ns <= GRACE_STEP_NS - TICK_MS * MS:  # so that no step is longer
            return
        self._counted_at = now
        for shard, periods in self._parts.machine.grace.items():
            if not periods:
                continue
            group = self._core.groups[shard]
            access = shard_access(self._parts, group, now)
            periods.pass_time(elapsed_ns if elapsed_ns <= HEARD_NS else GRACE_STEP_NS, access)
            if group.role == LEADER and access is not Access.CLOSED:
                for record_id, era in islice(periods.over(self._grace_ns), MAX_OPEN_EXPIRES):
                    if record_id not in self._proposed:
                        self._propose(record_id, era)

    def _propose(self, record_id: RecordId, era: int) -> None:
        """Propose to lock the record. If the command is lost, a later tick proposes it again."""
        expire, core = Expire(record_id, era), self._core
        at_ms = int(core.ports.clock.unix_s() * 1000)
        self._proposed.add(record_id)
        self._parts.router.propose(
            Attributed(expire, at_ms),
            timeout_s=PROPOSER_DEADLINE_S,
            done=lambda _result: self._proposed.discard(record_id),
        )
