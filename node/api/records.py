"""Handles `GET` and `DELETE /v1/record`, and the undo of a deletion.

All three go through the log, so they are linearizable (I7).
An answer has the state and hashes of what is sealed, never sealed bytes or keys (I11). Nothing is
charged.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import UNSET, UnsetType

from cluster.state_machine.commands import (
    MOVE_MARK,
    Delete,
    DeleteOutcome,
    OutcomeStatus,
    Undo,
    UndoOutcome,
)
from cluster.state_machine.record import HiddenRecord, UndoneRecord, is_hidden, state_of
from hsm.errors import HsmError, SealBroken
from node.api import sign_in
from node.api.tokens import Scope
from node.problems import Code, Problem, malformed
from quorumvault_engines import identifiers
from quorumvault_engines.api import (
    MOVED,
    Bytes32,
    DeletedKey,
    DeletionAnswer,
    PendingAnswer,
    RecordAnswer,
    UndoAnswer,
    UndoBody,
)
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from cluster.state_machine.record import Record, Registration
    from node.api.context import CallContext
    from node.api.tokens import Caller


async def read(context: CallContext, caller: Caller) -> RecordAnswer:
    """Answer `GET /v1/record`."""
    record_id = caller.record_id
    record, index = await context.replica.linearizable(record_id)
    limit = context.cluster.limit
    state, remaining = state_of(record, limit)
    active, pending = record.active, record.pending
    may_undo = Scope.UNDO in caller.scopes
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
        deleted=_deleted_key(context, record) if may_undo else UNSET,
        undone=isinstance(record, UndoneRecord) if may_undo else UNSET,
    )


def _deleted_key(context: CallContext, record: Record) -> DeletedKey | UnsetType:
    if not isinstance(record, HiddenRecord):
        return UNSET
    deleted_ms = record.hidden.deleted_ms
    return DeletedKey(
        registration_id=Bytes32(record.hidden.registration.registration_id),
        deleted_at=timestamp(deleted_ms / 1000),
        undo_until=timestamp(context.replica.rules.undo_until_ms(deleted_ms) / 1000),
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
    context: CallContext, caller: Caller, era: int, reason: str | None = None, final: str = "false"
) -> DeletionAnswer:
    """Answer `DELETE /v1/record?era=N` (deletion.md, Serving a deletion)."""
    if reason not in {None, MOVED}:
        raise malformed("reason", f"must be {MOVED}, or left out")
    if final not in {"true", "false"}:
        raise malformed("final", "must be true or false, or left out")
    sign_in.require_recent(context, caller)
    is_final = final == "true" or reason == MOVED
    replica, record_id = context.replica, caller.record_id
    deletion = (
        Delete(record_id, era) if is_final else await replica.ordinary_deletion(record_id, era)
    )
    mark = None if reason is None else MOVE_MARK
    applied = await replica.applied(replica.attributed(caller, deletion, mark))
    outcome = applied.outcome
    if not isinstance(outcome, DeleteOutcome):
        raise TypeError(f"Delete was answered by {type(outcome).__name__}")
    if outcome.status is OutcomeStatus.STALE:
        raise Problem(Code.STALE, "era: the record has changed; read it again before deleting it")
    return DeletionAnswer(
        state="none",
        receipt=replica.receipt(applied.shard, applied.index, outcome.version),
    )


async def undo(context: CallContext, caller: Caller, body: UndoBody) -> UndoAnswer:
    """Answer `POST /v1/record/undo` (deletion.md, Serving an undo)."""
    replica, record_id, wanted = context.replica, caller.record_id, body.registration_id
    record, index = replica.view(record_id)
    if not is_hidden(record, wanted):  # This node may be behind.
        record, index = await replica.linearizable(record_id)
    # A hidden key shows that the vault is finalized, so that every node knows the command.
    if is_hidden(record, wanted):
        applied = await replica.applied(
            replica.attributed(caller, Undo(record_id, body.era, wanted))
        )
        outcome = applied.outcome
        if not isinstance(outcome, UndoOutcome):
            raise TypeError(f"Undo was answered by {type(outcome).__name__}")
        if outcome.status in {OutcomeStatus.DONE, OutcomeStatus.SAME}:
            receipt = replica.receipt(applied.shard, applied.index, outcome.version)
            return UndoAnswer(Bytes32(wanted), outcome.guesses_remaining, receipt)
        record, index = replica.view(record_id)
    if is_hidden(record, wanted):
        raise Problem(Code.STALE, "era: the record has changed; read it again before the undo")
    if record.active is None:
        raise Problem(
            Code.NOT_REGISTERED,
            "the key is gone: its deletion was final, the time for an undo has passed, or a later"
            " key has destroyed it; the user must register a key again",
        )
    if record.active.registration_id != wanted:
        raise Problem(Code.CONFLICT, "the account has a newer key, which an undo never displaces")
    remaining = state_of(record, context.cluster.limit).guesses_remaining or 0
    receipt = replica.receipt(replica.shard(record_id), index, record.version)
    return UndoAnswer(Bytes32(wanted), remaining, receipt)
