"""The entries that a node has stored but not applied, which may be committed already (I7)."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from cluster.state_machine.log_entry import NORMAL_ENTRY

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

Entry = tuple[int, int, int, bytes]
"""Index, term, kind and data."""


class UnappliedEntries:
    """The entries of one shard's log that this node has stored but not yet applied."""

    def __init__(self, entries: Iterable[Entry], applied: int) -> None:
        self._entries = deque(each for each in entries if each[0] > applied)

    def add(self, entries: Sequence[Entry]) -> None:
        """Record new entries, which replace all from the index of the first one on."""
        while self._entries and self._entries[-1][0] >= entries[0][0]:
            self._entries.pop()
        self._entries.extend(entries)

    def applied(self, index: int) -> None:
        """Forget the entries up to this index."""
        while self._entries and self._entries[0][0] <= index:
            self._entries.popleft()

    def clear(self) -> None:
        """Forget all entries, because a snapshot has replaced the log."""
        self._entries.clear()

    def may_change(self, record_id: bytes) -> bool:
        """Whether an entry changes the members, or may have a command for the record.

        Every command contains its record id as it is, so no entry has to be decoded.
        """
        return any(kind != NORMAL_ENTRY or record_id in data for _, _, kind, data in self._entries)
