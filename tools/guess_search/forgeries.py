"""Everything that a forged log, or a lying seat, can tell one node about an account.

A snapshot can give the node any record. So the attacker owns the record, and only the row is left.
"""

from __future__ import annotations

from itertools import product
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from tools.guess_search.record_rules import is_possible
from tools.guess_search.values import (
    ERAS_IN_AN_EPOCH,
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    Prove,
    Purge,
    Record,
    Registration,
    Row,
    Undo,
    Value,
    epoch_of,
    is_made_up,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tools.guess_search.explorer import Step
    from tools.guess_search.model import Model
    from tools.guess_search.values import Attempt, Command

A: Final = Registration.made("A", 0)
"""The owner's first registration. It is the one in a backup."""
B: Final = Registration.made("B", 2)
"""The owner's second registration, which a restore leaves behind."""
LOGIN: Final = "the owner's login"
NEW_GUESS: Final = "a new guess"


class _Snapshot(Value, frozen=True):
    record: Record | None

    def __str__(self) -> str:
        return f"A snapshot has {self.record or 'no record'}"


class _ForgedCommand(Value, frozen=True):
    command: Command
    record: Record

    def __str__(self) -> str:
        return f"{self.command}, on {self.record}"


def numbered(*rows: Row) -> dict[Attempt, Attempt]:
    """Name the attempts of these rows by their order, because one attempt is like any other."""
    listed = dict.fromkeys(each for row in rows for each in row.ids if not is_made_up(each))
    return {attempt: f"guess {number}" for number, attempt in enumerate(listed, start=1)}


def renamed(row: Row, names: dict[Attempt, Attempt]) -> Row:
    """Return the row with the names that `numbered` has chosen."""
    return replace(row, ids=tuple(names.get(each, each) for each in row.ids))


class Forger:
    """An attacker who has a registration of their own, and every proof that the owner signed."""

    def __init__(self, model: Model, epoch: int) -> None:
        self._model, self._epoch = model, epoch
        first = epoch * ERAS_IN_AN_EPOCH
        next_epoch = first + ERAS_IN_AN_EPOCH
        own = Registration.made("thief", first + 1)
        self.signed = (
            *(A.proof(era, LOGIN) for era in (1, first + 3, next_epoch + 1)),
            B.proof(3, LOGIN),
        )
        """The owner's proofs. Some are for an earlier or a later life of the vault."""
        self._proofs = (
            *self.signed,
            A.proof(first + 2, LOGIN, own.key),
            own.proof(first + 2, LOGIN),
        )
        self._made = (A, B, own)
        self._altered = (
            replace(A, key=own.key),
            replace(A, birth_era=first + 2),
            replace(B, birth_era=0),
        )
        self._eras = tuple(dict.fromkeys((2, *range(first, first + 5), next_epoch + 2)))
        self._moves: dict[tuple[Row, bool], dict[Row, Step]] = {}

    def moves(self, row: Row, *, complete: bool = True) -> dict[Row, Step]:
        """Return every row that one snapshot or command leads to, each with one such step."""
        if (row, complete) not in self._moves:
            found = self._moves[row, complete] = {}
            for step, after in self._all_moves(row, complete=complete):
                found.setdefault(after, step)
        return self._moves[row, complete]

    def _all_moves(self, row: Row, *, complete: bool) -> Iterator[tuple[Step, Row]]:
        model, epoch = self._model, self._epoch
        # A snapshot with several attempts does what several snapshots with one attempt do.
        short_lists = ((), (NEW_GUESS,), row.ids[:1])
        for shown in (None, *self._records(short_lists)):
            yield _Snapshot(shown), model.install(epoch, row, shown, complete=complete)[0]
        full_list = tuple(f"filler {number}" for number in range(model.limit))
        for record in self._records((*short_lists, (LOGIN,), full_list)):
            key = record.shown.active
            if not record.shown.last_proof and (not key or key.id_matches):
                for command in self._commands(record, (NEW_GUESS, *row.ids[:1])):
                    step = _ForgedCommand(command, record)
                    yield step, model.apply(epoch, record, row, command).row

    def _records(self, lists: tuple[tuple[Attempt, ...], ...]) -> Iterator[Record]:
        actives, lasts = (*self._made, *self._altered), (None, *self._proofs)
        for era, active, attempts, last in product(
            self._eras, actives, dict.fromkeys(lists), lasts
        ):
            if is_possible(record := Record(era, active, None, attempts, last)):
                yield record
                yield from self._after_deletion(record)
        for era, pending in product(self._eras, (None, *self._made)):
            if is_possible(record := Record(era, None, pending)):
                yield record

    def _after_deletion(self, record: Record) -> Iterator[Record]:
        """Yield the record with its key hidden, and after an undo, in a late era of this life."""
        era = max(record.era, self._epoch * ERAS_IN_AN_EPOCH + 4)
        hidden = record.hide(era)
        yield from (hidden, hidden.shown)
        if not record.attempts and not record.last_proof:
            with_pending = (replace(hidden, pending=each) for each in self._made)
            yield from filter(is_possible, with_pending)

    def _commands(self, record: Record, attempts: tuple[Attempt, ...]) -> Iterator[Command]:
        yield from (Charge(record.era, attempt) for attempt in attempts)
        yield from (Expire(record.era), Delete(record.era), Hide(record.era))
        if record.hidden and (key := record.hidden.active):
            yield from (Undo(record.era, key.id), Purge(record.era, key.id))
        if record.active:
            yield from (Prove(record.active.id, proof) for proof in self._proofs)
        if record.pending:
            yield Activate(record.pending.id)

    def reachable_rows(self, start: Row, *, complete: bool) -> list[Row]:
        """Return every row that the attacker can give a node that begins with this row."""
        rows = [start]
        for row in rows:  # The list grows while it is read.
            for after in self.moves(row, complete=complete):
                if (tidy := renamed(after, numbered(after))) not in rows:
                    rows.append(tidy)
        return rows

    def invalid_rows(self) -> Iterator[Row]:
        """Yield rows that no honest node can have, for a lying seat to send."""
        yield from (Row(each.birth_era + 1, each) for each in self._altered)
        yield from (Row(each.birth_era, each) for each in self._made)
        for proof in self._proofs:
            if not A.accepts(proof) or epoch_of(proof.era) != self._epoch:
                yield Row(A.birth_era + 1, A, proof)
