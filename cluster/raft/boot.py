"""Reads the data directory and the HSM stamp, and decides whether this node may start (I8, I9).

It reads everything once and recomputes counts and hashes. It refuses a directory that is older than
the stamp, belongs to another node, or is damaged. It also refuses an empty directory if the node
has run before, or must begin with a restored backup. It writes nothing.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from cluster import state_hash
from cluster.next_step import for_node, replace_node
from cluster.ports import TABLES
from cluster.raft.hsm_stamp import Stamp, StampError, decode_stamp
from cluster.schema import (
    META_IDENTITY,
    META_LEDGER,
    META_SHARDED_LEDGER,
    WHOLE_TABLE,
    GroupRow,
    MarkRow,
    StoreIdentity,
    decode_group,
    decode_identity,
    decode_marks,
    decode_totals,
    founding_group,
    group_key,
    log_key,
    record_prefix,
    split_log_value,
)
from cluster.state_hash import EMPTY_HASH, StateHash
from cluster.state_machine.record import no_records
from cluster.storage import census
from cluster.types import NodeId, RecordId, ShardId

if TYPE_CHECKING:
    from cluster.membership.config import ClusterConfig
    from cluster.ports import ReadView, Store, Table
    from quorumvault_engines._engines import Entry
    from quorumvault_engines.api import RecordState


class BootRefused(Exception):  # noqa: N818 - it says what happened, and the node ends with it
    """The node must not start; one line with the reason and the next step."""


class _Lost(Exception):  # noqa: N818 - as above
    """The node must be replaced: its data directory must never be used again."""


@dataclass(frozen=True, slots=True)
class GroupState:
    """One shard as stored."""

    shard: ShardId
    row: GroupRow
    entries: tuple[Entry, ...]
    full: dict[RecordId, int]
    """The era of each record whose list of attempts is full."""
    states: dict[RecordState, int]
    """Number of records in each state."""
    ended: bytes
    """The locked and deleted records, packed as in `cluster.state_machine.endings`."""
    hidden: bytes
    """The deleted keys that an undo can still bring back, oldest first."""
    size: int

    @property
    def last(self) -> tuple[int, int]:
        """(index, term) of the last log entry."""
        if self.entries:
            return self.entries[-1][0], self.entries[-1][1]
        return self.row.truncated_index, self.row.truncated_term


@dataclass(frozen=True, slots=True)
class BootState:
    """The checked contents of a node's store, with which its Raft host starts."""

    founding: bool
    """The directory is empty and the node never ran."""
    incarnation: int
    """The incarnation of this start: one more than in the stamp of any worker."""
    incarnation_on_disk: bool
    """An earlier start wrote this incarnation to disk, but failed before stamping the HSM.
    """
    groups: tuple[GroupState, ...]
    ledger_rows: int
    ledger_hash: StateHash
    marks: dict[NodeId, MarkRow]


def boot(
    store: Store, stamp_data: bytes, config: ClusterConfig, incarnation: int | None = None
) -> BootState:
    """Read the store, check it against the HSM stamp, and return the state to start from.

    Args:
        store: the opened store of this node.
        stamp_data: the encoded stamp, as read from the HSM.
        config: the cluster, and the id of this node.
        incarnation: the number of this start; needed only if the node has several workers.

    Raises:
        BootRefused: the node must not start.
    """
    stamp = own_stamp(stamp_data, config)
    incarnation = incarnation or stamp.incarnation + 1
    if incarnation <= stamp.incarnation:
        raise BootRefused("another process has just started with this HSM token: stop that one")
    try:
        stored = store.get("meta", META_IDENTITY)
        if stored is None:
            return _found(store, stamp, config, incarnation)
        return _resume(store, stamp, config, decode_identity(stored), incarnation)
    except msgspec.DecodeError as error:
        raise BootRefused(
            f"the data directory does not decode ({error}): {replace_node(config.node_id)}"
        ) from error
    except _Lost as lost:
        raise BootRefused(f"{lost}: {replace_node(config.node_id)}") from lost


