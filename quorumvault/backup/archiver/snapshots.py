"""Copies each database that is in use to the local disk, so that it may change during its upload.

An app may move rows between its databases, so all databases of a backup are saved as of one point
in time, called the *moment*. Those in use are copied as they were then, and every pass sees these
copies. The others must be unchanged at the end of the last pass. If one has changed, the backup
chooses a new moment, and copies that database too.

A database that has no copy from the moment may be copied separately when a pass reaches it. Without
any copy, it is read in place like any other file, and `databases.py` checks the result.
"""

from __future__ import annotations

import bisect
import contextlib
import time
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.database_copy import BusyError, DatabaseCopy, LockedError
from quorumvault.backup.archiver.database_detection import (
    is_database,
    is_named_like_database,
    may_be_database,
    resembles_database,
)
from quorumvault.backup.archiver.databases import is_log_index
from quorumvault.backup.archiver.joint_copy import JointCopy
from quorumvault.backup.archiver.lookalikes import Lookalikes
from quorumvault.backup.archiver.moment import Files, Moment
from quorumvault.backup.archiver.open_files import BUSY_S
from quorumvault.backup.archiver.schedule import is_bulk
from quorumvault.backup.archiver.source_file import fingerprint
from quorumvault.backup.archiver.spool import SpoolError
from quorumvault.backup.format.entries import CONTENT_BYTES, database_of

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterator

    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import EntryPath, File

MOMENTS: Final = 4
"""The most times that one backup tries to capture all databases as of one point in time."""
SMALL_BYTES: Final = 512 << 10
"""Databases of up to this size share packs, so a change to one uploads the others again."""


