"""Handles `POST /v1/attempts/{attempt_id}/proof`: verify the signature, release the wrapped key.

An invalid request is refused before the HSM or a peer is asked. The attempt is looked up in this
node's own state, and again after a Barrier if it is not there, because the node may lag behind. The
key is unsealed from the grant of the Prove command only (I6, I7). Nothing is charged.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.state_machine.commands import OutcomeStatus, Prove, ProveOutcome
from cluster.state_machine.signatures import verified
from hsm.errors import HsmError, SealBroken
from node.problems import Code, Problem, malformed
from quorumvault_engines import identifiers
from quorumvault_engines.api import Bytes32, ProofAnswer, WrappedKey

if TYPE_CHECKING:
    from cluster.state_machine.record import Record, Registration
    from node.api.context import CallContext
    from node.api.tokens import Caller
    from quorumvault_engines.api import ProofBody


async def prove(
    context: CallContext, caller: Caller, attempt_id: bytes, body: ProofBody
) -> ProofAnswer:
    """Answer `POST /v1/attempts/{attempt_id}/proof`.

    Raises:
        Problem: 400 for an id that is not of this KE1, 403 for a signature that does not verify,
            409 for an attempt that is not open in this era, 503.

    """
    record_id = caller.record_id
    if identifiers.attempt_id(record_id, body.ke1) != attempt_id:
        raise malformed("attempt_id", "is not the id of this ke1 for this account")
    record, _ = context.replica.view(record_id)
    active = provable(record, attempt_id, body.era)
    if active is None:
        record, _ = await context.replica.linearizable(record_id)
        active = provable(record, attempt_id, body.era)
    if active is None:
        raise _superseded()
    if not is_signed(context, active, attempt_id, body):
        raise _rejected()
    context.require_hsm()
    command = Prove(record_id, active.registration_id, body.era, attempt_id, body.signature)
    return await release(context, caller, command)


async def release(context: CallContext, caller: Caller, command: Prove) -> ProofAnswer:
    """Propose a proof and, if it is accepted, release the wrapped key.

    Raises:
        Problem: as `prove`.

    """
    applied = await context.replica.applied(context.replica.attributed(caller, command))
    outcome = applied.outcome
    if not isinstance(outcome, ProveOutcome):
        raise TypeError(f"Prove was answered by {type(outcome).__name__}")
    if outcome.status is OutcomeStatus.REJECTED:
        raise _rejected()
    if outcome.grant is None:
        raise _superseded()
    try:
        contents = await context.device.unseal(
            command.record_id, outcome.grant.registration_id, outcome.grant.sealed
        )
    except SealBroken:
        context.report_broken_seal("proof")
        raise context.hsm_unavailable() from None
    except HsmError:
        raise context.hsm_unavailable() from None
    return ProofAnswer(
        wrapped_key=WrappedKey(contents.wrapped_key),
        registration_id=Bytes32(outcome.grant.registration_id),
        receipt=context.replica.receipt(applied.shard, applied.index, outcome.version),
    )


def is_signed(
    context: CallContext, active: Registration, attempt_id: bytes, body: ProofBody
) -> bool:
    """Whether the proof has the signature of this registration."""
    message = identifiers.prove_message(
        context.cluster.cluster_id, active.registration_id, body.era, attempt_id
    )
    return verified(active.proof_key, message, body.signature)


def provable(record: Record, attempt_id: bytes, era: int) -> Registration | None:
    """The registration whose key must have signed a proof of this attempt; None if not found.

    A stale record is safe here: an era has one active registration, and an activation removes the
    last proof.
    """
    last = record.last_proof
    listed = record.era == era and attempt_id in record.attempts
    proven = last is not None and last.era == era and last.attempt_id == attempt_id
    return record.active if listed or proven else None


def _superseded() -> Problem:
    return Problem(
        Code.SUPERSEDED,
        "the attempt is not open in this era; type the password again for a new one",
    )


def _rejected() -> Problem:
    return Problem(
        Code.PROOF_REJECTED,
        "signature: does not verify for this registration, era and attempt",
    )
