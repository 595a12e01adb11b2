"""The answers of the admin listener.

Unknown fields are ignored: during an upgrade an older command line talks to newer nodes.
"""

from __future__ import annotations

from typing import Literal

from msgspec import Struct

Level = Literal["info", "warning", "error"]


class Drained(Struct, frozen=True):
    """The answer to POST /v1/drain and to POST /v1/undrain."""

    draining: bool


class NewLeader(Struct, frozen=True):
    """The answer to POST /v1/leader/transfer."""

    shard: int
    leader: int


class Balanced(Struct, frozen=True):
    """The answer to POST /v1/leader/balance: the shards whose leadership the node hands over."""

    asked: list[int]


class Reloaded(Struct, frozen=True):
    """The answer to POST /v1/reload."""

    changed: list[str]
    needs_restart: list[str]


class Event(Struct, frozen=True, omit_defaults=True):
    """One event of one node."""

    seq: int
    t: str
    """The time of the event, in RFC 3339 format, in UTC and with milliseconds."""
    level: Level
    kind: str
    text: str
    shard: int | None = None
    peer: int | None = None


class Events(Struct, frozen=True):
    """GET /v1/events, oldest first; the node keeps the event numbers `oldest` to `newest`."""

    events: list[Event]
    oldest: int
    newest: int
