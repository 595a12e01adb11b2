"""Decides whether databases were between two commits when they were looked at. It has no I/O.

One commit can change several attached databases. SQLite locks all of them, writes to one after
the other, and only then releases them ("Atomic Commit In SQLite", section 5). A backup that is
taken in between would have half of that commit. Three signs show that this may be so:

1. **The end of a write-ahead log has moved** while the databases were looked at.
2. **A writer has a journal to roll back.** The journal gets its magic number before the commit
   writes to any database that has a journal.
3. **One process is the writer of a write-ahead log and of one more database.** The log may have
   the commit long before the other database shows one of the first two signs.

The invariant: a database with none of these signs holds either all of each commit or nothing of it.
A sign may be a false alarm, which only makes the backup wait.

The index of a write-ahead log, the `-shm` file, tells where the last commit ends ("WAL-mode File
Format", section 2.1), even if the database is encrypted.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.archiver.databases import JOURNAL_MAGIC

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from quorumvault.backup.format.entries import EntryPath

WAL_HEADER_BYTES: Final = 32
INDEX_HEADER: Final = struct.Struct("=12x?xHI12x8s8x")
"""Whether the index is ready, the page size, the number of frames, and the salt."""
_FRAME_HEADER_BYTES: Final = 24
_LARGEST_PAGE_BYTES: Final = 65_536
"""This size does not fit into the header's 16 bits, so SQLite writes 1 for it."""


class IndexReading(NamedTuple):
    """The two copies of the header at the start of a database's `-shm` file.

    A commit writes one copy after the other.
    """

    first: bytes
    second: bytes


UNREAD: Final = IndexReading(b"", b"")
"""The placeholder for a `-shm` file that cannot be read, or that no program has open."""


class Writer(NamedTuple):
    """A process that has the write lock of a database."""

    database: EntryPath
    process: int


class Journal(NamedTuple):
    """The header of a writer's rollback journal. It is empty if there is no such file."""

    writer: Writer
    header: bytes


class WalEnd(NamedTuple):
    """The size of a write-ahead log up to its last commit, and the salt in its header."""

    size: int
    salt: bytes


@dataclass(frozen=True, slots=True)
class Look:
    """The state of the databases' logs and locks, as observed at one point in time.

    Attributes:
        readings: for each database with a `-shm` file, the headers that were read from that file
            before and after that point.
        wal_writers: the processes that are writing to a write-ahead log.
        journals: the rollback journals of the other databases that have a writer.
    """

    readings: Mapping[EntryPath, Sequence[IndexReading]]
    wal_writers: Collection[Writer]
    journals: Collection[Journal]


def committing_databases(look: Look) -> set[EntryPath]:
    """Return the databases whose logs or locks show that they may hold half of a commit."""
    return _with_moving_log(look) | _with_complete_journal(look) | _locked_together_with_log(look)


def _with_moving_log(look: Look) -> set[EntryPath]:
    moving = set()
    for database, readings in look.readings.items():
        has_changed = len(set(readings)) > 1
        is_half_written = readings[0].first != readings[0].second
        if has_changed or is_half_written:
            moving.add(database)
    return moving


def _with_complete_journal(look: Look) -> set[EntryPath]:
    return {each.writer.database for each in look.journals if each.header.startswith(JOURNAL_MAGIC)}


def _locked_together_with_log(look: Look) -> set[EntryPath]:
    writers = [*look.wal_writers, *(each.writer for each in look.journals)]
    together: set[EntryPath] = set()
    for process in {each.process for each in look.wal_writers}:
        locked = {each.database for each in writers if each.process == process}
        if len(locked) > 1:
            together |= locked
    return together


def wal_ends(look: Look) -> dict[EntryPath, WalEnd]:
    """Return where each write-ahead log ended when its `-shm` file was first read, if known."""
    ends = {database: _wal_end(readings[0]) for database, readings in look.readings.items()}
    return {database: end for database, end in ends.items() if end is not None}


def _wal_end(reading: IndexReading) -> WalEnd | None:
    if reading.first != reading.second:
        return None  # A commit is writing the header.
    if len(reading.first) != INDEX_HEADER.size:
        return None  # The index was not read, or is still empty.
    is_ready, page_size, frames, salt = INDEX_HEADER.unpack(reading.first)
    if not is_ready:
        return None
    if frames == 0:
        return WalEnd(0, salt)  # Without a commit, not even the log's header is needed.
    page_bytes = _LARGEST_PAGE_BYTES if page_size == 1 else page_size
    return WalEnd(WAL_HEADER_BYTES + frames * (_FRAME_HEADER_BYTES + page_bytes), salt)
