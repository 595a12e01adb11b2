"""Chooses which of a device's earlier backups a new one builds on.

A backup is *confirmed* once its device has checked that no other device will delete its chunks.
There is no I/O here, except through `Candidates.find_unrecorded`.

A new backup uses earlier ones for three purposes, and each purpose needs a different degree of
trust:

1. `last` is the backup to compare with. Its files are carried over if their disk is missing now.
   So even a backup under a former key, or one that this storage lacks, is better than none.
2. `known` tells which files are unchanged, and which chunks they have. Chunk ids depend on the key
   and the format, so it must have the current ones. Each of its chunks is looked up before use.
3. `standing` vouches for its chunks: the new backup does not confirm them one by one
   (backup-format.md, Why no needed chunk goes).

The invariant is about the third: `standing` is always a confirmed backup whose manifest is in this
storage, under the current key and in the current format. No device deletes the chunks of such a
backup. Any other backup may have lost chunks, and the new one would inherit that loss unnoticed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.format.keys import Keys


@dataclass(frozen=True, slots=True)
class Candidates:
    """The earlier backups of this device whose lists of files can be read.

    Attributes:
        keys: the keys of the new backup.
        own: those in the storage that the profile has recorded, newest first. They include
            checkpoints, and the backups of runs that were killed before their confirmation.
        confirmed: those of `own` that were confirmed, newest first.
        remembered: the last confirmed backup, from the profile's own copy of its manifest. The
            storage may lack it.
        only_manifest_is_lost: the storage lacks the manifest of `remembered`, but has its pages.
        find_unrecorded: returns the newest finished backup of this device's series that is in the
            storage but not in `own`. It may download lists of files, so it is called only if the
            answer is needed.

    """

    keys: Keys
    own: Sequence[StoredBackup]
    confirmed: Sequence[StoredBackup]
    remembered: StoredBackup | None
    only_manifest_is_lost: bool
    find_unrecorded: Callable[[], StoredBackup | None]


@dataclass(frozen=True, slots=True)
class Base:
    """The earlier backups that a new backup builds on.

    Attributes:
        last: the backup to compare with, and to carry unreachable files over from.
        known: the backup that tells which files are unchanged, and which chunks they have.
        standing: a complete backup in this storage. No device deletes its chunks, so the new backup
            need not check them.
    """

    last: StoredBackup | None
    known: StoredBackup | None
    standing: StoredBackup | None


def choose_base(candidates: Candidates) -> Base:
    """Choose the backups to compare with, to find unchanged files in, and to vouch for chunks."""
    last = _choose_last(candidates)
    return Base(last, _choose_known(candidates), _choose_standing(candidates, last))


def _choose_last(candidates: Candidates) -> StoredBackup | None:
    if candidates.only_manifest_is_lost:
        return candidates.remembered  # It was made in this storage, after all that are still here.
    if candidates.confirmed:
        return candidates.confirmed[0]
    if (unrecorded := candidates.find_unrecorded()) is not None:
        return unrecorded  # The profile or the storage is an old copy.
    if candidates.remembered is not None:
        return candidates.remembered  # The storage is a new one, or it was emptied.
    if candidates.own:
        return candidates.own[0]  # No run has got as far as its confirmation.
    return None


def _choose_known(candidates: Candidates) -> StoredBackup | None:
    """Choose the backup that tells which files are unchanged.

    An unfinished backup (a checkpoint) qualifies too, so that an interrupted run is not repeated
    from the start.
    """
    for backup in (*candidates.own, candidates.remembered):
        if backup is not None and _has_current_chunk_ids(backup, candidates.keys):
            return backup
    return None


def _choose_standing(candidates: Candidates, last: StoredBackup | None) -> StoredBackup | None:
    if last is None:
        return None
    if last not in candidates.confirmed:
        return None  # It was never confirmed, or no manifest in this storage protects its chunks.
    if not _has_current_chunk_ids(last, candidates.keys):
        return None
    return last


def _has_current_chunk_ids(backup: StoredBackup, keys: Keys) -> bool:
    return backup.keys == keys and not backup.is_v1
