"""The flow of each call of `Vault`.

Nearly always there is one vault, and a call goes straight to `_record`, `_recovery` or
`_registration`. While accounts move from a previous vault, `_succession` takes it instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault import _record, _recovery, _registration, _succession
from quorumvault.errors import AlreadyRegistered, Conflict, Superseded

if TYPE_CHECKING:
    from quorumvault._attempt import Guess
    from quorumvault._effects import Flow
    from quorumvault._record import RecordStatus
    from quorumvault._registration import Registered
    from quorumvault._session import Session


def recover(session: Session, guess: Guess, *, move: bool = True) -> Flow[bytes]:
    """The key. With `move`, one that is still in the previous vault also moves to this one."""
    if mover := (yield from _succession.mover_for(session)):
        return (yield from _succession.recover(mover, guess, move=move))
    return (yield from _recovery.recover(session, guess))


def status(session: Session) -> Flow[RecordStatus]:
    """The record of the vault that answers for the account."""
    if mover := (yield from _succession.mover_for(session)):
        return (yield from _succession.status(mover))
    return (yield from _record.status(session))


def register(
    session: Session,
    password: bytes,
    key: bytes | None,
    *,
    replace: bool = False,
    only_own: bool = False,
    if_absent: bool = False,
) -> Flow[Registered]:
    """Register in the current vault; `_registration.Consent` explains the keywords."""
    consent = _registration.Consent(replace, only_own, if_absent)
    if mover := (yield from _succession.mover_for(session)):
        return (yield from _succession.register(mover, password, key, consent))
    return (yield from _registration.register(session, password, key, consent))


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
    if session.state.has_open_registration and (
        mover := (yield from _succession.mover_for(session))
    ):
        return (yield from _succession.resume(mover))
    return (yield from _registration.resume(session))


def abandon(session: Session) -> Flow[bool]:
    """Forget an interrupted registration in either vault; True if there was one."""
    was_in_previous = yield from _succession.abandon_in_previous(session)
    return was_in_previous or (yield from _registration.abandon(session))


def delete(session: Session, only: bytes | None) -> Flow[None]:
    """Erase the key in both vaults: in the previous one first, so that a kill leaves no copy."""
    if mover := (yield from _succession.mover_for(session)):
        yield from _succession.delete(mover, only)
    else:
        yield from _succession.delete_leftover(session, only)
        yield from _record.delete(session, only)
