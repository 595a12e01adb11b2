"""Encrypts and uploads chunks in a few threads.

Memory is limited by the buffers: a content buffer of 4 MiB for each thread and two more, and an
object buffer for each thread. The reader of the files waits for a free buffer. Buffers are reused,
because allocating memory takes longer than encrypting.
"""

from __future__ import annotations

import contextlib
import queue
from typing import TYPE_CHECKING, Final, Self

from quorumvault.backup.archiver.readback import BackgroundReadback
from quorumvault.backup.executor import ThreadExecutor
from quorumvault.backup.format.entries import CONTENT_BYTES
from quorumvault.backup.format.objects import MAX_CHUNK_OBJECT_BYTES, seal_chunk
from quorumvault.backup.stored import spare_page
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Iterator
    from concurrent.futures import Future

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.format.entries import Chunk
    from quorumvault.backup.format.keys import Octets

SPARE_BUFFERS: Final = 2
"""Buffers to read files into while every thread is busy."""


class Uploads:
    """Stores the chunks that `index` does not find; a context manager."""

    def __init__(self, index: ChunkIndex, *, threads: int, stop: threading.Event) -> None:
        self._index = index
        self._storage = index.storage
        self._keys = index.keys
        self._stop = stop
        self._failure: BaseException | None = None
        self._pool = ThreadExecutor(threads, "upload")
        self._contents: queue.SimpleQueue[bytearray] = queue.SimpleQueue()
        self._objects: queue.SimpleQueue[bytearray] = queue.SimpleQueue()
        self._unallocated = threads + SPARE_BUFFERS
        self._readback = BackgroundReadback(index, run=self._run, fail=self._fail)

    def __enter__(self) -> Self:
        self._readback.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait for running uploads; queued ones are dropped."""
        self._pool.shutdown(wait=False, cancel_futures=True)
        self._readback.end()
        self._pool.shutdown()
        # This object is in a reference cycle and would keep its buffers until a garbage collection.
        self._contents, self._objects = queue.SimpleQueue(), queue.SimpleQueue()
        self._index.verified |= self._readback.verified
        if kind is None:
            self.check()

    def get_buffer(self) -> bytearray:
        """A buffer for the content of a chunk; waits until one is free."""
        if self._contents.empty() and self._unallocated:
            self._unallocated -= 1
            return bytearray(CONTENT_BYTES)
        return self._contents.get()

    def release_buffer(self, buffer: bytearray) -> None:
        """Take an unused buffer back."""
        self._contents.put(buffer)

    def submit(self, buffer: bytearray, length: int, *, is_page: bool = False) -> Future[Chunk]:
        """Store `length` bytes of the buffer, then release it. A page also gets its spare.

        Raises:
            BackupError: an earlier upload failed.

        """
        self.check()
        return self._pool.submit(lambda: self._store(buffer, length, is_page=is_page))

    def check(self) -> None:
        """Raise the first error of an upload, if there was one."""
        if self._failure is not None:
            raise self._failure

    def store(self, content: Octets, *, is_page: bool = False) -> Chunk:
        """Store a chunk in the calling thread."""
        check_stop(self._stop)
        chunk, is_new = self._index.claim(self._keys.chunk_id(content), len(content))
        if is_new:
            with self._object_buffer() as into:
                sealed = seal_chunk(self._keys, chunk.id, content, into=into)
                for copy in (chunk, spare_page(chunk)) if is_page else (chunk,):
                    self._index.add_upload(copy)
                    self._storage.put(self._keys.chunk_name(copy.id, copy.copy), sealed)
                    self._readback.add(copy)
        return chunk

    def _store(self, buffer: bytearray, length: int, *, is_page: bool) -> Chunk:
        try:
            return self.store(memoryview(buffer)[:length], is_page=is_page)
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self.release_buffer(buffer)

    @contextlib.contextmanager
    def _object_buffer(self) -> Iterator[bytearray]:
        """A buffer for an encrypted object; at most one per thread is allocated."""
        try:
            into = self._objects.get_nowait()
        except queue.Empty:
            into = bytearray(MAX_CHUNK_OBJECT_BYTES)
        try:
            yield into
        finally:
            self._objects.put(into)

    def _run(self, task: Callable[[bytearray], None]) -> None:
        """Run a task in one of the threads, unless they have ended."""

        def with_buffer() -> None:
            with self._object_buffer() as buffer:
                task(buffer)

        with contextlib.suppress(RuntimeError):  # raised if the pool has shut down
            self._pool.submit(with_buffer)

    def _fail(self, error: BaseException) -> None:
        self._failure = self._failure or error
