"""The data of a log entry: the commands of one turn, each with the node that proposed it.

A node that finds an unknown version or command in its log stops, because its state would no longer
be known (state-machine.md, Commands).
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from cluster.decoding import Decoder
from cluster.state_machine.commands import (
    Barrier,
    Hide,
    Purge,
    Undo,
    decode_command,
    erases_data,
    unwrapped,
)
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Sequence

NORMAL_ENTRY: Final = 0
"""The Raft engine's number for entries with commands; the other kinds change members."""
ENTRY_VERSION: Final = 1

Proposed = tuple[int, int, int, bytes]
"""(proposing node, its incarnation, its sequence number, encoded command)."""


class EntryData(
    Struct, frozen=True, array_like=True, tag=ENTRY_VERSION, forbid_unknown_fields=True
):
    """The commands in a log entry that is no membership change.

    A new leader's first entry has no data at all.
    """

    commands: list[Proposed]


_encoder = msgspec.msgpack.Encoder()
_decoder = Decoder(EntryData)
_UNDO_LEVEL_TAGS: Final = re.compile(b"hide|undo|purge")


def encode_entry(commands: list[Proposed]) -> bytes:
    """Encode the data that the leader appends."""
    return _encoder.encode(EntryData(commands))


def decode_entry(data: bytes) -> list[Proposed]:
    """Return the commands in order; none for the entry of a new leader.

    Raises:
        msgspec.DecodeError: malformed or of an unknown version; the node stops.

    """
    return _decoder.decode(data).commands if data else []


def last_erasure(entries: Sequence[tuple[int, int, int, bytes]], applied: int) -> int:
    """Return the index of the last applied entry that may have erased a registration, or 0."""
    for index, _, kind, data in reversed(entries):
        commands = decode_entry(data) if kind == NORMAL_ENTRY and index <= applied else []
        if any(erases_data(decode_command(encoded)) for _, _, _, encoded in commands):
            return index
    return 0


def needs_undo_level(data: bytes) -> bool:
    """Whether a normal entry has a command that programs below `UNDO_LEVEL` do not know."""
    if not _UNDO_LEVEL_TAGS.search(data):  # This spares nearly every entry the decoding.
        return False
    commands = (decode_command(encoded) for _, _, _, encoded in decode_entry(data))
    return any(
        not isinstance(each, Barrier) and isinstance(unwrapped(each), Hide | Undo | Purge)
        for each in commands
    )


def check_entry(shard: int, shards: int, data: bytes) -> None:
    """Refuse an entry that `apply` could not apply; called before the entry is appended.

    Raises:
        msgspec.DecodeError: malformed, of an unknown version, or with a command that is unknown or
            of another shard.

    """
    for _, _, _, encoded in decode_entry(data):
        command = decode_command(encoded)
        if not isinstance(command, Barrier) and shard_of(command.record_id, shards) != shard:
            raise msgspec.ValidationError("an entry contains a command of another shard")
