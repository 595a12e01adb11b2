"""A node's stage of a restore: open the backups with the key on its HSM token, and load them."""

from __future__ import annotations

import shutil
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import UNSET

from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from cluster.raft.boot import BootRefused, own_stamp
from cluster.raft.hsm_stamp import enrolment
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.restore import guesses_after_restore
from cluster.storage import census, layout
from cluster.storage.data_dir import DataDir, DataDirError, DataDirForeignError, DataDirInUseError
from cluster.storage.format import (
    StoreError,
    StoreForeignError,
    StoreInUseError,
    StoreWrongKeyError,
)
from cluster.storage.store import LmdbStore
from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.ended_list import agreed_endings, complete_until, outline
from hsm import stamps
from hsm.errors import KeyMismatch, KeyMissing, StampMissing
from hsm.probe import open_keys
from hsm.provisioning import with_token
from node.config import node_toml
from node.config.hsm_settings import hsm_settings
from node.startup import move
from node.startup.stores import read_stamps
from quorumvault._cores import usable_cores
from quorumvault.storage.progress import SILENT
from quorumvault_admin.errors import (
    AdminError,
    ConflictError,
    DegradedError,
    DeniedError,
    InvalidInputError,
    translating,
)
from quorumvault_admin.memory import available_memory
from quorumvault_admin.restore import next_life
from quorumvault_admin.restore.choice import Choice, choose, require_storage
from quorumvault_admin.restore.founder_store import ASIDE, check_may_load, load_stores
from quorumvault_admin.restore.history import RestoreHistory
from quorumvault_admin.restore.known_until import known_until
from quorumvault_admin.restore.lists import Revival
from quorumvault_admin.restore.parallel import memory_for_one_store, stores_at_once
from quorumvault_admin.restore.reading import shard_reader
from quorumvault_admin.restore.records import RestoreSource, restored_pieces
from quorumvault_admin.restore.restore_set import (
    RestoreMismatchError,
    check_same_vault,
    open_pinned,
)
from quorumvault_admin.restore.room import check_room
from quorumvault_admin.restore.trust import Trust
from quorumvault_admin.seats import HSM_ERRORS, seat_of
from quorumvault_admin.vault_backup.repository import Repository

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from hsm.probe import SeatKeys
    from hsm.settings import HsmSettings
    from node.config.node_toml import NodeConfig
    from quorumvault.storage.client import Storage
    from quorumvault.storage.progress import Progress
    from quorumvault_engines.api import RecordState

_ERRORS: Final[Mapping[type[Exception], type[AdminError]]] = {
    KeyMissing: DeniedError,
    KeyMismatch: DeniedError,
    StampMissing: DeniedError,
    BootRefused: ConflictError,
    DataDirError: InvalidInputError,
    DataDirForeignError: ConflictError,
    DataDirInUseError: ConflictError,
    StoreError: AdminError,
    StoreForeignError: ConflictError,
    StoreInUseError: ConflictError,
}


@dataclass(frozen=True, slots=True)
class LoadedBackup:
    """The backups and lists of endings that a node has read, and its count of records by state."""

    chosen: Choice
    states: Mapping[RecordState, int]


def read_config(path: Path) -> tuple[NodeConfig, ClusterFile]:
    """Read a node's TOML file and its cluster file, in which the node must be a member."""
    errors = (node_toml.ConfigError, cluster_file.ClusterFileError)
    with translating(dict.fromkeys(errors, InvalidInputError)):
        node = node_toml.load(path)
        cluster = cluster_file.load(node.cluster_file)
        cluster.node(node.node_id)
    return node, cluster


