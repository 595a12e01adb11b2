"""Restores the files of a backup to a folder: all of them or none, or else all that are intact.

The steps are: download the list of files, check that the target can take them (`preflight`),
download them into a hidden folder in the target (`fetch`), sync the disk, and move them into place
(`staging`). No file of the user's is ever replaced. After a kill, a lost connection or Ctrl-C the
hidden folder stays, and the same call resumes (`leftovers`); after any other error it is removed.
A partial restore goes on without what the storage or the disk (`left_out`) refuses, and deletes
the incomplete files in the hidden folder before anything is moved.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import stat
from dataclasses import dataclass, field
from itertools import compress
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.damage_record import forget_mended
from quorumvault.backup.errors import (
    Cancelled,
    Damaged,
    NotThere,
    StorageError,
    TargetError,
    TargetRefused,
)
from quorumvault.backup.file_list import temporary_lists
from quorumvault.backup.format.entries import File, Folder
from quorumvault.backup.options import Controls, RestoreOptions
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.damage import Losses, check_not_replaced
from quorumvault.backup.restorer.fetch import Fetcher
from quorumvault.backup.restorer.left_out import LeftOut
from quorumvault.backup.restorer.leftovers import (
    idle_stagings,
    interrupted_backup,
    rename_stagings,
    resume,
)
from quorumvault.backup.restorer.notices import Differences, backup_notices, refusal_notices
from quorumvault.backup.restorer.older import OlderBackups
from quorumvault.backup.restorer.page_search import find_pages
from quorumvault.backup.restorer.preflight import Preflight
from quorumvault.backup.restorer.safe_moves import (
    open_target,
    remove_created,
    sync_disk,
    target_error,
)
from quorumvault.backup.restorer.selection import Selection
from quorumvault.backup.restorer.staging import Staging
from quorumvault.backup.restorer.tickets import Ticket, Totals
from quorumvault.backup.restorer.tree import Tree
from quorumvault.backup.results import Lost, Notice
from quorumvault.backup.selector import Selector
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

    from quorumvault.backup.catalog import Catalog, Known, StoredBackup
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Chunk, Entry
    from quorumvault.backup.format.keys import Keys
    from quorumvault.storage.client import Storage

_INTERRUPTIONS: Final = (StorageError, Cancelled, KeyboardInterrupt, SystemExit, GeneratorExit)


@dataclass(frozen=True, slots=True)
class Restored:
    """What was restored.

    Attributes:
        generation: the number of the backup.
        files: number of files and symlinks.
        folders: number of folders, including those that existed in the target.
        bytes: the total size of all files.
        device: the name of the device that made the backup.
        created_s: when the backup was started (Unix time).
        finished: False if the backup is only a checkpoint of an unfinished run, and lacks files.
        existing: number of files that `missing` skipped because the target has them.
        notices: what could not be restored exactly, and other things to tell the user.
        lost: the files and folders that a partial restore could not restore from this backup.
        damaged: the objects that this device has found damaged, even if no file is affected.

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
    lost: tuple[Lost, ...] = ()
    damaged: tuple[str, ...] = ()

    @property
    def partial(self) -> bool:
        """Whether files were left out. If the file list is damaged, `lost` may be incomplete."""
        codes = {each.code for each in self.notices}
        return bool(self.lost or codes & {"files-lost", "files-refused"})


