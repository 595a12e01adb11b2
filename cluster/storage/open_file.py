"""Tells whether a file that a process keeps open is still the one at its path (I4, I9).

Writes to a file that was deleted, replaced or moved away succeed, but the next start does not find
them. The system does not reuse the inode number of an open file, so that number identifies it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


class OpenFile:
    """The file that is at `path` now, and that the caller keeps open. Raises OSError if none is."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._identity = _identity(path)

    def is_gone(self) -> bool:
        """Whether the path leads to no file, or to another one. Any error counts as no file."""
        try:
            return _identity(self.path) != self._identity
        except OSError:
            return True


def _identity(path: Path) -> tuple[int, int]:
    found = path.stat()
    return found.st_dev, found.st_ino
