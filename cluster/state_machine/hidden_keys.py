"""The hidden keys of one shard, in the order of their deletion (deletion.md, The purge).

There may be millions, so the queue has only each record's id and time. It is not told of an undo or
a new key: whoever takes a record from the queue must read it, and add it again if it is not due.
"""

from __future__ import annotations

import heapq
import struct
from typing import Final

from cluster.state_machine.commands import MAX_TIME_MS
from cluster.types import RecordId

QUEUED: Final = struct.Struct(">Q32s")
"""One entry of the queue: the time of a deletion in milliseconds, and the record id.
`Census.hidden` has this form."""


class HiddenKeys:
    """A queue of the records whose deleted key awaits its purge. It may have stale entries."""

    def __init__(self) -> None:
        self.load(b"")

    def load(self, queued: bytes) -> None:
        """Replace the queue with the hidden keys of the store or a snapshot, oldest first."""
        self.count = len(queued) // QUEUED.size
        """The exact number of hidden keys, which `apply` keeps."""
        self._loaded = memoryview(queued)
        self._heap: list[tuple[int, RecordId]] = []
        self._in_heap: dict[RecordId, int] = {}
        """For each record, its earliest deletion time in the heap. Later deletions are not added,
        so that an account that deletes often does not grow the heap."""

    def add(self, record_id: RecordId, deleted_ms: int) -> None:
        """Queue a record whose key was deleted at `deleted_ms`."""
        if deleted_ms < self._in_heap.get(record_id, MAX_TIME_MS):
            self._in_heap[record_id] = deleted_ms
            heapq.heappush(self._heap, (deleted_ms, record_id))

    def take(self, latest_ms: int) -> RecordId | None:
        """Remove and return a record whose key was deleted at or before `latest_ms`, or None."""
        if self._loaded:
            deleted_ms, record_id = QUEUED.unpack_from(self._loaded)
            if deleted_ms <= latest_ms:
                self._loaded = self._loaded[QUEUED.size :] or memoryview(b"")
                return RecordId(record_id)
        if not self._heap or self._heap[0][0] > latest_ms:
            return None
        _, oldest = heapq.heappop(self._heap)
        self._in_heap.pop(oldest, None)
        return oldest
