"""Encrypts and uploads chunks in a few threads.

Memory is limited by the buffers of 4 MiB: a few for contents, and one for the object of each
transfer. The reader of the files waits for a free content buffer, which is released as soon as its
chunk is encrypted. Buffers are reused, because allocating memory takes longer than encrypting.
Pages and the small chunks of databases need no such buffer, and only those that the storage lacks
wait in memory.
"""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections import deque
from concurrent.futures import CancelledError
from typing import TYPE_CHECKING, Final, Self

from quorumvault.backup.archiver.readback import BackgroundReadback
from quorumvault.backup.format.entries import CONTENT_BYTES, Chunk
from quorumvault.backup.format.objects import MAX_CHUNK_OBJECT_BYTES, seal_chunk
from quorumvault.backup.small_chunks import is_small
from quorumvault.backup.stored import spare_page
from quorumvault.backup.threads import check_stop
from quorumvault.storage.executor import ThreadExecutor

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from concurrent.futures import Future

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.format.keys import Octets

SPARE_BUFFERS: Final = 2
"""Buffers to read files into while every thread is busy."""
WAITING_PIECE_BYTES: Final = 16 << 20
"""The most bytes of database pieces that may wait for their upload. A database with fewer changed
bytes is read without waiting for the network."""
WAITING_PAGES: Final = 64
"""The most pages, including spare copies, that may wait for their upload while more are made."""
QUICK_S: Final = 2.0
"""After an upload that took less than this, the limit on concurrent uploads rises by one."""


class _Window:
    """Limits the number of concurrent uploads, and adapts that limit between `least` and `most`.

    On a very slow link, many uploads at once would all exceed their time limit.
    """

    def __init__(self, least: int, most: int) -> None:
        self._least, self._most = least, most
        self._free = threading.Semaphore(least)
        self._size = least
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def slot(self) -> Iterator[None]:
        self._free.acquire()
        began = time.monotonic()
        try:
            yield
        finally:
            step = 1 if time.monotonic() - began < QUICK_S else -1
            with self._lock:
                step *= self._least <= self._size + step <= self._most
                self._size += step
            for _ in range(1 + step):
                self._free.release()


