"""Cuts databases into small chunks, called pieces, so that a backup uploads little besides changes.

A few new rows change pages all over a database, and so nearly every chunk of 4 MiB. Each piece is
stored whole, and not as a difference, so deleted rows leave the storage with their last backup.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.database_detection import (
    HEAD_BYTES,
    SQLITE_MAGIC,
    is_named_like_database,
    looks_encrypted,
    may_be_database,
)
from quorumvault.backup.format.entries import CONTENT_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Future

    from quorumvault.backup.archiver.walk import Found
    from quorumvault.backup.format.entries import Chunk, File

MIN_PIECE_BYTES: Final = 64 << 10
MAX_PIECES: Final = 4_096
"""Pieces double in size whenever a database would have more, until they are full chunks."""
MAX_UPLOAD: Final = 1.25
"""The upload of a database that keeps changing is abandoned after this multiple of its size."""
_LENGTH_BYTES: Final = 4  # with this field of a chunk, a piece is a power of 2 and needs no padding


def piece_bytes(size: int) -> int:
    """Return the length of the small chunks into which a database of this size is cut."""
    piece = MIN_PIECE_BYTES
    while piece * MAX_PIECES < size:
        piece *= 2
    return min(piece - _LENGTH_BYTES, CONTENT_BYTES)


def is_cut_into_pieces(
    found: Found, file: File, earlier: File | None, read: Callable[[memoryview, int], None]
) -> bool:
    """Whether a large file counts as a database, and so is cut into small chunks.

    `earlier` is the file's entry in the last backup. An encrypted database looks like any encrypted
    file, of which a folder may have thousands. So it also needs a log, a name like that of a
    database, or a change since the last backup.
    """
    if not may_be_database(file.size):
        return False
    if earlier is not None and (earlier.size, earlier.mtime_ns) == (file.size, file.mtime_ns):
        # Keep the earlier cut, so that an unchanged file finds its chunks.
        return all(chunk.length <= piece_bytes(file.size) for chunk, _, _ in earlier.parts if chunk)
    head = bytearray(HEAD_BYTES)
    read(memoryview(head), 0)
    return head.startswith(SQLITE_MAGIC) or (
        looks_encrypted(head)
        and (earlier is not None or found.database is not None or is_named_like_database(file.path))
    )


class Progress:
    """Tracks the attempts to upload one database that has no local copy.

    An attempt ends when the database changes, and the next one skips the pieces that are already
    stored. So each attempt gets further, as long as the upload is faster than the changes.

    Attributes:
        position: how far the current attempt has read.
        uploads: the pieces that all attempts have queued, each with its length.
    """

    def __init__(self) -> None:
        self.position = self._furthest = 0
        self.uploads: list[tuple[Future[Chunk], int]] = []

    def end_attempt(self) -> bool:
        """Drop the queued uploads; returns whether the attempt got further than all before it."""
        self.uploads = [each for each in self.uploads if not each[0].cancel()]
        position, self.position = self.position, 0
        is_further, self._furthest = position > self._furthest, max(position, self._furthest)
        return is_further

    def is_in_vain(self, size: int) -> bool:
        """Whether the attempts have uploaded much more than the size of the database."""
        return sum(length for _, length in self.uploads) > MAX_UPLOAD * size
