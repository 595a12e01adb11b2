"""Measures the grace period of records without guesses left, after which the leader locks them.

Such a record is *full*. Its user may have typed the right password on the last guess and lost the
answer. So the period runs only while the vault would take that user's proof (state-machine.md,
Grace). Every node measures it, so that a new leader need not start again. The clock decides when
Expire is proposed, not what it does (I10).
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple

from cluster.limits import MAX_GRACE_EXTENSION_NS
from cluster.types import Access

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from cluster.types import RecordId


class _Start(NamedTuple):
    """When a grace period began: the record's era, and the readings of the shard's two clocks.

    `open_ns` counts the time with open access, and `unpaused_ns` also that with hindered access.
    """

    era: int
    open_ns: int
    unpaused_ns: int


class GracePeriods:
    """The grace periods of one shard's records that have no guesses left, oldest first.

    Time passes on two clocks that all of them share, so a tick does not visit the records.
    """

    def __init__(self) -> None:
        self._open_ns = 0
        self._unpaused_ns = 0
        """The elapsed time in which clients could reach the shard at all. Unlike `_open_ns`, it
        includes the time in which some of them were hindered, as under overload."""
        self._starts: OrderedDict[RecordId, _Start] = OrderedDict()

    def __len__(self) -> int:
        return len(self._starts)

    def begin(self, record_id: RecordId, era: int) -> None:
        """Start the grace period of a record without guesses left, unless it runs in this era."""
        start = self._starts.get(record_id)
        if start is None or start.era != era:
            self._starts[record_id] = _Start(era, self._open_ns, self._unpaused_ns)
            self._starts.move_to_end(record_id)

    def end(self, record_id: RecordId) -> None:
        """Forget the record's grace period, if it has one."""
        self._starts.pop(record_id, None)

    def load(self, eras: Mapping[RecordId, int]) -> None:
        """Set which records have no guesses left, as read from the store or a snapshot."""
        for record_id in self._starts.keys() - eras.keys():
            self.end(record_id)
        for record_id, era in eras.items():
            self.begin(record_id, era)

    def pass_time(self, elapsed_ns: int, access: Access) -> None:
        """Advance the grace periods by `elapsed_ns`, during which clients had this `access`."""
        if access is Access.OPEN:
            self._open_ns += elapsed_ns
        if access is not Access.CLOSED:
            self._unpaused_ns += elapsed_ns

    def has_lasted(self, record_id: RecordId, period_ns: int) -> bool:
        """Whether the record has a grace period that has been running for at least `period_ns`."""
        start = self._starts.get(record_id)
        return start is not None and (
            self._open_ns - start.open_ns >= period_ns
            or self._unpaused_ns - start.unpaused_ns >= period_ns + MAX_GRACE_EXTENSION_NS
        )

    def over(self, grace_ns: int) -> Iterator[tuple[RecordId, int]]:
        """Yield the records whose period is over, each with its era."""
        for record_id, start in self._starts.items():
            if not self.has_lasted(record_id, grace_ns):
                return
            yield record_id, start.era
