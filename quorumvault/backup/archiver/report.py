"""Tells the owner what a backup carried over, left out, or no longer has."""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.source_file import READS_ATTRIBUTES
from quorumvault.backup.archiver.sources import drop_remedy, local_text
from quorumvault.backup.errors import BackupError
from quorumvault.backup.format.documents import KeptPath
from quorumvault.backup.format.entries import is_within
from quorumvault.backup.paths import path_text
from quorumvault.backup.patterns import quoted
from quorumvault.backup.results import Kept, Notice
from quorumvault.backup.series import DAY_S
from quorumvault.backup.stored import read_chunk
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.archiver.carry_over import Comparison, Counts
    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.archiver.left_out import Kind
    from quorumvault.backup.archiver.problems import Problem
    from quorumvault.backup.archiver.scope import Scope
    from quorumvault.backup.format.entries import EntryPath, File

SHRUNK: Final = 5
"""The owner is told when a source loses at least 1/SHRUNK of its files."""
MIN_OVERWRITTEN: Final = 10
"""The owner is told about overwritten files only if there are at least this many, because a few
databases change every day. They must also be at least 1/SHRUNK of the source's files."""
MIN_EMPTIED: Final = 100
"""The owner is told when a folder with at least this many files is emptied. Smaller folders, such
as an outbox, are often emptied on purpose."""
MAX_NAMED: Final = 10
"""A notice names at most this many paths."""
MAX_KEPT_PATHS: Final = 256
"""A manifest records the origin of at most this many carried-over paths."""

_TOLD_ONCE: Final[dict[Kind, bytes]] = {"socket": b"\0sockets", "pipe": b"\0pipes"}
"""Sockets and pipes come and go, so each of the two kinds is reported only the first time."""
_LEFT_OUT: Final[dict[Kind, str]] = {
    "digits": "Files with the 64 digits of a key are left out; move them to another device",
    "pipe": "Named pipes are left out, because they have no contents",
    "profile": "Backup profiles are left out, because they hold keys",
    "socket": "Sockets are left out, because they have no contents",
    "storage": "The storage of this backup is left out, with everything in its folder",
}


def unmatched_patterns(scope: Scope, history: BackupHistory) -> Iterator[Notice]:
    """Warn about new exclude patterns that have matched nothing.

    Patterns that the last backup also used are not reported, because a pattern such as *.tmp often
    has nothing to match.
    """
    earlier = set(history.series.state.patterns)
    for pattern in scope.exclude.unmatched:
        if os.fsencode(pattern) not in earlier:
            message = Message(
                f"The pattern {quoted(pattern)} matched nothing, so it excludes nothing. ",
                Remedy("fix-pattern", "Each pattern is"),
                " one name ('*.tmp'), one full path, or the end of a path ('app/cache').",
            )
            yield Notice("pattern-unmatched", message)


