"""The clock of one simulated machine, which may differ from the virtual time of the world."""

from __future__ import annotations

from typing import Protocol


class VirtualTime(Protocol):
    """The true time of a simulation, in nanoseconds."""

    now: int


class SimClock:
    """A monotonic clock that may jump forwards, or run too fast or too slowly (I10)."""

    def __init__(self, world: VirtualTime, began_s: int = 0) -> None:
        self._world, self._began_s = world, began_s
        self._rate = 1.0
        self._ahead = 0
        """How far local time was ahead of virtual time at `_since`."""
        self._since = 0
        self.is_exact = True

    def monotonic_ns(self) -> int:
        """Return this machine's time in nanoseconds."""
        now = self._world.now
        if self.is_exact:
            return now
        return self._since + self._ahead + int((now - self._since) * self._rate)

    def unix_s(self) -> float:
        """Return this machine's time in seconds since 1970, which is when a new vault begins."""
        return self._began_s + self.monotonic_ns() / 1e9

    def real_ns(self, local_ns: int) -> int:
        """Convert a duration on this machine's clock to the world's virtual time."""
        return int(local_ns / self._rate)

    def jump(self, ns: int) -> None:
        """Move the clock forwards by `ns` nanoseconds."""
        self._set(self._rate, ns)

    def set_rate(self, rate: float) -> None:
        """Run `rate` times as fast as virtual time from now on."""
        if rate != self._rate:
            self._set(rate, 0)

    def _set(self, rate: float, jump_ns: int) -> None:
        local = self.monotonic_ns() + jump_ns
        self.is_exact = False
        self._rate, self._since = rate, self._world.now
        self._ahead = local - self._since
