"""Repeats each distinct step of the model in the product, so that the two cannot drift apart.

Snapshots, merges and restores go through the functions that a node calls, which include the Rust
fast paths. Records and rows are compared as the bytes that a node would store and read again.
"""

from __future__ import annotations

from functools import cache, wraps
from typing import TYPE_CHECKING, Concatenate, Final, ParamSpec, TypeVar, cast

import msgspec
from msgspec.structs import replace

from cluster.membership.config import ClusterConfig
from cluster.snapshots import contents, ledger_file
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine import ledger, restore
from cluster.state_machine import record as records
from cluster.types import InvariantError, NodeId, Seat, ShardId
from cluster.workers import WorkerSlot
from quorumvault_admin.restore.records import RestoreSource, restored_pieces
from quorumvault_engines._engines import Pairs
from tools.guess_search.bounds import SEATS, THRESHOLD
from tools.guess_search.explorer import CounterexampleError
from tools.guess_search.model import Model
from tools.guess_search.real_values import (
    CLUSTER_ID,
    RECORD_ID,
    real_attempt,
    real_command,
    real_id,
    real_record,
    real_row,
)
from tools.guess_search.values import Row, epoch_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.guess_search.guards import Guard
    from tools.guess_search.ledger_rules import Updated
    from tools.guess_search.model import Applied
    from tools.guess_search.values import Attempt, Command, Record

P = ParamSpec("P")
T = TypeVar("T")

AGREEMENT: Final = "the product does what the model does"
_NEW: Final = object()


class _DiffersError(Exception):
    """The product's result is not the model's."""


_DISAGREEMENTS: Final = (_DiffersError, InvariantError, SnapshotDamagedError, msgspec.DecodeError)


def _compared_once(
    method: Callable[Concatenate[CheckedModel, P], T],
) -> Callable[Concatenate[CheckedModel, P], T]:
    """Remember a method's results, and report a difference or an error as a counterexample."""

    @wraps(method)
    def compared(model: CheckedModel, /, *arguments: P.args, **named: P.kwargs) -> T:
        step = method, arguments, *named.values()
        if (result := model.agreed.get(step, _NEW)) is _NEW:
            try:
                result = model.agreed[step] = method(model, *arguments, **named)
            except _DISAGREEMENTS as error:
                given = " | ".join(map(str, arguments))
                said = f"`{method.__name__}` in epoch {given}: {error}"
                raise CounterexampleError(AGREEMENT, said) from error
        return cast("T", result)

    return compared


