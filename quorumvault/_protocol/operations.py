"""The flow of each call of `Vault`.

Nearly always there is one vault, and a call goes straight to `record`, `recovery` or
`registration`. While accounts move from a previous vault, `succession` takes it instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault._protocol import record, recovery, registration, succession, typed_password
from quorumvault._protocol.session import log
from quorumvault.errors import AlreadyRegistered, Conflict, Denied, Superseded

if TYPE_CHECKING:
    from quorumvault._protocol.account_name import NameCheck
    from quorumvault._protocol.effect import Flow
    from quorumvault._protocol.password import Guess
    from quorumvault._protocol.record import RecordStatus
    from quorumvault._protocol.registration import Registered
    from quorumvault._protocol.session import Session


def recover(session: Session, guess: Guess) -> Flow[bytes]:
    """The key. One that is still in the previous vault also moves to this one."""
    key = yield from typed_password.run(session, _recover(session, guess, move=True))
    # A saved proof may leave the era as it is, so `resume` would not notice this login.
    if any(each and each.has_used_saved_proof for each in (session, session.previous)):
        session.state = session.state.with_registration_abandoned()
    if session.count_warning:
        log.warning("%s", session.count_warning)
    return key


def _recover(session: Session, guess: Guess, *, move: bool) -> Flow[bytes]:
    if mover := (yield from succession.mover_for(session)):
        return (yield from succession.recover(mover, guess, move=move))
    return (yield from recovery.recover(session, guess))


def status(session: Session) -> Flow[RecordStatus]:
    """The record of the vault that answers for the account."""
    if mover := (yield from succession.mover_for(session)):
        return (yield from succession.status(mover))
    return (yield from record.status(session))


def register(
    session: Session,
    password: bytes,
    key: bytes | None,
    *,
    replace: bool = False,
    if_absent: bool = False,
) -> Flow[Registered]:
    """Register in the current vault; `registration.Consent` explains the keywords."""
    consent = registration.Consent(replace, if_absent)
    if mover := (yield from succession.mover_for(session)):
        return (yield from succession.register(mover, password, key, consent))
    return (yield from registration.register(session, password, key, consent))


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


def register_named(
    session: Session, password: bytes, key: bytes | None, *, replace: bool, name_check: NameCheck
) -> Flow[Registered]:
    """A token that contradicts the account's name may register a first key, but replace none."""
    name_check.destroys_key = True
    try:
        return (yield from register(session, password, key, replace=replace))
    except Denied as error:
        if not name_check.has_refused:
            raise
        denied = error
    name_check.destroys_key = False
    try:
        return (yield from register_if_absent(session, password, key))
    except AlreadyRegistered:
        if replace:
            raise denied from None
        raise


def change_password(session: Session, old: Guess, new: bytes) -> Flow[Registered]:
    """Recover the key, and register it under another password."""
    return (yield from typed_password.run(session, _change_password(session, old, new)))


def _change_password(session: Session, old: Guess, new: bytes) -> Flow[Registered]:
    yield from registration.prepare(session)  # before a guess is used
    key = yield from _recover(session, old, move=False)
    return (yield from register(session, new, key))


def resume(session: Session) -> Flow[Registered | None]:
    """Finish an interrupted registration in the vault where it began; None if there is none."""
    if session.state.has_open_registration and (
        mover := (yield from succession.mover_for(session))
    ):
        return (yield from succession.resume(mover))
    return (yield from registration.resume(session))


def abandon(session: Session) -> Flow[bool]:
    """Forget an interrupted registration in either vault; True if there was one."""
    was_in_previous = yield from succession.abandon_in_previous(session)
    existed = was_in_previous or (yield from registration.abandon(session))
    if existed:
        log.warning("The abandoned registration may be active; the status says whether it is")
    return existed


def delete(session: Session, only: bytes | None) -> Flow[None]:
    """Erase the key in both vaults: in the previous one first, so that a kill leaves no copy."""
    if mover := (yield from succession.mover_for(session)):
        yield from succession.delete(mover, only)
    else:
        yield from succession.delete_leftover(session, only)
        yield from record.delete(session, only)
