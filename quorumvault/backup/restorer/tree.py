"""Creates the entries of a backup in the staging folder's tree; `fetch` fills the files.

Nobody else can enter the tree, but it contains the backup's own symlinks: no call here follows one.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault.backup.restorer.metadata import Metadata, remove_acls
from quorumvault.backup.restorer.notices import Difference, Differences
from quorumvault.backup.restorer.safe_moves import Parents, open_folder, remove_tree

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from quorumvault.backup.format.entries import Entry, EntryPath, File, Folder, Symlink

_FILE: Final = os.O_RDWR | os.O_CREAT | _platform.O_NOFOLLOW | _platform.O_NONBLOCK
_BLOCK_BYTES: Final = 1_048_576  # every disk that supports holes can make one of this size
_NO_SYMLINKS: Final = frozenset(
    [errno.EPERM, errno.ENOSYS, errno.ENOTSUP, errno.EACCES, errno.ENAMETOOLONG]
)


class Tree:
    """Creates files, folders and symlinks in the hidden folder where a restore collects them.

    Methods that take a `parent` descriptor may raise OSError.

    Attributes:
        descriptor: its open top folder.
        resumed: it may contain entries of an earlier call.
        links: each hard link that was made, and the file whose content it shares.
        no_symlinks: the symlinks that were not made, because the disk has none.
    """

    def __init__(self, descriptor: int, differences: Differences, *, resumed: bool) -> None:
        self.descriptor = descriptor
        self.resumed = resumed
        self._differences = differences
        # ACLs inherited from the target could let others read the restored files.
        remove_acls(descriptor)
        status = os.fstat(descriptor)
        self._metadata = Metadata(None if resumed else (status.st_uid, status.st_gid), differences)
        self._folders: list[Folder] = []
        self._linked: dict[tuple[int, ...], EntryPath] = {}  # the first file of each link group
        self.links: dict[EntryPath, EntryPath] = {}
        self.no_symlinks: set[EntryPath] = set()

    def discard(self, paths: Iterable[EntryPath]) -> None:
        """Remove these entries if they were created; raises OSError if one of them stays."""
        with Parents(self.descriptor) as parents:
            doubts: dict[EntryPath, dict[str, OSError]] = {}
            for path in paths:
                try:
                    parent, name = parents.of(path), path[-1]
                    if stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode):
                        remove_tree(parent, name)
                    else:
                        os.unlink(name, dir_fd=parent)
                except FileNotFoundError:
                    continue
                except OSError as error:  # a disk may refuse even to look a name up
                    doubts.setdefault(path[:-1], {})[os.fsdecode(path[-1])] = error
        for folder, errors in doubts.items():
            with open_folder(self.descriptor, folder) as descriptor:
                for stays in errors.keys() & os.listdir(descriptor):  # noqa: PTH208 - a descriptor
                    raise errors[stays]

    def add_folder(self, parent: int, folder: Folder) -> None:
        """Create a folder; `finish_folders` sets its metadata later."""
        try:
            os.mkdir(folder.path[-1], 0o700, dir_fd=parent)
        except FileExistsError:
            if not self.resumed:
                raise
            with open_folder(parent, folder.path[-1:]) as descriptor:
                remove_acls(descriptor)
        with open_folder(parent, folder.path[-1:]):  # fail now, while the folder is still empty
            self._folders.append(folder)

    def finish_folders(self, merged: Container[EntryPath]) -> None:
        """Set the owner, attributes, mode and time of the restored folders.

        Metadata that is not kept goes unreported for `merged` folders, which exist in the target.
        """
        unreported = Metadata(None, Differences())
        for folder in reversed(self._folders):
            metadata = unreported if folder.path in merged else self._metadata
            try:
                with open_folder(self.descriptor, folder.path) as descriptor:
                    metadata.apply(descriptor, folder)
            except OSError:  # the files in it matter more
                self._differences.add(Difference.MODE_NOT_RESTORED, folder.path)

    def add_symlink(self, parent: int, link: Symlink) -> None:
        """Create a symlink, if the disk can."""
        self._unlink_earlier(parent, link)
        try:
            os.symlink(link.target, link.path[-1], dir_fd=parent)
        except OSError as error:
            if error.errno not in _NO_SYMLINKS:
                raise
            self.no_symlinks.add(link.path)
            self._differences.add(Difference.SYMLINK_NOT_RESTORED, link.path)
        else:
            self._metadata.apply_to_symlink(parent, link)

    def add_hard_link(self, parent: int, file: File) -> bool:
        """Create a file as a hard link, if it was linked to a file that is already restored.

        Returns False if no link was made. The caller must then call `add_file`.
        """
        group = file.link_group
        if group is None or (first := self._linked.setdefault(group, file.path)) == file.path:
            return False
        self._unlink_earlier(parent, file)
        try:
            with open_folder(self.descriptor, first[:-1]) as source:
                os.link(
                    first[-1],
                    file.path[-1],
                    src_dir_fd=source,
                    dst_dir_fd=parent,
                    follow_symlinks=False,
                )
        except OSError:
            # The first file may be left out, or have reached the limit on hard links.
            self._linked[group] = file.path
            self._differences.add(Difference.HARD_LINK_NOT_RESTORED, file.path)
            return False
        self.links[file.path] = first
        return True

    def add_file(self, parent: int, file: File) -> int:
        """Create a file with its holes; returns how many bytes remain to be written."""
        left = data_bytes(file)
        descriptor = self.open_file(parent, file, new=True)
        try:
            if left < file.size:
                if self.resumed and not _holes_are_empty(descriptor, file):
                    os.ftruncate(descriptor, 0)
                os.ftruncate(descriptor, file.size)
                if os.fstat(descriptor).st_blocks * 512 >= file.size > left + _BLOCK_BYTES:
                    self._differences.add(Difference.HOLES_NOT_RESTORED, file.path)
            if not left:
                self.finish_file(descriptor, file)
        finally:
            os.close(descriptor)
        return left

    def open_file(self, parent: int, file: File, *, new: bool) -> int:
        """Open a file to write its content; set `new` if this restore has not created it yet."""
        name = file.path[-1]
        if not self.resumed:
            return os.open(name, _FILE | os.O_EXCL if new else _FILE, 0o600, dir_fd=parent)
        try:
            return os.open(name, _FILE, 0o600, dir_fd=parent)
        except PermissionError:  # not a symlink, which would give ELOOP
            # An earlier call has already set a mode that gives its owner no access.
            os.chmod(name, 0o600, dir_fd=parent)
            return os.open(name, _FILE, 0o600, dir_fd=parent)

    def finish_file(self, descriptor: int, file: File) -> None:
        """Set the metadata of a completely written file."""
        if self.resumed:
            os.ftruncate(descriptor, file.size)
            remove_acls(descriptor)
        self._metadata.apply(descriptor, file)

    def _unlink_earlier(self, parent: int, entry: Entry) -> None:
        if self.resumed:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(entry.path[-1], dir_fd=parent)


def data_bytes(file: File) -> int:
    """The size of a file without its holes."""
    size = file.size
    for chunk, _, length in file.parts:
        if chunk is None:
            size -= length
    return size


def _holes_are_empty(descriptor: int, file: File) -> bool:
    """Whether a file of an earlier call has only zeros where the backup has holes."""
    end = 0
    for chunk, _, length in file.parts:
        position, end = end, end + length
        while chunk is None and position < end:
            try:
                if _platform.FINDS_HOLES:
                    position = os.lseek(descriptor, position, os.SEEK_DATA)
            except OSError as error:
                return error.errno == errno.ENXIO  # no data follows
            data = os.pread(descriptor, max(0, min(_BLOCK_BYTES, end - position)), position)
            if data != bytes(len(data)):
                return False
            position += _BLOCK_BYTES
    return True
