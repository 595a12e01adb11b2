"""The frames that hosts exchange: usually one for each peer and turn.

A frame is msgpack: a version, the sender's incarnation, and items of the types below. If anything
in it is unknown, the whole frame is refused and the link is cut, so that two versions never
understand only part of a frame. The sender is the node in the link's certificate, not one that the
frame names.
"""

# ruff: noqa: TC001 - msgspec reads the annotations at run time

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple, Self

import msgspec
from msgspec import Meta, Struct

from cluster.decoding import Decoder
from cluster.limits import (
    FRAME_BYTES,
    MAX_ENTRY_COMMANDS,
    MAX_FRAME_BYTES,
    MAX_FRAME_ITEMS,
    MAX_ITEM_MESSAGES,
    MAX_OPEN_COMMANDS,
)
from cluster.schema import U64, ShardMark, ShardNumber
from cluster.state_machine.commands import Id32
from cluster.types import Access
from quorumvault_engines._engines import MultiRaft

if TYPE_CHECKING:
    from collections.abc import Iterable

FRAME_VERSION: Final = 1
MAX_WAITING_NODES: Final = 16
HEARTBEAT_BYTES: Final = 32
"""About the size of a heartbeat in a frame."""
Nonce = Annotated[bytes, Meta(min_length=16, max_length=16)]
Name = Annotated[str, Meta(max_length=64, pattern=r"\A[a-z0-9][a-z0-9-]*\Z")]
"""Name of a file that a peer offers; the receiver adds a prefix for its own copy."""

Refusal = Literal["not-leader", "dropped", "busy", "malformed"]
"""Why a command was not appended. It reaches clients in an error's detail."""

TransferState = Literal["going", "failed", "done"]
"""The state of a snapshot transfer, as its receiver reports it."""

# The values of `RaftHeader.kind`, as raft-rs numbers them.
APPEND: Final = 3
APPEND_RESPONSE: Final = 4
VOTE_REQUEST: Final = 5
VOTE_RESPONSE: Final = 6
SNAPSHOT: Final = 7
HEARTBEAT: Final = 8
HEARTBEAT_RESPONSE: Final = 9
PRE_VOTE_REQUEST: Final = 17
PRE_VOTE_RESPONSE: Final = 18


class RaftHeader(NamedTuple):
    """The fields of a Raft message that the host checks before raft-rs gets the message."""

    kind: int
    sender: int
    to: int
    term: int
    at: int
    """The index of the message; for an append, the index of the entry before the new ones."""
    log_term: int
    commit: int

    @classmethod
    def of(cls, raft: MultiRaft, message: bytes) -> Self:
        """Read a message's header without letting raft-rs process the message."""
        return cls(*raft.peek(message))


class Hello(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True, gc=False):
    """The first item on a link, repeated until the peer answers with Welcome."""

    cluster_id: Annotated[bytes, Meta(min_length=16, max_length=16)]
    """The life id, so that the nodes of two restores never mix."""
    incarnation: U64
    nonce: Nonce
    """Random for each start: it tells two processes of one incarnation apart."""


class Welcome(Struct, frozen=True, array_like=True, tag=2, forbid_unknown_fields=True):
    """The answer to Hello, with what the sender remembers about the node that sent the Hello."""

    nonce: Nonce
    """The nonce of the Hello that this answers."""
    accepted: bool
    """False if the sender has already seen a later incarnation of the greeting node, or the same
    incarnation with another nonce."""
    incarnation: U64
    """The highest incarnation of the greeting node that was seen before this Hello, or 0 if none
    was."""
    marks: Annotated[list[ShardMark], Meta(max_length=256)]
    voter: bool = True
    """Whether the sender is a voter of every shard. Only then does its answer count for a starting
    node's check of its disk, because a node that has just joined remembers nothing yet."""


class RaftMessages(Struct, frozen=True, array_like=True, tag=3, forbid_unknown_fields=True):
    """(shard, raft-rs message) pairs, in order."""

    messages: Annotated[list[tuple[ShardNumber, bytes]], Meta(max_length=MAX_ITEM_MESSAGES)]


class Forward(Struct, frozen=True, array_like=True, tag=4, forbid_unknown_fields=True):
    """Commands that the node which proposed them forwards to the shard's leader."""

    shard: ShardNumber
    commands: Annotated[list[tuple[U64, U64, bytes]], Meta(max_length=MAX_OPEN_COMMANDS)]
    """Triples of sequence number, send number and command."""