class Snapshots:
    """The copies of the databases of one backup.

    Attributes:
        databases: the databases that the latest walk has found.
        copies: for each copied database, the database and then its logs.
        tried: the databases that were copied, or could not be.
        wanted: those, and the ones that the next pass copies because reading them in place failed.
        apart: the databases that the latest pass may have saved as of a different time than the
            others.
        unproven: files that are treated as databases as a precaution. No message calls them
            databases.
    """

    def __init__(self, spool: Spool, stop: threading.Event) -> None:
        self.spool = spool
        self._stop = stop
        self.databases: set[EntryPath] = set()
        self.copies: dict[EntryPath, list[Found]] = {}
        self.tried: set[EntryPath] = set()
        self.wanted: set[EntryPath] = set()
        self.apart: set[EntryPath] = set()
        self.unproven: set[EntryPath] = set()
        self._lookalikes = Lookalikes()
        self._stalled: set[EntryPath] = set()
        self._others: set[int] = set()  # hashed fingerprints of files that are no databases
        self._members: set[EntryPath] = set()  # the databases that were known at the moment
        self._members_so_far: set[EntryPath] = set()  # those of all moments
        self._moment = Moment({}, {}, set(), set())
        self._moments = 0
        self._copied_together: set[EntryPath] = set()
        self._too_busy: set[EntryPath] = set()

    def add(self, walk: Walk, found: Found) -> None:
        """Check whether a file that the walk has found is a database, and if so remember it."""
        path = found.path
        if not (found.size and may_be_database(found.size)) or found.database not in {None, path}:
            return
        key = hash((fingerprint(found.status), found.database))
        if path in self._members:
            self.databases.add(path)
            if found.database:
                self.unproven.discard(path)
        elif key not in self._others and not is_log_index(walk, path):
            with contextlib.suppress(OSError), walk.opened(path, beside=path) as descriptor:
                if descriptor is not None and resembles_database(descriptor):
                    is_named = is_named_like_database(path) and not is_bulk(found)
                    if found.database or is_named or is_database(descriptor):
                        self.databases.add(path)
                        return
                    if not is_bulk(found):
                        self._lookalikes.add(walk, path, descriptor)
                self._others.add(key)

    # ------------------------------------------------------------ the moment

    def take_moment(self, walk: Walk, in_use: set[EntryPath]) -> None:
        """Discard all copies, and copy the databases again as of a new point in time.

        The databases in `in_use` are copied in addition to those that are already `wanted`.
        """
        self._moments += 1
        self._members = set(self.databases)
        self._members_so_far |= self._members
        self.tried -= self.copies.keys()
        self.copies, self._copied_together = {}, set()
        self.spool.close()
        if len(self._members) > 1:
            in_use = in_use | self._small_and_busy(walk)
            wanted = ((self.wanted | in_use) & self._members) - self.tried - self._too_busy
            joint = JointCopy(
                walk, self._members, wanted, self.spool, self._stop, too_busy=self._too_busy
            )
            self._moment, self.copies = joint.take()
            self._too_busy |= joint.too_busy
            self._copied_together = set(self.copies)
            self.tried |= self._copied_together
            self.wanted |= wanted | self._copied_together | joint.too_busy

    def _small_and_busy(self, walk: Walk) -> set[EntryPath]:
        """Return the small databases that have changed recently, and so should be copied.

        The result is empty if all small databases together are cheap to upload again. A recent
        change is the only sign of use that a database in the default journal mode shows between its
        commits.
        """
        statuses = ((path, walk.status(path)) for path in self._members)
        small = {path: each for path, each in statuses if each and each.st_size <= SMALL_BYTES}
        if sum(each.st_size for each in small.values()) <= CONTENT_BYTES:
            return set()
        return {path for path, each in small.items() if time.time() - each.st_ctime < BUSY_S}

    def check_moment(self, walk: Walk) -> None:
        """After a pass, find the databases that may not be saved as of the common point in time.

        They are stored in `apart`. A database that could not be saved at all is reported elsewhere.
        """
        problems, moment = walk.problems, self._moment
        certain, possible = self._lookalikes.changed(walk)
        # A file that may be a database joins the next moment. Deleted files cause only one new
        # moment, because a cache deletes such files all the time.
        possible -= self.databases | self._members_so_far
        if self._moments > 1:
            possible = set(filter(walk.is_file, possible))
        self.unproven = (self.unproven | possible) - certain
        self.databases.update(filter(walk.is_file, certain | possible))
        saved = self._members | self.databases | possible
        saved = saved.difference(problems.databases, problems.found)
        self._stalled = {p for p in moment.stalled if Files.of(walk, p) == moment.files[p]}
        self.apart = set()
        for path in saved if len(saved) > 1 else ():
            is_of_moment = path in self._copied_together or (
                Files.of(walk, path) == moment.files.get(path)
            )
            if not is_of_moment or path not in self.databases or path in moment.committing:
                self.apart.add(path)

    @property
    def needs_new_moment(self) -> bool:
        """Whether to copy the databases again, so that all are saved as of the same time."""
        return self._moments < MOMENTS and not self.apart <= self._too_busy | self._stalled

    # ------------------------------------------------------------ a pass

    def substitute(
        self, walk: Walk, unchanged: Callable[[Found], File | None]
    ) -> Iterator[tuple[Found, File | None]]:
        """Yield the files of the walk, with local copies in place of the copied databases.

        Each file comes with its earlier entry if it is unchanged. A changed database that has a log
        is probably open, so it is copied at once.
        """
        logs: list[Found] = []
        self.databases = set()
        for found in walk:
            self.add(walk, found)
            while logs and logs[0].path <= found.path:
                log = logs.pop(0)
                if log.path != found.path or found.entry is None:
                    yield log, None
            if self.copies and self.replaces(found):
                continue
            path, earlier = found.path, unchanged(found)
            is_wanted = (self.wanted and path in self.wanted and found.entry is None) or (
                found.database == path and not earlier and may_be_database(found.size)
            )
            if is_wanted and (copy := self.take(walk, path)):
                for log in copy[1:]:
                    bisect.insort(logs, log, key=lambda each: each.path)
                yield copy[0], unchanged(copy[0])
            else:
                yield found, earlier
        for log in logs:
            yield log, None

    def take(self, walk: Walk, path: EntryPath) -> list[Found] | None:
        """The copy of a database, which is made at the first call; None if that has failed."""
        if path not in self.tried:
            self.tried.add(path)
            self.wanted.add(path)
            try:
                with walk.opened(path, beside=path) as descriptor:
                    if descriptor is not None:
                        copy = DatabaseCopy(walk, path, descriptor, self.spool, self._stop)
                        self.copies[path] = copy.take()
            except (BusyError, SpoolError) as error:
                if isinstance(error, LockedError):
                    walk.problems.kept_locked.add(path)
                walk.problems.not_copied[path] = str(error)
            except OSError as error:
                walk.problems.not_copied[path] = f"copying it failed: {error.strerror}"
        return self.copies.get(path)

    def as_copied(self, found: Found) -> Found:
        """Return the local copy of this file if it is a copied database, or else `found` itself."""
        return self.copies[found.path][0] if found.path in self.copies else found

    def replaces(self, found: Found) -> bool:
        """Whether this file is the live log of a database that was copied.

        Such a log must be left out, because it would corrupt the copy.
        """
        return found.entry is None and found.copy is None and database_of(found.path) in self.copies