def restore_node(
    node: NodeConfig, cluster: ClusterFile, storage: Storage, progress: Progress = SILENT
) -> LoadedBackup:
    """Create the node's stores from the backups that its cluster file names.

    Neither the operator nor the storage is trusted here, only the HSM token that the custodians
    enrolled. The stores are created by the last steps, so after any failure nothing is loaded.
    """
    restore = cluster.restore
    if restore is UNSET:
        raise InvalidInputError(
            f"{node.cluster_file} names no restore: copy the file that 'quorumvault cluster "
            "restore' wrote there, or rehearse with --check"
        )
    config = ClusterConfig.from_file(cluster, cluster.node(node.node_id).id)
    repository = Repository(storage, cluster.cluster_id)
    again = "begin again with 'quorumvault cluster restore' and --backup or --without"
    with _admin_errors(if_damaged=f"use another copy of the storage, or {again}"):
        # 1. Check that the custodians enrolled this token for this restore. The token's stamp
        #    has a hash of the restore in cluster.json, so nobody can swap the backups afterwards.
        token = hsm_settings(node)
        keys = _open_keys(token, node, cluster)
        with translating({BootRefused: DeniedError}):
            own_stamp(with_token(token, read_stamps)[0], config)

        # 2. Check that this vault sealed the backups, and that cluster.json agrees with them on
        #    everything that a restore must not change, such as the limit of guesses.
        backups = open_pinned(keys.backup_key, cluster, restore)

        # 3. Read the lists of endings. The custodians saw only the time until which the lists are
        #    complete, so check that the lists really cover that time.
        #    An ending counts only if two seats name it.
        require_storage(repository)
        lists = [outline(repository.pinned_list(pin.name, pin.sha256)) for pin in restore.ended]
        if complete_until(cluster, lists, backups.indices) != restore.ended_until:
            raise RestoreMismatchError(
                "misstates the time until which its lists of locks and deletions are complete"
            )
        whole, moves = map(repository.whole, lists), bool(restore.moved_keys)
        agreed = agreed_endings(keys.backup_key, cluster, whole, moves=moves)

        # 4. Lock the data directory, so that the node cannot start. Then read the stamps again,
        #    because the node may have run since step 1. A second load would give used guesses back.
        with agreed as endings, _locked_data_dir(node, cluster) as directory:
            stamped = with_token(token, read_stamps)
            check_may_load(stamped, config)

            # 5. Remove what an interrupted load has left, and check that the stores will fit.
            loader = _Loader(node, config, directory, token, keys.state_key, len(stamped))
            loader.remove_leftovers()
            warnings = check_room(node, backups)

            # 6. Build the workers' stores. Each shard is compared with another seat's backup while
            #    it is read. The finished stores are checked, and then renamed into place.
            needed = memory_for_one_store(backups, lists)
            cores = min(usable_cores(), node.workers)
            at_once = stores_at_once(cores, available_memory(), needed, node.store.map_bytes)
            pairs_of = shard_reader(repository, keys.backup_key, backups, progress, at_once)
            states = loader.load(RestoreSource(pairs_of, endings, restore.guesses), at_once)
    return LoadedBackup(Choice(backups, lists, known_until(backups, lists), warnings), states)


@dataclass(frozen=True, slots=True)
class _Loader:
    """Loads a node's stores from backups into a locked data directory.

    An earlier load may have used another number of workers. The loader then changes that number
    with the same marker file and HSM stamps as a node that moves its shards at its start
    (`node.startup.move`).
    """

    node: NodeConfig
    config: ClusterConfig
    directory: DataDir
    token: HsmSettings
    state_key: bytes = field(repr=False)
    stamped: int
    """The number of workers for which the HSM token has stamps. It is 1, unless an earlier load
    used more workers."""

    def remove_leftovers(self) -> None:
        """Remove the temporary files that an interrupted load has left behind.

        Raises:
            StoreWrongKeyError: a store was made with another HSM token. Nothing was removed.

        """
        root = self.directory.path
        for file in layout.data_files(root):
            LmdbStore.open(file.parent, self.state_key, map_bytes=self.node.store.map_bytes).close()
        if unfinished := layout.unfinished_move(root):
            self._clean_up(*unfinished, keep=self.stamped)
        for aside in (*root.glob(f"*/{ASIDE}"), *root.glob(f"*/*/{ASIDE}")):
            shutil.rmtree(aside)

    def load(self, source: RestoreSource, at_once: int) -> Mapping[RecordState, int]:
        """Load the stores, up to `at_once` at a time, and give the HSM token a stamp for each."""
        workers, config = self.node.workers, self.config
        paths = layout.store_paths(self.directory.path, workers)
        map_bytes = self.node.store.map_bytes
        load = partial(
            load_stores, paths, self.state_key, config, source, map_bytes, at_once=at_once
        )
        if workers == self.stamped:
            return load()
        states = load(partial(move.begin, self.directory, self.stamped, workers))
        fresh = [enrolment(config.life_id, config.node_id)] * workers
        with_token(self.token, lambda token: stamps.write(token, move.stamp_workers(token, fresh)))
        self._clean_up(self.stamped, workers, keep=workers)
        return states

    def _clean_up(self, source: int, target: int, *, keep: int) -> None:
        move.clean_up(self.directory, partial(with_token, self.token), source, target, keep=keep)


