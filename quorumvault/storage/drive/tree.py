"""Turns paths into file ids, although names are not unique and search results may be stale.

- Two devices can create the same folder at once. All folders of one path count as one. None is
  merged or removed for that reason, because its device may be writing into it.
- A name is found by listing its folder. Drive's index of names is known to lag behind that.
- Every id seen is remembered. One that a later listing lacks is asked for by id, so nothing that
  this device has stored or seen is hidden by an outdated listing.
- What is remembered or listed is a hint. Only `current` tells that a file exists.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from quorumvault.storage.errors import NotThere

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from quorumvault.storage.drive.api import Api, File

FOLDERS_AT_ONCE: Final = 50  # in one search; each search counts against the app's quota


class Tree:
    """The folders and files below `base`, the storage's path in Drive."""

    def __init__(self, api: Api, base: str) -> None:
        self._api = api
        self._base = base.split("/")
        self._lock = threading.Lock()
        self._children: dict[str, dict[str, File]] = {}  # parent id -> child id -> file
        self._creating = threading.Lock()  # keeps threads from creating duplicate folders

    def folders(self, path: str, listed: set[str] | None, *, trash: bool = False) -> list[str]:
        """The ids of all folders with this path.

        Args:
            path: below the storage; "" for the storage itself.
            listed: ids of the folders that the caller's operation has listed. Others on the way are
                listed and added. With None, nothing is listed.
            trash: include folders in the trash.

        """
        while True:
            ids, above = [self._api.root()], set()
            for part in self._parts(path):
                above.update(ids)
                ids = [
                    file.id
                    for _, file in self.known(ids, part)
                    if file.is_folder and (trash or not file.trashed)
                ]
            if listed is None or above <= listed:
                return ids
            self.list_folders(sorted(above - listed), path, only_folders=True)
            listed |= above

    def folder_to_write(self, path: str, *, check: bool) -> str:
        """The id of a folder with this path, which is created if there is none.

        Args:
            path: as for `folders`.
            check: ask Drive instead of relying on cached ids.

        Raises:
            NotThere: a folder on the way was deleted or is in the trash.

        """
        if not check and (ids := self.folders(path, None)):
            return min(ids)
        with self._creating:
            ids = [self._api.root()]
            for part in self._parts(path):
                found = [file for _, file in self.known(ids, part) if _is_usable(file)]
                if check or not found:
                    self.list_folders(ids, path, only_folders=True)
                    found = [file for _, file in self.current(ids, part) if file.is_folder]
                if not found:
                    found = [self.written(min(ids), self._api.create_folder(min(ids), part))]
                ids = [file.id for file in found]
            return min(ids)

    def list_folders(
        self, parents: Sequence[str], path: str, *, only_folders: bool = False
    ) -> list[tuple[str, File]]:
        """The children of folders, also those in the trash, each with its parent; caches them."""
        with self._lock:
            before = [(p, file) for p in parents for file in self._children.get(p, {}).values()]
        found: dict[tuple[str, str], File] = {}
        for first in range(0, len(parents), FOLDERS_AT_ONCE):
            some = parents[first : first + FOLDERS_AT_ONCE]
            for file in self._api.children(some, path, only_folders=only_folders):
                # Only the root may have been asked for by an alias.
                parent = next((each for each in file.parents if each in some), self._api.root())
                found[parent, file.id] = file
        with self._lock:
            for (parent, _), file in found.items():
                self._children.setdefault(parent, {})[file.id] = file
        for parent, file in before:
            missing = (parent, file.id) not in found and (file.is_folder or not only_folders)
            if missing and (now := self._check(parent, file, path)):
                found[parent, now.id] = now
        return [(parent, file) for (parent, _), file in found.items()]

    def known(self, parents: Iterable[str], name: str) -> list[tuple[str, File]]:
        """The remembered files of this name, each with its parent."""
        last = name.rpartition("/")[2]
        with self._lock:
            return [
                (parent, file)
                for parent in parents
                for file in self._children.get(parent, {}).values()
                if file.name == last
            ]

    def current(self, parents: Iterable[str], name: str) -> list[tuple[str, File]]:
        """The `known` files that still exist outside the trash, each checked by its id."""
        return [
            (parent, now)
            for parent, file in self.known(parents, name)
            if (now := self._check(parent, file, name))
            and now.name == file.name
            and not now.trashed
        ]

    def written(self, parent: str, file: File) -> File:
        """Remember what was just written; NotThere if it went into the trash with its folder."""
        with self._lock:
            self._children.setdefault(parent, {})[file.id] = file
        if file.trashed:
            raise NotThere(f"{file.name} is in the trash of {self._api.safe_url}")
        return file

    def delete(self, parent: str, file: File, name: str) -> None:
        """Delete a file or folder."""
        self._api.delete(file.id, name)
        self._forget(parent, file)

    def _parts(self, path: str) -> list[str]:
        return [*self._base, *filter(None, path.split("/"))]

    def _check(self, parent: str, file: File, name: str) -> File | None:
        now = self._api.file(file.id, name)
        if now is None or now.parents != file.parents:  # `parent` may be an alias such as "root"
            self._forget(parent, file)
            return None
        with self._lock:
            self._children.setdefault(parent, {})[file.id] = now
        return now

    def _forget(self, parent: str, file: File) -> None:
        with self._lock:
            self._children.get(parent, {}).pop(file.id, None)
            self._children.pop(file.id, None)


def _is_usable(file: File) -> bool:
    return file.is_folder and not file.trashed
