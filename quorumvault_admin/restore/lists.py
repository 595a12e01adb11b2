"""Chooses the lists of endings for a restore (docs/spec/restore.md, Restoring again).

The choice depends only on the storage and on the options of this restore, not on what an earlier
restore decided. The restore warns if it may undo a lock or deletion that the operator did not ask
to undo (I3).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec import UNSET
from msgspec.structs import replace

from cluster.vault_backup.document import node_of, time_of
from quorumvault_admin.restore.history import before_name
from quorumvault_admin.restore.restore_set import backup_options
from quorumvault_admin.restore.trust import outdated

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.membership.restore_point import Restore
    from cluster.vault_backup.ended_list import EndedList
    from quorumvault_admin.restore.history import RestoreHistory
    from quorumvault_admin.restore.restore_set import RestoreSet
    from quorumvault_admin.restore.trust import Trust
    from quorumvault_admin.vault_backup.repository import Repository


@dataclass(frozen=True, slots=True)
class Revival:
    """The locks and deletions that the operator wants undone. By default there are none.

    Attributes:
        moved: keys that moved to a new vault after the backup come back.
        cutoff: the lists of endings that were stored from this Unix time on are left out.

    """

    moved: bool = False
    cutoff: float | None = None

    def leaves_out(self, document_id: str) -> bool:
        """Whether the backup or list with this id dates from the cutoff or after it."""
        return self.cutoff is not None and time_of(document_id) >= self.cutoff


@dataclass(frozen=True, slots=True)
class ChosenLists:
    """The lists of endings that a restore applies, and those that --ended-until leaves out.

    The vault may have been restored from the same backups before, and have written more lists
    afterwards. `lives` has each such earlier restore, by its epoch.
    """

    applied: Sequence[EndedList]
    left_out: Sequence[EndedList]
    lives: Mapping[int, Restore]
    warnings: Sequence[str]


def choose_lists(
    history: RestoreHistory, trust: Trust, backups: RestoreSet, revival: Revival
) -> ChosenLists:
    """Choose the lists of endings to apply on top of `backups`.

    A list is a candidate if a trusted node signed it, and if it may contain locks and deletions
    that happened after the backups were made.
    """
    repository = history.repository
    found, problems = repository.ended_after(backups.indices, trust.without)
    trusted = _trusted(repository, backups.cluster, trust, found, problems)
    warnings = [f"{each}; it is not used" for each in problems]
    lives = {}
    for epoch in sorted({each.summary.epoch for each in trusted} - {backups.epoch}):
        restore = history.restore_of(epoch) or _presumed(history, backups, epoch, trusted)
        # Ignore lists from a life that was restored from other backups than the chosen ones. Their
        # endings could destroy registrations that are valid in the chosen backups.
        if restore and restore.files == backups.files:
            lives[epoch] = restore
        else:
            warnings.append(_undone(repository, epoch, restore))
    usable = [each for each in trusted if each.summary.epoch in {backups.epoch, *lives}]
    applied = [each for each in usable if not revival.leaves_out(each.summary.id)]
    left_out = [each for each in usable if revival.leaves_out(each.summary.id)]
    warnings += _lost_files(history, backups.epoch, found, trust.without)
    warnings += _surprises(history, applied, left_out, revival)
    return ChosenLists(applied, left_out, lives, warnings)


def _presumed(
    history: RestoreHistory, backups: RestoreSet, epoch: int, lists: Sequence[EndedList]
) -> Restore | None:
    """Reconstruct the missing description of the restore that began `epoch`, or return None.

    Suppose that a later restore began from `backups`, and used lists of endings that were written
    in `epoch`. Then the restore of `epoch` must have begun from `backups` too. In any other case,
    the result is None. The options of the missing restore are unknown, so the result assumes that
    keys which had moved to a new vault stayed deleted.
    """
    names = {each.summary.id for each in lists if each.summary.epoch == epoch}
    for later in history.restores:
        if later.files == backups.files and names & _pinned_names(later):
            return replace(later, epoch=epoch, moved_keys=UNSET)
    return None


def _pinned_names(restore: Restore) -> set[str]:
    return {pin.name for pin in (*restore.ended, *(restore.left_out or ()))}


def _undone(repository: Repository, epoch: int, restore: Restore | None) -> str:
    """Return the warning that the restore undoes the locks and deletions made in `epoch`."""
    what = f"the locks and deletions in the lists of restore {epoch} are undone"
    if restore:
        options = backup_options(restore.files)
        return f"{what}, because it began from another backup: to keep them, use {options}"
    return (
        f"{what}, because no file says from which backup it began: to keep them, put back the "
        f"directory's cluster.before-*.json, or the storage's {repository.restore_name(epoch)}"
    )


def _trusted(
    repository: Repository,
    cluster: ClusterFile,
    trust: Trust,
    found: Sequence[EndedList],
    problems: list[str],
) -> list[EndedList]:
    """Return the lists of endings that members of the vault have signed, oldest first.

    For each list that `trust` rejects, the reason is appended to `problems`.
    """
    # Drop the lists of nodes that the cluster file does not know. Such a list is ignored now, but a
    # replacement node may get that id later. A founder that is loaded after that would count the
    # list, and end up with another state than the other founders.
    known, lists = {each.id for each in cluster.all_nodes()}, []
    for each in found:
        if objection := trust.objection(each):
            problems.append(f"list {objection}")
        elif each.summary.epoch > cluster.epoch:
            copy = repository.restore_name(each.summary.epoch)
            raise outdated(each.summary, "the vault was restored", copy)
        elif each.summary.node in known:
            lists.append(each)
    return sorted(lists, key=lambda each: each.summary.id)


def _lost_files(
    history: RestoreHistory, since: int, found: Sequence[EndedList], without: Collection[int]
) -> Iterator[str]:
    """Yield warnings about missing files of the restores that came after the epoch `since`.

    These files are the cluster files that those restores replaced, and the lists of endings that
    they used.
    """
    for epoch in history.gaps:
        if epoch > since:
            yield (
                f"{before_name(epoch)} is missing or damaged, so only the storage tells which "
                f"restores came before restore {epoch}, and their locks and deletions may be "
                "undone: put the file back from a spare copy of the directory"
            )
    repository, seen = history.repository, {each.summary.id for each in found}
    for restore in reversed([each for each in history.restores if each.epoch > since]):
        names = _pinned_names(restore) - seen
        seen |= names
        trusted = (name for name in names if node_of(name) not in without)
        if lost := [name for name in trusted if not repository.has_list(name)]:
            yield (
                f"this storage lacks lists that restore {restore.epoch} used, such as {max(lost)}, "
                "so their locks and deletions may be undone: copy the folder pinned/ from the "
                "storage of that restore"
            )


def _surprises(
    history: RestoreHistory,
    applied: Sequence[EndedList],
    left_out: Sequence[EndedList],
    revival: Revival,
) -> list[str]:
    """Warn if the choice of lists of locks and deletions may not be what the operator expects."""
    names, warnings = {each.summary.id for each in applied}, []
    if revival.cutoff is not None and not left_out:
        warnings.append("--ended-until leaves nothing out, because no usable list is that late")
    for earlier in history.restores:
        if names.intersection(pin.name for pin in earlier.left_out or ()):
            warnings.append(
                f"this restore applies lists that restore {earlier.epoch} left out with "
                "--ended-until, so their accounts are locked or deleted again"
            )
            break
    if revival.cutoff is None and (copies := names.difference(history.repository.ended_ids())):
        warnings.append(
            f"lists such as {max(copies)} are gone from ended/, but their copies in pinned/ are "
            "applied: to leave lists out, use --ended-until"
        )
    return warnings
