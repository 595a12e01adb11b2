"""The processes of a vault's nodes: starts, signals, and the record of their exits."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.active_faults import ActiveFaults
from chaos.driver import NOT_RESUMED, Death, DriverError, NotDoneError
from chaos.local.cluster import ClusterError
from chaos.local.stray import StrayProcess
from cluster.fatal import EXIT_FATAL
from node.monitoring.client_checks import CLIENT_CHECKS

if TYPE_CHECKING:
    from chaos.local.cluster import Process, ProcessCluster, ProcessNode
    from chaos.process.preparation import Preparation

READY_S: Final = 1.0
"""A node that does not answer within this time is not ready."""
DEATH_S: Final = 30.0
"""How long a node may take to exit after its disk fails or a worker is killed.

It notices a failing disk only at its next write.
"""
STOP_S: Final = 30.0
"""How long a node may take to stop.

A drain takes at most 10 s by default (`drain_s`), and the node then has to close its store.
"""
POLL_S: Final = 0.05


class Nodes:
    """The node processes of one vault.

    With `whole_nodes`, the fault `Kill` ends all workers of a node, and never a single one.
    """

    def __init__(self, preparation: Preparation, *, whole_nodes: bool) -> None:
        self.preparation = preparation
        self.faults = ActiveFaults()
        self.taken: ProcessCluster | None = None
        self._whole_nodes = whole_nodes
        self._kills = 0
        self.process_locks: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        """For each node, the lock that a fault holds while it acts on the node's process."""
        self.disk_locks: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        """For each node, the lock that a fault holds while it acts on the node's disk.

        A fault that needs both locks acquires the process lock first, and this one second.
        """
        self.lost: dict[int, str] = {}
        """Nodes that must be replaced, and why."""
        self._killed: set[int] = set()
        """Ids of processes that the driver ended."""
        self._watches: dict[Process, asyncio.Task[None]] = {}
        self.deaths: list[Death] = []

    @property
    def cluster(self) -> ProcessCluster:
        """The vault, once it is created."""
        if self.taken is None:
            raise DriverError("the vault is not started yet")
        return self.taken

    def member(self, fault: f.Fault, number: int) -> ProcessNode:
        """The node that a fault names; raises NotDoneError."""
        if number not in self.cluster.nodes:
            raise NotDoneError(f"{f.kind(fault)}: there is no node {number} (any more)")
        return self.cluster.nodes[number]

    async def close(self) -> None:
        """End every node and proxy."""
        if self.taken is not None:
            self._mark_killed(*self.taken.nodes)
            await self.taken.stop()
        await asyncio.gather(*self._watches.values(), return_exceptions=True)

    async def apply(
        self, fault: f.Kill | f.Start | f.Stop | f.Pause | f.Resume | f.DiskFails
    ) -> str:
        """Apply a fault to a node's process. The caller holds the node's process lock."""
        node = self.member(fault, fault.node)
        match fault:
            case f.Kill():
                seen = await self._kill_a_worker(node.id)
            case f.Start():
                seen = await self.start_node(node.id)
            case f.Stop():
                return await self._drain(fault)
            case f.Pause():
                try:
                    await self.cluster.until_paused(node.id)
                except ClusterError as error:
                    raise NotDoneError(str(error)) from error
                seen = "SIGSTOP"
            case f.Resume():
                self.cluster.resume(node.id)
                seen = "SIGCONT" if node.running else NOT_RESUMED
            case f.DiskFails():
                return await self._disk_fails(fault)
        self.faults.add(fault)
        return seen

    async def restart(self, fault: f.RestartLoop) -> None:
        """Kill the node and start it again, as one round of a restart loop."""
        await self.kill(self.member(fault, fault.node).id)
        await self.start_node(fault.node)

    async def spawn(self, number: int) -> None:
        """Start a node's process, with the delays and errors of its faults in force."""
        self.preparation.follow(self.faults, number)
        await self.cluster.spawn(number)
        self.watch_all()

    def watch_all(self) -> None:
        """Watch the processes that are new, whoever has started them."""
        for node in self.cluster.nodes.values():
            if node.process is not None and node.process not in self._watches:
                if isinstance(node.process, StrayProcess):
                    self.faults.node_starts(node.id)
                    self.preparation.follow(self.faults, node.id)
                self._watches[node.process] = asyncio.create_task(self._watch(node, node.process))

    async def _watch(self, node: ProcessNode, process: Process) -> None:
        """Record the end of a process, unless the driver ended it."""
        started_ns = time.monotonic_ns()
        code = await process.wait()
        if process.pid in self._killed:
            return
        cause, now = self.faults.cause_of_exit(node.id, code, started_ns), time.monotonic_ns()
        self.deaths.append(
            Death(now, node.id, code, await asyncio.to_thread(node.last_line), cause)
        )

    async def kill(self, number: int) -> None:
        """SIGKILL a node, and wait until it has ended."""
        self._mark_killed(number)
        await self.cluster.kill(number)

    async def _kill_a_worker(self, number: int) -> str:
        """Kill one worker of a node with SIGKILL. Each call chooses the next worker.

        It raises DriverError if the rest of the node does not exit afterwards.
        """
        pids = self.cluster.nodes[number].pids
        self._kills += 1
        index = self._kills % max(1, len(pids))
        # A paused manager would notice nothing.
        if index == 0 or self._whole_nodes or not await self.is_ready(number):
            await self.kill(number)
            return "SIGKILL"
        self._mark_killed(number)
        with contextlib.suppress(ProcessLookupError):
            os.kill(pids[index], signal.SIGKILL)
        if await self.ended(number, DEATH_S) != EXIT_FATAL:
            raise DriverError(f"node {number} did not exit with {EXIT_FATAL} when a worker died")
        self.cluster.write_connection()
        return f"SIGKILL of worker {index}"

    async def _drain(self, fault: f.Stop) -> str:
        """Send SIGTERM, and wait until the node has drained and ended.

        Raises:
            DriverError: it did not end in time, or not with 0.
        """
        number = fault.node
        if not self.cluster.nodes[number].running:
            self.faults.add(fault)
            return "it was down already"
        began = time.monotonic()
        starting = not await self.is_ready(number)
        self.faults.add(fault)
        self._mark_killed(number)
        self.cluster.signal(number, signal.SIGTERM)
        self.cluster.resume(number)
        code = await self.ended(number, STOP_S)
        self.cluster.write_connection()
        # The node was still starting and had no signal handler yet.
        if starting and code == -signal.SIGTERM:
            return "it was still starting, and ended"
        if code != 0:
            how = f"still ran after {STOP_S:g} s" if code is None else f"exited with code {code}"
            raise DriverError(f"node {number} was asked to stop, but {how}")
        return f"drained and ended after {time.monotonic() - began:.1f} s"

    def _mark_killed(self, *numbers: int) -> None:
        for number in numbers:
            node = self.cluster.nodes[number]
            if node.running and node.process is not None:
                self._killed.add(node.process.pid)

    async def ended(self, number: int, timeout_s: float) -> int | None:
        """Wait until a node has ended; returns its exit code, or None after the timeout."""
        process = self.cluster.nodes[number].process
        if process is None:
            return None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                return await process.wait()
        return None

    async def start_node(self, number: int) -> str:
        """Start a node that is down, after putting its original disk contents back.

        It raises NotDoneError if the node is lost and can only be replaced.
        """
        disk = self.preparation.disks[number]
        if self.cluster.nodes[number].running:
            return "it was already running"
        if number in self.lost:
            raise NotDoneError(f"node {number} can only be replaced: {self.lost[number]}")
        note = "started"
        if disk.exchanged:
            await asyncio.to_thread(disk.restore_original)
            note = "started with its current disk"
        self.faults.node_starts(number)
        await self.spawn(number)
        return note

    async def is_ready(self, number: int) -> bool:
        """Whether the quorum can count on the node."""
        if not self.cluster.nodes[number].running:
            return False
        with contextlib.suppress(ClusterError):
            # A node with a wrong clock refuses clients, but the quorum can count on it.
            await self.cluster.until_ready([number], READY_S, CLIENT_CHECKS)
            return True
        return False

    async def _disk_fails(self, fault: f.DiskFails) -> str:
        """Let the next sync fail; the process must end."""
        node, shim = self.cluster.nodes[fault.node], self.preparation.shims[fault.node]
        if not node.running or node.is_paused:
            raise NotDoneError(f"node {node.id} is not running, so it syncs nothing")
        hits, deadline = shim.hits("sync"), time.monotonic() + DEATH_S
        failing = self.faults.add(fault)
        self.preparation.follow(self.faults, node.id)
        code = None
        while code is None and time.monotonic() < deadline:
            if not failing.is_in_force and shim.hits("sync") == hits:
                raise NotDoneError(f"the vault was healed before node {node.id} synced")
            code = await self.ended(node.id, POLL_S)
        if code is None:
            failing.end()
            self.preparation.follow(self.faults, node.id)
            raise NotDoneError(f"node {node.id} has not synced for {DEATH_S:g} s: it needs a load")
        failing.took_effect()
        return f"the process exited with code {code}"
