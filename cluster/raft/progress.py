"""What a shard's leader knows about the other members, with names for the fields of raft-rs."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from cluster.types import NodeId

if TYPE_CHECKING:
    from quorumvault_engines._engines import GroupStatus


class Replication(IntEnum):
    """How the leader sends entries to a member."""

    PROBE = 0
    """The leader sends one message at a time, until it finds where the two logs match."""
    REPLICATE = 1
    """The leader sends entries as they arrive, without waiting for answers."""
    SNAPSHOT = 2
    """The leader sends no entries until the member has installed a snapshot."""


class Progress(NamedTuple):
    """How far one member has come, as its leader sees it."""

    matched: int
    """The highest index that the member is known to have."""
    recently_active: bool
    """The leader has heard from the member since the current election timeout began."""
    replication: Replication

    def is_replicating(self, last_index: int) -> bool:
        """Whether the member is receiving entries or already has all of them.

        A member that was unavailable stays in the probe state until the next entry, and a quiet
        shard may never get one.
        """
        is_complete = self.replication is Replication.PROBE and self.matched == last_index
        return self.replication is Replication.REPLICATE or is_complete


def progress_by_node(status: GroupStatus) -> dict[NodeId, Progress]:
    """The progress of each member, including the leader's own; empty on any other node."""
    return {
        NodeId(node): Progress(matched, recently_active, Replication(state))
        for node, matched, _next_index, recently_active, state in status.progress
    }
