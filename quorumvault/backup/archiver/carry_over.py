"""Compares the files found now with the last backup, and carries over those that are unreachable.

To carry over is to list a file as the last backup had it. So the newest backup still has the files
of an unplugged disk or an unreadable folder, and older backups may expire. A disk can be missing
only at a source or at a former mount point. Anywhere else, a file that is gone was deleted:
programs empty folders on purpose, and old files in them would corrupt what they have stored.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.database_detection import may_be_database
from quorumvault.backup.archiver.databases import is_log_index, is_super_journal
from quorumvault.backup.format.entries import (
    INT64,
    File,
    Folder,
    Symlink,
    database_of,
    is_within,
    logs_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from quorumvault.backup.archiver.problems import Problem
    from quorumvault.backup.archiver.scope import Scope
    from quorumvault.backup.archiver.walk import Walk
    from quorumvault.backup.format.entries import Entry, EntryPath
    from quorumvault.backup.results import Reason

EXAMPLES: Final = 3  # each may cost the download of two chunks


@dataclass(slots=True)
class Counts:
    """Counts the files below one folder, compared with the last backup.

    Attributes:
        present: found by the walk.
        earlier: in the last backup, and not carried over, excluded or dropped.
        deleted: those of `earlier` that the walk did not find.
        excluded: in the last backup, and excluded now.
        overwritten: those of `earlier` whose content has changed.
        examples: a few of the overwritten files, each as (new entry, old entry).
    """

    path: EntryPath
    new: Entry | None
    old: Entry | None
    is_excluded: bool = False
    present: int = 0
    earlier: int = 0
    deleted: int = 0
    excluded: int = 0
    overwritten: int = 0
    examples: tuple[tuple[File, File], ...] = ()


class Comparison:
    """Compares the files that one pass over the sources finds with those of the last backup.

    Args:
        scope: what is backed up.
        walk: the walk of this pass.
        lost: folders whose files an earlier pass found missing, as on an unplugged disk.
        copy: returns a file of the last backup with usable chunks; None if they are gone.

    Attributes:
        lost: the given folders plus those that this pass finds lost, which the next pass carries
            over.
        carried: number of files carried over, by the path of their problem.
        unavailable: like `carried`, for files that the storage no longer has.
        sources: the `Counts` of each source.
        emptied: the counts of the outermost other folders that are empty now, or whose files are
            no longer carried over.
        new_links, new_times: the symlinks, and the paths with a time outside the range of the
            format, that the owner has not been told about yet.
    """

    def __init__(
        self,
        scope: Scope,
        walk: Walk,
        lost: dict[EntryPath, Problem],
        copy: Callable[[File], File | None],
    ) -> None:
        self._scope = scope
        self._walk = walk
        self._copy = copy
        self._stack: list[Counts] = []
        self._above_lost = {path[:length] for path in lost for length in range(1, len(path))}
        # Maps each log of a carried-over database to the path that has the problem.
        self._logs: dict[EntryPath, EntryPath] = {}
        self.lost = dict(lost)
        self.carried: Counter[EntryPath] = Counter()
        self.unavailable: Counter[EntryPath] = Counter()
        self.sources: list[Counts] = []
        self.emptied: list[Counts] = []
        self.new_links: list[EntryPath] = []
        self.new_times: list[EntryPath] = []

    def merge(self, entries: Iterable[Entry], last: Iterator[Entry]) -> Iterator[Entry]:
        """Yield the entries that this pass found, plus those carried over from the last backup."""
        stack = self._stack
        folder: EntryPath = ()
        for path, new, old in _join(entries, last):
            while len(stack) >= len(path):
                self._leave()
            has_folder = type(new) is Folder or type(old) is Folder  # faster than isinstance
            if not stack or has_folder:
                stack.append(Counts(path, new, old, bool(stack) and stack[-1].is_excluded))
            entry = new
            self._note_change(new, old)
            if self._logs and path in self._logs and not has_folder:
                # A newer log would corrupt the database that is carried over.
                entry = old and self._keep(old, self._logs[path])
            elif new is None and old is not None:
                entry = self._carry(old, has_parent=is_within(folder, path[:-1]))
            elif type(new) is not Folder:
                stack[-1].present += 1
                stack[-1].earlier += old is not None
            elif path in self.lost and isinstance(old, Folder):
                # Keep the old disk id for the next backup to compare with.
                entry = old
            if entry is not None:
                folder = path if type(entry) is Folder else path[:-1]
                yield entry
        while stack:
            self._leave()

    def add_moved(
        self,
        entries: Iterable[Entry],
        earlier_pass: Iterator[Entry],
        copy: Callable[[File], File | None],
    ) -> Iterator[Entry]:
        """Yield this pass's entries, plus those that only the previous pass found.

        Such a file may have been moved during this pass, into a folder that was already listed.
        """
        folder: EntryPath = ()
        for path, new, old in _join(entries, earlier_pass):
            entry = new
            if (
                new is None
                and is_within(folder, path[:-1])
                and not (self._cause(path) or database_of(path))
            ):
                entry = copy(old) if isinstance(old, File) else old
            if entry is not None:
                folder = path if type(entry) is Folder else path[:-1]
                yield entry

    def _note_change(self, new: Entry | None, old: Entry | None) -> None:
        if new is None or (new == old and not self._scope.is_new_version):
            return
        if type(new) is Symlink:
            self.new_links.append(new.path)
        elif type(old) is File and type(new) is File and _is_overwritten(new, old):
            self._stack[-1].overwritten += not self._scope.is_dropped(new.path)
            self._stack[-1].examples = (*self._stack[-1].examples, (new, old))[-EXAMPLES:]
        was_told = old and old.mtime_ns == new.mtime_ns and not self._scope.is_new_version
        if abs(new.mtime_ns) >= INT64 and not was_told:
            self.new_times.append(new.path)

    def _carry(self, old: Entry, *, has_parent: bool) -> Entry | None:
        """Decide whether to carry over an entry that the walk did not find."""
        path, counts, is_folder = old.path, self._stack[-1], isinstance(old, Folder)
        cause = self._cause(path)
        database = None if is_folder else database_of(path)
        if self._scope.is_dropped(path) or (database and self._scope.is_dropped(database)):
            return None
        if counts.is_excluded or self._walk.is_excluded(path, folder=is_folder):
            counts.is_excluded |= is_folder
            counts.excluded += not is_folder
            return None
        if is_folder:
            return old if has_parent and (cause or path in self._above_lost) else None
        if database is not None and self._walk.is_file(database):
            return None  # an old log would damage the database as it is now
        if cause is None or not has_parent:
            if not (is_log_index(self._walk, path) or is_super_journal(path)):
                counts.earlier += 1
                counts.deleted += 1
            return None
        entry = self._keep(old, cause)
        if isinstance(entry, File) and (may_be_database(entry.size) or cause == path):
            self._logs = {log: why for log, why in self._logs.items() if log > path}
            self._logs |= dict.fromkeys(logs_of(path), cause)
        return entry

    def _keep(self, old: Entry, cause: EntryPath) -> Entry | None:
        entry = self._copy(old) if isinstance(old, File) else old
        (self.unavailable if entry is None else self.carried)[cause] += 1
        return entry

    def _cause(self, path: EntryPath) -> EntryPath | None:
        """Return the path that explains why `path` is missing, or None if it was deleted.

        That is the nearest unreadable path at or above it, or else the outermost folder above it
        whose files have vanished, as on an unplugged disk.
        """
        problems, lost = self._walk.problems, None
        for length in range(len(path), 0, -1):
            above = path[:length]
            if above in problems.found or above in problems.databases:
                return above
            if above in self.lost:
                lost = above
        return lost

    def _leave(self) -> None:
        counts = self._stack.pop()
        if counts.deleted and (reason := self._why_lost(counts)):
            self.lost.setdefault(counts.path, self._walk.problems.lost(counts.path, reason))
        if not self._stack:
            self.sources.append(counts)
            return
        is_empty = isinstance(counts.new, Folder) and not counts.present
        if counts.deleted and (is_empty or counts.path in self._scope.carried):
            while self.emptied and is_within(self.emptied[-1].path, counts.path):
                self.emptied.pop()
            self.emptied.append(counts)
        parent = self._stack[-1]
        parent.present += counts.present
        parent.earlier += counts.earlier
        parent.deleted += counts.deleted
        parent.excluded += counts.excluded
        parent.overwritten += counts.overwritten
        parent.examples = (*parent.examples, *counts.examples)[-EXAMPLES:]

    def _why_lost(self, counts: Counts) -> Reason | None:
        new, old = counts.new, counts.old
        if not isinstance(old, Folder) or not (old.disk or len(counts.path) == 1):
            return None
        if not isinstance(new, Folder):
            return "missing" if new is None else None
        if not counts.present:
            return "empty"
        # If an earlier backup found the wrong disk here, `earlier` includes the files of that disk.
        carried = self._scope.carried.get(counts.path)
        replaced = new.disk != old.disk or carried is not None
        return (
            "other-disk" if replaced and 2 * counts.deleted > (carried or counts.earlier) else None
        )


def _is_overwritten(new: File, old: File) -> bool:
    """Whether the file was written since the last backup, and now has different chunks.

    Different chunks alone prove nothing: they also change with the key, or when another file in the
    same pack changes.
    """
    in_place = new.inode == old.inode and old.ctime_ns not in {0, new.ctime_ns}
    written = in_place or (new.size, new.mtime_ns) != (old.size, old.mtime_ns)
    return written and new.parts != old.parts


def _join(
    entries: Iterable[Entry], earlier: Iterator[Entry]
) -> Iterator[tuple[EntryPath, Entry | None, Entry | None]]:
    """Join two sorted lists by path; yields (path, new entry, old entry)."""
    old = next(earlier, None)
    for new in entries:
        while old is not None and old.path < new.path:
            yield old.path, None, old
            old = next(earlier, None)
        if old is not None and old.path == new.path:
            yield new.path, new, old
            old = next(earlier, None)
        else:
            yield new.path, new, None
    while old is not None:
        yield old.path, None, old
        old = next(earlier, None)
