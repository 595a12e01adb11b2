"""Decides when files are read.

Messages come before pictures, a long backup is split into stages that each end with a checkpoint,
and every file is read again about once a month.

A pass over the sources may postpone files. Its result is then stored as a checkpoint, an unfinished
backup from which the next pass or the next night continues.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.walk import Found
    from quorumvault.backup.format.entries import Chunk, EntryPath

READ_AGAIN_EVERY: Final = 30
"""Each backup rereads one in this many seemingly unchanged files, because a file can change without
getting a new timestamp."""
STAGE_BYTES: Final = 1 << 30
STAGE_MIN_S: Final = 30.0
"""The shortest duration of a stage of a long backup. A stage ends after `STAGE_BYTES`, but each
stage walks all sources, so it must not be too short."""
STAGE_MAX_S: Final = 300.0
"""On a slow link a stage ends after this time."""
BULK_BYTES: Final = 64 << 20
"""With more new pictures, videos and archives than this, all other files are stored first."""

_BULK: Final = frozenset(
    b"3gp 7z aac apk arw avi avif cr2 cr3 dmg dng flac gif heic heif iso jpeg jpg jxl m4a m4v mkv"
    b" mov mp3 mp4 nef ogg opus png rar raw tif tiff wav webm webp zip".split()
)


def is_bulk(found: Found) -> bool:
    """Whether the file is named like a picture, a video, a recording or an archive."""
    return found.path[-1].rpartition(b".")[2].lower() in _BULK and found.database is None


class Schedule:
    """Decides which files one backup reads now, reads again, or postpones to a later pass.

    Args:
        index: knows what was uploaded.
        completed: the number of backups that this device has completed; None to read all files.
        reserve: stores a checkpoint in the middle of a file.

    Attributes:
        postpones_bulk: this pass leaves out pictures, videos and archives, unless they share a pack
            with others.
        postponed: this pass has left out a file.
    """

    def __init__(
        self, index: ChunkIndex, completed: int | None, reserve: Callable[[], None]
    ) -> None:
        self._index = index
        self._completed = completed
        self._reserve = reserve
        self._reached: EntryPath = ()  # where the last stage ended; the next one gets further
        self._read: set[EntryPath] = set()  # large files, and the first file of each pack
        self._ended = self._resumed = False
        self._started_s: float | None = None
        self._started_bytes = self._stages = 0
        self.postpones_bulk = self.postponed = False

    def start_pass(self) -> None:
        """Reset the schedule for the next pass over the sources."""
        if self.postponed and not self._ended:  # only bulk files are left
            self.postpones_bulk, self._reached = False, ()
        self.postponed = self._ended = self._resumed = False
        self._start_stage()

    def _start_stage(self) -> None:
        self._started_s, self._started_bytes, self._stages = None, self._index.uploaded_bytes, 1

    def reads_again(self, path: EntryPath, chunk: Chunk) -> bool:
        """Whether an unchanged pack or large file is due to be read again in this backup."""
        if path in self._read:
            return False
        return (
            self._completed is None
            or not (int.from_bytes(chunk.id[:4]) + self._completed) % READ_AGAIN_EVERY
        )

    def was_read(self, path: EntryPath) -> None:
        """Record that this file, or the pack that begins with it, has been read in this backup."""
        self._read.add(path)

    def postpones(self, found: Found, *, packed: bool, in_pack: bool) -> bool:
        """Whether a file that needs reading is left to a later pass."""
        if packed and in_pack:
            return False
        if not self._resumed and found.path >= self._reached:
            self._resumed = True
            # Restart the budget here, or a busy earlier file could use up every stage.
            self._start_stage()
        if not self._ended and found.path > self._reached and self._has_used(1):
            self._ended, self._reached = True, found.path
        later = self._ended or (self.postpones_bulk and not packed and is_bulk(found))
        if later and found.database is None:
            self.postponed = True
            return True
        self._read.add(found.path)
        return False

    def within_file(self) -> None:
        """Store a checkpoint in the middle of a file whose upload is taking very long.

        The checkpoint keeps other devices from removing the chunks that are already uploaded.
        """
        if self._has_used(self._stages + 1):
            self._stages += 1
            self._reserve()

    def _has_used(self, stages: int) -> bool:
        uploaded = self._index.uploaded_bytes - self._started_bytes
        if not uploaded:
            return False
        if self._started_s is None:
            self._started_s = time.monotonic()
        limit_s = STAGE_MIN_S if uploaded >= stages * STAGE_BYTES else STAGE_MAX_S
        return time.monotonic() - self._started_s >= stages * limit_s
