"""The model of a ledger row (crypto.md, Ledger), with snapshots, merges and restores."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.state_machine.commands import OutcomeStatus
from tools.guess_search.guards import Guard
from tools.guess_search.values import (
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    Prove,
    Purge,
    Row,
    Undo,
)

if TYPE_CHECKING:
    from tools.guess_search.guards import Rules
    from tools.guess_search.values import Attempt, Command, Proof, Record, Registration

Updated = tuple[Row, bool]
"""A row, and whether the node raises an alarm."""


def after_command(
    rules: Rules, row: Row, command: Command, status: OutcomeStatus, record: Record
) -> Updated:
    """Update the row for a command that had this outcome, and left this record."""
    match command, status:
        case Activate(), OutcomeStatus.DONE if record.active:
            return _activate(rules, row, record.active, complete=True)
        case Charge(_, attempt), OutcomeStatus.DONE | OutcomeStatus.REPLAYED:
            return _charge(rules, row, record, attempt)
        case Prove(_, proof), OutcomeStatus.DONE:
            return _prove(rules, row, record, proof)
        case Expire() | Purge(), OutcomeStatus.DONE:
            return _ended(rules, row), False
        case Delete() | Hide(), OutcomeStatus.DONE:
            is_kept = record.hidden and rules.has(Guard.LEDGER_KEEPS_HIDDEN)
            return row if is_kept else _ended(rules, row, record.era), False
        case Undo(), OutcomeStatus.DONE if not rules.has(Guard.LEDGER_IGNORES_UNDO):
            return replace(row, ids=record.attempts), False
        case _:
            return row, False


def after_snapshot(rules: Rules, row: Row, record: Record | None, *, complete: bool) -> Updated:
    """Update the row for a snapshot with this record (crypto.md, Ledger and snapshots)."""
    if record is None:
        return _ended(rules, row), False
    if rules.has(Guard.SNAPSHOT_HIDDEN):
        record = record.shown
    if not record.active:
        pending = record.pending if rules.has(Guard.SNAPSHOT_PENDING) else None
        return _ended(rules, row, pending.birth_era if pending else record.era), False
    row, alarm = _activate(rules, row, record.active, complete=complete)
    last, known = record.last_proof, row.proved and (row.proved.era, row.proved.attempt)
    if last and known != (last.era, last.attempt) and rules.has(Guard.SNAPSHOT_PROOF):
        row, is_refused = _prove(rules, row, record, last)
        alarm |= is_refused
    if _is_current(row, record):
        row, is_refused = _add(rules, row, record.attempts)
        alarm |= is_refused
    return row, alarm


def _is_current(row: Row, record: Record) -> bool:
    return bool(row.current and record.active and row.current.id == record.active.id)


def _activate(rules: Rules, row: Row, new: Registration, *, complete: bool) -> Updated:
    if row.current and row.current.id == new.id and rules.has(Guard.LEDGER_SAME_REGISTRATION):
        return row, False
    if (
        (not new.id_matches and rules.has(Guard.LEDGER_ID))
        or (new.birth_era < row.floor and rules.has(Guard.LEDGER_FLOOR))
        or (complete and not rules.in_epoch(new.birth_era) and rules.has(Guard.LEDGER_BIRTH_EPOCH))
    ):
        return row, True
    return Row(new.birth_era + 1, new), False


def _charge(rules: Rules, row: Row, record: Record, attempt: Attempt) -> Updated:
    if not _is_current(row, record):
        return row, True
    if row.proved and record.era <= row.proved.era and rules.has(Guard.LEDGER_CHARGE_ERA):
        return row, True
    return _add(rules, row, (attempt,))


def _add(rules: Rules, row: Row, attempts: tuple[Attempt, ...]) -> Updated:
    new = [attempt for attempt in attempts if attempt not in row.ids]
    room = max(0, rules.limit - len(row.ids)) if rules.has(Guard.LEDGER_LIMIT) else len(new)
    return replace(row, ids=(*row.ids, *new[:room])), len(new) > room


def _prove(rules: Rules, row: Row, record: Record, proof: Proof) -> Updated:
    if (
        not row.current
        or not _is_current(row, record)
        or (row.proved and proof.era <= row.proved.era and rules.has(Guard.LEDGER_NEWER_PROOF))
        or (not row.current.accepts(proof) and rules.has(Guard.LEDGER_SIGNATURE))
        or (not rules.in_epoch(proof.era) and rules.has(Guard.LEDGER_PROOF_EPOCH))
    ):
        return row, True
    return replace(row, proved=proof, ids=()), False


def _ended(rules: Rules, row: Row, floor: int = 0) -> Row:
    return Row(max(row.floor, floor) if rules.has(Guard.LEDGER_KEEPS_FLOOR) else floor)


def merged(rules: Rules, own: Row, others: tuple[Row, ...]) -> Row | None:
    """Return a new node's row (crypto.md, Ledger of a replacement node); None for a refusal."""
    if not all(_is_valid(rules, row) for row in others):
        return None
    floor = max(row.floor for row in (own, *others))
    highest = [row for row in (own, *others) if row.floor == floor]
    current = highest[0].current
    if not current or any(row.current != current for row in highest):
        return Row(floor)
    needs_all = not rules.in_epoch(current.birth_era) and rules.has(Guard.MERGE_EPOCH)
    if needs_all and any(row.current != current for row in others):
        return Row(floor)
    proofs = [row.proved for row in highest if row.proved]
    proved = max(proofs, key=lambda proof: proof.era, default=None)
    if proved and rules.has(Guard.MERGE_LATEST_IDS):
        highest = [row for row in highest if row.proved and row.proved.era == proved.era]
    ids = tuple(dict.fromkeys(attempt for row in highest for attempt in row.ids))
    return Row(floor, current, proved, ids[: rules.limit + 1])


def _is_valid(rules: Rules, row: Row) -> bool:
    current, proved = row.current, row.proved
    return not current or (
        (current.id_matches or not rules.has(Guard.MERGE_ID))
        and (row.floor == current.birth_era + 1 or not rules.has(Guard.MERGE_FLOOR))
        and (not proved or (current.accepts(proved) and rules.in_epoch(proved.era)))
    )


def derived_row(record: Record) -> Row:
    """Return the row with which a node begins for a restored record (restore.md, Ledgers)."""
    record = record.shown
    if not record.active:
        return Row(record.era)
    return Row(record.active.birth_era + 1, record.active, None, record.attempts)


def allows_share(rules: Rules, row: Row, record: Record, attempt: Attempt) -> bool:
    """Whether the record and the row allow a share (crypto.md, Shares for an attempt)."""
    may_be_overfull = rules.without in (Guard.SHARE_OVERFULL, Guard.LEDGER_LIMIT)
    return (
        attempt in record.attempts
        and (_is_current(row, record) or not rules.has(Guard.SHARE_CURRENT))
        and (attempt in row.ids or not rules.has(Guard.SHARE_LISTED))
        and (len(row.ids) <= rules.limit or may_be_overfull)
    )
