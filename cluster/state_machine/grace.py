"""Measures the grace period of full records, after which the leader of the shard locks them.

A user may have typed the right password on the last guess and lost the answer. So the period runs
only while the vault would take that user's proof (state-machine.md, Grace). Every node measures it,
so that a new leader need not start again. The clock decides when Expire is proposed, not what it
does (I10).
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
    """The era in which a list became full, and the shard's two clocks at that moment."""

    era: int
    open_ns: int
    unpaused_ns: int


class GracePeriods:
    """The full records of one shard, oldest first. Passing time touches none of them."""

    def __init__(self) -> None:
        self._open_ns = 0
        self._unpaused_ns = 0
        """Also includes the time in which clients were hindered."""
        self._starts: OrderedDict[RecordId, _Start] = OrderedDict()

    def __len__(self) -> int:
        return len(self._starts)

    def begin(self, record_id: RecordId, era: int) -> None:
        """The record's list is full. A period that has begun in this era goes on."""
        start = self._starts.get(record_id)
        if start is None or start.era != era:
            self._starts[record_id] = _Start(era, self._open_ns, self._unpaused_ns)
            self._starts.move_to_end(record_id)

    def end(self, record_id: RecordId) -> None:
        """The record's list is not full."""
        self._starts.pop(record_id, None)

    def load(self, eras: Mapping[RecordId, int]) -> None:
        """These are all full records, according to the store or a snapshot."""
        for record_id in self._starts.keys() - eras.keys():
            self.end(record_id)
        for record_id, era in eras.items():
            self.begin(record_id, era)

    def pass_time(self, elapsed_ns: int, access: Access) -> None:
        """Count a time in which clients had this access to the shard."""
        if access is Access.OPEN:
            self._open_ns += elapsed_ns
        if access is not Access.CLOSED:
            self._unpaused_ns += elapsed_ns

    def has_lasted(self, record_id: RecordId, period_ns: int) -> bool:
        """Tell whether the record is full, and a period of this length would be over."""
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
