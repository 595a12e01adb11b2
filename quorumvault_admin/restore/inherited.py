"""Checks that the chosen files do not reapply locks and deletions that the options exclude.

After a restore, the vault's new lists and backups contain every ending (a lock or deletion) that
this restore applied. These files are sealed, so a later restore cannot tell the inherited endings
from new ones, and can only leave out whole files. A refusal names all the options that are needed
for that (docs/spec/restore.md, Restoring again).
"""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.state_machine.restore import AGREEING_SEATS
from cluster.vault_backup.document import node_of, time_of
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.restore.lists import choose_lists
from quorumvault_admin.restore.restore_set import RestoreSet, backup_options, latest_life
from quorumvault_admin.vault_backup import PACE_S

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.vault_backup.manifest import Manifest
    from quorumvault_admin.restore.history import RestoreHistory
    from quorumvault_admin.restore.lists import ChosenLists, Revival
    from quorumvault_admin.restore.trust import Trust

_OLDER_THAN_NEW_VAULT: Final = "the backup must have finished before the new vault's backup began"


@dataclass(frozen=True, slots=True)
class OptionChecks:
    """Checks the chosen backups and lists of endings against the options of one restore.

    `whole` has all usable backups in the storage.
    """

    history: RestoreHistory
    trust: Trust
    revival: Revival
    whole: Sequence[Manifest]

    def check_backups(self, best: RestoreSet, *, named: bool) -> list[str]:
        """Refuse backups that would defeat an option of the restore, such as --ended-until.

        If a backup may defeat an option but that is not certain, return a warning instead. `named`
        says whether the operator chose the backups with --backup.
        """
        warnings = [*self._check_before_cutoff(best, named=named), *self._distrusted_origin(best)]
        if self.revival.moved and not named:
            self._check_moves_not_applied(best)
            # Only the operator knows which backup the new vault was restored from.
            warnings.append(
                f"check that backup {_newest(best)} finished before the new vault's backup began, "
                "or name an older one with --backup: keys that moved between the two backups are "
                "lost from both vaults"
            )
        return warnings

    def check_lists(self, backups: RestoreSet, lists: ChosenLists) -> None:
        """Refuse a list of endings that may reapply locks or deletions that the options exclude."""
        if not (found := self._first_inherited(backups.cluster, lists)):
            return
        decision, options = found
        note = ""
        if self.revival.moved:
            options = f"{backup_options(backups.files)} {options}"
            note = f"; {_OLDER_THAN_NEW_VAULT}"
        raise ConflictError(
            f"{decision}, and the lists of the restored vault repeat that, so nothing was changed: "
            f"leave them out with {options}, which also undoes the locks and deletions since that "
            f"restore{note}"
        )

    def _first_inherited(self, cluster: ClusterFile, lists: ChosenLists) -> tuple[str, str] | None:
        """Find the first list that inherits endings which the present options exclude.

        Return a description of what the earlier restore did, and the option that leaves the list
        out. The cutoff (--ended-until) needs no check: if it leaves out a list that an earlier
        restore applied, it also leaves out the lists that were stored after that restore.
        """
        empty = {each.summary.id for each in lists.applied if not each.summary.entries}
        for summary in (each.summary for each in lists.applied):
            if not summary.entries or (earlier := lists.lives.get(summary.epoch)) is None:
                continue
            names = [pin.name for pin in earlier.ended if pin.name not in empty]
            if self.revival.moved and not earlier.moved_keys and names:
                decision = "left moved keys deleted"
            # One seat alone cannot have caused an ending.
            elif _seats_among(cluster, names, self.trust.without) >= AGREEING_SEATS:
                decision = "believed the nodes that --without names"
            else:
                continue
            stored = dt.datetime.fromtimestamp(time_of(summary.id), dt.UTC)
            return (
                f"restore {summary.epoch} {decision}",
                f"--ended-until {stored:%Y-%m-%dT%H:%M:%SZ}",
            )
        return None

    def _check_before_cutoff(self, best: RestoreSet, *, named: bool) -> list[str]:
        """Refuse a backup that already contains the endings which --ended-until is meant to undo.

        The time at which a backup began is taken from its id.
        """
        newest, cutoff = _newest(best), self.revival.cutoff
        if cutoff is None or all(self._end_of(each.summary.id) < cutoff for each in best.sources):
            return []
        limit = min(cutoff, time_of(newest))
        older = [each for each in self.whole if time_of(each.summary.id) < limit]
        use = f"use {backup_options(latest_life(best.cluster, older).files)}" if older else ""
        # A node may lie about its time, so that counts only if the operator names its backup.
        began = max(each.summary.not_before for each in best.sources) if named else time_of(newest)
        if began >= cutoff:
            raise ConflictError(
                f"backup {newest} is not older than --ended-until, and the locks and deletions in "
                f"a backup cannot be undone: {use or 'there is no earlier one; give a later time'}"
            )
        step = "there is no earlier one"
        if use:
            step = f"only if it lacks keys that you need, {use}, which loses all later keys"
        warning = (
            f"backup {newest} may have been running at the time of --ended-until, and the locks "
            f"and deletions in it cannot be undone: {step}"
        )
        return [warning]

    def _end_of(self, backup_id: str) -> float:
        """Return the Unix time at which a backup ended.

        If the backup does not record it, assume that the backup took PACE_S seconds, which is by
        default the longest time over which a node spreads a backup.
        """
        began, ended = time_of(backup_id), self.history.repository.ended_at(backup_id)
        return began + PACE_S if ended is None else max(began, ended)

    def _check_moves_not_applied(self, best: RestoreSet) -> None:
        """Refuse a backup from which --with-moved could not bring back the moved keys.

        Moved keys are those that went to a new vault. A backup lacks them if it was made after an
        earlier restore that left them deleted. The backup is refused only if the backups of that
        earlier restore still exist, because the operator can then restore from those instead.
        """
        earlier = self.history.restore_of(best.epoch)
        if earlier is None or earlier.moved_keys or not earlier.ended:
            return
        stored = {each.summary.id: each for each in self.whole}
        if any(pin.name not in stored for pin in earlier.files):
            return
        first = RestoreSet(best.cluster, tuple(stored[pin.name] for pin in earlier.files))
        options = backup_options(first.files)
        lists = choose_lists(self.history, self.trust, first, self.revival)
        if found := self._first_inherited(best.cluster, lists):
            options += f" {found[1]}"
        raise ConflictError(
            f"backup {_newest(best)} was made after restore {earlier.epoch}, which left moved keys "
            f"deleted: to bring them back, use {options}, which undoes all changes since that "
            f"restore; for only the keys that moved later, use {backup_options(best.files)}; "
            f"{_OLDER_THAN_NEW_VAULT}"
        )

    def _distrusted_origin(self, best: RestoreSet) -> list[str]:
        """Warn if the backups descend from a restore that used files of now distrusted nodes.

        This is only a warning, because the nodes may have become faulty long after that restore.
        """
        without = self.trust.without
        if not without or (earlier := self.history.restore_of(best.epoch)) is None:
            return []
        loaded, applied = (
            _seats_among(best.cluster, (pin.name for pin in pins), without)
            for pins in (earlier.files, earlier.ended)
        )
        if not loaded and applied < AGREEING_SEATS:
            return []
        warning = (
            f"backup {_newest(best)} was made after restore {earlier.epoch}, which believed the "
            "nodes that --without names: if they were faulty then, name a backup from before that "
            "restore with --backup"
        )
        return [warning]


def _newest(backups: RestoreSet) -> str:
    return max(each.summary.id for each in backups.sources)


def _seats_among(cluster: ClusterFile, names: Iterable[str], nodes: Collection[int]) -> int:
    """Count the seats of those `nodes` that wrote a backup or list of endings in `names`."""
    authors = set(map(node_of, names)).intersection(nodes)
    return len({each.seat for each in cluster.all_nodes() if each.id in authors})
