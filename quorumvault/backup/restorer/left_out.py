"""Decides whether a restore can continue when the target's disk refuses one entry.

Nothing predicts which names, sizes or kinds of files a disk accepts: each entry is tried. If it is
refused while the disk still takes other files, a partial restore leaves it out and lists it. A disk
that is full or takes no file at all ends the restore with one error.
"""

from __future__ import annotations

import errno
import os
import threading
from typing import TYPE_CHECKING

from quorumvault.backup.errors import NameNotPossible
from quorumvault.backup.format.entries import File
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.databases import database_of, may_be_database
from quorumvault.backup.restorer.notices import Difference
from quorumvault.backup.restorer.safe_moves import DISK_FULL, NAME_REFUSED, target_error
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorumvault.backup.format.entries import Entry, EntryPath
    from quorumvault.backup.restorer.notices import Differences


class LeftOut:
    """Collects the entries that the target's disk refused to create; it is thread-safe.

    Args:
        differences: receives the cause for each entry.
        check_disk: raises a TargetError unless the disk still takes a file.
        partial: if False, the first refusal is an error.

    Attributes:
        paths: the refused entries. A folder stands for everything in it.
        colliding: those of them whose name leads to another entry, which must not be touched.
    """

    def __init__(
        self, differences: Differences, check_disk: Callable[[], None], *, partial: bool
    ) -> None:
        self._differences = differences
        self._check_disk = check_disk
        self._partial = partial
        self._lock = threading.Lock()
        self.paths: set[EntryPath] = set()
        self.colliding: set[EntryPath] = set()

    def add(self, path: EntryPath, error: OSError, *, created: bool = False) -> None:
        """Leave an entry out; raises a TargetError if the restore must end instead.

        `created` means that the entry is in the staging folder already, and has to be discarded.
        """
        if error.errno in DISK_FULL:
            raise target_error(error, path_text(path)) from error
        with self._lock:
            if path in self.paths:
                return
            self._check_disk()
            if error.errno == errno.EEXIST and not created:
                self.colliding.add(path)
            # exFAT answers ENOENT for a name that it does not allow.
            is_name = error.errno in {*NAME_REFUSED, errno.EEXIST, errno.ENOENT}
            if not self._partial:
                raise (_name_error if is_name else target_error)(error, path_text(path)) from error
            self.paths.add(path)
        if is_name:
            self._differences.add(Difference.NAME_NOT_POSSIBLE, path)
        elif error.errno == errno.EXDEV:
            self._differences.add(Difference.ON_ANOTHER_DISK, path)
        else:
            self._differences.add(Difference.ENTRY_REFUSED, path, os.strerror(error.errno or 0))

    def add_partner(self, path: EntryPath) -> None:
        """Leave out a file that is useless or incomplete without one that was refused."""
        if path not in self.paths:
            self.paths.add(path)
            self._differences.add(Difference.PARTNER_REFUSED, path)

    def add_databases(self, entries: Iterable[Entry]) -> None:
        """Leave out each database with all its logs if one of these files was refused."""
        items: dict[EntryPath, list[EntryPath]] = {}
        for file in (entry for entry in entries if isinstance(entry, File)):
            if (database := database_of(file.path)) in items:
                items[database].append(file.path)
            elif may_be_database(file.size):
                items[file.path] = [file.path]
        for item in items.values():
            for path in () if self.paths.isdisjoint(item) else item:
                self.add_partner(path)

    def covers(self, path: EntryPath) -> bool:
        """Whether the entry or a folder above it is left out."""
        return any(path[:length] in self.paths for length in range(len(path), 0, -1))


def _name_error(error: OSError, name: str) -> NameNotPossible:
    why = f"this disk does not allow the name {name} ({error.strerror})"
    if error.errno == errno.EEXIST:
        why = f"this disk does not distinguish {name} from another name"
    advice = "restore to another disk, or only the other files"
    return NameNotPossible(Message(f"{why}; {advice}", Remedy("restore-part")))
