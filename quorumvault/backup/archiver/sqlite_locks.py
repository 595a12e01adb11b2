"""Takes the locks that a reader of a SQLite database takes, without SQLite and without a key.

They belong to the open file and not to the process. So they also hold against the connections of
the calling process, and leave its own locks alone. The offsets are part of SQLite's file format.
"""

from __future__ import annotations

import contextlib
import os
import struct
import sys
import time
from typing import TYPE_CHECKING, Final, Literal

from quorumvault.backup.threads import check_stop

if sys.platform != "win32":
    import fcntl

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator

PENDING_BYTE: Final = 0x4000_0000
"""SQLite locks no byte of a database before this one."""
PENDING: Final = range(PENDING_BYTE, PENDING_BYTE + 1)
"""In the database. A commit that waits for readers has this lock, and new readers wait for it."""
SHARED: Final = range(PENDING_BYTE + 2, PENDING_BYTE + 512)
"""SQLite's shared lock in the database file. Holding it blocks commits. In WAL mode, it blocks only
the deletion of the log."""
NO_CHECKPOINT: Final = range(123, 124)
"""In the `-shm` file: the first read mark, which a checkpoint needs to write to the database."""
WAL_WRITER: Final = range(120, 121)
"""The writer's lock in the `-shm` file. A backup tests this lock but never takes it, because a
writer might fail instead of waiting for it."""
CONNECTED: Final = range(128, 129)
"""In the `-shm` file: every connection has a read lock on it."""
WAIT_S: Final = 10.0
"""How long a backup waits for a commit or a checkpoint to end."""
POLL_S: Final = 0.0005
"""A busy writer leaves only short gaps between its commits."""

# F_OFD_GETLK and F_OFD_SETLK, which not every build of Python has, and `struct flock`.
if sys.platform == "darwin":
    _GET, _SET = 92, 90
    _LAYOUT, _FIELDS = "qqihh", ("start", "length", "pid", "kind", "whence")
else:
    _GET, _SET = 36, 37
    _LAYOUT, _FIELDS = "hhqqi0q", ("kind", "whence", "start", "length", "pid")


def holder(descriptor: int) -> Literal["reader", "writer"] | None:
    """Who else has SQLite's lock on this file; None also if the file system has no locks."""
    return lock_on(descriptor, SHARED, not_before=PENDING_BYTE)


def lock_on(
    descriptor: int, span: range, *, not_before: int = 0
) -> Literal["reader", "writer"] | None:
    """Return the kind of lock that somebody else has on these bytes, if any.

    A lock that starts before the offset `not_before` is ignored, because it is not SQLite's.
    """
    if (lock := _other_lock(descriptor, span, not_before)) is None:
        return None
    return "writer" if lock["kind"] == fcntl.F_WRLCK else "reader"


def writing_process(descriptor: int, span: range, *, not_before: int = 0) -> int | None:
    """The id of the process that has a write lock on these bytes, if there is such a lock.

    It is 0 if the system does not name the process, as for one in another container.
    """
    lock = _other_lock(descriptor, span, not_before)
    return max(lock["pid"], 0) if lock and lock["kind"] == fcntl.F_WRLCK else None


def _other_lock(descriptor: int, span: range, not_before: int) -> dict[str, int] | None:
    try:
        lock = _call(descriptor, _GET, fcntl.F_WRLCK, span)
    except OSError:
        return None
    return None if lock["kind"] == fcntl.F_UNLCK or lock["start"] < not_before else lock


def may_be_locked(descriptor: int) -> bool:
    """Whether anybody has a lock on any part of this file; true if the system does not say."""
    try:  # a length of 0 means the whole file
        return _call(descriptor, _GET, fcntl.F_WRLCK, range(0))["kind"] != fcntl.F_UNLCK
    except OSError:
        return True


def is_locked_by_this_process(descriptor: int) -> bool:
    """Whether this process has a POSIX lock on the file; another process's lock may hide it."""
    try:
        locks = [_call(descriptor, _GET, kind, range(0)) for kind in (fcntl.F_RDLCK, fcntl.F_WRLCK)]
    except OSError:
        return False
    return any(lock["pid"] == os.getpid() for lock in locks)


@contextlib.contextmanager
def read_lock(
    descriptor: int, span: range, stop: threading.Event, wait_s: float | None = None
) -> Iterator[bool]:
    """Hold a read lock if it is granted within `wait_s` or `WAIT_S`; yields whether it was."""
    try:
        yield _acquire(descriptor, span, stop, WAIT_S if wait_s is None else wait_s)
    finally:
        with contextlib.suppress(OSError):  # the file system has no locks
            _call(descriptor, _SET, fcntl.F_UNLCK, span)


def _acquire(descriptor: int, span: range, stop: threading.Event, wait_s: float) -> bool:
    deadline = time.monotonic() + wait_s
    while True:
        try:
            if span != SHARED or lock_on(descriptor, PENDING) != "writer":
                _call(descriptor, _SET, fcntl.F_RDLCK, span)
                return True
        except (BlockingIOError, PermissionError):
            pass  # somebody else has the lock
        except OSError:
            return False
        if time.monotonic() >= deadline:
            return False
        stop.wait(POLL_S)
        check_stop(stop)


def _call(descriptor: int, command: int, kind: int, span: range) -> dict[str, int]:
    lock = {"kind": kind, "whence": os.SEEK_SET, "start": span.start, "length": len(span), "pid": 0}
    answer = fcntl.fcntl(descriptor, command, struct.pack(_LAYOUT, *map(lock.get, _FIELDS)))
    return dict(zip(_FIELDS, struct.unpack(_LAYOUT, answer), strict=True))
