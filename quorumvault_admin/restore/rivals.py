"""Keeps a restore from mixing two histories of a vault (docs/spec/vault-backup.md, Histories).

A *rival* is a stored backup that cannot be from the same history as the chosen ones. Only the
operator knows which history has the users' keys, so the command does not choose between them.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from cluster.transport.certificates import CLOCK_SKEW
from cluster.vault_backup.document import time_of
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.vault_backup.histories import GUIDE, continues
from quorumvault_admin.vault_backup.inventory import are_rivals

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.vault_backup.manifest import BackupSummary, Manifest
    from quorumvault_admin.restore.lists import ChosenLists


def find_rivals(
    sources: Sequence[Manifest], whole: Sequence[Manifest], wanted: Sequence[str]
) -> list[BackupSummary]:
    """Return the stored backups that are from another history than the chosen `sources`.

    `whole` has all usable backups. If such a rival exists, the operator must have decided between
    the histories: this function fails unless `wanted` names backups, and none of them is a rival.
    """
    chosen, rivals = {each.summary.id: each.summary for each in sources}, []
    for other in (each.summary for each in whole):
        if own := next((each for each in chosen.values() if are_rivals(each, other)), None):
            if not wanted or other.id in wanted:
                raise _undecided(*sorted((own, other), key=lambda each: each.id))
            rivals.append(other)
    # The newest backup is behind another one, although a quorum confirmed it. In one history, that
    # happens only to backups that ran at the same time.
    oldest, newest = chosen[min(chosen)], chosen[max(chosen)]
    is_later = newest.barrier and newest.not_before >= time_of(oldest.id)
    if not wanted and is_later and not continues(newest, oldest):
        raise _undecided(oldest, newest)
    return rivals


def _undecided(older: BackupSummary, newer: BackupSummary) -> ConflictError:
    return ConflictError(
        f"backup {newer.id} does not continue backup {older.id} (records: {newer.records:,} and "
        f"{older.records:,}), so nothing was changed: if the nodes were installed again between "
        f"them, or a slow clock dated the second, name one with --backup ({GUIDE}); if node "
        f"{newer.node} or {older.node} is faulty, restore --without it"
    )


def without_rival_lists(
    lists: ChosenLists, sources: Sequence[Manifest], rivals: Sequence[BackupSummary]
) -> ChosenLists:
    """Keep the locks and deletions of a rival history from being applied to the chosen backups.

    Lists of endings from before the chosen backups may be dropped from the result, with a warning.
    A later list that may be from a rival history causes an error instead. Only --ended-until may
    leave out such a list, because the custodians must consent to that (I3).
    """
    first = min((each.summary for each in sources), key=lambda each: each.not_before)
    # The two dates of a rival may disagree. It then counts both as later and as earlier.
    dates = [(at, each.id) for each in rivals for at in (each.not_before, time_of(each.id))]
    if later := [(at, rival) for at, rival in dates if at > first.not_before]:
        began, rival = min(later)
        for summary in (each.summary for each in lists.applied):
            if summary.entries and summary.epoch == first.epoch and time_of(summary.id) >= began:
                raise ConflictError(
                    f"list {summary.id} may have locks and deletions of the other history, which "
                    f"began before backup {rival}, so nothing was changed: give --ended-until "
                    f"with a time between the loss of the vault and the new installation ({GUIDE})"
                    "; if that backup's node is faulty, restore --without it"
                )
    has_earlier = any(each.not_before <= first.not_before for each in rivals)
    if not has_earlier or not all(each.summary.barrier for each in sources):
        return lists
    # A backup that a quorum confirmed has all earlier endings of its own history.
    since = first.not_before - CLOCK_SKEW.total_seconds()
    applied = [each for each in lists.applied if time_of(each.summary.id) >= since]
    warning = (
        f"the lists from before backup {first.id} are not applied, because they may be from the "
        "earlier history: if that backup is forged instead, their locks and deletions are undone"
    )
    return replace(lists, applied=applied, warnings=[*lists.warnings, warning])
