"""A folder as the storage: a local disk, a USB stick, a mounted share.

An object is written to a file `.qv-….part` in the same folder, then linked or renamed to its name,
so it appears completely or not at all. Before an existing object is replaced, the new one gets its
fsync. A new object gets its fsync, and that of the folders above it, in `sync`: this is much
faster, and nothing relies on the object earlier. `sync` also covers every object that was read
since the last one, because a killed run may have left it without an fsync.

A killed write leaves at most its part file, which listings skip. `remove_partial` deletes part
files whose writer is gone.

iCloud Drive evicts files, which then exist but are not downloaded. Up to macOS 13 it leaves the
placeholder `.NAME.icloud`; later versions keep the name, and may refuse a read with EDEADLK.

Every path is opened component by component from the root, and symlinks below the root are not
followed, so nobody who can write to the folder can redirect a write.
"""

from __future__ import annotations

import contextlib
import errno
import os
import plistlib
import random
import re
import stat
import threading
import time
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from quorumvault import _files, _platform
from quorumvault.storage.errors import (
    Damaged,
    NotDownloaded,
    NotThere,
    StorageUnreachable,
    raise_damaged,
)
from quorumvault.storage.executor import ThreadExecutor
from quorumvault.storage.failures import disk_error, too_large
from quorumvault.storage.key_folders import KEY_FOLDER_PREFIX, is_in_key_folder
from quorumvault.storage.messages import Message, Remedy
from quorumvault.storage.page_cache import drop_cache
from quorumvault.storage.part_files import (
    PART_END,
    PART_START,
    REMOVED,
    new_part,
    remove_abandoned,
    write_all,
    write_part,
)
from quorumvault.storage.transfers import BLOCK_BYTES, open_blocks, read_blocks, walk_folders
from quorumvault.storage.urls import is_name
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from quorumvault.storage.urls import StorageUrl

COPY_BYTES: Final = 1 << 20
TRIES: Final = 50
MAX_PAUSE_S: Final = 0.05  # between two tries
PROBES: Final = 16  # a disk that can read none of so many objects has failed as a whole
SYNC_THREADS: Final = 4  # a disk handles several syncs at once
_ROOT: Final = os.O_RDONLY | _platform.O_DIRECTORY  # the root itself may be a symlink
_FOLDER: Final = _ROOT | _platform.O_NOFOLLOW
_READ: Final = os.O_RDONLY | _platform.O_NOFOLLOW | _platform.O_NONBLOCK
_PLACEHOLDER: Final = re.compile(r"\.(.+)\.icloud")


