"""Reads the records of the chosen backups, and checks them for forgery.

A backup is made by one node, so one compromised node can forge it. Each shard is therefore
compared with an earlier backup from another seat (docs/spec/restore.md, Comparing backups).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import msgspec

from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine import restore
from cluster.state_machine.record import Record, decode_record, ids_match
from quorumvault.storage.progress import SILENT
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.restore.downloads import Downloads
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from uuid import UUID

    from quorumvault.storage.progress import Progress
    from quorumvault_admin.restore.restore_set import RestoreSet
    from quorumvault_admin.vault_backup.repository import Repository
    from quorumvault_engines._engines import Pairs


def shard_reader(
    repository: Repository,
    key: bytes,
    backups: RestoreSet,
    progress: Progress = SILENT,
    at_once: int = 1,
) -> Callable[[int], Pairs]:
    """Return a function that decrypts one shard and compares it with another seat's backup.

    Several threads may call that function. Up to `at_once` of them download at the same time.
    """
    cluster = backups.cluster
    sizes = [each.summary.shards[shard].size for shard, each in enumerate(backups.sources)]
    progress.phase("read", sum(sizes))
    downloads = Downloads(at_once)

    def pairs_of(shard: int) -> Pairs:
        source, second = backups.source(shard), backups.second(shard)
        pairs = downloads.run(partial(repository.read_shard, key, source, shard))
        if second is not None:
            older = downloads.run(partial(repository.read_shard, key, second, shard))
            if why := contradiction(cluster.cluster_id, shard, cluster.shards, older, pairs):
                new, old = source.summary, second.summary
                raise ConflictError(
                    f"backup {new.id} contradicts backup {old.id} ({why}), so node {new.node} or "
                    f"{old.node} is faulty or compromised; nothing was loaded: leave that node out "
                    "with 'quorumvault cluster restore --without NODE', or, if the nodes were "
                    "installed again between the two backups, name one with --backup"
                )
        progress.advance(sizes[shard])
        return pairs

    return pairs_of


def checked_record(pairs: Pairs, record_id: bytes, shard: int, shards: int) -> Record | None:
    """Decode one of a shard's records; returns None if the shard has no record with this id.

    Raises:
        SnapshotDamagedError: the record is invalid, or belongs to another shard.

    """
    value = pairs.get(record_id)
    if value is None:
        return None
    if shard_of(record_id, shards) != shard:
        raise SnapshotDamagedError(
            f"shard {shard}: records are out of order, repeated or of another shard"
        )
    record = decoded(value, shard)
    if not ids_match(record_id, record):
        raise SnapshotDamagedError(f"shard {shard}: the ids of a record do not match")
    return record


def decoded(value: bytes, shard: int) -> Record:
    """Decode a record; raises SnapshotDamagedError if it is invalid."""
    try:
        return decode_record(value)
    except msgspec.DecodeError as error:
        raise SnapshotDamagedError(f"shard {shard}: {error}") from error


def contradiction(
    cluster_id: UUID, shard: int, shards: int, older: Pairs, newer: Pairs
) -> str | None:
    """Return why `newer` cannot have resulted from `older` by valid commands, or None if it can.

    Both states of the shard must be from the same life, and `older` must have the lower log index.
    A record that is new or unchanged contradicts nothing, so it is not decoded here. It gets its
    checks when `newer` is loaded.

    Raises:
        SnapshotDamagedError: `checked_record` rejects a record.

    """
    for record_id in older.differences(newer):
        before = checked_record(older, record_id, shard, shards)
        if before is None:
            continue
        after = checked_record(newer, record_id, shard, shards)
        why = "is missing" if after is None else restore.successor_error(cluster_id, before, after)
        if why is not None:
            return f"record {record_id.hex()[:16]} of shard {shard} {why}"
    return None
