"""Decides how long a device that keeps failing must pass its checks before it gets work again.

That time is its *probation*. A device can pass every check and still fail each request. If the node
trusted it at once, it would look healthy to peers and operators nearly all the time. A rare failure
causes no probation, because a fault that all devices share must not take them all out of service.
"""

from __future__ import annotations

import math
from typing import Final

RELAPSE_S: Final = 10.0
"""A failure is a relapse if the device has been back in service for less than this time."""
FIRST_S: Final = 0.25
LONGEST_S: Final = 30.0


class Probation:
    """The probation of one device, which doubles each time the device fails again soon after it.

    All times are seconds of one monotonic clock.
    """

    def __init__(self) -> None:
        self.length_s = 0.0
        self.ends_at = -math.inf

    def failed(self, now: float) -> None:
        """Record a failure of the open device."""
        is_relapse = now < self.ends_at + RELAPSE_S
        self.length_s = min(max(2 * self.length_s, FIRST_S), LONGEST_S) if is_relapse else 0.0

    def begin(self, now: float) -> None:
        """Record that the device was opened again."""
        self.ends_at = now + self.length_s
