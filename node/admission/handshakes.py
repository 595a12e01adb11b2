"""Paces the TLS handshakes of clients while a worker is short of CPU time.

A call that the queue turns away has still cost a handshake, and a waiting client tries further
nodes. Far above the vault's capacity, those handshakes alone would take all its CPU time. So each
handshake needs a *credit*, and a connection without one waits before TLS, where it costs next to
nothing. Credits have two sources:

- Each finished request earns a few, so handshakes get a bounded part of a busy worker's time.
- Each tick earns two for each of the punctual ticks in a row. A worker with time to spare thus
  has more than it can use, and nobody waits.

As in the queue, the newest connection goes first, and the others are kept for a while, because
their clients would be back at once. Nothing depends on a client's address, which a proxy hides.
Before TLS, a node knows neither the tenant nor whether the call is new. A connection enters the
line only after it has sent a whole TLS record, so silent connections delay nobody.
"""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING, Final

from node.admission.limit import LATE_S

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from node.admission.report import Refusals

FOR_A_NEW_CALL: Final = 2.5
FOR_A_LATER_STEP: Final = 0.5
"""The credits that a finished request earns: FOR_A_NEW_CALL if it began a call, and otherwise this
amount. A call earns more credits than it needs connections, because some connections are never
used, and the queue must not run empty."""
FOR_A_LATE_TICK: Final = 0.1
"""The credits that a delayed tick earns. Without them, a worker whose ticks are always delayed
would get no requests, and so could never earn credits."""
SAVED_CREDITS: Final = 16
"""The most credits that a busy worker can save, so that a burst of handshakes cannot delay its
heartbeats."""
FOR_A_PUNCTUAL_TICK: Final = 2
MAX_FOR_A_TICK: Final = 200
HOLD_S: Final = 10.0
"""How long a connection may wait for its handshake. A request may wait equally long in the
queue."""


class HandshakePacer:
    """Decides when a worker's client connections begin TLS; used on the event loop.

    Attributes:
        begin: begins the handshake of a connection that has waited so many seconds; false if its
            client has left.

    """

    def __init__(self, refusals: Refusals, clock: Callable[[], float] = time.monotonic) -> None:
        self._refusals = refusals
        self._clock = clock
        self.begin: Callable[[socket.socket, float], bool] = lambda _connection, _held_s: False
        self._credits: float = SAVED_CREDITS
        self._for_a_tick = 0
        self._waiting: deque[tuple[float, socket.socket]] = deque()

    @property
    def waiting(self) -> int:
        """The number of connections that wait for their handshake."""
        return len(self._waiting)

    def arrive(self, accepted: socket.socket) -> None:
        """Take over a connection whose client has begun TLS."""
        self._waiting.append((self._clock(), accepted))
        self._earn(0)

    def tick(self, late_s: float) -> None:
        """Add credits for handshakes at a timer tick that came `late_s` seconds late.

        It also closes the connections that have waited longer than HOLD_S.
        """
        is_punctual = late_s <= LATE_S
        self._for_a_tick = min(self._for_a_tick + FOR_A_PUNCTUAL_TICK, MAX_FOR_A_TICK) * is_punctual
        self._earn(self._for_a_tick or FOR_A_LATE_TICK)
        while self._waiting and self._waiting[0][0] < self._clock() - HOLD_S:
            self.close_oldest()

    def finished(self, began_a_call: bool) -> None:  # noqa: FBT001 - the queue's callback
        """Add the credits for handshakes that a finished request earns."""
        self._earn(FOR_A_NEW_CALL if began_a_call else FOR_A_LATER_STEP)

    def close_oldest(self) -> None:
        """Turn away the connection that has waited longest."""
        self._waiting.popleft()[1].close()
        self._refusals.count(object(), "cpu")  # its caller is unknown, and counts as a new one

    def _earn(self, earned: float) -> None:
        self._credits = min(self._credits + earned, SAVED_CREDITS + self._for_a_tick)
        while self._waiting and self._credits >= 1:
            came, accepted = self._waiting.pop()
            if self.begin(accepted, self._clock() - came):
                self._credits -= 1
