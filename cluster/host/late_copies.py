"""Detects duplicates of a counted attempt that arrive after its era has ended (I5).

Such a duplicate is a *late copy*. An *era* is the time between two resets of an account's count of
guesses, and the record lists the attempts of the present era.

A client sends the same attempt to a second node when the first one is slow. Within an era that is
free, because the record lists the attempt. But the end of an era empties the list, and a copy that
reached its Charge afterwards would be counted again. The record cannot refuse the attempt for good
either: if another device's proof has ended the era, a device sends the same attempt again on
purpose.

The two requests have the same bytes, and differ only in when they were sent: the late copy before
the era ended, the other one after it. For each request, a node knows the earliest time at which it
can have been sent (`node.listeners`). The node also remembers when each attempt left its record's
list. It suspects a request if the attempt left the list at or after that earliest time. No late
copy escapes, because a Charge counts only in the era that it names, and a node names only an era
that it has applied, so it has seen all earlier ones end. Where the memory has a gap, every request
from before the gap is suspected.

A suspected request is refused, and a client that still waits sends it again, now with a later time.
The clock only orders events of one machine, so neither its speed nor a jump costs a guess (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.limits import SECOND

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.types import ShardId

WINDOW_NS: Final = 120 * SECOND
"""An attempt is remembered at least this long. That is longer than a connection may be idle before
a request, plus the time until the request's last Charge."""
WINDOW_ATTEMPTS: Final = 100_000
"""Attempts are remembered in two windows of time, and a new window also begins after this many
attempts. Two full windows take about 30 MB."""
_NEVER: Final = -1


class LateCopies:
    """Remembers when recent attempts left their records' lists, in monotonic nanoseconds.

    It keeps two windows of time, and drops the older one as a whole, so that forgetting adds no
    work to a login.
    """

    def __init__(self, now: int) -> None:
        self._newer: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}
        self._newer_since = now
        self._older_through = _NEVER
        self._forgotten_through = _NEVER
        self._snapshot_at: dict[ShardId, int] = {}

    def unlisted(self, attempts: Iterable[bytes], now: int) -> None:
        """Record that these attempts have left their records' lists, because their eras ended."""
        if now - self._newer_since >= WINDOW_NS or len(self._newer) >= WINDOW_ATTEMPTS:
            self._forgotten_through, self._older_through = self._older_through, now
            self._older, self._newer, self._newer_since = self._newer, {}, now
        for attempt in attempts:
            self._newer[attempt] = now

    def snapshot_installed(self, shard: ShardId, now: int) -> None:
        """Record when this node installed a snapshot of the shard.

        The node has skipped the log entries that the snapshot replaces, so it does not know which
        attempts they removed from the records' lists. `suspects` therefore returns True for every
        request to this shard that may have been sent by `now`.
        """
        self._snapshot_at[shard] = now

    def suspects(self, shard: ShardId, attempt: bytes, sent_after: int) -> bool:
        """Whether a request may be a delayed duplicate of an attempt that was already counted.

        `sent_after` is the earliest time at which the request can have been sent. The result is
        True if the attempt was removed from its record's list at or after that time, or if this
        node does not know all removals since then.
        """
        unlisted_at = self._newer.get(attempt, self._older.get(attempt, _NEVER))
        gap_through = max(self._forgotten_through, self._snapshot_at.get(shard, _NEVER))
        return sent_after <= max(unlisted_at, gap_through)
