# ruff: noqa: N818 - each is named after what happened
"""The errors of the SDK: one class for each thing that a caller can do about them.

`charged` tells whether the call counted a guess (I12). No message has a password, a key, a token or
an account name in it (I11).
"""

from __future__ import annotations

from typing import Literal

Charged = Literal["yes", "no", "unknown"]


def combined(one: Charged, other: Charged) -> Charged:
    """Whether two requests of one attempt counted a guess: yes > unknown > no."""
    return max(one, other, key=("no", "unknown", "yes").index)


class PicklableError(Exception):
    """Survives pickling and copying, whatever arguments its constructor has."""

    def __reduce__(self) -> tuple[object, ...]:
        return _rebuild, (type(self), self.args), self.__dict__


def _rebuild(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)


def extend(error: Exception, sentence: str) -> None:
    """Add a sentence to the message of an error."""
    error.args = (f"{error}. {sentence}",)


class VaultError(PicklableError):
    """Base class of the SDK's errors.

    Attributes:
        charged: whether this call counted a guess: "yes", "no" or "unknown".
        request_id: the X-Request-Id of all requests of the call, as the logs of the nodes have it;
            None if no call was started.
        node: the node that refused, or else the last one that answered; None if none did.

    """

    request_id: str | None = None
    node: int | None = None

    def __init__(self, message: str, *, charged: Charged = "no") -> None:
        super().__init__(message)
        self.charged: Charged = charged


class WrongPassword(VaultError):
    """The password is wrong: it did not open the answers of two data centers.

    Attributes:
        remaining: guesses left before the key is destroyed.
        verified: whether the second answer came from four or five agreeing data centers. False
            with only three up: then a faulty node cannot be told from a wrong password.
        counted: guesses that this password cost: 2 if its other Unicode form was tried, too.

    """

    def __init__(self, remaining: int, *, verified: bool, counted: int = 1) -> None:
        guesses = "1 guess remains" if remaining == 1 else f"{remaining} guesses remain"
        forms = " in both of its Unicode forms, so two guesses were counted" if counted > 1 else ""
        super().__init__(
            f"wrong password{forms}; {guesses} before the key is destroyed for ever", charged="yes"
        )
        self.remaining = remaining
        self.verified = verified
        self.counted = counted


class Exhausted(VaultError):
    """All guesses are used; unless one proves right in the grace time, the key is destroyed."""


class Locked(VaultError):
    """The key was destroyed after too many wrong guesses; register a new one."""


class NotRegistered(VaultError):
    """The vault keeps no key for this account."""


class Superseded(VaultError):
    """Another device proved the password, or registered another key, during this call."""


class Conflict(VaultError):
    """The record changed during the call. The call itself has changed nothing."""


class AlreadyRegistered(Conflict):
    """The vault keeps a key that another device registered; with `if_absent`, any key.

    Attributes:
        registration_id: 32 bytes, of that key.

    """

    def __init__(self, registration_id: bytes, *, if_absent: bool = False) -> None:
        whose = "" if if_absent else ", which another device registered"
        super().__init__(
            f"the vault already keeps a key for this account{whose};"
            " nothing was changed. Recover that key with its password, or register with"
            " replace=True, which destroys it and makes its backups unreadable"
        )
        self.registration_id = registration_id


class LastGuesses(VaultError):
    """Few guesses remain, and this call could lose one: it has little time and no state file."""


class Unfinished(VaultError):
    """The state file holds an interrupted registration: resume or abandon it first."""


class Denied(VaultError):
    """The token is missing, expired, for another cluster, or lacks the scope."""


class SignInRequired(Denied):
    """The user must sign in again; a refreshed token of the same sign-in is refused too.

    The refused request counted no guess. Repeat the call with the new token.
    """


class Refused(VaultError):
    """The vault does not understand this client: a malformed call or another cipher suite."""


UnavailableReason = Literal[
    "unreachable",
    "timeout",
    "no-quorum",
    "hsm-unavailable",
    "ledger-full",
    "issuer-unavailable",
    "draining",
    "busy",
]


class Unavailable(VaultError):
    """The vault could not answer in time; the call may be repeated.

    Attributes:
        reason: the most informative of the causes.
        retry_after: seconds that the vault asked to wait, or None.

    """

    def __init__(
        self,
        message: str,
        *,
        reason: UnavailableReason,
        charged: Charged,
        retry_after: float | None = None,
    ) -> None:
        super().__init__(message, charged=charged)
        self.reason: UnavailableReason = reason
        self.retry_after = retry_after


class RollbackDetected(VaultError):
    """The vault shows an older state than this client has seen before."""


class Tampered(VaultError):
    """An answer contradicts what the client computed, pinned or got from another node.

    The node is faulty or malicious: do not rely on the answer.
    """


class StateFileError(VaultError):
    """The state file or store has failed, or is damaged, in use, of another vault or too new."""
