"""Stores objects at any provider that fsspec supports; `webdav` adapts this to WebDAV.

fsspec is a thin layer over packages with different guarantees, so this module adds its own:

- Listings are never cached, and an object's size is asked by name.
- Every call has a time limit and retries (`calls`); the packages' own retries are off.
- After a write, the size is checked, because the provider may keep half an object.
- Packages whose connections are not thread-safe get a pool of connections.
"""

from __future__ import annotations

import contextlib
import io
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, TypeVar, cast

from quorumvault.storage import transfers
from quorumvault.storage.calls import Calls
from quorumvault.storage.connect import Connections
from quorumvault.storage.errors import NotThere, StorageError, StorageUnreachable
from quorumvault.storage.executor import ThreadExecutor, map_together
from quorumvault.storage.failures import classify, no_bucket
from quorumvault.storage.packages import SFTP
from quorumvault.storage.time_limits import run_within
from quorumvault.storage.transfers import (
    DELETE_THREADS,
    FOLDER_TRIES,
    LIST_THREADS,
    Listing,
    MemoryFile,
    open_blocks,
    read_exactly,
    upload,
    walk_folders,
)
from quorumvault.storage.urls import is_name

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from fsspec import AbstractFileSystem

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.urls import StorageUrl

T = TypeVar("T")

HAS_TIME_LIMITS: Final = SFTP | {"webdav"}  # their connections fail if no bytes move
HAS_RMDIR: Final = SFTP | {"ftp", "smb"}  # their servers refuse to remove a folder with contents
BUCKETS: Final = frozenset({"gs", "gcs", "az", "abfs", "abfss", "oci"})
"""The protocols of bucket storages. They need no folders, and their `mkdir` must not be called: it
may create a bucket, even one with a mistyped name."""


