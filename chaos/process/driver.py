"""The driver for five node processes on this machine.

Its faults are real: signals, cut TCP proxies, full or old disks, power cuts, missing token
directories, moved wall clocks. Some of them need `chaos.process.preparation`. If a node
ends by itself, the driver records it together with the fault that explains it, if there is one. The
end of the fault or the healing starts it again, as an operator would.

Faults wait for each other only if they act on the process or the disk of the same node.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from functools import partial
from typing import TYPE_CHECKING

from chaos import faults as f
from chaos.driver import (
    DriverError,
    FaultRefusedError,
    NodePausedError,
    lock_after_healing,
    refuse_unless_supported,
    tag,
    unsupported,
)
from chaos.faults import Lasts, Need
from chaos.local.cluster import ClusterError, ProcessCluster
from chaos.local.stray import StrayProcess
from chaos.operator_faults import Operator
from chaos.process import disk_faults, preparation, replacement, slow_lookup, surroundings
from chaos.process.disk_shim import DiskShimError
from chaos.process.new_nodes import NewNodes
from chaos.process.nodes import Nodes
from chaos.process.preparation import to_its_end
from node.hardening import end_with_parent

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from chaos.faults import Fault
    from cluster.membership.cluster_file import ClusterFile


class ProcessDriver:
    """Five node processes; see `chaos.driver.CommandedDriver`.

    Args:
        root: an empty or new folder for all files.
        wan: lan, europe, world, or none, which excludes network faults.
        shards: the number of shards.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: the number of workers of each seat; by default one.
        kinds: names of the faults to prepare for; None: all supported ones.
        whole_nodes: let `Kill` end the whole node. Otherwise each `Kill` ends the next worker.
        say: called with progress messages.
    """

    name = "process"

    def __init__(
        self,
        root: Path,
        *,
        wan: str = "europe",
        shards: int = 3,
        limit: int = 10,
        grace_s: int = 5,
        workers: Sequence[int] = (),
        kinds: frozenset[str] | None = None,
        whole_nodes: bool = False,
        say: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._root = root
        self.wan = wan
        self._shards, self._limit, self._grace_s = shards, limit, grace_s
        self._workers = workers
        self._say = say
        self.impossible: Mapping[str, str] = unsupported(preparation.unmet_needs(wan, root))
        wanted = set(map(tag, f.KINDS) if kinds is None else kinds)
        self._preparation = preparation.Preparation(root, wanted - set(self.impossible))
        self._nodes = Nodes(self._preparation, whole_nodes=whole_nodes)
        self.faults, self.deaths = self._nodes.faults, self._nodes.deaths
        self._new_nodes = NewNodes(self._nodes, self._confirm_libraries, say)
        self._operator = Operator(lambda: self.connection_file, self.faults)

    @property
    def cluster(self) -> ProcessCluster:
        """The processes, for tests."""
        return self._nodes.cluster

    @property
    def cluster_file(self) -> ClusterFile:
        """The vault's settings."""
        if self.cluster.cluster_file is None:
            raise DriverError("the vault is not created yet")
        return self.cluster.cluster_file

    @property
    def nodes(self) -> tuple[int, ...]:
        """Ids of the members, running or not."""
        return tuple(self.cluster.nodes)

    @property
    def connection_file(self) -> Path:
        """The connection file, kept current."""
        return self.cluster.connection_file

    @property
    def witnesses(self) -> Sequence[Path]:
        """The witness files of all current and former members."""
        return sorted(self._root.glob("node-*/witness.jsonl"))

    @property
    def logs(self) -> Mapping[int, Path]:
        """The log of each current and former member."""
        found = self._root.glob("node-*/node.log")
        return {int(path.parent.name.removeprefix("node-")): path for path in found}

    async def start(self) -> None:
        """Create the vault, start every node and wait until all are ready."""
        try:
            cluster = await ProcessCluster.create(
                self._root,
                wan=self.wan,
                shards=self._shards,
                limit=self._limit,
                grace_s=self._grace_s,
                witness=True,
                workers=self._workers,
                say=self._say,
            )
        except (ClusterError, OSError) as error:
            raise DriverError(str(error)) from error
        self.take(cluster)
        await self.start_nodes()

    def take(self, cluster: ProcessCluster) -> None:
        """Take over a vault whose nodes do not run. From now on, `stop` also stops that vault."""
        self._nodes.taken = cluster

    async def start_nodes(self) -> None:
        """Start the nodes of the vault that was taken over, and wait until all are ready."""
        cluster = self.cluster
        cluster.before_exec = partial(end_with_parent, os.getpid())
        try:
            if Need.LOOKUP_LIBRARY in self._preparation.prepared:
                surroundings.wan(self._nodes).host = slow_lookup.HOST
                cluster.write_configs()
            for node in cluster.nodes.values():
                await to_its_end(self._preparation.prepare, node)
            for number in self.nodes:
                await self._nodes.spawn(number)
            await cluster.until_ready(self.nodes)
            for number in self.nodes:
                self._confirm_libraries(number)
        except (ClusterError, DiskShimError, OSError) as error:
            raise DriverError(str(error)) from error

    def _confirm_libraries(self, number: int) -> None:
        """Mark as unsupported the faults that need a library which this node has not loaded."""
        self.impossible = {**unsupported(self._preparation.not_loaded(number)), **self.impossible}

    async def stop(self) -> None:
        """End every node, proxy and mount."""
        try:
            await self._nodes.close()
        finally:
            await to_its_end(self._preparation.close)

    async def until_listening(self, node: int) -> None:
        """See `chaos.driver.CommandedDriver.until_listening`."""
        if self.cluster.nodes[node].is_paused:
            raise NodePausedError(node)
        await self.cluster.until_listening(node)

    async def notice_changes(self) -> None:
        """Take over the nodes that somebody else has started."""
        await self.cluster.notice_changes()
        self._nodes.watch_all()

    async def ready(self) -> frozenset[int]:
        """The members that are ready and vote."""
        found = await asyncio.gather(*map(self._nodes.is_ready, self.nodes))
        if self._new_nodes.joining:
            await asyncio.to_thread(self._new_nodes.update_joining)
        able = {n for n, ready in zip(self.nodes, found, strict=True) if ready}
        return frozenset(able - self._new_nodes.joining)

    def require(self, fault: Fault) -> None:
        """See `chaos.driver.CommandedDriver.require`."""
        self._require_preparation(fault)
        if isinstance(fault, f.Replace):
            down = {node.id for node in self.cluster.nodes.values() if not node.running}
            if not self.faults.leaves_quorum(self.nodes, {fault.node, *down}):
                raise FaultRefusedError(
                    "a replacement needs three other nodes: end some faults first"
                )

    def _require_preparation(self, fault: Fault) -> None:
        refuse_unless_supported(self, fault)
        if fault.needs & preparation.PREPARATIONS not in self._preparation.prepared:
            raise FaultRefusedError(
                f"the nodes were not prepared for {f.kind(fault)}: start the demo with --faults "
                f"{f.kind(fault)}, or LocalVault with faults=[{f.kind(fault)!r}]"
            )

    async def apply(self, fault: Fault) -> str:
        """See `chaos.driver.Driver.apply`."""
        self._require_preparation(fault)
        try:
            if (number := f.node_of(fault)) is not None:
                await self._until_it_can_take(fault, number)
            return await self._apply(fault)
        except (ClusterError, OSError) as error:
            raise DriverError(f"{f.kind(fault)}: {error}") from error

    async def _until_it_can_take(self, fault: Fault, number: int) -> None:
        await self._new_nodes.until_arrived(number)
        node = self._nodes.member(fault, number)
        is_adopted = isinstance(node.process, StrayProcess) and node.running
        if is_adopted and fault.needs & preparation.LIBRARIES and not fault.is_neutral:
            if not node.is_paused:
                await self.cluster.until_listening(number)
            if reason := unsupported(self._preparation.not_loaded(number)).get(f.kind(fault)):
                raise FaultRefusedError(reason)

    async def _apply(self, fault: Fault) -> str:  # noqa: C901, PLR0912 - one case per kind
        nodes = self._nodes
        match fault:
            case f.Heal():
                return await self._heal_all(fault)
            case f.Cut() | f.Partition() | f.SlowWire() | f.LinkSlow():
                return await surroundings.to_links(nodes, fault)
            case f.Flap():
                return await self.faults.flap(fault, partial(surroundings.set_links, nodes))
            case f.ResetLinks(node):
                with self.faults.playing(fault):
                    return f"{surroundings.wan(nodes).reset(node)} connections reset"
            case f.DiskSlow() | f.HsmSlow() | f.LookupSlow():
                return surroundings.slow_down(nodes, fault)
            case f.ClockJump() | f.ClockDrift() | f.ClockStrobe():
                return await surroundings.to_clock(nodes, fault)
            case f.HsmGone() | f.HsmBack():
                async with lock_after_healing(
                    nodes.process_locks[fault.node]
                ):  # A power cut unmounts the token.
                    return surroundings.to_token(nodes, fault)
            case f.Drain() | f.Undrain() | f.Transfer():
                return await self._operator.do(fault)
            case f.RestartLoop(node):
                restart = partial(nodes.restart, fault)
                return await self.faults.restart_loop(fault, nodes.process_locks[node], restart)
            case f.Kill() | f.Start() | f.Stop() | f.Pause() | f.Resume() | f.DiskFails():
                async with lock_after_healing(nodes.process_locks[fault.node]):
                    return await nodes.apply(fault)
            case f.DiskFull() | f.DiskFreed():
                return await disk_faults.to_space(nodes, fault)
            case f.PowerCut() | f.DiskCopied() | f.DiskRestored() | f.ByteFlipped():
                async with (
                    lock_after_healing(nodes.process_locks[fault.node]),
                    nodes.disk_locks[fault.node],
                ):
                    return await disk_faults.to_contents(nodes, fault)
            case f.Replace(node):
                async with lock_after_healing(nodes.process_locks[node]), nodes.disk_locks[node]:
                    old = nodes.member(fault, node)
                    with self.faults.playing(fault):
                        return await self._new_nodes.replace(old.id)
            case _:
                raise FaultRefusedError(f"driver {self.name!r} cannot inject {f.kind(fault)}")

    async def _heal_all(self, fault: f.Heal) -> str:
        """End every fault and start all nodes, without waiting until they are ready."""
        self.faults.add(fault)
        await surroundings.set_links(self._nodes)
        self._preparation.reset()
        members = self.nodes
        # One node's lock may be held until the others are healed, as during its replacement.
        were_started = await asyncio.gather(*map(self._heal_node, members))
        started = list(itertools.compress(members, were_started))
        lost = f"; the nodes {list(self._nodes.lost)} must be replaced" if self._nodes.lost else ""
        return (f"started the nodes {started}" if started else "no node was started") + lost

    async def _heal_node(self, number: int) -> bool:
        """End the faults of one node, and return whether it had to be started."""
        async with self._nodes.process_locks[number], self._nodes.disk_locks[number]:
            if number not in self.cluster.nodes or number in self._nodes.lost:
                return False
            # A fault may have waited for the lock since before the healing.
            self.faults.end_of_node(number, Lasts.UNTIL_START, Lasts.UNTIL_EXIT)
            self.faults.end_of_kind(f.DiskFull, number)
            surroundings.hsm_back(self._nodes, number)
            self.cluster.resume(number)
            await asyncio.to_thread(self._preparation.disks[number].free)
            if not self.cluster.nodes[number].running:
                await self._nodes.start_node(number)
                return True
            await self._operator.undrain(number)
            return False

    async def heal(self, timeout_s: float) -> None:
        """See `chaos.driver.Driver.heal`."""
        try:
            await self._heal_all(f.Heal())
            for number in list(self._nodes.lost):
                self._say(f"  Replacing node {number}: {self._nodes.lost[number]}")
                await self._new_nodes.replace(number)
            await self._new_nodes.sync_cluster_files(self.cluster_file.revision, timeout_s)
            await self.cluster.until_ready(self.nodes, timeout_s)
            for old in replacement.still_joining(self.cluster_file):
                await replacement.until_voter(self.cluster, old, timeout_s)
        except (ClusterError, OSError) as error:
            raise DriverError(str(error)) from error
