"""Reads one tenant's events from the audit trail, for its webhook and for the events API.

A position is a place in the log of a shard, so it means the same at every node. A read stops at a
gap, where this node lacks events. The caller then asks another node, or reports the gap.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING

from cluster.state_machine.outbox import START, Position, end_of
from cluster.types import EPOCH_SPAN
from quorumvault_engines.events import MISSING, Event, EventData, Gap
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from cluster.membership.cluster_file import ClusterFile
    from node.audit.lines import Line
    from node.audit.trail import Trail


@dataclass(frozen=True, slots=True)
class Page:
    """The result of one read: the tenant's events up to the position `end`.

    If `gap` is set, this node lacks the events directly after `end`.
    """

    lines: list[Line]
    end: Position
    gap: Gap | None = None


@dataclass(frozen=True, slots=True)
class Feed:
    """The events of one tenant."""

    trail: Trail
    cluster: ClusterFile
    tenant: str

    def head(self, shard: int) -> Position:
        """Return the position up to which the trail covers a shard; later events come after it."""
        newest = self.trail.positions.get(shard, self.oldest(shard))
        return max(newest, end_of(self.trail.through.get(shard, 0)))

    def oldest(self, shard: int) -> Position:
        """Return the position up to which a shard's events were pruned, or lost in a restore."""
        return self.trail.pruned.get(shard, end_of(self.cluster.epoch * EPOCH_SPAN))

    def has_more(self, shard: int, after: Position) -> bool:
        """Whether the trail has a gap, or an event of any tenant, after this position of a shard.

        This does not read the disk.
        """
        return self.trail.positions.get(shard, START) > after

    async def read(self, shard: int, after: Position, limit: int) -> Page:
        """At most `limit` events; raises TrailError."""
        head, found = self.head(shard), []
        if self.has_more(shard, after):
            found = await self.trail.events(self.tenant, shard, after=after, limit=limit)
        if after < self.oldest(shard):
            return Page([], after, Gap(shard, after[0], self.oldest(shard)[0]))
        lines = list(takewhile(lambda line: line.kind != "gap", found))
        end = lines[-1].place if lines else after
        if len(lines) < len(found):
            gap = found[len(lines)]
            end = max(end, end_of(gap.after or 0))
            return Page(lines, end, Gap(shard, end[0], gap.index or 0))
        return Page(lines, end if len(lines) == limit else max(end, head))

    def event(self, line: Line) -> Event:
        """What the tenant may see of a line."""
        return Event(
            f"{self.cluster.cluster_id.hex[:8]}-{line.id}",
            f"account.{line.kind.replace('-', '_')}",
            line.at or line.time,
            EventData(
                self.tenant,
                line.account,
                line.guesses_remaining,
                line.version,
                line.reason,
                line.undo_until,
            ),
        )

    def missing(self, gap: Gap) -> Event:
        """The event that reports a gap."""
        expired = gap.until <= self.oldest(gap.shard)[0]
        return Event(
            f"{self.cluster.cluster_id.hex[:8]}-missing-{gap.shard}-{gap.after}-{gap.until}",
            MISSING,
            timestamp(time.time()),
            EventData(self.tenant, reason="expired" if expired else "gap"),
        )
