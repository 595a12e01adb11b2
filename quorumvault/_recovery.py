"""Recovers the backup key: decides which attempts one typed password may cost.

One typed password is one attempt, however often it is sent, and whichever call finishes it (I5).
There are two exceptions. After an attempt has opened, the password is known to be right, and
another attempt follows if a second device was faster with its proof. And a wrong password is tried
once in its other Unicode form.

The right password must also get the key (I13). So no attempt is sent before the device is known to
be able to finish it, and a saved attempt outlasts calls with other passwords.
"""

from __future__ import annotations

import random
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault import _attempt, _device, _open_attempts, _record
from quorumvault._era_check import OvertakenError
from quorumvault._failover import GET_RECORD, ask_seats, discover, sleep
from quorumvault.errors import (
    Conflict,
    DeviceError,
    Exhausted,
    LastGuesses,
    Locked,
    NotRegistered,
    SignInRequired,
    Superseded,
    Unavailable,
    VaultError,
    WrongPassword,
    combined,
    extend,
)
from quorumvault_engines.api import RecordAnswer

if TYPE_CHECKING:
    from quorumvault._effects import Flow
    from quorumvault._session import Session
    from quorumvault._state import OpenAttempt, Opened

LAST_GUESSES: Final = 3
"""With fewer left, the other Unicode form is not tried; with no more, a hasty call is refused."""
HASTY_S: Final = 10.0
"""A call with a shorter time limit may well end before its proof on a slow link."""
MAX_RETRIES: Final = 12
"""Each time another device wins, so this many others can recover at the same time."""
MAX_BACKOFF_S: Final = 3.0
GRACE_WAITS_S: Final = (0.25, 0.5, 1.0, 1.0, 1.0, 2.0, 2.0)
"""All guesses may be taken by devices that are about to prove the password."""

USED_UP_S: Final = 120.0

_OTHER_FORM_NOT_TRIED: Final = (
    "Its other Unicode form, which an earlier client may have registered, was not tried: see"
    " docs/apps/passwords.md"
)
_OTHER_FORM_WAITS: Final = (
    "One Unicode form of the password was wrong and counted; that call tries only the other form"
)
_EARLIER_MAY_BE_RIGHT: Final = (
    "An earlier guess of this device is unfinished. If its password was the right one, type that"
    " again before the grace period ends"
)
_REFUSED_FOR_GOOD: Final = (Exhausted, Locked, NotRegistered, Superseded, Conflict)

_used_up: Final[deque[tuple[bytes | None, float]]] = deque(maxlen=64)
"""Registrations whose last guess was a wrong one of this process, and until when not to wait."""


@dataclass(frozen=True, slots=True)
class Guess:
    """A typed password in the forms of `_password`; `hasty` if its call has little time."""

    password: bytes = field(repr=False)
    other_form: bytes | None = field(default=None, repr=False)
    hasty: bool = False
    other_is_nfd_guess: bool = False


def recover(session: Session, guess: Guess) -> Flow[bytes]:
    """The backup key; raises the errors of errors.py."""
    if guess.other_is_nfd_guess and not session.nfd_guess:
        guess = Guess(guess.password, None, guess.hasty)
    device = yield from _device.start_check(session)
    yield from discover(session, 1)
    try:
        return (yield from _log_in(session, guess, device))
    except VaultError as error:
        _explain(session, error)
        raise


