"""The delivery loop of sinks and webhooks: in order, at least once, with back-off.

The trail is the queue. A position advances only after the receiver has accepted the batch.
"""

from __future__ import annotations

import datetime as dt
import random
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

from cluster.duties import Duty
from node.audit.trail import TrailError

if TYPE_CHECKING:
    from node.monitoring.events import EventLog

FIRST_RETRY_S: Final = 1.0
MAX_RETRY_S: Final = 60.0
MAX_RETRY_AFTER_S: Final = 600.0
"""The longest pause that a receiver can ask for."""


class DeliveryError(Exception):
    """The receiver did not accept a batch; the message has no secret."""

    def __init__(self, message: str, retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = min(retry_after_s, MAX_RETRY_AFTER_S)


class TooLargeError(DeliveryError):
    """The receiver said that the batch is too large for it."""


class BusyError(DeliveryError):
    """The receiver said that it takes no request now, whatever its size."""


class Stream(Protocol):
    """Lines or events of the audit trail that are delivered in order to one sink or webhook.

    Its position says how far the delivery has come.
    """

    async def wait(self) -> None:
        """Return when there may be something after the position."""

    async def send_next(self) -> bool:
        """Send a batch and advance; False if nothing advanced. Raises DeliveryError, TrailError."""


class ReceiverStatus:
    """Tracks the backlog of one sink or webhook, and records when its outages begin and end."""

    def __init__(self, name: str, events: EventLog) -> None:
        self._name = name
        self._events = events
        self._waiting_since: dict[Stream, float] = {}
        self.failing: set[Stream] = set()
        self._unreported: set[Stream] = set()
        self._overtaken: set[Stream] = set()

    def backlog_s(self, now: float) -> float:
        """The age of the oldest line that is not delivered; `now` is Unix time."""
        return now - min([now, *self._waiting_since.values()])

    def waiting(self, stream: Stream, written: str) -> None:
        """Record when the stream's oldest undelivered line was written (RFC 3339)."""
        with suppress(ValueError):  # a damaged line
            self._waiting_since[stream] = dt.datetime.fromisoformat(written).timestamp()

    def failed(self, stream: Stream, reason: str) -> None:
        """Record that a batch of this stream was not delivered, and report an outage if it is new.

        An outage is recorded once for all streams. A stream that goes on failing after another
        one has recovered has a cause of its own, which is recorded too.
        """
        if not self.failing or stream in self._overtaken:
            self._overtaken.discard(stream)
            self._events.record("delivery", f"{self._name} fails: {reason}", level="warning")
        elif stream not in self.failing:
            self._unreported.add(stream)
        self.failing.add(stream)
        self._waiting_since.setdefault(stream, time.time())

    def advanced(self, stream: Stream) -> None:
        """Record that a batch of this stream was delivered, and report the end of an outage."""
        if self.failing == {stream}:
            self._events.record("delivery", f"{self._name} works again")
        if stream in self.failing:
            self._overtaken = (self._overtaken | self._unreported) - {stream}
            self._unreported.clear()
        self.failing.discard(stream)
        self._waiting_since.pop(stream, None)


def delivery(name: str, subject: str, stream: Stream, status: ReceiverStatus) -> Duty:
    """The duty that delivers a stream. A receiver that fails is no failure of the duty."""
    delay_s = FIRST_RETRY_S

    async def send() -> float | None:
        nonlocal delay_s
        try:
            if await stream.send_next():
                status.advanced(stream)
                delay_s = FIRST_RETRY_S
        except (DeliveryError, TrailError, UnicodeError) as error:  # the last is a bad host name
            status.failed(stream, str(error))
            pause_s = delay_s * random.uniform(0.5, 1)  # noqa: S311 - jitter
            delay_s = min(2 * delay_s, MAX_RETRY_S)
            return max(pause_s, error.retry_after_s if isinstance(error, DeliveryError) else 0)
        except Exception as error:
            status.failed(stream, f"unexpected {type(error).__name__}")
            raise
        return None

    return Duty(name, send, stream.wait, subject=subject)
