"""Watches files that may be encrypted databases, but have no log, lock or database-like name.

Most of them are archives, videos or encrypted disks. Such a file needs to be saved together with
the databases only if it changes, and the change tells what it is. SQLCipher keeps its salt in the
first 16 bytes, and a commit with a journal encrypts the rest of the first page again. In WAL mode
the first page may stay as it is, but a log comes and goes in the folder.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.archiver.source_file import fingerprint

if TYPE_CHECKING:
    from quorumvault.backup.archiver.walk import Walk
    from quorumvault.backup.format.entries import EntryPath

_SALT_BYTES: Final = 16


class _State(NamedTuple):
    file: tuple[int, ...]
    folder: tuple[int, ...] | None  # None if the file is itself a source
    head: bytes


class Lookalikes:
    """The files that may be encrypted databases, as the backup first saw them."""

    def __init__(self) -> None:
        self._first: dict[EntryPath, _State] = {}

    def add(self, walk: Walk, path: EntryPath, descriptor: int) -> None:
        """Record the state of an open file the first time that it is seen; raises OSError."""
        self._first.setdefault(path, _state(walk, path, descriptor))

    def changed(self, walk: Walk) -> tuple[set[EntryPath], set[EntryPath]]:
        """Return the changed files that are certainly databases, and those that may be."""
        certain, possible = set(), set()
        for path, first in self._first.items():
            status = walk.status(path)
            if status is None:
                possible.add(path)
            elif fingerprint(status) != first.file:
                with contextlib.suppress(OSError), walk.opened(path, beside=path) as descriptor:
                    now = None if descriptor is None else _state(walk, path, descriptor)
                    if now is None or now.head[:_SALT_BYTES] != first.head[:_SALT_BYTES]:
                        continue
                    if now.head != first.head:
                        certain.add(path)
                    elif now.folder is None or now.folder != first.folder:
                        possible.add(path)
        return certain, possible


def _state(walk: Walk, path: EntryPath, descriptor: int) -> _State:
    folder = walk.status(path[:-1]) if len(path) > 1 else None
    return _State(
        fingerprint(os.fstat(descriptor)),
        folder and fingerprint(folder),
        os.pread(descriptor, 2 * _SALT_BYTES, 0),
    )
