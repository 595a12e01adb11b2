"""Measures how long this worker's writes take (raft-host.md, Slow parts).

Writes are timed in ticks. Missed ticks are dropped, so a process that was paused, or that gets too
little CPU, does not blame its disk.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from cluster.limits import (
    DISK_PROBE_NS,
    LAGGING_DISK_MS,
    NOTICED_DELAY_MS,
    SLOW_DISK_MS,
    SLOW_DISK_NS,
    STEADY_NS,
    TICK_MS,
)

WRITES_KEPT: Final = 3


class DiskSpeed:
    """The durations of the present write and of the last few."""

    def __init__(self) -> None:
        self._present_ms = 0
        self._recent_ms = deque([0] * WRITES_KEPT, maxlen=WRITES_KEPT)
        self._written_at = self._slow_until = self._lagging_until = 0
        self.write_ms = 0
        """The longest duration among the current and the recent writes, or 0 if that is too short
        to disturb Raft's timers."""

    def still_writing(self, now: int) -> None:
        """Add one tick to the duration of the write that is under way."""
        self._present_ms += TICK_MS
        if self._present_ms >= SLOW_DISK_MS:
            self._slow_until = now + SLOW_DISK_NS
        self._update()

    def written(self, now: int) -> None:
        """Record that the write under way has ended."""
        if min(self._present_ms, max(self._recent_ms)) >= LAGGING_DISK_MS:
            self._lagging_until = now + STEADY_NS
        self._recent_ms.append(self._present_ms)
        self._present_ms, self._written_at = 0, now
        self._update()

    def _update(self) -> None:
        longest = max(self._present_ms, *self._recent_ms)
        self.write_ms = longest if longest >= NOTICED_DELAY_MS else 0

    def is_lagging(self, now: int) -> bool:
        """Whether the disk has been repeatedly slow within the last STEADY_NS.

        That means that two of four successive writes took at least LAGGING_DISK_MS.
        """
        return now < self._lagging_until

    def is_slow(self, now: int) -> bool:
        """Whether a write has taken at least SLOW_DISK_MS within the last SLOW_DISK_NS."""
        return now < self._slow_until

    def needs_probe(self, now: int) -> bool:
        """Whether to write although there is no work, to learn if a slow disk has recovered."""
        return self.write_ms >= LAGGING_DISK_MS and now - self._written_at >= DISK_PROBE_NS
