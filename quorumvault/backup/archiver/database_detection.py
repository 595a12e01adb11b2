"""Recognises a SQLite database, even an encrypted one, by its size, content and locks."""

from __future__ import annotations

import os
from typing import Final

from quorumvault.backup.archiver.sqlite_locks import holder

SQLITE_MAGIC: Final = b"SQLite format 3\0"
MIN_PAGE_BYTES: Final = 512
MIN_DISTINCT_BYTES: Final = 180
"""The smallest page has 221 different bytes if it is encrypted, give or take 5."""


def may_be_database(size: int) -> bool:
    """Whether the size is a whole number of pages, as it is even for an encrypted database."""
    return not size % MIN_PAGE_BYTES


def is_database(descriptor: int) -> bool:
    """Whether the file begins as a SQLite database does, or SQLite has locked it."""
    return os.pread(descriptor, len(SQLITE_MAGIC), 0) == SQLITE_MAGIC or bool(holder(descriptor))


def resembles_database(descriptor: int) -> bool:
    """Whether the file is a SQLite database, or could be an encrypted one."""
    return may_be_database(os.fstat(descriptor).st_size) and (
        is_database(descriptor)
        or len(set(os.pread(descriptor, MIN_PAGE_BYTES, 0))) >= MIN_DISTINCT_BYTES
    )
