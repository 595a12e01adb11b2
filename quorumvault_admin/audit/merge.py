"""Merges the nodes' trails into one list for `audit show`, and says what it may lack."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault_admin.create import SEATS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from node.audit.lines import Line

SPARE_LINES: Final = 10_000
"""How many lines are collected before those that will not be shown are dropped."""


class Merge:
    """The `last` wanted lines (0: all), with each account event once.

    The lines of `one_account` are in one shard, so its log orders them, whatever the clocks say.
    """

    def __init__(
        self, lines: Iterable[Line], wanted: Callable[[Line], bool], last: int, *, one_account: bool
    ) -> None:
        self._last, self._one_account, self._is_cut = last, one_account, False
        self._kept: dict[str, Line] = {}
        self._firsts: dict[tuple[str, int], Line] = {}
        self._losses: dict[tuple[int, int | None], Line] = {}
        """The newest loss of lines by node, and by shard if it concerns only one."""
        self._disputes: dict[str, str] = {}
        for line in lines:
            self._firsts.setdefault((line.life, line.node), line)
            if line.kind in ("gap", "trail-lost"):
                self._losses[line.node, line.shard] = line
            if wanted(line):
                self._add(line)
        self.lines = self._keep_last()

    def _add(self, line: Line) -> None:
        name = f"{line.life} {line.id}" if line.record else line.hash
        known = self._kept.setdefault(name, line)
        if line.details and not known.details:  # Only one node knows who asked.
            self._kept[name] = line
        elif line.details and line.details != known.details:
            text = f"node {line.node} names another caller for the event at {line.at}"
            self._disputes[name] = f"{text}: see it with --node {line.node}"
        if 0 < self._last < len(self._kept) - SPARE_LINES:
            self._keep_last()

    def _keep_last(self) -> list[Line]:
        def order(item: tuple[str, Line]) -> tuple[tuple[int, int], str]:
            line = item[1]
            return line.place if self._one_account else (0, 0), line.at or line.time

        self._is_cut |= 0 < self._last < len(self._kept)
        self._kept = dict(sorted(self._kept.items(), key=order)[-self._last :])
        return list(self._kept.values())

    def doubts(self) -> Iterator[str]:
        """Yield the reasons why the history of an account may be incomplete or wrong."""
        if self._is_cut:
            yield "earlier events are left out: --last 0 shows all"
        if len(nodes := sorted({node for _, node in self._firsts if node})) < SEATS:
            names = ", ".join(map(str, nodes)) or "none"
            yield f"the trails of some nodes are missing (nodes read: {names})"
        for first in self._firsts.values():
            # A node with a higher id has replaced another one; an epoch follows a restore.
            if first.seq > 1 or first.node > SEATS or (first.details or {}).get("epoch"):
                yield f"the trail of node {first.node} begins only at {first.time}"
        shards = {line.shard for line in self.lines}
        lacking = {
            node: loss.time
            for (node, shard), loss in sorted(self._losses.items(), key=lambda x: x[1].time)
            if shard is None or shard in shards or not shards
        }
        for node, time in lacking.items():
            yield f"the trail of node {node} may lack events from before {time}"
        yield from self._disputes.values()
