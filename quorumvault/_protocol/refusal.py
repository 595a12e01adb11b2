"""Turns the refusal of a node into an error of the SDK, with the next step."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault.errors import (
    Charged,
    Conflict,
    Denied,
    Exhausted,
    Locked,
    NotRegistered,
    Refused,
    SignInRequired,
    Superseded,
    Tampered,
    UnavailableReason,
    VaultError,
)
from quorumvault_engines.api import Code
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from quorumvault._protocol.effect import Answer
    from quorumvault._protocol.wire import ProblemAnswer

MAX_DETAIL_CHARS: Final = 300

ABOUT_THE_TOKEN: Final = (Code.TOKEN, Code.SIGN_IN_REQUIRED)
"""Refusals that a wrong clock of one node can cause."""

REASONS: Final[dict[str, UnavailableReason]] = {
    Code.BUSY: "busy",
    Code.DRAINING: "draining",
    Code.ISSUER_UNAVAILABLE: "issuer-unavailable",
    Code.LEDGER_FULL: "ledger-full",
    Code.HSM_UNAVAILABLE: "hsm-unavailable",
    Code.NO_QUORUM: "no-quorum",
}
REASON_ORDER: Final[tuple[UnavailableReason, ...]] = (
    "timeout",
    "unreachable",
    *REASONS.values(),
)
"""From the least to the most informative."""

_ERRORS: Final[dict[str, type[VaultError]]] = {
    Code.TOKEN: Denied,
    Code.SIGN_IN_REQUIRED: SignInRequired,
    Code.FORBIDDEN: Denied,
    Code.PROOF_REJECTED: Tampered,
    Code.NOT_REGISTERED: NotRegistered,
    Code.STALE: Conflict,
    Code.CONFLICT: Conflict,
    Code.SUPERSEDED: Superseded,
    Code.EXHAUSTED: Exhausted,
    Code.LOCKED: Locked,
}
_NEXT_STEPS: Final[dict[type[VaultError], str]] = {
    Denied: "get a fresh token with the scope of this call",
    SignInRequired: "sign in again and repeat the call with the new token",
    NotRegistered: "register first",
    Conflict: "look at the record's status and start the call again",
    Superseded: "type the password again",
    Exhausted: (
        "if another device has just sent the right password, try again when it is done; unless a"
        " counted guess turns out to be right, the key is gone for ever. To start anew now,"
        " register a new key, and let the call replace the old one"
    ),
    Locked: "the old key is gone for ever; register a new one",
    Tampered: "do not rely on this vault until its operator explains it",
    Refused: "update quorumvault, or check the endpoint",
}


def error_of(problem: ProblemAnswer, answer: Answer, who: str, charged: Charged) -> VaultError:
    """The error for a final refusal by the node named `who`."""
    kind = _ERRORS.get(problem.code, Denied if answer.status in {401, 403} else Refused)
    detail = excerpt(problem.detail) or f"HTTP {answer.status}"
    step = "send a smaller request" if problem.code == Code.TOO_LARGE else _NEXT_STEPS[kind]
    # Do not repeat the advice if the node's message already has it.
    next_step = "" if step in detail else f". Next: {step}"
    code = excerpt(problem.code) or answer.status
    error = kind(f"{who} refused ({code}): {detail}{next_step}", charged=charged)
    error.node = answer.node
    return error


def excerpt(text: str) -> str:
    """Shorten a text from a node, and replace its control characters."""
    return printable(text[:MAX_DETAIL_CHARS])
