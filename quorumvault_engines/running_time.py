"""A clock for watchdogs that leaves out pauses of this process (raft-host.md, Watchdogs).

The monotonic clock goes on while a process is stopped, by SIGSTOP, `docker pause` or a pause of its
virtual machine. A watchdog on that clock would then blame a device whose answer the process could
not take. No signal tells of every kind of stop, but each leaves a gap between two readings of the
clock. So a gap counts only up to a fraction of the watchdog's limit. One stop of any length then
cannot use up the limit, while the shorter gaps of a busy or throttled process count in full.

A limit that protects safety, such as the life of a token, must use the real time instead.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

GAP_SHARE: Final = 0.2
"""The part of a limit that one gap can use up."""
LATENESS: Final = 1.5
"""A gap between two readings of the clock always counts in full up to this multiple of their usual
interval."""
WAIT_SHARE: Final = GAP_SHARE / 2
"""The longest timeout that `waits` yields, as a fraction of the limit."""


class RunningClock:
    """A clock for a watchdog with the limit `limit_s`, which reads it at least once in `every_s`.

    It has no thread or timer, so it advances only while it is read. Any thread may read it.
    """

    def __init__(self, monotonic: Callable[[], float], limit_s: float, every_s: float = 0) -> None:
        self._monotonic = monotonic
        self._longest_gap_s = max(GAP_SHARE * limit_s, LATENESS * every_s)
        self._last = (-math.inf, 0.0)
        """The monotonic time and the running time at the last reading. They are one tuple, so that
        threads need no lock."""

    def now(self) -> float:
        """Return the seconds that this process has run since an arbitrary moment."""
        read_at, ran_s = self._last
        now = self._monotonic()
        ran_s += min(now - read_at, self._longest_gap_s)
        self._last = now, ran_s
        return ran_s


def waits(monotonic: Callable[[], float], limit_s: float) -> Iterator[float]:
    """Yield the timeouts of successive waits, until the process has run for `limit_s`."""
    clock = RunningClock(monotonic, limit_s)
    deadline = clock.now() + limit_s
    while (left_s := deadline - clock.now()) > 0:
        yield min(left_s, WAIT_SHARE * limit_s)
