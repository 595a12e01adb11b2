"""Converts the records of a backup into those of a restored vault (restore.md, Records).

Nobody knows how many guesses were made after the backup. So a restore leaves each account only a
few, and lifts its era above every era that was ever signed (I1, I6). All functions are pure: every
data center computes the same bytes (I8).

`quorumvault_engines/src/usual_restored.rs` repeats `restored` and `derived_row` for usual records.
"""

from __future__ import annotations

from itertools import count, islice
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from cluster.limits import MAX_RESTORED_GUESSES
from cluster.state_machine.ledger import Current, LedgerRow
from cluster.state_machine.record import (
    MAX_LIMIT,
    HiddenRecord,
    Record,
    UndoneRecord,
    hide,
    list_era,
    shown,
)
from cluster.state_machine.signatures import verified
from quorumvault_engines.identifiers import ID_BYTES, prove_message

if TYPE_CHECKING:
    from collections.abc import Sequence
    from uuid import UUID

    from cluster.state_machine.record import Registration, Rules

AGREEING_SEATS: Final = 2
"""One seat may lie, so a restore believes only what this many seats report."""
KEPT_SPAN: Final = 2**32
"""A restore keeps eras and versions modulo this number. Otherwise a forged value near the end of
its epoch would soon overflow the new epoch, and nodes would refuse every snapshot of its shard."""
LISTED_ID_BYTES: Final = 34
"""The size of one attempt id in an encoded record or ledger row."""


class Ending(NamedTuple):
    """A report that a record was locked or deleted. `era` is the record's era afterwards."""

    era: int
    locked: bool


class Hiding(NamedTuple):
    """A report that this registration was deleted in a way that can still be undone."""

    era: int
    registration_id: bytes
    deleted_ms: int


class Reports(NamedTuple):
    """The last lock or deletion of one record that each of two or more seats has reported.

    It is used if any of them reports a deletion that can still be undone.
    """

    entries: tuple[Ending | Hiding, ...]


Listed: TypeAlias = Ending | Reports
"""What the lists of endings say about a record: either an agreed ending, or the seats' `Reports`,
whose meaning depends on the record's registration."""


class Move(NamedTuple):
    """A report that the deletion in `era` was the last step of an account's move to a new vault."""

    era: int


