"""Removes old backups and lists of endings (docs/spec/vault-backup.md, Removal).

A faulty or compromised node must not be able to displace good backups. So backups are ordered by
the earliest time at which they can have begun (`not_before`), which no node can make later. A node
can still lie about its log indices, so a backup is removed only when newer backups from two nodes
have reached at least the same log index in every shard, and the vault continues its history.

A storage may refuse to delete young files. That never stops a backup, so it is only a warning.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeVar

from cluster.state_machine.restore import AGREEING_SEATS
from cluster.transport.certificates import CLOCK_SKEW
from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import BackupDamagedError, BackupFormatError, node_of, time_of
from cluster.vault_backup.manifest import reaches
from quorumvault.storage.errors import StorageDenied, StorageError, StorageUnreachable
from quorumvault_admin.errors import AdminError, DegradedError
from quorumvault_admin.vault_backup.histories import GUIDE, continues, contradict
from quorumvault_admin.vault_backup.repository import BackupState

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault_admin.vault_backup.repository import Repository, VaultBackup

T = TypeVar("T")

GRACE_S: Final = 4 * 3600
SLOWEST_BYTES_PER_S: Final = 64 * 1024
"""The lowest acceptable transfer rate. A backup has stalled if it takes GRACE_S longer than it
would at this rate. Without a minimum, a faulty node could hold up all backups by sending a byte now
and then."""
MAX_FAILURES: Final = 3
"""Files are removed oldest first. After this many failures, the younger ones are not tried."""
OTHER_HISTORY: Final = f"it is from another history of the vault, or forged ({GUIDE})"
OBJECTIONS: Final = {
    Relation.CONTRADICTS: OTHER_HISTORY,
    Relation.BEHIND: "too few nodes confirm that the vault continues it",
}


@dataclass(slots=True)
class Pruned:
    """The ids of the removed backups, and the reason for each old backup that had to stay."""

    removed: list[str] = field(default_factory=list)
    spared: dict[str, str] = field(default_factory=dict)
    failures: list[AdminError] = field(default_factory=list)


def removal_failed(error: StorageError) -> AdminError:
    """Return the warning that outdated files could not be removed.

    If the storage denied the removal, the text names no file, so that the service logs it only
    once.
    """
    if isinstance(error, StorageDenied):
        return DegradedError(
            "the storage refuses to remove outdated files, so they stay until a later run: this is"
            " expected if the bucket is locked; otherwise allow the credentials to delete"
        )
    return DegradedError(f"outdated files stay until a later run: {error}")


def has_stalled(backup_id: str, stored_bytes: int, now: float) -> bool:
    """Whether an unfinished backup has passed its deadline, which grows with the bytes stored."""
    return now - time_of(backup_id) > GRACE_S + stored_bytes / SLOWEST_BYTES_PER_S


def _is_in_future(document_id: str, now: float) -> bool:
    """Whether the time in the id of a backup or list is in the future, beyond the clock skew."""
    return time_of(document_id) > now + CLOCK_SKEW.total_seconds()


def remove_leftovers(repository: Repository, backups: Sequence[VaultBackup], now: float) -> None:
    """Remove the unfinished backups that killed commands have left behind.

    An unfinished backup normally gets more time the larger it is. It loses that extra time once a
    later backup is whole.
    """
    newest = next((each.id for each in backups if each.state is BackupState.WHOLE), "")
    for backup in backups:
        stored = backup.stored_bytes if backup.id > newest else 0
        abandoned = has_stalled(backup.id, stored, now) or _is_in_future(backup.id, now)
        if (
            backup.state is BackupState.UNFINISHED
            and abandoned
            and not repository.is_pinned(backup.id)
        ):
            with suppress(StorageError):  # The next run tries again.
                repository.remove_backup(backup.id)


def prune(
    repository: Repository,
    keep: int | None,
    verdict: Callable[[BackupSummary], Relation],
    now: float,
) -> Pruned:
    """Remove all but the newest `keep` whole backups, and the lists of endings no longer needed.

    If `keep` is None, nothing is removed. `verdict` says whether the running vault continues the
    history of a backup.
    """
    pruned = Pruned()
    if keep is None:
        return pruned
    # Read them again: a backup that was lost during this run must not count as kept.
    backups = [
        each
        for each in repository.backups()
        if each.state in {BackupState.WHOLE, BackupState.DAMAGED}
    ]
    # A damaged backup has no other date than its id. If that is in the future, it counts as oldest.
    backups.sort(key=lambda each: not each.manifest and _is_in_future(each.id, now))
    pinned = repository.pinned(backups)
    outdated, pruned.spared = _outdated(backups, keep, pinned)

    def remove(backup: VaultBackup) -> None:
        if backup.manifest and (objection := _veto(backup.manifest.summary, verdict)):
            pruned.spared[backup.id] = objection
        else:
            repository.remove_backup(backup.id)
            pruned.removed.insert(0, backup.id)

    pruned.failures += _remove_each(outdated, remove)
    kept = _summaries(each for each in backups if each.id not in pruned.removed)
    # Lists are not kept for a backup that stays only because it is pinned. Otherwise no later list
    # could ever be removed. The restore that pinned the backup has copied the lists that it needs.
    if needing := kept[:keep] + [each for each in kept[keep:] if each.id not in pinned]:
        pruned.failures += _prune_lists(repository, needing, now)
    repository.storage.sync()
    return pruned


def _outdated(
    backups: Sequence[VaultBackup], keep: int, pinned: Collection[str]
) -> tuple[list[VaultBackup], dict[str, str]]:
    """Return the backups that newer ones supersede, and why the others beyond `keep` must stay."""
    needed = min(AGREEING_SEATS, len({node_of(each.id) for each in backups}))
    restored = _summaries(each for each in backups if each.id in pinned)
    kept: list[BackupSummary] = []
    outdated, spared = [], {}
    for backup in backups:
        if len(kept) >= keep:
            if backup.id in pinned:
                spared[backup.id] = "a restore has pinned it"
            elif objection := _objection(backup, kept, restored, needed):
                spared[backup.id] = objection
            else:
                outdated.append(backup)
                continue
        kept += _summaries([backup])
    return outdated, spared


def _objection(
    backup: VaultBackup,
    newer: Sequence[BackupSummary],
    restored: Sequence[BackupSummary],
    needed: int,
) -> str:
    own = backup.manifest.summary if backup.manifest else None
    superseded = len({each.node for each in newer if not own or continues(each, own)}) >= needed
    # A restored vault supersedes only the history from which it was restored.
    if own and any(contradict(own, each) for each in (restored if superseded else newer)):
        return OTHER_HISTORY
    nodes = "two nodes" if needed > 1 else "its node"
    return (
        "" if superseded else f"newer backups of {nodes} have not caught up with it in every shard"
    )


def _veto(backup: BackupSummary, verdict: Callable[[BackupSummary], Relation]) -> str:
    try:
        return OBJECTIONS.get(verdict(backup), "")
    except StorageUnreachable:
        raise
    except StorageError as error:
        return f"it cannot be read to check its history ({error}), so only you can delete it"


def _summaries(backups: Iterable[VaultBackup]) -> list[BackupSummary]:
    return [each.manifest.summary for each in backups if each.manifest]


def _remove_each(newest_first: Sequence[T], remove: Callable[[T], None]) -> list[AdminError]:
    failures: list[AdminError] = []
    for each in reversed(newest_first):
        try:
            remove(each)
        except StorageError as error:
            failures.append(removal_failed(error))
            if len(failures) == MAX_FAILURES:
                break
    return failures


def _prune_lists(
    repository: Repository, backups: Sequence[BackupSummary], now: float
) -> list[AdminError]:
    def remove(list_id: str) -> None:
        if not _is_needed(repository, list_id, backups):
            repository.storage.delete([repository.ended_name(list_id)])

    oldest = min(each.id for each in backups)
    old = [each for each in repository.ended_ids() if each < oldest or _is_in_future(each, now)]
    return _remove_each(old, remove)


def _is_needed(repository: Repository, list_id: str, backups: Sequence[BackupSummary]) -> bool:
    try:
        through = repository.ended_list(list_id).summary.through
    except BackupDamagedError as error:
        return isinstance(error, BackupFormatError)
    # If a quorum confirmed a backup well after the list was stored, the backup has every ending in
    # the list. That holds even if a lying node gave the list too high an index.
    later = time_of(list_id) + CLOCK_SKEW.total_seconds()
    return not all(
        reaches(each.indices, through) or (each.barrier and each.not_before > later)
        for each in backups
    )
