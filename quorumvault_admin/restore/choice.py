"""Chooses the backups for a restore, and then their lists of endings. It needs no key.

If the most advanced backup is damaged, an older one is used only if the operator names it. Falling
back silently would lose keys that a second copy of the storage may still have.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.levels import HIGHEST_LEVEL, unknown_level
from cluster.limits import MAX_SNAPSHOT_BYTES
from cluster.state_machine.restore import filling_bytes
from cluster.vault_backup.document import BackupDamagedError, node_of, time_of
from cluster.vault_backup.manifest import reaches
from quorumvault.storage.progress import SILENT
from quorumvault_admin.errors import (
    AdminError,
    DegradedError,
    NotFoundError,
    UnreachableError,
)
from quorumvault_admin.restore.inherited import OptionChecks
from quorumvault_admin.restore.known_until import known_until
from quorumvault_admin.restore.lists import Revival, choose_lists
from quorumvault_admin.restore.restore_set import RestoreSet, latest_life
from quorumvault_admin.restore.rivals import find_rivals, without_rival_lists
from quorumvault_admin.restore.trust import contradicted, outdated
from quorumvault_admin.vault_backup.repository import BackupState, vaults_in
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.vault_backup.ended_list import EndedList
    from cluster.vault_backup.manifest import Manifest
    from quorumvault.storage.progress import Progress
    from quorumvault_admin.restore.history import RestoreHistory
    from quorumvault_admin.restore.trust import Trust
    from quorumvault_admin.vault_backup.repository import Repository


@dataclass(frozen=True, slots=True)
class Choice:
    """The backups and the lists of endings that a restore reads.

    `ended_until` is the Unix time until which these files have every lock and deletion, or None if
    that is unknown. `left_out` has the lists of endings that --ended-until excludes.
    """

    backups: RestoreSet
    lists: Sequence[EndedList]
    ended_until: int | None
    warnings: Sequence[str] = ()
    left_out: Sequence[EndedList] = ()


def choose(
    history: RestoreHistory,
    cluster: ClusterFile,
    trust: Trust,
    wanted: Sequence[str],
    revival: Revival,
    *,
    progress: Progress = SILENT,
) -> Choice:
    """Choose and verify the backups and the lists of endings for a restore.

    The backups with the highest log indices are chosen. If `wanted` has any backup ids, only those
    backups are candidates.
    """
    repository = history.repository
    whole, faulty, warnings = _survey(repository, cluster, trust, wanted)
    if not whole:
        raise _nothing_whole(repository, [*faulty.values(), *warnings], trust)
    for backup_id in wanted:
        if backup_id in faulty:
            raise _damaged(faulty[backup_id], whole)
    best = latest_life(cluster, [each for each in whole if not wanted or each.summary.id in wanted])
    sources, indices = best.sources, best.indices

    # A faulty backup that is newer than a chosen one may have keys that the chosen ones lack.
    for backup_id, problem in faulty.items():
        if not wanted and time_of(backup_id) >= min(each.summary.not_before for each in sources):
            raise _damaged(problem, whole)
    for each in whole:
        _check_not_outdated(repository, cluster, each)
    rivals = find_rivals(sources, whole, wanted)
    # Older rivals stay in the comparison below, because a forged backup has them too.
    oldest = min(each.summary.id for each in sources)
    whole = [each for each in whole if each.summary not in rivals or each.summary.id < oldest]
    checks = OptionChecks(history, trust, revival, whole)
    doubts = checks.check_backups(best, named=bool(wanted))
    if rivals:
        rival = rivals[0].id
        doubts.append(f"backup {rival} is from another history than --backup, or one is forged")

    # To detect forgery, the chosen backups are later compared with other backups. Only those from
    # the same life that are not ahead of the chosen ones are suitable for that.
    reached = [each for each in whole if reaches(indices, each.summary.indices)]
    if ahead := [each.summary.id for each in whole if each not in reached]:
        warnings.append(f"backup {ahead[0]} has later changes than --backup")
    warnings += faulty.values()
    usable = [each for each in reached if each.summary.epoch == sources[0].summary.epoch]
    # Put the chosen backups first, because `RestoreSet` takes the first of equally advanced ones.
    usable.sort(key=lambda each: each not in sources)

    backups = _verified(repository, usable, best, warnings, progress)
    lists = without_rival_lists(choose_lists(history, trust, backups, revival), sources, rivals)
    checks.check_lists(backups, lists)
    warnings = [f"{each}; it is not used" for each in warnings]
    warnings += [*lists.warnings, *_size_warnings(backups), *doubts]
    until = known_until(backups, lists.applied, usable)
    return Choice(backups, lists.applied, until, warnings, lists.left_out)


def _size_warnings(backups: RestoreSet) -> list[str]:
    """Warn if a shard may become too large for a snapshot.

    A restore makes every record larger, because it marks some of the record's guesses as used.
    """
    filling = filling_bytes(backups.cluster.limit)
    files = (each.summary.shards[shard] for shard, each in enumerate(backups.sources))
    grown, shard = max((each.size + each.records * filling, each.shard) for each in files)
    warning = (
        f"shard {shard} may grow to {size(grown)} in a restore, but snapshots and backups are "
        f"limited to {size(MAX_SNAPSHOT_BYTES)}: move to a vault with more shards "
        "(docs/operate/new-vault.md)"
    )
    return [warning] if grown > MAX_SNAPSHOT_BYTES else []


def require_storage(repository: Repository) -> None:
    """Fail if the storage folder is missing, which suggests an unmounted disk."""
    folder = repository.storage.folder
    if folder is not None and not folder.is_dir():
        raise UnreachableError(
            f"--from {folder}: there is no such folder; mount its disk, or correct the path"
        )


def _survey(
    repository: Repository, cluster: ClusterFile, trust: Trust, wanted: Sequence[str]
) -> tuple[list[Manifest], dict[str, str], list[str]]:
    """Sort the stored backups into usable, faulty and unfinished ones.

    Return the manifests of the usable backups, an error text for each faulty backup by its id, and
    a warning for each unfinished backup.
    """
    require_storage(repository)
    stored = [each for each in repository.backups() if node_of(each.id) not in trust.without]
    if missing := set(wanted).difference(each.id for each in stored):
        raise NotFoundError(
            f"--backup {min(missing)!r}: {repository.storage.safe_url} has no such backup"
            f"{' of the other nodes' if trust.without else ''}; 'quorumvault cluster backups' "
            "lists their ids"
        )
    whole, faulty, unfinished = [], {}, []
    for each in stored:
        if each.state is BackupState.UNFINISHED and each.id not in wanted:
            unfinished.append(each.problem)
        elif each.manifest is None:
            faulty[each.id] = each.problem
        elif objection := trust.objection(each.manifest):
            faulty[each.id] = f"backup {objection}"
        elif len(each.manifest.summary.shards) != cluster.shards:
            faulty[each.id] = f"backup {each.id} has another number of shards than cluster.json"
        else:
            whole.append(each.manifest)
    return whole, faulty, unfinished


def _verified(
    repository: Repository,
    backups: list[Manifest],
    best: RestoreSet,
    warnings: list[str],
    progress: Progress,
) -> RestoreSet:
    """Read each backup that will be loaded or compared, and check its hashes.

    Damage in a backup that will be loaded is an error. If the backup was only meant for the
    comparison, the next best one takes its place.
    """
    good: list[Manifest] = []
    while True:
        needed = RestoreSet(best.cluster, tuple(backups)).needed()
        manifest = next((each for each in needed.backups if each not in good), None)
        if manifest is None:
            return needed
        try:
            repository.verify(manifest, progress)
            good.append(manifest)
        except BackupDamagedError as error:
            backups = [each for each in backups if each is not manifest]
            if manifest in best.sources:
                raise _damaged(str(error), backups) from error
            warnings.append(str(error))


def _check_not_outdated(repository: Repository, cluster: ClusterFile, manifest: Manifest) -> None:
    """Fail if a backup shows that this release or the cluster file is older than the vault."""
    summary = manifest.summary
    if summary.level > HIGHEST_LEVEL:
        raise contradicted(f"backup {summary.id}: {unknown_level(summary.level)}", summary)
    if (summary.epoch, summary.revision) > (cluster.epoch, cluster.revision):
        since = "the vault was restored" if summary.epoch > cluster.epoch else "a node was replaced"
        raise outdated(summary, since, repository.cluster_file_name(summary.id))


def _damaged(problem: str, whole: Sequence[Manifest]) -> AdminError:
    step = "use another copy of the storage"
    if not whole:
        return NotFoundError(f"{problem}, and there is no other whole backup: {step}")
    return DegradedError(
        f"{problem}: {step}, or go on without it with --backup {whole[0].summary.id}"
    )


def _nothing_whole(repository: Repository, problems: Sequence[str], trust: Trust) -> AdminError:
    if problems:
        return _damaged(problems[0], [])
    storage = repository.storage
    others = [each for each in vaults_in(storage) if each != repository.cluster_id]
    step = (
        "name fewer nodes with --without" if trust.without else "give the URL of 'cluster backup'"
    )
    return NotFoundError(
        f"{storage.safe_url} has no usable backup of vault {repository.cluster_id}"
        f"{f', but a folder of vault {others[0]}' if others else ''}: {step}"
    )
