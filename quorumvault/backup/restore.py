"""Restores the files of a backup to a folder: all of them, verified, or none.

The steps are: download the list of files, check that the target can take them (`preflight`),
download them into a hidden folder in the target (`fetch`), sync the disk, and move them into place
(`staging`). No file of the user's is ever replaced. After a kill, a lost connection or Ctrl-C the
hidden folder stays, and the same call resumes (`leftovers`); after any other error it is removed.
"""

from __future__ import annotations

import contextlib
import os
import threading
from dataclasses import dataclass, field
from itertools import compress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import (
    Cancelled,
    Damaged,
    NotThere,
    StorageError,
    TargetRefused,
)
from quorumvault.backup.file_list import temporary_lists
from quorumvault.backup.progress import SILENT
from quorumvault.backup.restorer.damage import explain_damage
from quorumvault.backup.restorer.fetch import Fetcher
from quorumvault.backup.restorer.leftovers import (
    idle_stagings,
    interrupted_backup,
    rename_stagings,
    resume,
)
from quorumvault.backup.restorer.notices import Difference, Differences, backup_notices
from quorumvault.backup.restorer.preflight import Preflight
from quorumvault.backup.restorer.safe_moves import (
    open_target,
    remove_created,
    sync_disk,
    target_error,
)
from quorumvault.backup.restorer.selection import Selection
from quorumvault.backup.restorer.staging import Staging
from quorumvault.backup.restorer.tickets import Request, Ticket, Totals
from quorumvault.backup.restorer.tree import Tree
from quorumvault.backup.results import Notice
from quorumvault.backup.threads import default_threads

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Entry
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.progress import Progress
    from quorumvault.backup.storage import Storage

_INTERRUPTIONS: Final = (StorageError, Cancelled, KeyboardInterrupt, SystemExit, GeneratorExit)


@dataclass(frozen=True, slots=True)
class Restored:
    """What was restored.

    Attributes:
        generation: the number of the backup.
        files: number of files and symlinks.
        folders: number of folders, including those that existed in the target.
        bytes: the total size of all files.
        target: the folder that contains them.
        device: the name of the device that made the backup.
        created_s: when the backup was started (Unix time).
        finished: false for the checkpoint of a long backup, which lacks files.
        existing: number of files that `missing` skipped because the target has them.
        notices: what could not be restored exactly, and other things to tell the user.

    """

    generation: int
    files: int
    folders: int
    bytes: int
    target: Path
    device: str = ""
    created_s: int = 0
    finished: bool = True
    existing: int = 0
    notices: tuple[Notice, ...] = ()


def restore(
    storage: Storage,
    keys: Keys,
    target: Path,
    *,
    only: Sequence[str] = (),
    missing: bool = False,
    generation: int | None = None,
    at_s: float | None = None,
    device: str | None = None,
    own_series: bytes | None = None,
    known_generation: int = 0,
    expected: Iterable[str] = (),
    workers: int | None = None,
    progress: Progress = SILENT,
    stop: threading.Event | None = None,
) -> Restored:
    """Restore a backup to the folder `target`, which is created if necessary.

    Args:
        storage: where the backup is.
        keys: derived from the backup key.
        target: only symlinks owned by root are allowed in its path. Existing folders are merged.
        only: files and folders as `show.contents` returns them; default: everything.
            Selecting a database also selects its log.
        missing: restore only what the target lacks, except for the logs of existing databases.
        generation: the backup with this number; default: the newest, or the one that an interrupted
            call began to restore.
        at_s: the last backup started at or before this Unix time.
        device: the name of the device whose backup to use.
        own_series: without `device`, this series is preferred.
        known_generation: the newest backup that this device knows of; an older one is refused.
        expected: names of manifests to ask for even if the listing lacks them.
        workers: threads, with about 12 MiB of memory each.
        progress: receives the phases "read" and "restore".
        stop: set it to cancel.

    Raises:
        NoBackup, WrongKey, FutureVersion, RolledBack, NotInBackup: there is nothing to restore.
        Damaged: an object is missing or damaged; nothing was restored.
        AnotherWriter: a newer backup replaced this one meanwhile; call again.
        TargetExists, TargetRefused, NameNotPossible, NoSpace: nothing was restored.
        InUse: another call restores to the same folder.
        Cancelled, StorageError: the same call resumes.

    """
    selection, request = Selection(only), Request(generation, at_s, device)
    workers = workers or default_threads(storage)
    _refuse_storage(storage, target)
    folder, created = open_target(target)
    try:
        run = _Run(
            target,
            folder,
            request,
            selection,
            missing,
            workers,
            progress,
            stop or threading.Event(),
        )
        if restored := run.complete_earlier([keys]):  # needs no storage
            return restored
        catalog = Catalog(storage, keys, expected=expected, threads=workers)
        backup = catalog.select(
            generation=generation,
            at_s=at_s,
            device=device,
            own_series=own_series,
            known_generation=known_generation,
        )
        return run.complete_earlier(catalog.all_keys, backup) or run.restore(
            catalog, backup, created
        )
    except BaseException:
        remove_created(target, created)  # removes only empty folders
        raise
    finally:
        os.close(folder)


def _refuse_storage(storage: Storage, target: Path) -> None:
    """Refuse a target in the storage folder: others who can read it would see the files."""
    if storage.folder is None:
        return
    folder = os.path.realpath(storage.folder)
    if os.path.commonpath([folder, os.path.realpath(target)]) == folder:
        raise TargetRefused(
            f"{target} is in the storage {storage.safe_url}, where others may be able to read the"
            " files; restore to another folder"
        )