class FolderStore:
    """The objects in one folder (mode 0700), each a file (mode 0600)."""

    def __init__(self, location: StorageUrl) -> None:
        self._location = location
        self._root = location.address
        self._lock = threading.Lock()  # guards the three sets below
        self._unsynced: set[str] = set()
        self._synced: set[str] = set()
        self._unsynced_folders: set[str] = set()
        self._sync_lock = threading.Lock()
        self._folder_lock = threading.Lock()  # no folder is removed while a file is made in it

    def require_folder(self, key_folders: Sequence[str]) -> None:
        """Fail if the root or the key's folder is missing: the disk is probably not mounted."""
        with self._disk_errors("look for", ""):
            self._check_root()
            if not any(is_dir and name in key_folders for name, is_dir, _ in self.entries("")):
                why = f"the backups of this device are not in {self._location.safe_url}"
                remedy = Remedy("new-disk", "To start on another disk, confirm that it is new")
                raise StorageUnreachable(Message(f"{why}: is the disk connected? ", remedy))

    # ------------------------------------------------------------ reading

    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]:
        """Name and size of every file under `folder` whose path there begins with `start`."""
        return walk_folders(self.entries, folder, start)

    def entries(self, folder: str) -> list[tuple[str, bool, int]]:
        """List (name, is_folder, size), skipping part files, symlinks and special files."""
        found: list[tuple[str, bool, int]] = []
        above = f"{folder}/" if folder else ""
        with (
            self._disk_errors("list", folder),
            contextlib.suppress(FileNotFoundError),
            self._open_folder(folder) as descriptor,
            os.scandir(descriptor) as entries,
        ):
            for entry in entries:
                if entry.name.startswith(PART_START):
                    continue
                with contextlib.suppress(FileNotFoundError):
                    if entry.is_dir(follow_symlinks=False):
                        found.append((above + entry.name, True, 0))
                    elif not entry.is_file(follow_symlinks=False):
                        continue
                    elif evicted := _PLACEHOLDER.fullmatch(entry.name):
                        size = _evicted_size(descriptor, evicted[1])
                        found.append((above + evicted[1], False, size))
                    else:
                        size = entry.stat(follow_symlinks=False).st_size
                        found.append((above + entry.name, False, size))
        return found

    def get(self, name: str, limit: int) -> bytes:
        """The whole object."""
        with self._disk_errors("read", name), self._open_file(name) as (descriptor, size):
            if size > limit:
                raise too_large(name, size, limit)
            parts: list[bytes] = []
            while block := os.read(descriptor, min(COPY_BYTES if parts else size, limit) + 1):
                parts.append(block)
                limit -= len(block)
            drop_cache(descriptor)  # this object is not read again soon
            self._sync_later(name)
            return parts[0] if len(parts) == 1 else b"".join(parts)

    def open(self, name: str) -> BinaryIO:
        """The object as a stream."""

        def read(start: int, end: int) -> bytes:
            with self._disk_errors("read", name), self._open_file(name) as (descriptor, _):
                return os.pread(descriptor, end - start, start)

        with self._disk_errors("read", name), self._open_file(name) as (_, size):
            self._sync_later(name)
            return open_blocks(name, size, read)

    def size(self, name: str) -> int | None:
        """The object's size in bytes."""
        try:
            with self._disk_errors("check", name), self._open_parent(name) as (folder, last):
                try:
                    status = os.stat(last, dir_fd=folder, follow_symlinks=False)
                except FileNotFoundError:
                    if (size := _evicted_size(folder, last)) < 0:
                        raise OSError(errno.EDEADLK, "not downloaded") from None
                    return size
        except NotThere:
            return None
        return status.st_size if stat.S_ISREG(status.st_mode) else None

    # ------------------------------------------------------------ writing

    def put(self, name: str, data: bytes | bytearray | memoryview) -> None:
        """Store the bytes under the name."""
        self._put(name, lambda descriptor: write_all(descriptor, data))

    def put_file(self, name: str, file: BinaryIO, size: int) -> None:
        """Store the next `size` bytes of the file under the name."""
        start = file.tell()

        def fill(descriptor: int) -> None:
            file.seek(start)
            for block in read_blocks(file, size, BLOCK_BYTES):
                write_all(descriptor, block)

        self._put(name, fill)

    def sync(self) -> None:
        """Return when everything stored, read or deleted before this call is on the disk."""
        with self._sync_lock:  # a second caller waits for the objects that the first one took
            with self._lock:
                files, self._unsynced = self._unsynced, set()
                folders, self._unsynced_folders = self._unsynced_folders, set()
                self._synced |= files
            try:
                self._sync(files, folders)
            except BaseException:
                with self._lock:
                    self._synced -= files
                    self._unsynced |= files
                    self._unsynced_folders |= folders
                raise

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects, and folders that become empty."""
        folders: set[str] = set()
        for name in names:
            with contextlib.suppress(NotThere):
                with self._disk_errors("remove", name), self._open_parent(name) as (folder, last):
                    for each in (last, f".{last}.icloud"):
                        with contextlib.suppress(FileNotFoundError):
                            os.unlink(each, dir_fd=folder)
                with self._lock:
                    self._unsynced.discard(name)
            folders.update(_parents(name))
        folders.discard("")
        for path in sorted(folders, key=lambda path: -path.count("/")):
            with self._folder_lock:
                self._remove_partial_in(path)
                removed = self._remove_empty(path)
            with self._lock:
                self._unsynced_folders.add(path.rpartition("/")[0] if removed else path)

    def remove_folder(self, folder: str) -> None:
        """Nothing to do: `delete` removes empty folders."""

    def remove_partial(self, folder: str) -> int:
        """Remove the part files that killed writers left under this folder; returns how many."""
        inside = (name for name, is_dir, _ in self.entries(folder) if is_dir and is_name(name))
        return self._remove_partial_in(folder) + sum(map(self.remove_partial, inside))

    def erase_versions(self, prefix: str, keep: Collection[str]) -> str:
        """Delete nothing, because a folder keeps no old versions.

        Returns a warning that disk snapshots, or an app that synchronises the folder, may keep
        some.
        """
        del prefix, keep
        return (
            f"snapshots of the disk of {self._root}, and the trash of an app that synchronises the"
            " folder, may still have deleted objects: empty them too"
        )

    def close(self) -> None:
        """Do nothing, because this store keeps no file open between calls."""

    # ------------------------------------------------------------ helpers

    def _sync(self, files: set[str], folders: set[str]) -> None:
        with ThreadExecutor(SYNC_THREADS) as threads:
            list(threads.map(self._sync_file, sorted(files)))
        # Sync all parents, deepest first: a killed run may have created one without a sync.
        parents = {folder for name in files | folders for folder in _parents(name)}
        for folder in sorted(folders | parents, key=len, reverse=True):
            self._sync_folder(folder)

    def _sync_later(self, name: str) -> None:
        with self._lock:
            if name not in self._synced:
                self._unsynced.add(name)

    def _put(self, name: str, fill: Callable[[int], None]) -> None:
        folder, _, last = name.rpartition("/")
        with self._disk_errors("write", name):
            for tries in range(TRIES):
                # Another process may remove the folder while it is empty, or the part file before
                # it is locked; then try again.
                try:
                    with contextlib.ExitStack() as stack:
                        with self._folder_lock:
                            parent = stack.enter_context(self._open_folder(folder, create=True))
                            part, file = new_part(parent)
                        write_part(parent, part, file, last, fill)
                except OSError as error:
                    stale_mount = error.errno == errno.ESTALE and tries == TRIES - 1
                    if error.errno not in REMOVED or stale_mount:
                        raise
                else:
                    with self._lock:
                        self._synced.discard(name)
                        self._unsynced.add(name)
                    return
                self._check_root()
                pause_s = random.uniform(0, min(MAX_PAUSE_S, 0.001 * 2**tries))  # noqa: S311 - no secret
                time.sleep(pause_s)
            raise StorageUnreachable(
                f"can't write {name}: its folder in {self._location.safe_url} is removed repeatedly"
            )

    def _remove_empty(self, folder: str) -> bool:
        """Remove the folder if it is empty; return whether it is gone."""
        with (
            contextlib.suppress(NotThere),
            self._disk_errors("remove", folder),
            self._open_parent(folder) as (parent, last),
        ):
            try:
                os.rmdir(last, dir_fd=parent)
            except OSError as error:
                if error.errno in {errno.ENOTEMPTY, errno.EEXIST, errno.EBUSY, errno.ESTALE}:
                    return False
                raise
        return True

    def _remove_partial_in(self, folder: str) -> int:
        with (
            contextlib.suppress(NotThere),
            self._disk_errors("clean up", folder),
            self._open_folder(folder) as descriptor,
        ):
            return sum(
                remove_abandoned(descriptor, name)
                for name in os.listdir(descriptor)  # noqa: PTH208 - of a descriptor
                if name.startswith(PART_START) and name.endswith(PART_END)
            )
        return 0

    def _sync_file(self, name: str) -> None:
        with (
            contextlib.suppress(NotThere, NotDownloaded),  # no longer on this disk
            self._disk_errors("sync", name),
            self._open_file(name) as (descriptor, _),
        ):
            durable_file.fsync(descriptor)

    def _sync_folder(self, folder: str) -> None:
        with (
            contextlib.suppress(NotThere),
            self._disk_errors("sync", folder),
            self._open_folder(folder) as descriptor,
        ):
            durable_file.fsync(descriptor)
        if folder:
            return
        # Also sync the root's entry in its parent folder, if that can be opened.
        with contextlib.suppress(OSError):
            descriptor = os.open(os.path.dirname(self._root), _FOLDER)  # noqa: PTH120 - a str
            try:
                durable_file.fsync(descriptor)
            finally:
                os.close(descriptor)

    @contextlib.contextmanager
    def _open_file(self, name: str) -> Iterator[tuple[int, int]]:
        """Descriptor and size of an object."""
        with self._open_parent(name) as (folder, last):
            try:
                descriptor = os.open(last, _READ, dir_fd=folder)
            except FileNotFoundError:
                _evicted_size(folder, last)  # raises unless there is a placeholder
                raise OSError(errno.EDEADLK, "not downloaded") from None
        try:
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode):
                raise Damaged(f"{name} is not a file in {self._location.safe_url}", objects=(name,))
            yield descriptor, status.st_size
        finally:
            os.close(descriptor)

    @contextlib.contextmanager
    def _open_parent(self, name: str) -> Iterator[tuple[int, str]]:
        """Descriptor of the parent folder, and the last component of the name."""
        folder, _, last = name.rpartition("/")
        with self._open_folder(folder) as descriptor:
            yield descriptor, last

    @contextlib.contextmanager
    def _open_folder(self, folder: str, *, create: bool = False) -> Iterator[int]:
        descriptor = self._open_root(create=create)
        try:
            for part in folder.split("/") if folder else ():
                try:
                    inner = os.open(part, _FOLDER, dir_fd=descriptor)
                except FileNotFoundError:
                    if not create:
                        raise
                    with contextlib.suppress(FileExistsError):
                        os.mkdir(part, 0o700, dir_fd=descriptor)
                    inner = os.open(part, _FOLDER, dir_fd=descriptor)
                    durable_file.inherit_owner(inner, descriptor)
                os.close(descriptor)
                descriptor = inner
            yield descriptor
        finally:
            os.close(descriptor)

    def _open_root(self, *, create: bool) -> int:
        try:
            return os.open(self._root, _ROOT)
        except FileNotFoundError:
            if not create:
                raise
        self._check_root()
        _files.create_folder(Path(self._root), parents=False)
        return os.open(self._root, _ROOT)

    def _check_root(self) -> None:
        """Fail if the root's parent is missing, which suggests an unmounted disk."""
        if os.path.islink(self._root) and not os.path.exists(self._root):  # noqa: PTH110, PTH114
            raise StorageUnreachable(
                f"{self._location.safe_url} links to a missing folder: is the disk connected?"
            )
        parent = os.path.dirname(self._root)  # noqa: PTH120 - a str
        if not os.path.isdir(parent):  # noqa: PTH112 - a str
            raise StorageUnreachable(
                f"the folder {parent} does not exist: is the disk connected? Or create it"
            )

    @contextlib.contextmanager
    def _disk_errors(self, action: str, name: str) -> Iterator[None]:
        """Turn an OSError into the matching StorageError, or into Damaged for a bad sector."""
        try:
            yield
        except OSError as error:
            # Only under a backup key: the pruning of vault backups deletes what is damaged.
            under_key = is_in_key_folder(name)
            if error.errno == errno.EIO and action == "read" and under_key and self._disk_works():
                raise_damaged(name, f"the disk can't read it ({error.strerror}). Check the disk")
            raise disk_error(error, self._location, action, name) from error

    def _disk_works(self) -> bool:
        for name, _ in islice(self.walk("", KEY_FOLDER_PREFIX), PROBES):
            with contextlib.suppress(OSError), self._open_file(name) as (descriptor, _):
                drop_cache(descriptor)  # the cache would answer for a dead disk
                if os.read(descriptor, 1):
                    return True
        return False


def _evicted_size(folder: int, name: str) -> int:
    """The size that a file's placeholder states, or -1; FileNotFoundError if there is none."""
    with os.fdopen(os.open(f".{name}.icloud", _READ, dir_fd=folder), "rb") as file:
        text = file.read(COPY_BYTES)
    with contextlib.suppress(Exception):  # plistlib has no single class for bad input
        return int(plistlib.loads(text)["NSURLFileSizeKey"])
    return -1


def _parents(name: str) -> Iterator[str]:
    """The folders above a name, up to the root ("")."""
    while name:
        name = name.rpartition("/")[0]
        yield name
