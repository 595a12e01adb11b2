"""Decides which packs of an earlier backup a new backup keeps.

A pack is kept only if all its files are still there with the same contents, so a deleted or
excluded file leaves the storage with its last backup. The files of a pack may be far apart, so a
`Survey` of all sources comes before each pass. A file that goes between the two stays in its pack
until the next backup.

If the timestamps do not prove that the files are unchanged, as on a new phone or in a renamed
folder, the files are read, and must add up to the id of the pack.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from msgspec import msgpack
from msgspec.structs import replace

from quorumvault.backup.archiver import chunker
from quorumvault.backup.archiver.source_file import (
    ChangedError,
    check_unchanged,
    describe_file,
    fill,
    is_unchanged,
    settled_status,
)
from quorumvault.backup.format.entries import File
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterator

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.schedule import Schedule
    from quorumvault.backup.archiver.upload import Uploads
    from quorumvault.backup.archiver.walk import Found, Walk
    from quorumvault.backup.format.entries import Chunk, EntryPath
    from quorumvault.backup.format.pages import PlacedFile

MAX_RENAMED: Final = 65_536
"""The most new paths that are remembered, to recognise the files of a renamed folder."""

_decode_file: Final = msgpack.Decoder(File).decode


@dataclass(slots=True)
class Pack:
    """A pack of an earlier backup, with those of its files that still have the same size.

    Attributes:
        is_unchanged: the timestamps of all these files prove that they are unchanged.
        paths: the paths of these files, each followed by a zero byte. They are dropped unless the
            files must be read.
    """

    chunk: Chunk
    first: EntryPath
    last: EntryPath = ()
    is_unchanged: bool = True
    files: int = 0
    size: int = 0
    paths: bytearray = field(default_factory=bytearray)

    @property
    def is_short(self) -> bool:
        """Whether the pack is so small that it should be merged with the next new files."""
        return self.size + self.files * chunker.FILE_WEIGHT_BYTES < chunker.PACK_MIN_BYTES


class Survey:
    """Finds the packs of an earlier backup whose files all still exist.

    `earlier` returns the files of that backup, and `is_own` says whether this device made it.

    Attributes:
        small_bytes: the size of all files that belong in packs.
        kept_bytes: the size of the files in those packs that are still complete.
    """

    def __init__(
        self,
        earlier: Callable[[], Iterator[PlacedFile]],
        index: ChunkIndex,
        schedule: Schedule,
        *,
        is_own: bool,
    ) -> None:
        self._earlier = earlier
        self._remaining = earlier()
        self._next = next(self._remaining, None)
        self._has_earlier = self._next is not None
        self._new_paths: dict[int, bytes] = {}  # by the hash of name, size and mtime
        self._index = index
        self._schedule = schedule
        self._is_own = is_own
        self._begun: dict[bytes, Pack] = {}
        self._whole: list[Pack] = []
        self._has_modified = False
        self.small_bytes = self.kept_bytes = 0

    def add(self, found: Found) -> None:
        """Look at the next file of the walk, and compare a small one with its earlier entry."""
        path, size = found.path, found.size
        if not 0 < size <= chunker.SMALL_BYTES:
            return
        self.small_bytes += size
        while self._next is not None and self._next[0].path < path:
            self._next = next(self._remaining, None)
        if self._next is None or (old := self._next[0]).path != path:
            if self._has_earlier and len(self._new_paths) < MAX_RENAMED and not found.database:
                self._new_paths[hash((path[-1], size, found.status.st_mtime_ns))] = b"/".join(path)
            return
        unchanged = self._is_own and is_unchanged(old, found.status)
        if not unchanged:
            self._has_modified |= self._is_own and old.mtime_ns != found.status.st_mtime_ns
        # Only the chunker reads a database and its log in a consistent state.
        if old.size == size and (found.database is None or (unchanged and found.database == path)):
            self._place(path, self._next, unchanged=unchanged)

    def finish(self) -> None:
        """After the walk, find the packs whose files all still exist, but under new paths.

        The files must be in the same order as before.
        """
        self._begun.clear()
        for earlier in self._earlier() if self._new_paths else ():
            old = earlier[0]
            if path := self._new_paths.pop(hash((old.path[-1], old.size, old.mtime_ns)), None):
                self._place(tuple(path.split(b"/")), earlier, unchanged=False)

    def _place(self, path: EntryPath, earlier: PlacedFile, *, unchanged: bool) -> None:
        old, chunk, offset = earlier
        if not offset:
            self._begun[chunk.id] = Pack(chunk, path)
        pack = self._begun.get(chunk.id)
        if pack is None or pack.size != offset or path < pack.last:
            return
        pack.last = path
        pack.is_unchanged &= unchanged
        pack.files += 1
        pack.size += old.size
        pack.paths += b"/".join(path) + b"\0"
        if old.ends_pack or pack.size == chunk.length:
            self._complete(self._begun.pop(chunk.id))

    def _complete(self, pack: Pack) -> None:
        if not self._index.knows(pack.chunk):
            return  # it is in another storage
        is_due = self._schedule.reads_again(pack.first, pack.chunk)
        if pack.is_unchanged and not is_due and self._index.usable_copy(pack.chunk):
            pack.paths = bytearray()
        self._whole.append(pack)
        self.kept_bytes += pack.size

    def packs(self) -> list[Pack]:
        """Return the earlier packs that the new backup should reuse.

        If there are new or changed small files, short packs are left out, so that their files are
        packed again with those and short packs do not pile up.
        """
        has_new = self._has_modified or self.kept_bytes < self.small_bytes
        return [pack for pack in self._whole if not (has_new and pack.is_short)]


class KeptPacks:
    """Supplies the entries of the small files that stay in the `packs` of an earlier backup."""

    def __init__(
        self,
        packs: list[Pack],
        walk: Walk,
        *,
        index: ChunkIndex,
        uploads: Uploads,
        schedule: Schedule,
        stop: threading.Event,
    ) -> None:
        self._walk = walk
        self._index = index
        self._uploads = uploads
        self._schedule = schedule
        self._stop = stop
        self._copies = {pack.chunk: index.find(pack.chunk) for pack in packs if not pack.paths}
        self._to_read = {pack.first: pack for pack in packs if pack.paths}
        self._ahead: dict[bytes, bytes] = {}  # entries by path, encoded to save memory

    def entry(self, found: Found, unchanged: File | None) -> File | None:
        """Return the entry of a small file if its earlier pack is reused, and otherwise None.

        `unchanged` is the file's earlier entry, if its timestamps show no change.
        """
        if self._to_read and (pack := self._to_read.pop(found.path, None)):
            self._confirm(pack)
        if self._ahead and (encoded := self._ahead.pop(b"/".join(found.path), None)):
            file = _decode_file(encoded)
            is_plain = found.database is None and found.copy is None
            return file if (is_plain or unchanged) and is_unchanged(file, found.status) else None
        if unchanged and (chunk := unchanged.parts[0][0]) and (copy := self._copies.get(chunk)):
            return unchanged if copy == chunk else self._index.resolve(unchanged)
        return None

    def _confirm(self, pack: Pack) -> None:
        """Read the pack's files again, and keep the pack if their content still matches its id.

        If the storage has lost the pack, it is uploaded again.
        """
        self._schedule.within_file()
        buffer = self._uploads.get_buffer()
        try:
            content = memoryview(buffer)[: pack.chunk.length]
            try:
                files = self._read(pack, content)
            except (OSError, ChangedError):  # the chunker tries each file, and reports it
                return
            if self._index.keys.chunk_id(content) != pack.chunk.id:
                return
            copy = self._index.find(pack.chunk) or self._uploads.store(content)
        finally:
            self._uploads.release_buffer(buffer)
        self._schedule.was_read(pack.first)
        offset = 0
        for file in files:
            entry = replace(file, parts=((copy, offset, file.size),), ends_pack=file is files[-1])
            self._ahead[b"/".join(file.path)] = msgpack.encode(entry)
            offset += file.size

    def _read(self, pack: Pack, content: memoryview) -> list[File]:
        files, offset = [], 0
        for joined in bytes(pack.paths).split(b"\0")[:-1]:
            check_stop(self._stop)
            path = tuple(joined.split(b"/"))
            with self._walk.opened(path, beside=path) as descriptor:
                if descriptor is None:
                    raise ChangedError
                status = settled_status(descriptor, self._stop)
                file = describe_file(path, descriptor, status)
                if not file.ctime_ns or not 0 < file.size <= pack.size - offset:
                    raise ChangedError
                fill(descriptor, content[offset : offset + file.size], 0)
                check_unchanged(descriptor, status)
            files.append(file)
            offset += file.size
        content[offset:] = bytes(content.nbytes - offset)
        return files
