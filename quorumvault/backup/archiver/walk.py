"""Walks the files and folders to back up, in the order that a backup lists them.

Names are sorted as bytes, and a folder comes before its contents. Every folder is opened relative
to its parent (openat, O_NOFOLLOW), so a folder that is swapped for a symlink is not followed. A
file that is moved into a folder that was already listed is missed; `folders_changed` tells that
another walk is needed.
"""

from __future__ import annotations

import contextlib
import os
import stat
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NoReturn, Self

from msgspec import Struct

from quorumvault import _platform
from quorumvault.backup.archiver.left_out import DIGITS_FILE_BYTES, holds_digits, is_profile
from quorumvault.backup.archiver.mounts import listed_mount_points
from quorumvault.backup.archiver.open_files import OPEN_FILES
from quorumvault.backup.archiver.source_file import fingerprint, read_attributes, settled_status
from quorumvault.backup.archiver.sources import local_text, places_in
from quorumvault.backup.errors import SourceRefused, UnfinishedRestore
from quorumvault.backup.format.entries import (
    DATABASE_LOGS,
    INT64,
    Folder,
    Symlink,
    check_path,
    clamp_time,
    database_of,
)
from quorumvault.backup.restorer.staging import PREFIX

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator, Sequence

    from quorumvault.backup.archiver.left_out import Kind, LeftOut
    from quorumvault.backup.archiver.problems import Problems
    from quorumvault.backup.archiver.sources import Source
    from quorumvault.backup.archiver.spool import Spooled
    from quorumvault.backup.format.entries import EntryPath, File
    from quorumvault.backup.patterns import Patterns

_SHORT_DEPTH: Final = 32  # with names of at most 1,024 bytes, such a path passes `check_path`
_STAGING: Final = PREFIX.encode()

_FOLDER: Final = os.O_RDONLY | _platform.O_DIRECTORY | _platform.O_NOFOLLOW
_PARENT: Final = getattr(os, "O_PATH", os.O_RDONLY) | _platform.O_DIRECTORY


class Found(Struct, gc=False):
    """A file, folder or symlink that the walk of the sources has found.

    Attributes:
        path: in the backup; begins with the name of the source.
        size: the size of a regular file; otherwise 0.
        entry: None for a regular file, which has to be read first.
        database: if this is a database with a log, or that log: the path of the database.
        copy: if the file is read from a local copy: its entry without chunks, and its content.
    """

    path: EntryPath
    status: os.stat_result
    size: int = 0
    entry: Folder | Symlink | None = None
    database: EntryPath | None = None
    copy: tuple[File, Spooled] | None = None


@dataclass(slots=True)
class _Level:
    """A folder that the walk is inside, with the names in it that are still to be visited."""

    path: EntryPath
    device: int
    names: Iterator[bytes]
    # Maps the name of each database, and of each of its logs, to the database's path.
    databases: dict[bytes, EntryPath]