class Nack(Struct, frozen=True, array_like=True, tag=5, forbid_unknown_fields=True):
    """A node's refusal of forwarded commands: these copies were not appended and never will be."""

    shard: ShardNumber
    reason: Refusal
    hint: U64
    """The leader, as the sender knows it; 0: unknown."""
    sends: Annotated[list[tuple[U64, U64]], Meta(max_length=MAX_OPEN_COMMANDS)]
    """Pairs of sequence number and send number."""


class Accepted(Struct, frozen=True, array_like=True, tag=6, forbid_unknown_fields=True):
    """Commands that the leader appended. Their outcome is known only by applying the entry."""

    shard: ShardNumber
    term: U64
    index: U64
    seqs: Annotated[list[U64], Meta(max_length=MAX_ENTRY_COMMANDS)]


class Marks(Struct, frozen=True, array_like=True, tag=7, forbid_unknown_fields=True):
    """The sender's log positions on disk (its *marks*), for the shards in which they changed."""

    marks: Annotated[list[ShardMark], Meta(max_length=256)]


class HashPoint(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A shard's state hash at one index."""

    shard: ShardNumber
    index: U64
    hash: Id32


class HashReport(Struct, frozen=True, array_like=True, tag=8, forbid_unknown_fields=True):
    """State hashes of the sender's shards, which the receiver compares with its own."""

    points: Annotated[list[HashPoint], Meta(max_length=4096)]


class StatusHeartbeat(Struct, frozen=True, array_like=True, tag=9, forbid_unknown_fields=True):
    """The sender's status, every 500 ms; answered with Pong."""

    sent_ns: U64
    """Time on the sender's own clock; Pong returns it."""
    hsm: bool
    reluctant: bool
    """The sender avoids leadership: it is stopping or drained, or has a full or slow disk."""
    serves: Annotated[bytes, Meta(max_length=32)]
    """A bitmap of the shards for which the sender gives shares. Shard n is bit n%8 of byte n//8."""
    ledgers: Annotated[bytes, Meta(max_length=32)] = b""
    """A bitmap, laid out like `serves`, of the shards for which the sender's ledger is complete."""
    revision: U64 = 0
    """Revision of the sender's cluster file."""


def shard_bits(shards: Iterable[int], total_shards: int) -> bytes:
    """Encode a set of shards as the bitmap that status heartbeats carry."""
    return sum(1 << shard for shard in shards).to_bytes((total_shards + 7) // 8, "little")


def has_shard(bits: bytes, shard: int) -> bool:
    """Whether the shard is in a set that `shard_bits` made."""
    byte = shard >> 3
    return byte < len(bits) and bool(bits[byte] >> (shard & 7) & 1)


class Pong(Struct, frozen=True, array_like=True, tag=10, forbid_unknown_fields=True):
    """The answer to a status heartbeat, for the round-trip time."""

    sent_ns: U64
    """The heartbeat's `sent_ns`, plus the time that this answer waited before it was sent."""


class SnapshotProgress(Struct, frozen=True, array_like=True, tag=11, forbid_unknown_fields=True):
    """The state of a snapshot transfer, which its receiver reports to the leader that sent it."""

    shard: ShardNumber
    name: Name
    state: TransferState


class LedgerRequest(Struct, frozen=True, array_like=True, tag=12, forbid_unknown_fields=True):
    """A new node asks for the receiver's ledger rows of one shard."""

    shard: ShardNumber


class LedgerOffer(Struct, frozen=True, array_like=True, tag=13, forbid_unknown_fields=True):
    """The answer to a LedgerRequest. It names a file of rows, which is fetched like a snapshot."""

    shard: ShardNumber
    name: Name
    index: U64
    """The sender's durable applied index, read in one transaction with the rows."""
    size: U64
    sha256: Id32


class Condition(Struct, frozen=True, array_like=True, tag=14, forbid_unknown_fields=True):
    """How well clients can use the sender, and how slow its disk is.

    It is sent with each status heartbeat, and whenever it changes.
    """

    access: Access
    """Whether clients get through to the sender."""
    write_ms: U64
    """See `DiskSpeed.write_ms`."""


class Waiting(Struct, frozen=True, array_like=True, tag=15, forbid_unknown_fields=True):
    """Tells the leader which nodes wait for the commit of the sender's commands in the shard."""

    shard: ShardNumber
    nodes: Annotated[list[U64], Meta(max_length=MAX_WAITING_NODES)]


Item = (
    Hello
    | Welcome
    | RaftMessages
    | Forward
    | Nack
    | Accepted
    | Marks
    | HashReport
    | StatusHeartbeat
    | Pong
    | SnapshotProgress
    | LedgerRequest
    | LedgerOffer
    | Condition
    | Waiting
)


class HostFrame(
    Struct, frozen=True, array_like=True, tag=FRAME_VERSION, forbid_unknown_fields=True
):
    """One frame. `incarnation` is the sender's: frames from before its last start are dropped."""

    incarnation: U64
    items: Annotated[list[Item], Meta(max_length=MAX_FRAME_ITEMS)]


class RoutineFrame(HostFrame, frozen=True, tag=2):
    """A frame with nothing urgent in it, for which the receiver does not start a turn."""


def is_routine(payload: bytes) -> bool:
    """Recognise a `RoutineFrame` by its tag, without decoding it."""
    return payload.startswith(b"\x93\x02")


class FrameError(Exception):
    """A peer broke the protocol, or speaks another version of it; its link is cut."""


_encoder = msgspec.msgpack.Encoder()
_decoder: Decoder[HostFrame] = Decoder(HostFrame | RoutineFrame)  # type: ignore[arg-type]


def encode_frame(frame: HostFrame) -> bytes:
    """The bytes of one frame."""
    return _encoder.encode(frame)


def decode_frame(payload: bytes) -> HostFrame:
    """Decode and validate a frame.

    Raises:
        FrameError: it is too long, malformed, or has an unknown version or item. Or it has two
            greetings of one kind: the answer to a Hello is long, so many would amplify traffic.

    """
    if len(payload) > MAX_FRAME_BYTES:
        raise FrameError(f"frame of {len(payload)} bytes; at most {MAX_FRAME_BYTES}")
    try:
        frame = _decoder.decode(payload)
    except msgspec.DecodeError as error:
        raise FrameError(f"frame not understood: {error}") from error
    kinds = list(map(type, frame.items))
    if kinds.count(Hello) > 1 or kinds.count(Welcome) > 1:
        raise FrameError("it greets more than once in one frame")
    return frame


class Outbox:
    """Collects what is sent to one peer at the end of the turn, in frames of about FRAME_BYTES."""

    __slots__ = ("_bytes", "_closed", "_greetings", "_items", "_messages", "has_entries", "urgent")

    def __init__(self) -> None:
        self.urgent = False
        """Whether the outbox must be sent in this turn. `cluster.raft.replication` says what can
        wait."""
        self.has_entries = False
        """Whether the outbox has log entries, which the receiver must store without further
        delay."""
        self._items: list[Item] = []
        self._messages: list[tuple[int, bytes]] = []
        self._bytes = 0
        self._closed: list[list[Item]] = []
        self._greetings: dict[type[Hello | Welcome], int] = {}
        """The positions of the Hello and the Welcome among the items of the unfinished frame."""

    def greet(self, greeting: Hello | Welcome, size: int = 64) -> None:
        """Add a greeting; it replaces one of its kind in the same frame."""
        kind = type(greeting)
        if kind in self._greetings:
            self._items[self._greetings[kind]] = greeting
            return
        self._seal_messages()
        self._greetings[kind] = len(self._items)
        self.add(greeting, size)

    def add(self, item: Item, size: int = 64, *, urgent: bool = True) -> None:
        """Add an item of about `size` bytes."""
        self._seal_messages()
        self._items.append(item)
        self.urgent |= urgent
        self._bytes += size
        if self._bytes >= FRAME_BYTES or len(self._items) >= MAX_FRAME_ITEMS // 2:
            self._close()

    def add_message(self, shard: int, message: bytes, *, urgent: bool = True) -> None:
        """Add a Raft message; successive ones share one item."""
        self.urgent |= urgent
        self._messages.append((shard, message))
        self._bytes += len(message) + 8
        if self._bytes >= FRAME_BYTES or len(self._messages) >= MAX_ITEM_MESSAGES:
            self._close()

    def add_heartbeats(self, messages: list[tuple[int, bytes]]) -> None:
        """Add (shard, message) pairs of heartbeats or their answers, which are not urgent."""
        if len(self._messages) + len(messages) < MAX_ITEM_MESSAGES:
            self._messages += messages
            self._bytes += HEARTBEAT_BYTES * len(messages)
        else:
            for shard, message in messages:
                self.add_message(shard, message, urgent=False)

    def __bool__(self) -> bool:
        """Whether there is anything to send."""
        return bool(self._bytes or self._closed)

    def take(self, incarnation: int, kind: type[HostFrame] = HostFrame) -> list[bytes]:
        """Empty the outbox into frames."""
        self.urgent = self.has_entries = False
        self._close()
        frames = [encode_frame(kind(incarnation, items)) for items in self._closed]
        self._closed = []
        return frames

    def _seal_messages(self) -> None:
        if self._messages:
            self._items.append(RaftMessages(self._messages))
            self._messages = []

    def _close(self) -> None:
        self._seal_messages()
        if self._items:
            self._closed.append(self._items)
            self._items = []
        self._greetings.clear()
        self._bytes = 0
