"""The error responses of the client API, which RFC 9457 calls problems (I12).

`charged` tells whether *this request* charged the attempt, not whether any request did:

==========================================  ==========  =========================================
the request's Charge command                `charged`   because
==========================================  ==========  =========================================
never proposed (400, 401, 403, 413, 429,    no          it never left this node
draining, fewer than three share servers)
NotAppended                                 no          refused before being appended, every time
Applied: charged                            yes         the outcome is this command's own
Applied: replayed, sent once, no jump       no          another request was charged
Applied: replayed, sent again or jumped     unknown     the first copy may be the counted one
Applied: any refusal, no jump               no          the first copy in the log was refused
Applied: any refusal, after a jump          unknown     a copy inside the snapshot may have counted
Unknown (deadline, lost)                    unknown     it may still be applied later
sent to another worker, no answer           unknown     that worker may have proposed it
client gone                                 (none)      there is no answer
==========================================  ==========  =========================================

A jump is a snapshot that this node installed meanwhile. If a request proposes several times (after
`stale`), the highest value counts: yes > unknown > no. Only `POST /v1/attempts` proposes a Charge.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final

import msgspec

from quorumvault_engines.api import Code

__all__ = ["KINDS", "Charged", "Code", "Problem", "ProblemKind", "malformed"]

PROBLEM_TYPE_PREFIX: Final = "urn:quorumvault:problem:"
PROBLEM_CONTENT_TYPE: Final = "application/problem+json"
STEP_UP_CHALLENGE: Final = (
    'Bearer realm="quorumvault", error="insufficient_user_authentication", max_age="0"'
)
"""Asks the client for a new sign-in (RFC 9470, section 3). `max_age` is 0, because otherwise the
issuer might make the new token from the sign-in that was just refused."""
RETRY_AFTER_S: Final = 1
"""The default Retry-After; an election takes about two seconds."""


class Charged(StrEnum):
    """Whether this request charged the attempt."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"

    def combined(self, other: Charged) -> Charged:
        """Combine the values of two proposals of one request: yes > unknown > no."""
        if Charged.YES in (self, other):
            return Charged.YES
        if Charged.UNKNOWN in (self, other):
            return Charged.UNKNOWN
        return Charged.NO


@dataclass(frozen=True, slots=True)
class ProblemKind:
    """The HTTP status, title and retry advice that belong to a problem code."""

    status: int
    title: str
    retryable: bool


KINDS: Final[dict[Code, ProblemKind]] = {
    Code.MALFORMED: ProblemKind(400, "The request is malformed", retryable=False),
    Code.TOKEN: ProblemKind(401, "The token is not accepted", retryable=False),
    Code.SIGN_IN_REQUIRED: ProblemKind(401, "The user must sign in again", retryable=False),
    Code.FORBIDDEN: ProblemKind(403, "The token does not allow this call", retryable=False),
    Code.PROOF_REJECTED: ProblemKind(403, "The signature does not verify", retryable=False),
    Code.NOT_FOUND: ProblemKind(404, "No such call", retryable=False),
    Code.NOT_REGISTERED: ProblemKind(404, "The account has no registration", retryable=False),
    Code.METHOD_NOT_ALLOWED: ProblemKind(405, "No such method on this path", retryable=False),
    Code.STALE: ProblemKind(409, "The record has changed", retryable=False),
    Code.SUPERSEDED: ProblemKind(409, "The attempt belongs to an earlier era", retryable=False),
    Code.CONFLICT: ProblemKind(409, "Another registration is in place", retryable=False),
    Code.TOO_LARGE: ProblemKind(413, "The body is too large", retryable=False),
    Code.EXHAUSTED: ProblemKind(423, "No guesses are left", retryable=False),
    Code.LOCKED: ProblemKind(423, "The registration is gone for good", retryable=False),
    Code.BUSY: ProblemKind(429, "Too many requests", retryable=True),
    Code.INTERNAL: ProblemKind(500, "The node failed", retryable=True),
    Code.NO_QUORUM: ProblemKind(503, "The node cannot reach a quorum", retryable=True),
    Code.HSM_UNAVAILABLE: ProblemKind(503, "Too few HSMs answer", retryable=True),
    Code.LEDGER_FULL: ProblemKind(503, "Too few ledgers have room", retryable=True),
    Code.DRAINING: ProblemKind(503, "The node takes no new requests", retryable=True),
    Code.ISSUER_UNAVAILABLE: ProblemKind(
        503, "The token issuer's key is not fetched yet", retryable=True
    ),
}

