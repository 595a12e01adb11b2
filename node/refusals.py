"""Why a node refuses a sign-in, a share or a backup call.

These names have a module of their own because lower layers need them too: `node.monitoring` counts
the reasons, and `node.workers` passes BackupRefused from one process to another.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

SIGN_IN_REASONS: Final = {
    "missing": "the token does not say when the user signed in",
    "age": "the sign-in is too old for this call (max_auth_age_s is {limits.max_auth_age_s})",
    "guesses": (
        "a further guess needs a later sign-in than the guesses before it "
        "(guesses_per_sign_in is {limits.guesses_per_sign_in})"
    ),
}
"""Why a user must sign in again. The key labels the metric, and the client gets the text."""


class Reason(StrEnum):
    """Why a node gives no share. The requesting node then asks the next peer."""

    LATER_ERA = "later-era"
    LEDGER_FULL = "ledger-full"
    NOT_A_GIVER = "not-a-giver"
    HSM_AWAY = "hsm-away"
    REFUSED = "refused"
    """The request is invalid, so no other node would answer it either."""
    TIMEOUT = "timeout"
    """The node that was asked did not apply the attempt's Charge command in time."""
    BUSY = "busy"
    UNREACHABLE = "unreachable"
    """The link is down; the requesting node itself produces this answer."""


class BackupRefused(Exception):  # noqa: N818 - a refusal, not a fault
    """The node refuses a backup call; the admin listener sends this as an error response."""

    def __init__(self, status: int, code: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code

    def __reduce__(self) -> tuple[object, ...]:
        return BackupRefused, (self.status, self.code, str(self))
