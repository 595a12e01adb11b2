"""Faults that fill, copy, exchange or damage the disk of a node process."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import DriverError
from chaos.local.cluster import ClusterError
from chaos.process.preparation import to_its_end
from cluster.fatal import EXIT_FATAL
from node.monitoring.client_checks import CLIENT_CHECKS

if TYPE_CHECKING:
    from chaos.active_faults import Injected
    from chaos.process.nodes import Nodes

REFUSAL_S: Final = 60.0
"""How long a node may take to refuse a disk: it reads all of it first."""


async def to_space(nodes: Nodes, fault: f.DiskFull | f.DiskFreed) -> str:
    """Fill or free a disk."""
    async with nodes.disk_locks[fault.node]:
        node = nodes.member(fault, fault.node)
        if isinstance(fault, f.DiskFull):
            full = nodes.faults.add(fault)  # The node may exit before the last byte is written.
            size = await asyncio.to_thread(nodes.preparation.disks[node.id].fill)
            full.took_effect()
            return f"filled with {size >> 20} MiB"
        await asyncio.to_thread(nodes.preparation.disks[node.id].free)
        nodes.faults.add(fault)
    async with nodes.process_locks[node.id]:
        if node.running:
            return "space freed, the process was still running"
        return f"space freed, {await nodes.start_node(node.id)}"


async def to_contents(
    nodes: Nodes, fault: f.PowerCut | f.DiskCopied | f.DiskRestored | f.ByteFlipped
) -> str:
    """Apply a fault to the contents of a node's disk.

    The caller holds both the node's process lock and its disk lock.
    """
    node = nodes.member(fault, fault.node).id
    match fault:
        case f.PowerCut():
            await nodes.kill(node)
            nodes.faults.add(fault)
            await to_its_end(nodes.preparation.disks[node].cut_power)
            return "SIGKILL, and the unsynced data is discarded"
        case f.DiskCopied():
            await _copy_disk(nodes, node)
            nodes.faults.add(fault)
            return "copied"
        case f.DiskRestored():
            return await _old_disk(nodes, fault)
        case f.ByteFlipped(_, where):
            await nodes.kill(node)
            nodes.faults.node_starts(node)
            flipped = nodes.faults.add(fault)
            what = await asyncio.to_thread(nodes.preparation.disks[node].flip, where)
            return f"{what}; {await _start_on_changed_disk(nodes, node, flipped)}"


async def _copy_disk(nodes: Nodes, node: int) -> None:
    """Copy the disk while the process is paused, like a volume snapshot."""
    was_paused = nodes.cluster.nodes[node].is_paused
    try:
        with contextlib.suppress(ClusterError):  # It is not running.
            await nodes.cluster.until_paused(node)
        await asyncio.to_thread(nodes.preparation.disks[node].copy)
    finally:
        if not was_paused:
            nodes.cluster.resume(node)


async def _old_disk(nodes: Nodes, fault: f.DiskRestored) -> str:
    node, disk = fault.node, nodes.preparation.disks[fault.node]
    if not disk.has_copy:
        raise DriverError(f"the disk of node {node} has not been copied")
    # The start must be complete; otherwise the copy has no incarnation of its own.
    with contextlib.suppress(ClusterError):
        await nodes.cluster.until_ready([node], REFUSAL_S, CLIENT_CHECKS)
    await nodes.kill(node)
    nodes.faults.node_starts(node)
    restored = nodes.faults.add(fault)
    await asyncio.to_thread(disk.use_copy)
    return await _start_on_changed_disk(nodes, node, restored)


async def _start_on_changed_disk(nodes: Nodes, node: int, change: Injected) -> str:
    """Start a node on an old or damaged disk, and describe what it does.

    The node must refuse the disk, unless the change has no effect.
    """
    await nodes.spawn(node)
    ready = asyncio.create_task(nodes.cluster.until_ready([node], REFUSAL_S, CLIENT_CHECKS))
    code = await _ended_or_ready(nodes, node, ready)
    if code is None:
        # The changed byte may still be read later, which then ends the node.
        change.end()
        change.is_latent = isinstance(change.fault, f.ByteFlipped)
        await asyncio.to_thread(nodes.preparation.disks[node].discard_original)
        return "the node started and is ready"
    if code == EXIT_FATAL:
        # The node has stamped a new incarnation, so its original disk is now outdated.
        nodes.lost[node] = "it ran from a changed disk, so its own disk is outdated"
    return f"refused with exit code {code}"


async def _ended_or_ready(nodes: Nodes, node: int, ready: asyncio.Task[None]) -> int | None:
    ended = asyncio.create_task(nodes.ended(node, REFUSAL_S))
    await asyncio.wait({ready, ended}, return_when=asyncio.FIRST_COMPLETED)
    if ready.done() and ready.exception() is None:
        ended.cancel()
        return None
    ready.cancel()
    await asyncio.gather(ready, return_exceptions=True)
    code = await ended
    if code is None:
        raise DriverError(f"node {node} did not refuse the disk and is not ready")
    return code
