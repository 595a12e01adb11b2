"""The backup service of a simulated vault, and the restore from what it has stored.

Shard files, the nodes' journals of endings, their vote and the loader are the product's. The checks
here compare them with the agreed log (restore.md).
"""

from __future__ import annotations

import random
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from chaos.sim.account import digest
from chaos.sim.units import CLUSTER, MS
from cluster.backup.ended_list import WITNESSES, vote
from cluster.backup.shard_file import ShardFile, open_shard, seal_shard
from cluster.state_hash import decode_hash
from cluster.state_machine.endings import ENTRY
from cluster.state_machine.restore import Ending, guesses_after_restore
from cluster.types import EPOCH_SPAN, RecordId, ShardId
from quorumvault.admin.restore.founder_store import RestoreSource
from quorumvault.admin.restore.reading import contradiction

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from chaos.sim.node import SimNode
    from chaos.sim.reference import Reference
    from chaos.sim.world import World

KEY: Final = digest("backup key")
BACKUP_MS: Final = (1_000, 4_000, 15_000)
"""Mean times between two backups; with the last, many a life ends without one."""
LIST_MS: Final = (200, 1_500)


class ShardCopy(NamedTuple):
    """The records of one shard at a log index."""

    at: int
    pairs: list[tuple[bytes, bytes]]


class BackupStorage:
    """What the service has stored; it outlives the vault."""

    def __init__(self, shards: int) -> None:
        self.copies: list[list[ShardCopy]] = [[] for _ in range(shards)]
        self.named: set[tuple[int, RecordId, Ending]] = set()
        """(seat, record, ending) of all lists."""
        self.seen: dict[tuple[RecordId, int], set[int]] = {}
        """For the check: the seats that had a record ended in an era when they were asked."""
        self.ended: dict[RecordId, int] = {}
        """For the check: the era of each record's last ending in an agreed log."""

    def newest(self, shard: int) -> ShardCopy:
        """The copy with the highest index; an empty one if there is none."""
        return max(self.copies[shard], default=ShardCopy(0, []))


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
        """The node in seat `liar` names every record as locked."""
        self._world, self._reference, self._storage = world, reference, storage
        self._records, self._liar, self._broken = records, liar, broken
        self._random = random.Random(f"{world.seed}/backups")  # noqa: S311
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
        """Like `--node`, it waits for no Barrier: the node may be far behind."""
        if not node.up or not all(each.store.tables["group"] for each in node.workers):
            return
        self.backups += 1
        for shard in map(ShardId, range(self._world.shards)):
            steps = list(seal_shard(node.worker_of(shard).store, KEY, "simulated", shard))
            (file,) = (each for each in steps if isinstance(each, ShardFile))
            if file.index < self._world.members.rules.first_era:
                continue  # a replacement that still waits for its snapshot
            pieces = [each for each in steps if isinstance(each, bytes)]
            state = decode_hash(bytes.fromhex(file.state_hash))
            self._reference.state(node.id, shard, file.index, state, "backup")
            pairs = open_shard(KEY, "simulated", file, pieces)
            self._storage.copies[shard].append(ShardCopy(file.index, pairs))

    def _list_all(self) -> None:
        for node in self._world.alive:
            if node.backlog is None:
                self._list(node)

    def _list(self, node: SimNode) -> None:
        members, storage = self._world.members, self._storage
        seat = members.seats[node.id]
        if seat == self._liar:
            lie = Ending(members.rules.first_era + EPOCH_SPAN // 2, locked=True)
            storage.named |= {(seat, record_id, lie) for record_id in self._records}
            return
        for shard in map(ShardId, range(members.shards)):
            entries = node.worker_of(shard).running.endings()[shard].since(storage.newest(shard).at)
            for record_id, era, locked in ENTRY.iter_unpack(entries):
                storage.named.add((seat, record_id, Ending(era, locked)))
        for record_id in self._records:
            record, _ = node.worker_for(record_id).running.view(record_id)
            if record is not None and record.active is None:
                storage.seen.setdefault((record_id, record.era), set()).add(seat)

    def last_source(self, survivors: Iterable[SimNode]) -> RestoreSource:
        """Back up the survivors of a disaster, and return what the next life loads."""
        storage, shards = self._storage, self._world.shards
        for node in survivors:
            self._back_up(node)
        for shard, copies in enumerate(storage.copies):
            own = sorted(each for each in copies if each.at > self._world.members.rules.first_era)
            for older, newer in pairwise(own):
                if why := contradiction(CLUSTER, shard, shards, older.pairs, newer.pairs):
                    self._broken(f"honest-backup-refused: at {older.at} and {newer.at}: {why}")
        storage.ended |= self._reference.ended
        endings = vote(sorted(storage.named))
        for record_id, ending in endings.items():
            if ending.era > storage.ended.get(record_id, 0):
                self._broken(f"ending-invented: record {record_id.hex()[:8]}: {ending}")
        chosen = [storage.newest(shard).pairs for shard in range(shards)]
        return RestoreSource(chosen.__getitem__, endings, guesses_after_restore(self._world.limit))

    def witnessed_endings(self) -> dict[RecordId, int]:
        """For each record, the last era in which two honest seats had it without a key."""
        return dict(sorted(k for k, seats in self._storage.seen.items() if len(seats) >= WITNESSES))
