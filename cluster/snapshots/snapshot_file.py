"""Snapshot files: one shard's records, and the manifest that raft-rs carries instead of them.

The file has one record after the other (id, length, canonical bytes), in ascending order. Records,
index, term, members and state hash are read in one transaction. The manifest has size and SHA-256
of the file. MACs and ledger are not in it: every node has its own.
"""

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cluster import state_hash
from cluster.decoding import Decoder
from cluster.limits import MAX_SNAPSHOT_BYTES, SNAPSHOT_SPACE
from cluster.raft.messages import Name
from cluster.schema import U64, GroupRow, decode_group, group_key, record_prefix
from cluster.state_machine.commands import Id32
from cluster.storage import census
from cluster.types import ShardId
from quorumvault_engines._engines import Pairs

if TYPE_CHECKING:
    from cluster.ports import ReadView, SnapshotFiles, Store

ID_BYTES: Final = 32
LENGTH_BYTES: Final = 4
CENSUS_RECORDS: Final = 2_000
"""How many records are counted and checked in one call. The call allocates memory for all of them
before it checks the first."""
HASH_BYTES: Final = 1 << 20
"""A sender that checks its own file reads it in pieces of this size."""


class SnapshotManifest(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """The data of a snapshot message."""

    name: Name
    shard: U64
    index: U64
    term: U64
    size: Annotated[int, Meta(ge=0, le=MAX_SNAPSHOT_BYTES)]
    sha256: Id32
    records: U64
    hash: Id32
    revision: U64 = 0
    """The revision of the cluster file from which the snapshot's members come. The list of members
    itself is in the raft-rs message."""


class SnapshotDamagedError(Exception):
    """The file is not what its manifest says."""


class NoRoomError(Exception):
    """Writing stopped after `size` bytes: the file would take too much of the disk."""

    def __init__(self, size: int) -> None:
        super().__init__(
            f"no disk space for {size} bytes or more: free {SNAPSHOT_SPACE} times as much"
        )
        self.size = size


_encoder = msgspec.msgpack.Encoder()
_decoder = Decoder(SnapshotManifest)
encode_manifest = _encoder.encode


def decode_manifest(data: bytes) -> SnapshotManifest:
    """Decode and validate.

    Raises:
        SnapshotDamagedError: not a manifest of this version.

    """
    try:
        return _decoder.decode(data)
    except msgspec.DecodeError as error:
        raise SnapshotDamagedError(f"manifest not understood: {error}") from error


def build(
    store: Store, files: SnapshotFiles, shard: ShardId, name: str
) -> tuple[SnapshotManifest, GroupRow]:
    """Copy one shard into file `name`; runs on the background thread."""
    with store.reading() as view:
        row = group_row(view, shard)
        chunks = view.packed("records", record_prefix(shard, row.slot))
        size, sha256, records = write_pairs(files, name, chunks, MAX_SNAPSHOT_BYTES)
    if size > MAX_SNAPSHOT_BYTES:
        raise SnapshotDamagedError(
            f"shard {shard} holds more than the {MAX_SNAPSHOT_BYTES} bytes that a snapshot may"
            " have: move to a vault with more shards"
        )
    if records != row.records:
        raise SnapshotDamagedError(f"shard {shard}: {records} records, {row.records} expected")
    manifest = SnapshotManifest(
        name, shard, row.applied, row.applied_term, size, sha256, records, row.hash, row.revision
    )
    return manifest, row


def read(
    files: SnapshotFiles, name: str, manifest: SnapshotManifest, shards: int, limit: int
) -> tuple[Pairs, census.Census]:
    """Read and check a fetched snapshot file; return its records, with their counts and hash.

    Raises:
        SnapshotDamagedError: the file does not match the manifest, or has a malformed record or
            one of another shard.
    """
    records = read_pairs(
        files, name, size=manifest.size, sha256=manifest.sha256, most=manifest.records
    )
    starts = range(0, len(records), CENSUS_RECORDS)
    chunks = (records.packed(start, start + CENSUS_RECORDS) for start in starts)
    try:
        found = census.of_records(chunks, ShardId(manifest.shard), shards, limit)
    except msgspec.DecodeError as error:
        raise SnapshotDamagedError(str(error)) from error
    if (found.count, state_hash.encode_hash(found.hash)) != (manifest.records, manifest.hash):
        raise SnapshotDamagedError(f"snapshot {manifest.name} is not what its manifest says")
    return records, found


def group_row(view: ReadView, shard: ShardId) -> GroupRow:
    """Read the shard's stored Raft state from the table `group`.

    Raises:
        SnapshotDamagedError: there is none.
    """
    stored = view.get("group", group_key(shard))
    if stored is None:
        raise SnapshotDamagedError(f"shard {shard} has no group row")
    return decode_group(stored)


def write_pairs(
    files: SnapshotFiles, name: str, chunks: Iterable[bytes], limit: int
) -> tuple[int, bytes, int]:
    """Write a file of packed pairs; returns its size, SHA-256 and number of pairs.

    Stops at the chunk that makes the file longer than `limit` bytes; the caller refuses that.

    Raises:
        NoRoomError: the file would need more space than the disk has.

    """
    room = files.free_bytes() // SNAPSHOT_SPACE
    digest, size, count = hashlib.sha256(), 0, 0
    writer = files.create(name)
    try:
        for chunk in chunks:
            size += len(chunk)
            if size > limit:
                break
            if size > room:
                raise NoRoomError(size)
            digest.update(chunk)
            writer.write(chunk)
            count += len(Pairs(chunk))
    finally:
        writer.close()
    return size, digest.digest(), count


def is_intact(files: SnapshotFiles, name: str, *, size: int, sha256: bytes) -> bool:
    """Whether a file still has this size and SHA-256; raises OSError."""
    digest, found = hashlib.sha256(), 0
    with closing(files.open(name)) as reader:
        while found <= size and (chunk := reader.read(HASH_BYTES)):
            digest.update(chunk)
            found += len(chunk)
    return (found, digest.digest()) == (size, sha256)


def read_pairs(files: SnapshotFiles, name: str, *, size: int, sha256: bytes, most: int) -> Pairs:
    """Read a file of packed (record id, value) pairs.

    Raises:
        SnapshotDamagedError: size or SHA-256 differ, or the file has more than `most` pairs, or a
            pair that is truncated or out of order.

    """
    data = b""
    with closing(files.open(name)) as reader:
        while more := reader.read(size + 1 - len(data)):
            data += more
    if (len(data), hashlib.sha256(data).digest()) != (size, sha256):
        raise SnapshotDamagedError(f"snapshot file {name} is not the one that was offered")
    try:
        return Pairs(data, most)
    except ValueError as error:
        raise SnapshotDamagedError(f"snapshot file {name}: {error}") from error
