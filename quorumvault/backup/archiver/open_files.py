"""Opens and closes the user's files without releasing the locks of the calling process.

A process that closes any descriptor of a file loses all its POSIX locks on that file. SQLite then
loses commits ("How To Corrupt An SQLite Database File", 2.2). So a file is closed only if the
process does not have it open otherwise. Until then its descriptor is kept, for later backups too.
If descriptors run short, only databases and files that are locked now are kept.

On Linux a write lease proves that closing is safe: it is granted only if nobody else has the file
open, and it delays any `open` until our `close`. Without a lease, the descriptors of the process
are searched.
"""

from __future__ import annotations

import ctypes
import errno
import itertools
import operator
import os
import signal
import sys
import threading
import time
from typing import Final

from msgspec import Struct

from quorumvault import _platform
from quorumvault.backup.archiver.database_detection import resembles_database
from quorumvault.backup.archiver.sqlite_locks import is_locked_by_this_process, may_be_locked
from quorumvault.backup.restorer.databases import may_be_database

if sys.platform == "linux":
    import fcntl

    _fcntl: Final = ctypes.PyDLL(None, use_errno=True).fcntl  # it does not release the GIL

BATCH_FILES: Final = 24
"""When this many more descriptors are waiting to be closed, the process's other descriptors are
searched to find out which files can be closed safely."""
MAX_BUSY_FILES: Final = 16
"""The most descriptors that stay open only because another thread might be opening the same file.
The most recently changed files are preferred."""
BUSY_S: Final = 60.0
"""A database counts as busy for this long after a change."""
MAX_DESCRIPTORS: Final = 65_536
"""How many descriptors are tried if the system does not list them."""

_FLAGS: Final = os.O_RDONLY | _platform.O_NOFOLLOW | _platform.O_NONBLOCK | _platform.O_NOCTTY


class _Origin(Struct, frozen=True, gc=False):
    device: int
    forks: int  # how often the process had forked before the file was opened


