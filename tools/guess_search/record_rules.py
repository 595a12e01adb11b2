"""The model of a record: state-machine.md, Commands, and what a restore does to it."""

from __future__ import annotations

from itertools import count, islice
from typing import TYPE_CHECKING, assert_never

from msgspec.structs import replace

from cluster.state_machine.commands import OutcomeStatus
from tools.guess_search.bounds import guesses_after_restore
from tools.guess_search.guards import Guard
from tools.guess_search.values import (
    ERAS_IN_AN_EPOCH,
    MADE_UP,
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    Prove,
    Purge,
    Record,
    Register,
    Undo,
)

if TYPE_CHECKING:
    from tools.guess_search.guards import Rules
    from tools.guess_search.values import Command

Answer = tuple[Record, OutcomeStatus]


def apply(rules: Rules, record: Record, command: Command) -> Answer:
    """Return the record after a command, and the command's outcome."""
    match command:
        case Register():
            return _register(rules, record, command)
        case Activate():
            return _activate(record, command)
        case Charge():
            return _charge(rules, record, command)
        case Prove():
            return _prove(rules, record, command)
        case Expire():
            return _expire(rules, record, command)
        case Delete():
            return _delete(record, command)
        case Hide():
            return _hide(rules, record, command)
        case Undo():
            return _undo(rules, record, command)
        case Purge():
            return _purge(record, command)
        case _ as unreachable:
            assert_never(unreachable)


def _register(rules: Rules, record: Record, command: Register) -> Answer:
    new = command.registration
    if new in (record.active, record.pending):
        return record, OutcomeStatus.SAME
    if new.birth_era != record.era and rules.has(Guard.REGISTER_ERA):
        return record, OutcomeStatus.STALE
    return replace(record, pending=new), OutcomeStatus.DONE


def _activate(record: Record, command: Activate) -> Answer:
    if record.active and record.active.id == command.registration:
        return record, OutcomeStatus.SAME
    if not record.pending or record.pending.id != command.registration:
        return record, OutcomeStatus.CONFLICT
    return Record(record.era + 1, record.pending), OutcomeStatus.DONE


def _charge(rules: Rules, record: Record, command: Charge) -> Answer:
    if command.attempt in record.attempts:
        return record, OutcomeStatus.REPLAYED
    if record.last_proof and record.last_proof.attempt == command.attempt:
        return record, OutcomeStatus.SUPERSEDED
    if command.era != record.era:
        return record, OutcomeStatus.STALE
    if not record.active:
        return record, OutcomeStatus.LOCKED if record.locked else OutcomeStatus.NOT_REGISTERED
    if len(record.attempts) >= rules.limit and rules.has(Guard.CHARGE_LIMIT):
        return record, OutcomeStatus.EXHAUSTED
    return replace(record, attempts=(*record.attempts, command.attempt)), OutcomeStatus.DONE


def _prove(rules: Rules, record: Record, command: Prove) -> Answer:
    active, proof = record.active, command.proof
    if not active or active.id != command.registration:
        return record, OutcomeStatus.SUPERSEDED
    is_late = active.birth_era < proof.era < record.era and rules.in_epoch(proof.era)
    if is_late and rules.has(Guard.LATE_PROOF):
        return record, OutcomeStatus.SAME if active.accepts(proof) else OutcomeStatus.SUPERSEDED
    if not is_late and (proof.era != record.era or proof.attempt not in record.attempts):
        return record, OutcomeStatus.SUPERSEDED
    if not active.accepts(proof) and rules.has(Guard.PROOF_SIGNATURE):
        return record, OutcomeStatus.REJECTED
    after = replace(record, attempts=(), last_proof=proof)
    return _with_new_list(after, record.era + 1), OutcomeStatus.DONE


def _with_new_list(record: Record, era: int) -> Record:
    return replace(record, era=era, list_era=None if record.list_era is None else era)


def _expire(rules: Rules, record: Record, command: Expire) -> Answer:
    has_guesses = len(record.attempts) < rules.limit and rules.has(Guard.EXPIRE_FULL_LIST)
    if not record.active or has_guesses or command.era != record.era:
        return record, OutcomeStatus.SAME
    return Record(record.era + 1, pending=record.pending, locked=True), OutcomeStatus.DONE


def _delete(record: Record, command: Delete | Hide) -> Answer:
    if not (record.active or record.hidden or record.pending or record.locked):
        return record, OutcomeStatus.SAME
    if command.era != record.era:
        return record, OutcomeStatus.STALE
    return Record(record.era + 1), OutcomeStatus.DONE


def _hide(rules: Rules, record: Record, command: Hide) -> Answer:
    if not (record.active or record.pending or record.locked):
        return record, OutcomeStatus.SAME
    shown = record.shown
    is_full = len(shown.attempts) >= rules.limit and rules.has(Guard.HIDE_WITH_GUESSES)
    if command.era != record.era or not shown.active or is_full:
        return _delete(record, command)
    return shown.hide(record.era + 1), OutcomeStatus.DONE


def _is_hidden(record: Record, command: Undo | Purge) -> bool:
    key = record.hidden.active if record.hidden else None
    return key is not None and key.id == command.registration


def _undo(rules: Rules, record: Record, command: Undo) -> Answer:
    if record.active and record.active.id == command.registration:
        return record, OutcomeStatus.SAME
    if not _is_hidden(record, command):
        return record, OutcomeStatus.CONFLICT
    if command.era != record.era:
        return record, OutcomeStatus.STALE
    attempts = record.shown.attempts if rules.has(Guard.UNDO_KEEPS_LIST) else ()
    after = replace(record.shown, era=record.era + 1, pending=None, attempts=attempts)
    return after, OutcomeStatus.DONE


def _purge(record: Record, command: Purge) -> Answer:
    if not _is_hidden(record, command) or command.era != record.era:
        return record, OutcomeStatus.SAME
    return Record(record.era + 1, pending=record.pending), OutcomeStatus.DONE


def restored(rules: Rules, record: Record) -> Record:
    """Return a backup's record as the life of `rules` begins with it (restore.md, Records)."""
    if record.hidden:
        shown = restored(rules, record.shown)
        if not rules.has(Guard.RESTORE_FILLS_HIDDEN):
            shown = replace(shown, attempts=record.hidden.attempts)
        return shown.hide(shown.era)
    era = record.era
    if rules.has(Guard.RESTORE_LIFTS_ERA):
        era = rules.epoch * ERAS_IN_AN_EPOCH + era % ERAS_IN_AN_EPOCH
    pending = None if rules.has(Guard.RESTORE_DROPS_PENDING) else record.pending
    attempts = record.attempts
    if record.active and rules.has(Guard.RESTORE_FILLS_LIST):
        spent = rules.limit - guesses_after_restore(rules.limit)
        kept = attempts[spent:]
        made_up = (f"{MADE_UP}{number}" for number in count())
        attempts = (*islice((each for each in made_up if each not in kept), spent), *kept)
    return _with_new_list(replace(record, pending=pending, attempts=attempts, last_proof=None), era)


def is_possible(record: Record) -> bool:
    """Whether some commands lead to this record. A node refuses a snapshot with any other."""
    record = record.shown
    active, pending, last = record.active, record.pending, record.last_proof
    if pending and (pending.birth_era > record.era or (active and pending.id == active.id)):
        return False
    if not active:
        return not record.attempts and not last
    if record.locked or not active.birth_era < record.first_era <= record.era:
        return False
    return not last or (
        last.era + 1 == record.first_era
        and last.era > active.birth_era
        and last.attempt not in record.attempts
    )
