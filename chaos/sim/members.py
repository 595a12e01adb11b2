"""The members of a simulated cluster, revision by revision, as in cluster.json."""

from __future__ import annotations

from uuid import UUID

import msgspec
from msgspec import Struct

from chaos.sim.units import CLUSTER
from cluster.levels import HIGHEST_LEVEL
from cluster.limits import UNDO_S
from cluster.membership.cluster_file import ClusterFile, NodeEntry, Retired, at_level
from cluster.membership.config import ClusterConfig
from cluster.membership.restore_point import Restore
from cluster.state_machine.record import Rules
from cluster.state_machine.restore import guesses_after_restore
from cluster.types import NodeId, Seat
from cluster.workers import WorkerSlot


class SimMembers(Struct, frozen=True):
    """One revision of the cluster's members."""

    seats: dict[NodeId, Seat]
    founders: tuple[NodeId, ...]
    retired: dict[NodeId, NodeId]
    shards: int
    limit: int
    grace_s: float
    revision: int = 0
    epoch: int = 0
    founding_revision: int = 0
    undo_s: int = UNDO_S
    restored_at: int = 0
    """The Unix time at which this life of the vault begins."""

    @property
    def rules(self) -> Rules:
        """The parameters of the state machine in the vault's current epoch."""
        return Rules(CLUSTER, self.limit, self.epoch, self.undo_s, self.restored_at)

    @classmethod
    def founded(
        cls, nodes: int, shards: int, limit: int, grace_s: float, undo_s: int = UNDO_S
    ) -> SimMembers:
        """Return the members of a new cluster, in which each node's id equals its seat."""
        founders = tuple(NodeId(node) for node in range(1, nodes + 1))
        seats = {node: Seat(node) for node in founders}
        return cls(seats, founders, {}, shards, limit, grace_s, undo_s=undo_s)

    def replaced(self, old: NodeId) -> tuple[SimMembers, NodeId]:
        """Give the seat of `old` to a new node; returns the next revision and the new id."""
        new = NodeId(max(*self.seats, *self.retired, old) + 1)
        seats = {node: seat for node, seat in self.seats.items() if node != old}
        seats[new] = self.seats[old]
        after = msgspec.structs.replace(
            self, seats=seats, retired=self.retired | {old: new}, revision=self.revision + 1
        )
        return after, new

    def restored(self, epoch: int, unix_s: int = 0) -> SimMembers:
        """Return the members with which the vault begins after a restore."""
        return msgspec.structs.replace(
            self,
            founders=tuple(sorted(self.seats)),
            epoch=epoch,
            founding_revision=self.revision,
            restored_at=unix_s,
        )

    def cluster_file(self) -> ClusterFile:
        """This revision as the operator's library reads it, without addresses, keys and pins."""
        seats, retired = dict(self.seats), []
        for revision, (old, new) in reversed(list(enumerate(self.retired.items(), start=1))):
            seats[old] = seats[new]
            retired.append(Retired(id=old, seat=seats[old], retired=revision))
        restore = Restore(
            epoch=self.epoch,
            revision=self.founding_revision,
            guesses=guesses_after_restore(self.limit),
            nonce="",
            files=(),
            backups=(),
            ended=(),
            time=self.restored_at,
        )
        cluster = ClusterFile(
            version=1,
            cluster_id=CLUSTER,
            name="simulated",
            shards=self.shards,
            limit=self.limit,
            stated_grace_s=int(self.grace_s),
            threshold=len(self.seats) // 2 + 1,
            nodes=tuple(NodeEntry(node, seats[node], "", "", "", "", "") for node in self.seats),
            check_values={},
            opaque_public_key="",
            revision=self.revision,
            retired=tuple(retired),
            restore=restore if self.epoch else msgspec.UNSET,
            stated_undo_s=self.undo_s if self.undo_s < UNDO_S else msgspec.UNSET,
        )
        return at_level(cluster, HIGHEST_LEVEL)

    def config(self, node_id: NodeId) -> ClusterConfig:
        """The configuration of node `node_id` in this revision."""
        return ClusterConfig(
            cluster_id=CLUSTER,
            node_id=node_id,
            seats=self.seats,
            shards=self.shards,
            limit=self.limit,
            grace_s=self.grace_s,
            threshold=len(self.seats) // 2 + 1,
            founders=self.founders,
            retired=self.retired,
            revision=self.revision,
            worker=WorkerSlot(0, 1, self.shards),
            level=HIGHEST_LEVEL,
            epoch=self.epoch,
            founding_revision=self.founding_revision,
            restored_life=UUID(int=self.epoch) if self.epoch else None,
            undo_s=self.undo_s,
            restored_at=self.restored_at,
        )
