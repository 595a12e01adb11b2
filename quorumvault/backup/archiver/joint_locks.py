"""Takes a reader's locks on several databases, and never waits for one while it blocks commits.

If a lock is not free, all the others are released, and the next round begins with that one.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver import sqlite_locks
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading

    from quorumvault.backup.archiver.database_copy import DatabaseCopy
    from quorumvault.backup.format.entries import EntryPath

HOLD_S: Final = 0.05
"""The longest that a backup waits while its locks block SQLite's checkpoints. It is short because
the program that it waits for may itself be waiting to make a checkpoint."""


class JointLocks:
    """Takes and releases a reader's locks on several open SQLite databases together.

    Attributes:
        copies: the databases, without those whose locks were not granted in time.
    """

    def __init__(self, copies: dict[EntryPath, DatabaseCopy], stop: threading.Event) -> None:
        self.copies = dict(copies)
        self._stop = stop

    @property
    def may_wait_s(self) -> float:
        """How long the backup may wait for another program, given the locks that it holds now."""
        return 0 if any(copy.blocks_commits for copy in self.copies.values()) else HOLD_S

    def acquire(self) -> None:
        """Lock all databases at once; raises Cancelled."""
        deadline = time.monotonic() + sqlite_locks.WAIT_S
        while (missing := self._first_missing()) is not None:
            self.release()
            copy = self.copies.pop(missing)
            if time.monotonic() < deadline:
                self.copies = {missing: copy, **self.copies}
            else:  # the others get a short time of their own
                deadline = time.monotonic() + sqlite_locks.WAIT_S / 10
            self._stop.wait(sqlite_locks.POLL_S)
            check_stop(self._stop)

    def release(self) -> None:
        """Release all locks."""
        for copy in self.copies.values():
            copy.unlock()

    def _first_missing(self) -> EntryPath | None:
        return next(
            (path for path, copy in self.copies.items() if not copy.lock(self.may_wait_s)), None
        )
