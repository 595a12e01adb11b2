"""Copies a SQLite database and its logs to a temporary file, in a crash-consistent state.

A copy is valid if the database has not changed from before it was read until after its logs were.
A write-ahead log may get new commits meanwhile, but must not begin again: its checksums let SQLite
find the last whole commit. No page is interpreted, so an encrypted database needs no key.

The first attempt takes no lock, so that a quiet app notices nothing. The others take a reader's
locks, which stop writes to the database. `joint_copy.py` makes the attempts for several databases.
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.archiver.commits import WAL_HEADER_BYTES
from quorumvault.backup.archiver.databases import check_not_half_written, index_of
from quorumvault.backup.archiver.moment import Files
from quorumvault.backup.archiver.source_file import (
    ChangedError,
    check_unchanged,
    describe_file,
    fingerprint,
    settled_status,
)
from quorumvault.backup.archiver.sqlite_locks import NO_CHECKPOINT, SHARED, read_lock
from quorumvault.backup.archiver.walk import Found
from quorumvault.backup.format.entries import logs_of
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator

    from quorumvault.backup.archiver.commits import WalEnd
    from quorumvault.backup.archiver.moment import Moment
    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Walk
    from quorumvault.backup.format.entries import EntryPath

LOCKED_TRIES: Final = 4
"""The most attempts to copy a database while holding its locks. Even then, its log can appear,
restart and be truncated, and each of these can spoil one attempt."""
MAX_BLOCKED_S: Final = 4.0
"""The longest that commits are held up. Python's `sqlite3` gives up on a lock after 5 s."""

