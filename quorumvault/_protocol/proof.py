"""The proof of the right password: signs it, saves it, and exchanges it for the key.

Each signature lets a lying node empty the list of attempts once, at a time of its choice. So this
is the only place that signs, and `recovery.recover` comes here at most once (I6). The signature is
in the state file before it is sent, and later calls send the saved one (`saved_proof.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import UNSET
from msgspec.structs import replace

from quorumvault._protocol import record, sealing
from quorumvault._protocol.effect import Flow, Request, Stage
from quorumvault._protocol.failover import MAJORITY, ask_any
from quorumvault._protocol.state import Opened, key_digest
from quorumvault.errors import Conflict, Exhausted, Locked, NotRegistered, Superseded, Tampered
from quorumvault_engines._engines import ed25519_sign
from quorumvault_engines.api import Binary, ProofAnswer, ProofBody, Signature, encode
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import prove_message

if TYPE_CHECKING:
    from quorumvault._protocol.attempt import Attempted, Keys, RightGuess
    from quorumvault._protocol.nodes import Checked
    from quorumvault._protocol.session import Session
    from quorumvault._protocol.state import OpenAttempt


def prove(session: Session, right: RightGuess) -> Flow[bytes]:
    """Sign the proof, and return the key.

    Raises:
        Superseded, Locked, NotRegistered: the vault has refused the proof.

    """
    counted = replace(right.attempt, charged="yes")
    session.update(attempt=counted)
    proof = _sign(session, right)
    signed = replace(counted, opened=proof, used_at=session.date_s)
    session.pin(right.answer.value.record_id, session.name_of(right.answer.endpoint))
    yield from session.save(
        "The password is right, and its guess was counted. Call again when the state can be"
        " written: that finishes the same attempt",
        attempt=signed,
        earlier_attempts=(),  # this password is right, so the others are wrong
    )
    key = open_key(session, signed, (yield from send_or_explain(session, proof)), right.keys)
    if _confirms_registration(session, right.answer):
        session.update(unconfirmed=None)
    return key


def _sign(session: Session, right: RightGuess) -> Opened:
    """Sign for the era of the answer that the password has opened."""
    answer, who = right.answer.value, session.name_of(right.answer.endpoint)
    if right.keys.server_key != session.opaque_public_key:
        raise Tampered(
            f"{who} has another OPAQUE public key than the one in this record", charged="yes"
        )
    try:
        seed = sealing.open_proof_seed(
            right.keys.export_key, answer.registration_id, answer.proof_box
        )
    except ValueError as error:
        raise Tampered(f"{who} gave a proof box that does not open", charged="yes") from error
    message = prove_message(
        session.cluster_id, answer.registration_id, answer.era, answer.attempt_id
    )
    proof = ProofBody(right.attempt.ke1, answer.era, Signature(ed25519_sign(seed, message)))
    earlier = right.attempt.opened.endpoints if right.attempt.opened else ()
    latest = right.answer.endpoint
    return Opened(
        registration_id=answer.registration_id,
        attempt_id=answer.attempt_id,
        era=answer.era,
        ke2=answer.ke2,
        proof_body=Binary(encode(proof)),
        endpoints=(*(each for each in earlier if each != latest), latest),
    )


def request(proof: Opened) -> Request:
    """The request that exchanges a proof for the wrapped key."""
    path = f"/v1/attempts/{b64u_encode(proof.attempt_id)}/proof"
    return Request("POST", path, bytes(proof.proof_body), stage=Stage.FINISHES)


def send_or_explain(session: Session, proof: Opened) -> Flow[Checked[ProofAnswer]]:
    """Send the call's only proof. Nodes refuse it as superseded even if the key is gone."""
    try:
        return (yield from send(session, proof))
    except Superseded as error:
        records = yield from record.read_at_two(session)
        states = {each.state.value for each in records}
        if states not in ({"locked"}, {"none"}):
            raise
        if session.is_confirmed_by(len(records)):
            session.forget_attempts()
        if states == {"locked"}:
            raise Locked("the key is gone for ever. Next: register a new one") from error
        raise NotRegistered("the account has no key any more. Next: register first") from error


def send(session: Session, proof: Opened) -> Flow[Checked[ProofAnswer]]:
    """Send a proof until a node returns the wrapped key. Two lying nodes cannot prevent that."""

    def check(answer: ProofAnswer, who: str) -> None:
        if answer.registration_id != proof.registration_id:
            raise Tampered(f"{who} released another registration's key")

    try:
        answer = yield from ask_any(session, request(proof), confirmed_by=MAJORITY)
    except (Conflict, Exhausted, Locked, NotRegistered, Tampered) as error:
        # A bad signature means that a node has answered with another account's registration.
        raise Superseded(
            "the vault has refused the proof. Next: type the password again", charged=error.charged
        ) from error
    return session.check(answer, ProofAnswer, check)


def open_key(
    session: Session, signed: OpenAttempt, released: Checked[ProofAnswer], keys: Keys
) -> bytes:
    """Decrypt the key. The proof stays in the state until the app has the result of the call."""
    registration_id = released.value.registration_id
    try:
        key = sealing.open_backup_key(keys.export_key, registration_id, released.value.wrapped_key)
    except ValueError as error:
        raise Tampered(
            f"{session.name_of(released.endpoint)} released a wrapped key that does not open",
            charged="yes",
        ) from error
    session.registration_id = registration_id
    session.forget_attempts()
    is_own = registration_id == session.state.registered
    session.update(
        attempt=signed,
        recovered=key_digest(registration_id, key),
        recovered_from=UNSET if is_own else registration_id,
    )
    return key


def _confirms_registration(session: Session, answer: Attempted) -> bool:
    """Whether the login has worked in a data center that did not start the registration."""
    unconfirmed, pinned = session.state.unconfirmed, session.nodes[answer.endpoint].endpoint
    is_certain = answer.certified or (pinned.node, pinned.seat) == (answer.node, answer.seat)
    return unconfirmed is not None and is_certain and answer.seat not in {None, *unconfirmed.seats}
