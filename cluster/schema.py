"""The keys and row types of the tables in a node's store.

The row types of the tables `records` and `ledger` are in `cluster.state_machine`.

Each shard has one row in `group` with all values that must change together. So a crash cannot
separate, say, the commit index from the applied index (I8). Rows are msgpack arrays with a version
tag. The store adds and checks a MAC over table, key and value.
"""

# ruff: noqa: TC001 - msgspec reads the annotations at run time

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cluster.decoding import Decoder
from cluster.state_hash import EMPTY_HASH, encode_hash
from cluster.types import NodeId, ShardId
from quorumvault_engines.encoding import u8, u16, u32, u64

U64 = Annotated[int, Meta(ge=0, le=2**63 - 1)]
ShardNumber = Annotated[int, Meta(ge=0, lt=256)]


class ShardMark(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The durable log position of a node in one shard. Only a disk rollback lowers it.

    `last_index` is the index of the last entry that was written in `term`, or 0 if there is none.
    """

    shard: ShardNumber
    term: U64
    last_index: U64
    commit: U64


META_IDENTITY: Final = b"identity"
META_LEDGER: Final = b"ledger"
META_SHARDED_LEDGER: Final = b"sharded-ledger"
"""An empty row. It says that a ledger row has the same key as its record, with shard and slot.
A store without it must be converted (`node.startup.conversion`)."""
META_AUDIT_HEAD: Final = b"audit-head"
RECORD_KEY_PREFIX_BYTES: Final = 3
FIRST_INDEX: Final = 1
FIRST_TERM: Final = 1
"""Every node starts as if entry 1 of term 1, with the founding members, had been applied and cut
from the log. So the five founders agree on their first state without communicating, and a node that
joins later knows who the members were before entry 2."""


class StoreIdentity(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """The node that owns the store, and the latest incarnation of that node that wrote to it."""

    life_id: bytes
    node_id: int
    shards: int
    limit: int
    incarnation: int


class LedgerTotals(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """The number and the hash of the ledger's rows, which a node checks when it starts."""

    rows: int
    hash: bytes


class GroupRow(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """The durable Raft state of one shard, and the state of its records."""

    term: int
    vote: int
    commit: int
    applied: int
    applied_term: int
    truncated_index: int
    truncated_term: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    slot: int
    """Which of the shard's two key ranges (slots) holds its records. A snapshot is written to the
    other one."""
    records: int
    hash: bytes
    revision: int = 0
    """The highest revision of cluster.json that an applied membership change has named."""
    ledger: bool = True
    """Whether this node's ledger is complete for the shard. The ledger of a founding node is always
    complete. A node that joins later must first merge the ledgers of its peers."""


class MarkRow(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """What this node knows about the durable log positions of one peer."""

    incarnation: int
    nonce: bytes
    marks: tuple[ShardMark, ...]


encode_row = msgspec.msgpack.Encoder().encode
decode_identity = Decoder(StoreIdentity).decode
decode_totals = Decoder(LedgerTotals).decode
decode_group = Decoder(GroupRow).decode
decode_marks = Decoder(MarkRow).decode


def founding_group(
    voters: tuple[int, ...], *, ledger: bool = True, index: int = FIRST_INDEX
) -> GroupRow:
    """Return the Raft state with which a shard begins in an empty data directory.

    The node starts as if the entries up to `index` had been applied and cut from the log.

    `voters` are always the founding members. A node that joins later (with `ledger` false) is not
    among them, so it starts no election until the log or a snapshot has made it a voter.

    The founders of a restored vault begin at a higher `index`. A node that joins them later begins
    at FIRST_INDEX, so it needs a snapshot before it can follow their log.
    """
    return GroupRow(
        term=FIRST_TERM,
        vote=0,
        commit=index,
        applied=index,
        applied_term=FIRST_TERM,
        truncated_index=index,
        truncated_term=FIRST_TERM,
        voters=voters,
        learners=(),
        slot=0,
        records=0,
        hash=encode_hash(EMPTY_HASH),
        ledger=ledger,
    )


def group_key(shard: ShardId) -> bytes:
    """Return the key of a shard's row in the table `group`, which holds its Raft state."""
    return u16(shard)


def log_key(shard: ShardId, index: int) -> bytes:
    """Return the key of a shard's log entry in the table `log`."""
    return u16(shard) + u64(index)


def log_value(term: int, kind: int, data: bytes) -> bytes:
    """Encode a log entry as a value of the table `log`."""
    return u64(term) + u8(kind) + data


def split_log_value(value: bytes) -> tuple[int, int, bytes]:
    """Return the term, kind and data of a value in `log`."""
    return int.from_bytes(value[:8], "big"), value[8], value[9:]


def record_prefix(shard: ShardId, slot: int) -> bytes:
    """Return the prefix of the keys in `records` for one of a shard's two slots.

    A *slot* is a set of records: one is in use, and the other receives snapshots. The record id
    follows the prefix.
    """
    return u16(shard) + u8(slot)


def slot_range(shard: ShardId, slot: int) -> tuple[bytes, bytes]:
    """Return the range of store keys of one slot, which is one of a shard's two sets of records."""
    return record_prefix(shard, slot), record_prefix(shard, slot + 1)


def outbox_key(shard: int, index: int = 0, position: int = 0) -> bytes:
    """Key of an account event. Events are stored in `meta`, where older releases ignore them."""
    return b"event/" + u16(shard) + u64(index) + u32(position)


def release_key(shard: int, index: int = 0, position: int = 0) -> bytes:
    """Return the store key of a `key-released` event, which says that a client got its key.

    These store keys sort before those of the shard's other events.
    """
    return outbox_key(shard) + u16(shard) + u64(index) + u32(position)


def outbox_shard(key: bytes) -> int:
    """The shard in an `outbox_key`."""
    return int.from_bytes(key[-14:-12], "big")


def outbox_index(key: bytes) -> int:
    """The log index in an `outbox_key`."""
    return int.from_bytes(key[-12:-4], "big")


def outbox_place(key: bytes) -> bytes:
    """Return the part of an event's store key that sorts all kinds of events in log order."""
    return key[-14:]


def marks_key(node: NodeId) -> bytes:
    """Return the key of the row in the table `marks` with a peer's reported log positions."""
    return u64(node)


WHOLE_TABLE: Final = (b"", b"\xff" * 48)
"""A range of keys that includes all keys of any table."""
