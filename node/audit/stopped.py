"""The trail of a node that does not run. This needs no HSM, and may raise TrailError."""

from __future__ import annotations

import sqlite3
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

from node.audit.database import DIRECTORY_NAME, FILE_NAME, TrailError, trail_errors, used_bytes

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


def file_of(data_dir: Path) -> Path:
    """Return the path of the audit trail's file in a data directory."""
    return data_dir.absolute() / DIRECTORY_NAME / FILE_NAME


def read(data_dir: Path) -> Iterator[bytes]:
    """Yield all lines, oldest first."""
    with _opened(data_dir) as db:
        for (data,) in db.execute("SELECT CAST(line AS BLOB) FROM lines ORDER BY seq"):
            yield data


def bytes_to_compact(data_dir: Path) -> int:
    """The free space that `compact` needs: for a temporary copy, and for the write-ahead log."""
    with _opened(data_dir) as db:
        return 2 * used_bytes(db)


def compact(data_dir: Path) -> None:
    """Rewrite the file in one transaction, so that nothing of removed lines remains in it."""
    folder = str(file_of(data_dir).parent).replace("'", "''")
    with _opened(data_dir) as db:
        db.execute("PRAGMA synchronous = FULL")
        db.execute("PRAGMA temp_store = FILE")
        # A container's /tmp is small, and in memory. The setting applies to the whole process.
        db.execute(f"PRAGMA temp_store_directory = '{folder}'")
        try:
            db.execute("VACUUM")
            db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        finally:
            db.execute("PRAGMA temp_store_directory = ''")


@contextmanager
def _opened(data_dir: Path) -> Iterator[sqlite3.Connection]:
    path = file_of(data_dir)
    if not path.is_file():
        raise TrailError(f"{path} does not exist: give the data_dir of a node")
    with trail_errors(path), closing(sqlite3.connect(path, timeout=0)) as db:
        db.execute("PRAGMA locking_mode = EXCLUSIVE")
        yield db
