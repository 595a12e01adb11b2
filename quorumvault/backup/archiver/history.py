"""Finds what a new backup builds on: the device's earlier backups, and all stored chunks."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault.backup.archiver.base import Candidates, choose_base
from quorumvault.backup.archiver.chunk_index import ChunkIndex
from quorumvault.backup.errors import Damaged, FutureVersion
from quorumvault.backup.restorer.notices import refusal_notices
from quorumvault.backup.results import Notice
from quorumvault.backup.series import ASKED_BY_NAME
from quorumvault.backup.stored import has_chunk, is_gone, parse_chunk_name
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.check_log import CheckLog
    from quorumvault.backup.damage_record import DamageRecord
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.series import Series


def read_history(
    catalog: Catalog,
    lists: FileLists,
    series: Series,
    damage: DamageRecord,
    *,
    device: str | None,
    last_created_s: int | None,
) -> BackupHistory:
    """Find the backups of this device, and start a new series if its profile is a copy.

    Raises:
        FutureVersion: one of the backups has a newer format.
        StorageError: the provider refused or failed.

    """
    # A listing may still lack the checkpoints of the previous run, so ask for them by name.
    catalog.read(series.unconfirmed[-ASKED_BY_NAME:])
    for each in catalog.unreadable:
        if isinstance(each.error, FutureVersion):
            raise each.error
    series.adopt_v1(catalog, last_created_s)

    # Choose the base before the device is named, because a new series forgets the old backups.
    last_made = series.last_made(catalog)
    base = choose_base(_fetch_candidates(catalog, lists, series, last_made))
    sources = (*_sources_of(lists, base.last), *series.state.sources)

    notices = [
        Notice("former-key-damaged", f"The backups under a former key can't be opened: {error}.")
        for error in catalog.unreadable_keys
    ]
    notices += _name_device(catalog, series, device, last_made)
    return BackupHistory(
        catalog=catalog,
        lists=lists,
        series=series,
        damage=damage,
        last=base.last,
        known=base.known,
        standing=base.standing,
        sources=sources,
        has_backups=series.state.completed > 0 or last_created_s is not None,
        notices=notices,
    )


def _fetch_candidates(
    catalog: Catalog, lists: FileLists, series: Series, last_made: StoredBackup | None
) -> Candidates:
    """Download the lists of files of this device's backups, unless they are in the cache."""
    own = [each for each in series.own(catalog) if lists.is_readable(each)]

    if last_made is not None and series.state.carried:
        # The carried files are in no other list. So if the storage only refuses this list, fail
        # now, rather than make a backup without them.
        with contextlib.suppress(Damaged):
            lists.download(last_made)
    remembered = last_made if last_made is not None and lists.is_readable(last_made) else None

    def find_unrecorded() -> StoredBackup | None:
        for each in catalog.of_series(series.state.id):
            if each not in own and each.manifest.finished and lists.is_readable(each):
                return each
        return None

    return Candidates(
        keys=catalog.keys,
        own=own,
        confirmed=[each for each in own if series.state.backups[each.name].confirmed],
        remembered=remembered,
        only_manifest_is_lost=remembered is not None and _lacks_only_manifest(catalog, remembered),
        find_unrecorded=find_unrecorded,
    )


def _lacks_only_manifest(catalog: Catalog, backup: StoredBackup) -> bool:
    """Whether the storage lacks a backup's manifest, but still has its list of files (its pages).

    That shows that the backup was made in this storage.
    """
    if any(each.name == backup.name for each in catalog.backups):
        return False
    try:
        return all(has_chunk(catalog.storage, backup.keys, page) for page in backup.manifest.pages)
    except ObjectRefused:  # the storage has something under the name of a page
        return True


def _sources_of(lists: FileLists, backup: StoredBackup | None) -> tuple[bytes, ...]:
    if backup is None:
        return ()
    if backup.is_v1:
        return tuple(each.path[0] for each in lists.entries(backup) if len(each.path) == 1)
    return backup.manifest.sources


def _name_device(
    catalog: Catalog, series: Series, device: str | None, last_made: StoredBackup | None
) -> list[Notice]:
    """Choose this device's name in the storage, and return notices for the user.

    If the profile is a copy of another device's profile, this device starts a new series.
    """
    if series.is_copy(catalog, device):
        former = series.state.device
        series.fork()
        series.choose_name(catalog, device)
        message = (
            f"This profile was copied or restored. The backups of {former} stay, and this"
            f" device goes on as {series.state.device}."
        )
        return [Notice("profile-copied", message)]
    series.choose_name(catalog, device)
    stored = {each.name for each in catalog.backups}
    stored.update(each.name for each in catalog.unreadable if each.is_refused)
    if last_made is not None and last_made.name not in stored:
        message = (
            f"This storage lacks backup {last_made.generation}, the last one of this device. That"
            " is normal after a change of disk or provider. Otherwise that backup was removed"
            " or damaged, or the storage was rolled back."
        )
        return [Notice("last-backup-missing", message)]
    return []


