"""Computes the time up to which a restore includes every lock and deletion.

Tenants repeat the deletions that were made after that time. So the result may be earlier than the
true time, but must never be later. Each backup and each list of endings has two dates, of which the
earlier one is used. A backup or list counts only if a quorum has confirmed it.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from cluster.state_machine.restore import AGREEING_SEATS
from cluster.vault_backup.document import node_of, time_of
from cluster.vault_backup.ended_list import complete_until

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.membership.restore_point import Restore
    from cluster.vault_backup.ended_list import EndedList
    from cluster.vault_backup.manifest import Manifest
    from quorumvault_admin.restore.restore_set import RestoreSet


def known_until(
    backups: RestoreSet, lists: Iterable[EndedList], older: Iterable[Manifest] = ()
) -> int | None:
    """Return the Unix time up to which all locks and deletions are included, or None if unknown.

    `older` has further backups, all of whose changes are in `backups`.
    """
    listed = complete_until(
        backups.cluster, lists, backups.indices, lambda each: each.surely_complete_at
    )
    return max(listed or 0, _confirmed_at(backups, older)) or None


def pinned_until(backups: RestoreSet, restore: Restore) -> int | None:
    """Return the Unix time up to which `restore` includes all locks and deletions, if known.

    Unlike `known_until`, this does not read the lists of endings. It uses their ids in the cluster
    file, which is all that custodians have.
    """
    seats = {int(each.id): each.seat for each in backups.cluster.all_nodes()}
    by_seat = {}
    for name in sorted(pin.name for pin in restore.ended):
        with suppress(LookupError, ValueError):  # The file was edited, and no node will load it.
            by_seat[seats[node_of(name)]] = int(time_of(name))
    newest = sorted(by_seat.values())
    fetched = newest[-AGREEING_SEATS] if len(newest) >= AGREEING_SEATS else 0
    return max(min(restore.ended_until or 0, fetched), _confirmed_at(backups, ())) or None


def _confirmed_at(backups: RestoreSet, older: Iterable[Manifest]) -> int:
    if all(each.summary.barrier for each in backups.sources):
        return min(each.summary.earlier_time for each in backups.sources)
    # A survivor may have been cut off from the others long before it was backed up.
    summaries = (each.summary for each in (*backups.backups, *older))
    return max((each.earlier_time for each in summaries if each.barrier), default=0)
