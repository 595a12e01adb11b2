"""Protects a SoftHSM token's header file against a kill, a full disk or a power failure (I9).

The header has the token's label and its key, wrapped with the PINs. SoftHSM empties that file and
writes it again at each login and each change of the PIN, and ignores a failed write. If the file
stays empty, the whole token is lost.

So a durable copy lies beside the header from before such a call until the header is synced. If the
header is empty or cut short, the next login puts the copy back. Other modules, and a SoftHSM in
another process, are not touched.

There are three locks, which are taken in this order:

1. `flock` on the token directory, which also covers a token that was copied without its lock file.
   Any program may hold that one, so we wait only DIRECTORY_WAIT_S for it.
2. `flock` on the token's `token.lock`. It keeps our own processes apart even without the first
   lock.
3. SoftHSM's own `fcntl` lock on the header, while we check or repair it. Under this lock, the
   header is empty for a moment during a login of any program.
"""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import stat
import struct
import time
from contextlib import ExitStack, contextmanager, suppress
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import msgspec

from hsm import softhsm_sync
from hsm.errors import HsmUnavailable
from hsm.softhsm_format import IDENTITY, label_of_whole
from hsm.softhsm_sync import COPY, HEADER, HeaderCopy
from quorumvault_engines.durable_file import fsync, sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from hsm.module import Module

DIRECTORY_WAIT_S: Final = 5.0
"""How long to wait for the lock on SoftHSM's token directory. This is much longer than a login, and
much shorter than the time after which a call counts as hung."""
_DIRECTORY_POLL_S: Final = 0.002
_LOCK_FILE: Final = "token.lock"
"""The file that keeps our own processes apart. SoftHSM creates it with each token, but never takes
a `flock` on it."""
_UNFINISHED_COPY: Final = f"{COPY}.lock"
"""The temporary name of the header's copy while it is written. The file may still belong to root
then, so it has a suffix that nodes skip when they sync the token's files."""
_READ_ONLY: Final = frozenset({errno.EACCES, errno.EPERM, errno.EROFS})

_log: Final = logging.getLogger("quorumvault.hsm")


class _Header(Enum):
    """The result of checking a SoftHSM token's header file, and of repairing it if needed."""

    NO_COPY = auto()
    """No readable copy of this token's header lies beside it, so nothing was done."""
    INTACT = auto()
    """The header was intact. It is now durable, and its copy was removed."""
    REPAIRED = auto()
    """The header was lost, and was written again from its copy."""
    LEFT_DAMAGED = auto()
    """The header has damage that no interrupted write explains, so it and its copy were left
    alone."""


@contextmanager
def locked(module: Module, label: str) -> Iterator[bool]:
    """Lock SoftHSM's headers against our other processes, and repair this token's if needed.

    Yields whether a lock was acquired.

    Raises:
        HsmUnavailable: the header cannot be repaired now; its copy stays.

    """
    root = softhsm_sync.token_dir(module.path)
    with ExitStack() as undo:
        has_directory = root is not None and _lock_directory(module, root, undo)
        folders = sorted(softhsm_sync.token_folders(module.path))
        locks = [_lock_token(module, folder, undo) for folder in folders if _may_be(folder, label)]
        if is_locked := has_directory or any(locks):
            with _as_unavailable():
                for folder in folders:
                    with _unless_read_only():
                        _settle(module, folder, label)
        yield is_locked


@contextmanager
def protected(module: Module, label: str) -> Iterator[None]:
    """Keep a copy of the header during a call that rewrites it. Use this within `locked`.

    A process that may not write to the token's folder makes the call without a copy.

    Raises:
        HsmUnavailable: there was no room for the copy, so the call was not made; or SoftHSM failed
            to write the header.

    """
    copied: list[Path] = []
    with _as_unavailable():
        for folder in softhsm_sync.token_folders(module.path):
            # A token that SoftHSM keeps in a database has no header.
            with _unless_read_only(), suppress(FileNotFoundError):
                with _as_softhsm_locks(module, folder / HEADER, to_write=False):
                    header = (folder / HEADER).read_bytes()
                if label_of_whole(header) == label:
                    _write_copy(folder, header)
                    copied.append(folder)
    try:
        yield
    except BaseException:
        with suppress(OSError):  # The caller must learn that the PIN was refused.
            for folder in copied:
                _settle(module, folder, label)
        raise
    with _as_unavailable():
        for folder in copied:
            if _settle(module, folder, label) is _Header.REPAIRED:
                raise HsmUnavailable(f"SoftHSM could not write {folder / HEADER}: check its disk")


def _lock_directory(module: Module, root: Path, undo: ExitStack) -> bool:
    """Lock SoftHSM's token directory; return False if that fails within DIRECTORY_WAIT_S.

    Unlike a lock file, the directory can be locked by any user, without permission to write.
    """

    def poll(folder: int) -> None:
        deadline = time.monotonic() + DIRECTORY_WAIT_S
        while time.monotonic() < deadline:
            with suppress(BlockingIOError):
                return fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
            time.sleep(_DIRECTORY_POLL_S)
        _log.warning(
            "another process has locked %s for %g s, so this login goes on under SoftHSM's own "
            "lock; `lslocks` shows that process",
            root,
            DIRECTORY_WAIT_S,
        )
        raise TimeoutError

    return _hold(module, root, poll, undo)


