"""Reads and deletes the account's record."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, Literal

from msgspec import UNSET

from quorumvault._protocol import discovery, upload
from quorumvault._protocol.agreement import confirm_restore
from quorumvault._protocol.effect import Answer, Flow, Request
from quorumvault._protocol.failover import GET_RECORD, ask, ask_any, ask_seats, try_to_ask
from quorumvault._protocol.phase import Phase
from quorumvault._protocol.round import Round
from quorumvault._protocol.session import log
from quorumvault._protocol.state import Restore, State
from quorumvault.errors import Conflict, Refused, Unavailable, VaultError, extend
from quorumvault_engines.api import MOVED, DeletionAnswer, RecordAnswer

if TYPE_CHECKING:
    from quorumvault._protocol.nodes import Checked
    from quorumvault._protocol.session import Session
    from quorumvault_engines.api import Receipt

UNCONFIRMED_DELETION: Final = (
    "No second data center has confirmed the deletion. Delete again to be sure"
)
ERAS_PER_EPOCH: Final = 2**40
"""A restore adds a multiple of this to every era, also to that of an account without a record."""


@dataclass(frozen=True, slots=True)
class RecordStatus:
    """What the vault keeps for the account.

    Attributes:
        state: "exhausted" means that all guesses are used and the grace period is running.
        registration_id: the 32-byte id of the active registration.
        pending: the id of a registration that was never activated.
        era: the record's counter of new registrations, proofs, locks and deletions.
        guesses_remaining: 0 when exhausted or locked; None when there is nothing to guess.
        limit: the number of wrong guesses that destroy the key.
        receipt: says how recent the record is, so that the client can notice a rollback.
        mine: whether the active registration is the last one made with this state file. It is
            correct even after a crash in `register`, or a move to a new vault.
        restored: whether the vault was restored from a backup while this state file was in use. It
            is False again once the active registration changes.
        move: the progress of a move from a previous vault, which `recover` completes. With "due",
            the key is still in the old vault, and the other fields describe that record. With
            "unfinished", the old vault may still have a copy of the key. With "elsewhere", another
            device has moved the key.
        moved_from: the id of the registration in the old vault, if a login with this state file
            moved the key from there.
        unfinished_registration: whether the state file has an interrupted registration, which must
            be resumed or abandoned.
        abandoned_is_active: whether the registration that this device abandoned last has taken
            effect all the same. Its password and key are then the valid ones.

    """

    state: Literal["none", "active", "exhausted", "locked"]
    registration_id: bytes | None
    pending: bytes | None
    era: int
    guesses_remaining: int | None
    limit: int
    receipt: Receipt
    mine: bool = False
    restored: bool = False
    move: Literal["due", "unfinished", "elsewhere"] | None = None
    moved_from: bytes | None = None
    unfinished_registration: bool = False
    abandoned_is_active: bool = False


def was_used(era: int) -> bool:
    """Whether a record with this era ever had a key, or was deleted."""
    return era % ERAS_PER_EPOCH > 0


def status(session: Session) -> Flow[RecordStatus]:
    """Read the record at the nearest node."""
    yield from discovery.discover(session, 1)
    record = (yield from ask(session, GET_RECORD, RecordAnswer)).value
    if any(_unfinished_ones(session.state, record)):
        record = yield from _compare_content(session)
    session.has_read_record = True
    yield from confirm_restore(session)
    return describe(session, record)


def with_content_compared(session: Session, agreed: RecordStatus) -> Flow[RecordStatus]:
    """Check a majority's status as `status` does: nodes without their HSMs agree on any content."""
    saved = session.state.registration
    is_open = saved is not None and saved.registration_id == agreed.registration_id
    if not (agreed.abandoned_is_active or (agreed.mine and is_open)):
        return agreed
    if any(_unfinished_ones(session.state, (yield from _compare_content(session)))):
        return agreed
    return replace(agreed, mine=False, abandoned_is_active=False)


