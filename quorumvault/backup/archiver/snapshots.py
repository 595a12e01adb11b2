"""Replaces each database that is in use by a local copy, so that it need not rest for its upload.

An app may move rows between its databases, so all databases of a backup are from one moment. Those
in use are copied as they were then, and every pass sees these copies. The others must be unchanged
at the end of the last pass. If one is not, the backup takes a new moment, and copies that one too.

A database that has no copy from the moment may get one of its own when a pass reaches it. Without
any copy, it is read in place like any other file, and `databases.py` checks the result.
"""

from __future__ import annotations

import bisect
import contextlib
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.database_copy import BusyError, DatabaseCopy, LockedError
from quorumvault.backup.archiver.database_detection import may_be_database, resembles_database
from quorumvault.backup.archiver.joint_copy import JointCopy
from quorumvault.backup.archiver.moment import Files, Moment
from quorumvault.backup.archiver.source_file import fingerprint
from quorumvault.backup.archiver.spool import SpoolError
from quorumvault.backup.format.entries import database_of

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterator

    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import File, Path

MOMENTS: Final = 4
"""The most moments that one backup tries."""


class Snapshots:
    """The copies of the databases of one backup.

    Attributes:
        databases: the databases that the latest walk has found.
        copies: for each copied database, the database and then its logs.
        tried: the databases that were copied, or could not be.
        wanted: those, and the ones that the next pass copies because reading them in place failed.
        apart: the databases that the latest pass may not have as they were at the moment.

    """

    def __init__(self, spool: Spool, stop: threading.Event) -> None:
        self.spool = spool
        self._stop = stop
        self.databases: set[Path] = set()
        self.copies: dict[Path, list[Found]] = {}
        self.tried: set[Path] = set()
        self.wanted: set[Path] = set()
        self.apart: set[Path] = set()
        self._others: set[int] = set()  # hashed fingerprints of files that are no databases
        self._members: set[Path] = set()  # the databases that were known at the moment
        self._moment = Moment({}, {}, set())
        self._moments = 0
        self._copied_together: set[Path] = set()
        self._too_busy: set[Path] = set()

    def add(self, walk: Walk, found: Found) -> None:
        """Note an entry of a walk, which may be a database."""
        path = found.path
        if not (found.size and may_be_database(found.size)) or found.database not in {None, path}:
            return
        if found.database or path in self._members:
            self.databases.add(path)
        elif (key := hash(fingerprint(found.status))) not in self._others:
            with contextlib.suppress(OSError), walk.opened(path, beside=path) as descriptor:
                if descriptor is not None and resembles_database(descriptor):
                    self.databases.add(path)
                else:
                    self._others.add(key)

    # ------------------------------------------------------------ the moment

    def take_moment(self, walk: Walk, in_use: set[Path]) -> None:
        """Replace all copies by those of a new moment, and also copy the databases `in_use`."""
        self._moments += 1
        self._members = set(self.databases)
        self.tried -= self.copies.keys()
        self.copies, self._copied_together = {}, set()
        self.spool.close()
        if len(self._members) > 1:
            wanted = ((self.wanted | in_use) & self._members) - self.tried - self._too_busy
            joint = JointCopy(walk, self._members, wanted, self.spool, self._stop)
            self._moment, self.copies = joint.take()
            self._too_busy |= joint.too_busy
            self._copied_together = set(self.copies)
            self.tried |= self._copied_together
            self.wanted |= wanted

    def check_moment(self, walk: Walk) -> None:
        """Set `apart` after a pass. A database that could not be saved is reported elsewhere."""
        problems, moment = walk.problems, self._moment
        saved = (self._members | self.databases).difference(problems.databases, problems.found)
        self.apart = set()
        for path in saved if len(saved) > 1 else ():
            is_of_moment = path in self._copied_together or (
                Files.of(walk, path) == moment.files.get(path)
            )
            if not is_of_moment or path not in self.databases or path in moment.committing:
                self.apart.add(path)

    @property
    def needs_new_moment(self) -> bool:
        """Whether another moment may bring the databases together."""
        return self._moments < MOMENTS and not self.apart <= self._too_busy

    # ------------------------------------------------------------ a pass

    def substitute(
        self, walk: Walk, unchanged: Callable[[Found], File | None]
    ) -> Iterator[tuple[Found, File | None]]:
        """The walk with the copies in it, and the earlier entry of each unchanged file.

        A changed database that has a log is probably open, so it is copied at once.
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

    def take(self, walk: Walk, path: Path) -> list[Found] | None:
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

    def replaces(self, found: Found) -> bool:
        """Whether this is the live log of a copied database, which it would corrupt."""
        return found.entry is None and found.copy is None and database_of(found.path) in self.copies
