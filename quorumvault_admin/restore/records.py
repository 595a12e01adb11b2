"""Turns the records of a backup into those of a restored vault (docs/spec/restore.md, Records).

For speed, the Rust crate converts ordinary records without holding Python's interpreter lock. It
leaves all other records to this module, so every refusal of a record is raised here.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from cluster.limits import STAGE_RECORDS_PER_BATCH
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine import ledger, restore
from cluster.state_machine.record import encode_record
from cluster.types import RecordId
from quorumvault_admin.restore.reading import checked_record, decoded
from quorumvault_engines._engines import Pairs, usual_restored

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from cluster.membership.config import ClusterConfig
    from cluster.state_machine.record import Record
    from cluster.types import ShardId


@dataclass(frozen=True, slots=True)
class RestoreSource:
    """The backed-up records and the endings, by shard, from which a node builds its stores.

    Every node that loads the backup gets the same data. Several threads may read different shards.
    """

    pairs_of: Callable[[ShardId], Pairs]
    """Reads one whole shard into memory."""
    endings_of: Callable[[ShardId], Mapping[RecordId, restore.Listed]]
    guesses: int


class Piece(NamedTuple):
    """A run of consecutive records of a restored shard, and their ledger rows."""

    records: Pairs
    rows: Pairs


def restored_pieces(
    config: ClusterConfig, source: RestoreSource, shard: ShardId
) -> Iterator[Piece]:
    """Yield all records of a restored shard in ascending order, a few thousand at a time.

    Raises:
        SnapshotDamagedError: the backup has an invalid record.

    """
    backed_up, endings = source.pairs_of(shard), source.endings_of(shard)
    for piece, own_endings in _split(backed_up, endings):
        yield _restored_piece(config, source.guesses, shard, piece, own_endings)


def _split(
    backed_up: Pairs, endings: Mapping[RecordId, restore.Listed]
) -> Iterator[tuple[Pairs, Mapping[RecordId, restore.Listed]]]:
    """Yield slices of the records, each with the endings for its range of record ids."""
    ended, first = sorted(endings), 0
    for start in range(0, len(backed_up), STAGE_RECORDS_PER_BATCH):
        piece = Pairs(backed_up.packed(start, start + STAGE_RECORDS_PER_BATCH))
        end = bisect_right(ended, piece.last_id() or b"", first)
        yield piece, {record_id: endings[record_id] for record_id in ended[first:end]}
        first = end
    # These accounts are not in the backup, and their ids are above all of its records.
    for start in range(first, len(ended), STAGE_RECORDS_PER_BATCH):
        ids = ended[start : start + STAGE_RECORDS_PER_BATCH]
        yield Pairs(b""), {record_id: endings[record_id] for record_id in ids}


def _restored_piece(
    config: ClusterConfig,
    guesses: int,
    shard: ShardId,
    backed_up: Pairs,
    endings: Mapping[RecordId, restore.Listed],
) -> Piece:
    records, rows, unusual = usual_restored(
        backed_up,
        shard=shard,
        shards=config.shards,
        first_era=config.rules.first_era,
        kept_span=restore.KEPT_SPAN,
        made_up=restore.made_up_attempts(config.limit, guesses),
    )
    other_records: dict[bytes, bytes | None] = {}
    other_rows: dict[bytes, bytes | None] = {}
    for record_id in sorted({*map(RecordId, unusual), *endings}):
        old = checked_record(backed_up, record_id, shard, config.shards)
        if record_id in endings:
            old = restore.ended(old, endings[record_id], config.limit)
        if old is not None:
            new = _restored(config, guesses, shard, old)
            other_records[record_id] = value = encode_record(new)
            decoded(value, shard)  # A forged record may be valid only until its list is cut.
            other_rows[record_id] = ledger.encode_row(restore.derived_row(new))
    if not other_records:
        return Piece(records, rows)
    return Piece(records.updated(other_records), rows.updated(other_rows))


def _restored(config: ClusterConfig, guesses: int, shard: ShardId, old: Record) -> Record:
    if old.version >= config.rules.first_era:
        raise SnapshotDamagedError(
            f"shard {shard}: a record is not older than restore {config.epoch}"
        )
    return restore.restored(config.rules, guesses, old)