def restore(
    storage: Storage, keys: Keys, options: RestoreOptions, known: Known, controls: Controls
) -> Restored:
    """Restore the selected backup, or finish the one that an interrupted call began to restore.

    Existing folders in the target are merged. Only symlinks owned by root are allowed in the
    target's path. Each thread needs about 12 MiB of memory.

    Raises:
        NoBackup, WrongKey, FutureVersion, RolledBack, NotInBackup: there is nothing to restore.
        Damaged: an object is missing or damaged; nothing was restored.
        AnotherWriter: a newer backup replaced this one meanwhile; call again.
        TargetExists, TargetRefused, NameNotPossible, NoSpace: nothing was restored.
        InUse: another call restores to the same folder.
        Cancelled, StorageError: the same call resumes.

    """
    target, selection = options.target, Selection(options)
    _refuse_storage(storage, target)
    folder, created = open_target(target)
    try:
        run = _Run(options, folder, selection, controls)
        if restored := run.complete_earlier([keys]):  # needs no storage
            return restored
        catalog = known.catalog(storage, keys, controls.threads)
        backup = catalog.select(options.selector, known)
        return run.complete_earlier(catalog.all_keys, backup) or run.restore(
            catalog, backup, created
        )
    except BaseException:
        remove_created(target, created)  # removes only empty folders
        raise
    finally:
        os.close(folder)


def add_older(
    storage: Storage, keys: Keys, restored: Restored, known: Known, controls: Controls
) -> Restored:
    """Restore the files that a partial restore lacked from the older backups that have them."""
    older = {each.path: each.older for each in restored.lost}
    files, size = restored.files, restored.bytes
    for generation in sorted({each for each in older.values() if each}, reverse=True):
        only = [path for path, each in older.items() if each == generation]
        target, selector = restored.target, Selector(generation, device=restored.device)
        options = RestoreOptions(target, only, True, selector, partial=True, patterns=False)
        more = restore(storage, keys, options, known, controls)
        more = add_older(storage, keys, more, known, controls)
        older |= {each.path: each.older for each in more.lost}  # that version is damaged too
        files, size = files + more.files, size + more.bytes
    lost = tuple(Lost(*each) for each in older.items())
    return dataclasses.replace(restored, files=files, bytes=size, lost=lost)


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


def _discard_incomplete(
    entries: Callable[[], Iterable[Entry]],
    plan: Preflight,
    tree: Tree,
    losses: Losses,
    left_out: LeftOut,
) -> list[Entry]:
    """Remove incomplete files from the staging folder, and return all entries that it lacks."""
    if not (losses.chunks or losses.gaps or left_out.paths):
        return []
    losses.add_files(compress(entries(), plan.wanted))
    for link, first in tree.links.items():
        if first in left_out.paths:
            left_out.add_partner(link)
    pairs = zip(entries(), plan.wanted, strict=True)
    left_out.add_databases(each for each, wanted in pairs if wanted or each.path in left_out.paths)
    wanted = compress(entries(), plan.wanted)
    lost = [each for each in wanted if each.path in losses.files or left_out.covers(each.path)]
    made = (each.path for each in lost if not left_out.covers(each.path[:-1]))
    tree.discard(path for path in made if path not in left_out.colliding)
    return lost


