"""Replaces each database that is in use by a local copy, so that it need not rest for its upload.

A database is copied at most once in a backup, and every later pass sees that copy. Without a copy,
it is read in place like any other file, and `databases.py` checks the result.
"""

from __future__ import annotations

import bisect
from typing import TYPE_CHECKING

from quorumvault.backup.archiver.database_copy import BusyError, DatabaseCopy
from quorumvault.backup.archiver.database_detection import may_be_database
from quorumvault.backup.archiver.spool import SpoolError
from quorumvault.backup.format.entries import database_of

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterator

    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import File, Path


class Snapshots:
    """The copies of the databases of one backup.

    Attributes:
        copies: for each copied database, the database and then its logs.
        tried: the databases that were copied, or could not be.
        wanted: those, and the ones that the next pass copies because reading them in place failed.

    """

    def __init__(self, spool: Spool, stop: threading.Event) -> None:
        self.spool = spool
        self._stop = stop
        self.copies: dict[Path, list[Found]] = {}
        self.tried: set[Path] = set()
        self.wanted: set[Path] = set()

    def substitute(
        self, walk: Walk, unchanged: Callable[[Found], File | None]
    ) -> Iterator[tuple[Found, File | None]]:
        """The walk with the copies in it, and the earlier entry of each unchanged file.

        A changed database that has a log is probably open, so it is copied at once.
        """
        logs: list[Found] = []
        for found in walk:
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
                walk.problems.not_copied[path] = str(error)
            except OSError as error:
                walk.problems.not_copied[path] = f"copying it failed: {error.strerror}"
        return self.copies.get(path)

    def replaces(self, found: Found) -> bool:
        """Whether this is the live log of a copied database, which it would corrupt."""
        return found.entry is None and found.copy is None and database_of(found.path) in self.copies
