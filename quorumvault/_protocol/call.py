"""The end of every call: completes its error, and saves what it has learned."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from quorumvault._protocol import record
from quorumvault._protocol.agreement import confirm_restore
from quorumvault._protocol.session import Session, log
from quorumvault.errors import OtherAccount, StateFileError, Tampered, VaultError, combined

if TYPE_CHECKING:
    from quorumvault._protocol.effect import Flow

T = TypeVar("T")


def run_call(session: Session, flow: Flow[T]) -> Flow[T]:
    """Run a whole call; save its last receipt, and record in its error if a guess was counted."""
    session.limit_s = session.limit_s or (yield from session.time_left())
    try:
        result = yield from _naming_other_account(session, flow)
    except VaultError as error:
        error.charged = combined(error.charged, session.charged)
        error.node = error.node or session.node
        if not isinstance(error, StateFileError):
            yield from _save_outcome(session)
        raise
    except Exception:  # from the app's token function, which must not be called again
        session.restore_claimed = False
        yield from _save_outcome(session)
        raise
    yield from _save_outcome(session)
    return result


def _naming_other_account(session: Session, flow: Flow[T]) -> Flow[T]:
    """Run the flow, and tell the state of another account from a node that lies."""
    try:
        return (yield from flow)
    except Tampered as error:
        if session.other_account_claimed and (yield from record.is_of_other_account(session)):
            raise OtherAccount(str(error), charged=error.charged) from error
        raise


def _save_outcome(session: Session) -> Flow[None]:
    """A failure here must not hide the outcome; the next call can go on from the older state."""
    yield from confirm_restore(session)
    if session.state != session.saved:
        try:
            yield from session.save("The result of the call holds; the file does not know it yet")
        except StateFileError as error:
            log.warning("%s", error)
