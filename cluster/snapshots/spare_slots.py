"""Deletes each shard's unused set of rows in pieces, so that no batch grows with the vault.

A shard has two *slots* for its records and ledger rows, and uses one at a time. The other may hold
the rows from before a snapshot, or those of a snapshot that was never installed.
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
    """Deletes the leftover rows in the unused one of each shard's two slots for records."""

    def __init__(self, core: HostState, durability: Durability) -> None:
        self._core = core
        self._durability = durability
        self.uncleared: set[ShardId] = set(core.config.worker.shards)
        """The shards whose spare slot may have rows to delete; a crash can leave some in any."""

    def clear_next(self) -> None:
        """Delete the next piece of an unused slot with this turn's batch.

        Do not call this while another batch is being written.
        """
        for shard in sorted(self.uncleared):
            lo, hi = slot_range(shard, self._core.overlay.shards[shard].slot ^ 1)
            for table in _TABLES:
                rows = islice(self._core.ports.store.items(table, lo, hi), STAGE_RECORDS_PER_BATCH)
                if last := max((key for key, _ in rows), default=None):
                    self._durability.batch.delete_range(table, lo, last + b"\0")
                    self._durability.require_sync()
                    return
            self.uncleared.remove(shard)
