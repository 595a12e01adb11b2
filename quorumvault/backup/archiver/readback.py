"""Reads stored chunks back and decrypts them, before a manifest names them.

A disk is slowest if everything is synced at the end. So during the uploads a background thread
syncs the storage after every `BATCH_BYTES`, and the synced chunks are read back at once. A chunk
that fails there is read again after the last upload.
"""

from __future__ import annotations

import functools
import threading
from typing import TYPE_CHECKING, Final

from quorumvault.backup.check_log import READ_BACK
from quorumvault.backup.errors import BackupError, Damaged
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.backup.small_chunks import for_each_chunk, is_small
from quorumvault.backup.stored import read_chunk
from quorumvault.backup.threads import ThreadBuffer, check_stop
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.executor import SignalSafeCondition
from quorumvault.storage.failures import is_limit

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.format.entries import Chunk
    from quorumvault.backup.options import Controls

BATCH_BYTES: Final = 50_331_648


def damaged_chunks(
    catalog: Catalog, index: ChunkIndex, chunks: Collection[Chunk], controls: Controls
) -> set[Chunk]:
    """Read chunks back; returns the missing, damaged or refused ones. Each thread needs 8 MiB.

    Raises:
        StorageError: the provider failed, so nothing is known.
        Cancelled: `controls.stop` is set.

    """
    controls.progress.phase("check", sum(chunk_object_bytes(chunk.length) for chunk in chunks))
    damaged: set[Chunk] = set()
    buffer = ThreadBuffer()

    def check(chunk: Chunk) -> None:
        check_stop(controls.stop)
        # The id of a chunk that this backup uploaded was just computed, and needs no second check.
        check_id = chunk not in index.uploaded
        into = None if is_small(chunk.length) else buffer.data
        try:
            read_chunk(index.storage, index.keys, chunk, into=into, check_id=check_id)
        except Damaged:
            damaged.add(chunk)
        except ObjectRefused:
            damaged.add(chunk)
            index.refused.add((chunk.id, chunk.copy))
        else:
            index.checks.add(READ_BACK, chunk)
        controls.progress.advance(chunk_object_bytes(chunk.length))

    for_each_chunk(catalog, chunks, check)
    return damaged


class BackgroundReadback:
    """Syncs uploaded chunks in a thread of its own, then has them read back.

    Args:
        index: has the storage and the keys.
        run: runs the task for a chunk in some other thread, with a buffer if the chunk is large.
        fail: called with the error of a failed sync. The sync is not repeated, because a disk
            reports lost writes only once.

    Attributes:
        verified: the chunks that were synced and read back.

    """

    def __init__(
        self,
        index: ChunkIndex,
        *,
        run: Callable[[Chunk, Callable[[bytearray | None], None]], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._storage = index.storage
        self._keys = index.keys
        self._checks = index.checks
        self._is_limited = False
        self._run = run
        self._fail = fail
        self._changed = SignalSafeCondition()
        self._stored: list[Chunk] = []
        self._bytes = 0
        self._ended = False
        self._thread = threading.Thread(target=self._sync_batches, name="sync", daemon=True)
        self.verified: set[Chunk] = set()

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def add(self, chunk: Chunk) -> None:
        """Queue an uploaded chunk, to be synced and read back with the next batch."""
        with self._changed:
            self._stored.append(chunk)
            self._bytes += chunk_object_bytes(chunk.length)
            if self._bytes >= BATCH_BYTES:
                self._changed.notify()

    def end(self) -> None:
        """Wait until the thread ends; it starts no further batch."""
        with self._changed:
            self._ended = True
            self._changed.notify()
        self._thread.join()

    def _sync_batches(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._ended or self._bytes >= BATCH_BYTES)
                if self._ended:
                    return
                batch, self._stored, self._bytes = self._stored, [], 0
            try:
                self._storage.sync()
            except BackupError as error:
                self._fail(error)
                return
            for chunk in batch:
                self._run(chunk, functools.partial(self._read_back, chunk))

    def _read_back(self, chunk: Chunk, buffer: bytearray | None) -> None:
        if self._is_limited:  # the uploads may still go on
            return
        try:
            read_chunk(self._storage, self._keys, chunk, into=buffer)
        except BackupError as error:
            self._is_limited |= is_limit(error)
        else:
            self.verified.add(chunk)
            self._checks.add(READ_BACK, chunk)
