"""Copies several SQLite databases as they were at one moment.

The first attempt takes no lock. Each later one takes a reader's locks on the databases that changed
before they could be copied, and releases each lock as soon as its database is copied. A small copy
from an earlier attempt is used again if its database has not changed, so later attempts are short.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.archiver.database_copy import LOCKED_TRIES, BusyError, DatabaseCopy
from quorumvault.backup.archiver.databases import index_of
from quorumvault.backup.archiver.joint_locks import JointLocks
from quorumvault.backup.archiver.moment import Files, Moment, Observer
from quorumvault.backup.archiver.source_file import ChangedError
from quorumvault.backup.archiver.spool import SpoolError
from quorumvault.backup.format.entries import logs_of

if TYPE_CHECKING:
    import threading
    from collections.abc import Collection

    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import EntryPath

ATTEMPTS: Final = 6 * LOCKED_TRIES
SETTLE_S: Final = 8.0
"""How long all attempts together wait for moments between commits."""
LOCK_DESCRIPTORS: Final = 20
"""The usual number of file descriptors for locking databases. A database needs one, or two in WAL
mode. If a database gets none and then changes again, it is locked anyway, using at most half of the
process's limit on descriptors. Otherwise the rows that an app moves between many busy databases
could be lost."""
DORMANT_S: Final = 7 * 86_400
"""A database counts as dormant if it has no log and has not changed for this long. It is then
unlikely to change during a backup."""
EXTRA_BYTES: Final = 128 << 20
"""The most disk space for precautionary copies of idle databases. The same limit applies separately
to the copies that are kept from earlier attempts."""


class _Copy(NamedTuple):
    moment: Moment
    files: list[Found]


class JointCopy:
    """Copies the `wanted` databases as of one point in time, and notes the state of the rest.

    If any database is wanted, the smallest of the others are copied too. One of them may change
    during the upload, and the busy databases would then have to be copied and uploaded again.

    Attributes:
        too_busy: the databases that did not stay unchanged for long enough to be copied with the
            others.
    """

    def __init__(
        self,
        walk: Walk,
        databases: Collection[EntryPath],
        wanted: Collection[EntryPath],
        spool: Spool,
        stop: threading.Event,
        *,
        too_busy: Collection[EntryPath],
    ) -> None:
        self._walk = walk
        self._databases = databases
        self._wanted = set(wanted)
        self._spool = spool
        self._stop = stop
        self._observer = Observer(walk, databases, stop)
        self._settle_s = SETTLE_S
        self._extra_bytes = 0
        self._earlier: dict[EntryPath, _Copy] = {}
        self._failures: Counter[EntryPath] = Counter()
        self._without_lock: set[EntryPath] = set()  # no lock was granted, but they may become idle
        self._left_out: set[EntryPath] = set()  # of `LOCK_DESCRIPTORS`, in the latest attempt
        self._always_locked: set[EntryPath] = set()
        self.too_busy = set(too_busy)

    def take(self) -> tuple[Moment, dict[EntryPath, list[Found]]]:
        """Copy the databases as of one point in time; raises Cancelled.

        Returns the state of all databases at that point, and the copy of each database with its
        logs.
        """
        if self._wanted:
            self._add_small_databases()
        for left in reversed(range(ATTEMPTS)):
            with (
                contextlib.suppress(ChangedError),
                self._spool.all_or_nothing(),
                contextlib.ExitStack() as stack,
            ):
                moment, locked = self._find_moment(stack)
                copies, changed = self._copy_all(moment, locked, is_last=not left)
                if not changed or not left:
                    break
                self._always_locked |= changed & self._left_out
                self._failures.update(changed - self._left_out)
                self.too_busy.update(p for p in changed if self._failures[p] > LOCKED_TRIES)
                if self._spool.size > self._extra_bytes:
                    raise ChangedError  # this frees the copies of the attempt
                self._earlier |= {path: _Copy(moment, files) for path, files in copies.items()}
        self.too_busy |= changed | moment.unsettled
        return moment, copies

    def _add_small_databases(self) -> None:
        sizes = {path: Files.of(self._walk, path).size for path in self._databases}
        with contextlib.suppress(SpoolError):
            free = self._spool.room()  # any database that fits may still come to need a copy
            room = free - sum(size for size in sizes.values() if size <= free)
            self._extra_bytes = min(EXTRA_BYTES, room // 2)
        left = self._extra_bytes
        resting = filter(self._may_change, sizes.keys() - self._wanted - self.too_busy)
        for path in sorted(resting, key=sizes.__getitem__):
            left -= sizes[path]
            if left >= 0:
                self._wanted.add(path)

    def _may_change(self, path: EntryPath) -> bool:
        status = self._walk.status(path)
        is_recent = status is not None and time.time() - status.st_mtime < DORMANT_S
        return is_recent or any(map(self._walk.is_file, logs_of(path)))

    def _find_moment(
        self, stack: contextlib.ExitStack
    ) -> tuple[Moment, dict[EntryPath, DatabaseCopy]]:
        """Lock the busiest databases, and wait for a point in time between commits.

        Returns the state of all databases at that point, and the databases that are locked.
        """
        busiest = self._open_busiest(stack)
        locks = JointLocks(busiest, self._stop)
        stack.callback(locks.release)
        locks.acquire()
        deadline = time.monotonic() + self._settle_s

        def observe() -> Moment | None:
            moment = self._observer.observe(locks.may_wait_s)
            return None if moment.unsettled and time.monotonic() < deadline else moment

        while not (moment := observe()):
            locks.release()
            while locks.copies and not observe():
                pass  # the commit that is in the way ends while nothing is locked
            locks.acquire()
        self._settle_s = deadline - time.monotonic()
        self._without_lock |= busiest.keys() - locks.copies.keys()
        return moment, locks.copies

    def _open_busiest(self, stack: contextlib.ExitStack) -> dict[EntryPath, DatabaseCopy]:
        copies, usual = {}, LOCK_DESCRIPTORS
        additional = os.sysconf("SC_OPEN_MAX") // 2 - usual if os.name == "posix" else 0
        self._left_out = set()
        for path, _ in self._failures.most_common():
            if path in self.too_busy or path in self._without_lock:
                continue
            needed = 1 + self._walk.is_file(index_of(path))
            if path in self._always_locked and needed <= additional:
                additional -= needed
            elif needed <= usual:
                usual -= needed
            else:
                self._left_out |= {path} - self._always_locked
                continue
            if copy := self._open(path, stack):
                copies[path] = copy
        return copies

    def _copy_all(
        self, moment: Moment, locked: dict[EntryPath, DatabaseCopy], *, is_last: bool
    ) -> tuple[dict[EntryPath, list[Found]], set[EntryPath]]:
        """Copy the databases as they were at `moment`.

        Returns the copies, and the databases that changed before they could be copied.
        """

        def urgency(path: EntryPath) -> tuple[bool, bool, int]:
            blocks = path in locked and locked[path].blocks_commits
            return not blocks, path not in self._without_lock, moment.files[path].size

        wanted = self._wanted - self.too_busy
        copies = {path: same for path in sorted(wanted) if (same := self._unchanged(path, moment))}
        for path in locked.keys() & copies:
            locked[path].unlock()
        changed: set[EntryPath] = set()
        for path in sorted(wanted - copies.keys(), key=urgency):
            is_first, files = path not in self._failures, moment.files[path]
            may_be_kept = is_first and self._spool.size + files.size <= self._extra_bytes
            try:
                with contextlib.ExitStack() as own:
                    if copy := locked.get(path) or self._open(path, own):
                        own.callback(copy.unlock)
                        if not changed or is_last or may_be_kept:
                            copies[path] = copy.take_at(moment, is_first=is_first)
                        elif self._needs_lock(path, files):
                            changed.add(path)
            except ChangedError:
                changed.add(path)
            except BusyError:
                self.too_busy.add(path)
            except (SpoolError, OSError):  # its own copy is tried later, and tells the user why
                continue
        return copies, changed

    def _needs_lock(self, path: EntryPath, at_moment: Files) -> bool:
        """Whether the next attempt must lock a database that the failed attempt has not locked.

        It must if the database has changed since the state `at_moment`.
        """
        now = Files.of(self._walk, path)
        if path in self._left_out:
            return now.database != at_moment.database
        return path not in self._failures and now != at_moment

    def _unchanged(self, path: EntryPath, moment: Moment) -> list[Found] | None:
        """Return an earlier attempt's copy, if the database has provably not changed since."""
        earlier = self._earlier.get(path)
        if (
            earlier is not None
            and all(each.copy and each.copy[0].ctime_ns for each in earlier.files)
            and earlier.moment.wal_ends.get(path) == moment.wal_ends.get(path)
            and earlier.moment.files[path] == Files.of(self._walk, path)
        ):
            return earlier.files
        return None

    def _open(self, path: EntryPath, stack: contextlib.ExitStack) -> DatabaseCopy | None:
        with contextlib.suppress(OSError):
            descriptor = stack.enter_context(self._walk.opened(path, beside=path))
            if descriptor is not None:
                return DatabaseCopy(self._walk, path, descriptor, self._spool, self._stop)
        return None
