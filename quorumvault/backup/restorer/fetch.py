"""Downloads chunks and writes their contents into the files of a staging folder.

One thread reads the entries and makes a job for each chunk, with all files that need it; a pool of
threads downloads and writes. Memory is limited by the running jobs, not by the number or size of
files.

Only one thread at a time writes small files. Python releases its interpreter lock for each system
call, and passing it to another thread takes longer than such a call.

If an earlier call left files in the folder, a chunk is not downloaded again if they contain all of
it: its content is assembled from the files and must have the right chunk_id. So a wrong byte is
never accepted, whether a kill, a power cut or another program left it there.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumvault.backup.errors import Damaged
from quorumvault.backup.format.entries import CONTENT_BYTES, File, Folder
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.safe_moves import Parents, sync_disk
from quorumvault.backup.small_chunks import chunk_pool, is_small
from quorumvault.backup.stored import read_any_copy
from quorumvault.backup.threads import ThreadBuffer, check_stop
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.page_cache import LARGE_BYTES, write_and_drop

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.format.entries import Chunk, Entry
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.options import Controls
    from quorumvault.backup.restorer.left_out import LeftOut
    from quorumvault.backup.restorer.tree import Tree

# The files of a pack may be far apart. If more parts than this wait for the rest of their packs,
# the oldest pack is downloaded now, and again for its other files.
_MAX_WAITING_PARTS: Final = 32_768
_MAX_JOB_PARTS: Final = 8_192  # limits memory: a chunk with more parts is downloaded again
_MAX_JOB_BYTES: Final = 16 * CONTENT_BYTES  # a large file of zeros has the same chunk many times
# Sync after this many bytes of small files, so that disk writes overlap with creating more files.
_SYNC_BYTES: Final = 32 * 1_048_576


@dataclass(slots=True)
class _OutputFile:
    """A file that is being restored, with `left` bytes still to write.

    If `new` is set, it lies in a single chunk, and is created when that chunk is written.
    """

    entry: File
    left: int
    new: bool


@dataclass(slots=True)
class _Job:
    """One download task: a chunk, and the parts of files to write from it.

    A part is (file, offset in the file, offset in the chunk, length).
    """

    chunk: Chunk
    parts: list[tuple[_OutputFile, int, int, int]] = field(default_factory=list)
    bytes: int = 0

    @property
    def reaches_end(self) -> bool:
        """Whether the part that was added last reaches the end of the chunk's data."""
        file, _, start, length = self.parts[-1]
        return file.entry.ends_pack or start + length == self.chunk.length


_Put: TypeAlias = "Callable[[Chunk, _Job], None]"


class _CachedChunk(ThreadBuffer):
    """The large chunk that a thread downloaded last."""

    def __init__(self) -> None:
        super().__init__()
        self.chunk_id = b""
        self.content = memoryview(b"")


