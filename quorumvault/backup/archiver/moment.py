"""Notes the state of several SQLite databases at one moment, between two commits, without a lock.

One commit can change several attached databases. SQLite locks all of them, writes to one after
the other, and only then releases them ("Atomic Commit In SQLite", section 5). So such a commit may
be half done only while a writer has a journal to roll back, or while a write-ahead log and one more
database have a writer.

A write-ahead log that is in use changes with every commit. Its index, the `-shm` file, tells where
the last commit ends ("WAL-mode File Format", section 2.1), even if the database is encrypted.
"""

from __future__ import annotations

import contextlib
import os
import struct
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.archiver.databases import JOURNAL_MAGIC, index_of
from quorumvault.backup.archiver.source_file import FRESH_NS, fingerprint
from quorumvault.backup.archiver.sqlite_locks import (
    CONNECTED,
    POLL_S,
    WAL_WRITER,
    holder,
    lock_on,
)
from quorumvault.backup.format.entries import logs_of
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterable

    from quorumvault.backup.archiver.walk import Walk
    from quorumvault.backup.format.entries import Path

WAIT_S: Final = 2.0
"""How long a backup waits for a moment between two commits."""
WAL_HEADER_BYTES: Final = 32
_FRAME_HEADER_BYTES: Final = 24
_JOURNAL_HEADER_BYTES: Final = 28  # between transactions they are zeros, or the file is empty
# The index begins with two copies of this: whether it is ready, page size, frames, salt.
_INDEX_HEADER: Final = struct.Struct("=12x?xHI12x8s8x")


class Files(NamedTuple):
    """The fingerprints of a database and its logs; None for one that is missing or empty."""

    database: tuple[int, ...] | None
    journal: tuple[int, ...] | None
    wal: tuple[int, ...] | None

    @classmethod
    def of(cls, walk: Walk, database: Path) -> Files:
        """The fingerprints as they are now."""
        statuses = map(walk.status, (database, *logs_of(database)))
        return cls(*(fingerprint(each) if each and each.st_size else None for each in statuses))


class WalEnd(NamedTuple):
    """The bytes of a write-ahead log up to its last commit, and the salt in its header."""

    size: int
    salt: bytes


@dataclass(frozen=True, slots=True)
class Moment:
    """What databases held at one moment.

    Attributes:
        files: from just before the moment. They describe it if they are still the same after it.
        wal_ends: for the logs that were in use.
        committing: databases that may have been in the middle of a commit to several of them.

    """

    files: dict[Path, Files]
    wal_ends: dict[Path, WalEnd]
    committing: set[Path]


def observe(walk: Walk, databases: Iterable[Path], stop: threading.Event) -> Moment:
    """Wait for a moment between two commits, for at most `WAIT_S`; raises Cancelled."""
    files = {path: Files.of(walk, path) for path in databases}
    stop.wait(FRESH_NS / 1e9)  # every later change gives a file a new timestamp
    deadline = time.monotonic() + WAIT_S
    with contextlib.ExitStack() as stack:
        indexes: dict[Path, int] = {}
        for path in files:
            # Without an index in use, its log has to rest.
            with contextlib.suppress(OSError), contextlib.ExitStack() as own:
                index = own.enter_context(walk.opened(index_of(path), beside=path))
                if index is not None and lock_on(index, CONNECTED):
                    indexes[path] = index
                    stack.push(own.pop_all())
        # An index can look like an encrypted database, and must not be opened a second time.
        lockable = files.keys() - map(index_of, indexes)
        while True:
            check_stop(stop)
            # A commit may end, or begin, while the ends of the logs are read.
            journals = _journals_of_writers(walk, lockable)
            wal_ends, writers, committing = _wal_ends(indexes)
            journals += _journals_of_writers(walk, lockable)
            committing.update(path for path, header in journals if header.startswith(JOURNAL_MAGIC))
            if writers and len(writers := writers.union(path for path, _ in journals)) > 1:
                committing |= writers
            if not committing or time.monotonic() >= deadline:
                return Moment(files, wal_ends, committing)
            stop.wait(POLL_S)


def _journals_of_writers(walk: Walk, databases: Iterable[Path]) -> list[tuple[Path, bytes]]:
    """The databases that a transaction has locked exclusively, each with its journal's header.

    The header gets its magic number only after a sync. A write-ahead log that takes part in the
    same commit may have that commit long before. A database that writes no log shows only its lock,
    even if an earlier journal mode has left a file.
    """
    found = []
    for path in databases:
        journal_path, wal_path = logs_of(path)
        with (
            contextlib.suppress(OSError),  # the copy or the upload reports it
            walk.opened(journal_path, beside=path) as journal,
        ):
            header = b"" if journal is None else os.pread(journal, _JOURNAL_HEADER_BYTES, 0)
            if any(header) or not walk.is_file(wal_path):
                with walk.opened(path, beside=path) as database:
                    if database is not None and holder(database) == "writer":
                        found.append((path, header))
    return found


def _wal_ends(indexes: dict[Path, int]) -> tuple[dict[Path, WalEnd], set[Path], set[Path]]:
    """The ends of the logs, the logs that have a writer, and those whose end has just moved."""
    # The index of a database that no program has open may be out of date.
    indexes = {path: each for path, each in indexes.items() if lock_on(each, CONNECTED) == "reader"}
    headers = {path: _read_headers(index) for path, index in indexes.items()}
    writers = {path for path, index in indexes.items() if lock_on(index, WAL_WRITER) == "writer"}
    unsure = {path for path, index in indexes.items() if _read_headers(index) != headers[path]}
    ends = {}
    for path, (header, second) in headers.items():
        if header != second:
            unsure.add(path)
        elif len(header) == _INDEX_HEADER.size:
            is_ready, page_bytes, frames, salt = _INDEX_HEADER.unpack(header)
            frame_bytes = _FRAME_HEADER_BYTES + (65_536 if page_bytes == 1 else page_bytes)
            if is_ready:
                ends[path] = WalEnd(frames and WAL_HEADER_BYTES + frames * frame_bytes, salt)
    return ends, writers, unsure


def _read_headers(index: int) -> tuple[bytes, bytes]:
    try:
        both = os.pread(index, 2 * _INDEX_HEADER.size, 0)
    except OSError:
        return b"", b""
    return both[: _INDEX_HEADER.size], both[_INDEX_HEADER.size :]