class Uploads:
    """Encrypts and uploads the chunks that `index` has no usable copy of; a context manager."""

    def __init__(self, index: ChunkIndex, catalog: Catalog, *, stop: threading.Event) -> None:
        threads, transfers, requests = catalog.threads, catalog.transfers, catalog.requests
        self._index = index
        self._storage = index.storage
        self._keys = index.keys
        self._stop = stop
        self._failure: BaseException | None = None
        self._pool = self._small_pool = ThreadExecutor(transfers, "upload")
        if requests > transfers:
            self._small_pool = ThreadExecutor(requests, "upload-small")
        self._small_window = _Window(threads, requests)
        self._large_window = _Window(threads, transfers)
        self._pages: deque[Future[None]] = deque()
        self._pieces: deque[Future[Chunk]] = deque()
        self._contents: queue.SimpleQueue[bytearray] = queue.SimpleQueue()
        self._objects: queue.SimpleQueue[bytearray] = queue.SimpleQueue()
        # Further transfers hold chunks that are ready, so they take the place of spare buffers.
        self._unallocated = threads + max(0, SPARE_BUFFERS - (transfers - threads))
        self._readback = BackgroundReadback(index, run=self._run, fail=self._fail)

    def __enter__(self) -> Self:
        self._readback.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Wait for running uploads; queued ones are dropped."""
        pools = (self._pool, self._small_pool)
        for pool in pools:
            pool.shutdown(wait=False, cancel_futures=True)
        self._readback.end()
        for pool in pools:
            pool.shutdown()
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

    def submit(self, buffer: bytearray, length: int) -> Future[Chunk]:
        """Queue the first `length` bytes of the buffer for upload as a chunk.

        The buffer is released for reuse afterwards.

        Raises:
            BackupError: an earlier upload failed.
        """
        self.check()
        return self._pool.submit(self._store, buffer, length)

    def submit_page(self, page_id: bytes, content: bytes) -> Chunk:
        """Queue the upload of a new page and its spare copy, and return the page's chunk.

        It raises the BackupError of an earlier upload that failed.
        """
        self.check()
        self.wait_for_pages(leaving=WAITING_PAGES)
        page, _ = self._index.claim(page_id, len(content))
        sealed = seal_chunk(self._keys, page_id, content)
        for copy in (page, spare_page(page)):
            self._index.add_upload(copy)
            self._pages.append(self._pool_for(page.length).submit(self._store_page, copy, sealed))
        return page

    def wait_for_pages(self, *, leaving: int = 0) -> None:
        """Wait until all pages and spares are stored, except for the last `leaving` ones."""
        while len(self._pages) > leaving:
            self._pages.popleft().result()

    def submit_piece(self, content: bytearray) -> Chunk | Future[Chunk]:
        """Queue the upload of a small chunk of a database, and return a cancellable future.

        If the storage already has that content, the stored chunk is returned instead.

        Raises:
            BackupError: an earlier upload failed.
        """
        self.check()
        chunk_id = self._keys.chunk_id(content)
        if stored := self._index.find(Chunk(chunk_id, b"", len(content))):
            return stored
        while len(self._pieces) * len(content) >= WAITING_PIECE_BYTES:
            with contextlib.suppress(CancelledError):
                self._pieces.popleft().result()
        self._pieces.append(
            self._pool_for(len(content)).submit(self._store_piece, chunk_id, content)
        )
        return self._pieces[-1]

    def check(self) -> None:
        """Raise the first error of an upload, if there was one."""
        if self._failure is not None:
            raise self._failure

    def store(self, content: Octets) -> Chunk:
        """Store a chunk in the calling thread."""
        return self._put(self._keys.chunk_id(content), content)

    def _put(
        self, chunk_id: bytes, content: Octets, release: Callable[[], None] = lambda: None
    ) -> Chunk:
        """Store a chunk unless it is stored; `release` is called once `content` is encrypted."""
        check_stop(self._stop)
        chunk, is_new = self._index.claim(chunk_id, len(content))
        if is_new:
            with self._object_buffer(chunk) as into:
                sealed = seal_chunk(self._keys, chunk.id, content, into=into)
                release()
                self._index.add_upload(chunk)
                self._send(chunk, sealed)
        return chunk

    def _send(self, chunk: Chunk, sealed: Octets) -> None:
        self._storage.put(self._keys.chunk_name(chunk.id, chunk.copy), sealed)
        self._readback.add(chunk)

    def _store(self, buffer: bytearray, length: int) -> Chunk:
        with contextlib.ExitStack() as lent:
            lent.callback(self.release_buffer, buffer)
            with self._slot(self._large_window):
                content = memoryview(buffer)[:length]
                return self._put(self._keys.chunk_id(content), content, lent.close)

    def _store_piece(self, chunk_id: bytes, content: bytearray) -> Chunk:
        with self._slot(self._small_window):
            return self._put(chunk_id, content)

    def _store_page(self, copy: Chunk, sealed: Octets) -> None:
        with self._slot(self._small_window):
            check_stop(self._stop)
            self._send(copy, sealed)

    @contextlib.contextmanager
    def _slot(self, window: _Window) -> Iterator[None]:
        """Wait until another upload may run, and count it as running during the `with` block.

        An error in that block ends all uploads.
        """
        with window.slot():
            self.check()
            try:
                yield
            except BaseException as error:
                self._fail(error)
                raise

    def _pool_for(self, length: int) -> ThreadExecutor:
        return self._small_pool if is_small(length) else self._pool

    @contextlib.contextmanager
    def _object_buffer(self, chunk: Chunk) -> Iterator[bytearray | None]:
        """Lend a buffer for the encrypted form of a large chunk; yield None for a small chunk.

        At most one buffer per thread is allocated.
        """
        if is_small(chunk.length):
            yield None
            return
        try:
            into = self._objects.get_nowait()
        except queue.Empty:
            into = bytearray(MAX_CHUNK_OBJECT_BYTES)
        try:
            yield into
        finally:
            self._objects.put(into)

    def _run(self, chunk: Chunk, task: Callable[[bytearray | None], None]) -> None:
        """Run a task in one of the threads, unless they have ended."""

        def with_buffer() -> None:
            with self._object_buffer(chunk) as buffer:
                task(buffer)

        with contextlib.suppress(RuntimeError):  # raised if the pool has shut down
            self._pool_for(chunk.length).submit(with_buffer)

    def _fail(self, error: BaseException) -> None:
        self._failure = self._failure or error
