"""Handles `GET` and `DELETE /v1/record`.

Both go through the log, so they are linearizable (I7).
An answer has the state and hashes of what is sealed, never sealed bytes or keys (I11). Nothing is
charged.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import UNSET, UnsetType

from cluster.state_machine.commands import MOVE_MARK, Delete, DeleteOutcome, OutcomeStatus
from cluster.state_machine.record import state_of
from hsm.errors import HsmError, SealBroken
from node.api import sign_in
from node.problems import Code, Problem, malformed
from quorumvault_engines import identifiers
from quorumvault_engines.api import (
    MOVED,
    Bytes32,
    DeletionAnswer,
    PendingAnswer,
    RecordAnswer,
)

if TYPE_CHECKING:
    from cluster.state_machine.record import Registration
    from node.api.context import CallContext
    from node.api.tokens import Caller


async def read(context: CallContext, caller: Caller) -> RecordAnswer:
    """Answer `GET /v1/record`."""
    record_id = caller.record_id
    record, index = await context.replica.linearizable(record_id)
    limit = context.cluster.limit
    state, remaining = state_of(record, limit)
    active, pending = record.active, record.pending
    described: PendingAnswer | None = None
    if pending is not None:
        described = PendingAnswer(
            registration_id=Bytes32(pending.registration_id),
            content=await content_of(context, record_id, pending),
        )
    return RecordAnswer(
        state=state,
        pending=described,
        era=record.era,
        limit=limit,
        receipt=context.replica.receipt(context.replica.shard(record_id), index, record.version),
        registration_id=UNSET if active is None else Bytes32(active.registration_id),
        content=UNSET if active is None else await content_of(context, record_id, active),
        guesses_remaining=UNSET if remaining is None else remaining,
        record_id=Bytes32(record_id),
    )


async def stored_content(
    context: CallContext, record_id: bytes, registration_id: bytes
) -> Bytes32 | UnsetType:
    """The `content` of a registration, for the answer to a command that this node has applied."""
    record, _ = context.replica.view(record_id)
    for each in (record.active, record.pending):
        if each is not None and each.registration_id == registration_id:
            return await content_of(context, record_id, each)
    return UNSET


async def content_of(
    context: CallContext, record_id: bytes, registration: Registration
) -> Bytes32 | UnsetType:
    """The hash of what is sealed; absent if the HSM is unavailable or cannot open it."""
    if not context.device.healthy:
        return UNSET
    try:
        contents = await context.device.unseal(
            record_id, registration.registration_id, registration.sealed
        )
    except SealBroken:
        context.report_broken_seal("record")
        return UNSET
    except HsmError:
        return UNSET
    return Bytes32(
        identifiers.content(
            registration.registration_id, contents.record, contents.proof_box, contents.wrapped_key
        )
    )


async def delete(
    context: CallContext, caller: Caller, era: int, reason: str | None = None
) -> DeletionAnswer:
    """Answer `DELETE /v1/record?era=N`; the reason only goes into the event."""
    if reason not in {None, MOVED}:
        raise malformed("reason", f"must be {MOVED}, or left out")
    sign_in.require_recent(context, caller)
    mark = None if reason is None else MOVE_MARK
    command = context.replica.attributed(caller, Delete(caller.record_id, era), mark)
    applied = await context.replica.applied(command)
    outcome = applied.outcome
    if not isinstance(outcome, DeleteOutcome):
        raise TypeError(f"Delete was answered by {type(outcome).__name__}")
    if outcome.status is OutcomeStatus.STALE:
        raise Problem(Code.STALE, "era: the record has changed; read it again before deleting it")
    return DeletionAnswer(
        state="none",
        receipt=context.replica.receipt(applied.shard, applied.index, outcome.version),
    )
