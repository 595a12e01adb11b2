"""Copies several SQLite databases as they were at one moment.

The first attempt takes no lock. Each later one takes a reader's locks on the databases that have
changed too early, and releases each lock as soon as its database is copied.
"""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver import sqlite_locks
from quorumvault.backup.archiver.database_copy import LOCKED_TRIES, BusyError, DatabaseCopy
from quorumvault.backup.archiver.moment import Files, Moment, observe
from quorumvault.backup.archiver.source_file import ChangedError
from quorumvault.backup.archiver.spool import SpoolError
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Collection

    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import Path

ATTEMPTS: Final = 2 * LOCKED_TRIES
HOLD_S: Final = 0.05
"""How long locks are held while another one is missing. Its holder may be waiting for them."""


class JointCopy:
    """Copies the `wanted` ones of the `databases`, and notes the state of all.

    Attributes:
        too_busy: the wanted databases that could not be made to rest together with the others.

    """

    def __init__(
        self,
        walk: Walk,
        databases: Collection[Path],
        wanted: Collection[Path],
        spool: Spool,
        stop: threading.Event,
    ) -> None:
        self._walk = walk
        self._databases = databases
        self._wanted = set(wanted)
        self._spool = spool
        self._stop = stop
        self._failures: Counter[Path] = Counter()
        self._without_lock: set[Path] = set()  # no lock was granted, but they may come to rest
        self.too_busy: set[Path] = set()

    def take(self) -> tuple[Moment, dict[Path, list[Found]]]:
        """The moment, and each copied database with its logs; raises Cancelled."""
        for _ in range(ATTEMPTS):
            with (
                contextlib.suppress(ChangedError),
                self._spool.all_or_nothing(),
                contextlib.ExitStack() as stack,
            ):
                return self._attempt(stack)
        self.too_busy |= self._wanted.intersection(self._failures)
        return observe(self._walk, self._databases, self._stop), {}

    def _attempt(self, stack: contextlib.ExitStack) -> tuple[Moment, dict[Path, list[Found]]]:
        self.too_busy.update(path for path, count in self._failures.items() if count > LOCKED_TRIES)
        busy = sorted(self._failures.keys() - self.too_busy - self._without_lock)
        locked = self._lock(
            {path: each for path in busy if (each := self._open(path, stack))}, stack
        )
        moment = observe(self._walk, self._databases, self._stop)
        wanted = self._wanted - self.too_busy

        def urgency(path: Path) -> tuple[bool, bool, int]:
            status = self._walk.status(path)
            blocks = path in locked and locked[path].blocks_commits
            return not blocks, path not in self._without_lock, status.st_size if status else 0

        copies = {}
        for path in sorted(wanted, key=urgency):
            try:
                with contextlib.ExitStack() as own:
                    if copy := locked.get(path) or self._open(path, own):
                        own.callback(copy.unlock)
                        copies[path] = copy.take_at(moment, is_first=path not in self._failures)
            except ChangedError:
                self._failures.update({path, *self._changed(wanted - copies.keys(), moment)})
                raise
            except BusyError:
                self.too_busy.add(path)
            except (SpoolError, OSError):  # its own copy is tried later, and tells the user why
                continue
        return moment, copies

    def _changed(self, databases: set[Path], moment: Moment) -> list[Path]:
        """Those that would need a lock as well, and have none."""
        unlocked = databases - self._failures.keys()
        return [path for path in unlocked if Files.of(self._walk, path) != moment.files[path]]

    def _open(self, path: Path, stack: contextlib.ExitStack) -> DatabaseCopy | None:
        with contextlib.suppress(OSError):
            descriptor = stack.enter_context(self._walk.opened(path, beside=path))
            if descriptor is not None:
                return DatabaseCopy(self._walk, path, descriptor, self._spool, self._stop)
        return None

    def _lock(
        self, copies: dict[Path, DatabaseCopy], stack: contextlib.ExitStack
    ) -> dict[Path, DatabaseCopy]:
        """Lock all of them at once; returns those whose locks were granted in time."""
        for copy in copies.values():
            stack.callback(copy.unlock)
        deadline, never_granted = time.monotonic() + sqlite_locks.WAIT_S, set(copies)
        while missing := {path for path, copy in copies.items() if not copy.lock(HOLD_S)}:
            for copy in copies.values():
                copy.unlock()
            never_granted &= missing
            if time.monotonic() >= deadline:
                # A lock that only this round has missed gets its chance once the others are gone.
                self._without_lock |= never_granted or missing
                copies = {path: copies[path] for path in copies if path not in self._without_lock}
                deadline, never_granted = time.monotonic() + sqlite_locks.WAIT_S, set(copies)
            self._stop.wait(HOLD_S)
            check_stop(self._stop)
        return copies