class Fetcher:
    """Downloads the files of one backup into the staging folder, and reports progress in bytes.

    If `lost` is given, it receives the damaged or refused chunks. The caller must discard their
    files, and those in `left_out`.
    """

    def __init__(
        self,
        catalog: Catalog,
        keys: Keys,
        tree: Tree,
        controls: Controls,
        *,
        lost: dict[Chunk, Damaged | ObjectRefused] | None,
        left_out: LeftOut,
    ) -> None:
        self._left_out = left_out
        self._catalog = catalog
        self._lost = lost
        self._keys = keys
        self._tree = tree
        self._progress = controls.progress
        self._stop = controls.stop
        self._cache = _CachedChunk()
        self._jobs: OrderedDict[Chunk, _Job] = OrderedDict()  # jobs still collecting parts
        self._latest: _Job | None = None
        self._waiting_parts = 0
        self._small_files = threading.Lock()
        self._counters = threading.Lock()
        self._unsynced = 0

    def run(self, entries: Iterable[Entry]) -> None:
        """Create and fill the files, folders and symlinks; folders get their metadata later.

        Raises:
            Damaged, ObjectRefused: names the object and the affected files.
            Cancelled: `stop` is set.
            TargetError: as `LeftOut` decides.
            OSError: the disk failed to sync.
            StorageError: the provider refused or failed.
        """
        left_out = self._left_out
        with chunk_pool(self._catalog, self._do) as put, Parents(self._tree.descriptor) as parents:
            for entry in entries:
                if left_out.paths and left_out.covers(entry.path):
                    continue
                try:
                    file = self._create(entry, parents)
                except OSError as error:
                    left_out.add(entry.path, error)
                    continue
                if file is not None:
                    self._add_parts(file, put)
            for chunk, job in self._jobs.items():
                put(chunk, job)

    # ------------------------------------------------------------ making jobs

    def _create(self, entry: Entry, parents: Parents) -> _OutputFile | None:
        """Create a file, folder or symlink; return it if it is a file that still needs content.

        A file that lies in a single chunk is usually created only when that chunk is written.
        """
        if (
            isinstance(entry, File)
            and len(entry.parts) == 1
            and entry.parts[0][0]
            and not entry.link
        ):
            return _OutputFile(entry, entry.size, new=True)
        check_stop(self._stop)
        tree, parent = self._tree, parents.of(entry.path)
        if isinstance(entry, File):
            left = 0 if tree.add_hard_link(parent, entry) else tree.add_file(parent, entry)
            if left < entry.size:
                self._progress.advance(entry.size - left)
            return _OutputFile(entry, left, new=False) if left else None
        if isinstance(entry, Folder):
            tree.add_folder(parent, entry)
        else:
            tree.add_symlink(parent, entry)
        return None

    def _add_parts(self, file: _OutputFile, put: _Put) -> None:
        offset = 0
        for chunk, start, length in file.entry.parts:
            if chunk is not None:
                job = self._latest
                if job is None or job.chunk != chunk:
                    job = self._latest = self._job_of(chunk, put)
                job.parts.append((file, offset, start, length))
                job.bytes += length
                self._waiting_parts += 1
                if len(job.parts) >= _MAX_JOB_PARTS or job.bytes >= _MAX_JOB_BYTES:
                    self._latest = None
                    self._queue(chunk, put)
            offset += length

    def _job_of(self, chunk: Chunk, put: _Put) -> _Job:
        """Return the download task that collects the file parts in this chunk, creating it if new.

        First the previous task is handed to the threads if its chunk seems used up, and so are the
        oldest tasks if too many parts are waiting.
        """
        if self._latest is not None and self._latest.reaches_end:
            self._queue(self._latest.chunk, put)
        while self._waiting_parts >= _MAX_WAITING_PARTS:
            self._queue(next(iter(self._jobs)), put)
        if chunk not in self._jobs:
            self._jobs[chunk] = _Job(chunk)
        return self._jobs[chunk]

    def _queue(self, chunk: Chunk, put: _Put) -> None:
        job = self._jobs.pop(chunk)
        self._waiting_parts -= len(job.parts)
        put(chunk, job)

    # ------------------------------------------------------------ running a job in a thread

    def _do(self, job: _Job) -> None:
        check_stop(self._stop)
        refused = self._left_out.paths
        if refused and all(part[0].entry.path in refused for part in job.parts):
            return
        small = job.bytes < LARGE_BYTES * len(job.parts)
        lock = self._small_files if small else contextlib.nullcontext()
        written = False
        if self._tree.resumed:
            with lock:
                written = self._is_written(job)
        try:
            content = None if written else self._content(job)
        except (Damaged, ObjectRefused) as error:
            if self._lost is None:
                raise _with_files(error, job) from error
            self._lost[job.chunk] = type(error)(str(error))  # a traceback would keep its buffers
            return
        with lock, Parents(self._tree.descriptor) as parents:
            for file, offset, start, length in job.parts:
                data = None if content is None else content[start : start + length]
                try:
                    self._write_part(parents.of(file.entry.path), file, offset, length, data)
                except OSError as error:
                    self._left_out.add(file.entry.path, error, created=not file.new)
        self._progress.advance(job.bytes)
        if small and not written:
            self._sync_if_due(job.bytes)

    def _write_part(
        self, parent: int, file: _OutputFile, offset: int, length: int, data: memoryview | None
    ) -> None:
        descriptor = self._tree.open_file(parent, file.entry, new=file.new)
        try:
            if data is not None:
                _write(descriptor, data, offset)
                write_and_drop(descriptor, offset, length)
            with self._counters:
                file.left -= length
                complete = not file.left
            if complete:
                self._tree.finish_file(descriptor, file.entry)
        finally:
            os.close(descriptor)

    def _sync_if_due(self, written: int) -> None:
        with self._counters:
            # Only the thread that crosses the threshold syncs.
            due = self._unsynced < _SYNC_BYTES <= self._unsynced + written
            self._unsynced += written
        if due:
            sync_disk(self._tree.descriptor)
            with self._counters:
                self._unsynced = 0

    def _content(self, job: _Job) -> memoryview:
        cache, storage, damaged = self._cache, self._catalog.storage, self._catalog.damaged
        if is_small(job.chunk.length):
            return read_any_copy(storage, self._keys, job.chunk, damaged)
        if cache.chunk_id != job.chunk.id:
            cache.chunk_id = b""
            cache.content = read_any_copy(storage, self._keys, job.chunk, damaged, into=cache.data)
            cache.chunk_id = job.chunk.id
        return cache.content

    def _is_written(self, job: _Job) -> bool:
        """Whether the files of an earlier call already contain this whole chunk."""
        if is_small(job.chunk.length):
            content = memoryview(bytearray(job.chunk.length))
        else:
            self._cache.chunk_id = b""
            content = memoryview(self._cache.data)[: job.chunk.length]
        filled = 0
        with Parents(self._tree.descriptor) as parents:
            for file, offset, start, length in sorted(job.parts, key=lambda part: part[2]):
                if start < filled:
                    return False
                content[filled:start] = bytes(start - filled)  # assume that the gap is a hole
                filled = start + length
                if self._read(parents, file.entry, offset, content[start:filled]) != length:
                    return False
        content[filled:] = bytes(len(content) - filled)
        return self._keys.chunk_id(content) == job.chunk.id

    def _read(self, parents: Parents, file: File, offset: int, into: memoryview) -> int:
        try:
            descriptor = self._tree.open_file(parents.of(file.path), file, new=False)
            try:
                return os.preadv(descriptor, [into], offset)
            finally:
                os.close(descriptor)
        except OSError:
            return 0  # the file is written again


def _write(descriptor: int, data: memoryview, offset: int) -> None:
    while data:
        written = os.pwrite(descriptor, data, offset)
        data = data[written:]
        offset += written


def _with_files(error: Damaged | ObjectRefused, job: _Job) -> Damaged | ObjectRefused:
    files = tuple(dict.fromkeys(path_text(part[0].entry.path) for part in job.parts))[:1_000]
    more = f" and {len(files) - 1} more" if len(files) > 1 else ""
    return type(error)(
        f"{error}; it is needed for {files[0]}{more}", objects=error.objects, files=files
    )