def _may_be(folder: Path, label: str) -> bool:
    """Whether `folder` may hold the token with this label.

    That is so if its header file has the label, or is damaged or unreadable.
    """
    with suppress(OSError):
        return label_of_whole((folder / HEADER).read_bytes()) in (label, None)
    return True


def _lock_token(module: Module, folder: Path, undo: ExitStack) -> bool:
    return _hold(module, folder / _LOCK_FILE, lambda file: fcntl.flock(file, fcntl.LOCK_EX), undo)


def _hold(module: Module, path: Path, lock: Callable[[int], None], undo: ExitStack) -> bool:
    """Open a file or folder and lock it until `undo` closes; return False if that fails."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
        undo.callback(os.close, descriptor)
        _wait(module, lambda: lock(descriptor))
    except OSError:
        return False
    return True


@contextmanager
def _as_softhsm_locks(module: Module, header: Path, *, to_write: bool) -> Iterator[None]:
    """Hold the lock that SoftHSM itself takes on the header file.

    Do not call SoftHSM meanwhile, because it would wait for this lock for ever.

    An ordinary `fcntl` lock would end when this process closes any descriptor of the file. A lock
    of the open file description conflicts with SoftHSM's in the same way, but does not end then.
    """
    kind = fcntl.F_WRLCK if to_write else fcntl.F_RDLCK
    whole_file = struct.pack("hhqqi4x", kind, os.SEEK_SET, 0, 0, 0)  # struct flock
    descriptor = os.open(header, os.O_RDWR if to_write else os.O_RDONLY)
    try:
        _wait(module, lambda: fcntl.fcntl(descriptor, fcntl.F_OFD_SETLKW, whole_file))
        yield
    finally:
        os.close(descriptor)


def _wait(module: Module, lock: Callable[[], object]) -> None:
    def call() -> int:
        lock()
        return 0

    module.thread.watch("C_Login", call, waits_for="the login of another process")


def _write_copy(folder: Path, header: bytes) -> None:
    """Write a durable copy of the header beside it.

    The copy gets the header's owner and mode, so that the node can use a copy that root has left.
    """
    like, unfinished = (folder / HEADER).stat(), folder / _UNFINISHED_COPY
    content = msgspec.json.encode(HeaderCopy(header, softhsm_sync.object_names(folder)))
    unfinished.unlink(missing_ok=True)
    try:
        with open(unfinished, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            with suppress(OSError):  # A member of the token's group may set only the group.
                os.fchown(file.fileno(), -1, like.st_gid)
                os.fchmod(file.fileno(), stat.S_IMODE(like.st_mode))
                os.fchown(file.fileno(), like.st_uid, -1)
            file.write(content)
            file.flush()
            fsync(file.fileno())
        unfinished.replace(folder / COPY)
    except OSError:
        with suppress(OSError):
            unfinished.unlink()
        raise
    sync_directory(folder)


def _settle(module: Module, folder: Path, label: str) -> _Header:
    """Make the header whole and durable, and then remove its copy."""
    with suppress(msgspec.DecodeError, FileNotFoundError):
        copy = msgspec.json.decode((folder / COPY).read_bytes(), type=HeaderCopy)
        if label_of_whole(copy.header) == label:
            with _as_softhsm_locks(module, folder / HEADER, to_write=True):
                return _mend(module, folder, label, copy)
    return _Header.NO_COPY


def _mend(module: Module, folder: Path, label: str, copy: HeaderCopy) -> _Header:
    header = (folder / HEADER).read_bytes()
    is_lost = label_of_whole(header) is None
    if is_lost:
        if not _is_remnant(header, copy, softhsm_sync.object_names(folder)):
            return _Header.LEFT_DAMAGED
        # Written in place, the file keeps its owner. The copy outlasts an interruption here, too.
        with open(os.open(folder / HEADER, os.O_WRONLY | os.O_NOFOLLOW), "wb") as file:  # noqa: PTH123
            file.write(copy.header)
        text = f"an interrupted login had damaged SoftHSM's token {label!r}; it was repaired"
        _log.warning("%s", text)
        module.repairs.append(text)
    softhsm_sync.sync_file(folder / HEADER)
    (folder / COPY).unlink()
    sync_directory(folder)  # A copy that came back could undo a completed change of the PIN.
    return _Header.REPAIRED if is_lost else _Header.INTACT


def _is_remnant(header: bytes, copy: HeaderCopy, objects: frozenset[str]) -> bool:
    """Whether an interrupted write of the header in `copy` can explain this damaged header."""
    if len(header) > len(copy.header) or (copy.objects and copy.objects.isdisjoint(objects)):
        return False
    if not any(header):  # After a power failure, some file systems show unwritten data as zeros.
        return True
    return len(header) < len(copy.header) and copy.header[IDENTITY].startswith(header[IDENTITY])


@contextmanager
def _unless_read_only() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise


@contextmanager
def _as_unavailable() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise softhsm_sync.failure("protecting", error) from error
