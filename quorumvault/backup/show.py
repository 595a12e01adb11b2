"""Lists the backups in a storage, and the files in one of them."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import TYPE_CHECKING

from quorumvault.backup.errors import Damaged, FutureVersion
from quorumvault.backup.file_list import FileLists, temporary_lists
from quorumvault.backup.format.entries import File, Folder
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.backup.paths import path_text
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.catalog import Known, StoredBackup
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.selector import Selector
    from quorumvault.storage.client import Storage


class Kind(StrEnum):
    """The kind of an item."""

    FILE = "file"
    FOLDER = "folder"
    SYMLINK = "symlink"


@dataclass(frozen=True, slots=True)
class Item:
    """A file, folder or symlink in a backup.

    Attributes:
        path: the path in printable form, which `restore(only=…)` accepts.
        kind: file, folder or symlink.
        size: in bytes; 0 for a folder or a symlink.
        mtime_ns: modification time, in nanoseconds since 1970 (UTC).
        target: the printable target of a symlink; otherwise empty.

    """

    path: str
    kind: Kind
    size: int
    mtime_ns: int
    target: str = ""


@dataclass(frozen=True, slots=True)
class Summary:
    """A backup as its manifest describes it.

    Attributes:
        generation: increases with each backup.
        backup_id: 16 bytes.
        created_s: when it was started (Unix time).
        files: number of files. All counts and sizes are 0 if the manifest can't be read.
        bytes: the total size of all files.
        stored_bytes: size of its objects in the storage, including the manifest; backups share most
            of their objects.
        damage: why its list of files can't be read; empty if it can.
        device: the name of the device that made it; empty if the manifest is damaged.
        own: whether this device made it.
        finished: False if the backup is only a checkpoint of an unfinished run, and lacks files.
        kept: paths that were not read, but carried over from an earlier backup.
        refused: `damage` is a refusal by the storage, so the backup may be intact.

    """

    generation: int
    backup_id: bytes
    created_s: int
    files: int
    folders: int
    bytes: int
    stored_bytes: int
    damage: str = ""
    device: str = ""
    own: bool = False
    finished: bool = True
    kept: tuple[str, ...] = ()
    refused: bool = False


def summaries(storage: Storage, keys: Keys, known: Known) -> list[Summary]:
    """The backups of all devices, newest first.

    Computing `stored_bytes` requires the pages. Each is downloaded at most once.

    Raises:
        NoBackup, WrongKey, FutureVersion: there is no backup of this key.
        StorageError: the provider refused or failed.

    """
    catalog = known.catalog(storage, keys)
    catalog.require_backups()
    found: list[Summary] = []
    for each in catalog.unreadable:
        if isinstance(each.error, FutureVersion) and not catalog.backups:
            raise each.error
        size = 0
        with contextlib.suppress(ObjectRefused):
            size = storage.size(each.name) or 0
        summary = Summary(each.generation, each.backup_id, 0, 0, 0, 0, size, str(each.error))
        found.append(replace(summary, refused=each.is_refused))
    devices = catalog.devices()
    with temporary_lists(catalog) as lists:
        lists.download_many(catalog.backups)
        for backup in catalog.backups:
            series = catalog.series_of(backup)
            found.append(_summary(lists, backup, devices[series], own=series == known.series))
    return sorted(found, key=lambda summary: summary.generation, reverse=True)


def contents(storage: Storage, keys: Keys, selector: Selector, known: Known) -> Iterator[Item]:
    """The items of the selected backup, sorted by path, read one by one.

    Each item is authentic, but only the end of the iteration shows that none is missing.

    Raises:
        NoBackup, WrongKey, FutureVersion, RolledBack: there is no valid backup of this key.
        Damaged: its list of files is damaged.
        StorageError: the provider refused or failed.

    """
    catalog = known.catalog(storage, keys)
    backup = catalog.select(selector, known)
    with temporary_lists(catalog) as lists:
        lists.download(backup)
        for entry in lists.entries(backup):
            path = path_text(entry.path)
            if isinstance(entry, File):
                yield Item(path, Kind.FILE, entry.size, entry.mtime_ns)
            elif isinstance(entry, Folder):
                yield Item(path, Kind.FOLDER, 0, entry.mtime_ns)
            else:
                yield Item(path, Kind.SYMLINK, 0, entry.mtime_ns, path_text((entry.target,)))


def _summary(lists: FileLists, backup: StoredBackup, device: str, *, own: bool) -> Summary:
    manifest = backup.manifest
    stored_bytes, damage, refused = backup.size, "", False
    try:
        stored_bytes += sum(chunk_object_bytes(chunk.length) for chunk in lists.chunks(backup))
    except (Damaged, ObjectRefused) as error:
        damage, refused = str(error), isinstance(error, ObjectRefused)
    return Summary(
        generation=backup.generation,
        backup_id=manifest.backup_id,
        created_s=manifest.created_s,
        files=manifest.totals.files,
        folders=manifest.totals.folders,
        bytes=manifest.totals.bytes,
        stored_bytes=stored_bytes,
        damage=damage,
        device=device,
        own=own,
        finished=manifest.finished,
        kept=tuple(path_text(each.path) for each in manifest.kept),
        refused=refused,
    )
