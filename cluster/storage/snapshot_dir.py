"""The directory of snapshot files in transit.

The files are only copies, so losing one does no harm. Their names cannot contain a path.
Peers can fetch those that begin with `out-`.

An error in the Raft host ends the process, which must stay while its data directory is unavailable.
So `remove` and `free_bytes`, which the host calls as it runs, do not raise OSError.
"""

from __future__ import annotations

import io
import os
import re
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path
    from typing import BinaryIO

    from typing_extensions import Buffer

OUT_PREFIX: Final = "out-"
LEDGER_PREFIX: Final = "out-ledger"
STAT_BLOCK_BYTES: Final = 512
"""The unit of st_blocks in POSIX, whatever the block size of the file system is."""
SYNC_BYTES: Final = 4 << 20
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")


def is_plain(name: str) -> bool:
    """Whether `name` is valid for a snapshot file. A valid name cannot lead to another folder."""
    return _NAME.fullmatch(name) is not None


def snapshot_bytes(path: Path) -> int:
    """Return the disk space that removing the files of snapshot directory `path` would free.

    Files with another hard link or on another disk free nothing. Errors count as 0 bytes.
    """
    freed = 0
    try:
        device = os.lstat(path.parent).st_dev
        for entry in path.iterdir():
            state = entry.lstat()
            alone = stat.S_ISREG(state.st_mode) and state.st_nlink == 1
            if alone and state.st_dev == device and is_plain(entry.name):
                freed += state.st_blocks * STAT_BLOCK_BYTES
    except OSError:  # absent, not readable, or a running node has just removed a file
        return freed
    return freed


class _PacedFile(io.BufferedWriter):
    """A file that is synced to disk in small steps while it is written.

    The kernel would otherwise write hundreds of megabytes at once. The store's fsync would wait
    behind them for seconds, and the node would lose the shards that it leads.
    """

    _unsynced = 0

    def write(self, data: Buffer, /) -> int:
        written = super().write(data)
        self._unsynced += written
        if self._unsynced >= SYNC_BYTES:
            self._unsynced = 0
            os.fdatasync(self.fileno())
        return written


class SnapshotDirectory:
    """Creates, reads and deletes snapshot files in an existing directory."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def _path_of(self, name: str) -> Path:
        if not is_plain(name):
            raise ValueError(f"{name[:64]!r} is not a valid name of a snapshot file")
        return self._path / name

    def create(self, name: str) -> BinaryIO:
        """Create or replace a file (mode 0600)."""
        path = self._path_of(name)
        handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
        return _PacedFile(io.FileIO(handle, "wb"))

    def open(self, name: str) -> BinaryIO:
        """Open a file; raises FileNotFoundError."""
        return self._path_of(name).open("rb")

    def remove(self, name: str) -> None:
        """Remove a file; if that fails, the next start removes it."""
        with suppress(OSError):
            self._path_of(name).unlink()

    def names(self) -> Sequence[str]:
        """Return all file names, sorted."""
        return sorted(entry.name for entry in self._path.iterdir() if is_plain(entry.name))

    def free_bytes(self) -> int:
        """Return the free disk space for this process, or 0 if the directory cannot be reached."""
        try:
            self._path.mkdir(mode=0o700, exist_ok=True)  # An operator may have deleted it.
            disk = os.statvfs(self._path)
        except OSError:
            return 0
        return disk.f_bavail * disk.f_frsize