def own_stamp(stamp_data: bytes, config: ClusterConfig) -> Stamp:
    """Decode the HSM stamp, and check that it belongs to this node.

    Raises:
        BootRefused: the node was replaced, or the HSM token was enrolled for another node, vault
            or restore.

    """
    retirement = config.retirement()
    if retirement is not None:
        raise BootRefused(retirement)
    try:
        stamp = decode_stamp(stamp_data)
    except StampError as error:
        raise BootRefused(for_node(str(error), config.node_id)) from error
    if config.epoch and stamp.cluster_id != config.life_id.bytes:
        raise BootRefused(
            f"the HSM token is not enrolled for restore {config.epoch} of this cluster.json: run"
            " 'quorumvault-local provision' on a new token"
        )
    if stamp.cluster_id != config.life_id.bytes or stamp.node_id != config.node_id:
        raise BootRefused(
            f"the HSM is enrolled for node {stamp.node_id} of another vault or another node than"
            f" {config.node_id}: check node_id and the token's label, and after a restore that"
            " cluster.json is the new one"
        )
    return stamp


def _found(store: ReadView, stamp: Stamp, config: ClusterConfig, incarnation: int) -> BootState:
    """Return the state for a node's first start, or refuse if its store must not be empty."""
    if any(_some(store, table) for table in TABLES):
        raise _Lost("the data directory has contents but no identity")
    if stamp.incarnation != 0:
        raise _Lost(
            f"the data directory is empty, but node {config.node_id} has run before (incarnation"
            f" {stamp.incarnation}): mount its disk if that is missing; if it is lost, so are its"
            " votes and its ledger"
        )
    if config.begins_with_backup:
        raise BootRefused(
            f"the data directory is empty, but node {config.node_id} must begin with the backup of"
            f" restore {config.epoch}: run 'quorumvault-local restore' first"
        )
    row = founding_group(config.founders, ledger=config.node_id in config.founders)
    return BootState(
        founding=True,
        incarnation=incarnation,
        incarnation_on_disk=False,
        groups=tuple(
            GroupState(shard, row, (), {}, no_records(), b"", b"", size=0)
            for shard in config.worker.shards
        ),
        ledger_rows=0,
        ledger_hash=EMPTY_HASH,
        marks={},
    )


def _some(store: ReadView, table: Table) -> bool:
    return next(iter(store.items(table, *WHOLE_TABLE)), None) is not None


def _resume(
    store: Store, stamp: Stamp, config: ClusterConfig, identity: StoreIdentity, incarnation: int
) -> BootState:
    _check_identity(identity, stamp, config, incarnation)
    groups = tuple(_group(store, config, shard) for shard in config.worker.shards)
    _check_stamp(groups, stamp, config.rules.first_era)
    if store.get("meta", META_SHARDED_LEDGER) is None:
        raise BootRefused("the store is not converted to level 5 yet: start the node again")
    slots = [record_prefix(group.shard, group.row.slot) for group in groups]
    rows, rows_hash = _ledger(store, slots)
    return BootState(
        founding=False,
        incarnation=incarnation,
        incarnation_on_disk=identity.incarnation == incarnation,
        groups=groups,
        ledger_rows=rows,
        ledger_hash=rows_hash,
        marks={
            NodeId(int.from_bytes(key, "big")): decode_marks(value)
            for key, value in store.items("marks", *WHOLE_TABLE)
        },
    )


def _check_identity(
    identity: StoreIdentity, stamp: Stamp, config: ClusterConfig, incarnation: int
) -> None:
    if identity.life_id != config.life_id.bytes:
        raise BootRefused("the data directory belongs to another vault: check data_dir")
    if identity.node_id != config.node_id:
        raise BootRefused(
            f"the data directory belongs to node {identity.node_id}, not {config.node_id}: check"
            " data_dir and node_id"
        )
    if (identity.shards, identity.limit) != (config.shards, config.limit):
        raise BootRefused(
            f"the data directory was made for {identity.shards} shards and limit {identity.limit},"
            f" cluster.json says {config.shards} and {config.limit}: bring back the old"
            " cluster.json"
        )
    if identity.incarnation < stamp.incarnation:
        raise _Lost(
            f"the data directory is older than the HSM's stamp (incarnation"
            f" {identity.incarnation} < {stamp.incarnation}): it is an old copy: put the"
            " right one back; if that is lost"
        )
    if identity.incarnation > incarnation:
        raise BootRefused(
            f"the HSM's stamp is older than the data directory (incarnation {stamp.incarnation} <"
            f" {identity.incarnation}): this node last ran with another token; insert that one"
        )


