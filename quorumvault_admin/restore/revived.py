"""Counts the locked or deleted keys that a restore brings back, for the custodians to see.

These keys come back because the restore leaves out some lists of endings. The operator cannot count
them, because the lists and the backups are sealed.
"""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.record import shown
from cluster.state_machine.restore import ended
from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.ended_list import agreed_endings
from quorumvault_admin.errors import AdminError, DegradedError
from quorumvault_admin.restore.choice import require_storage
from quorumvault_admin.restore.reading import checked_record

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from cluster.membership.restore_point import PinnedFile, Restore
    from cluster.state_machine.record import Record
    from quorumvault_admin.restore.restore_set import RestoreSet
    from quorumvault_admin.vault_backup.repository import Repository


@dataclass(frozen=True, slots=True)
class RevivedKeys:
    """Counts the keys that a restore brings back, by whether they had been locked or deleted."""

    locked: int
    deleted: int


def require_left_out(repository: Repository, left_out: Iterable[PinnedFile]) -> None:
    """Fail unless the storage has the lists of endings that a restore leaves out.

    This check needs no decryption key.
    """
    require_storage(repository)
    with _admin_errors():
        for pin in left_out:
            repository.pinned_list(pin.name, pin.sha256)


def count_revived(
    repository: Repository, key: bytes, backups: RestoreSet, restore: Restore
) -> RevivedKeys:
    """Count the keys that come back only because the restore leaves out lists of endings."""
    with _admin_errors():
        locks = [record.locked for record in _spared(repository, key, backups, restore)]
    return RevivedKeys(sum(locks), len(locks) - sum(locks))


@contextmanager
def _admin_errors() -> Iterator[None]:
    try:
        yield
    except (BackupDamagedError, SnapshotDamagedError) as error:
        raise DegradedError(
            f"{error}, so the revived keys cannot be counted: give --from the storage that "
            "'quorumvault cluster restore' used"
        ) from error
    except OSError as error:
        raise AdminError(f"{error}: check space and permissions of $TMPDIR") from error


def _spared(
    repository: Repository, key: bytes, backups: RestoreSet, restore: Restore
) -> Iterator[Record]:
    """Yield each record whose key comes back because the restore leaves out lists of endings.

    The record is yielded in the state that it would have if all lists were applied.
    """
    cluster, moves = backups.cluster, bool(restore.moved_keys)
    limit = cluster.limit
    applied, every = (
        (repository.pinned_list(pin.name, pin.sha256) for pin in pins)
        for pins in (restore.ended, (*restore.ended, *(restore.left_out or ())))
    )
    with (
        agreed_endings(key, cluster, applied, moves=moves) as applied_in,
        agreed_endings(key, cluster, every, moves=moves) as listed_in,
    ):
        for shard in cluster.shard_ids():
            kept, listed = applied_in(shard), listed_in(shard)
            if kept == listed:
                continue
            pairs = repository.read_shard(key, backups.source(shard), shard)
            for record_id in sorted(listed):
                record = checked_record(pairs, record_id, shard, cluster.shards)
                if record is None:
                    continue
                loaded = ended(record, kept[record_id], limit) if record_id in kept else record
                otherwise = ended(record, listed[record_id], limit)
                if _reach(loaded) > _reach(otherwise):
                    yield otherwise


def _reach(record: Record) -> int:
    """Rank how available a record's key is.

    Return 2 for an active key, 1 for a deleted key that its tenant can bring back, and 0 for no
    key.
    """
    return (record.active is not None) + (shown(record).active is not None)
