"""Tells whether a backup and another state are from one history (vault-backup.md, Histories).

Nodes that are installed again from old files have the vault's id and keys, and their log indices
grow past the old ones. So only the records show that their vault is not the one that was backed up.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import takewhile
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from cluster.schema import record_prefix, slot_range
from cluster.snapshots.snapshot_file import group_row
from cluster.state_machine.record import decode_record
from cluster.state_machine.restore import successor_error
from cluster.types import ShardId
from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.shard_file import open_head

if TYPE_CHECKING:
    from collections.abc import Iterable
    from uuid import UUID

    from cluster.ports import Store
    from cluster.vault_backup.shard_file import ShardFile


class Relation(StrEnum):
    """How a node's state relates to a backup: it continues it, is behind it, or contradicts it."""

    CONTINUES = "continues"
    BEHIND = "behind"
    CONTRADICTS = "contradicts"
    UNKNOWN = "unknown"


def totals_contradict(one: ShardFile, other: ShardFile) -> bool:
    """Whether the totals of two states of a shard show that they come from different histories.

    Both must be of one epoch. Equal log indices need equal hashes, and the later state cannot have
    fewer records, because no record is ever removed.
    """
    if one.index == other.index:
        return one.state_hash != other.state_hash
    return (one.index - other.index) * (one.records - other.records) < 0


def compare_shard(
    store: Store, file: ShardFile, head: bytes, *, key: bytes, cluster_id: UUID, backup_id: str
) -> Relation:
    """Compare a stored shard with its file in a backup of the same epoch.

    `head` is the beginning of that file, whose records serve as a sample. The result is UNKNOWN if
    index, count and hash do not decide, and `head` is empty or damaged.
    """
    shard = ShardId(file.shard)
    with store.reading() as view:
        row = group_row(view, shard)
        own = replace(file, index=row.applied, records=row.records, state_hash=row.hash.hex())
        if totals_contradict(own, file):
            return Relation.CONTRADICTS
        relation = Relation.BEHIND if own.index < file.index else Relation.CONTINUES
        if own.state_hash == file.state_hash or 0 in {own.records, file.records}:
            return relation
        prefix = record_prefix(shard, row.slot)
        try:
            sample = {prefix + name: value for name, value in open_head(key, backup_id, file, head)}
            if relation is Relation.CONTINUES:
                changes = ((value, view.get("records", name)) for name, value in sample.items())
            else:
                rows = view.items("records", *slot_range(shard, row.slot))
                if len(sample) < file.records:
                    rows = takewhile(lambda pair: pair[0] <= next(reversed(sample), b""), rows)
                changes = ((value, sample.get(name)) for name, value in rows)
            return relation if _are_possible(cluster_id, changes) else Relation.CONTRADICTS
        except (BackupDamagedError, msgspec.DecodeError):
            return Relation.UNKNOWN


def _are_possible(cluster_id: UUID, changes: Iterable[tuple[bytes, bytes | None]]) -> bool:
    return all(
        newer is not None
        and successor_error(cluster_id, decode_record(older), decode_record(newer)) is None
        for older, newer in changes
        if older != newer
    )
