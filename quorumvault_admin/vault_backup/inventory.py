"""Finds the backups in a storage, and checks that they are whole and recent; needs no key."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.vault_backup.document import BackupDamagedError
from quorumvault_admin.errors import DegradedError, NotFoundError
from quorumvault_admin.vault_backup.histories import continues, contradict
from quorumvault_admin.vault_backup.repository import (
    BackupState,
    Repository,
    VaultBackup,
    age_among,
    vaults_in,
)
from quorumvault_admin.vault_backup.retention import has_stalled
from quorumvault_engines.text import duration

if TYPE_CHECKING:
    from uuid import UUID

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault.storage.client import Storage
    from quorumvault.storage.progress import Progress

MAKE_ONE: Final = "make one with 'quorumvault cluster backup'"

Inventory: TypeAlias = dict[Repository, list[VaultBackup]]
"""The backups of each vault, newest first."""


def find_backups(storage: Storage, vault: UUID | None) -> Inventory:
    """List the backups of one vault, or of all vaults; reads no shard file."""
    vaults = (each for each in vaults_in(storage) if vault in {None, each})
    return {each: each.backups() for each in (Repository(storage, name) for name in vaults)}


def are_rivals(one: BackupSummary, other: BackupSummary) -> bool:
    """Whether the summaries and times of two backups show that they are not from one history."""
    older, newer = sorted((one, other), key=lambda each: each.id)
    # No file says when a backup ended, but it cannot have run for longer than it takes to stall.
    is_later = newer.barrier and has_stalled(older.id, older.size, newer.not_before)
    if is_later and newer.epoch == older.epoch:
        return not continues(newer, older)
    return contradict(newer, older)


def history_breaks(backups: list[VaultBackup]) -> dict[str, str]:
    """Find the whole backups that are not from the same history as the backup before them.

    The result maps the id of each such backup to the id of the backup before it.
    """
    whole = (each.manifest.summary for each in backups if each.manifest)
    return {newer.id: older.id for newer, older in pairwise(whole) if are_rivals(newer, older)}


def verify_backups(found: Inventory, progress: Progress) -> None:
    """Read every whole backup, and mark it as damaged in `found` if one of its hashes is wrong."""
    for repository, backups in found.items():
        for place, backup in enumerate(backups):
            try:
                if backup.manifest is not None:
                    repository.verify(backup.manifest, progress)
            except BackupDamagedError as error:
                backups[place] = VaultBackup(backup.id, BackupState.DAMAGED, problem=str(error))


def check_backups(
    found: Inventory, now: float, max_age_h: float | None, *, refuse_damage: bool
) -> None:
    """Fail if a vault has no whole backup, or none from the last `max_age_h` hours.

    With `refuse_damage`, also fail if any backup is damaged.
    """
    for repository, backups in found.items():
        damaged = [each.problem for each in backups if each.state is BackupState.DAMAGED]
        if refuse_damage and damaged:
            raise DegradedError(f"{damaged[0]}: check the storage, and make a new backup")
        if not any(each.manifest for each in backups):
            raise NotFoundError(f"vault {repository.cluster_id} has no whole backup: {MAKE_ONE}")
        if max_age_h is not None:
            _require_recent(repository, age_among(backups, now), max_age_h)


def _require_recent(repository: Repository, age_s: float | None, max_age_h: float) -> None:
    if age_s is None or age_s > max_age_h * 3600:
        newest = (
            "those of --node do not count" if age_s is None else f"the newest: {duration(age_s)}"
        )
        raise DegradedError(
            f"vault {repository.cluster_id} has no backup of the last {max_age_h:g} h ({newest}):"
            f" look at the log of the backup service, or {MAKE_ONE}"
        )
