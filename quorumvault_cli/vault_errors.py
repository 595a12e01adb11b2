"""Exit codes and JSON of the SDK's errors."""

from __future__ import annotations

from typing import Final

from quorumvault import errors
from quorumvault_cli import exits
from quorumvault_cli.exits import Exit

_UNAVAILABLE: Final = {
    "unreachable": Exit.CONNECTION,
    "timeout": Exit.TIMEOUT,
    "no-quorum": Exit.NO_QUORUM,
    "hsm-unavailable": Exit.NO_QUORUM,  # fewer than three nodes can evaluate
}
_CODES: Final[dict[type[Exception], Exit]] = {
    errors.StateFileError: Exit.CONFLICT,
    errors.WrongPassword: Exit.DENIED,
    errors.Exhausted: Exit.DENIED,
    errors.Locked: Exit.DENIED,
    errors.Denied: Exit.DENIED,
    errors.NotRegistered: Exit.NOT_FOUND,
    errors.Superseded: Exit.CONFLICT,
    errors.Conflict: Exit.CONFLICT,
    errors.LastGuesses: Exit.USAGE,
    errors.WeakPassword: Exit.USAGE,
    errors.Unfinished: Exit.CONFLICT,
}


def exit_code(error: errors.VaultError) -> Exit:
    """The exit code for an error of the SDK."""
    from quorumvault.connection import ConnectionFileError

    if isinstance(error, errors.Unavailable):
        return _UNAVAILABLE.get(error.reason, Exit.DEGRADED)
    return exits.exit_code(error, {**_CODES, ConnectionFileError: Exit.USAGE})


def kind_of(error: Exception) -> str:
    """Return the error's name for JSON output.

    `OtherAccount` is reported as `Tampered`, because scripts know it by that name.
    """
    return (errors.Tampered if isinstance(error, errors.OtherAccount) else type(error)).__name__


def facts(error: errors.VaultError) -> dict[str, object]:
    """The error as JSON."""
    found: dict[str, object] = {
        "error": kind_of(error),
        "message": str(error),
        "charged": error.charged,
        "request_id": error.request_id,
        "node": error.node,
    }
    if isinstance(error, errors.WrongPassword):
        found |= {
            "guesses_remaining": error.remaining,
            "verified": error.verified,
            "counted": error.counted,
        }
    if isinstance(error, errors.WeakPassword):
        found["reason"] = error.reason
    if isinstance(error, errors.Unavailable):
        found |= {
            "reason": error.reason,
            "retry_after": error.retry_after,
            "obstacle": error.obstacle,
        }
    return found
