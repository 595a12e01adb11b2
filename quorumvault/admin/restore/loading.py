"""Opens backups with the key on a node's token: to load them, or as a rehearsal."""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from msgspec import UNSET

from cluster.backup.document import BackupDamagedError
from cluster.backup.ended_list import agreed_endings, complete_until
from cluster.membership.config import ClusterConfig
from cluster.next_step import replace_node
from cluster.raft.boot import BootRefused, own_stamp
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.record import state_of
from cluster.state_machine.restore import ended
from cluster.storage.data_dir import DataDir
from cluster.storage.format import StoreWrongKeyError
from cluster.storage.layout import layouts, unfinished_move
from hsm import errors
from hsm.probe import open_keys
from hsm.provisioning import with_token
from node.config.hsm_settings import hsm_settings
from node.start import EXIT_CODES
from node.stores import read_stamps
from quorumvault.admin.restore.choice import Choice, Trust, choose, require_storage
from quorumvault.admin.restore.founder_store import (
    RestoreSource,
    checked_records,
    contradiction,
    load_store,
)
from quorumvault.admin.restore.restore_set import (
    RestoreMismatchError,
    check_same_vault,
    open_pinned,
)
from quorumvault.cli import hsm
from quorumvault.cli.backup.output import Bars
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.terminal import console

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from cluster.backup.ended_list import EndedList
    from cluster.membership.cluster_file import ClusterFile
    from cluster.membership.restore_point import PinnedFile, Restore
    from hsm.probe import SeatKeys
    from hsm.settings import HsmSettings
    from node.config.node_toml import NodeConfig
    from quorumvault.admin.restore.founder_store import Pairs
    from quorumvault.admin.restore.restore_set import RestoreSet
    from quorumvault.admin.vault_backup.repository import Repository
    from quorumvault_engines.api import RecordState


@dataclass(frozen=True, slots=True)
class LoadedBackup:
    """What was read, and the number of records in each state after the restore."""

    chosen: Choice
    states: Mapping[RecordState, int]


def load(repository: Repository, node: NodeConfig, cluster: ClusterFile) -> LoadedBackup:
    """Make the node's store from the backups that its cluster file pins."""
    restore = cluster.restore
    if restore is UNSET:
        raise Failure(
            f"{node.cluster_file} names no restore: copy the file that 'quorumvault cluster "
            "restore' wrote there, or rehearse with --check",
            Exit.USAGE,
        )
    config = ClusterConfig.from_file(cluster, cluster.node(node.node_id).id)
    again = "begin again with 'quorumvault cluster restore' and --backup or --without"
    with _refusals(f"use another copy of the storage, or {again}"):
        token, keys = _open_token(node, cluster)
        with failing({BootRefused: Exit.DENIED}):
            own_stamp(with_token(token, read_stamps)[0], config)
        chosen = _pinned(repository, keys.backup_key, cluster, restore)
        endings = agreed_endings(keys.backup_key, cluster, chosen.lists)
        with (
            _data_dir(node, cluster) as directory,
            _reader(repository, keys.backup_key, cluster, chosen.backups) as pairs_of,
        ):
            # Read again under the lock: the node may have run in between.
            stamp = _only_stamp(with_token(token, read_stamps), node)
            source = RestoreSource(pairs_of, endings, restore.guesses)
            states = load_store(
                directory.store, keys.state_key, stamp, config, source, map_bytes=node.map_bytes
            )
    return LoadedBackup(chosen, states)


def _only_stamp(stamped: Sequence[bytes], node: NodeConfig) -> bytes:
    """A backup is loaded into one store; the node's first start divides it among its workers."""
    if len(stamped) > 1:
        raise BootRefused(
            f"node {node.node_id} was started since the restore, and a second load would give"
            f" guesses back: start it, or if its disk is lost, {replace_node(node.node_id)}"
        )
    if layouts(node.data_dir).keys() - {1} and not unfinished_move(node.data_dir):
        raise StoreWrongKeyError
    return stamped[0]


