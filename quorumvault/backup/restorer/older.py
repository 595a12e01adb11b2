"""Finds the older backup of a device that still has deleted files, and says how to restore them."""

from __future__ import annotations

import dataclasses
import os
from typing import TYPE_CHECKING

from quorumvault.backup.errors import Damaged, NotInBackup
from quorumvault.backup.format.entries import Folder, database_of
from quorumvault.backup.format.pages import read_intact_pages
from quorumvault.backup.restorer.notices import MAX_NAMED, name_paths
from quorumvault.backup.restorer.selection import Selection
from quorumvault.backup.results import Notice
from quorumvault.backup.threads import check_stop
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator, Sequence
    from collections.abc import Set as AbstractSet

    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Chunk, Entry
    from quorumvault.backup.options import RestoreOptions


@dataclasses.dataclass(frozen=True, slots=True)
class OlderBackups:
    """Searches the backups that a device made before `backup`, for files that `backup` lacks."""

    catalog: Catalog
    lists: FileLists
    backup: StoredBackup
    options: RestoreOptions
    stop: threading.Event

    def missing_error(self, missing: Sequence[str]) -> NotInBackup | None:
        """Return an error that names, for each missing path, the newest older backup that has it.

        Returns None if no older backup has any of them.
        """
        target = os.fspath(self.options.target.absolute())
        common = {"target": target if target.isprintable() else None, "device": self._device()}
        parts: list[str | Remedy] = []
        left = missing
        for generation, entries in self._search():
            selection = Selection(dataclasses.replace(self.options, only=left))
            for _ in selection.select(entries):
                pass
            still_missing = selection.missing()
            for path in (each for each in left if each not in still_missing):
                fields: dict[str, object] = {"generation": generation, "path": path, **common}
                parts += [
                    f". Backup {generation} is the newest that has {path}",
                    Remedy("restore-deleted", "", fields),
                ]
            if not (left := still_missing):
                break
        lacking = f"backup {self.backup.generation} contains no file or folder {', '.join(missing)}"
        return NotInBackup(Message(lacking, *parts)) if parts else None

    def notices(self) -> tuple[Notice, ...]:
        """Name the newest backup with selected files that the target lacks, if there is one."""
        target = os.fsencode(self.options.target)
        for generation, entries in self._search():
            paths = [
                each.path
                for each in Selection(self.options).select(entries)
                if not (isinstance(each, Folder) or database_of(each.path))  # logs come and go
                and not os.path.lexists(b"/".join((target, *each.path)))
            ]
            if paths:
                fields: dict[str, object] = {"generation": generation, "device": self._device()}
                message = Message(
                    f"Backup {generation} has files that the target lacks:"
                    f" {name_paths(paths[:MAX_NAMED], len(paths))}. To get them, repeat this"
                    " restore with that backup",
                    Remedy("select-backup", ".", fields),
                )
                return (Notice("older-backup", message),)
        return ()

    def _device(self) -> str | None:
        devices = self.catalog.devices()
        return None if len(devices) == 1 else devices[self.catalog.series_of(self.backup)]

    def _search(self) -> Iterator[tuple[int, Iterator[Entry]]]:
        """Each backup's number and entries, newest first. A shared page is read only once."""
        seen = set(self.backup.manifest.pages)
        for older in self.catalog.of_series(self.catalog.series_of(self.backup)):
            if older.generation < self.backup.generation:
                check_stop(self.stop)
                yield older.generation, self._entries(older, seen)
                seen.update(older.manifest.pages)

    def _entries(self, older: StoredBackup, seen: AbstractSet[Chunk]) -> Iterator[Entry]:
        lists = self.lists
        try:
            if older.is_v1:
                yield from lists.entries(older)
                return
            lists.download(older, partial=True)
            bodies = (
                None if page in seen or page in lists.lost else lists.body(older.keys, page)
                for page in older.manifest.pages
            )
            yield from read_intact_pages(bodies, set())
        except (Damaged, ObjectRefused, ValueError):
            return  # a backup that can't be read is no help