def _compare_content(session: Session) -> Flow[RecordAnswer]:
    """A record without our unfinished registration, or one whose content two data centers show."""
    needed = min(2, len(session.nodes))
    for seats in range(needed, len(session.nodes) + 1):
        answers = yield from ask_seats(
            session, GET_RECORD, RecordAnswer, seats=seats, confirmed_by=needed
        )
        for each in answers:
            if not any(_unfinished_ones(session.state, each.value)):
                return each.value
        shown = [each.value for each in answers if each.value.content is not UNSET]
        if len(shown) >= needed:
            return shown[0]
    raise Unavailable(
        "too few nodes can show what the vault keeps, because their HSMs are away. Try again",
        reason="hsm-unavailable",
        charged="no",
    )


def status_at(session: Session, seats: int) -> Flow[list[RecordStatus]]:
    """The record at so many data centers."""
    answers = yield from ask_seats(session, GET_RECORD, RecordAnswer, seats=seats, confirmed_by=2)
    yield from confirm_restore(session)
    return [describe(session, each.value) for each in answers]


def read_at_two(session: Session) -> Flow[list[RecordAnswer]]:
    """The record at two data centers, or at fewer if no more answer."""
    first = yield from _try_to_read(session, None)
    second = first and (yield from _try_to_read(session, first))
    return [each.value for each in (first, second) if each]


def _try_to_read(
    session: Session, besides: Checked[Any] | None
) -> Flow[Checked[RecordAnswer] | None]:
    answer = yield from try_to_ask(session, GET_RECORD, besides=besides)
    return None if answer is None else session.check(answer, RecordAnswer)


def check_state(session: Session) -> Flow[RecordStatus | None]:
    """Find another account's state or a rollback by a read, before a guess would pay for that.

    A new device has nothing to compare. Silence and refusals are left for the attempt to handle.
    """
    pinned, receipt = session.state.pins.record_id, session.state.receipt
    if not (pinned or (receipt and not session.has_read_record)):
        return None
    answer = yield from _read_quickly(session, session.nodes.ready(session.now)[:2])
    if answer is not None:
        return describe(session, session.check(answer, RecordAnswer).value)
    if _is_waiting(session) and not session.state.attempts:
        # Under overload the read must queue. A saved attempt must not wait behind it.
        return describe(session, (yield from ask(session, GET_RECORD, RecordAnswer)).value)
    return None


def is_of_other_account(session: Session) -> Flow[bool]:
    """Whether two data centers answer for another record than that of the state.

    An app may remove the state of another account, so one node's word is not enough.
    """
    first: Checked[None] | None = None
    for endpoint in session.nodes.ready(session.now):
        session.other_account_claimed, answer = False, None
        with contextlib.suppress(VaultError):
            if (answer := (yield from _read_quickly(session, [endpoint]))) is not None:
                session.check(answer, RecordAnswer)
        if answer is None:
            continue
        if not session.other_account_claimed:
            return False
        source = session.from_node(None, answer)
        first = first or source
        if len(session.nodes) == 1 or first.is_independent_of(source):
            return True
    return False


def _read_quickly(session: Session, endpoints: list[int]) -> Flow[Answer | None]:
    """The record at one of these nodes, within one round and a third of the call's time."""
    if _is_waiting(session):
        return None
    with Round(session, GET_RECORD) as requests:
        yield from requests.send(endpoints, 1)  # the wait for the token does not count
        left_s = yield from session.time_left()
        until = session.now + left_s / 3
        while verdict := (yield from requests.next(endpoints, until=until)):
            if isinstance(verdict, Answer):
                return verdict
            yield from discovery.describe(session, 1)  # if the node has refused the pins
            if _is_waiting(session):
                break
    return None


def _is_waiting(session: Session) -> bool:
    return session.phase is Phase.WAITING


