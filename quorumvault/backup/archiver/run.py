"""Repeats passes over the sources until they yield a consistent backup with all its chunks.

A pass reads only what changed since the one before, so every correction is just another pass: for
postponed files, a moved file, a lost folder, a busy database, or a chunk that needs a new copy.
"""

from __future__ import annotations

import contextlib
import functools
import os
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.archiver import chunker, schedule
from quorumvault.backup.archiver.kept_packs import Pack, Survey
from quorumvault.backup.archiver.passes import Passes, PassResult
from quorumvault.backup.archiver.publish import Publisher, store_gate
from quorumvault.backup.archiver.readback import damaged_chunks
from quorumvault.backup.archiver.report import Report, unmatched_patterns
from quorumvault.backup.archiver.sources import local_text
from quorumvault.backup.catalog import StoredBackup
from quorumvault.backup.check_log import READ_BACK, CheckLog
from quorumvault.backup.errors import (
    AnotherWriter,
    BackupError,
    Damaged,
    SourceRefused,
    SourceUnreadable,
    StorageError,
    StorageFull,
)
from quorumvault.backup.format.entries import Folder
from quorumvault.backup.format.keys import BACKUP_ID_BYTES
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.backup.options import Check, Controls
from quorumvault.backup.results import Made
from quorumvault.backup.stored import spare_page
from quorumvault.backup.threads import check_stop
from quorumvault.storage.failures import is_limit
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.archiver.scope import Scope
    from quorumvault.backup.format.documents import Manifest
    from quorumvault.backup.format.entries import Chunk, EntryPath
    from quorumvault.backup.results import Notice

PASSES: Final = 3
"""The most passes to make if folders or databases keep changing."""
REPAIRS: Final = 5
"""Attempts to store a backup whose chunks turn out damaged, missing or named for removal."""
MAX_RESERVED: Final = 100_000
"""The most chunks that a checkpoint reserves for unfinished files: up to 400 GiB."""


