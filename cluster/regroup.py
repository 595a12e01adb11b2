"""Computes a node's stores and stamps for a new number of workers (I4, I8; workers.md, Move).

Rows of a shard are copied unchanged. The ledger's totals, the peers' reported log positions and the
record of where the audit trail ends belong to a whole store, so they are divided or joined. A copy
for the same number of workers compacts a store. This module writes nothing itself.
`node.startup.move` does the writing, in an order that survives a crash.
"""

from __future__ import annotations

import dataclasses
from itertools import chain, zip_longest
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from cluster import schema, state_hash
from cluster.ports import Batch
from cluster.raft.hsm_stamp import Stamped, encode_stamp
from cluster.storage import census
from cluster.storage.format import StoreForeignError
from cluster.types import ShardId
from cluster.workers import worker_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from cluster.membership.config import ClusterConfig
    from cluster.ports import ReadView, Table
    from cluster.raft.boot import BootState

    Stores = Sequence[tuple[ReadView, BootState]]
    """The open store and the boot state of each worker of a node, ordered by worker index."""
    _Rows = Iterator[tuple[int, Table, bytes, bytes]]
    """Rows as the index of the new worker, table, key and value. For records and ledger rows,
    the key is a prefix and the value holds packed rows."""

BATCH_BYTES: Final = 4 << 20
"""The most bytes of keys and values that are held in memory, for all new stores together."""
_STORE_ROWS: Final = (
    schema.META_IDENTITY,
    schema.META_LEDGER,
    schema.META_SHARDED_LEDGER,
    schema.META_AUDIT_HEAD,
)


class _AuditHead(Struct):
    seq: int


def newest_head(heads: Iterable[bytes | None]) -> bytes:
    """Return the newest of the workers' records of where the audit trail ends, or b"" if none."""
    return max(
        filter(None, heads),
        key=lambda head: msgspec.json.decode(head, type=_AuditHead).seq,
        default=b"",
    )


def regroup(sources: Stores, config: ClusterConfig, workers: int) -> Iterator[tuple[int, Batch]]:
    """Yield the writes that fill empty stores, each with the index of its worker.

    `config.level` must not be below that of a source. The identity row of each store comes last,
    so that an unfinished store does not boot.

    Raises:
        StoreForeignError: a source has a row that this version does not know.

    """
    owners = [worker_of(shard, workers, config.shards) for shard in range(config.shards)]
    batches: dict[int, Batch] = {}
    size = 0
    for worker, table, key, value in chain(
        _events(sources, owners),
        _shards(sources, owners),
        _ledger(sources, owners, workers),
        _marks(sources, owners, workers),
        _identities(sources, config, workers),
    ):
        if worker not in batches:
            batches[worker] = Batch()
            batches[worker].level = config.level
        put = Batch.put_packed if table in ("records", "ledger") else Batch.put
        put(batches[worker], table, key, value)
        size += len(key) + len(value)
        if size >= BATCH_BYTES:
            yield from batches.items()
            batches, size = {}, 0
    yield from batches.items()


def without_applied_log(state: BootState) -> BootState:
    """Return the state without the log entries that are already applied, for `regroup` to copy.

    Those entries may contain registrations that have since been erased from the records.
    """
    groups = []
    for group in state.groups:
        row, entries = group.row, group.entries
        if count := row.applied - row.truncated_index:
            index, term, _, _ = entries[count - 1]
            row = msgspec.structs.replace(row, truncated_index=index, truncated_term=term)
        groups.append(dataclasses.replace(group, row=row, entries=entries[count:]))
    return dataclasses.replace(state, groups=tuple(groups))


def regrouped_stamps(
    states: Sequence[BootState], config: ClusterConfig, workers: int
) -> list[bytes]:
    """Return the stamp that the HSM must hold for each of the stores that `regroup` fills."""
    stamped: list[list[Stamped]] = [[] for _ in range(workers)]
    for group in chain.from_iterable(state.groups for state in states):
        row, worker = group.row, worker_of(group.shard, workers, config.shards)
        applied = max(0, row.applied - config.rules.first_era)
        stamped[worker].append(Stamped(row.term, row.vote, applied))
    last = states[0].incarnation - 1
    return [encode_stamp(config.life_id.bytes, config.node_id, last, own) for own in stamped]


