"""Recent fsync times, delays of the event loop and waits for a core in one worker."""

from __future__ import annotations

import math
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

BATCHES: Final = 1_000
"""Number of recent batches in the p99; a busy node writes that many in a few seconds."""
LAG_S: Final = 10.0
"""The status shows the longest delay of the event loop within this period."""
TICKS: Final = 128
"""The number of ticks that are kept. At 100 ms per tick, they cover more than LAG_S."""
SCHEDSTAT: Final = Path("/proc/thread-self/schedstat")
"""Its second number says for how many nanoseconds the thread was ready to run, but had no core.
That covers both a cgroup's throttling and other busy programs."""


class Timings:
    """How fast the disk and the event loop have been lately. Use it only on the event loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._batches: deque[float] = deque(maxlen=BATCHES)
        self._ticks: deque[tuple[float, float]] = deque(maxlen=TICKS)
        self._waits: deque[tuple[float, float]] = deque(maxlen=int(LAG_S) + 1)

    def batch(self, seconds: float) -> None:
        """Record the duration of a batch, fsync included."""
        self._batches.append(seconds)

    def tick_late(self, seconds: float) -> None:
        """Record the delay of a tick, caused by a busy event loop."""
        now = self._clock()
        self._ticks.append((now, seconds))
        if not self._waits or now >= self._waits[-1][0] + 1:
            with suppress(OSError):  # A kernel may not keep these statistics.
                self._waits.append((now, int(SCHEDSTAT.read_bytes().split()[1]) / 1e9))

    def cpu_wait(self) -> float:
        """The share of the last 10 s or so in which the event loop waited for a core."""
        if len(self._waits) < 2:
            return 0.0
        (began, before), (ended, after) = self._waits[0], self._waits[-1]
        return round(min((after - before) / (ended - began), 1.0), 3)

    def fsync_p99_ms(self) -> float | None:
        """The 99th percentile of the recent batch durations, or None before the first batch."""
        if not self._batches:
            return None
        ordered = sorted(self._batches)
        return round(ordered[math.ceil(0.99 * len(ordered)) - 1] * 1000, 3)

    def loop_lag_ms(self) -> float:
        """The longest delay of a tick in the last 10 s."""
        since = self._clock() - LAG_S
        worst = max((delay for at, delay in self._ticks if at >= since), default=0.0)
        return round(max(worst, 0.0) * 1000, 3)
