"""The backup service of a simulated vault, and the restore from what it has stored.

The product's code writes the backups, chooses among them and reads them. It also counts the
*endings* that the nodes report, which are the locks and deletions of registrations. The checks here
compare the results with the agreed log (docs/spec/restore.md).
"""

from __future__ import annotations

import random
from functools import cache
from itertools import pairwise
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Final, NamedTuple

from cryptography import x509

from chaos.sim.account import digest
from chaos.sim.units import CLUSTER, MS
from cluster.limits import UNDO_S
from cluster.state_hash import decode_hash
from cluster.state_machine.commands import MAX_TIME_MS
from cluster.state_machine.record import HiddenRecord
from cluster.state_machine.restore import (
    AGREEING_SEATS,
    KEPT_SPAN,
    Ending,
    Hiding,
    Listed,
    Move,
    Reports,
    guesses_after_restore,
)
from cluster.transport import certificates
from cluster.types import EPOCH_SPAN, RecordId, ShardId
from cluster.vault_backup.document import Author, new_id
from cluster.vault_backup.ended_list import unpack, vote
from cluster.vault_backup.manifest import read_manifest, write_manifest
from cluster.vault_backup.shard_file import ShardFile, open_shard, seal_shard
from quorumvault.storage.client import Storage
from quorumvault_admin.errors import AdminError
from quorumvault_admin.restore.choice import choose
from quorumvault_admin.restore.history import RestoreHistory
from quorumvault_admin.restore.lists import Revival
from quorumvault_admin.restore.reading import contradiction, shard_reader
from quorumvault_admin.restore.records import RestoreSource
from quorumvault_admin.restore.restore_set import RestoreSet
from quorumvault_admin.restore.trust import Trust
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_engines._engines import Pairs
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from chaos.sim.node import SimNode
    from chaos.sim.reference import Reference
    from chaos.sim.world import World
    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import NodeId
    from cluster.vault_backup.manifest import Manifest

KEY: Final = digest("backup key")
BACKUP_MS: Final = (1_000, 4_000, 15_000)
"""The mean times between backups. With the longest, a vault is often lost before any backup."""
LIST_MS: Final = (200, 1_500)


class ShardCopy(NamedTuple):
    """The records of one shard at a log index."""

    at: int
    pairs: Pairs


class StoredBackup(NamedTuple):
    """A backup's `backup.json`, and the sealed file of each shard."""

    manifest: Manifest
    files: list[bytes]


@cache
def _authority() -> certificates.Authority:
    """The CA of all simulated nodes. Its key is random, but no result depends on that key."""
    return certificates.create_authority("simulated")


@cache
def _author(node: NodeId, epoch: int) -> Author:
    """The keys with which a node seals and signs its backups in one life of the vault."""
    issued = certificates.issue(
        _authority(),
        uri=certificates.node_uri(CLUSTER, node),
        hosts=(),
        days=1,
        server=False,
        client=True,
        restore_epoch=epoch,
    )
    return Author(KEY, issued.cert_pem, issued.key_pem)


def entries_of(listed: Ending | Reports | None) -> Sequence[Ending | Hiding]:
    """Return each seat's latest report of a record's lock or deletion.

    `listed` is the record's entry in a list of endings. If it is a single `Ending`, two seats have
    agreed on it, so it is returned twice.
    """
    if listed is None:
        return ()
    return listed.entries if isinstance(listed, Reports) else (listed, listed)


def confirmed(entries: Sequence[Ending | Hiding]) -> Ending:
    """Return the latest lock or deletion that at least two seats' reports support.

    That is the second highest entry. With fewer than two entries, the result has the era 0.
    """
    endings = sorted(Ending(each.era, isinstance(each, Ending) and each.locked) for each in entries)
    return endings[-2] if len(endings) > 1 else Ending(0, locked=False)


