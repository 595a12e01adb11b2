"""Recognises a SQLite database, even an encrypted one, by its size, content and locks."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.sqlite_locks import holder

if TYPE_CHECKING:
    from quorumvault.backup.format.entries import EntryPath

SQLITE_MAGIC: Final = b"SQLite format 3\0"
MIN_PAGE_BYTES: Final = 512
HEAD_BYTES: Final = MIN_PAGE_BYTES
MIN_DISTINCT_BYTES: Final = 180
"""A file looks encrypted if its first bytes have at least this many distinct values. The smallest
encrypted database page has 221, give or take 5."""
_NAME: Final = re.compile(rb"[._-]db3?(?:$|[._-])|sqlite|sqlcipher|database", re.IGNORECASE)


def may_be_database(size: int) -> bool:
    """Whether a file of this size can be a SQLite database, encrypted or not.

    The size of a database is always a whole number of pages.
    """
    return not size % MIN_PAGE_BYTES


def looks_encrypted(head: bytes | bytearray) -> bool:
    """Whether the first `HEAD_BYTES` of a file are like random bytes."""
    return len(set(head)) >= MIN_DISTINCT_BYTES


def is_named_like_database(path: EntryPath) -> bool:
    """Whether the file has a name such as `chat.db` or `signal.sqlite`."""
    return _NAME.search(path[-1]) is not None


def is_database(descriptor: int) -> bool:
    """Whether the file begins as a SQLite database does, or SQLite has locked it."""
    return os.pread(descriptor, len(SQLITE_MAGIC), 0) == SQLITE_MAGIC or bool(holder(descriptor))


def resembles_database(descriptor: int) -> bool:
    """Whether the file is a SQLite database, or could be an encrypted one."""
    return may_be_database(os.fstat(descriptor).st_size) and (
        is_database(descriptor) or looks_encrypted(os.pread(descriptor, HEAD_BYTES, 0))
    )
