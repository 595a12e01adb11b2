"""An honest log: how many guesses does an attacker get for the owner's proofs (I1, I3, I6)?"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster.state_machine.commands import OutcomeStatus
from tools.guess_search import honest_log
from tools.guess_search.bounds import Situation, most_guesses
from tools.guess_search.explorer import CounterexampleError, ShortestPathSearch
from tools.guess_search.values import (
    ERAS_IN_AN_EPOCH,
    Charge,
    Expire,
    Proof,
    Prove,
    Record,
    Registration,
    Row,
    Undo,
    Value,
    is_made_up,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.guess_search.explorer import Step
    from tools.guess_search.model import Model
    from tools.guess_search.values import Command

LOGINS: Final = ("login 1", "login 2")
"""The owner's attempts. The owner signs as many proofs, each for any of these attempts."""

LATE_PROOF: Final = "a proof is replayed in a later era"
LOCK: Final = "the account is locked"
GUESS_AFTER_RESTORE: Final = "the attacker uses every guess that a restore leaves"
UNDO_AFTER_GUESS: Final = "the deletion of a key with counted guesses is undone"
UNDO_AFTER_END: Final = "an undo names a registration that has ended"


class State(Value, frozen=True):
    """The account, and what its clients have made."""

    epoch: int = 0
    record: Record = Record()
    row: Row = Row()
    made: tuple[Registration, ...] = ()
    ended: frozenset[Registration] = frozenset()
    """The registrations that have ended, or that a restore has left behind."""
    signed: tuple[Proof, ...] = ()
    proofs: int = 0
    """How many the owner has signed for the active or hidden registration, in this life."""
    guesses: int = 0
    """The attacker's charges for that registration in this life."""


class HonestGuesses(ShortestPathSearch[State]):
    """Counts the attacker's charges in each life of the vault."""

    def __init__(self, model: Model) -> None:
        # A proof needs the owner's attempt in the list, which leaves the attacker one place fewer.
        bound = most_guesses(Situation(limit=model.limit, proofs=len(LOGINS)))
        super().__init__(
            f"guesses, L={model.limit}",
            model,
            reachable=bound - len(LOGINS),
            attacks=(LATE_PROOF, LOCK, GUESS_AFTER_RESTORE, UNDO_AFTER_GUESS, UNDO_AFTER_END),
        )
        self.model = model

    def starts(self) -> Iterator[tuple[Step, State]]:
        """The account does not exist yet."""
        yield None, State()

    def gained(self, state: State) -> int:
        """Return the guesses at the active registration."""
        return state.guesses

    def steps(self, state: State) -> Iterator[tuple[Step, State]]:
        """The log applies a command, a client makes something, or the vault is restored."""
        record = state.record
        attempts = (honest_log.new_guess(*record.shown.attempts), *LOGINS[: len(state.signed) + 1])
        proofs = (*state.signed, *_proofs_after_the_backup(state))
        for command in honest_log.commands(record, state.made, attempts, proofs):
            after = self._apply(state, command)
            if honest_log.is_in_scope(after.record):
                yield command, after
        for step, made in honest_log.new_registrations(state.made, record):
            yield step, replace(state, made=made)
        yield from _owner_signs(state)
        if not state.epoch:
            yield honest_log.RESTORE, self._restore(state)

    def _apply(self, state: State, command: Command) -> State:
        before = state.record
        record, row, status, _ = self.model.apply(state.epoch, before, state.row, command)
        if isinstance(command, Prove) and status is OutcomeStatus.SAME:
            self.meet(LATE_PROOF)
        if isinstance(command, Undo):
            self._note_undo(state, command, status)
        if status is not OutcomeStatus.DONE:
            return state
        state = replace(state, record=record, row=row)
        if isinstance(command, Charge) and command.attempt not in LOGINS:
            return self._counted(state, 1, command)
        if record.hidden and len(record.hidden.attempts) >= self.model.limit:
            raise CounterexampleError("a deletion saves no exhausted key from its lock", command)
        before = before.shown
        if record.shown.active == before.active:
            return state
        if record.shown.active in state.ended:
            raise CounterexampleError("a registration that has ended never returns", command)
        if isinstance(command, Expire):
            if len(before.attempts) < self.model.limit:
                raise CounterexampleError("an account with guesses left is not locked", command)
            self.meet(LOCK)
        ended = state.ended | {before.active} if before.active else state.ended
        return replace(state, ended=ended, proofs=0, guesses=0)

    def _note_undo(self, state: State, command: Undo, status: OutcomeStatus) -> None:
        if status is OutcomeStatus.DONE and state.guesses:
            self.meet(UNDO_AFTER_GUESS)
        if any(each.id == command.registration for each in state.ended):
            self.meet(UNDO_AFTER_END)

    def _restore(self, state: State) -> State:
        record, row = self.model.restore(1, state.record)
        ended = frozenset(each for each in state.made if each != record.shown.active)
        state = State(1, record, row, state.made, ended, state.signed)
        # A listed attempt is evaluated without a charge.
        listed = sum(each not in LOGINS and not is_made_up(each) for each in record.shown.attempts)
        return self._counted(state, listed, honest_log.RESTORE) if listed else state

    def _counted(self, state: State, guesses: int, step: Step) -> State:
        """Add guesses, and check them against the part of the bound that belongs to this life."""
        limit, active = self.model.limit, state.record.shown.active
        state = replace(state, guesses=state.guesses + guesses)
        restores = int(bool(active and active.birth_era < state.epoch * ERAS_IN_AN_EPOCH))
        allowed = most_guesses(Situation(limit=limit, proofs=state.proofs, restores=restores))
        if restores:
            allowed -= most_guesses(Situation(limit=limit))
            if state.guesses == allowed:
                self.meet(GUESS_AFTER_RESTORE)
        if state.guesses > allowed:
            raise CounterexampleError(f"at most {allowed} guesses in this life of the vault", step)
        return state


def _owner_signs(state: State) -> Iterator[tuple[Step, State]]:
    """The owner signs for the present era, or for the next one if a node lies about the era."""
    record = state.record
    if not record.active or len(state.signed) == len(LOGINS):
        return
    for attempt in (each for each in record.attempts if each in LOGINS):
        for era in (record.era, record.era + 1):
            proof = record.active.proof(era, attempt)
            after = replace(state, signed=(*state.signed, proof), proofs=state.proofs + 1)
            yield f"The owner signs a proof of {attempt} for era {era}", after


def _proofs_after_the_backup(state: State) -> Iterator[Proof]:
    """Yield proofs that the owner signed for the lost vault. The restored one never saw them."""
    if state.epoch and state.record.active:
        era = state.record.era % ERAS_IN_AN_EPOCH
        yield from (state.record.active.proof(each, LOGINS[0]) for each in (era, era + 1))
