"""Judges whether clients can use this node, and the vault (state-machine.md, Grace).

Each node reports only its own access level, so a lying peer changes the number of usable nodes by
at most one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import MAX_DELAY_MS, SLOW_DISK_MS
from cluster.raft.share_servers import is_server
from cluster.storage.disk_space import SpaceLevel
from cluster.types import Access

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.raft.state import Group, HostState


def disk_refuses(core: HostState, now: int) -> bool:
    """Whether this node refuses clients because its disk is slow.

    It does so if enough faster nodes can serve them, or if a write takes over MAX_DELAY_MS.
    """
    if not core.disk.is_slow(now):
        return False
    faster = sum(
        peer.heard(now)
        and any(peer.serves_bits)
        and peer.write_ms < SLOW_DISK_MS
        and not peer.reluctant
        and peer.condition.access is not Access.CLOSED
        for peer in core.peers.values()
    )
    return faster >= core.config.threshold or core.disk.write_ms > MAX_DELAY_MS


def own_access(core: HostState, now: int) -> Access:
    """Return how well clients can use this node, assuming that it is able to give shares."""
    if (
        core.stopping
        or core.drained
        or core.room is not SpaceLevel.ENOUGH
        or not core.certificate_valid
        or disk_refuses(core, now)
    ):
        return Access.CLOSED
    if core.overloaded or now < core.overloaded_until:
        return max(core.access, Access.HINDERED)
    return core.access


def shard_access(parts: HostComponents, group: Group, now: int) -> Access:
    """Return how well clients can use the shard.

    A login needs `threshold` nodes, so this is the worst access level among the best `threshold`
    nodes that give shares.
    """
    core = parts.core
    if not core.hears_leader(group, now):
        return Access.CLOSED
    servers = [peer for peer in core.peers.values() if is_server(core, peer, group.shard, now)]
    nodes = [peer.condition.access for peer in servers]
    if parts.shares.serves(group.shard):
        nodes.append(own_access(core, now))
    needed = core.config.threshold
    return sorted(nodes)[needed - 1] if len(nodes) >= needed else Access.CLOSED
