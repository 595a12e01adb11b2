"""Keeps the header of a SoftHSM token through a kill, a full disk or a power failure (I9).

The header has the token's label and its key, wrapped with the PINs. SoftHSM empties that file and
writes it again at each login and each change of the PIN, and ignores a failed write. If the file
stays empty, the whole token is lost.

So a durable copy lies beside the header from before such a call until the header is synced. If the
header is empty or cut short, the next login puts the copy back. All of this happens under a lock,
because the header is also empty for a moment during a login that succeeds. Other modules, and a
SoftHSM in another process, are not touched.
"""

from __future__ import annotations

import errno
import fcntl
import logging
import os
import stat
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from hsm import softhsm_sync
from hsm.errors import HsmAway
from hsm.softhsm_format import IDENTITY, label_of_whole
from hsm.softhsm_sync import COPY, HEADER, HeaderCopy
from quorumvault_engines.durable_file import fsync, sync_directory

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from hsm.module import Module

_UNFINISHED_COPY: Final = f"{COPY}.lock"
"""It may still belong to root. Nodes before 0.8.0 must be able to open every other kind of file."""
_READ_ONLY: Final = frozenset({errno.EACCES, errno.EPERM, errno.EROFS})

_log: Final = logging.getLogger("quorumvault.hsm")


@contextmanager
def locked(module: Module, label: str) -> Iterator[bool]:
    """Keep our other processes from SoftHSM's headers, and repair the token with this label.

    Yields whether there is such a lock.

    Raises:
        HsmAway: the header cannot be repaired now; its copy stays.

    """
    root = softhsm_sync.token_dir(module.path)
    with ExitStack() as undo:
        if is_locked := root is not None and _lock(module, root, undo):
            with _as_away():
                for folder in softhsm_sync.token_folders(module.path):
                    with _unless_read_only():
                        _settle(module, folder, label)
        yield is_locked


@contextmanager
def protected(module: Module, label: str) -> Iterator[None]:
    """Keep a copy of the header during a call that rewrites it. Use this within `locked`.

    A process that may not write to the token's folder makes the call without a copy.

    Raises:
        HsmAway: there is no room for the copy, so the call was not made; or its write was lost.

    """
    copied: list[Path] = []
    with _as_away():
        for folder in softhsm_sync.token_folders(module.path):
            with _unless_read_only():
                header = _read(folder / HEADER)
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
    with _as_away():
        for folder in copied:
            if _settle(module, folder, label):
                raise HsmAway(f"SoftHSM could not write {folder / HEADER}: check its disk")


def _lock(module: Module, root: Path, undo: ExitStack) -> bool:
    """The folder itself is locked, so the lock needs no permission to write and has no owner."""

    def wait(folder: int) -> int:
        fcntl.flock(folder, fcntl.LOCK_EX)
        return 0

    try:
        folder = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
        undo.callback(os.close, folder)
        module.thread.watch("C_Login, which waits for the login of another process,", wait, folder)
    except OSError:
        return False
    return True


def _write_copy(folder: Path, header: bytes) -> None:
    """The copy gets the header's owner and mode, so the node can use one that root has left."""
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


def _settle(module: Module, folder: Path, label: str) -> bool:
    """Make the header whole and durable, and then remove its copy. Returns whether it was lost."""
    try:
        copy = msgspec.json.decode(_read(folder / COPY), type=HeaderCopy)
        if label_of_whole(copy.header) != label:
            return False
        header = (folder / HEADER).read_bytes()
    except (msgspec.DecodeError, FileNotFoundError):
        return False
    is_lost = label_of_whole(header) is None
    if is_lost:
        if not _is_remnant(header, copy, softhsm_sync.object_names(folder)):
            return False
        # Written in place, the file keeps its owner. The copy outlasts an interruption here, too.
        with open(os.open(folder / HEADER, os.O_WRONLY | os.O_NOFOLLOW), "wb") as file:  # noqa: PTH123
            file.write(copy.header)
        text = f"an interrupted login had damaged SoftHSM's token {label!r}; it was repaired"
        _log.warning("%s", text)
        module.repairs.append(text)
    softhsm_sync.sync_file(folder / HEADER)
    (folder / COPY).unlink()
    sync_directory(folder)  # A copy that came back could undo a completed change of the PIN.
    return is_lost


def _is_remnant(header: bytes, copy: HeaderCopy, objects: frozenset[str]) -> bool:
    """Whether an interrupted write of the copied token can have left this broken header."""
    if len(header) > len(copy.header) or (copy.objects and copy.objects.isdisjoint(objects)):
        return False
    if not any(header):  # After a power failure, some file systems show unwritten data as zeros.
        return True
    return len(header) < len(copy.header) and copy.header[IDENTITY].startswith(header[IDENTITY])


def _read(path: Path) -> bytes:
    """A missing file counts as empty. A token that SoftHSM keeps in a database has no header."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


@contextmanager
def _unless_read_only() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _READ_ONLY:
            raise


@contextmanager
def _as_away() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise softhsm_sync.failure("protecting", error) from error
