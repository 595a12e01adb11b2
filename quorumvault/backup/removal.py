"""Deletes the chunks that no backup uses, while other devices may be writing; needs no lock.

An unused chunk is first named in a removal list, and new backups stop using it. A backup whose
writer has not seen the list yet may still use it, but that backup shows in every listing after
`WAIT_S`. So the chunk is deleted after that time, unless a backup uses it. Chunk names are never
reused, so a delayed deletion is harmless. docs/protocol/backup-format.md has the full argument.

`removal_plan` decides what is deleted. This file finds the facts in a safe order, and deletes.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import Damaged, NotThere, StorageFull
from quorumvault.backup.format.documents import RemovalList
from quorumvault.backup.format.keys import KeyFolder
from quorumvault.backup.missing import require_all_backups
from quorumvault.backup.removal_plan import RemovalFacts, plan_removal
from quorumvault.backup.series import DAY_S
from quorumvault.backup.stored import is_gone, read_document, write_document
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Mapping
    from collections.abc import Set as AbstractSet

    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.series import Series
    from quorumvault.backup.stored import ChunkName
    from quorumvault.storage.client import Storage

WAIT_S: Final = 3 * DAY_S
"""Twice the time by which a listing may be outdated."""
BATCH: Final = 100
LIST_CHUNKS: Final = 50_000
"""Chunks in one removal list: 2.2 MiB."""

_NAME: Final = re.compile(r"[^/]+/removals/[0-9a-f]{32}")


def read_removals(storage: Storage, keys: Keys) -> dict[str, set[ChunkName] | None]:
    """Return the chunks in each removal list of a key, by the list's name.

    A damaged list maps to an empty set, and a list that the storage refuses maps to None.
    """

    def read(name: str) -> dict[str, set[ChunkName] | None]:
        try:
            return {name: set(read_document(storage, keys, name, RemovalList).chunks)}
        except NotThere:
            return {}
        except Damaged:
            return {name: set()}
        except ObjectRefused:
            return {name: None}

    names = sorted(stored.name for stored in storage.list(f"{keys.folder}/removals/"))
    found = storage.map(read, filter(_NAME.fullmatch, names))
    return {name: chunks for each in found for name, chunks in each.items()}


def named_for_removal(storage: Storage, keys: Keys) -> set[ChunkName]:
    """The chunks in all removal lists; raises ObjectRefused if one of the lists is refused."""
    named: set[ChunkName] = set()
    for name, chunks in read_removals(storage, keys).items():
        if chunks is None:
            raise storage.refusals.errors[name]
        named |= chunks
    return named


def remove_unused(
    catalog: Catalog,
    lists: FileLists,
    series: Series,
    keys: Keys,
    stored: AbstractSet[ChunkName],
    *,
    now: bool = False,
) -> int:
    """Delete the chunks whose announced removal is due, and announce further unused chunks.

    The further chunks are taken from `stored`, and go on a new removal list.

    With `now`, every list counts as due.

    Returns:
        The number of deleted objects.

    Raises:
        Damaged, FutureVersion, ObjectRefused, RolledBack: it is unknown what one of the backups
            needs; nothing was deleted.
        StorageError: the provider failed; the next call continues.
    """
    storage = catalog.storage
    found = read_removals(storage, keys).items()
    removals = {name: chunks for name, chunks in found if chunks is not None}
    due = _due_lists(series, removals, now=now)
    # Refresh after measuring the ages, so that the listing is taken after the full wait.
    catalog.refresh(series.expected)
    used = used_chunks(catalog, lists, series, keys)
    plan = plan_removal(RemovalFacts(lists=removals, due=due, used=used, stored=stored))

    for deletion in plan.deletions:
        names = sorted(keys.chunk_name(*each) for each in deletion.chunks)
        for start in range(0, len(names), BATCH):
            storage.delete(names[start : start + BATCH])
        if deletion.deletes_list:
            # The chunks must be gone for good before their removal list is deleted.
            storage.sync()
            storage.delete([deletion.list_name])
    storage.remove_partial(keys.folder)
    _name_for_removal(storage, series, keys, sorted(plan.to_announce))
    storage.sync()
    return sum(len(deletion.chunks & stored) for deletion in plan.deletions)


def _due_lists(
    series: Series, removals: Mapping[str, AbstractSet[ChunkName]], *, now: bool
) -> list[str]:
    """The removal lists that this device has known for `WAIT_S`, or all of them with `now`."""
    # The wait of a damaged list begins again: it is unknown whether other devices have read it
    # intact.
    labels = {name: name if chunks else f"{name} damaged" for name, chunks in removals.items()}
    ages_s = series.removal_ages(labels.values())
    return [name for name, label in labels.items() if now or ages_s[label] >= WAIT_S]


def remove_now(
    catalog: Catalog, lists: FileLists, series: Series, keys: Keys, stored: AbstractSet[ChunkName]
) -> int:
    """Delete unused chunks at once, without the usual wait after announcing their removal.

    The wait is needed only for a storage whose listings may be out of date.
    """
    storage, left = catalog.storage, set(stored)
    while True:
        listed = named_for_removal(storage, keys)
        remove_unused(catalog, lists, series, keys, left, now=True)
        used = used_chunks(catalog, lists, series, keys)
        left -= listed - used
        unused = left - used
        if not unused:
            return len(stored) - len(left)
        if unused.isdisjoint(named_for_removal(storage, keys)):
            # There is no room for a removal list, and so none for another device's manifest
            # either. Deleting a chunk may make room, so delete only one.
            catalog.refresh(series.expected)
            for chunk in sorted(unused - used_chunks(catalog, lists, series, keys))[:1]:
                storage.delete([keys.chunk_name(*chunk)])
                left.remove(chunk)


def _name_for_removal(
    storage: Storage, series: Series, keys: Keys, unused: list[ChunkName]
) -> None:
    """Store removal lists for the unused chunks; if the storage is full, try shorter lists."""
    count = LIST_CHUNKS
    while chunks := tuple(unused[:count]):
        name = f"{keys.folder}/removals/{os.urandom(16).hex()}"
        try:
            write_document(storage, keys, name, RemovalList(chunks))
        except StorageFull:
            storage.delete([name])  # a server may have kept half of it
            count = len(chunks) // 4
        else:
            series.removal_ages([name])
            unused = unused[count:]


def used_chunks(catalog: Catalog, lists: FileLists, series: Series, keys: Keys) -> set[ChunkName]:
    """The chunks that the backups under a key need; raises as `remove_unused` does."""
    for each in catalog.unreadable:
        if each.keys == keys:
            raise each.error
    require_all_backups(catalog, series)
    backups = [backup for backup in catalog.backups if backup.keys == keys]
    lists.download_many(backups)
    for backup in backups.copy():
        try:
            lists.download(backup)
        except Damaged as error:
            if is_gone(catalog.storage, backup.name):  # expired meanwhile
                backups.remove(backup)
                continue
            raise Damaged(f"the list of files of {backup.name} can't be read: {error}") from error
    return {(chunk.id, chunk.copy) for chunk in lists.chunks(*backups)}


def delete_key_folder(storage: Storage, key_folder: str) -> int:
    """Delete everything that is stored under one backup key; returns how many objects there were.

    The manifests are deleted first, so that an interrupted call leaves no backup that looks
    complete. Calling it again resumes the deletion.
    """
    if KeyFolder.parse(key_folder) is None:
        raise ValueError(f"{key_folder!r} is not the folder of a backup key")
    deleted = 0
    for part in ("spares/", "manifests/", ""):
        names = [stored.name for stored in storage.list(f"{key_folder}/{part}")]
        for start in range(0, len(names), BATCH):
            storage.delete(names[start : start + BATCH])
        deleted += len(names)
    storage.remove_partial(key_folder)
    storage.remove_folder(key_folder)
    storage.sync()
    return deleted
