"""Checks that a fault which the vault must tolerate only delays users' calls (I14).

The other checkers judge single requests, and a vault that answers nothing passes all of them. This
one judges whole calls, each with the right password and the time limit of a real client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from chaos.checkers.findings import Violation

if TYPE_CHECKING:
    from collections.abc import Sequence

TIME_LIMIT_MS: Final = 30_000
"""The default time limit of a call in the SDKs."""
COSTLY_FAILURES: Final = 0.05
"""The fraction of the failed calls that may cost a guess under overload.

A node charges an attempt only if it expects to answer it in time, but it can misjudge that, or
crash.
"""


class Demand(Struct, frozen=True):
    """The calls that users make during a run, and how many of them must succeed."""

    per_second: float = 0.0
    least_per_second: float | None = None
    """The calls per second that the vault must complete under overload.

    If it is None, the run is no overload, and no call may fail.
    """
    last_guesses: int = 0
    """The number of additional users who have only one guess left, and who repeat their call.

    All of them must get their keys.
    """


LIGHT: Final = Demand(per_second=0.3)
"""A rate of calls so low that even a vault with slow disks, HSMs or links keeps up with it."""


class Call(Struct, frozen=True):
    """One registration or recovery, with all its retries. Times count from the start of the run."""

    account: str
    began_ms: int
    ended_ms: int
    error: str = ""
    """Why the call failed; empty after a success."""
    temporary: bool = False
    """Whether the error only says that the user should try again later."""
    charged: str = ""
    """What the error said about the guess."""
    cost_guess: bool = False
    """Whether the account has fewer guesses after the run than before it."""

    def __str__(self) -> str:
        took_s = (self.ended_ms - self.began_ms) / 1000
        return f"{self.account} at {self.began_ms / 1000:.1f} s, after {took_s:.1f} s: {self.error}"


def check(calls: Sequence[Call], least_per_second: float | None = None) -> list[Violation]:
    """Judge the calls of a run, which was overloaded if it has a `least_per_second`."""
    failed = [each for each in calls if each.error]
    costly = [each for each in calls if each.cost_guess]
    untold = [each for each in costly if each.charged == "no"]
    found = _any("I12", untold, "cost a guess, but said `charged: no`")
    found += _any("I14", [each for each in costly if not each.error], "succeeded, but cost a guess")
    if least_per_second is None:
        return found + _any("I14", failed, f"of {len(calls)} failed")
    found += _any(
        "I14", [each for each in failed if not each.temporary], "failed with a permanent error"
    )
    if len(costly) > COSTLY_FAILURES * len(failed):
        found += _any("I14", costly, f"cost a guess, of {len(failed)} that failed")
    if (rate := completed_per_second(calls)) < least_per_second:
        said = f"the vault completed {rate:.2f} calls a second, but needs {least_per_second:g}"
        found.append(Violation("progress", "I14", said))
    if not failed:
        said = "no call failed, so the vault was not overloaded and the run proves nothing"
        found.append(Violation("progress", "I14", said))
    return found


def completed_per_second(calls: Sequence[Call]) -> float:
    """The rate of successes in the second half of the load, by when the queues have filled."""
    end_ms = max((each.began_ms for each in calls), default=0)
    done = sum(not each.error and end_ms / 2 < each.ended_ms <= end_ms for each in calls)
    return done / (end_ms / 2000) if done else 0.0


def _any(rule: str, calls: Sequence[Call], what: str) -> list[Violation]:
    if not calls:
        return []
    return [Violation("progress", rule, f"{len(calls)} calls {what}; the first is {calls[0]}")]