def _log_in(session: Session, guess: Guess, device: object) -> Flow[bytes]:
    record = None
    if session.durable:
        yield from _record.check_state(session)
    else:
        record = yield from _record.status(session)  # also shows that the token is valid
        _take_open_attempts(session, guess, record.registration_id)
    form, other, attempts = guess.password, guess.other_form, session.state.attempts
    if other is not None and any(_attempt.was_made_with(each, other) for each in attempts):
        form = other  # an earlier call has found the first form wrong
    for each in attempts:
        if each.opened is not None:
            key, record = (yield from _send_saved_proof(session, each, each.opened, form)), None
            if key is not None:
                return key
    if (saved := _attempt.saved_for(session, form)) is not None:
        session.charged = saved.charged
        if saved.disputed:  # the nearest node or its witness has lied, and would end every call
            session.begin_order_at(random.randrange(len(session.order)))  # noqa: S311 - no secret
    elif guess.hasty and not session.durable:
        _refuse_last_guesses(record or (yield from _record.status(session)))
    yield from _device.finish_check(device)
    yield from _attempt.begin(session, form)
    try:
        return (yield from _try_forms(session, guess, form))
    except Exception as error:  # the app's token function may raise any
        _keep_or_drop_attempts(session, error)
        raise


def _take_open_attempts(session: Session, guess: Guess, registration_id: bytes | None) -> None:
    """Put the attempts that this process keeps for the account into the state.

    Calls that ran at the same time may have left several attempts of one password. This call needs
    only one of them, and leaves the rest to other calls.
    """
    attempts = _open_attempts.take(session.registration_id) + _open_attempts.take(registration_id)
    session.registration_id = registration_id
    attempts.sort(key=lambda each: each.opened is not None)  # a signed one is the best to take
    forms = [form for form in (guess.password, guess.other_form) if form]
    same = [each for each in attempts if any(_attempt.was_made_with(each, one) for one in forms)]
    for each in attempts:
        if each in same[:-1]:
            _open_attempts.put(registration_id, each)
        else:
            session.state = session.state.turned_to(each)


def _refuse_last_guesses(record: _record.RecordStatus) -> None:
    if 0 < (record.guesses_remaining or 0) <= min(LAST_GUESSES, record.limit - 1):
        raise LastGuesses(
            f"only {record.guesses_remaining} of {record.limit} guesses remain, and a call that"
            " runs out of time without a state file can lose one; no guess was made. Use a"
            f" state file, or a time limit of at least {HASTY_S:.0f} s"
        )


def _send_saved_proof(
    session: Session, signed: OpenAttempt, proof: Opened, password: bytes
) -> Flow[bytes | None]:
    """Send a proof that an earlier call has signed, whatever password was typed now.

    That proof gives all guesses back, so it must reach the vault before the grace period ends.
    Returns the key if the password is the same. With another password, the attempt stays in the
    state: the vault may only have repeated its answer, and other devices may have guessed since.
    """
    is_same = _attempt.was_made_with(signed, password)
    session.charged = "yes" if is_same else "no"
    try:
        key = yield from _attempt.finish_signed(
            session, signed, proof, password if is_same else None
        )
    except _REFUSED_FOR_GOOD:
        is_over = _is_confirmed(session)
    else:
        if key is not None:
            return key
        is_over = is_same  # its KE2 no longer opens
    if is_over:
        session.state = session.state.without(signed)
    session.charged = "no"
    return None


def _is_confirmed(session: Session) -> bool:
    """Whether two data centers gave the last refusal. One node's word must not cost an attempt."""
    return session.refused_by >= min(2, len(session.endpoints))


def _keep_or_drop_attempts(session: Session, error: Exception) -> None:
    """After an error, keep in the state only the attempts that may still return the key."""
    attempt, is_over = session.state.attempt, False
    charged = combined(error.charged if isinstance(error, VaultError) else "no", session.charged)
    if isinstance(error, WrongPassword):
        # A faulty node may have spoiled the last guess, and a further data center could show that.
        is_over = error.verified or error.remaining > 0
        if error.remaining:  # a proof that was sent before this guess is no longer needed
            earlier = session.state.earlier_attempts
            session.update(earlier_attempts=tuple(each for each in earlier if not each.opened))
        else:
            _used_up.append((session.registration_id, session.now + USED_UP_S))
    elif isinstance(error, _REFUSED_FOR_GOOD):
        is_over = _is_confirmed(session)
    if is_over and isinstance(error, Locked | NotRegistered):
        session.forget_attempts()
    elif attempt is None or is_over or charged == "no":
        session.update(attempt=None)
    elif charged == "yes":
        session.update(attempt=replace(attempt, charged=charged))


