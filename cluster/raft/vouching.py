"""Decides whether this node can confirm, or *vouch*, that an account never had a key (I7).

An entry is stored by three voters before it is committed, but they may hear of the commit much
later. So a node looks at the entries that it has not applied too. One node's confirmation proves
nothing, so `node.api.first_era` collects those of several nodes. The argument is in
state-machine.md, A start without a Barrier.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.raft.state import Group, HostState
    from cluster.types import NodeId, RecordId


def vouch(core: HostState, group: Group, record_id: RecordId) -> tuple[NodeId, ...] | None:
    """Return the shard's voters if the account never had a key, as far as this node knows.

    Returns None if the record has left its first era, or if an unapplied entry may change it.
    """
    record = core.overlay.record(group.shard, record_id)
    if record is not None and record.era != core.config.rules.first_era:
        return None
    return None if group.unapplied.may_change(record_id) else tuple(sorted(group.voters))