@dataclass
class _Run:
    """One call of `restore`; `folder` is the descriptor of the open target."""

    options: RestoreOptions
    folder: int
    selection: Selection
    controls: Controls
    _completed: list[Totals] = field(default_factory=list)
    _unremoved: set[str] = field(default_factory=set)

    def complete_earlier(
        self, keys: Sequence[Keys], backup: StoredBackup | None = None
    ) -> Restored | None:
        """Finish restores that were killed while they moved files into the target.

        If one of them is the restore that this call asks for, its result is returned.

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
            if (ticket.only, ticket.exclude) == (self.selection.paths, self.selection.exclude) and (
                self.options.selector in {totals.request, Selector(ticket.generation)}
                or (backup is not None and ticket == Ticket.of(backup, self.selection))
            ):
                return self._result(totals)
        return None

    def restore(self, catalog: Catalog, selected: StoredBackup, created: int) -> Restored:
        """Download everything into a hidden staging folder, then move it to the target."""
        request, selection = self.options.selector, self.selection
        backup = interrupted_backup(self.folder, catalog, selected, request, selection) or selected
        ticket = Ticket.of(backup, selection)
        remembered = set(catalog.damaged)
        earlier = resume(self.folder, self.options.target, ticket, catalog.all_keys)
        staging = earlier or Staging.create(self.folder, ticket, created, self.options.selector)
        with self._cleaning_up(staging):
            with temporary_lists(catalog) as lists:
                try:
                    totals = self._fetch(catalog, lists, backup, staging)
                except Damaged:
                    check_not_replaced(catalog, backup)
                    raise
                if catalog.damaged <= remembered:
                    forget_mended(catalog, lists)
            totals = replace(
                totals,
                request=self.options.selector,
                device=catalog.devices()[catalog.series_of(backup)],
                created_s=backup.manifest.created_s,
                finished=backup.manifest.finished,
                notices=(*backup_notices(backup, selected, ticket.only), *totals.notices),
                damaged=tuple(sorted(catalog.damaged)),
            )
            sync_disk(staging.descriptor)
            staging.begin_moves(totals)
            return self._result(self._move(staging, totals))

    @contextlib.contextmanager
    def _cleaning_up(self, staging: Staging) -> Iterator[None]:
        """Close the hidden staging folder at the end of the `with` block.

        After an error, the folder is removed unless a repeated call can resume from it.
        """
        try:
            yield
        except BaseException as error:
            with contextlib.suppress(OSError):  # a disk that is gone must not hide the first error
                if staging.descriptor >= 0 and staging.moving() is None and staging.done() is None:
                    resumes = isinstance(error, _INTERRUPTIONS) and not isinstance(error, NotThere)
                    if not resumes or staging.is_unused():
                        staging.remove()
                        remove_created(self.options.target, staging.created)
            if isinstance(error, OSError):
                raise target_error(error, "the restored files") from error
            raise
        finally:
            staging.close()

    def _download_few_pages(
        self, catalog: Catalog, lists: FileLists, backup: StoredBackup
    ) -> set[Chunk] | None:
        """Download and return only the pages that list the selected files; None if all are needed.

        All pages are needed if one is lost, to report the affected files, and if a path is not
        found, to suggest similar paths.
        """
        spans = self.selection.spans()
        if spans is None or len(backup.manifest.pages) <= catalog.requests:
            return None
        try:
            pages = find_pages(lists, backup, spans, catalog.requests)
            lists.download(backup, self.controls.progress, only=pages)
            return pages if self.selection.is_among(lists.entries_in(backup, pages)) else None
        except (Damaged, ObjectRefused):
            return None

    def _fetch(
        self, catalog: Catalog, lists: FileLists, backup: StoredBackup, staging: Staging
    ) -> Totals:
        options, selection, losses = self.options, self.selection, Losses()
        few = self._download_few_pages(catalog, lists, backup)
        if not few:
            lists.download(backup, self.controls.progress, partial=options.partial)

        def entries(renamed: Differences | None = None) -> Iterable[Entry]:
            listed = lists.entries_in(backup, few) if few else lists.entries(backup, losses.gaps)
            selected = selection.select(listed)
            return rename_stagings(selected, renamed) if backup.is_v1 else selected

        losses.chunks |= lists.lost
        differences = Differences()
        staging.check_disk()
        left_out = LeftOut(differences, staging.check_disk, partial=options.partial)
        plan = Preflight(
            self.folder, differences, left_out, staging.folds(), missing=options.missing
        )
        plan.check(entries(differences))
        earlier = OlderBackups(catalog, lists, backup, options, self.controls.stop)
        if (missing := selection.missing()) and not any(map(selection.touches, losses.gaps)):
            listed = lists.entries(backup, losses.gaps)
            raise earlier.missing_error(missing) or selection.missing_error(listed)
        totals = plan.totals(Ticket.of(backup, selection))
        with staging.tree() as descriptor:
            tree = Tree(descriptor, differences, resumed=staging.resumed)
            if staging.resumed and not all(plan.wanted):
                unwanted = compress(entries(), (not wanted for wanted in plan.wanted))
                tree.discard(entry.path for entry in unwanted)
            present = sum(status.st_blocks * 512 for status in staging.walk())
            plan.check_space(descriptor, present if staging.resumed else 0)
            self.controls.progress.phase("restore", totals.bytes)
            chunks = losses.chunks if options.partial else None
            fetcher = Fetcher(
                catalog, backup.keys, tree, self.controls, lost=chunks, left_out=left_out
            )
            fetcher.run(compress(entries(), plan.wanted))
            lost = _discard_incomplete(entries, plan, tree, losses, left_out)
            tree.finish_folders(plan.merged)
        absent = tree.no_symlinks.union(entry.path for entry in lost)
        if staging.resumed and sum(1 for _ in staging.walk()) != sum(plan.wanted) - len(absent):
            raise TargetRefused(
                f"somebody put files into {staging.name} in {options.target}; it was removed:"
                " try again"
            )
        losses.gaps = set(filter(selection.touches, losses.gaps))
        notices = (*differences.notices(), *selection.notices())
        if losses:
            check_not_replaced(catalog, backup)
            losses.find_older(catalog, lists, backup, selection)
            notices += (losses.notice(backup.generation, from_older=options.from_older),)
        notices += refusal_notices(catalog.storage)
        if options.missing and not (totals.files or differences.counts or losses):
            notices += earlier.notices()
        older = sorted((losses.files | dict.fromkeys(left_out.paths)).items())
        folders = [entry for entry in lost if isinstance(entry, Folder)]
        return replace(
            totals,
            files=totals.files - len(absent) + len(folders),
            folders=totals.folders - len(folders),
            bytes=totals.bytes - sum(entry.size for entry in lost if isinstance(entry, File)),
            notices=notices,
            lost=tuple(Lost(path_text(path), generation) for path, generation in older),
        )

    def _move(self, staging: Staging, totals: Totals) -> Totals:
        """Move everything to the target, and remove the staging folder."""
        if staging.done() is None:
            differences = Differences()
            left_out = LeftOut(differences, staging.check_disk, partial=self.options.partial)
            remade = staging.move_all(differences if self.options.missing else None, left_out)
            staging.set_final_modes(totals, remade, differences)
            stayed = list(staging.remaining(left_out.paths))
            folders = sum(stat.S_ISDIR(each.st_mode) for each in stayed)
            size = sum(each.st_size for each in stayed if stat.S_ISREG(each.st_mode))
            totals = replace(
                totals,
                files=totals.files - len(stayed) + folders,
                folders=totals.folders - folders,
                bytes=totals.bytes - size,
                notices=totals.notices + differences.notices(),
                lost=(*totals.lost, *(Lost(path_text(path)) for path in sorted(left_out.paths))),
            )
            staging.finish(totals)
        try:
            staging.remove()
        except TargetError as error:  # the files are in place, and the result must not get lost
            self._unremoved.add(staging.name)
            cause = error.__cause__.strerror if isinstance(error.__cause__, OSError) else error
            notice = Notice(
                "hidden-folder-stays",
                f"The disk did not remove {staging.name} in {self.options.target} ({cause})."
                " Delete that folder before you restore there again, or back that place up.",
            )
            return replace(totals, notices=(*totals.notices, notice))
        return totals

    def _result(self, totals: Totals) -> Restored:
        others = tuple(
            Notice(
                "other-restore-unfinished",
                f"Another restore into {self.options.target} is not finished, which prevents"
                " backups of that folder. Run it again, or give it up by removing"
                f" {staging.name} there.",
            )
            for staging in idle_stagings(self.folder)
            if staging.name not in self._unremoved
        )
        return Restored(
            generation=totals.ticket.generation,
            files=totals.files,
            folders=totals.folders,
            bytes=totals.bytes,
            target=self.options.target,
            device=totals.device,
            created_s=totals.created_s,
            finished=totals.finished,
            existing=totals.existing,
            notices=totals.notices + others,
            lost=totals.lost,
            damaged=totals.damaged,
        )
