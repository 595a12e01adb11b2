"""Applied records and ledger rows: the durable store plus the changes that are not durable yet.

An applied command changes the overlay at once, and the store with the next batch. `apply` and the
node read through the overlay. `durable_row` is for decisions that need durable data, such as giving
a share. The record count and state hash of each shard, and those of the ledger, change with every
record and row (I8).
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final, TypeVar

from cluster import state_hash
from cluster.schema import META_LEDGER, LedgerTotals, encode_row, record_prefix
from cluster.state_machine import ledger
from cluster.state_machine.outbox import Outbox
from cluster.state_machine.record import Record, decode_record, encode_record
from cluster.types import check
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from cluster.ports import Batch, Store
    from cluster.state_hash import StateHash
    from cluster.state_machine.ledger import LedgerRow
    from cluster.types import RecordId, ShardId
    from quorumvault_engines._engines import Pairs


T = TypeVar("T")

CACHED: Final = 4_096
"""How many decoded records and ledger rows stay in memory after they became durable. An account in
use is read several times within a second, and each read of the store costs a MAC and a decoding."""


class ShardRecords:
    """Where one shard's records are stored, their count and hash, and their unwritten changes."""

    __slots__ = ("changed", "count", "durable_prefix", "hash", "prefix", "shard", "size", "slot")

    def __init__(self, shard: ShardId, slot: int, count: int, state: StateHash) -> None:
        self.shard = shard
        self.size = 0
        """Bytes of the records in a snapshot file, where each has an id and a length."""
        self.changed: dict[RecordId, Record] = {}
        self._use(slot, count, state)
        self.durable_prefix = self.prefix
        """The key prefix of the shard's rows on disk. While a snapshot is being installed, this
        stays the old slot's prefix until the installation is durable."""

    def _use(self, slot: int, count: int, state: StateHash) -> None:
        self.slot = slot
        self.prefix = record_prefix(self.shard, slot)
        self.count = count
        self.hash = state

    def switch_slot(self, count: int, state: StateHash) -> None:
        """Switch to the shard's other set of rows in the store, which a snapshot has filled."""
        self.changed = {}
        self._use(self.slot ^ 1, count, state)


