"""Stores a backup's manifest, checks that its chunks will stay, and removes old backups."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from quorumvault.backup.archiver.confirmation import Confirmation
from quorumvault.backup.errors import BackupError, Damaged, FutureVersion, RolledBack, StorageError
from quorumvault.backup.format.manifest_v1 import GATE, gate_name
from quorumvault.backup.removal import remove_unused
from quorumvault.backup.results import Notice
from quorumvault.backup.stored import (
    has_chunk,
    is_gone,
    list_chunks,
    spare_name,
    spare_page,
    write_document,
)
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterable

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.catalog import Catalog, StoredBackup, UnreadableBackup
    from quorumvault.backup.format.entries import Chunk


def store_gate(catalog: Catalog) -> None:
    """Store a false newest manifest (the *gate*) that makes format 1 clients ask for an update.

    Those clients must be stopped because they delete and reuse chunks without removal lists.
    """
    storage, folders = catalog.storage, {folder.name for folder in catalog.folders}
    folders.update(each.keys.folder_v1 for each in catalog.backups if each.is_v1)
    for keys in catalog.all_keys:
        if keys.folder_v1 in folders and storage.size(gate_name(keys)) != len(GATE):
            storage.put(gate_name(keys), GATE)
            storage.sync()


class Publisher:
    """Stores and deletes the manifests of one device.

    A new backup replaces the backups under former keys only if `key_is_locked` is set, which means
    that the user can recover the new backup's key.

    Attributes:
        sizes: the size of each stored manifest, and of each spare copy of a manifest.
        left_manifest: the storage failed while a manifest was confirmed, and the manifest stays.
    """

    def __init__(
        self,
        history: BackupHistory,
        index: ChunkIndex,
        *,
        key_is_locked: bool,
        stop: threading.Event,
    ) -> None:
        self._history = history
        self._catalog = catalog = history.catalog
        self._series = history.series
        self._index = index
        self._all_keys = catalog.all_keys if key_is_locked else [catalog.keys]
        self._stop = stop
        self._checkpoints = [each.name for each in self._own() if not each.manifest.finished]
        self.sizes: list[int] = []
        self.left_manifest = False

    def checkpoint(self, backup: StoredBackup) -> None:
        """Store the manifest of an unfinished backup, in place of earlier unfinished ones."""
        self._store(backup)
        self._series.delete(self._catalog, self._checkpoints)
        self._checkpoints = [backup.name]

    def publish(self, backup: StoredBackup, chunks: set[Chunk]) -> set[Chunk]:
        """Store a backup's manifest, and confirm that its chunks will stay in the storage.

        If some chunks must be uploaded again, the manifest is deleted, and those chunks are
        returned. The manifest is read back last. So a storage that was rolled back meanwhile gets
        the backup again, before older ones are removed in its favour.

        If the storage fails as a whole, the manifest stays as it would after a kill. It protects
        the chunks that are confirmed, so that the next run need not request them again.
        """
        confirmation = Confirmation(backup.name, self._history, self._index, self._stop)
        try:
            obj = self._store(backup, confirm=lambda: confirmation.run(chunks))
        except (BackupError, KeyboardInterrupt) as error:
            is_outage = isinstance(error, StorageError) and not isinstance(error, ObjectRefused)
            self.left_manifest = is_outage and confirmation.can_be_continued
            if not self.left_manifest:
                with contextlib.suppress(BackupError):
                    self._catalog.delete([backup.name])
            raise
        if endangered := confirmation.endangered:
            self._series.delete(self._catalog, [backup.name])
        else:
            self._series.confirm(backup, obj, self._stored_names())
            self._catalog.backups.insert(0, backup)
        return endangered

    def _store(self, backup: StoredBackup, confirm: Callable[[], None] = lambda: None) -> bytes:
        storage, name = self._catalog.storage, backup.name
        self._series.announce(name)
        storage.sync()  # a killed run may have left chunks that are not synced
        obj = write_document(storage, backup.keys, name, backup.manifest, before_reading=confirm)
        self.sizes += [len(obj)] * 2
        return obj

    # ------------------------------------------------------------ removing

    def remove_unconfirmed(self) -> int:
        """Delete checkpoints and the incomplete backups of killed runs; returns how many."""
        unconfirmed = set(self._series.unconfirmed)
        whole = {
            each.name
            for each in self._own()
            if each.name in unconfirmed and self._may_be_whole(each)
        }
        names = {*self._checkpoints, *(unconfirmed & self._stored_names() - whole)}
        self._series.delete(self._catalog, names)
        return len(names)

    def _may_be_whole(self, backup: StoredBackup) -> bool:
        try:
            chunks = self._history.lists.chunks(backup)
            return backup.keys != self._catalog.keys or all(map(self._index.is_stored, chunks))
        except Damaged:
            return False
        except ObjectRefused:
            return True

    def make_room(self) -> None:
        """After a failed run, remove the expired backups, if the newest one still exists."""
        newest = self._series.last_stored(self._catalog)
        if newest is None or not is_gone(self._catalog.storage, newest.name):
            self.remove_expired(spare=self._index.chosen.values())

    def remove_expired(self, spare: Iterable[Chunk] = ()) -> int:
        """Delete expired backups, and unused chunks other than `spare`; returns how many.

        The damaged manifests of the backups that stay are stored again.
        """
        catalog, series, lists = self._catalog, self._series, self._history.lists
        newest = series.last_stored(catalog)
        expired = (
            set() if newest is None else series.expired() & self._stored_names() - {newest.name}
        )
        # A full storage may keep half a manifest, which would stop the removal of chunks.
        expired |= {each.name for each in self._damaged()}.intersection(series.unconfirmed)
        series.delete(catalog, expired)
        for each in [*filter(self._is_left_behind, catalog.backups)]:
            catalog.storage.delete([spare_name(each.name)])
            catalog.backups.remove(each)
        deleted = len(expired)
        stored = {*self._index.listed, *((each.id, each.copy) for each in self._index.uploaded)}
        stored.difference_update((each.id, each.copy) for each in spare)
        try:
            for keys in self._all_keys:
                chunks = (
                    stored if keys == catalog.keys else list_chunks(catalog.storage, keys).keys()
                )
                deleted += remove_unused(catalog, lists, series, keys, chunks)
        except (Damaged, FutureVersion) as error:
            message = (
                f"Unused data is not removed, so the storage grows: {error}. If no device needs"
                " that backup, delete its objects in manifests/ and spares/."
            )
            self._history.notices.append(Notice("removal-blocked", message))
        except (ObjectRefused, RolledBack) as error:
            message = Message("Unused data is not removed, so the storage grows: ", error, ".")
            self._history.notices.append(Notice("removal-blocked", message))
        finally:
            series.save()
        for each in self._own():  # another device might delete its manifests meanwhile
            if not each.is_v1 and catalog.damaged & {each.name, spare_name(each.name)}:
                write_document(catalog.storage, each.keys, each.name, each.manifest, repair=True)
        lists.keep_only([*catalog.backups, *filter(None, [series.last_made(catalog)])])
        return deleted

    def _is_left_behind(self, backup: StoredBackup) -> bool:
        """Whether only the spare copy of this backup's manifest is left.

        Release 0.2.0 does not delete that copy when it removes a backup.
        """
        storage, keys = self._catalog.storage, backup.keys
        if backup.name not in self._catalog.damaged or not is_gone(storage, backup.name):
            return False
        try:
            return not all(
                has_chunk(storage, keys, page) or has_chunk(storage, keys, spare_page(page))
                for page in backup.manifest.pages
            )
        except ObjectRefused:
            return False

    def _own(self) -> list[StoredBackup]:
        return [each for each in self._series.own(self._catalog) if each.keys in self._all_keys]

    def _damaged(self) -> list[UnreadableBackup]:
        """The manifests that do not decrypt. One that the storage refuses is never deleted."""
        return [each for each in self._catalog.unreadable if not each.is_refused]

    def _stored_names(self) -> set[str]:
        """The stored manifests that a new backup may replace: this device's, and damaged ones."""
        damaged = (each.name for each in self._damaged() if each.keys in self._all_keys)
        return {*(each.name for each in self._own()), *damaged}
