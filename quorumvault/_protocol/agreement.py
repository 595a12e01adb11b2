"""Reads the record as three data centers show it, for decisions that no single node may make.

One such decision is that the vault was restored. A client that has saved a receipt of a higher
restore epoch refuses all nodes with a lower one, so one false receipt would cut it off.
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET

from quorumvault._protocol.discovery import discover
from quorumvault._protocol.effect import Flow, within
from quorumvault._protocol.failover import GET_RECORD, MAJORITY, ask_seats
from quorumvault._protocol.session import Session, log
from quorumvault._protocol.state import Restore
from quorumvault.errors import VaultError
from quorumvault_engines.api import RecordAnswer

REPEATS: Final = 3
"""Honest nodes disagree, too, if the record changes between their answers."""
CONFIRM_S: Final = 3.0
"""On an ordinary link, a call that has its result waits no longer to confirm a restore."""


def agreed_record(session: Session, seats: int = MAJORITY) -> Flow[RecordAnswer]:
    """The record on whose state, era and registration `seats` data centers agree.

    Raises:
        Unavailable: too few answer or agree.

    """
    yield from discover(session, seats)
    for asked, rounds in [(seats, None), *[(len(session.nodes), 2)] * REPEATS]:
        answers = yield from ask_seats(
            session, GET_RECORD, RecordAnswer, seats=asked, rounds=rounds, confirmed_by=seats
        )
        records = sorted((each.value for each in answers), key=lambda each: each.receipt.index)
        for record in records:
            if sum(_confirms(each, record) for each in records) >= seats:
                _accept_restore(session, record)
                return record
    raise session.unavailable("gave answers that disagree")


def confirm_restore(session: Session) -> Flow[None]:
    """Ask the other data centers if a node has shown a higher restore epoch during this call."""
    if not session.restore_claimed:
        return
    seats = min(MAJORITY, len(session.nodes))
    try:
        deadline = session.now + session.pace.scaled(CONFIRM_S)
        yield from within(deadline, agreed_record(session, seats))
    except VaultError as error:  # the next call asks again
        log.debug("a restore of the vault is not confirmed: %s", error)
    session.restore_claimed = False


def _confirms(other: RecordAnswer, record: RecordAnswer) -> bool:
    """A node whose HSM is away shows no content, and so contradicts none."""
    return _facts(other) == _facts(record) and other.content in {UNSET, record.content}


def _facts(record: RecordAnswer) -> tuple[object, ...]:
    receipt = record.receipt
    return (
        record.state,
        record.era,
        record.registration_id,
        record.guesses_remaining,
        record.limit,
        receipt.restore_epoch,
        receipt.version,
    )


def _accept_restore(session: Session, record: RecordAnswer) -> None:
    known, epoch = session.state.receipt, record.receipt.restore_epoch
    session.restore_claimed = False
    if known is not None and epoch > known.restore_epoch:
        session.update(receipt=record.receipt, restore=Restore(record.registration_id or None))
        log.warning(
            "The vault was restored from a backup (restore %d). A password or key that was set"
            " after that backup is no longer in it.",
            epoch,
        )
