"""Removes the lines from before a date from the audit trails of running nodes."""

from __future__ import annotations

import datetime as dt
import time
from typing import TYPE_CHECKING

import msgspec

from cluster.transport.certificates import CLOCK_SKEW
from node.audit.acts import PRUNE_PATH
from node.audit.database import Pruned
from node.audit.lines import parse_line
from node.monitoring.status_report import StatusReport
from quorumvault_admin.audit import sources
from quorumvault_admin.clock import TOLERANCE_S, NodeClocks, describe_offset
from quorumvault_admin.errors import DegradedError
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.clock import ClockCheck


class Pruning:
    """One run of `audit prune`. Creating it asks the nodes for their clocks."""

    def __init__(self, client: AdminClient, before: dt.datetime, clock: ClockCheck) -> None:
        self._client, self._clock = client, clock
        self._before = before.replace(microsecond=before.microsecond // 1000 * 1000)  # as in lines
        clocks = NodeClocks.of(client.statuses())
        self._correction_s = clocks.correction_s
        self._ahead_s: dict[int, float] = {}
        """How many seconds each node's clock is ahead, for the nodes whose clocks are wrong."""
        if self._correction_s:
            clock.warn(f"{clocks.contradiction()}: set it")

    def prune(self, node: int) -> Pruned:
        """Prune one node's trail, in as many calls as needed, and have the node sign the trail."""
        self._check_clock(node)
        body, removed = msgspec.json.encode({"before": self._before}), 0
        while True:
            last = self._client.ask(node, "POST", PRUNE_PATH, Pruned, body)
            removed += last.removed
            if not (last.more or last.searching):
                sources.checkpoint(self._client, node)
                return msgspec.structs.replace(last, removed=removed)

    def confirm(self, node: int, done: Pruned) -> None:
        """Fail if the node's trail still has lines from before the date given to `audit prune`.

        The node's trail is read for this check, unless the node's answer shows that no such line is
        left.
        """
        before, now = self._before, dt.datetime.fromtimestamp(self._now(), dt.UTC)
        self._confirm_fast_node(node, done)
        ends = self._dates(node, (done.oldest, done.earliest))
        if done.earliest and not left_over(ends, before, now)[0]:
            return
        lines = map(parse_line, sources.read_node(self._client, node))
        dates = self._dates(node, (line.time if line else "" for line in lines))
        count, newest = left_over(dates, before, now)
        if count:
            later = timestamp(int(newest.timestamp()) + 1)
            raise DegradedError(
                f"{self._client.label(node)} may still have up to {count:,} lines from before that"
                " date, because its clock was once wrong and a trail can lose only its beginning:"
                f" to remove them and all other lines up to {later}, repeat the command after that"
                f" time with --node {node} --before {later}"
            )

    def _confirm_fast_node(self, node: int, done: Pruned) -> None:
        """Fail if a node whose clock is fast may still have lines from before the date.

        Such a node's lines may be older than their dates say.
        """
        if (ahead_s := self._ahead_s.get(node, 0.0)) <= 0 or self._clock.trusted:
            return
        by_its_clock = self._before.timestamp() + ahead_s
        if next(self._dates(node, [done.oldest])).timestamp() < by_its_clock:
            raise DegradedError(
                f"{self._client.label(node)} may still have lines from before that date, because"
                " its clock is fast. If it was already fast then, repeat the command with"
                f" --node {node} --trust-clock --before {timestamp(by_its_clock)}"
            )

    def _now(self) -> float:
        return time.time() + self._correction_s

    def _check_clock(self, node: int) -> None:
        """Refuse to prune a node whose wrong clock would make it remove recent lines.

        A node with a slow clock treats recent lines as wrongly dated. A node with a fast clock
        accepts a date that is really in the future.
        """
        status = self._client.ask(node, "GET", "/v1/status", StatusReport)
        if status.clock_s is None or abs(ahead_s := status.clock_s - self._now()) <= TOLERANCE_S:
            return
        self._ahead_s[node] = ahead_s
        is_harmful = ahead_s < 0 or self._before.timestamp() > self._now()
        others = "the other nodes'" if self._correction_s else "this machine's"
        self._clock.refusing_only(when=is_harmful).doubt(
            f"the clock of {self._client.label(node)} is {describe_offset(ahead_s)} {others}",
            "its trail was not pruned",
        )

    def _dates(self, node: int, texts: Iterable[str]) -> Iterator[dt.datetime]:
        for text in texts:
            try:
                yield dt.datetime.fromisoformat(text).astimezone(dt.UTC)
            except (ValueError, OverflowError):
                raise DegradedError(
                    f"{self._client.label(node)} keeps a line without a date: check its trail with"
                    " 'quorumvault audit verify'"
                ) from None


def left_over(
    dates: Iterable[dt.datetime], before: dt.datetime, now: dt.datetime
) -> tuple[int, dt.datetime]:
    """Return how many lines at a trail's start may be older than `before`, and their latest date.

    `dates` has the date of each audit line, in the order of the trail.

    Lines are written in order, so a line is at least as old as every line after it, whatever its
    date says. If the first line is dated well after a later one, its real age is therefore unknown.
    Dates in the future do not count for the latest date, because a node also ignores them when it
    prunes.
    """
    count, latest, running, first = 0, before, before, None
    for number, date in enumerate(dates, 1):
        first = first or date
        if date - now <= CLOCK_SKEW:
            running = max(running, date)
        if date < before or (not count and first - date > CLOCK_SKEW):
            count, latest = number, running
    return count, latest
