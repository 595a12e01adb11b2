"""The cluster file as the Raft host uses it, and the check of a newer one.

A newer file may only raise the level, retire members and name their successors. A retired id never
returns: that node has voted, and must not vote again with an empty disk (I8).
"""

from __future__ import annotations

from collections.abc import Mapping
from uuid import UUID

import msgspec
from msgspec import Struct

from cluster.levels import LOWEST_WRITTEN_LEVEL
from cluster.limits import UNDO_S
from cluster.membership.cluster_file import ClusterFile, retirement_notice
from cluster.state_machine.record import Rules
from cluster.types import NodeId, Seat, check
from cluster.workers import WorkerSlot

# ruff: noqa: TC003 - msgspec reads the annotations at run time


class ClusterConfig(Struct, frozen=True, forbid_unknown_fields=True):
    """What the host of node `node_id` needs from the cluster file."""

    cluster_id: UUID
    node_id: NodeId
    seats: Mapping[NodeId, Seat]
    """The members, one per seat; every shard is changed until it has exactly these members."""
    shards: int
    limit: int
    grace_s: float
    threshold: int
    founders: tuple[NodeId, ...]
    """The members with which the vault was created or last restored, in ascending order. They are
    the first voters of every shard."""
    retired: Mapping[NodeId, NodeId]
    """Each replaced node and its successor."""
    revision: int
    worker: WorkerSlot
    """The worker that this host runs in, with its shards. The field `shards` counts those of the
    whole vault."""
    level: int = LOWEST_WRITTEN_LEVEL
    """The level at which the node writes, which may be above that of its cluster file."""
    epoch: int = 0
    founding_revision: int = 0
    restored_life: UUID | None = None
    """The life id, if the vault was restored."""
    undo_s: int = UNDO_S
    restored_at: int = 0

    @classmethod
    def from_file(
        cls, cluster: ClusterFile, node_id: NodeId, worker: WorkerSlot | None = None
    ) -> ClusterConfig:
        """Return the configuration of `node_id`, which may be a member or a retired node.

        Without `worker`, the host has all shards.

        Raises:
            ClusterFileError: no node has or had this id.

        """
        retired = {
            gone: successor
            for gone in sorted(cluster.retired_ids())
            if (successor := cluster.successor(gone)) is not None
        }
        if node_id not in retired:
            cluster.node(node_id)
        return cls(
            cluster_id=cluster.cluster_id,
            node_id=node_id,
            seats={entry.id: entry.seat for entry in cluster.nodes},
            shards=cluster.shards,
            limit=cluster.limit,
            grace_s=float(cluster.grace_s),
            threshold=cluster.threshold,
            founders=cluster.founders(),
            retired=retired,
            revision=cluster.revision,
            worker=worker or WorkerSlot(0, 1, cluster.shards),
            level=max(cluster.level, LOWEST_WRITTEN_LEVEL),
            epoch=cluster.epoch,
            founding_revision=cluster.founding_revision,
            restored_life=cluster.life_id if cluster.epoch else None,
            undo_s=cluster.undo_s,
            restored_at=cluster.restored_at,
        )

    @property
    def begins_with_backup(self) -> bool:
        """Whether this node is a founder of a restored vault, and so must start from a backup."""
        return self.epoch > 0 and self.node_id in self.founders

    def for_worker(self, worker: WorkerSlot) -> ClusterConfig:
        """Return the configuration of another worker of this node."""
        return msgspec.structs.replace(self, worker=worker)

    @property
    def life_id(self) -> UUID:
        """The id of the vault's present life, which is the time from one restore to the next."""
        return self.restored_life or self.cluster_id

    @property
    def rules(self) -> Rules:
        """The settings that the state machine needs to apply commands."""
        return Rules(self.cluster_id, self.limit, self.epoch, self.undo_s, self.restored_at)

    @property
    def majority(self) -> int:
        """More than half of the seats."""
        return len(self.seats) // 2 + 1

    def retirement(self) -> str | None:
        """Return the message with which this node ends if it was replaced, else None."""
        successor = self.retired.get(self.node_id)
        if successor is None:
            return None
        return retirement_notice(self.node_id, successor, self.revision)


def is_newer(old: ClusterConfig, new: ClusterConfig) -> bool:
    """Return True if `new` has a later revision or level than `old`, False if they are equal.

    Raises:
        InvariantError: `new` is for another cluster or node, has an older revision or level, or
            does not continue the membership history of `old`.

    """
    if old == new:
        return False
    check(
        new.level >= old.level,
        f"cluster.json: level {new.level} is below level {old.level}, which this node uses: use"
        " the newest file",
    )
    old = msgspec.structs.replace(old, level=new.level)
    if old == new:
        return True
    members = {"seats": new.seats, "retired": new.retired, "revision": new.revision}
    check(
        msgspec.structs.replace(old, **members) == new,
        "cluster.json: it differs from the one in use in more than the members: restore the"
        " vault's own file",
    )
    check(
        new.revision > old.revision and new.retired.items() >= old.retired.items(),
        f"cluster.json: revision {new.revision} does not continue revision {old.revision}, which"
        " this node uses: use the newest file",
    )
    check(
        not new.retired.keys() & new.seats.keys()
        and sorted(new.seats.values()) == sorted(old.seats.values()),
        f"cluster.json: revision {new.revision} does not have exactly one node for each seat, or"
        " has a replaced node among the members: use the file that 'quorumvault member replace'"
        " wrote",
    )
    return True


def membership_diff(old: ClusterConfig, new: ClusterConfig) -> tuple[list[NodeId], list[NodeId]]:
    """Return the removed and the added members, each ascending."""
    return sorted(old.seats.keys() - new.seats.keys()), sorted(new.seats.keys() - old.seats.keys())
