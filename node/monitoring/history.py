"""The last 15 minutes of one node, so that the console's chart is full when a page opens (pure).

The health check adds the samples, so this wakes no idle node. A restart loses the history.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from node.monitoring.status_report import Bucket, Counts

BUCKET_S: Final = 10
BUCKETS: Final = 90
"""The number of periods that are kept. This and BUCKET_S must match the console's rates.js."""
START_S: Final = 30.0
"""For at most this long, a node that was never ready counts as starting."""


class History:
    """What the node has counted in each period of BUCKET_S, by the wall clock."""

    def __init__(self) -> None:
        self.buckets: deque[Bucket] = deque(maxlen=BUCKETS)
        self._counts = Counts(0, 0, 0, 0)
        self._sampled_at: float | None = None
        self._starting_s = START_S

    def add(self, now: float, counts: Counts, *, is_ready: bool) -> None:
        """Add what has happened since the last sample; `now` is Unix time."""
        before, self._counts = self._counts, counts
        elapsed_s = min(max(0.0, now - (self._sampled_at or now)), BUCKET_S)  # a clock may jump
        self._sampled_at = now
        start = int(now // BUCKET_S) * BUCKET_S
        if not self.buckets or self.buckets[-1].start != start:
            self.buckets.append(Bucket(start))
        bucket = self.buckets[-1]
        bucket.attempts += counts.attempts - before.attempts
        bucket.errors += counts.errors - before.errors
        # A node that starts applies old guesses, and cannot tell whether the vault serves.
        if self._starting_s > 0:
            self._starting_s = 0 if is_ready else self._starting_s - elapsed_s
            return
        self._add_exhaustions(counts.exhaustions - before.exhaustions)
        bucket.unready_s = round((bucket.unready_s or 0) + (0 if is_ready else elapsed_s), 3)

    def _add_exhaustions(self, change: int) -> None:
        """Add a change in the number of accounts that have used their last guess.

        A negative change is subtracted from the newest buckets whose count is above zero.
        """
        for bucket in reversed(self.buckets):
            total = bucket.exhaustions + change
            bucket.exhaustions, change = max(0, total), min(0, total)
            if not change:
                return