class Overlay:
    """The applied state of all shards of one worker."""

    def __init__(
        self,
        store: Store,
        shards: dict[int, ShardRecords],
        ledger_totals: tuple[int, StateHash],
        total_shards: int,
    ) -> None:
        self._store = store
        self.shards = shards
        self.outbox = Outbox(store, list(shards))
        self._rows, self._rows_hash = ledger_totals
        self._total_shards = total_shards
        self.ledger_changed: dict[RecordId, LedgerRow] = {}
        self._cached_records: OrderedDict[RecordId, Record] = OrderedDict()
        self._cached_rows: OrderedDict[RecordId, LedgerRow] = OrderedDict()
        """A cache of ledger rows. It holds only rows that are already on disk."""
        self.snapshot_rows: dict[ShardId, Pairs] = {}
        """The ledger rows that snapshots changed; those in `ledger_changed` are newer."""

    # ---- reads

    def record(self, shard: ShardId, record_id: RecordId) -> Record | None:
        """The record as applied."""
        records = self.shards[shard]
        known = records.changed.get(record_id) or self._cached_records.get(record_id)
        if known is not None:
            return known
        stored = self._store.get("records", records.prefix + record_id)
        if stored is None:
            return None
        record = decode_record(stored)
        _cache(self._cached_records, {record_id: record})
        return record

    def row(self, record_id: RecordId) -> LedgerRow | None:
        """The ledger row as applied."""
        known = self.ledger_changed.get(record_id) or self._cached_rows.get(record_id)
        if known is not None:
            return known
        for rows in self.snapshot_rows.values():
            if (value := rows.get(record_id)) is not None:
                return ledger.decode_row(value)
        return self.durable_row(record_id)

    def durable_row(self, record_id: RecordId) -> LedgerRow | None:
        """The ledger row that would survive a power failure now."""
        known = self._cached_rows.get(record_id)
        if known is not None:
            return known
        prefix = self._shard_of(record_id).durable_prefix
        stored = self._store.get("ledger", prefix + record_id)
        return None if stored is None else ledger.decode_row(stored)

    def _shard_of(self, record_id: RecordId) -> ShardRecords:
        return self.shards[shard_of(record_id, self._total_shards)]

    # ---- writes

    def put_record(
        self, shard: ShardId, record_id: RecordId, before: Record | None, after: Record
    ) -> None:
        """Store a changed record; `before` must be its present value."""
        records = self.shards[shard]
        old, new = None if before is None else encode_record(before), encode_record(after)
        records.hash = state_hash.replace(records.hash, record_id, old, new)
        records.count += before is None
        records.size += len(new) + (len(record_id) + 4 if old is None else -len(old))
        records.changed[record_id] = after

    def put_row(self, record_id: RecordId, before: LedgerRow | None, after: LedgerRow) -> None:
        """Store a changed ledger row; `before` must be its present value."""
        old, new = None if before is None else ledger.encode_row(before), ledger.encode_row(after)
        self._rows_hash = state_hash.replace(self._rows_hash, record_id, old, new)
        self._rows += before is None
        self.ledger_changed[record_id] = after

    def put_rows(self, shard: ShardId, rows: Pairs, added: int, hash_change: StateHash) -> None:
        """Store the rows that a snapshot changes, of which `added` are new, without decoding."""
        current = shard not in self.snapshot_rows and not any(map(rows.get, self.ledger_changed))
        check(current, f"shard {shard}: a snapshot was compared with outdated ledger rows")
        self._rows_hash = state_hash.combine(self._rows_hash, hash_change)
        self._rows += added
        self.snapshot_rows[shard] = rows
        self._cached_rows.clear()

    # ---- durability

    def write(self, batch: Batch) -> None:
        """Add all changed records, ledger rows and events to the batch.

        The ledger rows that a snapshot changed were already written together with its records.
        """
        self.outbox.write(batch)
        for records in self.shards.values():
            for record_id, record in records.changed.items():
                batch.put("records", records.prefix + record_id, encode_record(record))
        for record_id, row in self.ledger_changed.items():
            batch.put(
                "ledger", self._shard_of(record_id).prefix + record_id, ledger.encode_row(row)
            )
        if self.ledger_changed or self.snapshot_rows:
            totals = LedgerTotals(self._rows, state_hash.encode_hash(self._rows_hash))
            batch.put("meta", META_LEDGER, encode_row(totals))

    def mark_durable(self) -> list[RecordId] | None:
        """Record that the batch is on disk, and return the records whose ledger rows it contained.

        After a snapshot the result is None, which means that any row may have changed.
        """
        self.outbox.mark_durable()
        for records in self.shards.values():
            if records.changed:
                _cache(self._cached_records, records.changed)
                records.changed = {}
        durable = list(self.ledger_changed)
        if durable:
            _cache(self._cached_rows, self.ledger_changed)
            self.ledger_changed = {}
        if self.snapshot_rows:
            for shard in self.snapshot_rows:
                self.shards[shard].durable_prefix = self.shards[shard].prefix
            self.snapshot_rows = {}
            return None
        return durable

    def switch_slot(self, shard: ShardId, count: int, state: StateHash) -> None:
        """Switch the shard to the snapshot that was written to its unused set of rows."""
        self.shards[shard].switch_slot(count, state)
        self._cached_records.clear()


def _cache(cache: OrderedDict[RecordId, T], changed: dict[RecordId, T]) -> None:
    for record_id, value in changed.items():
        cache[record_id] = value
        cache.move_to_end(record_id)
    while len(cache) > CACHED:
        cache.popitem(last=False)
