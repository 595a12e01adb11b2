"""Records the state of several SQLite databases at one time between commits, without a lock.

This file reads their files and locks, and waits. `archiver.commits` decides what the readings mean.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.archiver.commits import (
    INDEX_HEADER,
    UNREAD,
    IndexReading,
    Journal,
    Look,
    Writer,
    committing_databases,
    wal_ends,
)
from quorumvault.backup.archiver.databases import index_of
from quorumvault.backup.archiver.source_file import FRESH_NS, fingerprint
from quorumvault.backup.archiver.sqlite_locks import (
    CONNECTED,
    PENDING_BYTE,
    POLL_S,
    SHARED,
    WAL_WRITER,
    lock_on,
    writing_process,
)
from quorumvault.backup.format.entries import logs_of
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterable, Sequence

    from quorumvault.backup.archiver.commits import WalEnd
    from quorumvault.backup.archiver.walk import Walk
    from quorumvault.backup.format.entries import EntryPath

WAIT_S: Final = 2.0
"""How long a backup waits for a transaction that writes nothing."""
OPEN_INDEXES: Final = 8
"""The most indexes that are open at once."""
_JOURNAL_HEADER_BYTES: Final = 28  # between transactions they are zeros, or the file is empty


class Files(NamedTuple):
    """The inode, size and timestamps (the *fingerprint*) of a database and each of its logs.

    A field is None if that file is missing or empty.
    """

    database: tuple[int, ...] | None
    journal: tuple[int, ...] | None
    wal: tuple[int, ...] | None

    @classmethod
    def of(cls, walk: Walk, database: EntryPath) -> Files:
        """Read the current inode, size and timestamps of the database and of its logs."""
        statuses = map(walk.status, (database, *logs_of(database)))
        return cls(*(fingerprint(each) if each and each.st_size else None for each in statuses))

    @property
    def size(self) -> int:
        """The total size in bytes of the database, its journal and its write-ahead log."""
        return sum(each[1] for each in self if each)


@dataclass(frozen=True, slots=True)
class Moment:
    """The state of several databases at one point in time.

    Attributes:
        files: the inode, size and timestamps of each database and its logs, taken just before that
            point. They are valid only if they are still the same after it.
        wal_ends: where each write-ahead log that was in use ended.
        committing: the databases that may have been in the middle of a commit, which can span
            several databases.
        stalled: the databases in `committing` that have not changed for `WAIT_S` seconds.
    """

    files: dict[EntryPath, Files]
    wal_ends: dict[EntryPath, WalEnd]
    committing: set[EntryPath]
    stalled: set[EntryPath]

    @property
    def unsettled(self) -> set[EntryPath]:
        """The databases that may be in the middle of a commit, except those that have stalled."""
        return self.committing - self.stalled


class Observer:
    """Waits for a point in time at which none of the given databases is in a commit.

    Over repeated calls, it learns which databases are busy, and which have stalled in a commit.
    """

    def __init__(self, walk: Walk, databases: Iterable[EntryPath], stop: threading.Event) -> None:
        self._walk = walk
        self._databases = sorted(databases)
        self._stop = stop
        self._commits_seen: Counter[EntryPath] = Counter()
        self._committing_since: dict[tuple[EntryPath, Files], float] = {}

    def observe(self, wait_s: float) -> Moment:
        """Wait for a moment between two commits, for at most `wait_s`; raises Cancelled."""
        with_index = [path for path in self._databases if self._walk.is_file(index_of(path))]
        files = {path: Files.of(self._walk, path) for path in self._databases}
        self._stop.wait(FRESH_NS / 1e9)  # every later change gives a file a new timestamp
        began = time.monotonic()
        while True:
            check_stop(self._stop)
            look = self._look(with_index)
            committing = committing_databases(look)
            self._commits_seen.update(committing)
            stalled = self._note_stalled(committing, files, began)
            if committing == stalled or time.monotonic() - began >= wait_s:
                return Moment(files, wal_ends(look), committing, stalled)
            self._stop.wait(POLL_S)

    def _look(self, with_index: list[EntryPath]) -> Look:
        with_index.sort(key=self._commits_seen.__getitem__)
        # A commit may end, or begin, while the indexes are read. Read the journals on both sides.
        journals_before = _journals_of_writers(self._walk, self._databases) if with_index else []
        readings, wal_writers = _read_indexes(self._walk, with_index)
        journals_after = _journals_of_writers(self._walk, self._databases)
        return Look(readings, wal_writers, [*journals_before, *journals_after])

    def _note_stalled(
        self, committing: set[EntryPath], files: dict[EntryPath, Files], read_at: float
    ) -> set[EntryPath]:
        """Return the databases that have been in a commit for `WAIT_S` without any change."""
        earlier, self._committing_since = self._committing_since, {}
        stalled = set()
        for path in committing:
            since = earlier.get((path, files[path]), read_at)
            self._committing_since[path, files[path]] = since
            if read_at - since >= WAIT_S:
                stalled.add(path)
        return stalled


def _journals_of_writers(walk: Walk, databases: Iterable[EntryPath]) -> list[Journal]:
    """Find the databases that a writer has locked exclusively, and read their journals' headers.

    The header gets its magic number only after a sync. A write-ahead log that takes part in the
    same commit may have that commit long before. A database that writes no log shows only its lock,
    even if an earlier journal mode has left a file.
    """
    found = []
    for path in databases:
        journal_path, wal_path = logs_of(path)
        has_wal = walk.is_file(wal_path)
        if has_wal and not walk.is_file(journal_path):
            continue
        with (
            contextlib.suppress(OSError),  # the copy or the upload reports it
            walk.opened(path, beside=path) as database,
        ):
            if database is None:
                continue
            if (process := writing_process(database, SHARED, not_before=PENDING_BYTE)) is None:
                continue
            with walk.opened(journal_path, beside=path) as journal:
                header = b"" if journal is None else os.pread(journal, _JOURNAL_HEADER_BYTES, 0)
            if any(header) or not has_wal:
                found.append(Journal(Writer(path, process), header))
    return found


def _read_indexes(
    walk: Walk, databases: Sequence[EntryPath]
) -> tuple[dict[EntryPath, list[IndexReading]], set[Writer]]:
    """Read the headers of each database's `-shm` file, and find who is writing to its log.

    Each file is read before and after the point in time that is being observed, and its lock is
    looked at in between. The busiest databases must come last, because their two readings are
    closest together.
    """
    readings: dict[EntryPath, list[IndexReading]] = {path: [] for path in databases}
    writers: set[Writer] = set()
    # The busy indexes are open together. The others are opened one by one, before and after them.
    busy = databases[-OPEN_INDEXES:]
    quiet = [[path] for path in databases[:-OPEN_INDEXES]]
    for group in (*quiet, busy, *reversed(quiet)):
        with contextlib.ExitStack() as stack:
            indexes = _open_indexes(walk, group, stack)
            before = {path: _read_headers(index) for path, index in indexes.items()}
            for path, index in indexes.items():
                if (process := writing_process(index, WAL_WRITER)) is not None:
                    writers.add(Writer(path, process))
            after = {path: _read_headers(index) for path, index in indexes.items()}
        for path in group:
            readings[path] += [before.get(path, UNREAD), after.get(path, UNREAD)]
    return readings, writers


def _open_indexes(
    walk: Walk, databases: Iterable[EntryPath], stack: contextlib.ExitStack
) -> dict[EntryPath, int]:
    """Open the `-shm` files that some program is using, and return their descriptors.

    An unused `-shm` file may be out of date, so its log must stay unchanged during the copy.
    """
    indexes = {}
    for path in databases:
        with contextlib.suppress(OSError):
            index = stack.enter_context(walk.opened(index_of(path), beside=path))
            if index is not None and lock_on(index, CONNECTED) == "reader":
                indexes[path] = index
    return indexes


def _read_headers(index: int) -> IndexReading:
    try:
        both = os.pread(index, 2 * INDEX_HEADER.size, 0)
    except OSError:
        return UNREAD
    return IndexReading(both[: INDEX_HEADER.size], both[INDEX_HEADER.size :])
