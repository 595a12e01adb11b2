"""Files of ledger rows: those of one node and shard, and their merge on a new node.

The file has one row after the other (record id, length, canonical bytes), in ascending order. Rows
and applied index are read in one transaction. Nothing in the file is secret.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.limits import MAX_LEDGER_BYTES, MAX_LEDGER_ROWS
from cluster.raft.messages import LedgerOffer
from cluster.schema import record_prefix
from cluster.snapshots.snapshot_file import SnapshotDamagedError, group_row, read_pairs, write_pairs
from cluster.state_machine import ledger, ledger_merge
from cluster.types import RecordId
from quorumvault_engines._engines import Pairs

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from cluster.ports import ReadView, SnapshotFiles, Store
    from cluster.state_machine.ledger import LedgerRow
    from cluster.state_machine.record import Rules
    from cluster.types import Seat, ShardId


class Merged(NamedTuple):
    """The result of merging other seats' ledger rows with this node's."""

    rows: list[tuple[RecordId, LedgerRow]]
    """The rows of this node that change; none if a seat is refused."""
    refused: dict[Seat, str]
    """The seats that sent a row which no honest node has, with the reason."""


def own_chunks(view: ReadView, shard: ShardId) -> Iterator[bytes]:
    """Return this node's stored ledger rows of one shard, as chunks of packed bytes."""
    return view.packed("ledger", record_prefix(shard, group_row(view, shard).slot))


def own_rows(view: ReadView, shard: ShardId) -> Pairs:
    """Return this node's stored ledger rows of one shard, by record id."""
    return Pairs(b"".join(own_chunks(view, shard)))


def row_in(rows: Pairs, record_id: bytes) -> LedgerRow | None:
    """Return a record's ledger row from `rows`, or None; raises msgspec.DecodeError."""
    value = rows.get(record_id)
    return None if value is None else ledger.decode_row(value)


def build(store: Store, files: SnapshotFiles, shard: ShardId, name: str) -> LedgerOffer:
    """Copy the rows of a complete ledger into file `name`; runs on the background thread.

    Raises:
        SnapshotDamagedError: the ledger is not complete, or larger than a file may be.

    """
    with store.reading() as view:
        row = group_row(view, shard)
        if not row.ledger:
            raise SnapshotDamagedError(f"shard {shard}: this node's own ledger is not complete")
        chunks = own_chunks(view, shard)
        size, sha256, count = write_pairs(files, name, chunks, MAX_LEDGER_BYTES)
    if size > MAX_LEDGER_BYTES or count > MAX_LEDGER_ROWS:
        most = f"{MAX_LEDGER_ROWS} rows" if count > MAX_LEDGER_ROWS else f"{MAX_LEDGER_BYTES} bytes"
        raise SnapshotDamagedError(
            f"shard {shard}: its ledger has more than {most}, too many for a node that joins:"
            " move to a vault with more shards"
        )
    return LedgerOffer(shard, name, row.applied, size, sha256)


def read(files: SnapshotFiles, name: str, offer: LedgerOffer, shards: int) -> Pairs:
    """Read a fetched file of ledger rows, on the background thread; `merge` checks the values.

    Raises:
        SnapshotDamagedError: the file is not the one that was offered, is malformed, or has a row
            of another shard.

    """
    rows = read_pairs(files, name, size=offer.size, sha256=offer.sha256, most=MAX_LEDGER_ROWS)
    if not rows.all_in_shard(offer.shard, shards):
        raise SnapshotDamagedError("a row of another shard")
    return rows


def merge(rules: Rules, own: Pairs, seats: Mapping[Seat, Pairs]) -> Merged:
    """Check the ledger rows of other seats and merge them with this node's own.

    This runs on the background thread. Only rows that differ from this node's are checked. The
    others are valid, because this node verified id and proof when it wrote its own row, and the
    merge does not change a row on which all agree.
    """
    differing: set[bytes] = set()
    refused: dict[Seat, str] = {}
    for seat, rows in seats.items():
        for key in own.differences(rows):
            if (why := _row_error(rules, rows, key)) is not None:
                refused[seat] = f"a row is invalid: {why}"
                break
            differing.add(key)
    if refused:
        return Merged([], refused)
    changed: list[tuple[RecordId, LedgerRow]] = []
    for key in sorted(differing):
        mine = row_in(own, key) or ledger.NO_ROW
        row = ledger_merge.merge(rules, mine, [row_in(rows, key) for rows in seats.values()])
        if row != mine:
            changed.append((RecordId(key), row))
    return Merged(changed, {})


def _row_error(rules: Rules, rows: Pairs, record_id: bytes) -> str | None:
    try:
        return ledger_merge.row_error(rules, record_id, row_in(rows, record_id) or ledger.NO_ROW)
    except msgspec.DecodeError as error:
        return str(error)
