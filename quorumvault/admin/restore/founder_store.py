"""Builds the store of a restored node from the records of a backup (restore.md, Loading).

The store is built beside its place, checked as at a start, and renamed last, so any failure loads
nothing (I9). Records pass through in batches. The result depends only on the backup and the cluster
file, so founders that are restored days apart begin with equal states (I8).
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from cluster import schema, state_hash
from cluster.limits import STAGE_RECORDS_PER_BATCH
from cluster.next_step import replace_node
from cluster.ports import Batch
from cluster.raft.boot import BootRefused, boot, own_stamp
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine import ledger, restore
from cluster.state_machine.record import Record, decode_record, encode_record, ids_match
from cluster.storage.format import DATA_FILE, StoreError
from cluster.storage.store import DEFAULT_MAP_BYTES, LmdbStore
from cluster.types import RecordId, ShardId
from quorumvault_engines.api import RecordState
from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from pathlib import Path
    from uuid import UUID

    from cluster.membership.config import ClusterConfig

Pairs = Iterable[tuple[bytes, bytes]]
"""(record id, stored record) of one shard, ascending."""

ASIDE: Final = "restoring"
"""The directory, within that of the store, in which the new one is built."""


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """What every founder of a restored vault loads."""

    pairs_of: Callable[[ShardId], Pairs]
    """Called once for each shard, after the records of the one before were used."""
    endings: Mapping[RecordId, restore.Ending]
    guesses: int


def checked_records(pairs: Pairs, shard: int, shards: int) -> Iterator[tuple[RecordId, Record]]:
    """Decode the records of one shard.

    Raises:
        SnapshotDamagedError: no honest node has these records.

    """
    previous = b""
    for key, value in pairs:
        if key <= previous or shard_of(key, shards) != shard:
            raise SnapshotDamagedError(
                f"shard {shard}: records are out of order, repeated or of another shard"
            )
        previous = key
        try:
            record = decode_record(value)
        except msgspec.DecodeError as error:
            raise SnapshotDamagedError(f"shard {shard}: {error}") from error
        if not ids_match(key, record):
            raise SnapshotDamagedError(f"shard {shard}: the ids of a record do not match")
        yield RecordId(key), record


def contradiction(
    cluster_id: UUID, shard: int, shards: int, older: Pairs, newer: Pairs
) -> str | None:
    """Return why one log cannot have led to both states of a shard, or None.

    Both are of one life, and `older` has the lower log index.

    Raises:
        SnapshotDamagedError: as `checked_records`.

    """
    later = checked_records(newer, shard, shards)
    for record_id, before in checked_records(older, shard, shards):
        after = next((record for key, record in later if key == record_id), None)
        why = "is missing" if after is None else restore.successor_error(cluster_id, before, after)
        if why is not None:
            return f"record {record_id.hex()[:16]} of shard {shard} {why}"
    return None


def load_store(
    path: Path,
    state_key: bytes,
    stamp_data: bytes,
    config: ClusterConfig,
    source: RestoreSource,
    *,
    map_bytes: int = DEFAULT_MAP_BYTES,
) -> dict[RecordState, int]:
    """Make the store in directory `path`; return the number of records in each state.

    The caller has locked the data directory. A store of this token is replaced: the stamp shows
    that the node never ran with it.

    Raises:
        BootRefused: this node must not load a backup.
        SnapshotDamagedError: the backup has a record that no honest node has.
        StoreError: `path` has the store of another token, or cannot be written.

    """
    _check_may_load(stamp_data, config)
    if (path / DATA_FILE).exists():
        LmdbStore.open(path, state_key, map_bytes=map_bytes).close()
    aside = path / ASIDE
    try:
        path.mkdir(mode=0o700, exist_ok=True)
        if aside.exists():
            shutil.rmtree(aside)
        with closing(LmdbStore.open(aside, state_key, map_bytes=map_bytes)) as store:
            for batch in restored_batches(config, source):
                store.commit(batch)
        with closing(LmdbStore.open(aside, state_key, map_bytes=map_bytes)) as store:
            groups = boot(store, stamp_data, config).groups
        (aside / DATA_FILE).replace(path / DATA_FILE)
        sync_directory(path)
        sync_directory(path.parent)
    except OSError as error:
        raise StoreError(
            f"store {path} cannot be loaded ({error.strerror}): check space and permissions"
        ) from error
    finally:
        shutil.rmtree(aside, ignore_errors=True)
    return {state: sum(group.states[state] for group in groups) for state in RecordState}


def _check_may_load(stamp_data: bytes, config: ClusterConfig) -> None:
    if not config.epoch:
        raise BootRefused(
            "cluster.json names no restore: use the file that 'quorumvault cluster restore' wrote"
        )
    if own_stamp(stamp_data, config).incarnation:
        raise BootRefused(
            f"node {config.node_id} has run since the restore, and a second load would give guesses"
            f" back: start it, or if its disk is lost, {replace_node(config.node_id)}"
        )
    if config.node_id not in config.founders:
        raise BootRefused(
            f"node {config.node_id} joined after the restore and gets its records from the others:"
            " start it with an empty data directory"
        )


def restored_batches(config: ClusterConfig, source: RestoreSource) -> Iterator[Batch]:
    """Yield the writes that turn an empty store into that of a founder of the restored vault."""
    rules = config.rules
    first = schema.founding_group(
        config.founders, index=config.rules.first_era + schema.FIRST_INDEX
    )
    endings: list[dict[RecordId, restore.Ending]] = [{} for _ in range(config.shards)]
    for record_id, ending in source.endings.items():
        endings[shard_of(record_id, config.shards)][record_id] = ending
    batch, rows, rows_hash = Batch(), 0, state_hash.EMPTY_HASH
    for shard in map(ShardId, range(config.shards)):
        records, state = 0, state_hash.EMPTY_HASH
        backed_up = checked_records(source.pairs_of(shard), shard, config.shards)
        for record_id, old in _with_endings(backed_up, endings[shard]):
            if old.version >= rules.first_era:
                raise SnapshotDamagedError(
                    f"shard {shard}: a record is not older than restore {config.epoch}"
                )
            record = restore.restored(rules, source.guesses, old)
            value, row = encode_record(record), ledger.encode_row(restore.derived_row(record))
            batch.put("records", schema.record_prefix(shard, first.slot) + record_id, value)
            batch.put("ledger", record_id, row)
            records, state = records + 1, state_hash.add(state, record_id, value)
            rows, rows_hash = rows + 1, state_hash.add(rows_hash, record_id, row)
            if rows % STAGE_RECORDS_PER_BATCH == 0:
                yield batch
                batch = Batch()
        group = replace(
            first,
            records=records,
            hash=state_hash.encode_hash(state),
            revision=config.founding_revision,
        )
        batch.put("group", schema.group_key(shard), schema.encode_row(group))
    totals = schema.LedgerTotals(rows, state_hash.encode_hash(rows_hash))
    identity = schema.StoreIdentity(
        config.life_id.bytes, config.node_id, config.shards, config.limit, incarnation=0
    )
    batch.put("meta", schema.META_LEDGER, schema.encode_row(totals))
    batch.put("meta", schema.META_IDENTITY, schema.encode_row(identity))
    batch.level = config.level
    yield batch


def _with_endings(
    records: Iterable[tuple[RecordId, Record]], endings: Mapping[RecordId, restore.Ending]
) -> Iterator[tuple[RecordId, Record]]:
    """Apply the endings, also those of accounts that were first registered after the backup."""
    unused = dict(endings)
    for record_id, record in records:
        ending = unused.pop(record_id, None)
        yield record_id, record if ending is None else restore.ended(record, ending)
    for record_id, ending in unused.items():
        yield record_id, restore.ended(None, ending)
