"""Completes the entries of files once their chunks are known, and keeps them in order.

Uploads finish in any order, so entries wait here. Their number is limited by the upload buffers and
the length of a pack, not by the size of the backup.
"""

from __future__ import annotations

from collections import deque
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.format.entries import Chunk, Entry, File, Part

MAX_WAITING: Final = 16_384
"""The walk pauses when more entries than this are waiting for an upload."""


@dataclass(slots=True)
class _Pack:
    """A chunk of small files; `upload` is None while it is being filled."""

    upload: Future[Chunk] | None = None
    chunk: Chunk | None = None
    dropped: bool = False
    last_offset: int = 0

    def ready(self, *, wait: bool) -> bool:
        if self.chunk is None and self.upload is not None and (wait or self.upload.done()):
            self.chunk = self.upload.result()
        return self.dropped or self.chunk is not None

    def complete(self, file: File, offset: int) -> File | None:
        if self.dropped:
            return None
        parts = ((self.chunk, offset, file.size),)
        return replace(file, parts=parts, ends_pack=offset == self.last_offset)


@dataclass(slots=True)
class _Large:
    """A large file's parts: first those with stored chunks, then those still being uploaded."""

    parts: list[Part] = field(default_factory=list)
    size: int = 0
    pending: deque[tuple[int, Chunk | Future[Chunk], list[tuple[int, int]]]] = field(
        default_factory=deque
    )

    def ready(self, *, wait: bool) -> bool:
        while self.pending:
            start, chunk, ranges = self.pending[0]
            if isinstance(chunk, Future):
                if not (wait or chunk.done()):
                    break
                chunk = chunk.result()
            self.pending.popleft()
            for offset, length in ranges:
                self._hole_until(start + offset)
                self.parts.append((chunk, offset, length))
                self.size += length
        return not self.pending

    def complete(self, file: File, _: int) -> File:
        self._hole_until(file.size)
        return replace(file, parts=tuple(self.parts))

    def _hole_until(self, position: int) -> None:
        if position > self.size:
            self.parts.append((None, 0, position - self.size))
            self.size = position


class EntryBuilder:
    """Holds the entries of files, in order, until their chunks have been uploaded.

    Its methods raise the BackupError of a failed upload.
    """

    def __init__(self) -> None:
        self._waiting: deque[Entry | tuple[File, _Pack | _Large, int]] = deque()
        self._pack = _Pack()
        self._large = _Large()

    def add(self, entry: Entry) -> None:
        """Add an entry that needs no upload."""
        self._waiting.append(entry)

    def add_packed(self, file: File, offset: int) -> None:
        """Add a small file that lies at this offset in the pack that is being filled."""
        self._pack.last_offset = offset
        self._waiting.append((file, self._pack, offset))

    def end_pack(self, upload: Future[Chunk]) -> None:
        """Finish the pack that was being filled; `upload` is its upload, which has begun."""
        self._pack.upload, self._pack = upload, _Pack()

    def drop_pack(self) -> None:
        """Discard the pack that is being filled, with the entries of its files."""
        self._pack.dropped, self._pack = True, _Pack()

    def begin_large(self) -> None:
        """Start a file with chunks of its own, and discard the chunks of an unfinished one."""
        self._large = _Large()

    def add_chunk(
        self, start: int, chunk: Chunk | Future[Chunk], ranges: list[tuple[int, int]]
    ) -> None:
        """Add the chunk that begins at offset `start` of the current large file.

        `ranges` has the offset and length of the data in it. The rest are holes of a sparse file.
        """
        self._large.pending.append((start, chunk, ranges))
        self._large.ready(wait=False)

    def end_large(self, file: File) -> None:
        """Add the large file whose chunks were just added."""
        self._waiting.append((file, self._large, 0))

    def completed(self, *, wait: bool = False) -> Iterator[Entry]:
        """Remove and yield the complete entries at the front of the queue.

        With `wait`, wait for the uploads, and yield all entries.
        """
        waiting = self._waiting
        while waiting:
            first = waiting[0]
            if isinstance(first, tuple):
                file, content, offset = first
                if not content.ready(wait=wait or len(waiting) > MAX_WAITING):
                    return
                if entry := content.complete(file, offset):
                    yield entry
            else:
                yield first
            waiting.popleft()
