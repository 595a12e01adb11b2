"""Checks, before anything is downloaded, that all selected files can be restored to the target.

It reads all entries and reports names that the disk treats as equal, existing files, leftover
logs of databases, symlinks in place of folders, and too little disk space. It also decides what is
missing in the target. Whether the disk accepts an entry shows only when it is tried (`left_out`).
"""

from __future__ import annotations

import errno
import os
import stat
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault.backup.errors import NoSpace, TargetError, TargetExists, TargetRefused
from quorumvault.backup.format.entries import File, Folder, Symlink, is_within, logs_of
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.databases import database_of, leftover_log, may_be_database
from quorumvault.backup.restorer.moves import exists
from quorumvault.backup.restorer.notices import MAX_NAMED, Difference, Differences, name_paths
from quorumvault.backup.restorer.safe_moves import Parents
from quorumvault.backup.restorer.tickets import Totals
from quorumvault.backup.restorer.tree import data_bytes
from quorumvault.storage.messages import Message, Remedy
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorumvault.backup.format.entries import Entry, EntryPath
    from quorumvault.backup.restorer.left_out import LeftOut
    from quorumvault.backup.restorer.tickets import Ticket

_FILE_TYPES: Final = {File: stat.S_IFREG, Folder: stat.S_IFDIR, Symlink: stat.S_IFLNK}


