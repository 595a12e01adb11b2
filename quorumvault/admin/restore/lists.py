"""Chooses the lists of endings for a restore (docs/spec/restore.md, Restoring again).

A restore inherits no decision from an earlier one: its lists follow from the storage and from its
own options. But the lists of a restored vault repeat every ending that its restore applied, and
they are sealed, so the repeated endings cannot be told from new ones. If this restore would not
apply those endings itself, it refuses such lists until the operator leaves them out.
"""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.membership.cluster_file import MAX_FILE_BYTES, ClusterFileError, parse
from cluster.vault_backup.document import node_of, time_of
from cluster.vault_backup.ended_list import WITNESSES
from quorumvault.admin.errors import ConflictError
from quorumvault.admin.restore.trust import outdated
from quorumvault.backup.errors import Damaged, NotThere

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.membership.restore_point import Restore
    from cluster.vault_backup.ended_list import EndedList
    from quorumvault.admin.restore.restore_set import RestoreSet
    from quorumvault.admin.restore.trust import Trust
    from quorumvault.admin.vault_backup.repository import Repository


@dataclass(frozen=True, slots=True)
class Revival:
    """The endings that the operator wants undone. By default there are none.

    Attributes:
        moved: keys that moved to a new vault after the backup come back.
        cutoff: the lists that were stored from this Unix time on are left out.

    """

    moved: bool = False
    cutoff: float | None = None

    def leaves_out(self, document_id: str) -> bool:
        """Whether the backup or list with this id is too late to be used."""
        return self.cutoff is not None and time_of(document_id) >= self.cutoff


@dataclass(frozen=True, slots=True)
class ChosenLists:
    """The lists that a restore applies, and those that only its cutoff keeps it from applying."""

    applied: Sequence[EndedList]
    left_out: Sequence[EndedList]
    warnings: Sequence[str]


def choose_lists(
    repository: Repository, trust: Trust, backups: RestoreSet, revival: Revival
) -> ChosenLists:
    """Return the trusted lists that may name locks and deletions from after the backups."""
    cluster, first_life = backups.cluster, backups.source(0).summary.epoch
    found, problems = repository.ended_after(backups.indices, trust.without)
    trusted = _trusted(repository, cluster, trust, found, problems)
    later = {each.summary.epoch for each in trusted} - {first_life}
    restores = {epoch: earlier_restore(repository, cluster, epoch) for epoch in later}
    # Ignore lists from a life that was restored from other backups than the chosen ones. Their
    # endings could destroy registrations that are valid in the chosen backups.
    lives = {
        epoch: each for epoch, each in restores.items() if each and each.files == backups.files
    }
    applied: list[EndedList] = []
    left_out: list[EndedList] = []
    for each in trusted:
        name, epoch = each.summary.id, each.summary.epoch
        if epoch == first_life or epoch in lives:
            (left_out if revival.leaves_out(name) else applied).append(each)
        elif epoch > first_life and restores[epoch] is None:
            missing = repository.restore_name(epoch)
            problems.append(f"list {name} was made after a restore whose {missing} cannot be read")
        else:
            problems.append(f"list {name} was made after a restore from another backup")
    _check_nothing_inherited(cluster, applied, lives, trust.without, revival)
    warnings = [f"{each}; it is not used" for each in problems]
    warnings += _surprises(repository, cluster, applied, left_out, revival)
    return ChosenLists(applied, left_out, warnings)


def earlier_restore(repository: Repository, cluster: ClusterFile, epoch: int) -> Restore | None:
    """Return the restore that began an epoch, if the cluster file or the storage describes it."""
    if epoch != cluster.epoch:
        try:
            cluster = parse(repository.storage.get(repository.restore_name(epoch), MAX_FILE_BYTES))
        except (NotThere, Damaged, ClusterFileError):
            return None
    return cluster.restore if cluster.restore and cluster.epoch == epoch else None


def _trusted(
    repository: Repository,
    cluster: ClusterFile,
    trust: Trust,
    found: Sequence[EndedList],
    problems: list[str],
) -> list[EndedList]:
    """Return the lists that members of the vault have signed, oldest first."""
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


def _check_nothing_inherited(
    cluster: ClusterFile,
    applied: Sequence[EndedList],
    lives: Mapping[int, Restore],
    without: Collection[int],
    revival: Revival,
) -> None:
    """Refuse a list that may repeat an ending which this restore's options reject.

    The cutoff needs no check: if it leaves out a list that an earlier restore applied, it also
    leaves out the lists that were stored after that restore.
    """
    empty = {each.summary.id for each in applied if not each.summary.entries}
    for summary in (each.summary for each in applied):
        if not summary.entries or (earlier := lives.get(summary.epoch)) is None:
            continue
        authors = {node_of(pin.name) for pin in earlier.ended if pin.name not in empty}
        distrusted = {each.seat for each in cluster.all_nodes() if each.id in authors & {*without}}
        if revival.moved and not earlier.moved_keys and authors:
            decision = "left moved keys deleted"
        elif len(distrusted) >= WITNESSES:  # one seat alone cannot have caused an ending
            decision = "believed the nodes that --without names"
        else:
            continue
        stored = dt.datetime.fromtimestamp(time_of(summary.id), dt.UTC)
        raise ConflictError(
            f"restore {earlier.epoch} {decision}, and the lists of the restored vault repeat that, "
            f"so nothing was changed: leave them out with --ended-until {stored:%Y-%m-%dT%H:%M:%SZ}"
            ", which also undoes the locks and deletions since that restore"
        )


def _surprises(
    repository: Repository,
    cluster: ClusterFile,
    applied: Sequence[EndedList],
    left_out: Sequence[EndedList],
    revival: Revival,
) -> list[str]:
    """Warn of lists that are applied although the operator may expect otherwise."""
    names, last, warnings = {each.summary.id for each in applied}, cluster.restore, []
    if revival.cutoff is not None and not left_out:
        warnings.append("--ended-until leaves nothing out, because no usable list is that late")
    if last and names.intersection(pin.name for pin in last.left_out or ()):
        warnings.append(
            f"this restore applies lists that restore {last.epoch} left out with --ended-until, "
            "so their accounts are locked or deleted again"
        )
    if revival.cutoff is None and (copies := names.difference(repository.ended_ids())):
        warnings.append(
            f"lists such as {max(copies)} are gone from ended/, but their copies in pinned/ are "
            "applied: to leave lists out, use --ended-until"
        )
    return warnings
