"""Measures how long a follower takes to store an entry and to report that it has done so.

That includes its links, its disk and its lack of CPU time. Only entries that are sent at once are
measured. A follower that is not among the fastest still gets at once the entries that it waits for,
so the leader notices when it is fast again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.schema import ShardMark


class AnswerTime:
    """Times how fast one peer stores entries. Only one entry at a time is measured."""

    def __init__(self) -> None:
        self.unsent: ShardMark | None = None
        """The log position of an entry that waits in the peer's outbox. The peer's answer is timed
        once it is sent."""
        self._awaited: tuple[ShardMark, int] | None = None
        self._last_ns = (0, 0)

    def sent(self, now: int) -> None:
        """Record that the peer's outbox was sent, and time its entry unless one is being timed."""
        if self._awaited is None and self.unsent is not None:
            self._awaited = self.unsent, now
        self.unsent = None

    def on_marks(self, marks: Iterable[ShardMark], now: int) -> None:
        """End the measurement if the peer's reported log positions include the timed entry."""
        if self._awaited is not None:
            entry, sent_at = self._awaited
            position = entry.term, entry.last_index
            if any(x.shard == entry.shard and (x.term, x.last_index) >= position for x in marks):
                self._awaited, self._last_ns = None, (self._last_ns[1], now - sent_at)

    def expected_ns(self, now: int) -> int:
        """Return how long the peer will probably take to store an entry.

        That is the shorter of the last two measurements, or the running one if that is longer.
        """
        return max(min(self._last_ns), 0 if self._awaited is None else now - self._awaited[1])
