"""Handles registrations: start (evaluate only), put (store as pending), activate (replace the old).

A start evaluates only the element in its registration id. Each share comes with a proof that it was
made with one fixed key, so that no data center alone chooses the OPRF key. The answer also has
this seat's own share, signed, so that the client can check the evaluation itself. Besides a proof,
only an activation resets the guesses (I6), and the log decides it. Nothing is charged.

An account that never had a key has none to lose, so its put may include the activation. One node
then proposes both commands, and two others confirm the result from their own copies.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import UNSET

from cluster.api import Applied
from cluster.state_machine.commands import (
    Activate,
    ActivateOutcome,
    OutcomeStatus,
    Register,
    RegisterOutcome,
)
from cluster.state_machine.signatures import verified
from cluster.types import EPOCH_SPAN
from hsm.errors import HsmError
from hsm.sealing import SealedContents
from node.api import records, sign_in
from node.api.first_era import EraCheck
from node.api.replica import require_applied, require_known
from node.evaluation.combine import ShareCollection, TooFewError, too_few
from node.evaluation.messages import RegistrationAsk, RegistrationShare, Share
from node.problems import Charged, Code, Problem, malformed
from quorumvault_engines import identifiers
from quorumvault_engines._engines import (
    ed25519_sign,
    opaque_registration_response,
    signed_share_message,
    threshold_verify,
)
from quorumvault_engines.api import (
    ActivationAnswer,
    Bytes32,
    Element,
    RegistrationAnswer,
    RegistrationStartAnswer,
    Response,
    ShareProof,
    Signature,
    SignedShare,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.api import ShareServer
    from node.api.context import CallContext
    from node.api.tokens import Caller
    from quorumvault_engines.api import ActivationBody, RegistrationBody, RegistrationStartBody

CONFIRM_S: Final = 1.0
"""How long a confirming node waits for another node to commit the registration, before it proposes
the commands itself. After 1.5 s, the client would ask a further node."""


async def start(
    context: CallContext, caller: Caller, body: RegistrationStartBody
) -> RegistrationStartAnswer:
    """Answer `POST /v1/registrations`."""
    sign_in.require_recent(context, caller)
    record_id = caller.record_id
    era, shares = await _shares_in_current_era(context, record_id, body)
    registration_id = identifiers.registration_id(record_id, era, body.request, body.proof_key)
    settled = context.combine(
        shares, thorough=True, record_id=record_id, registration_id=registration_id, era=era
    )
    if context.seat not in settled.seats:
        raise Problem(
            Code.HSM_UNAVAILABLE,
            "this node's own share is missing or does not fit the others; ask another node",
        )
    response = opaque_registration_response(settled.evaluation, context.ake.public)
    return RegistrationStartAnswer(
        record_id=Bytes32(record_id),
        registration_id=Bytes32(registration_id),
        era=era,
        response=Response(response),
        verified=settled.verified,
        share=_signed(context, shares[context.seat]),
        can_activate=True,
    )


def _signed(context: CallContext, own: RegistrationShare) -> SignedShare:
    """Sign a share. It must come from this node's own HSM, and never from a peer."""
    cluster_id = context.cluster.cluster_id.bytes
    message = signed_share_message(cluster_id, own.registration_id, context.seat, own.element)
    signature = Signature(ed25519_sign(context.signing_seed, message))
    return SignedShare(Element(own.element), Element(own.point), ShareProof(own.proof), signature)


async def _shares_in_current_era(
    context: CallContext, record_id: bytes, body: RegistrationStartBody
) -> tuple[int, dict[int, RegistrationShare]]:
    """Return the record's current era, and the shares for a registration in that era.

    The shares are requested at once, for the era that this node has applied. If the check of that
    era finds a newer one, they are requested again.
    """
    servers = context.share_servers(record_id)
    check = EraCheck(context, record_id, servers)
    era = check.applied
    collection = _ask_shares(context, record_id, era, body, servers, check)

    def ask_in(new_era: int) -> None:
        nonlocal era, collection
        if new_era != era:
            collection.close()
            era, servers = new_era, context.share_servers(record_id)
            collection = _ask_shares(context, record_id, era, body, servers, check)

    try:
        ask_in(await check.current(ask_in))
        shares = (await collection.shares()).items()
        return era, {seat: each for seat, each in shares if isinstance(each, RegistrationShare)}
    except TooFewError as error:
        raise too_few(error, charged=Charged.NO) from None
    finally:
        collection.close()