@dataclass
class _Run:
    """One call of `restore`; `folder` is the open `target`."""

    target: Path
    folder: int
    request: Request
    selection: Selection
    missing: bool
    workers: int
    progress: Progress
    stop: threading.Event
    _completed: list[Totals] = field(default_factory=list)

    def complete_earlier(
        self, keys: Sequence[Keys], backup: StoredBackup | None = None
    ) -> Restored | None:
        """Finish the moves of killed calls; return a result if one of them matches this call.

        Raises:
            TargetExists, TargetRefused: the moves are no longer possible. Files that were already
                moved stay, because the user may have changed them since.

        """
        for staging in idle_stagings(self.folder):
            totals = staging.done() or staging.moving()
            if totals is not None and totals.ticket.is_of(keys):
                with self._cleaning_up(staging):
                    self._completed.append(self._move(staging, totals))
        for totals in self._completed:
            ticket = totals.ticket
            if ticket.only == self.selection.paths and (
                self.request in {totals.request, Request(ticket.generation)}
                or (backup is not None and ticket == Ticket.of(backup, ticket.only))
            ):
                return self._result(totals)
        return None

    def restore(self, catalog: Catalog, selected: StoredBackup, created: int) -> Restored:
        """Download everything into a staging folder, then move it to the target."""
        only = self.selection.paths
        backup = interrupted_backup(self.folder, catalog, selected, self.request, only) or selected
        ticket = Ticket.of(backup, only)
        earlier = resume(self.folder, self.target, ticket, catalog.all_keys)
        staging = earlier or Staging.create(self.folder, ticket, created, self.request)
        with self._cleaning_up(staging):
            with temporary_lists(catalog.storage, self.workers) as lists:
                try:
                    totals = self._fetch(catalog.storage, lists, backup, staging)
                except Damaged as error:
                    raise explain_damage(catalog, lists, backup, error) from error
            totals = replace(
                totals,
                request=self.request,
                device=catalog.devices()[catalog.series_of(backup)],
                created_s=backup.manifest.created_s,
                finished=backup.manifest.finished,
                notices=(*backup_notices(backup, selected, only), *totals.notices),
            )
            sync_disk(staging.descriptor)
            staging.begin_moves(totals)
            return self._result(self._move(staging, totals))

    @contextlib.contextmanager
    def _cleaning_up(self, staging: Staging) -> Iterator[None]:
        """Close the folder at the end; after an error it stays only if the call can resume."""
        try:
            yield
        except BaseException as error:
            if staging.descriptor >= 0 and staging.moving() is None and staging.done() is None:
                resumes = isinstance(error, _INTERRUPTIONS) and not isinstance(error, NotThere)
                if not resumes or staging.is_unused():
                    staging.remove()
                    remove_created(self.target, staging.created)
            if isinstance(error, OSError):
                raise target_error(error, "the restored files") from error
            raise
        finally:
            staging.close()

    def _fetch(
        self, storage: Storage, lists: FileLists, backup: StoredBackup, staging: Staging
    ) -> Totals:
        def entries(renamed: Differences | None = None) -> Iterator[Entry]:
            selected = filter(self.selection.includes, lists.entries(backup))
            return rename_stagings(selected, renamed) if backup.is_v1 else selected

        lists.download(backup, self.progress)
        differences = Differences()
        plan = Preflight(self.folder, differences, missing=self.missing)
        plan.check(entries(differences))
        if self.selection.missing():
            raise self.selection.missing_error(lists.entries(backup))
        totals = plan.totals(Ticket.of(backup, self.selection.paths))
        with staging.tree() as descriptor:
            tree = Tree(descriptor, differences, resumed=staging.resumed)
            if staging.resumed and not all(plan.wanted):
                tree.discard(compress(entries(), (not wanted for wanted in plan.wanted)))
            plan.check_space(descriptor, staging.tree_usage()[1] if staging.resumed else 0)
            self.progress.phase("restore", totals.bytes)
            fetcher = Fetcher(storage, backup.keys, tree, self.progress, self.stop)
            fetcher.run(compress(entries(), plan.wanted), self.workers)
            tree.finish_folders(plan.merged)
        refused = differences.counts[Difference.SYMLINK_NOT_RESTORED]
        if staging.resumed and staging.tree_usage()[0] != sum(plan.wanted) - refused:
            raise TargetRefused(
                f"somebody put files into {staging.name} in {self.target}; it was removed:"
                " try again"
            )
        return replace(totals, files=totals.files - refused, notices=differences.notices())

    def _move(self, staging: Staging, totals: Totals) -> Totals:
        """Move everything to the target, and remove the staging folder."""
        skipped = Differences()
        if staging.done() is None:
            staging.move_all(skipped if self.missing else None)
            staging.finish(totals)
        staging.remove()
        return replace(totals, notices=totals.notices + skipped.notices())

    def _result(self, totals: Totals) -> Restored:
        others = tuple(
            Notice(
                "other-restore-unfinished",
                f"Another restore into {self.target} is not finished, which prevents backups of"
                f" that folder. Run it again, or give it up by removing {staging.name} there.",
            )
            for staging in idle_stagings(self.folder)
        )
        return Restored(
            generation=totals.ticket.generation,
            files=totals.files,
            folders=totals.folders,
            bytes=totals.bytes,
            target=self.target,
            device=totals.device,
            created_s=totals.created_s,
            finished=totals.finished,
            existing=totals.existing,
            notices=totals.notices + others,
        )
