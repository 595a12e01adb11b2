"""Tells whether a file that a process keeps open is still the one at its path (I4, I9).

Writes to a file that was deleted, replaced or moved away succeed, but the next start does not find
them. The system does not reuse the inode number of an open file, so that number identifies it.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path


class OpenFile:
    """Remembers which file is at `path` now, while the caller keeps that file open.

    Raises OSError if there is no such file.
    """

    def __init__(self, path: Path) -> None:
        self.path, self._name = path, str(path)
        self._identity = _identity(self._name)

    def is_gone(self) -> bool:
        """Whether the path leads to no file, or to another one. Any error counts as no file."""
        try:
            return _identity(self._name) != self._identity
        except OSError:
            return True


def _identity(name: str) -> tuple[int, int]:
    found = os.stat(name)  # noqa: PTH116 - `Path.stat` costs twice as much, after every commit
    return found.st_dev, found.st_ino