def _explain(session: Session, error: VaultError) -> None:
    """Add to an error what the call has cost, or how the key may still be saved."""
    was_last = isinstance(error, WrongPassword) and not error.remaining
    if isinstance(error, Unavailable | DeviceError):
        extend(error, _cost(session))
    elif (was_last or isinstance(error, Exhausted)) and session.state.earlier_attempts:
        error.earlier_guess = True
        extend(error, _EARLIER_MAY_BE_RIGHT)


def _cost(session: Session) -> str:
    if session.charged == "no":
        return "No guess was counted"
    counted = "A guess was counted" if session.charged == "yes" else "A guess may have been counted"
    if session.durable:
        return f"{counted}; with the same password and state file it is not counted twice"
    return (
        f"{counted}; the next call of this process with the same password continues it. There is no"
        " state file, so in another process it costs another guess"
    )


def _try_forms(session: Session, guess: Guess, form: bytes) -> Flow[bytes]:
    if form == guess.password:
        try:
            return (yield from _prove_until_first(session, form))
        except WrongPassword as error:
            if guess.other_form is None:
                raise
            if error.remaining < LAST_GUESSES:
                extend(error, _OTHER_FORM_NOT_TRIED)
                raise
        form = guess.other_form
        session.update(attempt=None)
        yield from _attempt.begin(session, form)
    try:
        return (yield from _prove_until_first(session, form))
    except WrongPassword as error:
        raise WrongPassword(error.remaining, verified=error.verified, counted=2) from None
    except SignInRequired as error:
        extend(error, _OTHER_FORM_WAITS)
        raise


def _prove_until_first(session: Session, password: bytes) -> Flow[bytes]:
    """Try again each time that another device is faster with its proof."""
    for retry in range(MAX_RETRIES + 1):
        started, signed = session.now, None
        try:
            return (yield from _finish_within_grace(session, password))
        except OvertakenError:
            pass
        except Superseded:
            signed = session.state.attempt.opened if session.state.attempt else None
            if signed is None or session.refused_by < _attempt.OVERTAKEN_SEATS:
                raise
        longest_s = min(MAX_BACKOFF_S, (session.now - started) * 2 ** (retry + 1))
        if not (yield from sleep(session, random.uniform(0, longest_s))):  # noqa: S311 - no secret
            if signed is None:
                raise session.unavailable("was busy with other devices")
            break
        if signed is not None:
            if not (yield from _era_has_passed(session, signed)):
                break
            session.ask_last(session.order[0])  # it may have used the proof, and denied that
            session.update(attempt=None)
            yield from _attempt.begin(session, password)
    raise Superseded(
        "other devices proved the password first, or replaced the key, during this call."
        " Next: type the password again"
    )


def _era_has_passed(session: Session, signed: Opened) -> Flow[bool]:
    """Whether three data centers are past the era of the proof, with the same registration.

    Honest nodes also refuse a proof for a future era, which malicious ones could collect (I6).
    """
    order = list(session.order)
    records = yield from ask_seats(
        session, GET_RECORD, RecordAnswer, seats=_attempt.OVERTAKEN_SEATS
    )
    session.order = order
    return all(
        each.value.registration_id == signed.registration_id and each.value.era > signed.era
        for each in records
    )


def _finish_within_grace(session: Session, password: bytes) -> Flow[bytes]:
    waits_s = (
        []
        if session.now < dict(_used_up.copy()).get(session.registration_id, 0)
        else list(GRACE_WAITS_S)
    )
    while True:
        try:
            return (yield from _attempt.finish(session, password))
        except Exhausted:
            if not (waits_s and (yield from sleep(session, waits_s.pop(0)))):
                raise
