"""The locks and deletions that a node knows of, by log index (vault-backup.md).

A lock or a deletion is called an ending. After it, the account keeps a record without a
registration. A node reads every record when it starts or installs a snapshot, and collects such
records then. It learns of later endings as it applies the log. So the journal is complete without a
table on disk, and queries do not read the store.
"""

from __future__ import annotations

import struct
from itertools import takewhile
from typing import TYPE_CHECKING, Final

from cluster.types import EPOCH_SPAN

if TYPE_CHECKING:
    from cluster.state_machine.record import Record

ENTRY: Final = struct.Struct(">32sQ?")
"""One entry of the journal: the record id, the era, and whether the record is locked."""


def entry_of(record_id: bytes, record: Record) -> bytes:
    """Return the journal entry of a locked or deleted record, or b"" for any other record."""
    # A record in the first era of its epoch has never been locked or deleted. If it has no active
    # registration, its first registration is still pending.
    if record.active is not None or record.era % EPOCH_SPAN == 0:
        return b""
    return ENTRY.pack(record_id, record.era, record.locked)


class Journal:
    """The endings of one shard.

    A record appears at most twice: once from the loaded state, and once from the log after it.
    """

    def __init__(self) -> None:
        self.loaded_at = 0
        """The log index of the most recently loaded state."""
        self._loaded = b""
        self._applied: dict[bytes, tuple[int, bytes]] = {}
        """For each record id, the log index and the entry of its ending; the oldest comes first."""

    def load(self, index: int, entries: bytes) -> None:
        """Load the endings found in the state at `index`; their own log indices are unknown."""
        self.loaded_at, self._loaded = index, entries

    def note(self, index: int, record_id: bytes, before: Record | None, after: Record) -> None:
        """Record an ending if the log entry at `index` locked or deleted the record."""
        if after.active is None and before is not None and after.era > before.era:
            self._applied.pop(record_id, None)
            self._applied[record_id] = index, entry_of(record_id, after)

    def since(self, index: int) -> bytes:
        """The entries for all endings after `index`; earlier ones may be included."""
        later = takewhile(lambda each: each[0] > index, reversed(self._applied.values()))
        loaded = self._loaded if index < self.loaded_at else b""
        return loaded + b"".join(entry for _, entry in later)
