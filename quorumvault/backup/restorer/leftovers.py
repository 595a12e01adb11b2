"""Finds the staging folders of earlier calls in a target: to resume, complete or remove them."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from msgspec.structs import replace

from quorumvault.backup.errors import InUse, TargetRefused
from quorumvault.backup.format.entries import Folder
from quorumvault.backup.restorer.notices import Difference, Differences
from quorumvault.backup.restorer.staging import Staging, staging_names
from quorumvault.backup.restorer.tickets import PREFIX, Ticket

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable, Iterator, Sequence

    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.format.entries import Entry
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.restorer.selection import Selection
    from quorumvault.backup.selector import Selector


def idle_stagings(target: int) -> Iterator[Staging]:
    """Yield this user's unused staging folders; each is closed before the next is opened."""
    for name in staging_names(target):
        try:
            staging = Staging.open(target, name)
        except InUse:
            continue
        if staging is not None:
            with contextlib.closing(staging):
                yield staging


def interrupted_backup(
    target: int, catalog: Catalog, selected: StoredBackup, request: Selector, wanted: Selection
) -> StoredBackup | None:
    """The backup that the same request began to restore, if the storage still has it.

    Otherwise a restore that takes longer than a day would start again after each nightly backup.
    """
    begun = {staging.ticket: staging.request for staging in idle_stagings(target)}
    for backup in catalog.backups:
        earlier = begun.get(Ticket.of(backup, wanted))
        if earlier is None or not backup.manifest.finished:
            continue
        same_device = catalog.series_of(backup) == catalog.series_of(selected)
        if earlier == request or (same_device and earlier.is_newest and request.is_newest):
            return backup
    return None


def resume(target: int, path: pathlib.Path, ticket: Ticket, keys: Sequence[Keys]) -> Staging | None:
    """Open the staging folder in which an earlier call began the same restore, if there is one.

    The unused staging folders of other restores under these `keys` are removed.

    Raises:
        InUse: another call is using it.
        TargetRefused: something else has its name.

    """
    for each in idle_stagings(target):
        if each.ticket is None:  # killed before it began, or while it was removed
            if each.has_only_known_names():
                each.remove()
        elif each.ticket.is_of(keys) and (each.ticket != ticket or any(each.folds())):
            each.remove()
    if ticket.name not in staging_names(target):
        return None
    staging = Staging.open(target, ticket.name)
    if staging is not None:
        if staging.ticket == ticket:
            return staging
        staging.close()
    raise TargetRefused(
        f"{ticket.name} in {path} was not created by this restore, or others may write to it;"
        " remove it and try again"
    )


def rename_stagings(entries: Iterable[Entry], renamed: Differences | None) -> Iterator[Entry]:
    """The entries, with the dot taken off the names of staging folders.

    A backup of format 1 can contain such a folder, perhaps with the only copy of some files. Under
    its own name it would prevent every later backup.
    """
    prefix = PREFIX.encode()
    for entry in entries:
        folders = entry.path if isinstance(entry, Folder) else entry.path[:-1]
        if prefix not in b"/".join(folders):
            yield entry
            continue
        names = (name[1:] if name.startswith(prefix) else name for name in folders)
        path = (*names, *entry.path[len(folders) :])
        if renamed is not None and path[-1] != entry.path[-1]:
            renamed.add(Difference.FOLDER_RENAMED, path)
        yield replace(entry, path=path)
