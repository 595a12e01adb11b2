# ruff: noqa: N818 - each is named after what happened
"""The errors of the SDK: one class for each thing that a caller can do about them.

`charged` tells whether the call counted a guess (I12). No message has a password, a key, a token or
an account name in it (I11).
"""

from __future__ import annotations

from typing import Literal

Charged = Literal["yes", "no", "unknown"]


def combined(one: Charged, other: Charged) -> Charged:
    """Combine the `charged` values of two requests for one attempt.

    The result is "yes" if either is "yes", else "unknown" if either is "unknown", else "no".
    """
    return max(one, other, key=("no", "unknown", "yes").index)


class PicklableError(Exception):
    """An exception that can be pickled and copied, whatever arguments its constructor has."""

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
        request_id: the call's id, with which its requests' ids in the nodes' logs begin, or None.
        node: the node that refused, or else the last node to answer; None if no node answered.
        earlier_guess: no guess remains, but this device has an unfinished one. Its password still
            returns the key during the grace period, if it was the right one.

    """

    request_id: str | None = None
    node: int | None = None
    earlier_guess: bool = False

    def __init__(self, message: str, *, charged: Charged = "no") -> None:
        super().__init__(message)
        self.charged: Charged = charged


class WrongPassword(VaultError):
    """The password is wrong, or probably wrong if the error is not `verified`.

    Attributes:
        remaining: guesses left before the key is destroyed.
        verified: whether a second data center says that it has used four or five shares that
            agreed. Without that, a faulty node looks the same as a wrong password.
        counted: the guesses that this call cost, which is 2 if both Unicode forms were tried.

    """

    def __init__(self, remaining: int, *, verified: bool, counted: int = 1) -> None:
        guesses = "1 guess remains" if remaining == 1 else f"{remaining} guesses remain"
        forms = " in both of its Unicode forms, so two guesses were counted" if counted > 1 else ""
        wrong = "wrong password" if verified else "probably a wrong password"
        super().__init__(
            f"{wrong}{forms}; {guesses} before the key is destroyed for ever", charged="yes"
        )
        self.remaining = remaining
        self.verified = verified
        self.counted = counted


Weakness = Literal["too-short", "repeated", "common"]


class WeakPassword(VaultError, ValueError):
    """The new password is too easy to guess. Nothing was sent, so ask the user for another one.

    Attributes:
        reason: "too-short" for fewer than four characters, "repeated" for one repeated character,
            or "common".

    """

    def __init__(self, message: str, *, reason: Weakness = "common") -> None:
        super().__init__(message)
        self.reason: Weakness = reason


class Exhausted(VaultError):
    """All guesses are used. The key is destroyed unless a proof arrives in the grace period."""


class Locked(VaultError):
    """The key was destroyed after too many wrong guesses; register a new one."""


class NotRegistered(VaultError):
    """The vault keeps no key for this account."""


class Superseded(VaultError):
    """Another device has changed the account, or the vault has refused the proof."""


class Conflict(VaultError):
    """The record changed during the call. The call itself has changed nothing."""


class AlreadyRegistered(Conflict):
    """The account has a key, and the call was not allowed to replace it.

    Attributes:
        registration_id: the 32-byte id of that registration.

    """

    def __init__(self, registration_id: bytes, *, if_absent: bool = False) -> None:
        which = "" if if_absent else ", and this call might destroy it"
        super().__init__(
            f"the vault already keeps a key for this account{which}; nothing was changed. To keep"
            " that key, use recover or change_password. To destroy it, which makes its backups"
            " unreadable, register with replace=True"
        )
        self.registration_id = registration_id


class LastGuesses(VaultError):
    """The call made no guess, because at most three remain and a timeout could waste one.

    This happens only to a client that has no state file and a time limit under 10 s.
    """


class Unfinished(VaultError):
    """The state file holds an interrupted registration: resume or abandon it first.

    `remove_state` also raises this error for an interrupted guess.
    """


class Denied(VaultError):
    """The token is missing, expired, for another vault, or lacks the scope.

    Attributes:
        check: the check that a node names as failed, such as "exp" or "aud", or None.

    """

    check: str | None = None


class SignInRequired(Denied):
    """The user must sign in again. Refreshing the token is not enough.

    The refused request counted no guess. Repeat the call after the user has signed in.
    """


class Refused(VaultError):
    """The vault finds the call malformed, or uses a different cipher suite than this client."""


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
Obstacle = Literal["certificate", "certificate-dates", "proxy"]


class Unavailable(VaultError):
    """The vault could not answer in time; the call may be repeated.

    Attributes:
        reason: the main cause, such as "no-quorum".
        retry_after: seconds that the vault asked to wait, or None.
        obstacle: what keeps this device from most nodes, if waiting is unlikely to remove it. With
            "certificate", the network intercepts TLS or the app needs an update. With
            "certificate-dates", the device's clock is wrong or the certificates have expired. With
            "proxy", the proxy refuses or its URL is malformed. Otherwise it is None.

    """

    obstacle: Obstacle | None = None

    def __init__(
        self,
        message: str,
        *,
        reason: UnavailableReason,
        charged: Charged,
        retry_after: float | None = None,
        obstacle: Obstacle | None = None,
    ) -> None:
        super().__init__(message, charged=charged)
        self.reason: UnavailableReason = reason
        self.retry_after = retry_after
        self.obstacle = obstacle


class RollbackDetected(VaultError):
    """The vault shows an older state than this client has seen before."""


class Tampered(VaultError):
    """An answer contradicts what the client computed, pinned or got from another node.

    The node is faulty or malicious: do not rely on the answer.
    """


class OtherAccount(Tampered):
    """Two data centers show that the state belongs to another account than the token.

    No node is to blame. Check the token, and use a separate state for each account.
    """


class DeviceError(VaultError):
    """The device cannot run Argon2id, which takes 64 MiB. Free some memory, and repeat the call."""


StateReason = Literal["damaged", "too-new", "other-vault", "in-use", "full", "inaccessible"]


class StateFileError(VaultError):
    """The state file or store cannot be read, written or used.

    Attributes:
        reason: "damaged", "too-new", "other-vault", "in-use", "full" or "inaccessible".

    """

    reason: StateReason = "inaccessible"

    def __init__(
        self, message: str, *, charged: Charged = "no", reason: StateReason = "inaccessible"
    ) -> None:
        super().__init__(message, charged=charged)
        self.reason = reason
