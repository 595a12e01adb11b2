"""Tells a request that continues a call from one that begins a call.

Only this node's own state decides, never a claim of the client. The answer orders requests and
grants nothing: the handler makes all its checks afterwards, so a stale record does no harm here.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.api.proofs import is_signed
from quorumvault_engines import identifiers
from quorumvault_engines.api import AttemptBody, ProofBody, RegistrationStartBody

if TYPE_CHECKING:
    from node.api.context import CallContext
    from node.evaluation.recent_shares import RecentShares


def continues_a_call(
    context: CallContext, record_id: bytes, body: object, shares: RecentShares
) -> bool:
    """Whether the vault has charged a guess or computed a share for the call of this request."""
    record, _ = context.replica.view(record_id)
    match body:
        case AttemptBody():
            return identifiers.attempt_id(record_id, body.ke1) in record.attempts
        case ProofBody():  # only the signature counts: its era may be over, or this node may lag
            attempt_id = identifiers.attempt_id(record_id, body.ke1)
            return record.active is not None and is_signed(context, record.active, attempt_id, body)
        case RegistrationStartBody():
            new = identifiers.registration_id(record_id, record.era, body.request, body.proof_key)
            return shares.has(record_id, new)
        case _:  # a later step of a registration, or a read that confirms or resumes a call
            return bool(record.attempts or record.pending) or shares.has_any(record_id)