class OpenFiles:
    """The files that all backups of this process have open."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()
        self._origins: dict[int, _Origin] = {}
        self._kept: dict[int, tuple[int, int] | None] = {}  # the device and inode, if known
        self._search_at = BATCH_FILES
        self._leasing_devices: set[int] = set()  # NFS and SMB refuse leases for other reasons
        self._forks = 0
        if sys.platform != "win32":
            os.register_at_fork(
                before=self._mutex.acquire,
                after_in_parent=self._after_fork_in_parent,
                after_in_child=self._after_fork_in_child,
            )

    def open(self, name: bytes, folder: int, status: os.stat_result) -> int:
        """Open the file `name` in `folder`, whose recent file status is `status`.

        The descriptor may be a reused one, so read it only at explicit offsets, as `pread` does.
        """
        if self._kept:
            with self._mutex:
                if _identity(status) in self._kept.values():
                    current = _identity(os.lstat(name, dir_fd=folder))
                    for descriptor, identity in self._kept.items():
                        if identity == current:
                            del self._kept[descriptor]
                            return descriptor
        if not _platform.may_hold_posix_locks:
            return os.open(name, _FLAGS, dir_fd=folder)
        origin = _Origin(status.st_dev, self._forks)
        descriptor = os.open(name, _FLAGS, dir_fd=folder)
        self._origins[descriptor] = origin
        return descriptor

    def release(self, descriptor: int) -> None:
        """Close a descriptor from `open`, now or when that is safe."""
        with self._mutex:
            if descriptor not in self._origins:
                self._close(descriptor)
            elif self._close_under_lease(descriptor):
                status = _status(descriptor)
                self._kept[descriptor] = status and _identity(status)
                if len(self._kept) >= self._search_at:
                    self.close_unused()

    def close_unused(self) -> None:
        """Close the descriptors whose closing was put off, if it would now release no lock."""
        with self._mutex:
            if not self._kept:
                return
            # The locks of a backup belong to its descriptors, so no `close` of another ends them.
            others = (each for each in _descriptors() if each not in self._origins)
            statuses = [*filter(None, map(_status, others))]
            used = {*map(_identity, statuses)}
            is_short = 0 < os.sysconf("SC_OPEN_MAX") < 2 * (len(statuses) + len(self._origins))
            busy = 0
            for descriptor in sorted(self._kept, key=_changed_ns, reverse=True):
                status = _status(descriptor)
                identity = _identity(status) if status else self._kept[descriptor]
                if identity in used:
                    if is_short and not _needs_locks(descriptor):
                        del self._kept[descriptor]
                        self._close(descriptor)
                    continue
                del self._kept[descriptor]
                if refusal := self._close_under_lease(descriptor):
                    if status and busy < MAX_BUSY_FILES and self._is_busy(status, refusal):
                        self._kept[descriptor] = identity
                        busy += 1
                    elif is_locked_by_this_process(descriptor):  # it was opened after the search
                        self._kept[descriptor] = identity
                    else:
                        self._close(descriptor)
            self._search_at = len(self._kept) - busy + BATCH_FILES

    def _is_busy(self, status: os.stat_result, refusal: int) -> bool:
        """Whether another thread may have opened the file since our descriptors were listed."""
        is_open = refusal == errno.EAGAIN and status.st_dev in self._leasing_devices
        has_changed = abs(time.time() - status.st_ctime) < BUSY_S
        return status.st_nlink > 0 and (
            is_open or (has_changed and may_be_database(status.st_size))
        )

    def _close_under_lease(self, descriptor: int) -> int:
        """Close the file while holding a write lease, which proves that nobody else has it open.

        Returns 0 if the file was closed, or else the error number with which the lease was refused.
        """
        origin = self._origins.pop(descriptor)  # once it is closed, its number may be reused
        # A child that has inherited the descriptor would keep the lease alive.
        refusal = _lease_and_close(descriptor) if origin.forks == self._forks else errno.ENOTSUP
        if refusal:
            self._origins[descriptor] = origin
        else:
            self._leasing_devices.add(origin.device)
        return refusal

    def _close(self, descriptor: int) -> None:
        self._origins.pop(descriptor, None)
        try:  # noqa: SIM105 - faster, and it runs for every file
            os.close(descriptor)
        except OSError:  # nothing was written, so nothing is lost
            pass

    def _after_fork_in_parent(self) -> None:
        self._forks += 1
        self._mutex.release()

    def _after_fork_in_child(self) -> None:
        while self._kept:  # a child inherits no POSIX locks
            self._close(self._kept.popitem()[0])
        self._mutex.release()


def _lease_and_close(descriptor: int) -> int:
    if sys.platform != "linux":
        return errno.ENOTSUP
    # An `open` that waits for the lease sends us a signal. SIGIO would end the process, but SIGURG
    # is ignored by default.
    if _fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG):
        return ctypes.get_errno()
    # These iterators run no bytecode between the two calls. So no other thread can take the GIL and
    # then wait for the lease, and Ctrl-C cannot leave the lease behind.
    granted = map(operator.not_, map(_fcntl, [descriptor], [fcntl.F_SETLEASE], [fcntl.F_WRLCK]))
    try:
        closed = [*map(os.close, itertools.compress([descriptor], granted))]
    except OSError:  # Linux has released the descriptor even then
        return 0
    return 0 if closed else ctypes.get_errno()


def _needs_locks(descriptor: int) -> bool:
    try:
        return resembles_database(descriptor) or may_be_locked(descriptor)
    except OSError:
        return True


def _descriptors() -> list[int] | range:
    folder = "/proc/self/fd" if sys.platform == "linux" else "/dev/fd"
    try:
        return [*map(int, os.listdir(folder))]  # noqa: PTH208 - only the names
    except OSError:
        return range(MAX_DESCRIPTORS)


def _status(descriptor: int) -> os.stat_result | None:
    try:
        return os.fstat(descriptor)
    except OSError:
        return None


def _changed_ns(descriptor: int) -> int:
    status = _status(descriptor)
    return status.st_ctime_ns if status else 0


def _identity(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino


OPEN_FILES: Final = OpenFiles()