class BackupStorage:
    """The backups and the lists of endings that the service has stored. They outlive the vault."""

    def __init__(self, shards: int) -> None:
        self.backups: list[StoredBackup] = []
        self.indices = [0] * shards
        """The log index from which each shard would be restored now."""
        self.named: set[tuple[int, RecordId, Ending | Hiding | Move]] = set()
        """Every ending that a node has reported, as (seat, record id, ending)."""
        self.seen: dict[tuple[RecordId, int], set[int]] = {}
        """For each record and era, the honest seats at which the record had no key. Only the checks
        use this."""
        self.seen_hidden: dict[tuple[RecordId, int], set[int]] = {}
        """For each record and era, the honest seats at which the record had a hidden key."""
        self.gone: set[bytes] = set()
        """The registrations that have ended for good in the agreed logs."""
        self.has_lies = False
        self.ended: dict[RecordId, int] = {}
        """The era of each record's last ending in the agreed logs. Only the checks use this."""

    def add(self, cluster: ClusterFile, backup: StoredBackup) -> None:
        """Store a backup."""
        self.backups.append(backup)
        self.indices = RestoreSet(cluster, tuple(each.manifest for each in self.backups)).indices

    def chosen_records(self, cluster: ClusterFile) -> list[Pairs]:
        """Put all backups into a folder, and return the shards that a real restore reads from it.

        Raises:
            AdminError: the restore refuses these backups.

        """
        trust = Trust(authorities=x509.load_pem_x509_certificates(_authority().cert_pem))
        with TemporaryDirectory() as folder, Storage(folder) as storage:
            repository = Repository(storage, CLUSTER)
            for manifest, files in self.backups:
                for shard, data in enumerate(files):
                    storage.put(repository.shard_name(manifest.summary.id, shard), data)
                storage.put(repository.manifest_name(manifest.summary.id), manifest.data)
            chosen = choose(
                RestoreHistory.read(repository, cluster, None), cluster, trust, (), Revival()
            )
            pairs_of = shard_reader(repository, KEY, chosen.backups)
            return [pairs_of(shard) for shard in cluster.shard_ids()]