def rehearse(
    node: NodeConfig,
    cluster: ClusterFile,
    storage: Storage,
    wanted: Sequence[str],
    progress: Progress = SILENT,
) -> LoadedBackup:
    """Rehearse a restore on this node: read and check the backups, but write nothing.

    It uses the backups whose ids are in `wanted`, or else those that a restore would choose now. It
    takes no lock, so the node may be running, and it reads one shard at a time to spare that node.
    In the check for disk space, the space of the node's present stores counts as free.
    """
    repository = Repository(storage, cluster.cluster_id)
    advice = "make a new backup with 'quorumvault cluster backup', and check the storage"
    with _admin_errors(if_damaged=advice):
        key = _open_keys(hsm_settings(node), node, cluster).backup_key
        history = RestoreHistory.read(repository, cluster, None)
        chosen = choose(history, cluster, Trust(), wanted, Revival(), progress=progress)
        for manifest in chosen.backups.backups:
            check_same_vault(key, cluster, manifest)
        warnings = check_room(node, chosen.backups, layout.data_files(node.data_dir))
        after = next_life.cluster_file(
            repository, cluster, cluster.nodes, chosen, again=True, moved=False
        )
        config = ClusterConfig.from_file(after, cluster.node(node.node_id).id)
        lists = map(repository.whole, chosen.lists)
        with agreed_endings(key, cluster, lists, moves=False) as ended:
            pairs_of = shard_reader(repository, key, chosen.backups, progress)
            source = RestoreSource(pairs_of, ended, guesses_after_restore(cluster.limit))
            states: Counter[RecordState] = Counter()
            for shard in cluster.shard_ids():
                chunks = (each.records.packed() for each in restored_pieces(config, source, shard))
                states += census.of_records(chunks, shard, cluster.shards, cluster.limit).states
    return LoadedBackup(replace(chosen, warnings=[*chosen.warnings, *warnings]), states)


@contextmanager
def _admin_errors(*, if_damaged: str) -> Iterator[None]:
    """Raise the errors of the HSM token, the store and the backups as errors of this library.

    `if_damaged` is the advice to add to the message if a backup is damaged.
    """
    try:
        with translating(HSM_ERRORS), translating(_ERRORS):
            yield
    except (BackupDamagedError, SnapshotDamagedError) as error:
        raise DegradedError(f"{error}; nothing was loaded: {if_damaged}") from error
    except OSError as error:
        raise AdminError(f"{error}: check space and permissions of data_dir and $TMPDIR") from error


def _open_keys(token: HsmSettings, node: NodeConfig, cluster: ClusterFile) -> SeatKeys:
    return with_token(token, partial(open_keys, seat=seat_of(cluster, node.node_id)))


@contextmanager
def _locked_data_dir(node: NodeConfig, cluster: ClusterFile) -> Iterator[DataDir]:
    directory = DataDir.claim(node.data_dir, cluster.cluster_id, node.node_id)
    try:
        yield directory
    except StoreWrongKeyError as error:
        raise ConflictError(
            f"data directory {node.data_dir} has the store of another token: move it away, or set "
            "data_dir to a new directory"
        ) from error
    finally:
        directory.release()
