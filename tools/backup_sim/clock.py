"""Virtual time for the code under test."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

if TYPE_CHECKING:
    from collections.abc import Iterator

START_S: Final = 4_000_000_000.0
"""Long after the real change time of any file, also on a clock that is years behind."""
DAY_S: Final = 86_400.0


class Clock:
    """The true time, and the error of the clock on the device that is running."""

    def __init__(self) -> None:
        self.now_s = START_S
        self.error_s = 0.0

    def sleep(self, seconds: float) -> None:
        """Let time pass."""
        self.now_s += max(0.0, seconds)

    @contextlib.contextmanager
    def virtual(self) -> Iterator[None]:
        """Replace the date and `time.sleep` in this process."""
        with patch.multiple(
            time,
            time=lambda: self.now_s + self.error_s,
            time_ns=lambda: int((self.now_s + self.error_s) * 1e9),
            sleep=self.sleep,
        ):
            yield

    @contextlib.contextmanager
    def wrong_by(self, error_s: float) -> Iterator[None]:
        """Run a device whose clock is wrong."""
        before, self.error_s = self.error_s, error_s
        try:
            yield
        finally:
            self.error_s = before
