"""Decides for each call which vault answers: the current one or the previous one.

An account belongs to the current vault from its first key there, also after that key is deleted or
locked. Until then the previous vault answers, and a login moves the key (`_move`). New keys always
go to the current vault. Without a previous vault, each function is the plain call.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from quorumvault import _record, _recovery, _registration
from quorumvault._effects import Flow, within
from quorumvault._move import CLEAN_UP_S, Mover, or_warn
from quorumvault._record import RecordStatus, was_used
from quorumvault._state import Move
from quorumvault.errors import AlreadyRegistered, Conflict, NotRegistered, Superseded

if TYPE_CHECKING:
    from quorumvault._recovery import Guess
    from quorumvault._registration import Registered
    from quorumvault._session import Session


def _mover(session: Session) -> Flow[Mover | None]:
    """None if the current vault is the only one that matters to this device."""
    if session.previous is None:
        return None
    mover = Mover(session, session.previous)
    # A restore of the current vault can undo a finished move.
    if mover.move.done and was_used((yield from _record.status(session)).era):
        return None
    return mover


def status(session: Session) -> Flow[RecordStatus]:
    """The record of the vault that answers for the account."""
    if (mover := (yield from _mover(session))) is None:
        return (yield from _record.status(session))
    new = yield from mover.read_new()
    if not was_used(new.era):
        old = yield from mover.read_old()
        if old.state != "none":
            return dataclasses.replace(
                old,
                move="due" if old.registration_id else None,
                unfinished_registration=new.unfinished_registration,
            )
        new = yield from mover.read_new()  # another device may have moved it between the two reads
    if new.registration_id is None or mover.move.done:
        return new
    if mover.move.source is not None:
        return dataclasses.replace(new, move="unfinished")
    knows_only_old = mover.old.state.pins.record_id and not session.state.pins.record_id
    return dataclasses.replace(new, move="elsewhere" if knows_only_old else None)


def recover(session: Session, guess: Guess, *, move: bool = True) -> Flow[bytes]:
    """The key; it is returned even if it can't be moved now."""
    if (mover := (yield from _mover(session))) is None:
        return (yield from _recovery.recover(session, guess))
    if not was_used((yield from mover.read_new()).era):
        try:
            key = yield from mover.at_old(_recovery.recover(mover.old, guess))
        except (NotRegistered, Superseded) as error:  # another device may have moved it meanwhile
            session.charged = error.charged
            if not was_used((yield from mover.read_new()).era):
                raise
        else:
            session.charged = "yes"
            # An interrupted change of the password is for the user to resume or abandon.
            if move and not session.state.has_open_registration:
                yield from or_warn(
                    mover.move_key(guess.password, key),
                    "The move to the new vault is not finished; the next login continues it",
                )
            return key
    key = yield from _recovery.recover(session, guess)
    yield from mover.clean_up(session.registration_id, key, guess)
    return key


def register(
    session: Session,
    password: bytes,
    key: bytes | None,
    *,
    replace: bool = False,
    only_own: bool = False,
    if_absent: bool = False,
) -> Flow[Registered]:
    """Register in the current vault, in place of the key in either; see `_registration.seal`."""
    mover = yield from _mover(session)
    if mover is None or was_used((yield from mover.read_new()).era):
        saved, key = yield from _registration.seal(
            session, password, key, replace=replace, only_own=only_own, if_absent=if_absent
        )
        yield from session.save("Nothing was registered", registration=saved)
        registered = yield from _registration.finish(session, saved, key)
    else:
        yield from _registration.prepare(session)
        old = yield from mover.read_old()
        if not replace:
            _registration.check_replaceable(
                mover.old, old, key, only_own=only_own, if_absent=if_absent
            )
        saved, key = yield from _registration.seal(session, password, key, replace=True, first=True)
        yield from session.save(
            "Nothing was registered", registration=saved, move=Move.of(old.registration_id)
        )
        registered = yield from mover.activate(saved, key)
    if mover is not None:
        yield from mover.clean_up(registered.registration_id, key)
    return registered


def register_if_absent(session: Session, password: bytes, key: bytes | None) -> Flow[Registered]:
    """Register unless the account has a key.

    The saved requests are bound to the era in which it had none, and an activation ends that era.
    So the vault itself refuses the slower of two devices, also when that one resumes after a kill.
    """
    try:
        return (yield from register(session, password, key, if_absent=True))
    except AlreadyRegistered:
        raise
    except (Conflict, Superseded) as error:
        winner = (yield from status(session)).registration_id
        if winner is None:
            raise
        raise AlreadyRegistered(winner, if_absent=True) from error


def change_password(session: Session, old: Guess, new: bytes) -> Flow[Registered]:
    """Recover the key, and register it under another password."""
    yield from _registration.prepare(session)  # before a guess is used
    key = yield from recover(session, old, move=False)
    return (yield from register(session, new, key, only_own=True))


def resume(session: Session) -> Flow[Registered | None]:
    """Finish an interrupted registration in the vault where it began; None if there is none."""
    saved = session.state.registration
    if not session.state.has_open_registration or (mover := (yield from _mover(session))) is None:
        return (yield from _registration.resume(session))
    used = was_used((yield from mover.read_new()).era)
    if saved is None:
        if used:
            raise Superseded(
                "another device has moved the account to the new vault; register again"
            )
        return (yield from mover.at_old(_registration.resume(mover.old)))
    finish = _registration.finish(session, saved, None) if used else mover.activate(saved, None)
    registered = yield from finish
    yield from mover.clean_up(registered.registration_id, None)
    return registered


def abandon(session: Session) -> Flow[bool]:
    """Forget an interrupted registration in either vault; True if there was one."""
    mover = None if session.previous is None else Mover(session, session.previous)
    if mover is not None and (yield from mover.at_old(_registration.abandon(mover.old))):
        return True
    return (yield from _registration.abandon(session))


def delete(session: Session, only: bytes | None) -> Flow[None]:
    """Erase the key in both vaults: in the previous one first, so that a kill leaves no copy."""
    if (mover := (yield from _mover(session))) is None:
        if session.previous is not None:  # an old app or a restore may have put a key there since
            yield from or_warn(
                within(
                    session.now + CLEAN_UP_S, _erase_again(Mover(session, session.previous), only)
                ),
                "The previous vault was not checked for a key of this account",
            )
        yield from _record.delete(session, only)
        return
    new = yield from mover.read_new()
    old = yield from mover.read_old()
    _record.require_active(new if was_used(new.era) else old, only)
    if only in {None, old.registration_id} or _is_empty(old) or mover.is_own(old):
        yield from mover.erase_old(old)
    yield from _record.erase(session, new.era)
    mover.leave_old(Move())


def _is_empty(old: RecordStatus) -> bool:
    """Such a record is deleted too. Otherwise a restore could bring back a key that has moved."""
    return old.state == "none"


def _erase_again(mover: Mover, only: bytes | None) -> Flow[None]:
    old = yield from mover.read_old()
    is_copy = old.registration_id is not None and old.registration_id == mover.move.source
    if only is None or (
        (is_copy or _is_empty(old)) and (yield from mover.read_new()).registration_id == only
    ):
        yield from mover.erase_old(old)
