"""Estimates how much time a recovery needs from its admission until it has the key (I14).

A guess is lost if the caller's time ends between the charge and the proof. That is worse than a
needless refusal, so the estimate follows the slowest recent requests, and not their mean. It fades
quickly, so that a slow moment cannot keep all callers out, and the end of a burst is served.
"""

from __future__ import annotations

from typing import Final

HALF_LIFE_S: Final = 10.0
DEVICE_S: Final = 2.0
"""The time allowed for the steps that a node cannot measure: Argon2id on the user's device, the
device's storage, and the network round trip."""


class CallTime:
    """The estimate of one worker. It has no clock: the caller reports all times."""

    def __init__(self) -> None:
        self._first_s = self._later_s = self._at = 0.0

    def learn(self, now: float, took_s: float, *, began_a_call: bool) -> None:
        """Learn from a request that has just ended."""
        self._fade(now)
        if began_a_call:
            self._first_s = max(self._first_s, took_s)
        else:
            self._later_s = max(self._later_s, took_s)

    def needed_s(self, now: float) -> float:
        """The time for an attempt and its proof."""
        self._fade(now)
        return self._first_s + DEVICE_S + self._later_s

    def _fade(self, now: float) -> None:
        kept = 0.5 ** ((now - self._at) / HALF_LIFE_S)
        self._first_s, self._later_s, self._at = kept * self._first_s, kept * self._later_s, now
