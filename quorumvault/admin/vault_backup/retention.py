"""Removes old backups and lists from the storage (docs/spec/vault-backup.md, Removal).

A faulty or compromised node must not be able to displace good backups. So backups are ordered by
their ids, which no node chooses. A node can still lie about its log indices, so a backup is removed
only when newer backups from two nodes have reached at least the same log index in every shard.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cluster.transport.certificates import CLOCK_SKEW
from cluster.vault_backup.document import BackupDamagedError, BackupFormatError, node_of, time_of
from cluster.vault_backup.ended_list import AGREEING_SEATS
from cluster.vault_backup.manifest import reaches
from quorumvault.admin.vault_backup.repository import BackupState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault.admin.vault_backup.repository import Repository, VaultBackup

GRACE_S: Final = 4 * 3600
SLOWEST_BYTES_PER_S: Final = 64 * 1024
"""A backup that is GRACE_S behind this rate has stalled. With a rate of 0, a faulty node could hold
up all backups by sending a byte now and then."""


@dataclass(slots=True)
class Pruned:
    """The ids of the removed backups, and the reason for each old backup that had to stay."""

    removed: list[str] = field(default_factory=list)
    spared: dict[str, str] = field(default_factory=dict)


def has_stalled(backup_id: str, stored_bytes: int, now: float) -> bool:
    """Whether an unfinished backup is so late that its command gives it up."""
    return now - time_of(backup_id) > GRACE_S + stored_bytes / SLOWEST_BYTES_PER_S


def remove_leftovers(repository: Repository, backups: Sequence[VaultBackup], now: float) -> None:
    """Remove the unfinished backups that killed commands have left behind.

    Once a later backup is whole, an unfinished one gets no more time for its size.
    """
    newest = next((each.id for each in backups if each.state is BackupState.WHOLE), "")
    for backup in backups:
        stored = backup.stored_bytes if backup.id > newest else 0
        abandoned = backup.state is BackupState.UNFINISHED and has_stalled(backup.id, stored, now)
        if abandoned and not repository.is_pinned(backup.id):
            repository.remove_backup(backup.id)


def prune(repository: Repository, keep: int | None) -> Pruned:
    """Keep the newest `keep` whole backups (None: all), and the lists that any of them needs."""
    if keep is None:
        return Pruned()
    backups = [
        each
        for each in repository.backups()
        if each.state in {BackupState.WHOLE, BackupState.DAMAGED}
    ]
    needed = min(AGREEING_SEATS, len({node_of(each.id) for each in backups}))
    kept: list[BackupSummary] = []
    pruned = Pruned()
    for backup in backups:
        if len(kept) >= keep:
            if repository.is_pinned(backup.id):
                pruned.spared[backup.id] = "a restore has pinned it"
            elif len(_nodes_that_reach(backup, kept)) < needed:
                nodes = "two nodes" if needed > 1 else "its node"
                pruned.spared[backup.id] = (
                    f"newer backups of {nodes} have not caught up with it in every shard"
                )
            else:
                repository.remove_backup(backup.id)
                pruned.removed.append(backup.id)
                continue
        if backup.manifest is not None:
            kept.append(backup.manifest.summary)
    # Lists are not kept for a backup that stays only because it is pinned. Otherwise no later list
    # could ever be removed. The restore that pinned the backup has copied the lists that it needs.
    needing = kept[:keep] + [each for each in kept[keep:] if not repository.is_pinned(each.id)]
    if needing:
        _prune_lists(repository, needing)
    repository.storage.sync()
    return pruned


def _nodes_that_reach(backup: VaultBackup, newer: Sequence[BackupSummary]) -> set[int]:
    return {
        each.node
        for each in newer
        if backup.manifest is None or reaches(each.indices, backup.manifest.summary.indices)
    }


def _prune_lists(repository: Repository, backups: Sequence[BackupSummary]) -> None:
    oldest = min(each.id for each in backups)
    for list_id in repository.ended_ids():
        if list_id < oldest and not _is_needed(repository, list_id, backups):
            repository.storage.delete([repository.ended_name(list_id)])


def _is_needed(repository: Repository, list_id: str, backups: Sequence[BackupSummary]) -> bool:
    try:
        through = repository.ended_list(list_id).summary.through
    except BackupDamagedError as error:
        return isinstance(error, BackupFormatError)
    # If a quorum confirmed a backup well after the list was stored, the backup has every ending in
    # the list. That holds even if a lying node gave the list too high an index.
    later = time_of(list_id) + CLOCK_SKEW.total_seconds()
    return not all(
        reaches(each.indices, through) or (each.barrier and time_of(each.id) > later)
        for each in backups
    )
