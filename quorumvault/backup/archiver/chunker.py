"""Reads files and splits them into chunks: large files at fixed offsets, small ones in packs.

A file above `SMALL_BYTES` is split every `CONTENT_BYTES`, or as `database_pieces` says, so a change
in place keeps its other chunks. Small files stay in their earlier packs where `kept_packs` allows
that. The others are packed together in the order of the walk. A hash of a file's content decides
whether its pack ends after it, so an interrupted backup makes the same packs again, and finds them
stored.
"""

from __future__ import annotations

import contextlib
import functools
import os
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumvault.backup.archiver.database_detection import (
    is_database,
    may_be_database,
    resembles_database,
)
from quorumvault.backup.archiver.database_pieces import Progress, is_cut_into_pieces, piece_bytes
from quorumvault.backup.archiver.databases import check_not_half_written, is_log_index
from quorumvault.backup.archiver.entry_builder import EntryBuilder
from quorumvault.backup.archiver.open_files import OPEN_FILES
from quorumvault.backup.archiver.schedule import is_bulk
from quorumvault.backup.archiver.source_file import (
    ChangedError,
    check_at_rest,
    check_unchanged,
    data_ranges,
    describe_file,
    digest,
    fill,
    fingerprint,
    is_unchanged,
    settled_status,
)
from quorumvault.backup.format.entries import CONTENT_BYTES, Chunk, File, Folder
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from concurrent.futures import Future

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.databases import Databases
    from quorumvault.backup.archiver.schedule import Schedule
    from quorumvault.backup.archiver.snapshots import Snapshots
    from quorumvault.backup.archiver.spool import Spooled
    from quorumvault.backup.archiver.upload import Uploads
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import Entry, EntryPath
    from quorumvault.backup.options import Controls

SMALL_BYTES: Final = 524_288
"""Largest file that is packed with others; a larger one has chunks of its own."""
PACK_MIN_BYTES: Final = 524_288
"""A pack has at least this size before a file can end it."""
PACK_SPREAD_BYTES: Final = 1_572_864
"""Mean number of bytes after the minimum until a file ends the pack; the mean pack has 2 MiB."""
PACK_ENTRIES: Final = 4_096
"""The limit on entries in a pack, which are kept in memory until the pack is stored."""
KEPT_ENTRIES: Final = 12_000
"""The open pack is closed once this many entries of reused packs wait in memory behind it."""
FILE_WEIGHT_BYTES: Final = 512
"""Added to each file's size, so that a pack of tiny files ends too."""
EDGE_BYTES: Final = 256
"""The bytes at the start and at the end of a file that decide whether it ends its pack."""
BATCH_ENTRIES: Final = 256
"""Entries are passed on in batches, which is faster than alternating with system calls."""
TRIES: Final = 4
"""Attempts to read a file that changes meanwhile."""
RETRY_AFTER_S: Final = 0.1

_Read: TypeAlias = "Callable[[memoryview, int], None]"  # fills a buffer from an offset of a file