def _ask_shares(
    context: CallContext,
    record_id: bytes,
    era: int,
    body: RegistrationStartBody,
    servers: Sequence[ShareServer],
    check: EraCheck,
) -> ShareCollection:
    """Begin to collect the verified shares of all reachable nodes."""
    cluster = context.cluster
    registration_id = identifiers.registration_id(record_id, era, body.request, body.proof_key)

    def counts(seat: int, share: Share) -> bool:
        if not isinstance(share, RegistrationShare) or share.registration_id != registration_id:
            return False
        proven = threshold_verify(
            cluster.cluster_id.bytes,
            registration_id,
            seat,
            body.request,
            share.element,
            share.point,
            share.proof,
        )
        if not proven:
            context.report_wrong_shares((seat,), "registration")
        return proven

    collection = ShareCollection(
        context.exchange,
        servers,
        context.node_id,
        lambda number: RegistrationAsk(
            number, record_id, era, body.request, body.proof_key, registration_id
        ),
        threshold=cluster.threshold,
        thorough=True,
        hedge=context.hedge,
        metrics=context.metrics,
        on_answer=check.take,
    )
    collection.begin()
    collection.expect(None, counts)
    return collection


async def put(
    context: CallContext, caller: Caller, registration_id: bytes, body: RegistrationBody
) -> RegistrationAnswer:
    """Answer `PUT /v1/registrations/{registration_id}`."""
    sign_in.require_recent(context, caller)
    record_id = caller.record_id
    computed = identifiers.registration_id(record_id, body.era, body.request, body.proof_key)
    if computed != registration_id:
        raise malformed(
            "registration_id", "is not the id of this request, proof_key and era for this account"
        )
    context.require_hsm()
    activation = _included_activation(context, record_id, registration_id, body)
    if body.confirm and (answer := await _confirm(context, record_id, registration_id, body.era)):
        return answer
    contents = SealedContents(body.record, body.proof_box, body.wrapped_key)
    try:
        sealed = await context.device.seal(record_id, registration_id, contents)
    except HsmError:
        raise context.hsm_unavailable() from None
    register = Register(record_id, body.era, body.request, body.proof_key, sealed)
    if activation is not None and _may_activate(context, register, registration_id):
        return await _store_and_activate(context, caller, register, activation)
    return await _stored(context, record_id, await context.replica.applied(register))


def _included_activation(
    context: CallContext, record_id: bytes, registration_id: bytes, body: RegistrationBody
) -> Activate | None:
    """The activation that came with a put. It is checked now, so that a refusal stores nothing."""
    if body.signature is UNSET:
        if body.confirm:
            raise malformed("confirm", "needs a signature; leave it out")
        return None
    if body.era % EPOCH_SPAN:
        raise malformed(
            "signature",
            "is allowed only if the account never had a key; send the activation separately",
        )
    _check_signature(context, body.proof_key, registration_id, body.signature)
    return Activate(record_id, registration_id, body.signature)


async def _confirm(
    context: CallContext, record_id: bytes, registration_id: bytes, era: int
) -> RegistrationAnswer | None:
    """Wait briefly for the registration to become active on this node, and answer if it does.

    This needs no Barrier (I7): the client sent the activation's signature together with this
    request, so a state in which the registration is active is newer than the request. Any other
    state may be outdated, so the result is then None instead of a refusal.
    """
    replica = context.replica
    await replica.wait_for_end_of_era(record_id, era, CONFIRM_S)
    record, index = replica.view(record_id)
    if record.active is None or record.active.registration_id != registration_id:
        return None
    # A node that is cut off, or would give no share from its state, does not vouch for it (I9).
    is_server = any(each.node_id == context.node_id for each in replica.share_servers(record_id))
    if not is_server or replica.nodes_heard() < context.cluster.threshold:
        return None
    return RegistrationAnswer(
        state="active",
        registration_id=Bytes32(registration_id),
        receipt=replica.receipt(replica.shard(record_id), index, record.version),
        content=await records.content_of(context, record_id, record.active),
    )


