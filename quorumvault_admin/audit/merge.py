"""Merges or counts the lines of the nodes' trails, and says what the result may lack."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from node.audit.lines import LOSSES
from quorumvault_admin.create import SEATS

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from node.audit.lines import Line
    from node.audit.search import Search

SPARE_LINES: Final = 10_000
"""How many surplus lines a merge may collect before it drops those that will not be shown."""


class Coverage:
    """Records where each audit trail begins, and where a trail says that it has lost lines."""

    def __init__(self, search: Search) -> None:
        self._search = search
        self.firsts: dict[tuple[str, int], Line] = {}
        self._losses: dict[tuple[int, int | None], str] = {}
        """Maps (node, shard) to the time at which lines were last lost. The shard is None if the
        loss was not limited to one shard."""

    def matching(self, lines: Iterable[Line]) -> Iterator[Line]:
        """Yield the lines that match the search, while recording the trails' starts and losses."""
        for line in lines:
            trail = line.life, line.node
            if line.seq and line.seq <= self.firsts.get(trail, line).seq:
                self.firsts[trail] = line
            if line.kind in LOSSES and line.time >= self._search.since:
                place = line.node, line.shard
                self._losses[place] = max(line.time, self._losses.get(place, ""))
            if self._search.matches(line):
                yield line

    def doubts(self, shards: Collection[int | None] = ()) -> Iterator[str]:
        """Yield the reasons why the audit trails may lack events of `shards`.

        If `shards` is empty, all shards are considered.
        """
        if len(nodes := sorted({node for _, node in self.firsts if node})) < SEATS:
            names = ", ".join(map(str, nodes)) or "none"
            yield f"the trails of some nodes are missing (nodes read: {names})"
        restored: dict[str, str] = {}
        for (life, node), first in sorted(self.firsts.items()):
            if first.time <= self._search.since:
                continue
            if first.seq > 1 or node > SEATS:  # A node with a higher id has replaced another one.
                yield f"the trail of node {node} begins only at {first.time}"
            elif (first.details or {}).get("epoch"):
                restored[life] = min(first.time, restored.get(life, first.time))
        for time in restored.values():
            yield (
                f"the vault was restored at {time}: earlier events are only in the old nodes'"
                " exports and sinks, whose files this command also reads"
            )
        lacking = {
            node: time
            for (node, shard), time in sorted(self._losses.items(), key=lambda x: x[1])
            if shard is None or shard in shards or not shards
        }
        for node, time in lacking.items():
            yield f"the trail of node {node} may lack events from before {time}"


class Merge:
    """Merges audit trails, and keeps the newest `last` lines, or all lines if `last` is 0.

    An account event that several nodes logged appears once. With `one_account`, all lines are from
    one shard, so they are sorted by their position in its Raft log instead of by time.
    """

    def __init__(self, lines: Iterable[Line], last: int, *, one_account: bool) -> None:
        self._last, self._one_account, self._is_cut = last, one_account, False
        self._kept: dict[str, Line] = {}
        self._disputes: dict[str, str] = {}
        for line in lines:
            self._add(line)
        self.lines = self._keep_last()

    def _add(self, line: Line) -> None:
        name = _name(line)
        known = self._kept.setdefault(name, line)
        if line.details and not known.details:  # Only the node that was asked knows who asked.
            self._kept[name] = line
        elif line.details and _caller(line) != _caller(known):
            text = f"node {line.node} names another caller than node {known.node} for the event"
            self._disputes[name] = f"{text} at {line.at}: see it with --node {line.node}"
        if 0 < self._last < len(self._kept) - SPARE_LINES:
            self._keep_last()

    def _keep_last(self) -> list[Line]:
        def order(item: tuple[str, Line]) -> tuple[object, ...]:
            line = item[1]
            if not self._one_account:
                return line.date, line.place, line.node, line.seq
            epoch = (line.id or "").partition("-")[0]  # Each restore begins a new log.
            return len(epoch), epoch, line.place, line.date

        self._is_cut |= 0 < self._last < len(self._kept)
        self._kept = dict(sorted(self._kept.items(), key=order)[-self._last :])
        return list(self._kept.values())

    def doubts(self) -> Iterator[str]:
        """Yield the reasons why the lines may be incomplete or wrong."""
        if self._is_cut:
            yield "earlier events are left out: --last 0 shows all"
        yield from self._disputes.values()


class Group(NamedTuple):
    """The key by which audit lines are grouped for counting.

    `issuer` is None if no trail names the issuer.
    """

    kind: str
    tenant: str | None
    issuer: str | None


def count(lines: Iterable[Line]) -> list[tuple[Group, int]]:
    """Count the lines, with each account event once. The largest group comes first."""
    events: dict[str, Group] = {}
    groups: dict[Group, Group] = {}  # Millions of events share a few of these.
    for line in lines:
        name, issuer = _name(line), (line.details or {}).get("issuer")
        known = events.get(name)
        if known is None or (issuer and issuer != known.issuer):
            issuer = "(the nodes name different issuers)" if known and known.issuer else issuer
            group = Group(line.kind, line.tenant, str(issuer) if issuer else None)
            events[name] = groups.setdefault(group, group)
    return sorted(Counter(events.values()).items(), key=lambda item: (-item[1], str(item[0])))


def _name(line: Line) -> str:
    """Return the key by which duplicate lines are recognized.

    An account event has the same key in the trails of all nodes. Any other line has a unique key.
    """
    return line.hash if line.id is None or line.kind == "gap" else f"{line.life} {line.id}"


def _caller(line: Line) -> dict[str, object]:
    """Return the line's details about the caller, without the request id.

    The id is left out because a device sends one call to several nodes, each time with a new id.
    """
    return {name: value for name, value in (line.details or {}).items() if name != "request_id"}
