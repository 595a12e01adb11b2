"""File system operations that follow no symlinks and replace no files.

Somebody who can write to the target may swap a folder for a symlink during a restore. So every path
is opened component by component from an open folder, and no component may be a symlink. A move
fails if the new name exists. Only on a disk with neither exclusive renames nor hard links can it
replace a file, and only one that appears between two system calls.

The path to the target itself is an exception: systems have symlinks of their own there, such as
`/tmp` and `/var` on macOS. Symlinks owned by root are followed.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import secrets
import stat
import sys
from pathlib import PurePath
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault.backup.errors import (
    NameNotPossible,
    NoSpace,
    TargetError,
    TargetExists,
    TargetRefused,
)

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from quorumvault.backup.format import entries

FOLDER_FLAGS: Final = os.O_RDONLY | _platform.O_DIRECTORY | _platform.O_NOFOLLOW
_PARENT_FLAGS: Final = FOLDER_FLAGS | getattr(os, "O_PATH", 0)  # needs no read permission
_MAX_SYMLINKS: Final = 8  # the nesting limit for one component of the target's path

_libc: Final = _platform.libc
_RENAME_NOREPLACE: Final = 1  # renameat2(2), Linux
_RENAME_EXCL: Final = 4  # renameatx_np(2), macOS
_SYNC_VOLUME_FULLSYNC: Final = 1  # fsync_volume_np, macOS: also flush the drive's cache
_SYNC_VOLUME_WAIT: Final = 2
_UNSUPPORTED: Final = frozenset([errno.EINVAL, errno.ENOSYS, errno.ENOTSUP])
DISK_FULL: Final = frozenset([errno.ENOSPC, errno.EDQUOT])
NAME_REFUSED: Final = frozenset([errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG])


def target_error(error: OSError, what: str) -> TargetError:
    """The `TargetError` for an error of the target's disk; `what` could not be written."""
    text = error.strerror or type(error).__name__
    if error.errno in DISK_FULL:
        return NoSpace(f"no space for {what}: {text}; free some space and try again")
    if error.errno == errno.EFBIG:
        return NoSpace(f"the disk does not support a file as large as {what}: {text}")
    if error.errno == errno.EEXIST:
        return TargetExists(f"{what} exists already; it was not touched")
    if error.errno in NAME_REFUSED:
        return NameNotPossible(
            f"the disk does not allow the name {what}: {text}; restore to another disk"
        )
    if error.errno == errno.EXDEV:
        return TargetRefused(
            f"the folder of {what} is on another disk than the target; restore to an empty folder"
            " and move the files from there"
        )
    if error.errno in {errno.ELOOP, errno.ENOTDIR}:
        return TargetRefused(f"{what} or a folder above it is a symlink or not a folder: {text}")
    return TargetRefused(f"can't write {what}: {text}; restore to a folder that you may write to")


# ---------------------------------------------------------------- folders


def open_target(target: Path) -> tuple[int, int]:
    """Open the folder to restore to; create it and its parents (0700) if they don't exist.

    Returns:
        Its descriptor, which the caller closes, and how many folders were created: the last ones of
        the path.

    Raises:
        TargetRefused: the path contains a user's symlink or a file, or permission is missing; the
            created folders were removed.

    """
    names = [*target.parts[1:], "."] if target.anchor else [*target.parts, "."]
    may_create = ".." not in names
    created = 0
    folder = os.open(target.anchor or ".", _PARENT_FLAGS)
    for number, name in enumerate(names, start=1):
        try:
            created += may_create and _create(folder, name)
            last = number == len(names)
            inner = os.open(name, FOLDER_FLAGS, dir_fd=folder) if last else _enter(folder, name)
        except OSError as error:
            problem = _open_error(folder, name, target, error)
            os.close(folder)
            remove_created(target, created)
            raise problem from error
        os.close(folder)
        folder = inner
    return folder, created


def _enter(folder: int, name: str, depth: int = 0) -> int:
    """Open a folder on the way to the target, following symlinks owned by root."""
    if depth == _MAX_SYMLINKS or not _is_system_link(folder, name):
        return os.open(name, _PARENT_FLAGS, dir_fd=folder)
    names = PurePath(os.readlink(name, dir_fd=folder)).parts
    inner = os.dup(folder)
    for each in names:
        outer = inner
        try:
            inner = _enter(outer, each, depth + 1)
        finally:
            os.close(outer)
    return inner