class RemoteStore:
    """The objects at a provider."""

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        self._location = location
        self._retries = retries
        self._connections = Connections(location, retries)
        self._root = self._connections.root
        self._calls = Calls(location, retries, atomic=False)
        self._folders: set[str] = set()  # paths that are known to exist

    # ------------------------------------------------------------ reading

    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]:
        """Name and size of every file under `folder` whose path there begins with `start`."""
        return walk_folders(self.entries, folder, start, self._entries_of_many)

    def entries(self, folder: str) -> list[tuple[str, bool, int]]:
        """List (name, is_folder, size) for each entry of a folder."""
        return self._listing(lambda fs: self._list(fs, self._path(folder)), folder)

    def get(self, name: str, limit: int) -> bytes:
        """The whole object, or one byte more than the limit."""
        return self._read_range(name, 0, limit + 1)

    def open(self, name: str) -> BinaryIO:
        """The object as a stream, read block by block."""
        size = self.size(name)
        if size is None:
            raise NotThere(f"{name} does not exist in {self._location.safe_url}")
        return open_blocks(name, size, partial(self._read_range, name))

    def size(self, name: str) -> int | None:
        """The object's size in bytes."""
        info = self._look_up(name, self._path(name))
        size = info.get("size")
        return int(size) if info.get("type") == "file" and isinstance(size, (int, str)) else None

    # ------------------------------------------------------------ writing

    def put(self, name: str, data: bytes | bytearray | memoryview) -> None:
        """Store the bytes under the name."""
        if self._location.protocol in HAS_TIME_LIMITS:
            self._write_in_folder(name, lambda: cast("BinaryIO", MemoryFile(data)), len(data))
        else:  # A call that exceeds its limit keeps running, while the caller reuses its buffer.
            self._write_in_folder(name, partial(io.BytesIO, bytes(data)), len(data))

    def put_file(self, name: str, file: BinaryIO, size: int) -> None:
        """Store the next `size` bytes of the file under the name."""
        if size <= transfers.MAX_SINGLE_BYTES:
            self.put(name, read_exactly(file, size))
            return
        start = file.tell()

        def rewound() -> BinaryIO:
            file.seek(start)
            return file

        self._write_in_folder(name, rewound, size)

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects, but not their folders.

        WebDAV deletes a folder with its contents, and only a listing, which may be outdated, could
        tell that it is empty.
        """

        def delete(name: str) -> None:
            with contextlib.suppress(NotThere):
                self._call("remove", name, lambda fs: fs.rm_file(self._path(name)))

        with ThreadExecutor(DELETE_THREADS) as threads:
            list(threads.map(delete, names))

    def remove_folder(self, folder: str) -> None:
        """Remove a tree of empty folders bottom-up, checking each again before removing it."""
        if next(self.walk(folder, ""), None) is not None:
            return
        self._folders.clear()
        # Where folders are only prefixes, an empty one is gone already.
        if any(name == folder for name, _, _ in self.entries(folder.rpartition("/")[0])):
            self._remove_empty(folder)

    def erase_versions(self, prefix: str, keep: Collection[str]) -> str:
        """Delete nothing, and return a warning that the provider may keep older versions.

        fsspec has no access to those versions.
        """
        del prefix, keep
        return (
            f"{self._location.safe_url} may keep deleted files in a trash or as older versions:"
            " empty them there"
        )

    def close(self) -> None:
        """Close the connections, if the package can."""
        self._connections.close()

    # ------------------------------------------------------------ helpers

    def _path(self, name: str) -> str:
        return f"{self._root}/{name}" if self._root and name else self._root or name

    def _listing(
        self, call: Callable[[AbstractFileSystem], list[dict[str, object]]], folder: str
    ) -> list[tuple[str, bool, int]]:
        try:
            return self._relative(self._call("list", folder, call), folder)
        except NotThere:
            return []

    def _entries_of_many(self, folders: list[str]) -> dict[str, Listing]:
        if self._location.protocol not in SFTP:
            listed: dict[str, Listing] = {}
            try:
                map_together(lambda f: listed.update({f: self.entries(f)}), folders, LIST_THREADS)
            except StorageError as error:
                # Unless the server is gone, the walk goes on as far as the folder that failed.
                if isinstance(error, StorageUnreachable) and not listed:
                    raise
            return listed
        names = {self._path(each): each for each in folders}
        found = self._call("list", folders[0], lambda fs: fs.list_folders([*names]))
        return {names[path]: self._relative(each, names[path]) for path, each in found.items()}

    def _relative(self, entries: list[dict[str, object]], folder: str) -> Listing:
        listing = []
        root = self._root.strip("/") + "/" if self._root.strip("/") else ""
        for entry in entries:
            name = str(entry.get("name", "")).strip("/")
            if name.startswith(root) and name != (root + folder).strip("/"):
                size = entry.get("size")
                is_folder = entry.get("type") == "directory"
                known_size = int(size) if isinstance(size, (int, str)) else -1
                listing.append((name[len(root) :], is_folder, known_size))
        return listing

    def _read_range(self, name: str, start: int, end: int) -> bytes:
        def read(fs: AbstractFileSystem) -> bytes:
            try:
                return self._read(fs, self._path(name), start, end)
            except Exception as error:
                if classify(error).kind == "past end":  # happens for an empty object too
                    return b""
                raise

        return self._call("read", name, read, end - start)

    def _write_in_folder(self, name: str, source: Callable[[], BinaryIO], size: int) -> None:
        """Create the object's folder if the provider has folders, write, and check the size."""
        url, path = self._location.safe_url, self._path(name)
        failure = StorageError(f"{url} can't create a folder for {name}")
        if self._location.protocol in BUCKETS:
            failure = no_bucket(url)

        def write(fs: AbstractFileSystem) -> None:
            self._write(fs, path, source(), size)

        for _ in range(FOLDER_TRIES):
            with contextlib.suppress(NotThere):
                self._create_folder(path.rpartition("/")[0])
                self._call("write", name, write, size)
                stored = self.size(name)
                if stored == size:
                    return
                has = "nothing" if stored is None else f"{stored} bytes"
                failure = StorageUnreachable(
                    f"{url} accepted {size} bytes of {name}, but has {has}: try again"
                )
                if stored is not None:
                    break
            self._folders.clear()  # the folder was removed before or during the write
        raise failure

    def _create_folder(self, path: str, *, parents: bool = True) -> None:
        if self._location.protocol in BUCKETS or not path or path in self._folders:
            return
        if len(path) > len(self._root):
            self._create_folder(path.rpartition("/")[0])
        try:
            self._call("create", path, lambda fs: self._mkdir(fs, path))
        except StorageUnreachable:
            raise
        except StorageError:
            # Servers have many ways to say that another thread was first, or a parent is missing.
            if self._look_up(path, f"{path}/").get("type") != "directory":
                if not parents:
                    raise
                self._create_folder(path.rpartition("/")[0])
                self._create_folder(path, parents=False)
        self._folders.add(path)

    def _look_up(self, name: str, path: str) -> dict[str, object]:
        try:
            return self._call("check", name, lambda fs: self._info(fs, path))
        except NotThere:
            return {}

    def _remove_empty(self, folder: str) -> bool:
        """Remove a folder that contains only empty folders; return whether it is gone."""
        inside = self.entries(folder)
        for name, is_folder, _ in inside:
            if not (is_folder and is_name(name) and self._remove_empty(name)):
                return False
        if inside and self.entries(folder):
            return False
        path = self._path(folder)
        try:
            self._call("remove", folder, lambda fs: self._rmdir(fs, path))
        except NotThere:
            pass
        except StorageError:
            if not self.entries(folder):
                raise
            return False
        return True

    def _call(
        self, action: str, name: str, call: Callable[[AbstractFileSystem], T], size: int = 0
    ) -> T:
        def attempt() -> T:
            with self._connections.one() as fs:
                return call(fs)

        if self._location.protocol in HAS_TIME_LIMITS:
            return self._calls.make(action, name, attempt)
        limit_s = self._retries.call_s + size / self._retries.bytes_per_s
        return self._calls.make(action, name, partial(run_within, limit_s, attempt))

    # ------------------------------------------------------------ single requests

    def _list(self, fs: AbstractFileSystem, path: str) -> list[dict[str, object]]:
        fs.invalidate_cache()
        return fs.ls(path, detail=True)

    def _info(self, fs: AbstractFileSystem, path: str) -> dict[str, object]:
        fs.invalidate_cache()
        return fs.info(path)

    def _read(self, fs: AbstractFileSystem, path: str, start: int, end: int) -> bytes:
        if self._location.protocol in SFTP or fs.async_impl:
            return fs.cat_file(path, start=start, end=end)
        with fs.open(path, "rb") as file:
            file.seek(start)
            return file.read(end - start)

    def _write(self, fs: AbstractFileSystem, path: str, file: BinaryIO, size: int) -> None:
        if size <= transfers.MAX_SINGLE_BYTES:
            fs.pipe_file(path, read_exactly(file, size))
        else:
            upload(fs, path, file, size)

    def _mkdir(self, fs: AbstractFileSystem, path: str) -> None:
        with contextlib.suppress(FileExistsError):
            fs.mkdir(path, create_parents=False)

    def _rmdir(self, fs: AbstractFileSystem, path: str) -> None:
        if self._location.protocol in HAS_RMDIR:
            fs.rmdir(path)
        else:
            fs.rm(path, recursive=True)
