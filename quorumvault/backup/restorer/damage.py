"""Tells the user what to do about a backup that could not be read."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from quorumvault.backup.errors import AnotherWriter, BackupError, Damaged
from quorumvault.backup.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.file_list import FileLists


def explain_damage(
    catalog: Catalog, lists: FileLists, backup: StoredBackup, damage: Damaged
) -> Damaged | AnotherWriter:
    """AnotherWriter if the backup was replaced; else the damage, with an older backup to try."""
    series = catalog.series_of(backup)
    with contextlib.suppress(BackupError):
        if catalog.storage.size(backup.name) is None:
            catalog.refresh()
            newer = [each for each in catalog.backups if each.generation > backup.generation]
            how = f"replaced by backup {newer[0].generation}" if newer else "removed"
            return AnotherWriter(
                f"backup {backup.generation} was {how} while it was read; call again"
            )
        for older in catalog.of_series(series):
            if older.generation < backup.generation and _is_unaffected(lists, older, damage):
                message = Message(
                    damage,
                    f". The older backup {older.generation} does not have this damage; restore it",
                    Remedy("restore-older", " instead", {"generation": older.generation}),
                )
                return Damaged(message, objects=damage.objects, files=damage.files)
    return damage


def _is_unaffected(lists: FileLists, backup: StoredBackup, damage: Damaged) -> bool:
    """Whether a backup needs none of the damaged objects; backups share most of theirs."""
    try:
        names = (backup.keys.chunk_name(chunk.id, chunk.copy) for chunk in lists.chunks(backup))
    except Damaged:
        return False
    return backup.manifest.finished and set(damage.objects).isdisjoint(names)