class Run:
    """Makes one backup; `template` is its manifest without the files."""

    def __init__(
        self,
        scope: Scope,
        history: BackupHistory,
        template: Manifest,
        controls: Controls,
        *,
        checks: CheckLog,
        key_is_locked: bool,
    ) -> None:
        self._scope = scope
        self._history = history
        self._template = template
        self._controls = controls
        check_all = scope.options.check is Check.ALL
        self._index = index = history.chunk_index(checks, check_all=check_all)
        completed = None if check_all else history.series.state.completed
        self._schedule = schedule.Schedule(index, completed, self._checkpoint)
        self._passes = Passes(scope, history, index, self._schedule, controls)
        self._publisher = Publisher(history, index, key_is_locked=key_is_locked, stop=controls.stop)
        self._known = history.known
        self._consistent = template if history.known is None else history.known.manifest
        self._reserved = set(self._consistent.reserved)
        self._lost = scope.not_named
        self._damaged_once: set[bytes] = set()
        self._total = 0
        self._first_packs: list[Pack] | None = None

    def complete(self) -> Made:
        """Make the backup, and remove what has expired."""
        in_use = self._look()
        unmatched = [*unmatched_patterns(self._scope, self._history)]
        if self._controls.on_notice is not None:
            for notice in unmatched:
                self._controls.on_notice(notice)
            check_stop(self._controls.stop)
        store_gate(self._history.catalog)
        self._take_moment(in_use)
        try:
            backup, report = self._publish()
        except StorageFull as error:
            with contextlib.suppress(StorageError):  # free some space for the next attempt
                self._publisher.make_room()
            if not any(each.manifest.finished for each in self._history.catalog.backups):
                raise
            advice = ". Or remove the backups that hold files which you no longer need"
            raise StorageFull(Message(error, advice, Remedy("free-storage"))) from error
        except StorageError as error:
            if is_limit(error) and self._index.uploaded and not self._publisher.left_manifest:
                # Otherwise another device removes the uploads as unused before the limit ends.
                with contextlib.suppress(BackupError):
                    self._checkpoint()
            raise
        self._index.checks.remove()
        chunks = self._history.lists.chunks(backup)
        report.remember()
        self._controls.progress.phase("clean", None)
        try:
            removed = self._publisher.remove_unconfirmed() + self._publisher.remove_expired()
        except StorageError as error:
            what = "the new backup is complete, but older objects could not be deleted: "
            failure = type(error)(Message(what, error, ". The next backup deletes them"))
            failure.made = self._made(backup, chunks, report, (*report.notices(), *unmatched), 0)
            raise failure from error
        notices = (*report.notices(), *unmatched, *self._history.settle_damage())
        return self._made(backup, chunks, report, notices, removed)

    def _made(
        self,
        backup: StoredBackup,
        chunks: set[Chunk],
        report: Report,
        notices: tuple[Notice, ...],
        removed: int,
    ) -> Made:
        manifest, sizes = backup.manifest, self._publisher.sizes
        return Made(
            generation=manifest.generation,
            backup_id=manifest.backup_id,
            created_s=manifest.created_s,
            files=manifest.totals.files,
            folders=manifest.totals.folders,
            bytes=manifest.totals.bytes,
            chunks=len(chunks) - len(manifest.pages) - len(manifest.reserved),
            uploaded_objects=len(self._index.uploaded) + len(sizes),
            uploaded_bytes=self._index.uploaded_bytes + sum(sizes),
            stored_bytes=sum(chunk_object_bytes(chunk.length) for chunk in chunks) + 2 * sizes[-1],
            removed_objects=removed,
            skipped=report.skipped(),
            device=manifest.device,
            kept=tuple(report.kept()),
            notices=notices,
        )

    def _look(self) -> set[EntryPath]:
        """Measure the sources, and refuse unusable sources before anything is written.

        Returns the databases that have a log, and have changed since the last backup.
        """
        scope, standing = self._scope, self._history.standing
        since_s = 0 if standing is None else standing.manifest.created_s
        files = new_bulk = new_other = 0
        survey = self._new_survey(self._known)
        in_use: set[EntryPath] = set()
        with scope.walk() as walk:
            for found in walk:
                check_stop(self._controls.stop)
                survey.add(found)
                scope.snapshots.add(walk, found)
                files += type(found.entry) is not Folder
                self._total += found.size
                if found.status.st_ctime >= since_s:
                    if found.database is not None:
                        in_use.add(found.database)
                    if schedule.is_bulk(found):
                        new_bulk += found.size
                    else:
                        new_other += found.size
        self._schedule.postpones_bulk = new_other > 0 and new_bulk > schedule.BULK_BYTES
        scope.snapshots.spool.upload_bytes = new_bulk + new_other
        last = self._history.last
        had_files = self._history.has_backups if last is None else last.manifest.totals.files
        named = [
            each for each in scope.sources if not (each.optional or scope.is_dropped((each.name,)))
        ]
        if named and not files and (had_files or scope.options.require_files):
            advice = "Nothing was changed"
            advice += ", and the earlier backups stay" if self._history.has_backups else ""
            for problem in scope.problems.found.values():
                raise SourceUnreadable(f"{problem.why}, and there is no other file. {advice}")
            cause = "is the disk connected"
            if len(scope.exclude.unmatched) < len(scope.exclude.patterns):
                cause = f"do the patterns exclude everything, and {cause}"
            raise SourceRefused(
                f"there is no file in {', '.join(local_text(each.path) for each in named)}, so"
                f" no backup was made: {cause}? {advice}"
            )
        survey.finish()
        if 2 * survey.kept_bytes < survey.small_bytes:  # the files may have been restored here
            others = self._history.of_other_devices({each.name for each in scope.sources})
            survey = max([survey, *self._survey(others)], key=lambda each: each.kept_bytes)
        self._first_packs = survey.packs()
        return in_use

    def _take_moment(self, in_use: set[EntryPath]) -> None:
        with self._scope.walk() as walk:
            self._scope.snapshots.take_moment(walk, in_use)

    def _new_survey(self, backup: StoredBackup | None) -> Survey:
        files = functools.partial(self._history.lists.placed_files, backup)
        return Survey(files, self._index, self._schedule, is_own=backup is self._known)

    def _survey(self, backups: Sequence[StoredBackup | None]) -> list[Survey]:
        """Find out, in one walk, which packs of each of these backups could be reused."""
        surveys = [*map(self._new_survey, backups)]
        if surveys:
            with self._scope.walk() as walk:
                for found in walk:
                    check_stop(self._controls.stop)
                    for survey in surveys:
                        survey.add(self._scope.snapshots.as_copied(found))
        for survey in surveys:
            survey.finish()
        return surveys

    def _publish(self) -> tuple[StoredBackup, Report]:
        for _ in range(REPAIRS):
            backup, report = self._read_sources()
            chunks = self._history.lists.chunks(backup)
            rejected = self._read_back(chunks) or self._publisher.publish(backup, chunks)
            if not rejected:
                return backup, report
            self._index.reject(rejected)
        raise AnotherWriter(
            f"objects of this backup were removed {REPAIRS} times while it was made, by another"
            " device or by the provider; no older backup was deleted. Try again later"
        )

    def _read_sources(self) -> tuple[StoredBackup, Report]:
        """Repeat passes over the sources until one lists all files in a consistent state."""
        attempt = 1
        failures: dict[EntryPath, int] = {}
        while True:
            is_last, given_up = attempt >= PASSES, self._scope.given_up
            result, backup, report = self._make_pass(add_moved=is_last)
            failures = self._count_failures(result.inconsistent, failures, attempt)
            # A pass may list part of a database or a disk that was given up while it ran.
            consistent = not result.inconsistent and self._scope.given_up == given_up

            if self._schedule.postponed:  # the next pass reads the postponed files
                self._end_stage(backup, consistent=consistent)
            elif result.comparison.lost.keys() != self._lost.keys():
                self._lost = result.comparison.lost  # the next pass carries these folders over
            elif not consistent or (result.folders_changed and not is_last):
                attempt += 1  # the sources changed while they were read
            elif self._scope.snapshots.needs_new_moment:
                self._take_moment(self._scope.snapshots.apart)
            else:
                self._scope.problems.check_something_saved(result.totals.files)
                return backup, report

    def _make_pass(self, *, add_moved: bool) -> tuple[PassResult, StoredBackup, Report]:
        """Make one pass. The next pass reads only the files that have changed since."""
        self._controls.progress.phase("upload", self._total)
        packs, self._first_packs = self._first_packs, None
        if packs is None:
            packs = self._survey([self._known])[0].packs()
        builds_on_earlier = bool(packs) or self._history.last is not None
        pads = builds_on_earlier and self._total >= chunker.PACK_MIN_BYTES
        result = self._passes.run(self._known, packs, self._lost, pads=pads, add_moved=add_moved)
        report = Report(self._scope, self._history, result.comparison)
        files = {"pages": result.pages, "reserved": tuple(map(spare_page, result.pages))}
        backup = self._backup(**files, totals=result.totals, kept=report.kept_paths())
        self._known = backup
        return result, backup, report

    def _count_failures(
        self, inconsistent: list[EntryPath], before: dict[EntryPath, int], attempt: int
    ) -> dict[EntryPath, int]:
        """Count for each database how many passes in a row found it inconsistent.

        A database is reported as a problem after too many failures. Databases that fail alternately
        never reach that count, so the total number of attempts is limited too.
        """
        failures = {database: before.get(database, 0) + 1 for database in inconsistent}
        for database, count in failures.items():
            if count >= PASSES or attempt >= 2 * PASSES:
                self._scope.problems.inconsistent(database)
        return failures

    def _end_stage(self, backup: StoredBackup, *, consistent: bool) -> None:
        """Read back the chunks that a long backup has so far, and store a checkpoint.

        The checkpoint lists the files of this pass only if they are consistent and undamaged.
        """
        damaged = self._read_back(self._history.lists.chunks(backup))
        self._index.reject(damaged)
        if consistent and not damaged:
            self._consistent = backup.manifest
        self._checkpoint()

    def _backup(self, **fields: object) -> StoredBackup:
        manifest = replace(self._template, backup_id=os.urandom(BACKUP_ID_BYTES), **fields)
        name = self._index.keys.manifest_name(manifest.generation, manifest.backup_id)
        return StoredBackup(self._index.keys, name, 0, manifest)

    def _checkpoint(self) -> None:
        """Store an unfinished backup that lists the files so far.

        It also names the other chunks that this run needs, so that no device removes them.
        """
        files = {"pages": self._consistent.pages, "totals": self._consistent.totals}
        listed = self._history.lists.chunks(self._backup(**files))
        if not all(map(self._index.is_usable, listed)):
            # Some chunks are in another storage or need new copies, so list no files. A manifest
            # with a missing page would stop every device from removing anything.
            files, listed = {}, set()
        self._reserved.update(self._consistent.reserved)  # the spares of its pages
        reserved = self._reserved.union(self._index.chosen.copy().values()) - listed
        self._publisher.checkpoint(
            self._backup(**files, finished=False, reserved=tuple(sorted(reserved)[:MAX_RESERVED]))
        )

    def _read_back(self, chunks: set[Chunk]) -> set[Chunk]:
        """Return the missing or damaged chunks; raises Damaged if a second upload failed too."""
        index = self._index
        index.storage.sync()
        if self._scope.options.check is not Check.ALL:
            index.verified |= index.checks.passed(READ_BACK, chunks - index.verified)
        unverified = sorted(chunks - index.verified)
        damaged = damaged_chunks(self._history.catalog, index, unverified, self._controls)
        index.verified |= chunks - damaged
        uploaded = {chunk.id for chunk in damaged & index.uploaded}
        if uploaded & self._damaged_once:
            names = sorted(index.keys.chunk_name(chunk.id, chunk.copy) for chunk in damaged)
            for name in index.storage.refusals.errors.keys() & names:
                raise index.storage.refusals.errors[name]
            raise Damaged(
                f"{len(names)} objects were stored twice, and are missing or damaged when they are"
                f" read back (first {names[0]}); no older backup was deleted."
                f" Check the storage {index.storage.safe_url}, then try again",
                objects=tuple(names[:1_000]),
            )
        self._damaged_once |= uploaded
        return damaged
