"""Tracks which records were locked or deleted, and at which log index (vault-backup.md).

A lock, deletion or purge is called an ending. After it, the account keeps a record without an
active registration. A node reads every record when it starts or installs a snapshot, and collects
such records then. It learns of later endings as it applies the log. So its list of endings, the
*journal*, is complete without a table on disk, and queries do not read the store.
"""

from __future__ import annotations

import struct
from itertools import takewhile
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.state_machine.record import HiddenRecord, shown
from cluster.types import EPOCH_SPAN

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state_machine.record import Record

ENTRY: Final = struct.Struct(">32sQB")
"""One entry of the journal: the record id, the era, and 1 for a lock or 0 for a deletion."""
MOVED: Final = 2
"""In the last byte of an entry: the key has moved to a new vault, and this was its last era here.
The deletion is also listed as an ordinary entry in the next era, so this value needs no new format
level."""
HIDDEN: Final = 3
"""In the last byte of an entry: the deletion has only hidden the key, and HIDDEN_KEY follows."""
HIDDEN_KEY: Final = struct.Struct(">32sQ")
"""The id of the hidden registration, and the time of its deletion in milliseconds."""
Block: TypeAlias = tuple[int, bytes]
"""A log index, and entries of records that had ended by then."""


def entry_of(record_id: bytes, record: Record) -> bytes:
    """Return the journal entry of a locked or deleted record, or b"" for any other record."""
    # A record in the first era of its epoch has never been locked or deleted. If it has no active
    # registration, its first registration is still pending.
    if record.active is not None or record.era % EPOCH_SPAN == 0:
        return b""
    if isinstance(record, HiddenRecord):
        key = HIDDEN_KEY.pack(record.hidden.registration.registration_id, record.hidden.deleted_ms)
        return ENTRY.pack(record_id, record.era, HIDDEN) + key
    return ENTRY.pack(record_id, record.era, record.locked)


def split(entries: bytes) -> Iterator[bytes]:
    """Yield the entries one by one; raises ValueError if the bytes end within an entry."""
    end, hidden = 0, bytes([HIDDEN])
    while (start := end) < len(entries):
        end += ENTRY.size
        if entries[end - 1 : end] == hidden:
            end += HIDDEN_KEY.size
        if end > len(entries):
            raise ValueError("the last entry is incomplete")
        yield entries[start:end]


def count_entries(entries: bytes) -> int:
    """Return the number of entries; raises ValueError as `split` does."""
    return sum(1 for _ in split(entries))


class Journal:
    """The locks, deletions and purges (*endings*) of one shard's records.

    A record has at most one entry from the loaded state. From the log after that state, it has at
    most three: its last move to another vault, its last other ending, and its last repeated
    deletion.
    """

    def __init__(self) -> None:
        self.loaded_at = 0
        """The log index of the most recently loaded state."""
        self.loaded: list[Block] = []
        """The endings in the most recently loaded state, oldest first.
        `node.vault_backup.ending_dates` finds out when they happened."""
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
        """Record an ending if the log entry at `index` locked, deleted or purged the record."""
        if isinstance(before, HiddenRecord) and (kept := shown(after).active) is not None:
            if kept != before.hidden.registration:  # A new key has destroyed the hidden one.
                self._add(index, record_id, ENTRY.pack(record_id, after.era, False))
        elif after.active is None and before is not None and after.era > before.era:
            mark = ENTRY.pack(record_id, before.era, MOVED) if moved else b""
            # A restore may undo a move, so a move must not displace an earlier ending.
            key = record_id + b"moved" if moved else record_id
            self._add(index, key, mark + entry_of(record_id, after))

    def note_deleted_again(self, index: int, record_id: bytes, record: Record) -> None:
        """Record that an already empty record was deleted again, as an ending in its next era.

        The first deletion may have been a move to another vault, which a restore can undo. This
        entry keeps such a restore from bringing the key back.
        """
        if entry_of(record_id, record) and not isinstance(record, HiddenRecord):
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