if set(KINDS) != set(Code):
    raise AssertionError("every problem code needs its kind")


class Problem(Exception):  # noqa: N818 - the name in RFC 9457
    """A request that ends without success.

    Args:
        code: decides status, title and `retryable`.
        cause: names the field or cause; no secret, no account name.
        next_step: what the caller can do, if the log or `doctor` needs that apart from the cause.
        charged: see the table above.
        guesses_remaining: how many guesses the account has left, if that is known.
        retry_after_s: replaces the default Retry-After of a retryable problem.
        allow: the methods of the path, for 405.
        bearer_error: the error code of a 401, if the request had a token (RFC 6750, section 3.1).
        claim: the part of a token that failed its check. The name never comes from the token.
        overloaded: the request was not admitted, because more calls arrive than the vault can
            serve.

    """

    def __init__(
        self,
        code: Code,
        cause: str,
        *,
        next_step: str = "",
        charged: Charged = Charged.NO,
        guesses_remaining: int | None = None,
        retry_after_s: int | None = None,
        allow: str | None = None,
        bearer_error: str | None = None,
        claim: str = "",
        overloaded: bool = False,
    ) -> None:
        self.cause, self.next_step = cause, next_step
        super().__init__(self.detail)
        self.code = code
        self.charged = charged
        self.guesses_remaining = guesses_remaining
        self.retry_after_s = retry_after_s
        self.allow = allow
        self.bearer_error = bearer_error
        self.claim = claim
        self.overloaded = overloaded

    @property
    def detail(self) -> str:
        """The cause with the next step."""
        return f"{self.cause}; {self.next_step}" if self.next_step else self.cause

    @property
    def status(self) -> int:
        """The HTTP status."""
        return KINDS[self.code].status

    def headers(self) -> dict[str, str]:
        """The HTTP headers of the problem."""
        headers: dict[str, str] = {}
        if KINDS[self.code].retryable and self.code is not Code.INTERNAL:
            wait_s = RETRY_AFTER_S if self.retry_after_s is None else self.retry_after_s
            headers["Retry-After"] = str(wait_s)
        if self.code is Code.TOKEN:
            error = f', error="{self.bearer_error}"' if self.bearer_error else ""
            headers["WWW-Authenticate"] = f'Bearer realm="quorumvault"{error}'
        if self.code is Code.SIGN_IN_REQUIRED:
            headers["WWW-Authenticate"] = STEP_UP_CHALLENGE
        if self.allow is not None:
            headers["Allow"] = self.allow
        return headers

    def body(self) -> bytes:
        """The JSON document."""
        kind = KINDS[self.code]
        document: dict[str, str | int | bool] = {
            "type": PROBLEM_TYPE_PREFIX + self.code,
            "title": kind.title,
            "status": kind.status,
            "code": str(self.code),
            "detail": self.detail,
            "retryable": kind.retryable,
            "charged": str(self.charged),
        }
        if self.guesses_remaining is not None:
            document["guesses_remaining"] = self.guesses_remaining
        if self.claim:
            document["check"] = self.claim
        if self.overloaded:
            document["overloaded"] = True
        return msgspec.json.encode(document)


def malformed(field: str, cause: str) -> Problem:
    """A 400 that names the field."""
    return Problem(Code.MALFORMED, f"{field}: {cause}")
