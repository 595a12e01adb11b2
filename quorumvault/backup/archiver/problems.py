"""What a walk could not read, why, and what the owner can do about it."""

from __future__ import annotations

import errno
import os
import stat
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from quorumvault.backup.archiver.database_detection import is_named_like_database
from quorumvault.backup.archiver.sources import drop_remedy, exclude_remedy, local_text
from quorumvault.backup.errors import SourceChanged, SourceRefused, SourceUnreadable
from quorumvault.backup.format.entries import is_within
from quorumvault.backup.paths import path_text
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quorumvault.backup.errors import SourceError
    from quorumvault.backup.format.entries import EntryPath
    from quorumvault.backup.results import Reason


@dataclass(frozen=True, slots=True)
class Problem:
    """Why a file or folder is not backed up as it is now, and what the user can do about it."""

    reason: Reason
    why: str
    advice: str
    remedy: Remedy | Literal[""] = ""


class Problems:
    """Collects the files and folders that one backup could not save, with the reasons.

    A problem fails a device's first backup unless `skip` is set, because the user is present and
    can decide. Later backups continue, so that one file never stops the backup of all others. Two
    problems do not stop even a first backup: a database in use, which an app cannot close for the
    user, and an entry that is beyond the limits of the format.

    Args:
        sources: the full path of each source, by its name.
        first: whether this is the first backup of the device.
        skip: leave out what can't be read.

    Attributes:
        found: problems by path. Later passes skip these paths, so a failing disk or a busy file is
            tried only once.
        databases: problems by database. Later passes skip both the database and its logs, because
            neither is usable alone.
        growing: files that grew while they were read; the backup has their beginning.
        locked: idle databases that were read under a writer's lock and without a log.
        interrupted: databases whose program crashed during a commit to several of them.
        kept_locked: databases that have no local copy because no lock was granted.
        not_copied: why there is no local copy of a database; empty if it changed despite the locks.
    """

    def __init__(self, sources: Mapping[bytes, bytes], *, first: bool, skip: bool) -> None:
        self._sources = sources
        self._first = first
        self._skip = skip
        self.found: dict[EntryPath, Problem] = {}
        self.databases: dict[EntryPath, Problem] = {}
        self.growing: set[EntryPath] = set()
        self.locked: set[EntryPath] = set()
        self.interrupted: set[EntryPath] = set()
        self.kept_locked: set[EntryPath] = set()
        self.not_copied: dict[EntryPath, str] = {}

    def text(self, path: EntryPath) -> str:
        """The full path on this device, for messages."""
        return local_text(os.path.join(self._sources.get(path[0], path[0]), *path[1:]))  # noqa: PTH118

    def missing(self, path: EntryPath) -> None:
        """Report a source that does not exist, or a disk that was unplugged during the backup."""
        if self._first:
            raise SourceUnreadable(
                f"{self.text(path)} is no longer there; connect it and try again"
            )
        self.found = {each: why for each, why in self.found.items() if not is_within(each, path)}
        self.found[path] = self.lost(path, "missing")

    def lost(self, path: EntryPath, reason: Reason) -> Problem:
        """Describe a folder whose files are missing, and are therefore carried over."""
        why, advice = {
            "missing": ("was not there", "connect it and run this again"),
            "empty": ("had no files", "connect or restore it and run this again"),
            "other-disk": (
                "is not the folder that it was, and lacks most of its files",
                "connect or restore it and run this again",
            ),
            "not-named": ("was not named this time", "name it to back it up again"),
        }[reason]
        text = self.text(path)
        return Problem(reason, f"{text} {why}", f"{advice}, or let its files go", drop_remedy(text))

    def unreadable(
        self, path: EntryPath, error: OSError, database: EntryPath | None = None
    ) -> None:
        """Report a path that the system refused or failed to read."""
        text = self.text(path)
        why = f"cannot read {text}: {error.strerror}"
        if error.errno in {errno.ELOOP, errno.ENXIO, errno.EINVAL}:
            why = f"{text} was replaced by something that is not a regular file"
            self._add(path, SourceRefused, Problem("changing", why, "try again"), database)
            return
        remedy = exclude_remedy(text)
        if error.errno == errno.E2BIG and database is None:
            self.found[path] = Problem("unreadable", why, "remove some, or exclude it", remedy)
            return
        if error.errno in {errno.EACCES, errno.EPERM}:
            advice = "allow reading it, or exclude it"
        elif error.errno == errno.EDEADLK:  # macOS may not download it for this process
            why, advice = f"{text} is only in the cloud", "keep it downloaded, or exclude it"
        elif self._first or error.errno == errno.E2BIG:
            advice = "check it, or exclude it"
        else:
            advice = "the disk may be failing; restore the last good copy first"
            remedy = Remedy("restore-path", "", {"path": path_text(path)})
        self._add(path, SourceUnreadable, Problem("unreadable", why, advice, remedy), database)

    def special(self, path: EntryPath, mode: int) -> None:
        """Report a path that is neither a file nor a folder, nor a symlink inside a source."""
        text = self.text(path)
        kind = {stat.S_IFIFO: "FIFO", stat.S_IFSOCK: "socket"}.get(stat.S_IFMT(mode), "device")
        why = f"{text} is a {kind}, which can't be backed up"
        problem = Problem("unsupported", why, "exclude it", exclude_remedy(text))
        if stat.S_ISLNK(mode):
            advice = "name its target instead, or let its files go"
            problem = Problem("unsupported", f"{text} is a symlink", advice, drop_remedy(text))
        self._add(path, SourceRefused, problem)

    def too_long(self, path: EntryPath, error: ValueError) -> None:
        """Report a path that is too long for a backup."""
        why = f"{self.text(path)[:200]} can't be backed up: {error}"
        advice = "move or rename it, or exclude its folder"
        self.found[path] = Problem("unsupported", why, advice)

    def changing(
        self, path: EntryPath, tries: int, database: EntryPath | None, *, is_sqlite: bool
    ) -> None:
        """Report a file that changed during every attempt to read it."""
        text = self.text(path)
        when = f"each of the {tries} times it was read"
        if is_sqlite or database or is_named_like_database(path):
            when += self._why_not_copied(database or path)
        if is_sqlite:
            if not self._skip:  # only a database with a log cannot be skipped
                database = database or path
            why = f"{text} is a SQLite database in use: it was locked or changed {when}"
            advice = "back up a snapshot of it instead"
            remedy = Remedy("snapshot-database", "", {"path": text})
        else:
            why = f"{text} changed {when}"
            advice = "close the program that writes to it, or exclude it"
            remedy = exclude_remedy(text)
        self._add(path, SourceChanged, Problem("changing", why, advice, remedy), database)

    def inconsistent(self, database: EntryPath) -> None:
        """Report a database that changed before its log was read, in every pass."""
        text = self.text(database)
        why = (
            f"{text} is a database in use: during each attempt it was changed before its log was"
            f" read{self._why_not_copied(database)}"
        )
        advice = "back up a snapshot of it instead (SQLite: VACUUM INTO), or exclude it"
        problem = Problem("changing", why, advice, exclude_remedy(text))
        self._add(database, SourceChanged, problem, database)

    def check_something_saved(self, files: int) -> None:
        """Fail a first backup that has no file, because its only files were databases in use."""
        if self._first and not files:
            unsaved = self.databases if self._skip else self.databases | self.found
            for problem in unsaved.values():
                kind = SourceChanged if problem.reason == "changing" else SourceUnreadable
                raise kind(Message(f"{problem.why}; {problem.advice}", problem.remedy))

    def _why_not_copied(self, database: EntryPath) -> str:
        why = self.not_copied.get(database)
        return f", and {why}" if why else ""

    def _add(
        self,
        path: EntryPath,
        kind: type[SourceError],
        problem: Problem,
        database: EntryPath | None = None,
    ) -> None:
        if database is not None and database != path:
            text = self.text(database)
            problem = Problem(
                problem.reason,
                f"{problem.why}; it is the log of the database {text}, which is incomplete without"
                f" it",
                "back up a snapshot of the database instead (SQLite: VACUUM INTO), and exclude"
                " both",
                exclude_remedy(text, self.text(path)),
            )
        if kind is SourceChanged and (database or path) in self.kept_locked:
            # No other program can open it, and so none can make a snapshot.
            advice = (
                "close its program during the backup. Or have that program write a snapshot"
                " (SQLite: VACUUM INTO), and exclude the database"
            )
            remedy = exclude_remedy(self.text(database or path))
            problem = Problem(problem.reason, problem.why, advice, remedy)
        is_in_use = kind is SourceChanged and (database is not None or path in self.not_copied)
        if self._first and not (self._skip or is_in_use):
            raise kind(Message(f"{problem.why}; {problem.advice}", problem.remedy))
        if database is None:
            self.found[path] = problem
        else:
            self.databases.setdefault(database, problem)
