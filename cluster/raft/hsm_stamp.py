"""The HSM stamp: a summary of this node's disk that the HSM keeps, to detect a disk rollback.

The stamp is written at every start, with the number of that start, which is the *incarnation*. It
is written again when the term or vote of a shard changes, before any message that depends on the
change is sent. A data directory that is behind its stamp was rolled back. The node then refuses to
start, because it could vote twice in a term (rule I8).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Meta, Struct

from cluster.decoding import Decoder
from cluster.next_step import replace_node

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from uuid import UUID

    from cluster.types import NodeId


class Stamped(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The term, vote and applied index that one shard had on disk when the stamp was written."""

    term: int
    vote: int
    applied: int
    """The applied log index. It is counted from the start of the epoch, so that the numbers of 256
    shards still fit into the stamp after a restore."""


class Stamp(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """A node's stamp as the HSM stores it.

    Before the node's first start, `incarnation` is 0 and `shards` is empty.
    """

    cluster_id: bytes
    """The life id, which differs from the cluster id after a restore."""
    node_id: int
    incarnation: int
    shards: tuple[Stamped, ...]


class WorkersStamp(Struct, frozen=True, array_like=True, tag=2, forbid_unknown_fields=True):
    """The stamp of a node with several workers. Each of them has a `Stamp` for its own shards."""

    workers: Annotated[int, Meta(ge=2, le=256)]


class StampError(Exception):
    """The data object is not a stamp of this version; the message has the next step."""


_encoder = msgspec.msgpack.Encoder()
_decoder = Decoder(Stamp)
_workers_decoder = Decoder(WorkersStamp)


def enrolment(life_id: UUID, node_id: NodeId) -> bytes:
    """Return a node's first stamp, which allows one start with an empty or a restored store."""
    return encode_stamp(life_id.bytes, node_id, 0, ())


def encode_stamp(
    cluster_id: bytes, node_id: NodeId, incarnation: int, shards: Sequence[Stamped]
) -> bytes:
    """Encode a stamp, which takes up to about 30 bytes for each shard."""
    return _encoder.encode(Stamp(cluster_id, node_id, incarnation, tuple(shards)))


def encode_workers(workers: int) -> bytes:
    """Encode the stamp that records a node's number of workers."""
    return _encoder.encode(WorkersStamp(workers))


def stamped_workers(data: bytes) -> int:
    """Return the number of workers that a node's stamp records.

    Anything but a `WorkersStamp` gives 1, and is left for `decode_stamp` to validate.
    """
    try:
        return _workers_decoder.decode(data).workers
    except msgspec.DecodeError:
        return 1


def next_incarnation(worker_stamps: Iterable[bytes]) -> int:
    """Return the number of this start: one more than the highest in any worker's stamp.

    A worker tells its peers the number as soon as its own stamp is written. So a number that is in
    even one stamp must not be used again. Raises StampError.
    """
    return 1 + max(decode_stamp(data).incarnation for data in worker_stamps)


def decode_stamp(data: bytes) -> Stamp:
    """Decode and validate a stamp.

    Raises:
        StampError: not a stamp of this version.

    """
    try:
        return _decoder.decode(data)
    except msgspec.DecodeError as error:
        raise StampError(
            f"the HSM's stamp is not one of this version ({error}): check the token's label, and"
            f" run the version that wrote it; if neither helps, {replace_node()}"
        ) from error
