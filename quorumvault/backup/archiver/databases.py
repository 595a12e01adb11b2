"""Checks that a database and its log, if they are read in place, fit together.

SQLite keeps recent changes to an open database in a second file: `messages.db-wal`, or an undo log
in `messages.db-journal`. If SQLite moves data from one to the other between our two reads, the
copies don't fit together, although neither file changed while it was read. So the database must not
change until its log has been read.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.source_file import ChangedError, fingerprint
from quorumvault.backup.archiver.sqlite_locks import holder
from quorumvault.backup.format.entries import logs_of

if TYPE_CHECKING:
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import EntryPath

LOG_INDEX: Final = b"-shm"
JOURNAL_MAGIC: Final = bytes.fromhex("d9d505f920a163d7")
"""A journal that can roll a transaction back begins with this."""
IDLE_S: Final = 60.0
"""A transaction hardly ever pauses for this long once it has written to the database."""
_SUPER_JOURNAL: Final = re.compile(rb".-mj[0-9A-F]{8,9}$")


def check_not_half_written(walk: Walk, path: EntryPath, descriptor: int) -> None:
    """Raise ChangedError if SQLite seems to be writing a transaction that no log could undo.

    With `locking_mode=EXCLUSIVE`, SQLite holds the write lock even between transactions. So a
    locked database is accepted if it is idle, and the user is warned. The same applies to a
    database whose program crashed during a commit to several databases.
    """
    if _needs_super_journal(walk, path):
        # The second look tells a crash from a commit that has just ended.
        if holder(descriptor) == "writer" or not _needs_super_journal(walk, path):
            raise ChangedError
        walk.problems.interrupted.add(path)
    elif holder(descriptor) == "writer" and not any(map(walk.is_file, logs_of(path))):
        if time.time() - os.fstat(descriptor).st_ctime < IDLE_S:
            raise ChangedError
        walk.problems.locked.add(path)


def _needs_super_journal(walk: Walk, path: EntryPath) -> bool:
    """Whether the database's rollback journal belongs to a commit to several databases.

    It then ends with the full path of a super-journal, and with the magic number. SQLite rolls it
    back only if that file exists, which it does not where a backup is restored.
    """
    length = len(JOURNAL_MAGIC)
    # An unreadable journal is reported when it is copied or uploaded.
    with contextlib.suppress(OSError), walk.opened(logs_of(path)[0], beside=path) as journal:
        if journal is not None:
            ends = (0, max(length, os.fstat(journal).st_size - length))
            return all(os.pread(journal, length, offset) == JOURNAL_MAGIC for offset in ends)
    return False


def index_of(database: EntryPath) -> EntryPath:
    """The path of a database's `-shm` file."""
    return (*database[:-1], database[-1] + LOG_INDEX)


def is_log_index(walk: Walk, path: EntryPath) -> bool:
    """Whether this is a database's `-shm` file, which SQLite rebuilds, and deletes on close."""
    database = path[-1].removesuffix(LOG_INDEX)
    return database != path[-1] and walk.is_file((*path[:-1], database))


def is_super_journal(path: EntryPath) -> bool:
    """Whether this is named like the file that exists during a commit to several databases."""
    return _SUPER_JOURNAL.search(path[-1]) is not None


class Databases:
    """Checks, during one walk, that no SQLite database changes before its log has been read.

    Attributes:
        inconsistent: those that changed before their log was read.
    """

    def __init__(self, walk: Walk) -> None:
        self._walk = walk
        # For each database: its status when it was read, and its logs that are still unread.
        self._waiting: dict[EntryPath, tuple[os.stat_result, set[EntryPath]]] = {}
        self.inconsistent: list[EntryPath] = []

    def add(self, found: Found, status: os.stat_result, *, is_sqlite: bool) -> None:
        """Record that a database or its log was read; a database's file status is kept."""
        if found.database is not None and found.database != found.path:
            if found.database in self._waiting:
                self._waiting[found.database][1].discard(found.path)
            return
        logs = {log for log in logs_of(found.path) if is_sqlite and self._walk.is_file(log)}
        if logs or found.database is not None:
            self._waiting[found.path] = status, logs

    def check_before(self, path: EntryPath | None) -> None:
        """Record as inconsistent the databases that changed before their logs were read.

        Only databases whose logs the walk has passed are checked. `path` is the position of the
        walk. With None, all remaining databases are checked.
        """
        if not self._waiting:
            return
        for database in list(self._waiting):
            if path is None or logs_of(database)[-1] < path:
                before, unread = self._waiting.pop(database)
                now = self._walk.status(database)
                if unread or now is None or fingerprint(now) != fingerprint(before):
                    self.inconsistent.append(database)
