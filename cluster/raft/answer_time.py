"""Measures how long a follower takes to store an entry, from the frame to the follower's mark.

That includes its links, its disk and its lack of CPU time. Only entries that are sent at once are
measured. A follower that was passed over still gets those that it waits for, and so is chosen again
when it has recovered.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.schema import ShardMark


class AnswerTime:
    """The answers of one peer over one link. Only one entry at a time is measured."""

    def __init__(self) -> None:
        self.unsent: ShardMark | None = None
        """The position of an entry that waits in the peer's outbox."""
        self._awaited: tuple[ShardMark, int] | None = None
        self._last_ns = (0, 0)

    def sent(self, now: int) -> None:
        """The peer's outbox was emptied."""
        if self._awaited is None and self.unsent is not None:
            self._awaited = self.unsent, now
        self.unsent = None

    def on_marks(self, marks: Iterable[ShardMark], now: int) -> None:
        """The peer reports what it has stored."""
        if self._awaited is not None:
            entry, sent_at = self._awaited
            position = entry.term, entry.last_index
            if any(x.shard == entry.shard and (x.term, x.last_index) >= position for x in marks):
                self._awaited, self._last_ns = None, (self._last_ns[1], now - sent_at)

    def expected_ns(self, now: int) -> int:
        """The shorter of the last two times, or the wait for an open answer if that is longer."""
        return max(min(self._last_ns), 0 if self._awaited is None else now - self._awaited[1])
