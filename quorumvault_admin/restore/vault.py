"""The operator's stage of a restore: choose the backups, and prepare the restored vault's files."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.membership.cluster_file import encode, save
from cluster.vault_backup.document import BackupDamagedError
from quorumvault.storage.progress import SILENT
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.clock import ClockCheck
from quorumvault_admin.directory import FILE_ERRORS, exclusive, load, save_directory
from quorumvault_admin.errors import DegradedError, translating
from quorumvault_admin.restore import next_life, old_life
from quorumvault_admin.restore.choice import Choice, choose
from quorumvault_admin.restore.history import RestoreHistory, before_name
from quorumvault_admin.restore.lists import Revival
from quorumvault_admin.restore.trust import Trust
from quorumvault_admin.vault_backup.repository import Repository

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault.storage.client import Storage
    from quorumvault.storage.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """The operator's decisions about a restore.

    Attributes:
        backups: the ids of the backups to use; if empty, the most advanced ones are used.
        without: nodes that are not trusted. Nothing from their seats is used.
        hosts: texts of the form SEAT=HOST, each of which moves a seat to another host.
        again: begin a new life, even if the directory has a restore from the same backups.
        with_moved: keys that moved to a new vault after the backup come back.
        ended_until: the lists of endings that were stored from this Unix time on are left out.
        authority_key: the CA's key, if it is not in the directory.
        trust_clock: issue the certificates even if this machine's clock seems wrong.

    """

    backups: Sequence[str] = ()
    without: Sequence[int] = ()
    hosts: Sequence[str] = ()
    again: bool = False
    with_moved: bool = False
    ended_until: float | None = None
    authority_key: Path | None = None
    trust_clock: bool = False


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The cluster file before and after a restore, its backups, and the old nodes that answer."""

    before: ClusterFile
    after: ClusterFile
    chosen: Choice
    survivors: Sequence[int]


def prepare_restore(
    directory: Path,
    storage: Storage,
    options: RestoreOptions,
    *,
    warn: Callable[[str], None],
    progress: Progress = SILENT,
    dry_run: Callable[[RestorePlan], None] | None = None,
) -> RestorePlan:
    """Turn the directory of `cluster create` into that of the restored vault.

    All checks come before the first write, so a refusal changes nothing. After an interruption
    during the writes, the directory's `cluster.json` is still the old one, and the function can be
    called again.

    If `dry_run` is given, nothing is written. `dry_run` is called with the plan before the check
    that refuses a vault with a quorum, so that an operator can also rehearse with a healthy vault.
    """
    with exclusive(directory):
        # 1. Read the operator's files and options, to find mistakes before the slow steps. The
        #    lock keeps other commands from changing the directory until the restore is written.
        before = load(directory)
        nodes = next_life.move_seats(before, options.hosts)
        trust = Trust.of_directory(directory, before, options.without)
        clock = ClockCheck(warn, options.trust_clock).refusing_only(when=not dry_run)
        old_life.check_own_certificate(directory, before, options.authority_key)
        authority = None if dry_run else key_pair.authority(directory, options.authority_key, clock)

        # 2. Refuse to restore a vault that still has a quorum. A restore loses recent changes
        #    and gives attackers new guesses, and replacing the lost nodes does neither.
        survivors = old_life.find_survivors(directory, before, trust.without, warn)
        if not dry_run:
            old_life.check_no_quorum(before, survivors, trust.without)
        clock.against_nodes({n: each for n, each in survivors.items() if n not in trust.without})

        # 3. Choose the backups and the lists of endings, and read each chosen backup completely.
        #    Damage must show now, before the custodians of five data centers are called in.
        repository = Repository(storage, before.cluster_id)
        revival = Revival(options.with_moved, options.ended_until)
        history = RestoreHistory.read(repository, before, directory)
        chosen = choose(history, before, trust, options.backups, revival, progress=progress)
        next_life.check_clock(clock, chosen)

        # 4. Compute the new cluster file. It names the chosen files with their hashes, and has an
        #    epoch that no other life had, so that nothing signed in another life is valid in it.
        after = next_life.cluster_file(
            repository, before, nodes, chosen, again=options.again, moved=options.with_moved
        )
        plan = RestorePlan(before, after, chosen, list(survivors))
        if dry_run:
            dry_run(plan)
            old_life.check_no_quorum(before, survivors, trust.without)

        # 5. Refuse to lose changes that a surviving node has and the backups lack. An operator
        #    who names the backups has already decided to lose everything after them.
        if not options.backups:
            old_life.check_backed_up(survivors, trust.without, chosen.backups)
        if authority is None:  # a dry run
            return plan

        # 6. Write to the storage first. The copy of the cluster file reserves the epoch, and the
        #    pins keep the backup service from removing files that the nodes have yet to load.
        storage.put(repository.restore_name(after.epoch), encode(after))
        with translating({BackupDamagedError: DegradedError}):
            repository.pin(chosen.backups.backups, [*chosen.lists, *chosen.left_out])

        # 7. Record the command in the audit trail, and issue new certificates. They carry the
        #    epoch, so the restored nodes can refuse old nodes that are switched on again.
        record_command(directory, "cluster restore", epoch=after.epoch, life=str(after.life_id))
        with translating(FILE_ERRORS):
            next_life.write_node_folders(directory, authority, after)

            # 8. Keep a copy of the old cluster file, and replace it as the very last write.
            if after != before:
                save(directory / before_name(after.epoch), before)
            save_directory(directory, after, warn)
    return plan
