"""Remembers the checks of chunks that an unfinished backup has made, so that none is repeated.

A provider may allow fewer reads in a day than one backup needs. So each check adds a line to a file
in the profile, which is removed when the backup is complete. A line is a hash of what was checked.
A lost or damaged line therefore only costs another check, and the file needs no sync.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import threading
from typing import TYPE_CHECKING, Final

from quorumvault import _files

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from quorumvault.backup.format.entries import Chunk
    from quorumvault.backup.format.keys import Keys

CHECK_LOG_PREFIX: Final = "checked-"
MAX_FILE_BYTES: Final = 256 * 1_048_576  # the checks of four million chunks
READ_BACK: Final = "read back"
"""The name under which the log records that a chunk was read back and decrypted. A check that a
chunk exists is recorded under the name of its manifest instead."""


class CheckLog:
    """Records which chunks of one key in one storage have passed which checks.

    The caller must lock the profile. Several threads may use the object.
    """

    def __init__(self, profile: Path, storage_url: str, keys: Keys) -> None:
        self._path = profile / (CHECK_LOG_PREFIX + _hash(keys.key_id + os.fsencode(storage_url)))
        self._descriptor: int | None = None
        self._lock = threading.Lock()
        self._earlier: set[bytes] = set()
        with contextlib.suppress(OSError, ValueError):
            self._earlier.update((_files.read_file(self._path, MAX_FILE_BYTES) or b"").split())

    def passed(self, check: str, chunks: Iterable[Chunk]) -> set[Chunk]:
        """Those of the chunks that have passed this check in an earlier run."""
        if not self._earlier:
            return set()
        return {chunk for chunk in chunks if _line(check, chunk) in self._earlier}

    def add(self, check: str, chunk: Chunk) -> None:
        """Record that a chunk has passed a check. Errors of the disk are ignored."""
        lines = [_line(check, chunk)]
        with self._lock, contextlib.suppress(OSError):
            if self._descriptor is None:
                # Root may be using a user's profile, and must not write to a file that it finds.
                self._path.unlink(missing_ok=True)
                self._descriptor = _files.create_file(self._path)
                lines += self._earlier
            os.write(self._descriptor, b"\n".join(lines) + b"\n")

    def remove(self) -> None:
        """Remove the file."""
        with contextlib.suppress(OSError):  # its lines stay true
            self._path.unlink()

    def close(self) -> None:
        """Close the file."""
        with self._lock, contextlib.suppress(OSError):
            descriptor, self._descriptor = self._descriptor, None
            if descriptor is not None:
                os.close(descriptor)


def _line(check: str, chunk: Chunk) -> bytes:
    return _hash(check.encode() + b"\0" + chunk.id + chunk.copy).encode()


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:32]