def guesses_after_restore(limit: int) -> int:
    """Return the most guesses that a restore leaves an account."""
    return min(MAX_RESTORED_GUESSES, max(1, limit // 3))


def filling_bytes(limit: int) -> int:
    """Return the bytes that a restore adds to a record with a key, and to its ledger row.

    A restore lowers the remaining guesses by listing made-up attempts, which take this space.
    """
    return (limit - guesses_after_restore(limit)) * LISTED_ID_BYTES


def restored(rules: Rules, guesses: int, record: Record) -> Record:
    """Convert a backup's record into the record with which the restored vault begins."""
    if isinstance(record, HiddenRecord):
        new = restored(rules, guesses, shown(record))
        return hide(new, record.hidden.deleted_ms, new.version, new.era)
    era = rules.first_era + record.era % KEPT_SPAN
    version = rules.first_era + record.version % KEPT_SPAN
    if isinstance(record, UndoneRecord):
        record = replace(record, list_era=era)
    return replace(
        record,
        version=max(version, era + 1),
        era=era,
        pending=None,
        attempts=() if record.active is None else _filled(record.attempts, rules.limit, guesses),
        last_proof=None,
    )


def ended(record: Record | None, listed: Listed, limit: int) -> Record:
    """Apply to a backup's record the locks and deletions that were reported after the backup.

    `record` is None if the backup has none. deletion.md, Restores, has the cases as a table.
    """
    entries = listed.entries if isinstance(listed, Reports) else (listed,) * AGREEING_SEATS
    if record is None:
        return _erased(_confirmed(entries))
    whole = shown(record)
    key = whole.active and whole.active.registration_id
    own = [each for each in entries if isinstance(each, Hiding) and each.registration_id == key]
    others = _confirmed([each for each in entries if each not in own])
    # A forged backup can claim any number of deletions and undos, and so any era.
    if others.era > list_era(whole):
        return _erased(others)
    is_hidden = len(own) >= AGREEING_SEATS
    last = _confirmed(own if is_hidden else entries)
    if last.era <= record.era:
        return record
    if not is_hidden or len(whole.attempts) >= limit:
        return _erased(last)
    deleted_ms = sorted(each.deleted_ms for each in own)[-AGREEING_SEATS]
    return hide(whole, deleted_ms, last.era + 1, last.era)


def as_ending(entry: Ending | Hiding) -> Ending:
    """Convert a reported lock or deletion to a plain `Ending`, without any hidden registration."""
    return entry if isinstance(entry, Ending) else Ending(entry.era, locked=False)


def _confirmed(entries: Sequence[Ending | Hiding]) -> Ending:
    """Return the latest lock or deletion that at least AGREEING_SEATS seats have reached.

    `entries` has one entry for each seat. With too few seats, the result is an ending in era 0.
    """
    if len(entries) < AGREEING_SEATS:
        return Ending(0, locked=False)
    return sorted(map(as_ending, entries))[-AGREEING_SEATS]


def _erased(ending: Ending) -> Record:
    return Record(ending.era + 1, ending.era, None, None, (), None, ending.locked)


def _filled(attempts: tuple[bytes, ...], limit: int, guesses: int) -> tuple[bytes, ...]:
    """Return a list of attempts that leaves at most `guesses` guesses.

    Its first `limit - guesses` places get made-up ids, which are the hash of no known message. They
    replace the attempts in those places. A listed attempt is evaluated without a charge, so a node
    that forges its backup could otherwise list guesses of its own there.
    """
    spent = max(0, limit - guesses)
    kept = attempts[spent:limit]
    numbers = (number.to_bytes(ID_BYTES, "big") for number in count())
    return (*islice((each for each in numbers if each not in kept), spent), *kept)


def made_up_attempts(limit: int, guesses: int) -> tuple[bytes, ...]:
    """Return invented attempt ids that leave a restored account at most `guesses` guesses."""
    return _filled((), limit, guesses)


def is_made_up(attempt_id: bytes) -> bool:
    """Whether a restore invented this attempt id to use up a guess, so that it is no real guess."""
    return int.from_bytes(attempt_id, "big") <= MAX_LIMIT


def derived_row(record: Record) -> LedgerRow:
    """Return the ledger row with which a restored vault's first members begin for this record."""
    record = shown(record)
    active = record.active
    if active is None:
        return LedgerRow(record.era, None, None, ())
    return LedgerRow(active.birth_era + 1, Current.of(active), None, record.attempts)


def successor_error(cluster_id: UUID, older: Record, newer: Record) -> str | None:
    """Return why no sequence of commands can turn record `older` into `newer`, or None."""
    if newer == older:
        return None
    if newer.version <= older.version or newer.era < older.era:
        return "went back to an earlier version"
    same_state = (newer.active, newer.locked) == (older.active, older.locked)
    older, newer = shown(older), shown(newer)
    active = newer.active
    same_key = active == older.active
    same_list = newer.attempts[: len(older.attempts)] == older.attempts
    if newer.era == older.era:
        same = same_state and same_key and same_list and list_era(newer) == list_era(older)
        return None if same else "lost attempts or changed its key within an era"
    if active is None:
        return None
    if same_key and list_era(newer) == list_era(older):
        return None if same_list else "lost attempts in a deletion or an undo"
    if same_key:
        is_proven = list_era(newer) > older.era and _proven(cluster_id, newer, active)
        return None if is_proven else "began an era without a valid proof"
    floor = older.era if older.pending is None else older.pending.birth_era
    return "has a registration that was altered or had ended" if active.birth_era < floor else None


def _proven(cluster_id: UUID, record: Record, active: Registration) -> bool:
    last = record.last_proof
    if last is None:
        return False
    message = prove_message(cluster_id, active.registration_id, last.era, last.attempt_id)
    return verified(active.proof_key, message, last.signature)
