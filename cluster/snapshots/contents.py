"""Checks a fetched snapshot, and works out what it means for this node's ledger (I1).

This runs on the background thread. The Rust crate handles the usual records without the GIL:
valid, active ones whose ledger row is absent or up to date. All others are judged here, so every
refusal, alarm and change of an existing row comes from `ledger.on_snapshot` or `_check_record`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster import state_hash
from cluster.limits import MAX_STAGED_COUNTER
from cluster.snapshots.ledger_file import own_rows
from cluster.snapshots.snapshot_file import SnapshotDamagedError, group_row, read
from cluster.state_machine import ledger
from cluster.state_machine.record import decode_record, ids_match
from cluster.storage import census
from cluster.types import EPOCH_SPAN, RecordId, ShardId
from quorumvault_engines._engines import usual_rows, whole_cores

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.ports import SnapshotFiles, Store
    from cluster.snapshots.snapshot_file import SnapshotManifest
    from cluster.state_hash import StateHash
    from cluster.state_machine.record import Record, Rules
    from cluster.storage.census import Census
    from cluster.workers import WorkerSlot
    from quorumvault_engines._engines import Pairs


@dataclass(slots=True)
class LedgerChanges:
    """The rows of this node's ledger that a snapshot adds or changes."""

    rows: Pairs
    replaced: dict[RecordId, bytes]
    """The earlier values of those rows that are not new."""
    hash_change: StateHash
    alarms: dict[RecordId, str]

    def leave_out(self, records: Iterable[RecordId]) -> None:
        """Drop the ledger changes and alarms that concern these records."""
        dropped: dict[bytes, bytes | None] = {}
        for record_id in records:
            self.alarms.pop(record_id, None)
            if (row := self.rows.get(record_id)) is not None:
                before = self.replaced.pop(record_id, None)
                self.hash_change = state_hash.replace(self.hash_change, record_id, row, before)
                dropped[record_id] = None
        if dropped:
            self.rows = self.rows.updated(dropped)


@dataclass(frozen=True, slots=True)
class Parsed:
    """The contents of a checked snapshot file, and the changes it makes to this node's ledger."""

    records: Pairs
    census: Census
    own: Pairs
    """This node's ledger rows, before the snapshot's changes are applied to them."""
    ledger: LedgerChanges
    complete: bool
    """The ledger was complete when its changes were worked out."""


def parse(
    store: Store,
    files: SnapshotFiles,
    rules: Rules,
    worker: WorkerSlot,
    file: str,
    manifest: SnapshotManifest,
) -> Parsed:
    """Check a fetched snapshot file, and compute how it changes this node's ledger.

    Raises:
        SnapshotDamagedError: the file does not match the manifest, or has records that no honest
            node can have.

    """
    shards = worker.total_shards
    shard = ShardId(manifest.shard)
    records, found = read(files, file, manifest, shards, rules.limit)
    with store.reading() as view:
        complete = group_row(view, shard).ledger
        own = own_rows(view, shard)
    threads = verifying_threads(whole_cores(), worker.count)
    changes = ledger_changes(rules, records, own, complete=complete, threads=threads)
    return Parsed(records, found, own, changes, complete)


def verifying_threads(cores: int, workers: int) -> int:
    """Return how many threads of one worker verify a snapshot's proofs.

    All workers of a new node catch up at once, so each uses only its share of the cores. It leaves
    one core of that share to its event loop, which serves logins meanwhile.
    """
    return max(1, cores // workers - 1)


def ledger_changes(
    rules: Rules, records: Pairs, own: Pairs, *, complete: bool, threads: int = 1
) -> LedgerChanges:
    """Return how a snapshot's records change `own`, the rows of this node's ledger."""
    eras = rules.first_era, rules.first_era + EPOCH_SPAN
    cluster_id = rules.cluster_id.bytes
    rows, others = usual_rows(records, own, cluster_id, rules.limit, eras, complete, threads)
    changes = LedgerChanges(rows, {}, census.of_ledger([rows.packed()])[1], {})
    changed: dict[bytes, bytes | None] = {}
    for record_id in map(RecordId, others):
        value, old = records.get(record_id), own.get(record_id)
        record = None if value is None else _check_record(rules, record_id, value)
        before = None if old is None else ledger.decode_row(old)
        after, alarm = ledger.on_snapshot(rules, record_id, before, record, complete=complete)
        if alarm is not None:
            changes.alarms[record_id] = alarm.text
        if after is not None and after is not before:
            new = changed[record_id] = ledger.encode_row(after)
            changes.hash_change = state_hash.replace(changes.hash_change, record_id, old, new)
            if old is not None:
                changes.replaced[record_id] = old
    if changed:
        changes.rows = rows.updated(changed)
    return changes


def _check_record(rules: Rules, record_id: RecordId, value: bytes) -> Record:
    record = decode_record(value)
    if not ids_match(record_id, record):
        raise SnapshotDamagedError("a record whose ids do not match")
    if record.version - rules.first_era > MAX_STAGED_COUNTER:
        raise SnapshotDamagedError("a record with an impossibly high version or era")
    if record.era < rules.first_era:
        raise SnapshotDamagedError("a record from before the restore")
    return record
