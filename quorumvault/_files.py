"""Reads, writes and locks the private files of the SDK and the backup client.

What root creates in the folder of another user belongs to that user.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault_engines import durable_file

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
        return file.read(min(limit, os.fstat(descriptor).st_size) + 1)  # It allocates this much.


def replace_file(path: Path, data: bytes) -> None:
    """Replace the file atomically and durably; raises OSError."""
    durable_file.replace_file(path, data, inherit=True)


def create_file(path: Path) -> int:
    """Create a file that must not exist yet, and return its descriptor; raises OSError."""
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    durable_file.inherit_owner(descriptor, path.parent)
    return descriptor


def create_folder(path: Path, *, parents: bool = True) -> None:
    """Create a folder, unless it exists; raises OSError."""
    with contextlib.suppress(FileExistsError):
        path.mkdir(mode=0o700, parents=parents)
        if _platform.HAS_DIR_FD:
            descriptor = os.open(path, os.O_RDONLY | _platform.O_DIRECTORY | _platform.O_NOFOLLOW)
            durable_file.inherit_owner(descriptor, path.parent)
            os.close(descriptor)


def take_lock(path: Path) -> int:
    """Create and lock the file `path`; returns the descriptor for `release_lock`.

    Raises:
        BlockingIOError: another call or process has the lock.
        OSError: the file cannot be created or opened.

    """
    try:
        descriptor = create_file(path)
    except FileExistsError:
        descriptor = os.open(path, _LOCK, 0o600)
    try:
        _platform.lock(descriptor)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def release_lock(descriptor: int) -> None:
    """Release a lock that `take_lock` has taken, and close its descriptor.

    Closing is not enough: a child that another thread has just forked has the same open file, and
    keeps the lock until it execs.
    """
    _platform.unlock(descriptor)
    os.close(descriptor)