def _unfinished_ones(state: State, record: RecordAnswer) -> tuple[bool, bool]:
    """Whether the open registration is active, and whether the abandoned one is.

    A lying node may have stored other data under such an id, because nobody has compared it.
    """

    def is_active(registration_id: object, content: object) -> bool:
        is_other = UNSET not in {content, record.content} and content != record.content
        return bool(registration_id) and registration_id == record.registration_id and not is_other

    saved = state.registration
    return (
        saved is not None and is_active(saved.registration_id, saved.content),
        is_active(state.abandoned, state.abandoned_content),
    )


def describe(session: Session, record: RecordAnswer) -> RecordStatus:
    """What a record means to this client."""
    state = session.state
    open_is_active, abandoned_is_active = _unfinished_ones(state, record)
    source = state.move.source if state.move and state.move.copy == record.registration_id else None
    return RecordStatus(
        state=record.state.value,
        registration_id=bytes(record.registration_id) if record.registration_id else None,
        pending=bytes(record.pending.registration_id) if record.pending else None,
        era=record.era,
        guesses_remaining=None if record.guesses_remaining is UNSET else record.guesses_remaining,
        limit=record.limit,
        receipt=record.receipt,
        mine=open_is_active or record.registration_id == state.registered,
        restored=state.restore == Restore(record.registration_id or None),
        moved_from=None if source is None else bytes(source),
        unfinished_registration=state.has_open_registration,
        abandoned_is_active=abandoned_is_active,
    )


def delete(session: Session, only: bytes | None = None) -> Flow[None]:
    """Erase the record; the era makes the request safe to repeat.

    Args:
        session: of the account.
        only: the registration that must be active; None for any.

    Raises:
        Conflict: the record changed meanwhile, or another registration is active.

    """
    now = yield from status(session)
    require_active(now, only)
    yield from erase(session, now.era)


def require_active(now: RecordStatus, only: bytes | None) -> None:
    """Raise Conflict unless `only` is None or the active registration."""
    if only is not None and now.registration_id != only:
        raise Conflict("the account has another registration now; read its status again")


def erase(session: Session, era: int, *, moved: bool = False, confirm: bool = True) -> Flow[int]:
    """Erase the record if it is still in this era; returns the endpoint that answered.

    Only a caller that reads the record at several data centers afterwards needs no `confirm`.
    """
    if (saved := session.state.registration) is not None and not was_used(era):
        # A PUT with the signature may still be on its way. Only the end of the era stops it, and
        # the deletion of an empty record ends none. One node could pretend to store it.
        with contextlib.suppress(Conflict):
            stored = yield from upload.store(session, saved)
            yield from try_to_ask(session, upload.put(saved), besides=stored)
    path = f"/v1/record?era={era}" + (f"&reason={MOVED}" if moved else "")
    request = Request("DELETE", path)
    try:
        done = yield from ask(session, request, DeletionAnswer)
        if confirm:
            yield from _confirm_deletion(session, request, era, done)
    except Refused:
        if not moved:
            raise
        # Nodes before 0.3.0 know no reason.
        return (yield from erase(session, era, confirm=confirm))
    except Unavailable as error:
        extend(error, "The key may have been deleted")
        raise
    session.forget_attempts()
    session.update(
        registration=None, unconfirmed=None, registered=None, recovered=UNSET, recovered_from=UNSET
    )
    return done.endpoint


def _confirm_deletion(
    session: Session, request: Request, era: int, done: Checked[DeletionAnswer]
) -> Flow[None]:
    """One node can pretend to delete. If another one still shows the record, the others delete."""
    second = yield from _try_to_read(session, done)
    if second is None:
        log.warning(UNCONFIRMED_DELETION)
    elif second.value.era < era:
        raise Conflict("two data centers disagree on the era of the record; delete again")
    elif second.value.state.value != "none" or second.value.pending:
        session.check((yield from ask_any(session, request, besides=[done])), DeletionAnswer)
