"""Recent fsync times and delays of the event loop in one worker, for the node's status."""

from __future__ import annotations

import math
import time
from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

BATCHES: Final = 1_000
"""Number of recent batches in the p99; a busy node writes that many in a few seconds."""
LAG_S: Final = 10.0
"""The status shows the longest delay of the event loop within this period."""
TICKS: Final = 128
"""The number of ticks that are kept. At 100 ms per tick, they cover more than LAG_S."""


class Timings:
    """How fast the disk and the event loop have been lately. Use it only on the event loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._batches: deque[float] = deque(maxlen=BATCHES)
        self._ticks: deque[tuple[float, float]] = deque(maxlen=TICKS)

    def batch(self, seconds: float) -> None:
        """Record the duration of a batch, fsync included."""
        self._batches.append(seconds)

    def tick_late(self, seconds: float) -> None:
        """Record the delay of a tick, caused by a busy event loop."""
        self._ticks.append((self._clock(), seconds))

    def fsync_p99_ms(self) -> float | None:
        """The 99th percentile of the recent batch durations, or None before the first batch."""
        if not self._batches:
            return None
        ordered = sorted(self._batches)
        return round(ordered[math.ceil(0.99 * len(ordered)) - 1] * 1000, 3)

    def loop_lag_ms(self) -> float:
        """The longest delay of a tick in the last 10 s."""
        since = self._clock() - LAG_S
        worst = max((late for at, late in self._ticks if at >= since), default=0.0)
        return round(max(worst, 0.0) * 1000, 3)
