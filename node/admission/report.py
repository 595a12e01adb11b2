"""Says whether a worker is overloaded, and which resource is short."""

from __future__ import annotations

import statistics
import time
from collections import OrderedDict
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.admission.limit import TARGETS, Resource

if TYPE_CHECKING:
    from collections.abc import Callable

LATELY_S: Final = 15.0
CALLERS: Final = 3
"""A worker is overloaded if it has refused this many different callers within LATELY_S. So the
requests of a single account cannot make it count as overloaded."""


class AdmissionReport(Struct, frozen=True):
    """How many requests one worker runs, keeps waiting and has refused, and what it is short of."""

    short: Resource | None
    """The resource whose shortage makes the worker refuse calls; None unless it is overloaded."""
    running: int
    waiting: int
    turned_away: dict[Resource, int]
    """Requests and connections since the start, by the resource that was short."""


class Refusals:
    """Counts what a worker has turned away."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self.counts: dict[Resource, int] = dict.fromkeys(TARGETS, 0)
        self._latest: OrderedDict[object, tuple[float, Resource]] = OrderedDict()

    def count(self, caller: object, short: Resource) -> None:
        """Count a request that was not admitted, or a connection that got no handshake.

        Without a `caller`, the refusal is no sign of overload.
        """
        self.counts[short] += 1
        if caller is None:
            return
        self._latest[caller] = self._clock(), short
        self._latest.move_to_end(caller)
        if len(self._latest) > CALLERS:
            self._latest.popitem(last=False)

    def short(self) -> Resource | None:
        """The resource that is short, if the worker is overloaded."""
        since = self._clock() - LATELY_S
        named = [short for at, short in self._latest.values() if at > since]
        return statistics.mode(named) if len(named) == CALLERS else None