def _is_system_link(folder: int, name: str) -> bool:
    """Whether `name` is a symlink owned by root, in a folder where no other user can swap it."""
    link, parent = os.lstat(name, dir_fd=folder), os.fstat(folder)
    return (
        stat.S_ISLNK(link.st_mode)
        and link.st_uid == 0
        and parent.st_uid in {0, os.geteuid()}
        and bool(parent.st_mode & stat.S_ISVTX or not parent.st_mode & 0o022)
    )


def _create(folder: int, name: str) -> bool:
    """Create the folder unless the name exists; return whether it was created."""
    try:
        os.stat(name, dir_fd=folder, follow_symlinks=False)
    except FileNotFoundError:
        os.mkdir(name, 0o700, dir_fd=folder)
        return True
    return False


def _open_error(folder: int, name: str, target: Path, error: OSError) -> TargetRefused:
    try:
        is_link = stat.S_ISLNK(os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode)
    except OSError:
        is_link = False
    if is_link and error.errno in {errno.ELOOP, errno.ENOTDIR}:
        return TargetRefused(
            f"{name} in {target} is a symlink, which restore does not follow; use the real path:"
            f" {os.path.realpath(target)}"
        )
    if error.errno == errno.ENOTDIR:
        return TargetRefused(f"{name} in {target} is not a folder; choose another target")
    return TargetRefused(f"can't restore to {target}: {error.strerror} ({name})")


def remove_created(target: Path, created: int) -> None:
    """Remove the last `created` folders of the path if they are empty."""
    with contextlib.suppress(OSError):
        for folder in (target, *target.parents)[:created]:
            folder.rmdir()


@contextlib.contextmanager
def open_folder(root: int, path: entries.EntryPath) -> Iterator[int]:
    """Open the folder at `path` below the open folder `root`; no component may be a symlink.

    Raises:
        OSError: a component can't be opened; ELOOP or ENOTDIR if it is a symlink or a file.

    """
    folder = root
    try:
        for name in path:
            inner = os.open(name, FOLDER_FLAGS, dir_fd=folder)
            if folder != root:
                _close_folder(folder)
            folder = inner
        yield folder
    finally:
        if folder != root:
            _close_folder(folder)


def _close_folder(folder: int) -> None:
    # No data is written through a folder's descriptor, and an error would cost the next entry.
    with contextlib.suppress(OSError):
        os.close(folder)


class Parents(contextlib.ExitStack):
    """Opens the folders of paths below `root`; keeps the last one open for its other files."""

    def __init__(self, root: int) -> None:
        super().__init__()
        self._root = self._folder = root
        self._path: entries.EntryPath | None = ()

    def of(self, path: entries.EntryPath) -> int:
        """The folder that contains `path`, valid until the next call; see `open_folder`."""
        if path[:-1] != self._path:
            self._path = None
            self.close()
            self._folder = self.enter_context(open_folder(self._root, path[:-1]))
            self._path = path[:-1]
        return self._folder


# ---------------------------------------------------------------- moves


def move_no_replace(source: int, name: bytes, target: int, new_name: bytes) -> None:
    """Move a file or folder to a new name; both folders are on the same disk.

    Raises:
        FileExistsError: the new name exists; nothing was moved or replaced.
        OSError: from the system.

    """
    try:
        _rename_exclusively(source, name, target, new_name)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
    else:
        return
    if stat.S_ISDIR(os.stat(name, dir_fd=source, follow_symlinks=False).st_mode):
        move_folder_portably(source, name, target, new_name)
    else:
        move_file_portably(source, name, target, new_name)


def _rename_exclusively(source: int, name: bytes, target: int, new_name: bytes) -> None:
    if sys.platform == "darwin":
        call, flag = getattr(_libc, "renameatx_np", None), _RENAME_EXCL
    else:
        call, flag = getattr(_libc, "renameat2", None), _RENAME_NOREPLACE
    if call is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    if call(source, name, target, new_name, flag) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), os.fsdecode(new_name))


