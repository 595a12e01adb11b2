"""Recognises what a backup leaves out of a source without being asked.

The storage's folder is left out because the backup would otherwise contain itself. A profile or a
file with the 64 digits is left out because it holds a key, perhaps that of another backup. A socket
or a named pipe has no contents to save.
"""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from quorumvault.backup.archiver.sources import places_in
from quorumvault.backup.format.keys import BACKUP_KEY_BYTES
from quorumvault.backup.key.digits import show_digits

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Collection, Mapping, Sequence

    from quorumvault.backup.archiver.sources import Source
    from quorumvault.backup.format.entries import EntryPath

Kind: TypeAlias = Literal["storage", "profile", "digits", "socket", "pipe"]

_DIGITS_FILE: Final = show_digits(bytes(BACKUP_KEY_BYTES)).encode() + b"\n"
DIGITS_FILE_BYTES: Final = len(_DIGITS_FILE)
_DIGITS: Final = re.compile(_DIGITS_FILE.replace(b"0", b"[0-9a-f]"))
_PROFILES: Final = ({b"key.current"}, {b"key.next"}, {b"lock", b"series.json"})
"""A folder is a profile if it has `profile.json` and one of these sets of names. The last set
identifies a profile whose key is in a separate key store."""


class LeftOut:
    """Recognises the things in the sources that a backup always leaves out.

    `own` holds the folders of the backup itself: its profile and its storage.

    Attributes:
        found: what the walks have left out so far.
    """

    def __init__(self, sources: Sequence[Source], own: Mapping[pathlib.Path, Kind]) -> None:
        self.found: dict[EntryPath, Kind] = {}
        # The path finds a storage that this backup creates; the inode finds it under another name.
        self._by_path: dict[EntryPath, Kind] = {}
        self._by_inode: dict[tuple[int, int], Kind] = {}
        for folder, kind in own.items():
            for path in places_in(sources, os.fsencode(os.path.realpath(folder))):
                self._by_path[path] = kind
            if os.path.exists(folder):  # noqa: PTH110 - Path.exists may raise
                status = folder.stat()
                self._by_inode[status.st_dev, status.st_ino] = kind

    def own_folder(self, path: EntryPath, status: os.stat_result) -> Kind | None:
        """Return whether the path is this backup's own profile or storage folder, and which one."""
        return self._by_path.get(path) or self._by_inode.get((status.st_dev, status.st_ino))


def is_profile(names: Collection[bytes]) -> bool:
    """Whether a folder with these names in it is a profile."""
    return b"profile.json" in names and any(each.issubset(names) for each in _PROFILES)


def holds_digits(descriptor: int) -> bool:
    """Whether the file has the digits of some key, exactly as they are shown."""
    return _DIGITS.fullmatch(os.pread(descriptor, DIGITS_FILE_BYTES + 1, 0)) is not None
