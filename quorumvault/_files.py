"""Reads and locks the private files of the SDK and the backup client."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from quorumvault import _platform

if TYPE_CHECKING:
    from pathlib import Path

_LOCK: Final = os.O_RDWR | os.O_CREAT | _platform.O_NOFOLLOW


def read_file(path: Path, limit: int) -> bytes | None:
    """Read the file, but at most `limit` + 1 bytes; None if it does not exist.

    Raises:
        OSError: it is not readable, or a symbolic link.

    """
    try:
        descriptor = os.open(path, os.O_RDONLY | _platform.O_NOFOLLOW)
    except FileNotFoundError:
        return None
    with open(descriptor, "rb") as file:  # noqa: PTH123 - a descriptor, not a path
        return file.read(limit + 1)


def take_lock(path: Path) -> int:
    """Create and lock the file `path`; returns the descriptor for `release_lock`.

    Raises:
        BlockingIOError: another call or process has the lock.
        OSError: the file cannot be created or opened.

    """
    descriptor = os.open(path, _LOCK, 0o600)
    try:
        _platform.lock(descriptor)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def release_lock(descriptor: int) -> None:
    """Release the lock.

    Closing is not enough: a child that another thread has just forked has the same open file, and
    keeps the lock until it execs.
    """
    _platform.unlock(descriptor)
    os.close(descriptor)