def move_folder_portably(source: int, name: bytes, target: int, new_name: bytes) -> None:
    """Move a folder without replacing anything, on a disk that has no exclusive renames.

    It first creates an empty folder with the new name, which fails if the name is taken. The rename
    then replaces only that empty folder.
    """
    os.mkdir(new_name, 0o700, dir_fd=target)
    try:
        os.rename(name, new_name, src_dir_fd=source, dst_dir_fd=target)
    except BaseException:
        with contextlib.suppress(OSError):
            os.rmdir(new_name, dir_fd=target)
        raise


def move_file_portably(source: int, name: bytes, target: int, new_name: bytes) -> None:
    """Move a file without replacing another one, by a hard link if the disk has them."""
    try:
        os.link(name, new_name, src_dir_fd=source, dst_dir_fd=target, follow_symlinks=False)
    except OSError:  # disks without hard links differ in their answer
        move_file_if_free(source, name, target, new_name)
    else:
        os.unlink(name, dir_fd=source)


def move_file_if_free(source: int, name: bytes, target: int, new_name: bytes) -> None:
    """Rename a file after checking that the new name does not exist.

    The name is not reserved with an empty file. If `rclone mount` were uploading that file during
    the rename, the empty file could remain in place of the real one.
    """
    try:
        os.lstat(new_name, dir_fd=target)
    except FileNotFoundError:
        os.rename(name, new_name, src_dir_fd=source, dst_dir_fd=target)
    else:
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), os.fsdecode(new_name))


def has_exclusive_moves(folder: int, name: bytes, free_name: bytes) -> bool:
    """Test whether the disk can move a file without replacing another one.

    It tries an exclusive rename to `free_name`, and then a hard link.
    """
    with contextlib.suppress(OSError):
        _rename_exclusively(folder, name, folder, free_name)
        return True
    with contextlib.suppress(OSError):
        os.link(name, free_name, src_dir_fd=folder, dst_dir_fd=folder, follow_symlinks=False)
        return True
    return False


# ---------------------------------------------------------------- disk


def sync_disk(folder: int) -> None:
    """Wait until everything that was written to this folder's file system is on the disk.

    Raises:
        OSError: a write failed (reported by Linux 5.8 and later).

    """
    if sys.platform == "darwin":
        number = _libc.fsync_volume_np(folder, _SYNC_VOLUME_FULLSYNC | _SYNC_VOLUME_WAIT)
    elif hasattr(_libc, "syncfs"):
        number = _libc.syncfs(folder) and ctypes.get_errno()
    else:
        os.sync()
        os.fsync(folder)
        return
    if number:
        raise OSError(number, os.strerror(number))


def remove_tree(parent: int, name: bytes) -> None:
    """Remove a folder with its contents, at any depth, without following symlinks.

    Use it only if nobody else can write to `parent`: it removes whatever has that name.
    """
    with contextlib.suppress(OSError):  # an empty folder need not be opened
        os.rmdir(name, dir_fd=parent)
        return
    with open_folder(parent, (name,)) as top:
        clear_tree(top)
    os.rmdir(name, dir_fd=parent)


def clear_tree(top: int) -> None:
    """Remove the contents of an open folder, at any depth, without following symlinks.

    Inner folders are moved to the top before they are emptied, so neither recursion nor the number
    of open folders grows with the depth. We must own all folders in it, with mode 0700 or more.
    """
    while folders := _remove_files(top):
        for folder in folders:
            inner = os.open(folder, FOLDER_FLAGS, dir_fd=top)
            try:
                for deeper in _remove_files(inner):
                    lifted = f".lifted-{secrets.token_hex(8)}"
                    os.rename(deeper, lifted, src_dir_fd=inner, dst_dir_fd=top)
            finally:
                _close_folder(inner)
            os.rmdir(folder, dir_fd=top)


def _remove_files(folder: int) -> list[str]:
    """Remove all files in a folder; returns the remaining folders."""
    with os.scandir(folder) as entries:
        found = [(entry.name, entry.is_dir(follow_symlinks=False)) for entry in entries]
    for name, is_folder in found:
        if not is_folder:
            os.unlink(name, dir_fd=folder)
    return [name for name, is_folder in found if is_folder]
