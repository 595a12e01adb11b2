"""The messages on a link between nodes.

A message contains one or more frames: `(u8 channel ‖ u32be length ‖ payload)…`. All frames queued
in one round of the event loop share a message, which saves TLS records and system calls. The
receiver closes the link if a message does not parse exactly (I9).
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from cluster.limits import MAX_FRAME_BYTES, MIB
from cluster.types import check

if TYPE_CHECKING:
    from collections.abc import Iterator

HOST_CHANNEL: Final = 0x01
"""The channel for frames between the Raft hosts."""
SERVICE_CHANNEL: Final = 0x02
"""The channel for share requests and their answers."""
CHANNELS: Final = (HOST_CHANNEL, SERVICE_CHANNEL)

LINK_PATH: Final = "/peer/link"
SNAPSHOT_PATH: Final = "/peer/snapshots"
LINK_VERSIONS: Final = ("quorumvault-link-5",)
"""The WebSocket subprotocols that a node offers, newest first (versions.md, Links)."""
LIFE_HEADER: Final = "Quorumvault-Life"
WORKER_HEADER: Final = "Quorumvault-Worker"
"""Its value is `index/count`, which determines the sender's shards. The default is `0/1`."""

MAX_MESSAGE_BYTES: Final = 32 * MIB
LINK_BUFFER_BYTES: Final = 32 * MIB
MESSAGE_BYTES: Final = 256 * 1024
"""A message is sent when it reaches this size, so that a ping does not wait for all frames."""

_HEAD = struct.Struct(">BI")
HEAD_BYTES: Final = _HEAD.size

check(MESSAGE_BYTES + MAX_FRAME_BYTES + HEAD_BYTES < MAX_MESSAGE_BYTES, "link: a frame must fit")
check(MAX_FRAME_BYTES + HEAD_BYTES < LINK_BUFFER_BYTES, "link: a frame must fit the buffer")


class WireError(Exception):
    """The peer sent an invalid message."""


def head(channel: int, payload: bytes) -> bytes:
    """Return a frame's five-byte header, which has the channel and the payload's length."""
    return _HEAD.pack(channel, len(payload))


def frames(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield (channel, payload) of every frame, in order.

    Raises:
        WireError: the message is empty, or a frame is truncated, too large or of no known channel.

    """
    if not message:
        raise WireError("an empty message")
    offset, end = 0, len(message)
    while offset < end:
        if end - offset < HEAD_BYTES:
            raise WireError("a truncated frame head")
        channel, length = _HEAD.unpack_from(message, offset)
        offset += HEAD_BYTES
        if channel not in CHANNELS:
            raise WireError(f"a frame of unknown channel {channel}")
        if length > MAX_FRAME_BYTES:
            raise WireError(f"a frame of {length} bytes; at most {MAX_FRAME_BYTES} are allowed")
        if length > end - offset:
            raise WireError("a truncated frame")
        yield channel, message[offset : offset + length]
        offset += length
