"""Reads the events of nodes, without missing or repeating one.

Sequence numbers start at 1 each time a node starts. To notice a restart, the reader always asks
again for the last event that it has read. If that event has changed, or its number is above the
node's newest, the node has restarted.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from quorumvault_admin.answers import Event, Events
from quorumvault_admin.errors import AdminError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from quorumvault_admin.client import AdminClient

PAGE: Final = 500
MAX_PAGES: Final = 8
"""The most pages that one poll reads from a node. A node's whole buffer fits into two pages."""
LEVELS: Final = ("info", "warning", "error")


@dataclass(frozen=True)
class NewEvents:
    """The events in one answer of a node that had not been read before."""

    events: list[Event] = field(default_factory=list)
    remark: str = ""
    more: bool = False
    """Whether the node has more events that can be read at once."""


class Reader:
    """Remembers how far the events of one node were read. It does no I/O."""

    def __init__(self) -> None:
        self._last: Event | None = None

    @property
    def path(self) -> str:
        """The path of the next request."""
        after = 0 if self._last is None else self._last.seq - 1
        return f"/v1/events?after={after}&limit={PAGE}"

    def read(self, answer: Events) -> NewEvents:
        """Return the events in `answer` that were not read before.

        `answer` must be the node's answer to a request for the URL path that `path` gives.
        """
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
    """Select the events of this level and above, and sort them by time, node and number."""
    levels = LEVELS[LEVELS.index(level) :]
    return sorted(
        (each for each in events if each.event.level in levels),
        key=lambda each: (each.event.t, each.node, each.event.seq),
    )


class EventPoller:
    """Polls several nodes. `report` gets a line when a node fails, recovers or loses events."""

    def __init__(
        self, client: AdminClient, nodes: Iterable[int], report: Callable[[str], None]
    ) -> None:
        self._client = client
        self._report = report
        self._readers = {node: Reader() for node in nodes}
        self._errors: dict[int, AdminError] = {}

    @property
    def failures(self) -> list[AdminError]:
        """The errors of the nodes that failed in the last poll."""
        return [self._errors[node] for node in self._readers if node in self._errors]

    def poll(self) -> list[NodeEvent]:
        """Ask all nodes at the same time, and return the events that are new."""
        with ThreadPoolExecutor(len(self._readers)) as pool:
            return [event for page in pool.map(self._read, self._readers) for event in page]

    def _read(self, node: int) -> list[NodeEvent]:
        reader, name = self._readers[node], self._client.label(node)
        found: list[NodeEvent] = []
        for _ in range(MAX_PAGES):
            try:
                answer = self._client.ask(node, "GET", reader.path, Events)
            except AdminError as error:
                if node not in self._errors:  # Report the error once, not at every poll.
                    self._report(str(error))
                self._errors[node] = error
                break
            if self._errors.pop(node, None) is not None:
                self._report(f"{name} answers again")
            page = reader.read(answer)
            if page.remark:
                self._report(f"{name} {page.remark}")
            found += [NodeEvent(node, event) for event in page.events]
            if not page.more:
                break
        return found