_WAL_SALT: Final = slice(16, 24)  # of its header; it changes when the log begins again
_WAL_MAGICS: Final = (b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83")


class BusyError(Exception):
    """The database did not stay unchanged for long enough to be copied; the message says why."""


class LockedError(BusyError):
    """No lock on the database was granted."""


class DatabaseCopy:
    """Makes a local copy of the SQLite database at `path`, which is open as `descriptor`."""

    def __init__(
        self, walk: Walk, path: EntryPath, descriptor: int, spool: Spool, stop: threading.Event
    ) -> None:
        self._walk = walk
        self._path = path
        self._journal, self._wal = logs_of(path)
        self._descriptor = descriptor
        self._spool = spool
        self._stop = stop
        self._locked = False
        self._locks = contextlib.ExitStack()
        self._deadline = math.inf
        self._before = os.fstat(descriptor)

    def take(self) -> list[Found]:
        """Copy the database and its logs, and return the copies, with the database first.

        It raises BusyError, SpoolError, OSError or Cancelled.
        """
        with contextlib.suppress(ChangedError):
            return self._attempt(needs_exact_times=True)
        with read_lock(self._descriptor, SHARED, self._stop) as self._locked:
            deadline = time.monotonic() + MAX_BLOCKED_S
            for _ in range(LOCKED_TRIES):
                self._deadline = deadline if self.blocks_commits else math.inf
                with contextlib.suppress(ChangedError), self._without_checkpoints():
                    return self._attempt(needs_exact_times=False)
        if not self._locked:
            raise LockedError("its program keeps it locked, or its disk has no locks")
        raise BusyError

    def take_at(self, moment: Moment, *, is_first: bool) -> list[Found]:
        """Try once to copy the database in the state that `moment` recorded for it.

        Raises ChangedError if the database has changed since then.
        """
        files, wal_end = moment.files[self._path], moment.wal_ends.get(self._path)
        self._before = os.fstat(self._descriptor)
        if fingerprint(self._before) != files.database:
            raise ChangedError
        with self._spool.all_or_nothing():
            copy = self._copy_all(wal_end, needs_exact_times=is_first)
            if wal_end is None and Files.of(self._walk, self._path).wal != files.wal:
                raise ChangedError
            return copy

    def lock(self, wait_s: float) -> bool:
        """Take a reader's locks until `unlock`; returns whether they were granted."""
        self._locked = self._locks.enter_context(
            read_lock(self._descriptor, SHARED, self._stop, wait_s)
        )
        self._deadline = time.monotonic() + MAX_BLOCKED_S if self.blocks_commits else math.inf
        with contextlib.suppress(OSError):
            return self._locked and self._locks.enter_context(self._without_checkpoints(wait_s))
        return False

    def unlock(self) -> None:
        """Release the locks of `lock`, if there are any."""
        self._locks.close()
        self._locked = False

    @property
    def blocks_commits(self) -> bool:
        """Whether the backup's lock currently keeps the database's program from committing."""
        return self._locked and not self._walk.is_file(self._wal)

    @contextlib.contextmanager
    def _without_checkpoints(self, wait_s: float | None = None) -> Iterator[bool]:
        with self._walk.opened(index_of(self._path), beside=self._path) as index:
            if index is None:
                yield True
            else:
                with read_lock(index, NO_CHECKPOINT, self._stop, wait_s) as is_granted:
                    yield is_granted

    def _attempt(self, *, needs_exact_times: bool) -> list[Found]:
        self._before = os.fstat(self._descriptor)
        settled_status(self._descriptor, self._stop)
        return self._copy_all(None, needs_exact_times=needs_exact_times)

    def _copy_all(self, wal_end: WalEnd | None, *, needs_exact_times: bool) -> list[Found]:
        check_not_half_written(self._walk, self._path, self._descriptor)
        file = describe_file(self._path, self._descriptor, self._before)
        if needs_exact_times and not file.ctime_ns:
            raise ChangedError
        with self._spool.all_or_nothing():
            database = self._copy(self._path, self._descriptor, self._before)
            logs = [
                self._copy_journal(),
                self._copy_wal_to(wal_end) if wal_end else self._copy_wal(),
            ]
            if logs[0]:  # its transaction may have begun to commit meanwhile
                check_not_half_written(self._walk, self._path, self._descriptor)
            self._check()
            current = self._walk.status(self._path)
            if current is None or not os.path.samestat(current, self._before):
                raise ChangedError  # the logs may be those of another database
            return [database, *filter(None, logs)]

    def _copy_journal(self) -> Found | None:
        with self._walk.opened(self._journal, beside=self._path) as descriptor:
            if descriptor is None:
                return None
            status = os.fstat(descriptor)
            try:
                copy = self._copy(self._journal, descriptor, status)
                check_unchanged(descriptor, status)
            except ChangedError:
                if not self._locked:
                    raise
                return None  # its transaction cannot have written to the database yet
            return copy

    def _copy_wal(self) -> Found | None:
        with self._walk.opened(self._wal, beside=self._path) as descriptor:
            if descriptor is None:
                return None
            header = os.pread(descriptor, WAL_HEADER_BYTES, 0)
            status = os.fstat(descriptor)
            copy = self._copy(self._wal, descriptor, status)
            if not header.startswith(_WAL_MAGICS):
                check_unchanged(descriptor, status)
            elif header != os.pread(descriptor, WAL_HEADER_BYTES, 0):
                raise ChangedError
            return copy

    def _copy_wal_to(self, end: WalEnd) -> Found | None:
        if not end.size:
            return None
        with self._walk.opened(self._wal, beside=self._path) as descriptor:
            if descriptor is None:
                raise ChangedError
            copy = self._copy(self._wal, descriptor, os.fstat(descriptor), end.size)
            if os.pread(descriptor, WAL_HEADER_BYTES, 0)[_WAL_SALT] != end.salt:
                raise ChangedError
            return copy

    def _copy(
        self, path: EntryPath, descriptor: int, status: os.stat_result, size: int = 0
    ) -> Found:
        file = replace(describe_file(path, descriptor, status), size=size or status.st_size)
        content = self._spool.add(descriptor, file.size, self._check)
        return Found(path, status, file.size, database=self._path, copy=(file, content))

    def _check(self) -> None:
        check_stop(self._stop)
        check_unchanged(self._descriptor, self._before)
        if time.monotonic() > self._deadline:
            raise BusyError(
                f"a copy would stop its commits for over {MAX_BLOCKED_S:g} s, because it is not in"
                " WAL mode"
            )
