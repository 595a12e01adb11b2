"""How far the webhooks of a shard are delivered: the message between nodes, and the file."""

from __future__ import annotations

import asyncio
import hashlib
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from cluster.decoding import Decoder
from cluster.state_machine.outbox import Position  # noqa: TC001 - msgspec reads it
from cluster.threads import start_threads
from quorumvault_engines.api import Counter  # noqa: TC001 - msgspec reads the annotations
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

FRAME_PREFIX: Final = b"webhook/1"
"""Distinguishes these service frames from those about shares, which are msgpack arrays."""


class Progress(Struct, frozen=True, array_like=True):
    """All events up to `position` are delivered, for a webhook that was added at `since_ms`."""

    since_ms: Counter
    position: Position

    def merged(self, other: Progress) -> Progress:
        """Return whichever of the two has advanced further, if they have the same `since_ms`.

        Otherwise the one with the earlier `since_ms` wins, so that a node that learned of the
        webhook later does not make the others skip undelivered events.
        """
        return max(self, other, key=lambda each: (-each.since_ms, each.position))


class Report(Struct, frozen=True, array_like=True):
    """What a node tells its peers about one shard of one webhook."""

    tenant: str
    shard: Counter
    progress: Progress
    sending: bool
    gap_until: Counter
    """The node lacks the next events up to this index; 0: it lacks none."""
    wants_reply: bool


_decoder = Decoder(Report)


def encode_report(report: Report) -> bytes:
    """Encode a report of a webhook's progress as a frame for other nodes."""
    return FRAME_PREFIX + msgspec.msgpack.encode(report)


def decode_report(frame: bytes) -> Report | None:
    """Decode a peer's report of a webhook's progress; return None for any other frame."""
    if not frame.startswith(FRAME_PREFIX):
        return None
    try:
        return _decoder.decode(frame[len(FRAME_PREFIX) :])
    except msgspec.DecodeError:
        return None


class ProgressFiles:
    """One file for each webhook in the data directory; the methods raise OSError."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._thread = start_threads("webhook-files")  # keeps the calls in order

    def _path(self, tenant: str) -> Path:
        return self._folder / f"webhook-{hashlib.sha256(tenant.encode()).hexdigest()[:32]}.json"

    async def load(self, tenant: str) -> dict[int, Progress]:
        """The progress by shard; empty for a new webhook. Raises DecodeError if it is damaged."""
        try:
            data = await asyncio.wrap_future(self._thread.submit(self._path(tenant).read_bytes))
        except FileNotFoundError:
            return {}
        return msgspec.json.decode(data, type=dict[int, Progress])

    async def save(self, tenant: str, progress: dict[int, Progress]) -> None:
        """Replace the file durably, even if the caller is cancelled meanwhile."""
        path, data = self._path(tenant), msgspec.json.encode(progress)
        await asyncio.shield(asyncio.wrap_future(self._thread.submit(replace_file, path, data)))

    async def keep_only(self, tenants: Iterable[str]) -> None:
        """Delete the files of webhooks that were removed."""
        await asyncio.wrap_future(self._thread.submit(self._delete_others, tenants))

    def _delete_others(self, tenants: Iterable[str]) -> None:
        for path in set(self._folder.glob("webhook-*.json")) - set(map(self._path, tenants)):
            path.unlink()
