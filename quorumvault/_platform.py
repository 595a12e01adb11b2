"""File locks and flags for opening files on Linux, macOS and Windows.

The tests run on Linux. The branches for Windows follow the documentation of `_locking`, and are
tested with a substitute for that call.
"""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from typing import Final

if sys.platform == "win32":
    import msvcrt
else:
    import fcntl

# Flags that Windows does not have are 0 there.
O_DIRECTORY: Final[int] = getattr(os, "O_DIRECTORY", 0)
O_NOFOLLOW: Final[int] = getattr(os, "O_NOFOLLOW", 0)
O_NONBLOCK: Final[int] = getattr(os, "O_NONBLOCK", 0)
O_NOCTTY: Final[int] = getattr(os, "O_NOCTTY", 0)

HAS_DIR_FD: Final = bool(os.supports_dir_fd)  # It lacks `os.open` if eventlet has replaced that.
"""Whether files can be opened relative to an open folder; backups of files rely on it."""

FINDS_HOLES: Final = sys.platform == "linux"
"""Whether `lseek` tells where a file has holes. On macOS, SEEK_DATA can skip data."""

KNOWS_FREE_SPACE: Final = sys.platform != "darwin" or sys.version_info >= (3, 13)
"""Whether `statvfs` is right. On macOS, an older Python's counts overflow on disks above 4 TiB."""

may_hold_posix_locks = True
"""Whether this process may hold POSIX locks, which closing any descriptor of the locked file would
drop. Our own command holds none and sets this to False, so it can close any file that it has
read."""

libc: Final = ctypes.CDLL("msvcrt" if sys.platform == "win32" else None, use_errno=True)


def lock(descriptor: int) -> None:
    """Lock an open file exclusively, without waiting.

    Raises:
        BlockingIOError: it is locked through another descriptor.
        OSError: the file system has no locks.

    """
    if sys.platform == "win32":
        os.lseek(descriptor, 0, os.SEEK_SET)  # the lock covers the byte at the current position
        try:
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        except PermissionError as error:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN)) from error
    else:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def unlock(descriptor: int) -> None:
    """Release the lock that `lock` took."""
    if sys.platform == "win32":
        os.lseek(descriptor, 0, os.SEEK_SET)
        msvcrt.locking(descriptor, msvcrt.LK_UNLCK, 1)
    else:
        fcntl.flock(descriptor, fcntl.LOCK_UN)


def refused_by_host(error: Exception) -> str:
    """Return a message with the cause and the next step, for a refused thread or socket."""
    if "shutdown" in str(error):
        return "Python is shutting down, and runs no new threads. Make the call before the exit"
    return f"this process got no thread or socket ({error}). Raise its limits, or make fewer calls"
