"""Reads the event buffer of one node without missing or repeating an event (pure).

Sequence numbers start at 1 each time a node starts. So the reader always asks for its last event
again: if that event is different now, or newer than all others, the node has restarted.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from quorumvault.admin.answers import Event, Events

PAGE: Final = 500
LEVELS: Final = ("info", "warning", "error")


@dataclass(frozen=True)
class NewEvents:
    """The new events of one answer."""

    events: list[Event] = field(default_factory=list)
    remark: str = ""
    more: bool = False
    """There are more events to read now."""


class Reader:
    """Reads the events of one node."""

    def __init__(self) -> None:
        self._last: Event | None = None

    @property
    def path(self) -> str:
        """The next request."""
        after = 0 if self._last is None else self._last.seq - 1
        return f"/v1/events?after={after}&limit={PAGE}"

    def read(self, answer: Events) -> NewEvents:
        """The new events in the answer to `path`."""
        last = self._last
        if last is None:
            return self._page(answer.events, answer.newest)
        if answer.newest < last.seq or (
            answer.events and answer.events[0].seq == last.seq and answer.events[0] != last
        ):
            self._last = None
            return NewEvents(remark="has restarted; its events start again", more=True)
        new = [event for event in answer.events if event.seq > last.seq]
        lost = answer.oldest - last.seq - 1
        remark = f"has dropped {lost} events that were not read in time" if lost > 0 else ""
        return self._page(new, answer.newest, remark)

    def _page(self, events: Sequence[Event], newest: int, remark: str = "") -> NewEvents:
        if events:
            self._last = events[-1]
        return NewEvents(list(events), remark, more=bool(events) and events[-1].seq < newest)


@dataclass(frozen=True)
class NodeEvent:
    """An event and its node."""

    node: int
    event: Event


def merge(events: Iterable[NodeEvent], level: str) -> list[NodeEvent]:
    """Events of this level and above by time; those of one node stay in their order."""
    levels = LEVELS[LEVELS.index(level) :]
    return sorted(
        (each for each in events if each.event.level in levels),
        key=lambda each: (each.event.t, each.node, each.event.seq),
    )


def render(one: NodeEvent, dc: str) -> str:
    """One line of text."""
    event = one.event
    shard = "" if event.shard is None else f"shard {event.shard}: "
    return (
        f"{event.t}  node {one.node} {dc[:12]:12}  {event.level:7}  {event.kind:14}  {shard}"
        f"{event.text}"
    )