class CheckedModel(Model):
    """A model that raises `CounterexampleError` where the product behaves differently."""

    def __init__(self, limit: int, without: Guard | None = None) -> None:
        super().__init__(limit, without)
        self.agreed: dict[object, object] = {}
        """The result of each step in which the product has agreed."""

    @property
    def compared(self) -> int:
        """The number of distinct steps that the product has repeated."""
        return len(self.agreed)

    def _real_rules(self, epoch: int) -> records.Rules:
        return records.Rules(CLUSTER_ID, self.limit, epoch)

    @_compared_once
    def apply(self, epoch: int, record: Record, row: Row, command: Command) -> Applied:
        """Compare with `record.apply` and `ledger.apply_outcome`."""
        result, rules = super().apply(epoch, record, row, command), self._real_rules(epoch)
        before = real_record(record)
        after, outcome = records.apply(rules, before, real_command(command))
        row_after, alarm = ledger.apply_outcome(rules, RECORD_ID, real_row(row), outcome)
        _expect(
            record=(_read_again(after or before), real_record(result.record)),
            row=(row_after, real_row(result.row)),
            outcome=(outcome.status, result.status),
            alarm=(alarm is not None, result.alarm),
        )
        return result

    @_compared_once
    def install(self, epoch: int, row: Row, record: Record | None, *, complete: bool) -> Updated:
        """Compare with `contents.ledger_changes`."""
        result, alarm = super().install(epoch, row, record, complete=complete)
        rules, real = self._real_rules(epoch), real_record(record) if record else None
        file = _file(records.encode_record(real) if real else None)
        try:
            changes = contents.ledger_changes(rules, file, _ledger_file(row), complete=complete)
        except SnapshotDamagedError as error:
            if not record or (epoch_of(record.era) == epoch and _ids_match(record)):
                raise _DiffersError(f"the product refuses the snapshot: {error}") from error
            # The node refuses the file as a whole. The ledger is the second line of defence.
            after, said = ledger.on_snapshot(
                rules, RECORD_ID, real_row(row), real, complete=complete
            )
            has_alarm = said is not None
        else:
            after = ledger_file.row_in(changes.rows, RECORD_ID) or real_row(row)
            has_alarm = bool(changes.alarms)
        _expect(row=(after, real_row(result)), alarm=(has_alarm, alarm))
        return result, alarm

    @_compared_once
    def merge(self, epoch: int, own: Row, others: tuple[Row, ...]) -> Row | None:
        """Compare with `ledger_file.merge`."""
        result = super().merge(epoch, own, others)
        files = {Seat(seat): _ledger_file(row) for seat, row in enumerate(others, start=1)}
        merged = ledger_file.merge(self._real_rules(epoch), _ledger_file(own), files)
        _expect(
            row=(merged.rows[0][1] if merged.rows else real_row(own), real_row(result or own)),
            refusal=(bool(merged.refused), result is None),
        )
        return result

    @_compared_once
    def restore(self, epoch: int, record: Record) -> tuple[Record, Row]:
        """Compare with `restored_pieces`, which `node restore` calls."""
        result, row = super().restore(epoch, record)
        backup = _file(records.encode_record(real_record(record)))
        guesses = restore.guesses_after_restore(self.limit)
        source = RestoreSource(lambda _: backup, lambda _: {}, guesses)
        [piece] = restored_pieces(_founder(self.limit, epoch), source, ShardId(0))
        after = records.decode_record(piece.records.get(RECORD_ID) or b"")
        _expect(
            record=(_read_again(after), real_record(result)),
            row=(ledger_file.row_in(piece.rows, RECORD_ID), real_row(row)),
        )
        return result, row

    @_compared_once
    def allows_share(self, epoch: int, record: Record, row: Row, attempt: Attempt) -> bool:
        """Compare with `ledger.share_refusal`."""
        result = super().allows_share(epoch, record, row, attempt)
        asked = real_id(record.active.id) if record.active else b"", real_attempt(attempt)
        rules = self._real_rules(epoch)
        refusal = ledger.share_refusal(rules, real_row(row), real_record(record), *asked)
        _expect(share=(refusal is None, result))
        return result


def _expect(**pairs: tuple[object, object]) -> None:
    """Each pair is what the product gave, and what the model gave."""
    if different := [name for name, (real, model) in pairs.items() if real != model]:
        raise _DiffersError(f"the product differs in: {', '.join(different)}")


def _ids_match(record: Record) -> bool:
    return all(each.id_matches for each in (record.shown.active, record.pending) if each)


def _read_again(record: records.Record) -> records.Record:
    """Store and read a record, and give it the version that `real_record` would."""
    stored = records.decode_record(records.encode_record(record))
    return replace(stored, version=stored.era + 1)


def _founder(limit: int, epoch: int) -> ClusterConfig:
    """Return the configuration of a restored node that has one shard."""
    seats = {NodeId(number): Seat(number) for number in range(1, SEATS + 1)}
    return ClusterConfig(
        cluster_id=CLUSTER_ID,
        node_id=NodeId(1),
        seats=seats,
        shards=1,
        limit=limit,
        grace_s=0,
        threshold=THRESHOLD,
        founders=tuple(seats),
        retired={},
        revision=1,
        worker=WorkerSlot(0, 1, 1),
        epoch=epoch,
    )


def _file(value: bytes | None) -> Pairs:
    """Return the contents of a shard that has only this account's value, or none."""
    empty = Pairs(b"")
    return empty if value is None else empty.updated({RECORD_ID: value})


@cache
def _ledger_file(row: Row) -> Pairs:
    return _file(None if row == Row() else ledger.encode_row(real_row(row)))
