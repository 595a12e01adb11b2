"""The locks and deletions that a node knows of, by log index (vault-backup.md).

A lock or a deletion is called an ending. After it, the account keeps a record without a
registration. A node reads every record when it starts or installs a snapshot, and collects such
records then. It learns of later endings as it applies the log. So the journal is complete without a
table on disk, and queries do not read the store.
"""

from __future__ import annotations

import struct
from itertools import takewhile
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.types import EPOCH_SPAN

if TYPE_CHECKING:
    from cluster.state_machine.record import Record

ENTRY: Final = struct.Struct(">32sQB")
"""One entry of the journal: the record id, the era, and 1 for a lock or 0 for a deletion."""
MOVED: Final = 2
"""In the last byte of an entry: the key has moved to a new vault, and this was its last era here.

The deletion is listed too, in the next era. So the mark needs no level.
"""
Block: TypeAlias = tuple[int, bytes]
"""A log index, and entries of records that had ended by then."""


def entry_of(record_id: bytes, record: Record) -> bytes:
    """Return the journal entry of a locked or deleted record, or b"" for any other record."""
    # A record in the first era of its epoch has never been locked or deleted. If it has no active
    # registration, its first registration is still pending.
    if record.active is not None or record.era % EPOCH_SPAN == 0:
        return b""
    return ENTRY.pack(record_id, record.era, record.locked)


class Journal:
    """The endings of one shard.

    A record appears at most once from the loaded state, and from the log after it with its last
    move, its last other ending and its last repeated deletion.
    """

    def __init__(self) -> None:
        self.loaded_at = 0
        """The log index of the most recently loaded state."""
        self.loaded: list[Block] = []
        """The endings of that state, oldest first. `node.vault_backup.ending_dates` dates them."""
        self.last_index = 0
        """No ending has a later index."""
        self._applied: dict[bytes, Block] = {}
        """For each record id, the log index and the entry of its ending; the oldest comes first."""

    def load(self, index: int, entries: bytes) -> None:
        """Load the endings found in the state at `index`; their own log indices are unknown."""
        self.loaded_at, self.last_index, self.loaded = index, index, [(index, entries)]

    def note(
        self, index: int, record_id: bytes, before: Record | None, after: Record, *, moved: bool
    ) -> None:
        """Record an ending if the log entry at `index` locked or deleted the record."""
        if after.active is None and before is not None and after.era > before.era:
            mark = ENTRY.pack(record_id, before.era, MOVED) if moved else b""
            # A restore may undo a move, so a move must not displace an earlier ending.
            key = record_id + b"moved" if moved else record_id
            self._add(index, key, mark + entry_of(record_id, after))

    def note_deleted_again(self, index: int, record_id: bytes, record: Record) -> None:
        """Record the deletion of an empty record, in the next era: its key may only have moved."""
        if entry_of(record_id, record):
            self._add(index, record_id + b"again", ENTRY.pack(record_id, record.era + 1, False))

    def _add(self, index: int, key: bytes, entries: bytes) -> None:
        self._applied.pop(key, None)
        self._applied[key] = index, entries
        self.last_index = index

    def since(self, index: int) -> bytes:
        """The entries for all endings after `index`; earlier ones may be included."""
        return b"".join(
            entries
            for blocks in (self.loaded, self._applied.values())
            for _, entries in takewhile(lambda each: each[0] > index, reversed(blocks))
        )
