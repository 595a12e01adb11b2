"""Which worker process of a node has which shards.

Each worker has a contiguous range. So two nodes with different numbers of workers need few links,
and the number alone tells a peer where every shard is.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Final

from cluster.types import ShardId, check

MAX_WORKERS: Final = 32
"""Every two workers of a node are connected, and each has a link to every peer."""


def worker_of(shard: int, workers: int, total_shards: int) -> int:
    """The index of the worker that has the shard, on a node with this many workers."""
    return shard * workers // total_shards


@dataclass(frozen=True)
class WorkerSlot:
    """Identifies one worker of a node, number `index` of `count`, and tells which shards it has."""

    index: int
    count: int
    total_shards: int

    def __post_init__(self) -> None:
        check(0 <= self.index < self.count <= self.total_shards, f"workers: there is no {self}")

    def has(self, shard: int) -> bool:
        """Whether the shard is one of this worker's."""
        return worker_of(shard, self.count, self.total_shards) == self.index

    @cached_property
    def shards(self) -> tuple[ShardId, ...]:
        """This worker's shards, ascending."""
        return tuple(ShardId(shard) for shard in range(self.total_shards) if self.has(shard))

    def counterparts(self, count: int) -> tuple[WorkerSlot, ...]:
        """Return the workers of a peer with `count` workers that share a shard with this worker."""
        return _slots(self.shards[0], self.shards[-1], count, self.total_shards)


@lru_cache
def _slots(first_shard: int, last_shard: int, count: int, total: int) -> tuple[WorkerSlot, ...]:
    first, last = worker_of(first_shard, count, total), worker_of(last_shard, count, total)
    return tuple(WorkerSlot(index, count, total) for index in range(first, last + 1))