@dataclass(frozen=True, slots=True)
class BackupHistory:
    """The backups that were there when a run began.

    Attributes:
        last: the backup to compare with, and to carry unreachable files over from.
        known: the backup that tells which files are unchanged, and which chunks they have.
        standing: a complete backup in this storage. No device deletes its chunks, so the new backup
            need not check them.
        sources: the full paths of the last backups' sources; only their names for format 1.
        has_backups: whether this device has completed a backup in any storage.
        notices: what to tell the user about these backups. The run adds to them.
    """

    catalog: Catalog
    lists: FileLists
    series: Series
    damage: DamageRecord
    last: StoredBackup | None
    known: StoredBackup | None
    standing: StoredBackup | None
    sources: tuple[bytes, ...]
    has_backups: bool
    notices: list[Notice]

    def of_other_devices(self, names: set[bytes]) -> list[StoredBackup]:
        """The newest backup of each other series that has a source with one of these names."""
        newest: dict[bytes, StoredBackup] = {}
        for each in self.catalog.backups:
            manifest = each.manifest
            if (
                each.keys == self.catalog.keys
                and manifest.series not in {self.series.state.id, *newest}
                and manifest.totals.files
                and any(path.rpartition(b"/")[2] in names for path in manifest.sources)
                and self.lists.is_readable(each)
            ):
                newest[manifest.series] = each
        return [*newest.values()]

    def chunk_index(self, checks: CheckLog, *, check_all: bool) -> ChunkIndex:
        """Build the index of the stored chunks that the new backup may reuse.

        Chunks that a backup already uses need not be read back, unless `check_all` is set.
        """
        catalog = self.catalog
        backups = [each for each in catalog.backups if each.keys == catalog.keys]
        self.lists.download_many(backups)
        backups = [*filter(self.lists.is_readable, backups)]
        used = self.lists.chunks(*backups)
        preferred = set() if self.known is None else self.lists.chunks(self.known) & used
        index = ChunkIndex(
            catalog.storage, catalog.keys, [*preferred, *sorted(used - preferred)], checks
        )
        if replaced := self._replaced_by_others():
            lasting = self.lists.chunks(*(each for each in backups if each.name not in replaced))
            index.unusable.update((each.id, each.copy) for each in used - lasting)
        self.damage.avoided.update(filter(parse_chunk_name, catalog.damaged))
        index.unusable.update(filter(None, map(parse_chunk_name, self.damage.avoided)))
        index.refused.update(filter(None, map(parse_chunk_name, self.damage.refused)))
        if None in index.removals.values():
            # An unread removal list may name any chunk that the last backup does not protect.
            safe = set() if self.standing is None else self.lists.chunks(self.standing)
            index.only = {(chunk.id, chunk.copy) for chunk in safe}
        if not check_all:
            index.verified = used.difference(
                *(each.manifest.reserved for each in backups if not each.manifest.finished)
            )
        return index

    def _replaced_by_others(self) -> set[str]:
        """The names of other devices' backups that already have a newer, finished backup.

        Such a device may be offline, and remove their chunks before it sees the new backup
        (backup-format.md, Shared chunks).
        """
        names: set[str] = set()
        finished: set[bytes] = set()
        for backup in self.catalog.backups:
            series = self.catalog.series_of(backup)
            if series in finished and backup.name not in self.series.state.backups:
                names.add(backup.name)
            if backup.manifest.finished:
                finished.add(series)
        return names

    def settle_damage(self) -> list[Notice]:
        """Update the record of damaged objects after a backup, and return notices for the user.

        A chunk stays in the record only if some backup needs it and it has no intact copy.
        """
        catalog, damaged = self.catalog, self.catalog.damaged | self.damage.avoided
        lacking: set[str] = set()
        for keys in catalog.all_keys if catalog.damaged else ():
            backups = [  # a backup that has expired meanwhile needs nothing
                each
                for each in catalog.backups
                if each.keys == keys and not is_gone(catalog.storage, each.name)
            ]
            needed = self.lists.chunks(*filter(self.lists.is_readable, backups))
            needed.update(*(each.manifest.pages for each in backups))
            ids = {keys.chunk_name(each.id, each.copy): each.id for each in needed}
            intact = {ids[name] for name in ids.keys() - damaged}
            lacking |= {name for name in ids if ids[name] not in intact}
        self.damage.found = lacking | (damaged & {each.name for each in catalog.unreadable})
        message = (
            f"Damaged objects that this device could not store again: {len(lacking):,}. This backup"
            " does not need them; an older one, or one of another device, stays damaged."
        )
        remains = [Notice("damage-remains", message)] if lacking else []
        return [*remains, *refusal_notices(catalog.storage)]