class Walk:
    """One walk over all sources; a context manager.

    `sources` are the result of `resolve_sources`. What can't be read is reported to `problems`,
    and what belongs in no backup to `left_out`.

    Attributes:
        mount_points: the mount points that the walk has entered.

    """

    def __init__(
        self,
        sources: Sequence[Source],
        *,
        exclude: Patterns,
        left_out: LeftOut,
        problems: Problems,
        stop: threading.Event,
    ) -> None:
        self._sources = {source.name: source for source in sources}
        self._exclude = exclude
        self._left_out = left_out
        self._mounted = self._list_mounts()
        self._stop = stop
        self._levels: list[_Level] = []
        self._listed: list[tuple[EntryPath, int]] = []
        self._open_path: EntryPath | None = None
        self._descriptor = -1
        self.problems = problems
        self.mount_points: set[EntryPath] = set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._replace_descriptor(-1)
        OPEN_FILES.close_unused()

    def __iter__(self) -> Iterator[Found]:
        """Walk all sources. A `Walk` can be iterated only once.

        Raises:
            SourceError: as `problems` decides, for an unfinished restore, and for a source that is
                a folder of the backup itself.

        """
        for parent in {source.parent for source in self._sources.values()}:
            _check_no_moves(parent)
        self._push((), -1, list(self._sources))
        while self._levels:
            level = self._levels[-1]
            for name in level.names:
                path, database = (*level.path, name), level.databases.get(name)
                try:
                    found = self._look_up(level, path, database)
                except OSError as error:
                    if not self.is_excluded(path, folder=True):
                        self._failed(path, error, database)
                    continue
                if found is not None:
                    yield found
                    if self._levels[-1] is not level:
                        break
            else:
                self._levels.pop()

    def open(self, found: Found) -> int | None:
        """Open a file that the walk has found, and return its descriptor.

        Returns None if the file is gone or unreadable. Close it with `OPEN_FILES.release`.
        """
        try:
            return OPEN_FILES.open(found.path[-1], self._parent(found.path), found.status)
        except OSError as error:
            self._failed(found.path, error, found.database)
            return None

    @contextlib.contextmanager
    def opened(self, path: EntryPath, *, beside: EntryPath) -> Iterator[int | None]:
        """Keep `path` open during the `with` block.

        It must be in the same folder as `beside`, a file that the walk has found. The method yields
        the descriptor, or None if there is no such regular file. It raises OSError.
        """
        folder, descriptor = self._parent(beside), None
        try:
            status = os.lstat(path[-1], dir_fd=folder)
            if stat.S_ISREG(status.st_mode):
                descriptor = OPEN_FILES.open(path[-1], folder, status)
        except FileNotFoundError:
            pass
        try:
            yield descriptor
        finally:
            if descriptor is not None:
                OPEN_FILES.release(descriptor)

    def status(self, path: EntryPath) -> os.stat_result | None:
        """The status that a path has now; None if it is gone or unreadable."""
        if path[0] in self._sources:
            with contextlib.suppress(OSError):
                return os.lstat(path[-1], dir_fd=self._parent(path))
        return None

    def is_excluded(self, path: EntryPath, *, folder: bool) -> bool:
        """Whether the path itself is excluded or left out; the folders above it are not checked."""
        if path in self._left_out.found:
            return True
        source = self._sources.get(path[0])
        return source is not None and self._exclude.matches(path, source.parent, folder=folder)

    def folders_changed(self) -> bool:
        """Whether a name was added to a folder, or removed, after the walk listed it."""
        self._replace_descriptor(-1)
        return any(
            (status := self.status(path)) is None or hash(fingerprint(status)) != before
            for path, before in self._listed
        )

    def is_mount_point(self, folder: EntryPath) -> bool:
        """Whether a disk is mounted there now. It opens the folder, which wakes an automounter."""
        try:
            above = os.fstat(self._parent(folder))
            inside = os.fstat(self._parent((*folder, b"")))
        except OSError:
            return False
        return inside.st_dev != above.st_dev or (
            folder in self._mounted and folder in self._list_mounts()
        )

    def _list_mounts(self) -> set[EntryPath]:
        sources = self._sources.values()
        return {path for place in listed_mount_points() for path in places_in(sources, place)}

    def _failed(self, path: EntryPath, error: OSError, database: EntryPath | None) -> None:
        if len(path) == 1 and self._sources[path[0]].optional and database is None:
            return
        if not isinstance(error, FileNotFoundError | NotADirectoryError):
            self.problems.unreadable(path, error, database)
        elif len(path) == 1 and not self._sources[path[0]].optional:
            self.problems.missing(path)

    def _look_up(self, level: _Level, path: EntryPath, database: EntryPath | None) -> Found | None:
        """Find the file, folder or symlink at a path; None if it is excluded or has a problem."""
        failed, databases = self.problems.found, self.problems.databases
        if (failed and path in failed) or (databases and (database or path) in databases):
            return None
        status = os.lstat(path[-1], dir_fd=self._parent(path))
        kind = stat.S_IFMT(status.st_mode)
        if kind == stat.S_IFDIR and path[-1].startswith(_STAGING):
            _refuse_restore(self.problems.text(path))
        # A log is backed up if and only if its database is.
        if self._exclude.patterns and self.is_excluded(
            database or path, folder=kind == stat.S_IFDIR
        ):
            return None
        if not level.path and self._sources[path[0]].optional and database is None:
            return None
        if len(path) > _SHORT_DEPTH:
            try:
                check_path(path)
            except ValueError as error:
                self.problems.too_long(path, error)
                return None
        if kind == stat.S_IFREG and status.st_size != DIGITS_FILE_BYTES:
            return Found(path, status, status.st_size, None, database)
        return self._by_kind(level, path, status, database)

    def _by_kind(
        self, level: _Level, path: EntryPath, status: os.stat_result, database: EntryPath | None
    ) -> Found | None:
        kind = stat.S_IFMT(status.st_mode)
        if left_out := self._why_left_out(path, status):
            self._left_out.found[path] = left_out
            return None
        if kind == stat.S_IFREG:
            return Found(path, status, status.st_size, None, database)
        if kind == stat.S_IFDIR:
            return self._enter(level, path)
        if kind == stat.S_IFLNK and level.path:
            target = os.readlink(path[-1], dir_fd=self._parent(path))
            return Found(path, status, entry=Symlink(path, *_metadata(status), (), target))
        self.problems.special(path, status.st_mode)
        return None

    def _why_left_out(self, path: EntryPath, status: os.stat_result) -> Kind | None:
        """Return why this path belongs in no backup, or None if it should be backed up.

        A source itself is never left out, because the user has named it.
        """
        own = self._left_out.own_folder(path, status)
        if len(path) == 1:
            if own:
                why = f"{self.problems.text(path)} belongs to the backup itself"
                raise SourceRefused(f"{why} and can't be in it; name other files")
            return None
        if stat.S_ISREG(status.st_mode):
            descriptor = OPEN_FILES.open(path[-1], self._parent(path), status)
            try:
                return "digits" if holds_digits(descriptor) else None
            finally:
                OPEN_FILES.release(descriptor)
        if stat.S_ISFIFO(status.st_mode):
            return "pipe"
        return "socket" if stat.S_ISSOCK(status.st_mode) else own

    def _enter(self, level: _Level, path: EntryPath) -> Found | None:
        """List a folder, and descend into it unless it is a backup profile, which holds a key."""
        descriptor = self._parent((*path, b""))
        status = settled_status(descriptor, self._stop)
        disk = 0
        if status.st_dev != level.device or path in self._mounted:
            disk = (os.fstatvfs(descriptor).f_fsid ^ status.st_ino) & INT64 or 1
        entry = Folder(path, *_metadata(status), read_attributes(descriptor), disk)
        joined = os.fsencode("/".join(os.listdir(descriptor)))  # noqa: PTH208 - a descriptor
        names = sorted(joined.split(b"/")) if joined else []
        if level.path and is_profile(names):
            self._left_out.found[path] = "profile"
            return None
        self._push(path, status.st_dev, names)
        self._listed.append((path, hash(fingerprint(status))))
        if disk and (level.path or self.is_mount_point(path)):
            self.mount_points.add(path)
        return Found(path, status, entry=entry)

    def _push(self, folder: EntryPath, device: int, names: list[bytes]) -> None:
        databases = {}
        for log in [(*folder, name) for name in names if name.endswith(DATABASE_LOGS)]:
            database = database_of(log)
            if database is None or not self._may_be_file(database):
                continue
            # A log that was listed and is gone may be back when the walk reaches it.
            if self._may_be_file(log) or (folder and self.status(log) is None):
                databases[log[-1]] = databases[database[-1]] = database
        self._levels.append(_Level(folder, device, iter(names), databases))

    def _may_be_file(self, path: EntryPath) -> bool:
        """Like `is_file`, but also true if the disk reports an error.

        A database is useless without its log, so a log that cannot be checked is assumed to exist.
        """
        try:
            return stat.S_ISREG(os.lstat(path[-1], dir_fd=self._parent(path)).st_mode)
        except OSError as error:
            return not isinstance(error, FileNotFoundError | NotADirectoryError)

    def is_file(self, path: EntryPath) -> bool:
        """Whether the path is a regular file now."""
        status = self.status(path)
        return status is not None and stat.S_ISREG(status.st_mode)

    def _parent(self, path: EntryPath) -> int:
        """A descriptor of the folder that contains the path; valid until the next call."""
        folder = path[:-1]
        if folder and folder == self._open_path:
            return self._descriptor
        if len(folder) > 1 and folder[:-1] == self._open_path:
            names = folder[-1:]
        else:
            self._replace_descriptor(os.open(self._sources[path[0]].parent, _PARENT))
            names = folder
        for name in names:
            self._replace_descriptor(os.open(name, _FOLDER, dir_fd=self._descriptor))
        self._open_path = folder
        return self._descriptor

    def _replace_descriptor(self, descriptor: int) -> None:
        former, self._descriptor, self._open_path = self._descriptor, descriptor, None
        if former >= 0:
            with contextlib.suppress(OSError):  # nothing was written, so nothing is lost
                os.close(former)


def _metadata(status: os.stat_result) -> tuple[int, int, tuple[int, int]]:
    owner = (status.st_uid, status.st_gid)
    return clamp_time(status.st_mtime_ns), stat.S_IMODE(status.st_mode), owner


def _check_no_moves(folder: bytes) -> None:
    """Check that no unfinished restore is moving files into the parent of a source."""
    with contextlib.suppress(OSError):
        for name in os.listdir(folder):  # noqa: PTH208 - bytes
            if name.startswith(_STAGING) and os.path.lexists(b"%s/%s/moves" % (folder, name)):
                _refuse_restore(local_text(b"%s/%s" % (folder.rstrip(b"/"), name)))


def _refuse_restore(staging: str) -> NoReturn:
    raise UnfinishedRestore(
        f"a restore into {staging.rpartition('/')[0]} is not finished, so no backup was made: run"
        f" the same restore again, or give it up by removing {staging}"
    )
