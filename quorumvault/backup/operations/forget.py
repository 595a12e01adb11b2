"""Removes single backups of this device, and frees the space that no backup needs.

Both work on a storage that accepts no write, and can be interrupted and repeated.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault.backup import removal
from quorumvault.backup.archiver.publish import store_gate
from quorumvault.backup.errors import Damaged, NoBackup, StorageFull
from quorumvault.backup.file_list import FileLists
from quorumvault.backup.missing import missing_backups, note_forgotten
from quorumvault.backup.series import ASKED_BY_NAME, Series
from quorumvault.backup.stored import list_chunks, parse_manifest_name
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.operations.parts import Parts


@dataclass(frozen=True, slots=True)
class Freed:
    """What became of the data that no backup needs.

    Attributes:
        freed_bytes: deleted by this call.
        waiting_bytes: marked for removal. Daily backups delete them after three days, even if
            they fail because the storage is full.
        unannounced_bytes: not yet marked for removal, because the storage had no room for the list.
    """

    freed_bytes: int
    waiting_bytes: int
    unannounced_bytes: int


def forget_backups(parts: Parts, generations: Collection[int]) -> list[int]:
    """Remove backups of this device; see `Backup.forget_backups`."""
    with _opened(parts) as (catalog, series):
        names = {name for each in generations for name in _names(parts, catalog, series, each)}
        own = series.own(catalog)
        newest = next((each for each in own if each.manifest.finished), None)
        is_newest = newest is not None and newest.name in names
        if newest is not None and is_newest:  # later checkpoints list its files too
            names.update(each.name for each in own if each.generation > newest.generation)
        stored = names & _stored(catalog)
        # The profile changes first. Otherwise a kill would make the storage look rolled back.
        series.withdraw(names)
        if parts.storage.known_generation(parts.device.load()) in generations:
            last = series.last_stored(catalog)
            parts.manager.update(
                generation=0 if last is None else last.generation,
                last_created_s=None if last is None else last.manifest.created_s,
            )
        if is_newest:
            with contextlib.suppress(StorageFull):  # `free_space` tries again
                note_forgotten(catalog, series.state.id)
        catalog.delete(sorted(names))
        return sorted({*map(_generation, stored)})


def _names(parts: Parts, catalog: Catalog, series: Series, generation: int) -> list[str]:
    """This device's manifests with that number, including those of an interrupted removal."""
    for each in catalog.unreadable:
        if each.generation == generation and not isinstance(each.error, Damaged):
            raise each.error  # it may be intact
    known = _stored(catalog)
    names = [name for name in series.state.backups if _generation(name) == generation]
    names = [name for name in names if name in known or name in series.unconfirmed]
    if names and not series.is_copy(catalog, parts.device_name):
        return names
    message = f"{catalog.storage.safe_url} holds no backup {generation} that this device made"
    if any(each.generation == generation for each in catalog.backups):
        raise NoBackup(f"{message}. Remove that backup on its own device, or forget that device")
    raise NoBackup(Message(message, Remedy("list-backups")))


def _stored(catalog: Catalog) -> set[str]:
    return {each.name for each in catalog.backups} | {each.name for each in catalog.unreadable}


def _generation(name: str) -> int:
    parsed = parse_manifest_name(name)
    return 0 if parsed is None else parsed[0]


def free_space(parts: Parts, *, now: bool) -> Freed:
    """Remove the chunks that no backup uses; see `Backup.free_space`."""
    with _opened(parts) as (catalog, series):
        storage = catalog.storage
        # A full storage may keep half a manifest, which would stop the removal of chunks.
        halves = {each.name for each in catalog.unreadable if isinstance(each.error, Damaged)}
        series.delete(catalog, halves.intersection(series.unconfirmed))
        store_gate(catalog)
        lists = FileLists(storage, series.cache, catalog.requests, catalog.damaged)
        freed = waiting = unannounced = 0
        try:
            for keys in catalog.all_keys:
                sizes = list_chunks(storage, keys)
                remove = removal.remove_now if now else removal.remove_unused
                remove(catalog, lists, series, keys, sizes.keys())
                unused = sizes.keys() - removal.used_chunks(catalog, lists, series, keys)
                left = set() if now else unused & list_chunks(storage, keys).keys()
                named = removal.named_for_removal(storage, keys)
                freed += sum(max(0, sizes[each]) for each in unused - left)
                waiting += sum(max(0, sizes[each]) for each in left & named)
                unannounced += sum(max(0, sizes[each]) for each in left - named)
        finally:
            series.save()
        if any(each.series == series.state.id for each in missing_backups(catalog).values()):
            with contextlib.suppress(StorageFull):  # this device's next backup has the same effect
                note_forgotten(catalog, series.state.id)
        return Freed(freed, waiting, unannounced)


@contextlib.contextmanager
def _opened(parts: Parts) -> Iterator[tuple[Catalog, Series]]:
    """Lock the profile, and yield the storage's backups and this device's record of its own."""
    _, keys = parts.history.keys_for_reading()
    with parts.device.locked():
        profile, series = parts.device.load(), Series(parts.device.folder)
        parts.history.open_for_writing(profile)
        catalog = parts.copies.catalog(keys)
        catalog.read(series.unconfirmed[-ASKED_BY_NAME:])
        series.adopt_v1(catalog, profile.last_created_s)
        yield catalog, series
