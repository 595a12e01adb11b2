"""I14: while a fault lasts that the vault must tolerate, it costs users time and nothing else.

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


class Call(Struct, frozen=True):
    """One registration or recovery, with all its retries. Times count from the start of the run."""

    account: str
    began_ms: int
    ended_ms: int
    error: str = ""
    """Why the call failed; empty after a success."""

    def __str__(self) -> str:
        took_s = (self.ended_ms - self.began_ms) / 1000
        return f"{self.account} at {self.began_ms / 1000:.1f} s, after {took_s:.1f} s: {self.error}"


def check(calls: Sequence[Call]) -> list[Violation]:
    """Find calls that failed."""
    failed = [each for each in calls if each.error]
    if not failed:
        return []
    return [
        Violation(
            "progress", "I14", f"{len(failed)} of {len(calls)} calls failed, first {failed[0]}"
        )
    ]