def same_contents(sources: Stores, copies: Stores, shards: int) -> bool:
    """Whether the copies have the same contents as the sources.

    For the records and the ledger it is enough to compare hashes, because `boot` has already
    checked the rows of each store against these hashes.
    """
    pairs = zip_longest(_contents(sources, shards), _contents(copies, shards))
    return all(source == copy for source, copy in pairs)


def _contents(stores: Stores, shards: int) -> Iterator[object]:
    states = [state for _, state in stores]
    for state in states:
        yield from ((group.shard, group.row, group.entries) for group in state.groups)
    yield sum(state.ledger_rows for state in states)
    yield sum(state.ledger_hash for state in states) % (1 << 8 * state_hash.STATE_HASH_BYTES)
    yield _head(stores)
    yield from _marks(stores, [0] * shards, 1)
    yield from _events(stores, [0] * shards)


def _head(stores: Stores) -> bytes:
    return newest_head(store.get("meta", schema.META_AUDIT_HEAD) for store, _ in stores)


def _events(sources: Stores, owners: Sequence[int]) -> _Rows:
    first, end = schema.outbox_key(0), schema.outbox_key(len(owners))
    for store, _ in sources:
        for key, value in store.items("meta", *schema.WHOLE_TABLE):
            if first <= key < end:
                yield owners[schema.outbox_shard(key)], "meta", key, value
            elif key not in _STORE_ROWS:
                raise StoreForeignError(
                    f"the store has a row {key[:32]!r} that this version cannot move: change the"
                    " number of workers with the version that wrote it"
                )


def _shards(sources: Stores, owners: Sequence[int]) -> _Rows:
    """Yield the rows of each shard.

    A half-installed snapshot is left out, because the node would delete it at its next start.
    """
    for store, state in sources:
        for group in state.groups:
            shard, worker = group.shard, owners[group.shard]
            yield worker, "group", schema.group_key(shard), schema.encode_row(group.row)
            first = schema.log_key(shard, group.row.truncated_index + 1)
            for key, value in store.items("log", first, schema.log_key(ShardId(shard + 1), 0)):
                yield worker, "log", key, value
            prefix = schema.record_prefix(shard, group.row.slot)
            for chunk in store.packed("records", prefix):
                yield worker, "records", prefix, chunk


def _ledger(sources: Stores, owners: Sequence[int], workers: int) -> _Rows:
    """Yield the ledger rows in the order of their keys, so that LMDB writes each page once."""
    rows, hashes = [0] * workers, [state_hash.EMPTY_HASH] * workers
    for store, state in sources:
        for group in state.groups:
            worker, prefix = owners[group.shard], schema.record_prefix(group.shard, group.row.slot)
            for chunk in store.packed("ledger", prefix):
                count, change = census.of_ledger([chunk])
                rows[worker] += count
                hashes[worker] = state_hash.combine(hashes[worker], change)
                yield worker, "ledger", prefix, chunk
    for worker in range(workers):
        totals = schema.LedgerTotals(rows[worker], state_hash.encode_hash(hashes[worker]))
        yield worker, "meta", schema.META_LEDGER, schema.encode_row(totals)
        yield worker, "meta", schema.META_SHARDED_LEDGER, b""


def _marks(sources: Stores, owners: Sequence[int], workers: int) -> _Rows:
    """Yield the rows with each peer's reported log positions, divided among the new workers.

    Each row gets the highest start number of the peer that any old worker has seen.
    """
    for peer in sorted({peer for _, state in sources for peer in state.marks}):
        rows = [state.marks[peer] for _, state in sources if peer in state.marks]
        latest = max(rows, key=lambda row: row.incarnation)
        for worker in range(workers):
            own = tuple(mark for row in rows for mark in row.marks if owners[mark.shard] == worker)
            joined = schema.MarkRow(latest.incarnation, latest.nonce, own)
            yield worker, "marks", schema.marks_key(peer), schema.encode_row(joined)


def _identities(sources: Stores, config: ClusterConfig, workers: int) -> _Rows:
    head, last = _head(sources), sources[0][1].incarnation - 1
    identity = schema.StoreIdentity(
        config.life_id.bytes, config.node_id, config.shards, config.limit, last
    )
    for worker in range(workers):
        if head:
            yield worker, "meta", schema.META_AUDIT_HEAD, head
        yield worker, "meta", schema.META_IDENTITY, schema.encode_row(identity)
