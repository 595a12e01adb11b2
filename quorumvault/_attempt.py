"""One attempt at the password: sends it, opens the answer, signs the proof and gets the key.

The attempt (its KE1 and the OPAQUE client state) is in the state file before it is first sent, so
that after any failure the same attempt is repeated, and no second one is charged (I5). If KE2 does
not open, another data center is asked with `verify`, because a faulty key share looks like a wrong
password. An attempt is signed for one era only, which a second data center confirms (`_era_check`),
and the signature is in the state file before it is sent.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import msgspec

from quorumvault import _sealing
from quorumvault._effects import Flow, Request, compute
from quorumvault._era_check import Attempted, EraCheck, OvertakenError, seat_is_certain
from quorumvault._failover import ask, ready
from quorumvault._sealing import random_key
from quorumvault._state import OpenAttempt, Opened, key_digest
from quorumvault.errors import (
    Superseded,
    Tampered,
    WrongPassword,
)
from quorumvault_engines._engines import (
    OpaqueOpenError,
    ed25519_sign,
    opaque_derive_key_pair,
    opaque_ke2,
    opaque_login_finish,
    opaque_login_start,
    opaque_registration_finish,
    opaque_registration_response,
    opaque_registration_start,
    threshold_share,
)
from quorumvault_engines.api import (
    AttemptAnswer,
    AttemptBody,
    Binary,
    Ke1,
    ProofAnswer,
    ProofBody,
    Signature,
    encode,
)
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import attempt_id, prove_message

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault._session import Session

OVERTAKEN_SEATS: Final = 3
"""Data centers that must refuse a proof before the client makes another by itself. Two malicious
ones could use each proof to reset their own guesses."""


@dataclass(frozen=True, slots=True)
class _Keys:
    """The keys that OPAQUE returns for the right password."""

    export_key: bytes = field(repr=False)
    server_key: bytes = field(repr=False)


def begin(session: Session, password: bytes) -> Flow[None]:
    """Make a new attempt, in place of the one in the state."""
    client_state, ke1 = opaque_login_start(password)
    attempt = OpenAttempt(Ke1(ke1), Binary(client_state), charged="unknown")
    yield from session.save("This guess was not sent", attempt=attempt)


def was_made_with(attempt: OpenAttempt, password: bytes) -> bool:
    """Whether the attempt was begun with this password, tested without the vault.

    This function simulates a vault that has random keys and a single seat, and registers `password`
    there. The answer of that vault to the attempt's KE1 opens only if KE1 was made with the same
    password. All this stays in memory, so Argon2 is not needed.
    """
    private, public = opaque_derive_key_pair(random_key())
    oprf_key = [(b"\x01", random_key() + random_key())]

    def evaluated(element: bytes) -> bytes:
        return threshold_share(1, 1, 1, oprf_key, element)

    state, request = opaque_registration_start(password)
    response = opaque_registration_response(evaluated(request), public)
    record, _, _ = opaque_registration_finish(state, password, response, hazmat_identity_ksf=True)
    ke1 = bytes(attempt.ke1)
    ke2 = opaque_ke2(ke1, record, evaluated(ke1[:32]), private, public)
    try:
        opaque_login_finish(attempt.client_state, password, ke2, hazmat_identity_ksf=True)
    except OpaqueOpenError:
        return False
    return True


def finish(session: Session, password: bytes) -> Flow[bytes]:
    """Go on with the attempt in the state, which was made with this password; returns the key."""
    attempt = session.state.attempt
    if attempt is None:
        raise RuntimeError("no attempt to finish")  # the caller has begun one
    if attempt.opened is not None:
        keys = yield from compute(_opener(session, attempt, attempt.opened.ke2, password))
        if keys is None:
            raise Superseded("the saved attempt no longer opens")
        return (yield from _release(session, attempt.opened, keys))
    era_check = EraCheck(session)
    try:
        attempted, keys = yield from _guess(session, attempt, password, era_check)
    except Superseded as error:
        raise OvertakenError from error
    witness = yield from era_check.confirm(attempted)
    opened = _sign(session, attempt, attempted, keys)
    session.pin(attempted.value.record_id, session.name_of(attempted.endpoint))
    yield from session.save(
        "The password is right, and its guess was counted. Free some space and call again: that"
        " finishes the same attempt",
        attempt=msgspec.structs.replace(
            attempt, charged="yes", opened=opened, disputed=msgspec.UNSET
        ),
    )
    key = yield from _release(session, opened, keys)
    unconfirmed = session.state.unconfirmed
    if (
        unconfirmed is not None
        and attempted.seat not in {None, *unconfirmed.seats}
        and seat_is_certain(session, attempted, witness)
    ):  # the login worked through a further data center, which confirms the registration
        session.update(unconfirmed=None)
    return key


def _guess(
    session: Session, attempt: OpenAttempt, password: bytes, era_check: EraCheck
) -> Flow[tuple[Attempted, _Keys]]:
    """Send the attempt; if the answer does not open, have another data center verify it."""

    def check(answer: AttemptAnswer, who: str) -> None:
        session.check_record(answer.record_id, who)
        if answer.attempt_id != attempt_id(answer.record_id, attempt.ke1):
            raise Tampered(
                f"{who} gave an attempt id that does not match the request", charged="unknown"
            )

    unconfirmed = session.state.unconfirmed
    prefer: set[int] = set()
    if unconfirmed is not None:  # prefer data centers that can confirm the registration
        prefer = set(session.order) - _endpoints_in(session, unconfirmed.seats)
    avoid: set[int] = set()
    answers: list[Attempted] = []
    for nearest in ready(session)[:1]:
        yield from era_check.ask_ahead(nearest)
    for verify in (unconfirmed is not None, True):
        body = AttemptBody(attempt.ke1, verify=verify)
        attempted = yield from ask(
            session,
            Request("POST", "/v1/attempts", encode(body), charges=True),
            AttemptAnswer,
            check,
            avoid=avoid,
            prefer=prefer,
        )
        if session.durable or session.registration_id is None:
            session.registration_id = attempted.value.registration_id
        yield from era_check.ask_ahead(attempted.endpoint)  # after a failover, or with `verify`
        keys = yield from compute(_opener(session, attempt, attempted.value.ke2, password))
        if keys is not None:
            return attempted, keys
        answers.append(attempted)
        avoid = {attempted.endpoint} | _endpoints_in(session, (attempted.seat,))
    first, second = answers
    verified = second.value.verified and first.is_independent_of(second)
    raise WrongPassword(second.value.guesses_remaining, verified=verified)


def _endpoints_in(session: Session, seats: tuple[int | None, ...]) -> set[int]:
    """The endpoints known to be in these data centers."""
    return {
        i
        for i, each in enumerate(session.endpoints)
        if each.seat is not None and each.seat in seats
    }


def _opener(
    session: Session, attempt: OpenAttempt, ke2: bytes, password: bytes
) -> Callable[[], _Keys | None]:
    """A function that opens KE2; its result is None if the password is wrong or a node faulty."""

    def run() -> _Keys | None:
        ksf = session.hazmat_identity_ksf
        try:
            return _Keys(
                *opaque_login_finish(attempt.client_state, password, ke2, hazmat_identity_ksf=ksf)
            )
        except (OpaqueOpenError, ValueError):  # ValueError: not even a group element
            return None

    return run


def _sign(session: Session, attempt: OpenAttempt, attempted: Attempted, keys: _Keys) -> Opened:
    """Sign the proof for the era of the answer that the password has opened."""
    answer, who = attempted.value, session.name_of(attempted.endpoint)
    if keys.server_key != session.opaque_public_key:
        raise Tampered(
            f"{who} has another OPAQUE public key than the one in this record",
            charged="yes",
        )
    try:
        seed = _sealing.open_proof_seed(keys.export_key, answer.registration_id, answer.proof_box)
    except ValueError as error:
        raise Tampered(f"{who} gave a proof box that does not open", charged="yes") from error
    message = prove_message(
        session.cluster_id, answer.registration_id, answer.era, answer.attempt_id
    )
    proof = ProofBody(attempt.ke1, answer.era, Signature(ed25519_sign(seed, message)))
    return Opened(
        registration_id=answer.registration_id,
        attempt_id=answer.attempt_id,
        era=answer.era,
        ke2=answer.ke2,
        proof_body=Binary(encode(proof)),
    )


def _release(session: Session, opened: Opened, keys: _Keys) -> Flow[bytes]:
    """Send the saved proof until the vault returns the wrapped key, and decrypt that."""
    session.charged = "yes"

    def check(answer: ProofAnswer, who: str) -> None:
        if answer.registration_id != opened.registration_id:
            raise Tampered(f"{who} released another registration's key", charged="yes")

    path = f"/v1/attempts/{b64u_encode(opened.attempt_id)}/proof"
    request = Request("POST", path, bytes(opened.proof_body))
    released = yield from ask(session, request, ProofAnswer, check, confirmed_by=OVERTAKEN_SEATS)
    try:
        key = _sealing.open_backup_key(
            keys.export_key, opened.registration_id, released.value.wrapped_key
        )
    except ValueError as error:
        raise Tampered(
            f"{session.name_of(released.endpoint)} released a wrapped key that does not open",
            charged="yes",
        ) from error
    session.registration_id = opened.registration_id
    own = opened.registration_id == session.state.registered
    session.update(
        attempt=None, recovered=msgspec.UNSET if own else key_digest(opened.registration_id, key)
    )
    return key