def _check_stamp(groups: tuple[GroupState, ...], stamp: Stamp, first_era: int) -> None:
    """Refuse to start if a shard's term, vote or applied index is older than the HSM stamp."""
    if stamp.shards and len(stamp.shards) != len(groups):
        raise BootRefused("the HSM's stamp has another number of shards: check the token's label")
    for group, stamped in zip(groups, stamp.shards, strict=False):
        row = group.row
        applied = max(0, row.applied - first_era)
        newer_term = stamped.term < row.term
        same_vote = stamped.term == row.term and stamped.vote in (0, row.vote)
        if not (newer_term or same_vote) or applied < stamped.applied:
            raise _Lost(
                f"the data directory is older than the HSM's stamp (shard {group.shard}: term"
                f" {row.term} vote {row.vote} applied {applied}, stamped {stamped.term}"
                f" {stamped.vote} {stamped.applied}): it is an old copy: put the"
                " right one back; if that is lost"
            )


def _group(store: Store, config: ClusterConfig, shard: ShardId) -> GroupState:
    stored = store.get("group", group_key(shard))
    if stored is None:
        raise _Lost(f"shard {shard} has no group row: the data directory is damaged")
    row = decode_group(stored)
    entries = _entries(store, shard, row)
    last = entries[-1][0] if entries else row.truncated_index
    if not row.truncated_index <= row.applied <= row.commit <= last:
        raise _Lost(
            f"shard {shard}: cut {row.truncated_index}, applied {row.applied}, commit {row.commit},"
            f" last {last} are out of order: the data directory is damaged"
        )
    found = _records(store, config, shard, row)
    return GroupState(
        shard, row, entries, found.full, found.states, found.ended, found.hidden, found.size
    )


def _entries(store: ReadView, shard: ShardId, row: GroupRow) -> tuple[Entry, ...]:
    entries: list[Entry] = []
    expected = row.truncated_index + 1
    for key, value in store.items("log", log_key(shard, 0), log_key(ShardId(shard + 1), 0)):
        index = int.from_bytes(key[2:], "big")
        if index != expected:
            raise _Lost(
                f"shard {shard}: log entry {expected} is missing: the data directory is damaged"
            )
        term, kind, data = split_log_value(value)
        entries.append((index, term, kind, data))
        expected += 1
    return tuple(entries)


def _records(store: Store, config: ClusterConfig, shard: ShardId, row: GroupRow) -> census.Census:
    """Check every record, their count and their state hash."""
    prefix = record_prefix(shard, row.slot)
    tally = store.take_tally("records", prefix)
    if tally is None:
        chunks = store.packed("records", prefix)
        found = census.of_records(chunks, shard, config.shards, config.limit)
    else:
        found = census.Census.of(tally)
    if found.count != row.records or state_hash.encode_hash(found.hash) != row.hash:
        raise _Lost(
            f"shard {shard}: {found.count} records do not match their stored count {row.records}"
            " and state hash: the data directory is damaged"
        )
    return found


def _ledger(store: Store, prefixes: list[bytes]) -> tuple[int, StateHash]:
    rows, state = 0, EMPTY_HASH
    for prefix in prefixes:
        tally = store.take_tally("ledger", prefix)
        if tally is None:
            count, part = census.of_ledger(store.packed("ledger", prefix))
        else:
            count, part = tally.count, state_hash.decode_hash(tally.hash())
        rows, state = rows + count, state_hash.combine(state, part)
    stored = store.get("meta", META_LEDGER)
    expected = (0, EMPTY_HASH)
    if stored is not None:
        totals = decode_totals(stored)
        expected = (totals.rows, state_hash.decode_hash(totals.hash))
    if (rows, state) != expected:
        raise _Lost(
            f"the ledger's {rows} rows do not match their stored count {expected[0]} and hash: the"
            " data directory is damaged"
        )
    return rows, state
