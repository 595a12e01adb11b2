"""The status for a decision to delete or replace a key, which one node must not make.

Only the backup library and the command line decide that from a status, so the Rust core has no
such call.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault._protocol import record, succession
from quorumvault._protocol.agreement import agreed_record
from quorumvault._protocol.failover import GET_RECORD, MAJORITY, ask_seats
from quorumvault._protocol.session import Session, log
from quorumvault_engines.api import RecordAnswer

if TYPE_CHECKING:
    from quorumvault._protocol.confirmation import Confirmation
    from quorumvault._protocol.effect import Flow


def confirmed_status(session: Session, confirmation: Confirmation) -> Flow[record.RecordStatus]:
    """A status whose state and registration two data centers show. A majority settles a dispute.

    Unless the confirmation is required, the call only warns if no second data center answers.
    """
    if mover := (yield from succession.mover_for(session)):
        return (yield from succession.status(mover))  # this reads at three data centers
    status = yield from record.status(session)
    is_own = status.mine or status.registration_id == session.state.recovered_from
    if confirmation.was_missed and is_own:  # any other status would leave the key in the vault
        return status
    shown = yield from _read_at_two(session, required=confirmation.required)
    facts = {(each.state, each.registration_id) for each in (status, *shown)}
    if len(facts) > 1:
        agreed = yield from agreed_record(session, min(MAJORITY, len(session.nodes)))
        return (yield from record.with_content_compared(session, record.describe(session, agreed)))
    if len(shown) <= 1:
        log.warning("No second data center has confirmed which key the vault has, if any")
        confirmation.was_missed = True
    return status


def _read_at_two(session: Session, *, required: bool) -> Flow[list[record.RecordStatus]]:
    if required:
        seats = min(2, len(session.nodes))
        answers = yield from ask_seats(
            session, GET_RECORD, RecordAnswer, seats=seats, confirmed_by=2
        )
        records = [each.value for each in answers]
    else:
        records = yield from record.read_at_two(session)
    return [record.describe(session, each) for each in records]