def _may_activate(context: CallContext, register: Register, registration_id: bytes) -> bool:
    """Whether the activation that came with a PUT may be proposed.

    It may not if the account has an active key, or if another node has stored other data under this
    registration id.
    """
    record, _ = context.replica.view(register.record_id)
    pending = record.pending
    return record.active is None and (
        pending is None
        or pending.registration_id != registration_id
        or pending.sealed == register.sealed
    )


async def _store_and_activate(
    context: CallContext, caller: Caller, register: Register, activation: Activate
) -> RegistrationAnswer:
    """Propose both commands. The request is refused only if neither has had or can have effect."""
    replica, record_id = context.replica, register.record_id
    commands = register, replica.attributed(caller, activation)
    stored, activated = await replica.propose_together(commands)
    match activated:
        case Applied(
            outcome=ActivateOutcome(status=OutcomeStatus.DONE | OutcomeStatus.SAME, version=version)
        ):
            return RegistrationAnswer(
                state="active",
                registration_id=Bytes32(activation.registration_id),
                receipt=replica.receipt(activated.shard, activated.index, version),
                content=await records.stored_content(
                    context, record_id, activation.registration_id
                ),
            )
        case _:
            require_known(activation, activated)
            return await _stored(context, record_id, require_applied(register, stored))


async def _stored(context: CallContext, record_id: bytes, applied: Applied) -> RegistrationAnswer:
    """Turn the outcome of a Register command into the client's answer, or raise Problem."""
    outcome = applied.outcome
    if not isinstance(outcome, RegisterOutcome):
        raise TypeError(f"Register was answered by {type(outcome).__name__}")
    match outcome.status:
        case OutcomeStatus.DONE | OutcomeStatus.SAME:
            return RegistrationAnswer(
                state="active" if outcome.state == "active" else "pending",
                registration_id=Bytes32(outcome.registration_id),
                receipt=context.replica.receipt(applied.shard, applied.index, outcome.version),
                content=await records.stored_content(context, record_id, outcome.registration_id),
            )
        case OutcomeStatus.STALE:
            raise _stale()
        case OutcomeStatus.CONFLICT:
            raise Problem(
                Code.CONFLICT,
                "this registration exists with another record, proof_box or wrapped_key; "
                "start a new registration",
            )
        case OutcomeStatus.REJECTED:
            raise malformed("proof_key", "is weak; make a fresh Ed25519 key pair")
        case _:
            raise TypeError(f"a Register ended as {outcome.status}")


async def activate(
    context: CallContext, caller: Caller, registration_id: bytes, body: ActivationBody
) -> ActivationAnswer:
    """Answer `POST /v1/registrations/{registration_id}/activation`."""
    record, _ = context.replica.view(caller.record_id)
    pending = record.pending
    if pending is not None and pending.registration_id == registration_id:
        # The id includes the proof key, so the signature can be checked against an old state.
        _check_signature(context, pending.proof_key, registration_id, body.signature)
    command = Activate(caller.record_id, registration_id, body.signature)
    applied = await context.replica.applied(context.replica.attributed(caller, command))
    outcome = applied.outcome
    if not isinstance(outcome, ActivateOutcome):
        raise TypeError(f"Activate was answered by {type(outcome).__name__}")
    match outcome.status:
        case OutcomeStatus.DONE | OutcomeStatus.SAME:
            return ActivationAnswer(
                state="active",
                registration_id=Bytes32(registration_id),
                receipt=context.replica.receipt(applied.shard, applied.index, outcome.version),
                content=await records.stored_content(context, caller.record_id, registration_id),
            )
        case OutcomeStatus.CONFLICT:
            raise Problem(
                Code.CONFLICT,
                "this registration is not the pending one; read the record and register again",
            )
        case OutcomeStatus.REJECTED:
            raise _rejected()
        case _:
            raise TypeError(f"an Activate ended as {outcome.status}")


def _check_signature(
    context: CallContext, proof_key: bytes, registration_id: bytes, signature: bytes
) -> None:
    message = identifiers.activation_message(context.cluster.cluster_id, registration_id)
    if not verified(proof_key, message, signature):
        raise _rejected()


def _stale() -> Problem:
    return Problem(Code.STALE, "era: the record has changed; start the registration again")


def _rejected() -> Problem:
    return Problem(
        Code.PROOF_REJECTED,
        "signature: does not verify under the proof_key of this registration",
    )