class BackupService:
    """Asks random nodes for backups and all nodes for endings, during one life of the vault."""

    def __init__(
        self,
        world: World,
        reference: Reference,
        storage: BackupStorage,
        records: Sequence[RecordId],
        liar: int,
        broken: Callable[[str], None],
    ) -> None:
        """Start the service.

        The node in seat `liar` falsely reports that every record is locked or deleted.
        """
        self._world, self._reference, self._storage = world, reference, storage
        self._records, self._liar, self._report_violation = records, liar, broken
        self._random = random.Random(f"{world.seed}/backups")  # noqa: S311
        self._copies: list[list[ShardCopy]] = [[] for _ in range(world.shards)]
        self.backups = 0
        self._repeat(self._random.choice(BACKUP_MS), self._back_up_any)
        self._repeat(self._random.choice(LIST_MS), self._list_all)

    def _repeat(self, mean_ms: int, call: Callable[[], None]) -> None:
        def due() -> None:
            call()
            self._repeat(mean_ms, call)

        self._world.at(int(self._random.expovariate(1 / mean_ms) * MS), due)

    def _back_up_any(self) -> None:
        self._back_up(self._random.choice(list(self._world.nodes.values())))

    def _back_up(self, node: SimNode) -> None:
        """Back up one node without a Barrier, as `--node` does. The backup may be far behind."""
        if not node.up or not all(each.store.tables["group"] for each in node.workers):
            return
        members, storage = self._world.members, self._storage
        second = len(storage.backups)  # only the order of the backups' times matters
        backup_id, files, sealed = new_id(second, node.id), [], []
        for shard in map(ShardId, range(members.shards)):
            steps = list(seal_shard(node.worker_of(shard).store, KEY, backup_id, shard))
            (file,) = (each for each in steps if isinstance(each, ShardFile))
            if file.index < members.rules.first_era:
                # A real replacement node also refuses a backup until it has all its snapshots.
                return
            state = decode_hash(bytes.fromhex(file.state_hash))
            self._reference.check_state(node.id, shard, file.index, state, "backup")
            files.append(file)
            sealed.append(b"".join(each for each in steps if isinstance(each, bytes)))
        cluster, author = members.cluster_file(), _author(node.id, members.epoch)
        manifest = write_manifest(author, cluster, backup_id, files, time=second, barrier=False)
        storage.add(cluster, StoredBackup(read_manifest(manifest), sealed))
        for copies, file, data in zip(self._copies, files, sealed, strict=True):
            copies.append(ShardCopy(file.index, open_shard(KEY, backup_id, file, [data])))
        self.backups += 1

    def _list_all(self) -> None:
        for node in self._world.alive:
            if node.backlog is None:
                self._list(node)

    def _list(self, node: SimNode) -> None:
        members, storage = self._world.members, self._storage
        seat = members.seats[node.id]
        if seat == self._liar:
            storage.named |= {(seat, each, self._lie(each)) for each in self._records}
            storage.has_lies = True
            return
        for shard in map(ShardId, range(members.shards)):
            entries = node.worker_of(shard).running.endings()[shard].since(storage.indices[shard])
            storage.named |= {(seat, *each) for each in unpack(entries, moves=True)}
        for record_id in self._records:
            record, _ = node.worker_for(record_id).running.view(record_id)
            if record is not None and record.active is None:
                seen = storage.seen_hidden if isinstance(record, HiddenRecord) else storage.seen
                seen.setdefault((record_id, record.era), set()).add(seat)

    def _lie(self, record_id: RecordId) -> Ending | Hiding:
        """Return a false report: the record is locked, or its key was deleted at an absurd time."""
        members, key = self._world.members, self._reference.keys.by_record.get(record_id)
        era, kind = members.rules.first_era + EPOCH_SPAN // 2, record_id[-1] % 3
        if key is None or members.undo_s == UNDO_S or kind == 2:
            return Ending(era, locked=True)
        return Hiding(era + key.list_era % KEPT_SPAN, key.id, kind * (MAX_TIME_MS - 1))

    def last_source(self, survivors: Iterable[SimNode]) -> RestoreSource:
        """Back up the nodes that survive a disaster, and return the data for the restore."""
        storage, shards = self._storage, self._world.shards
        for node in survivors:
            self._back_up(node)
        for shard, copies in enumerate(self._copies):
            own = [each for each in copies if each.at > self._world.members.rules.first_era]
            for older, newer in pairwise(sorted(own, key=lambda each: each.at)):
                if why := contradiction(CLUSTER, shard, shards, older.pairs, newer.pairs):
                    self._report_violation(
                        f"honest-backup-refused: at {older.at} and {newer.at}: {why}"
                    )
        storage.ended |= self._reference.ended
        storage.gone |= self._reference.keys.gone
        endings = vote(storage.named)
        for record_id, ending in endings.items():
            if confirmed(entries_of(ending)).era > storage.ended.get(record_id, 0):
                self._report_violation(f"ending-invented: record {record_id.hex()[:8]}: {ending}")
        guesses = guesses_after_restore(self._world.limit)
        by_shard: list[dict[RecordId, Listed]] = [{} for _ in range(shards)]
        for record_id, ending in endings.items():
            by_shard[shard_of(record_id, shards)][record_id] = ending
        return RestoreSource(self._choose().__getitem__, by_shard.__getitem__, guesses)

    def _choose(self) -> list[Pairs]:
        """Choose backups as a real restore does, and check that each shard gets its newest one."""
        # Without any backup a real restore is refused. The simulation goes on with no records.
        chosen: list[Pairs] = [Pairs(b"") for _ in self._copies]
        if self._storage.backups:
            try:
                chosen = self._storage.chosen_records(self._world.members.cluster_file())
            except AdminError as error:
                self._report_violation(f"honest-backup-refused: {error}")
                return chosen
        for shard, copies in enumerate(self._copies):
            newest = max(copies, key=lambda each: each.at, default=None)
            if newest is not None and chosen[shard].differences(newest.pairs):
                self._report_violation(f"older-backup-chosen: shard {shard} has index {newest.at}")
        return chosen


def agreed_eras(seen: dict[tuple[RecordId, int], set[int]]) -> dict[RecordId, int]:
    """Return, for each record, the latest era that at least two honest seats have seen."""
    return dict(sorted(key for key, seats in seen.items() if len(seats) >= AGREEING_SEATS))