class Preflight:
    """Checks what a restore would create in the target, and what would prevent it.

    Args:
        target: descriptor of the target folder.
        differences: receives what `missing` leaves out although the target lacks it.
        left_out: receives the entries that have no place on the disk.
        folds: the functions that the disk applies to names before it compares them.
        missing: skip what exists in the target, instead of raising an error.

    Attributes:
        wanted: for each checked entry, whether it is to be restored.
        merged: the folders that exist in the target, with their place in `wanted` and their disk.
    """

    def __init__(
        self,
        target: int,
        differences: Differences,
        left_out: LeftOut,
        folds: Iterable[Callable[[str], str]],
        *,
        missing: bool,
    ) -> None:
        self._parents = Parents(target)
        self._differences = differences
        self._left_out = left_out
        self._missing = missing
        self._folds = list(folds)
        self._taken: dict[str, bytes] = {}
        self._disk = os.fstat(target).st_dev
        self._block = os.fstatvfs(target).f_frsize or 1
        self.wanted = bytearray()
        self.merged: dict[EntryPath, tuple[int, int]] = {}
        # The last folder that can't be restored.
        self._blocked: EntryPath | None = None
        self._existing: list[EntryPath] = []
        self._existing_count = 0
        self._existing_databases: set[EntryPath] = set()
        self._link_groups: set[tuple[int, ...]] = set()
        self._files = self._folders = self._bytes = self._hard_links = 0
        self._final_modes: list[tuple[EntryPath, int]] = []
        self._disk_bytes = 0
        self._error: TargetError | None = None

    def check(self, entries: Iterable[Entry]) -> None:
        """Check the selected entries; raises Damaged for a damaged list of files."""
        with self._parents:
            for entry in entries:
                # Always read to the end: a damaged list is reported before a problem of one file.
                try:
                    self.wanted.append(self._is_wanted(entry))
                except TargetError as error:
                    self.wanted.append(False)
                    self._error = self._error or error

    def totals(self, ticket: Ticket) -> Totals:
        """Return how many files, folders and bytes the restore will create, or raise if it cannot.

        Raises:
            NameNotPossible: the disk treats two different names as equal.
            TargetExists: files exist already; names the first ones.
            TargetRefused: a folder in the target is a symlink, or on another disk.
        """
        if self._error is not None:
            raise self._error
        count = self._existing_count
        if count and not self._missing:
            message = (
                f"{name_paths(self._existing, count)} {'exists' if count == 1 else 'exist'} in the"
                " target already; nothing was restored or changed: restore to an empty folder, move"
                " them away, or restore only the other files"
            )
            raise TargetExists(Message(message, Remedy("restore-missing")))
        modes = tuple(self._final_modes)
        return Totals(ticket, self._files, self._folders, self._bytes, modes, existing=count)

    def check_space(self, folder: int, present: int) -> None:
        """Check the free space on the folder's disk; `present` bytes were downloaded already.

        Raises:
            NoSpace: it is not enough.

        """
        disk = os.fstatvfs(folder)
        if not (disk.f_blocks and _platform.KNOWS_FREE_SPACE):
            return  # the file system does not report its size
        free = (disk.f_bavail if os.geteuid() else disk.f_bfree) * disk.f_frsize
        needed = self._disk_bytes - present
        if needed > free:
            units = ("bytes", "KiB", "MiB", "GiB", "TiB")
            message = (
                f"the files need {size(needed, units)}, the disk of the target has"
                f" {size(free, units)} free: free some space or restore a part"
            )
            raise NoSpace(Message(message, Remedy("restore-part")))
        entries = self._files + self._folders - self._hard_links
        inodes = disk.f_favail if os.geteuid() else disk.f_ffree
        # `rclone mount` reports no free inodes at all, although it has no limit.
        if not present and 0 < inodes < entries:
            message = (
                f"there are {entries:,} files and folders, but the disk of the target allows only"
                f" {inodes:,} more: restore to another disk or a part"
            )
            raise NoSpace(Message(message, Remedy("restore-part")))

    def _is_wanted(self, entry: Entry) -> bool:
        if self._blocked is not None and is_within(entry.path, self._blocked):
            return False
        try:
            return self._check(entry)
        except OSError as error:
            self._blocked = entry.path
            self._left_out.add(entry.path, error)
            return False

    def _check(self, entry: Entry) -> bool:
        path = entry.path
        if self._folds:
            folded = os.fsdecode(b"/".join(path))
            for fold in self._folds:
                folded = fold(folded)
            if self._taken.setdefault(folded, path[-1]) != path[-1]:
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
        if self._left_out.paths and database_of(path) in self._left_out.paths:
            self._left_out.add_partner(path)
            self._blocked = path
            return False
        if len(path) == 1 or path[:-1] in self.merged:
            if (status := self._status(path)) is not None:
                self._check_existing(entry, status)
                return False
            if isinstance(entry, File) and not self._check_database(entry):
                return False
            self._want_parents(path)
        self._count(entry)
        return True

    def _count(self, entry: Entry) -> None:
        if isinstance(entry, Folder):
            self._folders += 1
            self._disk_bytes += self._block
            if entry.mode & 0o700 != 0o700:
                self._final_modes.append((entry.path, entry.mode & 0o777))
            return
        self._files += 1
        if isinstance(entry, File):
            self._bytes += entry.size
            if (group := entry.link_group) is not None:
                if group in self._link_groups:
                    self._hard_links += 1
                    return
                self._link_groups.add(group)
            self._disk_bytes += -(-data_bytes(entry) // self._block) * self._block

    def _want_parents(self, path: EntryPath) -> None:
        """Mark the existing folders above `path` as wanted, so that the staging tree has them."""
        for length in range(len(path) - 1, 0, -1):
            place, disk = self.merged[path[:length]]
            if self.wanted[place]:
                return
            if disk != self._disk:  # its files would take up space on the wrong disk
                raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
            self.wanted[place] = True

    def _check_existing(self, entry: Entry, status: os.stat_result) -> None:
        path = entry.path
        if isinstance(entry, Folder):
            if stat.S_ISDIR(status.st_mode):
                self._folders += 1
                self.merged[path] = len(self.wanted), status.st_dev
                return
            self._blocked = path
            if stat.S_ISLNK(status.st_mode) and not self._missing:
                raise TargetRefused(
                    f"{path_text(path)} is a symlink in the target, which restore does not follow:"
                    " move it away or restore elsewhere"
                )
        elif isinstance(entry, File) and may_be_database(entry.size):
            self._existing_databases.add(path)
        if stat.S_IFMT(status.st_mode) != _FILE_TYPES[type(entry)]:
            self._differences.add(Difference.OTHER_KIND_EXISTS, path)
        self._existing_count += 1
        if len(self._existing) < MAX_NAMED:
            self._existing.append(path)

    def _check_database(self, file: File) -> bool:
        """Check for database conflicts; return False to skip the log of an existing database."""
        for log in logs_of(file.path) if may_be_database(file.size) else ():
            if exists(self._parents.of(log), log[-1:]):
                raise leftover_log(file.path, log)
        database = database_of(file.path)
        if database in self._existing_databases:
            return False
        if database is None or (status := self._status(database)) is None:
            return True
        if not stat.S_ISREG(status.st_mode) or not may_be_database(status.st_size):
            return True
        if self._missing:
            return False
        raise TargetExists(
            f"the log {path_text(file.path)} would corrupt the database {path_text(database)} in"
            " the target; restore both to another folder"
        )

    def _status(self, path: EntryPath) -> os.stat_result | None:
        try:
            return os.lstat(path[-1], dir_fd=self._parents.of(path))
        except FileNotFoundError:
            return None
