"""Empties the slot that a shard does not use, in pieces, so that no batch grows with the vault.

That slot has the rows from before a snapshot, or those of a snapshot that was never installed.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.limits import STAGE_RECORDS_PER_BATCH
from cluster.schema import slot_range

if TYPE_CHECKING:
    from cluster.ports import Table
    from cluster.raft.durability import Durability
    from cluster.raft.state import HostState
    from cluster.types import ShardId

_TABLES: tuple[Table, ...] = ("records", "ledger")


class SpareSlots:
    """The unused slot of each shard of a worker."""

    def __init__(self, core: HostState, durability: Durability) -> None:
        self._core = core
        self._durability = durability
        self.uncleared: set[ShardId] = set(core.config.worker.shards)
        """The shards whose spare slot may have rows to delete; a crash can leave some in any."""

    def clear_next(self) -> None:
        """Delete one piece in this turn's batch. No other batch may be under way."""
        for shard in sorted(self.uncleared):
            lo, hi = slot_range(shard, self._core.overlay.shards[shard].slot ^ 1)
            for table in _TABLES:
                rows = islice(self._core.ports.store.items(table, lo, hi), STAGE_RECORDS_PER_BATCH)
                if last := max((key for key, _ in rows), default=None):
                    self._durability.batch.delete_range(table, lo, last + b"\0")
                    self._durability.require_sync()
                    return
            self.uncleared.remove(shard)