class Chunker:
    """Turns the files that a walk finds into backup entries, and uploads their chunks.

    `known` has the entries of an earlier backup or pass under the same key. A file that has not
    changed since then is not read again. With `pads`, a pack is filled up to `PACK_MIN_BYTES`,
    which hides the size of a small file that is the only change. `kept` returns the entry of a
    small file whose earlier pack is reused; it is None if no pack is reused.
    """

    def __init__(
        self,
        walk: Walk,
        known: Iterator[Entry],
        *,
        kept: Callable[[Found, File | None], File | None] | None,
        pads: bool,
        index: ChunkIndex,
        uploads: Uploads,
        databases: Databases,
        snapshots: Snapshots,
        schedule: Schedule,
        controls: Controls,
    ) -> None:
        self._walk = walk
        self._earlier = _Earlier(known)
        self._found = snapshots.substitute(walk, self._earlier.unchanged)
        self._snapshots = snapshots
        self._kept = kept
        self._pads = pads
        self._index = index
        self._uploads = uploads
        self._builder = EntryBuilder()
        self._databases = databases
        self._schedule = schedule
        self._stop = controls.stop
        self._advance = controls.progress.advance
        self._pack: bytearray | None = None
        self._pack_bytes = 0
        self._pack_entries = self._kept_entries = 0
        self._pack_is_bulk = True
        self._promising: Found | None = None  # a changing file that is worth uploading
        self._progress = Progress()  # of the file that is being read

    def __iter__(self) -> Iterator[Entry]:
        """Yield the entries in the order of the walk.

        It raises Cancelled, SourceError or StorageError.
        """
        for count, (found, unchanged) in enumerate(self._found, 1):
            check_stop(self._stop)
            self._databases.check_before(found.path)
            if self._pack_entries >= PACK_ENTRIES or self._kept_entries >= KEPT_ENTRIES:
                self._end_pack()
            self._pack_entries += 1 + found.size // CONTENT_BYTES
            if found.entry is None:
                self._file(found, unchanged)
            else:
                if isinstance(found.entry, Folder) and found.entry.disk and self._kept:
                    self._end_pack()  # a disk may be carried over, with all that its packs contain
                self._builder.add(found.entry)
            if not count % BATCH_ENTRIES:
                yield from self._builder.completed()
        self._databases.check_before(None)
        self._end_pack()
        yield from self._builder.completed(wait=True)

    def _file(self, found: Found, unchanged: File | None) -> None:
        packed = 0 < found.size <= SMALL_BYTES
        if packed and self._kept and (file := self._kept(found, unchanged)):
            self._pack_entries -= 1
            self._kept_entries += 1
            self._reuse(found, file)
            return
        if packed and self._pack_bytes + found.size > CONTENT_BYTES:
            self._end_pack()
        stored = self._index.resolve(unchanged) if unchanged and not packed else None
        if stored and not self._is_due(stored):
            self._reuse(found, stored)
        elif not self._schedule.postpones(found, packed=packed, in_pack=self._pack_bytes > 0):
            self._read_until_unchanged(found)
        elif unchanged and (stored := self._index.resolve(unchanged)):
            self._reuse(found, stored)

    # ------------------------------------------------------------ unchanged files

    def _reuse(self, found: Found, file: File) -> None:
        if found.database is not None and found.copy is None:
            self._databases.add(found, found.status, is_sqlite=False)
        self._builder.add(file)
        self._advance(file.size)

    def _is_due(self, file: File) -> bool:
        first = next((chunk for chunk, _, _ in file.parts if chunk), None)
        return first is not None and self._schedule.reads_again(file.path, first)

    # ------------------------------------------------------------ reading

    def _read_until_unchanged(self, found: Found) -> None:
        self._progress = Progress()
        if found.copy is not None:
            self._read_copy(found, *found.copy)
            return
        is_sqlite = can_copy = False
        attempt = failures = 0
        while failures < TRIES:
            if attempt:
                self._stop.wait(RETRY_AFTER_S)
                check_stop(self._stop)
            descriptor = self._walk.open(found)
            if descriptor is None:
                return
            may_grow = attempt == 1 and found.database is None and not is_sqlite
            try:
                self._read(found, descriptor, may_grow=may_grow)
            except ChangedError:
                with contextlib.suppress(OSError):
                    is_sqlite = is_database(descriptor)
                    can_copy = self._can_copy(found, descriptor)
            except OSError as error:
                self._walk.problems.unreadable(found.path, error, found.database)
                return
            else:
                return
            finally:
                OPEN_FILES.release(descriptor)
            attempt += 1
            failures += not self._progress.end_attempt()
            if can_copy and self._switch_to_copy(found):
                return
            if self._progress.is_in_vain(found.size):
                break
        self._walk.problems.changing(found.path, attempt, found.database, is_sqlite=is_sqlite)

    def _can_copy(self, found: Found, descriptor: int) -> bool:
        """Whether the file is part of a database that the backup has not yet tried to copy."""
        return (found.database or found.path) not in self._snapshots.tried and (
            found.database is not None
            or (resembles_database(descriptor) and (not is_bulk(found) or is_database(descriptor)))
        )

    def _switch_to_copy(self, found: Found) -> bool:
        """Make a local copy of a database that turned out to be in use, and back up that copy.

        Returns False if the database cannot be copied.
        """
        database = found.database or found.path
        copy = self._snapshots.take(self._walk, database)
        if copy is None:
            return False
        if found.path == database:
            self._read_until_unchanged(copy[0])
        if found.path != database or len(copy) > 1:
            self._databases.inconsistent.append(database)  # the next pass lists the whole copy
        return True

    def _read_copy(self, found: Found, file: File, content: Spooled) -> None:
        read = content.reader()
        try:
            if 0 < file.size <= SMALL_BYTES:
                space = self._space_in_pack(file.size)
                read(space, 0)
                self._add_packed(found, file, space)
            else:
                in_pieces = self._is_cut_into_pieces(found, file, read)
                self._read_large(file.size, read, sparse=None, in_pieces=in_pieces)
                self._builder.end_large(file)
        except OSError as error:
            self._walk.problems.unreadable(found.path, error, found.database)

    def _read(self, found: Found, descriptor: int, *, may_grow: bool) -> None:
        before = settled_status(descriptor, self._stop)
        file = describe_file(found.path, descriptor, before)
        if before.st_ctime_ns != found.status.st_ctime_ns and self._can_copy(found, descriptor):
            raise ChangedError  # the next change may come within the same tick of the clock
        grows = may_grow and file.size > found.size
        start = digest(descriptor, file.size, self._stop) if grows else None
        if 0 < file.size <= SMALL_BYTES:
            space = self._space_in_pack(file.size)
            fill(descriptor, space, 0)
            self._finish(found, descriptor, before, start)
            self._add_packed(found, file, space)
            return

        in_pieces = self._is_cut_into_pieces(found, file, functools.partial(fill, descriptor))

        def read(buffer: memoryview, offset: int) -> None:
            fill(descriptor, buffer, offset)
            if in_pieces and start is None:
                check_unchanged(descriptor, before)
            self._check_worth_uploading(found, descriptor, file.size, start)

        sparse = descriptor if before.st_blocks * 512 < file.size else None
        self._read_large(file.size, read, sparse=sparse, in_pieces=in_pieces)
        self._finish(found, descriptor, before, start)
        self._builder.end_large(file)

    def _is_cut_into_pieces(self, found: Found, file: File, read: _Read) -> bool:
        earlier = self._earlier.file(found.path)
        return file.size > 0 and is_cut_into_pieces(found, file, earlier, read)

    def _space_in_pack(self, size: int) -> memoryview:
        if self._pack_bytes + size > CONTENT_BYTES:
            self._end_pack()
        if self._pack is None:
            self._pack = self._uploads.get_buffer()
        if not self._pack_bytes:
            self._pack_entries = self._kept_entries = 0
            self._pack_is_bulk = self._schedule.postpones_bulk
        return memoryview(self._pack)[self._pack_bytes : self._pack_bytes + size]

    def _add_packed(self, found: Found, file: File, content: memoryview) -> None:
        offset, self._pack_bytes = self._pack_bytes, self._pack_bytes + file.size
        self._pack_is_bulk = self._pack_is_bulk and is_bulk(found)
        self._advance(file.size)
        self._builder.add_packed(file, offset)
        if self._pack_bytes >= PACK_MIN_BYTES and self._is_boundary(content):
            self._end_pack()

    def _read_large(self, size: int, read: _Read, *, sparse: int | None, in_pieces: bool) -> None:
        """Upload the chunks of a file; `sparse` is its descriptor if it may have holes."""
        self._builder.begin_large()
        step = piece_bytes(size) if in_pieces else CONTENT_BYTES
        upload = self._upload_piece if in_pieces else self._upload_chunk
        for start in range(0, size, step):
            if start:
                self._schedule.within_file()
            check_stop(self._stop)
            length = min(step, size - start)
            if ranges := [(0, length)] if sparse is None else data_ranges(sparse, start, length):
                self._builder.add_chunk(start, upload(read, start, length), ranges)
            self._advance(length)

    def _upload_chunk(self, read: _Read, start: int, length: int) -> Chunk | Future[Chunk]:
        buffer = self._uploads.get_buffer()
        try:
            read(memoryview(buffer)[:length], start)
        except BaseException:
            self._uploads.release_buffer(buffer)
            raise
        return self._uploads.submit(buffer, length)

    def _upload_piece(self, read: _Read, start: int, length: int) -> Chunk | Future[Chunk]:
        piece = bytearray(length)
        read(memoryview(piece), start)
        chunk = self._uploads.submit_piece(piece)
        self._progress.position = start + length
        if not isinstance(chunk, Chunk):
            self._progress.uploads.append((chunk, length))
        return chunk

    def _check_worth_uploading(
        self, found: Found, descriptor: int, size: int, hashed: bytes | None
    ) -> None:
        """Raise ChangedError if the file is changing so often that uploading it is pointless.

        The upload is of use if the file only grows, so that its start still has the digest
        `hashed`. It is also of use if the file changes rarely: the next attempt then has little to
        upload, and may be quick enough. A database is copied instead.
        """
        if found is self._promising or fingerprint(os.fstat(descriptor)) == fingerprint(
            found.status
        ):
            return
        if is_log_index(self._walk, found.path):
            return
        if self._can_copy(found, descriptor):
            raise ChangedError
        if hashed is None or hashed != digest(descriptor, size, self._stop):
            check_at_rest(descriptor, self._stop)
        self._promising = found

    def _finish(
        self, found: Found, descriptor: int, before: os.stat_result, start: bytes | None
    ) -> None:
        """Raise ChangedError if the file changed while it was read.

        A file that has only grown is accepted: the part that was read must still have the digest
        `start`.
        """
        is_sqlite = may_be_database(before.st_size) and is_database(descriptor)
        if is_sqlite:
            check_not_half_written(self._walk, found.path, descriptor)
        if is_sqlite or found.database is not None:
            # SQLite keeps a log as long as a transaction runs: look for it before the last check.
            self._databases.add(found, before, is_sqlite=is_sqlite)
        try:
            check_unchanged(descriptor, before)
        except ChangedError:
            if is_log_index(self._walk, found.path):
                return
            if start is None or start != digest(descriptor, before.st_size, self._stop):
                raise
            self._walk.problems.growing.add(found.path)

    def _end_pack(self) -> None:
        if self._pack is None or not self._pack_bytes:
            self._pack_entries = self._kept_entries = 0
            return
        if self._pack_is_bulk:
            self._schedule.postponed = True
            self._builder.drop_pack()
        else:
            self._builder.end_pack(self._uploads.submit(self._pack, self._pad(self._pack)))
            self._pack = None
        self._pack_bytes = 0

    def _pad(self, pack: bytearray) -> int:
        """Pad a short pack with zeros, and return its new length.

        A pack that the storage already has without padding is not padded.
        """
        length = self._pack_bytes
        if not self._pads or length >= PACK_MIN_BYTES:
            return length
        if self._index.knows(Chunk(self._index.keys.chunk_id(pack[:length]), b"", length)):
            return length
        pack[length:PACK_MIN_BYTES] = bytes(PACK_MIN_BYTES - length)
        return PACK_MIN_BYTES

    def _is_boundary(self, content: memoryview) -> bool:
        """Whether a file with this content ends its pack; more likely for a larger file."""
        edges = b"".join(
            (content.nbytes.to_bytes(8, "big"), content[:EDGE_BYTES], content[-EDGE_BYTES:])
        )
        draw = int.from_bytes(self._index.keys.boundary_hash(edges)[:8], "big")
        return draw * PACK_SPREAD_BYTES < (content.nbytes + FILE_WEIGHT_BYTES) << 64


class _Earlier:
    """Looks up files in an earlier backup or pass; paths must be asked for in sorted order."""

    def __init__(self, known: Iterator[Entry]) -> None:
        self._known = known
        self._next = next(known, None)

    def file(self, path: EntryPath) -> File | None:
        old = self._next
        while old is not None and old.path < path:
            old = self._next = next(self._known, None)
        return old if isinstance(old, File) and old.path == path else None

    def unchanged(self, found: Found) -> File | None:
        old = self.file(found.path)
        is_log = found.database is not None and found.database != found.path  # it is always read
        return old if old and not is_log and is_unchanged(old, found.status) else None