def rehearse(
    repository: Repository, node: NodeConfig, cluster: ClusterFile, wanted: Sequence[str]
) -> LoadedBackup:
    """Read and check what a restore would load now; takes no lock and writes nothing."""
    with _refusals("make a new backup with 'quorumvault cluster backup', and check the storage"):
        key = _open_token(node, cluster)[1].backup_key
        chosen = choose(repository, cluster, Trust(), wanted)
        for manifest in chosen.backups.backups:
            check_same_vault(key, cluster, manifest)
        endings = agreed_endings(key, cluster, chosen.lists)
        states: Counter[RecordState] = Counter()
        with _reader(repository, key, cluster, chosen.backups) as pairs_of:
            for shard in cluster.shard_ids():
                for name, old in checked_records(pairs_of(shard), shard, cluster.shards):
                    record = ended(old, endings.pop(name)) if name in endings else old
                    states[state_of(record, cluster.limit).state] += 1
        states.update(state_of(ended(None, each), cluster.limit).state for each in endings.values())
    return LoadedBackup(chosen, states)


@contextmanager
def _refusals(if_damaged: str) -> Iterator[None]:
    codes = {kind: Exit(code) for kind, code in EXIT_CODES.items()} | hsm.exit_codes()
    codes |= dict.fromkeys(
        (errors.KeyMissing, errors.KeyMismatch, errors.StampMissing), Exit.DENIED
    )
    codes |= dict.fromkeys((BootRefused, RestoreMismatchError), Exit.CONFLICT)
    try:
        with failing(codes):
            yield
    except (BackupDamagedError, SnapshotDamagedError) as error:
        raise Failure(f"{error}; nothing was loaded: {if_damaged}", Exit.DEGRADED) from error


def _open_token(node: NodeConfig, cluster: ClusterFile) -> tuple[HsmSettings, SeatKeys]:
    token = hsm_settings(node)
    return token, with_token(token, partial(open_keys, seat=hsm.seat_of(cluster, node.node_id)))


def _pinned(repository: Repository, key: bytes, cluster: ClusterFile, restore: Restore) -> Choice:
    backups = open_pinned(key, cluster, restore)
    require_storage(repository)
    lists = [_pinned_list(repository, pin) for pin in restore.ended]
    # The custodians approved `ended_until` without seeing the lists, so verify it here.
    if complete_until(cluster, lists, backups.indices) != restore.ended_until:
        raise RestoreMismatchError("misstates until when its lists name locks and deletions")
    return Choice(backups, lists, restore.ended_until)


def _pinned_list(repository: Repository, pin: PinnedFile) -> EndedList:
    """Read the pinned copy of a list, or the original if this storage has no such copy."""
    copied = repository.storage.size(repository.ended_name(pin.name, pinned=True)) is not None
    found = repository.ended_list(pin.name, pinned=copied)
    if found.sha256 != pin.sha256:
        raise BackupDamagedError(f"list {pin.name} is not the one that cluster.json pins")
    return found


@contextmanager
def _data_dir(node: NodeConfig, cluster: ClusterFile) -> Iterator[DataDir]:
    directory = DataDir.claim(node.data_dir, cluster.cluster_id, node.node_id)
    try:
        yield directory
    except StoreWrongKeyError as error:
        raise Failure(
            f"data directory {node.data_dir} has the store of another token: move it away, or set "
            "data_dir to a new directory",
            Exit.CONFLICT,
        ) from error
    finally:
        directory.release()


@contextmanager
def _reader(
    repository: Repository, key: bytes, cluster: ClusterFile, backups: RestoreSet
) -> Iterator[Callable[[int], Pairs]]:
    """A function that reads a shard, and compares it with another node's earlier state."""
    sizes = [each.summary.shards[shard].size for shard, each in enumerate(backups.sources)]

    def pairs_of(shard: int) -> Pairs:
        source, second = backups.source(shard), backups.second(shard)
        pairs = repository.read_shard(key, source, shard)
        if second is not None:
            older = repository.read_shard(key, second, shard)
            if why := contradiction(cluster.cluster_id, shard, cluster.shards, older, pairs):
                new, old = source.summary, second.summary
                raise Failure(
                    f"backup {new.id} contradicts backup {old.id} ({why}), so node {new.node} or "
                    f"{old.node} is faulty or compromised; nothing was loaded: leave that node out "
                    "with 'quorumvault cluster restore --without NODE'",
                    Exit.CONFLICT,
                )
        bars.advance(sizes[shard])
        return pairs

    with Bars(console) as bars:
        bars.phase("read", sum(sizes))
        yield pairs_of
