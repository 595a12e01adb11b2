"""The latest events of this node, for operators and the console.

`EventLog.record` also writes each event to the log. No event has an account, a record or a secret
(I11): kinds are a closed set, and texts consist of shards, node ids, reasons and counts. At most
PER_SECOND events of one kind are kept each second; the last one says how many were omitted.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, get_args

from msgspec import UNSET, Struct, UnsetType

from cluster.types import check
from node.logs import Throttle
from node.monitoring.untrusted import cut
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    import structlog

Level = Literal["info", "warning", "error"]
Kind = Literal[
    "started",
    "ready",
    "not-ready",
    "leader",
    "peer-up",
    "peer-down",
    "hsm-away",
    "hsm-back",
    "room",
    "slow-disk",
    "alarm",
    "alarm-cleared",
    "drain",
    "undrain",
    "transfer",
    "reload",
    "reload-refused",
    "cluster-file",
    "tenant-keys",
    "delivery",
    "snapshot",
    "lockouts",
    "hash",
    "connections",
    "backup",
    "audit",
]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
LOGGED_BY_CLUSTER: Final = frozenset({"peer-down", "room"})
"""Kinds of events that the cluster package logs itself."""

LOG_LEVELS: Final[dict[Level, int]] = {
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}
MAX_EVENTS: Final = 1_000
"""Enough for hours of a healthy node, or minutes of a failing one."""
MAX_TEXT: Final = 200
"""Characters of a text; a peer may have chosen some of them."""
PER_SECOND: Final = 32
"""Events of one kind: all shards of a usual vault may change their leader at once."""
MAX_PAGE: Final = 1_000
DEFAULT_PAGE: Final = 100
MAX_DIGITS: Final = 15
"""Digits of a sequence number; JavaScript rounds longer ones."""

check(PER_SECOND * len(KINDS) < MAX_EVENTS, "events: all events of one second must fit")


class Event(Struct, frozen=True, omit_defaults=True):
    """One event. `seq` counts from 1 since the process began; `t` is RFC 3339, UTC, with ms."""

    seq: int
    t: str
    level: Level
    kind: Kind
    text: str
    shard: int | UnsetType = UNSET
    peer: int | UnsetType = UNSET


class Page(Struct, frozen=True):
    """GET /v1/events. Events between two pages were lost when `oldest` > `after` + 1."""

    events: list[Event]
    oldest: int
    """Sequence number of the oldest event that is kept."""
    newest: int
    """Sequence number of the newest event; 0: there is none yet."""


class Query(NamedTuple):
    """The query parameters of GET /v1/events."""

    after: int = 0
    limit: int = DEFAULT_PAGE


class BadQuery(Exception):  # noqa: N818 - the client's fault, not ours
    """The query is invalid; one line with the valid parameters."""


def parse_query(pairs: list[tuple[str, str]]) -> Query:
    """The query from its decoded key-value pairs.

    Raises:
        BadQuery: a key is unknown or repeated, or a value is not a number in range.

    """
    asked = dict(pairs)
    numeric = all(
        text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS for _, text in pairs
    )
    known = asked.keys() <= {"after", "limit"} and len(asked) == len(pairs)
    limit = int(asked.get("limit", DEFAULT_PAGE)) if numeric and known else 0
    if not 1 <= limit <= MAX_PAGE:
        raise BadQuery(
            f"use ?after=SEQ&limit=N with whole numbers, N from 1 to {MAX_PAGE}, each at most once"
        )
    return Query(int(asked.get("after", 0)), limit)


class EventLog:
    """The events of one node; used on the event loop."""

    def __init__(
        self,
        log: structlog.typing.FilteringBoundLogger,
        *,
        wall: Callable[[], float] = time.time,
        monotonic: Callable[[], float] = time.monotonic,
    ) -> None:
        self._log = log
        self._wall = wall
        self._events: deque[Event] = deque(maxlen=MAX_EVENTS)
        self._newest = 0
        self._throttles = {kind: Throttle(PER_SECOND, monotonic) for kind in KINDS}
        self._changed = asyncio.Event()

    @property
    def newest(self) -> int:
        """Sequence number of the newest event; 0: none yet."""
        return self._newest

    def record(
        self,
        /,
        kind: Kind,
        text: str,
        *,
        level: Level = "info",
        shard: int | None = None,
        peer: int | None = None,
        **facts: str | float,
    ) -> None:
        """Add an event. Further keyword arguments appear only in its log line."""
        self._report_omitted(kind)
        if self._throttles[kind].admit():
            self._add(kind, text, level, shard=shard, peer=peer, **facts)

    def report_omitted(self) -> None:
        """Record how many events were omitted in past seconds; called every second."""
        for kind in KINDS:
            self._report_omitted(kind)

    def page(self, query: Query) -> Page:
        """The events after a sequence number, oldest first."""
        oldest = self._events[0].seq if self._events else 0
        skip = max(0, query.after + 1 - oldest)
        return Page(
            events=list(islice(self._events, skip, skip + query.limit)),
            oldest=oldest,
            newest=self._newest,
        )

    def changed(self) -> Coroutine[None, None, bool]:
        """Return an awaitable that ends at the first event after this call."""
        return self._changed.wait()

    def _report_omitted(self, kind: Kind) -> None:
        if omitted := self._throttles[kind].take_omitted():
            self._add(kind, f"{omitted} more of this kind in one second", "warning")

    def _add(
        self,
        kind: Kind,
        text: str,
        level: Level,
        *,
        shard: int | None = None,
        peer: int | None = None,
        **facts: str | float,
    ) -> None:
        self._newest += 1
        event = Event(
            seq=self._newest,
            t=timestamp(self._wall()),
            level=level,
            kind=kind,
            text=cut(text, MAX_TEXT),
            shard=UNSET if shard is None else shard,
            peer=UNSET if peer is None else peer,
        )
        self._events.append(event)
        self._changed.set()
        self._changed = asyncio.Event()
        if kind in LOGGED_BY_CLUSTER:
            return
        where = {"shard": shard, "peer": peer}
        known = {name: number for name, number in where.items() if number is not None}
        self._log.log(LOG_LEVELS[level], kind.replace("-", " "), text=event.text, **known, **facts)
