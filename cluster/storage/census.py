"""Checks many records or ledger rows, and collects what a node keeps in memory about them (I8, I9).

The rows come in chunks as from `ReadView.packed`. The crate does the work, without the interpreter
lock, and refuses what `decode_record` and `decode_row` refuse.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from cluster.levels import FIRST_LEVEL, UNDO_LEVEL
from cluster.state_hash import StateHash, decode_hash
from cluster.types import RecordId
from quorumvault_engines._engines import Tally
from quorumvault_engines.api import RecordState

if TYPE_CHECKING:
    from collections.abc import Iterable


@dataclass(frozen=True, slots=True)
class Census:
    """A summary of one shard's records: their counts and hash, and those that need tracking."""

    count: int
    hash: StateHash
    states: dict[RecordState, int]
    """Number of records in each state."""
    full: dict[RecordId, int]
    """The era of each record whose list of attempts is full."""
    ended: bytes
    """The entries of the locked and deleted records (`cluster.state_machine.endings`)."""
    size: int
    """Bytes of the records in a snapshot file."""
    hidden: bytes
    """The hidden keys, as `cluster.state_machine.hidden_keys` loads them."""
    level: int
    """The format level that these records need: UNDO_LEVEL if any record uses a format of that
    level, and otherwise FIRST_LEVEL. The levels in between need not be distinguished."""

    @classmethod
    def of(cls, tally: Tally) -> Census:
        """Build a census from the counts that the Rust crate has made."""
        full = {RecordId(record_id): era for record_id, era in tally.full()}
        states = {
            RecordState.NONE: tally.count - tally.active - len(full) - tally.locked,
            RecordState.ACTIVE: tally.active,
            RecordState.EXHAUSTED: len(full),
            RecordState.LOCKED: tally.locked,
        }
        hidden = tally.hidden()
        return cls(
            count=tally.count,
            hash=decode_hash(tally.hash()),
            states=states,
            full=full,
            ended=tally.ended(),
            size=tally.size,
            hidden=hidden,
            level=UNDO_LEVEL if hidden or tally.undone else FIRST_LEVEL,
        )


def of_records(chunks: Iterable[bytes], shard: int, shards: int, limit: int) -> Census:
    """Return the census of the records of a shard.

    Raises:
        msgspec.DecodeError: a record is not valid, or of another shard.

    """
    tally = Tally()
    for chunk in chunks:
        try:
            tally.add_records(chunk, shard, (shards, limit))
        except ValueError as error:
            raise msgspec.DecodeError(str(error)) from error
    return Census.of(tally)


def of_ledger(chunks: Iterable[bytes]) -> tuple[int, StateHash]:
    """Return the number and the hash of ledger rows.

    Raises:
        msgspec.DecodeError: a row is not valid.

    """
    tally = Tally()
    for chunk in chunks:
        try:
            tally.add_ledger_rows(chunk)
        except ValueError as error:
            raise msgspec.DecodeError(str(error)) from error
    return tally.count, decode_hash(tally.hash())
