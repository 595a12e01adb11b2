"""The operations of a storage on Google Drive.

Two devices that store one name at once make two files. They count as one object: the newer one is
read, and both are replaced or deleted. A file in the trash does not count.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple

from quorumvault.storage.drive.api import Api
from quorumvault.storage.drive.tree import Tree
from quorumvault.storage.drive.uploads import Upload
from quorumvault.storage.errors import NotThere, StorageError
from quorumvault.storage.executor import ThreadExecutor
from quorumvault.storage.transfers import FOLDER_TRIES, open_blocks, read_exactly
from quorumvault.storage.urls import check_prefix, is_name

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.drive.api import File
    from quorumvault.storage.urls import StorageUrl

THREADS: Final = 4  # for deleting


class _Entry(NamedTuple):
    parent: str
    file: File
    name: str


class DriveStore:
    """The objects below one path in Drive."""

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        self._url = location.safe_url
        self._api = Api(location, retries)
        self._tree = Tree(self._api, location.path)

    # ------------------------------------------------------------ reading

    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]:
        """Name and size of every object under `folder` whose path there begins with `start`."""
        entries = sorted(self._walk(folder, start), key=lambda entry: _recency(entry.file))
        yield from {name: int(file.size) for _, file, name in entries if file.is_object}.items()

    def entries(self, folder: str) -> list[tuple[str, bool, int]]:
        """List (name, is_folder, size) for each entry of a folder."""
        entries = self._entries((each, folder) for each in self._tree.folders(folder, set()))
        return [(name, file.is_folder, int(file.size)) for _, file, name in entries]

    def get(self, name: str, limit: int) -> bytes:
        """The whole object, or one byte more than the limit."""
        return self._api.read(self._find(name).id, name, 0, limit + 1)

    def open(self, name: str) -> BinaryIO:
        """The object as a stream, read block by block."""
        file = self._find(name)
        return open_blocks(name, int(file.size), partial(self._api.read, file.id, name))

    def size(self, name: str) -> int | None:
        """The object's size in bytes."""
        try:
            return int(self._find(name).size)
        except NotThere:
            return None

    # ------------------------------------------------------------ writing

    def put(self, name: str, data: bytes | bytearray | memoryview) -> None:
        """Store the bytes under the name."""
        whole = bytes(data)
        self._put(name, Upload(self._api, name, lambda start, end: whole[start:end], len(whole)))

    def put_file(self, name: str, file: BinaryIO, size: int) -> None:
        """Store the next `size` bytes of the file under the name."""
        first = file.tell()

        def read(start: int, end: int) -> bytes:
            file.seek(first + start)
            return read_exactly(file, end - start)

        self._put(name, Upload(self._api, name, read, size))

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects, but not their folders: Drive deletes a folder with its contents."""
        wanted = set(names)
        listed: set[str] = set()
        entries = self._entries(
            (each, folder)
            for folder in {name.rpartition("/")[0] for name in wanted}
            for each in self._tree.folders(folder, listed)
        )
        self._delete(entry for entry in entries if entry.name in wanted)

    def remove_folder(self, folder: str) -> None:
        """Remove a tree of empty folders bottom-up, checking each again before removing it."""
        above, _, last = folder.rpartition("/")
        entries = [
            entry for entry in self._walk(above, last) if f"{entry.name}/".startswith(f"{folder}/")
        ]
        if not all(entry.file.is_folder for entry in entries):
            return
        removed: set[str] = set()
        for parent, file, name in reversed(entries):
            inside = self._tree.list_folders([file.id], name)
            if not all(each.trashed or each.id in removed for _, each in inside):
                return
            self._tree.delete(parent, file, name)
            removed.add(file.id)

    def erase_versions(self, prefix: str, keep: Collection[str]) -> str:
        """Delete matching objects from the trash too; Drive deletes their revisions with them."""
        entries = self._walk(*check_prefix(prefix), trash=True)
        self._delete(entry for entry in entries if entry.name not in keep)
        return (
            f"if {self._url} belongs to a Google Workspace account, its administrator may still be"
            " able to restore deleted objects: ask how long they are retained"
        )

    def close(self) -> None:
        """Close the connections."""
        self._api.close()

    # ------------------------------------------------------------ helpers

    def _find(self, name: str) -> File:
        folder = name.rpartition("/")[0]
        copies = self._copies(name, self._tree.folders(folder, None), ask=False)
        copies = copies or self._copies(name, self._tree.folders(folder, set()), ask=True)
        if not copies:
            raise NotThere(f"{name} does not exist in {self._url}")
        return max((file for _, file in copies), key=_recency)

    def _copies(self, name: str, parents: list[str], *, ask: bool) -> list[tuple[str, File]]:
        """The existing files with this name. With `ask`, list the parent folders again first."""
        if ask:
            self._tree.list_folders(parents, name.rpartition("/")[0])
        return [copy for copy in self._tree.current(parents, name) if copy[1].is_object]

    def _put(self, name: str, upload: Upload) -> None:
        folder = name.rpartition("/")[0]
        for tries in range(FOLDER_TRIES):
            with contextlib.suppress(NotThere):  # the file or a folder was removed meanwhile
                target = self._tree.folder_to_write(folder, check=tries > 0)
                copies = self._copies(name, self._tree.folders(folder, None), ask=True)
                for parent, file in copies:
                    self._tree.written(parent, upload.replace(file.id))
                if not copies:
                    self._tree.written(target, upload.create(target))
                return
        raise StorageError(
            f"{self._url} can't create a folder for {name}: check that the folder above it exists"
            " and is not in the trash"
        )

    def _walk(self, folder: str, start: str, *, trash: bool = False) -> Iterator[_Entry]:
        """Everything under the folder whose path there begins with `start`, from the top down."""
        level = [(each, folder) for each in self._tree.folders(folder, set(), trash=trash)]
        while level:
            entries = self._entries(level, trash=trash)
            entries = [entry for entry in entries if entry.file.name.startswith(start)]
            yield from entries
            level = [(file.id, name) for _, file, name in entries if file.is_folder]
            start = ""

    def _entries(self, folders: Iterable[tuple[str, str]], *, trash: bool = False) -> list[_Entry]:
        """The children with valid names of these folders, which are given by id and path."""
        paths = dict(folders)
        entries = (
            _Entry(parent, file, f"{paths[parent]}/{file.name}".removeprefix("/"))
            for parent, file in self._tree.list_folders([*paths], min(paths.values(), default=""))
            if parent in paths and "/" not in file.name and (trash or not file.trashed)
        )
        return [entry for entry in entries if is_name(entry.name)]

    def _delete(self, entries: Iterable[_Entry]) -> None:
        objects = [entry for entry in entries if entry.file.is_object]
        with ThreadExecutor(THREADS) as threads:
            list(threads.map(lambda entry: self._tree.delete(*entry), objects))


def _recency(file: File) -> tuple[str, str]:
    """The sort key of files; it uses Drive's clock, so that all devices agree on the newest."""
    return file.modified_time, file.id
