"""Checks that a database and its log, if they are read in place, fit together.

SQLite keeps recent changes to an open database in a second file: `messages.db-wal`, or an undo log
in `messages.db-journal`. If SQLite moves data from one to the other between our two reads, the
copies don't fit together, although neither file changed while it was read. So the database must not
change until its log has been read.
"""

from __future__ import annotations

import os
import time
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.source_file import ChangedError, fingerprint
from quorumvault.backup.archiver.sqlite_locks import holder
from quorumvault.backup.format.entries import logs_of

if TYPE_CHECKING:
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import Path

LOG_INDEX: Final = b"-shm"
IDLE_S: Final = 60.0
"""A transaction hardly ever pauses for this long once it has written to the database."""


def check_not_half_written(walk: Walk, path: Path, descriptor: int) -> None:
    """Raise ChangedError if SQLite seems to be writing a transaction that no log could undo.

    With `locking_mode=EXCLUSIVE` it holds the same lock between transactions. So an idle database
    is accepted, and its owner is told.
    """
    if holder(descriptor) == "writer" and not any(map(walk.is_file, logs_of(path))):
        if time.time() - os.fstat(descriptor).st_ctime < IDLE_S:
            raise ChangedError
        walk.problems.locked.add(path)


def is_log_index(walk: Walk, path: Path) -> bool:
    """Whether this is a database's `-shm` file, which SQLite rebuilds, and deletes on close."""
    database = path[-1].removesuffix(LOG_INDEX)
    return database != path[-1] and walk.is_file((*path[:-1], database))


class Databases:
    """The databases of one walk.

    Attributes:
        inconsistent: those that changed before their log was read.

    """

    def __init__(self, walk: Walk) -> None:
        self._walk = walk
        # For each database: its status when it was read, and its logs that are still unread.
        self._waiting: dict[Path, tuple[os.stat_result, set[Path]]] = {}
        self.inconsistent: list[Path] = []

    def add(self, found: Found, status: os.stat_result, *, is_sqlite: bool) -> None:
        """Record the status that a database or a log had when it was read."""
        if found.database is not None and found.database != found.path:
            if found.database in self._waiting:
                self._waiting[found.database][1].discard(found.path)
            return
        logs = {log for log in logs_of(found.path) if is_sqlite and self._walk.is_file(log)}
        if logs or found.database is not None:
            self._waiting[found.path] = status, logs

    def check_before(self, path: Path | None) -> None:
        """Check the databases whose logs come before this path; None for all."""
        if not self._waiting:
            return
        for database in list(self._waiting):
            if path is None or logs_of(database)[-1] < path:
                before, unread = self._waiting.pop(database)
                now = self._walk.status(database)
                if unread or now is None or fingerprint(now) != fingerprint(before):
                    self.inconsistent.append(database)