class Report:
    """Describes for the user what one pass over the sources carried over, left out or lost."""

    def __init__(self, scope: Scope, history: BackupHistory, comparison: Comparison) -> None:
        self._scope = scope
        self._history = history
        self._comparison = comparison
        self._earlier_patterns = history.series.state.patterns

    def remember(self) -> None:
        """Record this backup's exclude patterns and carried-over paths in the device's state.

        The next backup compares with them to decide what is new to the user.
        """
        state, carried = self._history.series.state, self._comparison.carried
        marks = {self._mark(path, kind) for path, kind in self._scope.left_out.found.items()}
        marks.update({*_TOLD_ONCE.values()}.intersection(state.patterns))
        state.patterns = (*map(os.fsencode, self._scope.exclude.patterns), *sorted(marks))
        state.carried = tuple((each.path, carried[each.path]) for each in self.kept_paths())

    def kept_paths(self) -> tuple[KeptPath, ...]:
        """Return the carried-over paths, each with the backup that last read it from the disk."""
        paths = sorted(self._comparison.carried, key=len)[:MAX_KEPT_PATHS]
        return tuple(map(self._origin, sorted(paths)))

    def _origin(self, path: EntryPath) -> KeptPath:
        """Return a carried-over path with the number and time of the backup that last read it."""
        if self._history.last is None or not self._comparison.carried[path]:
            return KeptPath(path, 0, 0)
        last = self._history.last.manifest
        origin = next((each for each in last.kept if is_within(path, each.path)), last)
        return KeptPath(path, origin.generation, origin.created_s)

    def skipped(self) -> tuple[str, ...]:
        """The paths that could not be read, for `Made.skipped`."""
        problems = self._scope.problems
        return tuple(map(problems.text, sorted(problems.found | problems.databases)))

    def kept(self) -> Iterator[Kept]:
        """What was carried over or left out, and why, for `Made.kept`."""
        problems, comparison = self._scope.problems, self._comparison
        for path, problem in sorted(
            (comparison.lost | problems.found | problems.databases).items()
        ):
            had_files = comparison.carried[path] or comparison.unavailable[path]
            may_skip = self._scope.options.skip_unreadable and problem.reason != "missing"
            if had_files or path in problems.databases or (path in problems.found and not may_skip):
                yield self._kept(path, problem)

    def _kept(self, path: EntryPath, problem: Problem) -> Kept:
        files, gone = self._comparison.carried[path], self._comparison.unavailable[path]
        origin = self._origin(path) if files else KeptPath(path[:1], 0, 0)  # it may be too long
        message = f"{problem.why}; "
        if files:
            message += (
                f"{_files(files)} {'stays' if files == 1 else 'stay'} as of backup"
                f" {origin.generation} ({_date(origin.created_s)})"
            )
        else:
            message += "it is not in this backup"
        if gone:
            message += f", and this storage has no copy of {_files(gone)} of it"
        advice = problem.advice[0].upper() + problem.advice[1:]
        return Kept(
            path=self._scope.problems.text(path),
            reason=problem.reason,
            files=files,
            unavailable=gone,
            generation=origin.generation,
            created_s=origin.created_s,
            message=Message(f"{message}. {advice}", problem.remedy),
        )

    def notices(self) -> Iterator[Notice]:
        """The warnings about this backup, for `Made.notices`."""
        shrunk = {each.path[0] for each in self._comparison.sources if _has_shrunk(each)}
        folders = [
            each
            for each in self._comparison.emptied
            if each.path[0] not in shrunk
            and (each.deleted >= MIN_EMPTIED or each.path in self._scope.carried)
        ]
        for counts in (*self._comparison.sources, *folders):
            text = self._scope.problems.text(counts.path)
            if _has_shrunk(counts):
                what = f"{text} no longer has {counts.deleted:,} of its {_files(counts.earlier)}"
                yield Notice("files-deleted", self._with_older_backup(what, counts.path))
            if counts.excluded and len(counts.path) == 1:
                what = f"Backups now exclude {_files(counts.excluded)} of {text}"
                yield Notice("files-excluded", self._with_older_backup(what, counts.path))
            many = counts.overwritten >= max(MIN_OVERWRITTEN, counts.earlier / SHRUNK)
            if many and not all(self._has_same_content(*each) for each in counts.examples):
                what = f"{counts.overwritten:,} of the {_files(counts.earlier)} of {text} changed"
                message = self._with_older_backup(what, counts.path, overwritten=True)
                yield Notice("files-overwritten", message)
        yield from self._not_as_on_disk()
        yield from self._excluded_sources()
        yield from self._left_out()
        for path in self._scope.unknown_drops:
            yield Notice(
                "nothing-dropped", f"{path} is in no source of this device, so nothing was dropped."
            )
        if not READS_ATTRIBUTES and not self._history.has_backups:
            yield Notice(
                "attributes-not-kept",
                "On this system, extended attributes and ACLs are not backed up.",
            )
        yield from self._history.notices

    def _not_as_on_disk(self) -> Iterator[Notice]:
        """Warn about the files whose backup may be incomplete, or may differ from the original."""
        scope, comparison = self._scope, self._comparison
        growing = "These files were growing, and are saved as far as they were read"
        problems = scope.problems
        unsaved = {*problems.found, *problems.databases}
        locked = (
            "These databases were idle, but locked and without a log, so their backup is damaged if"
            " a transaction was open. To be sure, close their program or use WAL mode"
        )
        interrupted = (
            "The program of these databases ended during a commit to several of them, so they may"
            " be damaged after a restore. Open them with that program, and back up again"
        )
        apart = (
            "These databases kept changing or were in the middle of a transaction, and may not be"
            " saved as of the same moment as the others. Rows that moved between databases"
            " meanwhile may be missing after a restore. To be sure, back up again while their"
            " program rests"
        )
        times = "Times before 1677 or after 2262 are saved as the nearest possible time for"
        links = "These symlinks lead out of the backup; to back up their targets, name those too"
        for code, what, paths in (
            ("file-growing", growing, sorted(problems.growing)),
            ("database-locked", locked, sorted(problems.locked - unsaved)),
            ("database-interrupted", interrupted, sorted(problems.interrupted - unsaved)),
            ("databases-apart", apart, sorted(scope.snapshots.apart - scope.snapshots.unproven)),
            ("time-not-kept", times, comparison.new_times),
            ("link-not-followed", links, [*filter(scope.leads_outside, comparison.new_links)]),
        ):
            if paths:
                yield Notice(code, f"{what}: {self._some(paths)}.")

    def _left_out(self) -> Iterator[Notice]:
        """Name what was left out without being asked, unless an earlier backup has named it."""
        new: dict[Kind, list[EntryPath]] = {}
        for path, kind in self._scope.left_out.found.items():
            if self._mark(path, kind) not in self._earlier_patterns:
                new.setdefault(kind, []).append(path)
        for kind, paths in sorted(new.items()):
            yield Notice("left-out", f"{_LEFT_OUT[kind]}: {self._some(paths)}.")

    def _mark(self, path: EntryPath, kind: Kind) -> bytes:
        """Return the marker which records that the owner was told about this left-out path.

        Markers are saved among the exclude patterns. They begin with a zero byte, which no pattern
        contains.
        """
        return _TOLD_ONCE.get(kind) or b"\0" + self._scope.problems.text(path).encode()

    def _some(self, paths: list[EntryPath]) -> str:
        names = ", ".join(map(self._scope.problems.text, sorted(paths, key=len)[:MAX_NAMED]))
        return names + (f" and {len(paths) - MAX_NAMED:,} more" if len(paths) > MAX_NAMED else "")

    def _excluded_sources(self) -> Iterator[Notice]:
        """Warn about an excluded source in every backup, because its last copy will expire."""
        for source in self._scope.sources:
            if not source.optional and self._scope.exclude.matches(
                (source.name,),
                source.parent,
                folder=os.path.isdir(source.path),  # noqa: PTH112 - bytes
            ):
                text = local_text(source.path)
                message = Message(
                    f"{text} is not backed up, because a pattern excludes all of it. Name all paths"
                    " again without that pattern, or let it go",
                    drop_remedy(text),
                )
                yield Notice("source-excluded", message)

    def _has_same_content(self, new: File, old: File) -> bool:
        """Whether two versions of a small file have the same content.

        Their chunks cannot be compared instead, because a chunk changes with any file in its pack.
        """
        catalog, last, contents = self._history.catalog, self._history.last, []
        if last and new.size == old.size and len(new.parts) == len(old.parts) == 1:
            for keys, file in ((catalog.keys, new), (last.keys, old)):
                [(chunk, start, length)] = file.parts
                with contextlib.suppress(BackupError):  # in doubt, the owner is told
                    pack = read_chunk(catalog.storage, keys, chunk) if chunk else b""
                    contents.append(pack[start : start + length])
        return len(contents) == 2 and contents[0] == contents[1]

    def _with_older_backup(self, what: str, path: EntryPath, *, overwritten: bool = False) -> str:
        """Extend the sentence `what` to say which older backup still has the files at this path."""
        last, days = self._history.last, self._history.series.state.keep_days
        if last is None or all(each.name != last.name for each in self._history.catalog.backups):
            return f"{what}. The backup before this one is no longer in the storage."
        parent = os.path.dirname(self._scope.locations.get(path[0], b""))  # noqa: PTH120 - bytes
        # Suggest a restore to the original folder only if that is writable, and if its printable
        # name has no escapes, which a restore would take literally.
        in_place = os.access(parent, os.W_OK) and "\\" not in local_text(parent)
        target = local_text(parent) if in_place and not overwritten else None
        fields: dict[str, object]
        fields = {"generation": last.generation, "path": path_text(path), "target": target}
        until = _date(time.time() + days * DAY_S)
        them = "their earlier contents" if overwritten else "them"
        return Message(
            f"{what}. Backup {last.generation} has {them} at least until {until}",
            Remedy("restore-deleted", ".", fields | {"device": None}),
        )


def _has_shrunk(counts: Counts) -> bool:
    renamed = counts.deleted == 1 and counts.present >= counts.earlier
    return bool(counts.deleted) and not renamed and counts.deleted * SHRUNK >= counts.earlier


def _files(count: int) -> str:
    return "1 file" if count == 1 else f"{count:,} files"


def _date(time_s: float) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(time_s))
