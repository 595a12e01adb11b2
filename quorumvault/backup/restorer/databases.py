"""Keeps a SQLite database and its log together.

SQLite applies whatever log it finds beside a database. Without its own log a database lacks the
latest changes, and with another one it is corrupted ("How To Corrupt An SQLite Database File").
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import TargetExists
from quorumvault.backup.format.entries import DATABASE_LOGS
from quorumvault.backup.paths import path_text

if TYPE_CHECKING:
    from quorumvault.backup.format.entries import EntryPath

_MIN_PAGE_BYTES: Final = 512
_COMPANIONS: Final = (*DATABASE_LOGS, b"-shm")  # -shm is the log's index, which SQLite can rebuild


def may_be_database(size: int) -> bool:
    """Whether the size is a whole number of pages, as it is even for an encrypted database."""
    return size > 0 and not size % _MIN_PAGE_BYTES


def database_of(path: EntryPath) -> EntryPath | None:
    """The path of the database, if this is named like a log or its index."""
    if not path[-1].endswith(_COMPANIONS):
        return None
    return (*path[:-1], path[-1].rpartition(b"-")[0])


def leftover_log(database: EntryPath, log: EntryPath) -> TargetExists:
    """Return the error for a stale SQLite log in the target, which would corrupt the database."""
    return TargetExists(
        f"{path_text(log)} in the target is a leftover log, which would corrupt the restored"
        f" database {path_text(database)}; close the program that uses it, move the log away and"
        " try again"
    )
