"""Part files: the temporary files that hold objects while they are written to a folder.

A writer locks its part file, so an unlocked one was left by a killed writer. But a synchronised
folder and many shares do not show locks to other machines. So each machine marks the names of its
own part files, and removes those of other machines only when they are old.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import hashlib
import os
import secrets
import socket
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault.storage.page_cache import drop_cache
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from collections.abc import Callable

PART_START: Final = ".qv-"
PART_END: Final = ".part"
# Used where locks don't work; no upload of one object takes a day.
PART_MAX_AGE_S: Final = 86_400
REMOVED: Final = {errno.ENOENT, errno.ESTALE}  # NFS gives ESTALE if another machine removed a file
_PART: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | _platform.O_NOFOLLOW
_LOCK: Final = os.O_RDWR | _platform.O_NOFOLLOW | _platform.O_NONBLOCK  # NFS needs write access


def new_part(folder: int) -> tuple[str, int]:
    """Name and descriptor of a new part file, locked if the file system has locks."""
    nonce = secrets.token_hex(8)
    part = f"{PART_START}{nonce}-{_machine_tag(nonce)}{PART_END}"
    descriptor = os.open(part, _PART, 0o600, dir_fd=folder)
    durable_file.inherit_owner(descriptor, folder)
    with contextlib.suppress(OSError):
        _platform.lock(descriptor)
    return part, descriptor


def write_part(
    folder: int, part: str, descriptor: int, last: str, fill: Callable[[int], None]
) -> None:
    """Fill a part file, give it its final name and close it; remove it if that fails."""
    try:
        fill(descriptor)
        drop_cache(descriptor)  # the disk starts writing now, so that `sync` waits less
        if not _link(folder, part, last):
            durable_file.fsync(descriptor)
            os.rename(part, last, src_dir_fd=folder, dst_dir_fd=folder)
    except BaseException:
        with contextlib.suppress(OSError):
            os.unlink(part, dir_fd=folder)
        raise
    finally:
        os.close(descriptor)


def _link(folder: int, part: str, last: str) -> bool:
    """Give a part file its final name by a hard link; False if the name is taken or links fail."""
    try:
        os.link(part, last, src_dir_fd=folder, dst_dir_fd=folder, follow_symlinks=False)
    except OSError as error:
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            raise
        return False  # Disks without links answer with any other error, `rclone mount` with EIO.
    os.unlink(part, dir_fd=folder)
    return True


def write_all(descriptor: int, data: bytes | bytearray | memoryview) -> None:
    """Write all bytes; a single `os.write` may write fewer."""
    rest = memoryview(data)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def remove_abandoned(folder: int, name: str) -> bool:
    """Remove a part file unless its writer may still be running; return True if removed."""
    try:
        descriptor = os.open(name, _LOCK, dir_fd=folder)
        try:
            if _is_abandoned(name, descriptor):
                os.unlink(name, dir_fd=folder)
                return True
        finally:
            os.close(descriptor)
    except OSError as error:
        if error.errno not in {*REMOVED, errno.EACCES, errno.EPERM, errno.EBUSY}:
            raise
    return False


def _is_abandoned(name: str, descriptor: int) -> bool:
    is_old = time.time() - os.fstat(descriptor).st_mtime > PART_MAX_AGE_S
    nonce, _, tag = name.removeprefix(PART_START).removesuffix(PART_END).partition("-")
    if tag and tag != _machine_tag(nonce) and not is_old:  # version 0.1.0 writes no tag
        return False
    try:
        _platform.lock(descriptor)
    except BlockingIOError:
        return False
    except OSError:  # no locks on this file system
        return is_old
    return True


def _machine_tag(nonce: str) -> str:
    """Return the tag that marks a part file as this machine's.

    The tag differs for each file, so that a provider cannot group the files by machine.
    """
    return hashlib.sha256(os.fsencode(nonce + socket.gethostname()) + _machine_id()).hexdigest()[:8]


@functools.cache
def _machine_id() -> bytes:
    try:
        return Path("/etc/machine-id").read_bytes()
    except OSError:
        return b""
