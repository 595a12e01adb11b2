"""The driver for five node processes on this machine.

Its faults are real: signals, cut TCP proxies, full or old disks, power cuts, missing token
directories, moved wall clocks. Some of them need `chaos.process.equipment`. If a node
ends by itself, the driver records it together with the fault that explains it, if there is one. The
end of the fault or the healing starts it again, as an operator would.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import json
import os
import shutil
import signal
import time
from collections import defaultdict
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import Death, DriverError, FaultRefusedError, NotDoneError, refusals, tag
from chaos.operator_faults import Operator
from chaos.process import equipment, replacement, slow_lookup
from chaos.process.clock import ahead_s
from chaos.process.disk_shim import DiskShimError
from node.monitoring.client_checks import CLIENT_CHECKS
from node.monitoring.verdict import Silent
from quorumvault.admin.client import AdminClient
from quorumvault.local.cluster import ClusterError, ProcessCluster

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from msgspec import Struct

    from chaos.faults import Fault
    from chaos.process.clock import WallClock
    from quorumvault.local.cluster import Process, ProcessNode
    from quorumvault.local.wan import Wan

EXIT_UNEXPECTED: Final = 1
EXIT_CONFLICT: Final = 8
EXIT_FATAL: Final = 70
REFUSAL_S: Final = 60.0
"""How long a node may take to refuse a disk: it reads all of it first."""
READY_S: Final = 1.0
"""A node that does not answer within this time is not ready."""
DEATH_S: Final = 30.0
"""How long a node may take to notice a failing disk: until its next write."""
REPLACE_S: Final = 180.0
"""How long a replacement may take while other nodes fail."""
STOP_S: Final = 30.0
"""A drain takes at most 10 s by default (drain_s); then the store must be closed."""
SYNC_AGAIN_S: Final = 3.0
REPLACE_AGAIN_S: Final = 3.0
HMACS_PER_SHARE: Final = 6
POLL_S: Final = 0.05


class ProcessDriver:
    """Five node processes; see `chaos.driver.Driver`.

    Args:
        root: an empty or new folder for all files.
        wan: lan, europe, world, or none, which excludes network faults.
        shards: Raft groups.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: for each seat; by default one.
        kinds: names of the faults to prepare for; None: all supported ones.
        whole_nodes: let `Kill` end the whole node. Otherwise it kills each worker in turn.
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
        self._wan_profile = wan
        self._shards, self._limit, self._grace_s = shards, limit, grace_s
        self._workers = workers
        self._kills = self._healings = 0
        self._say = say
        self._whole_nodes = whole_nodes
        self.impossible: Mapping[str, str] = equipment.impossible(wan)
        wanted = set(map(tag, f.KINDS) if kinds is None else kinds)
        self._equipment = equipment.Equipment(root, wanted - set(self.impossible))
        self._disks = self._equipment.disks
        self._cluster: ProcessCluster | None = None
        self._replacements = 0
        """The number of replacements whose new node has no id yet."""
        self._turns: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._excuses: dict[int, dict[int, str]] = defaultdict(dict)
        self._lost: dict[int, str] = {}
        """Nodes that must be replaced, and why."""
        self._joining: set[int] = set()
        """Members that do not vote in every shard yet."""
        self._operator = Operator(lambda: self.connection_file)
        self._killed: set[int] = set()
        """Ids of processes that the driver ended."""
        self._watches: dict[Process, asyncio.Task[None]] = {}
        self._deaths: list[Death] = []

    @property
    def cluster(self) -> ProcessCluster:
        """The processes, for tests."""
        if self._cluster is None:
            raise DriverError("the vault is not started yet")
        return self._cluster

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

    @property
    def deaths(self) -> Sequence[Death]:
        """Nodes that ended by themselves so far."""
        return self._deaths

    async def start(self) -> None:
        """Create the vault, start every node and wait until all are ready."""
        try:
            self._cluster = await ProcessCluster.create(
                self._root,
                wan=self._wan_profile,
                shards=self._shards,
                limit=self._limit,
                grace_s=self._grace_s,
                witness=True,
                workers=self._workers,
                say=self._say,
            )
        except (ClusterError, OSError) as error:
            raise DriverError(str(error)) from error
        await self.start_on(self._cluster)

    async def start_on(self, cluster: ProcessCluster) -> None:
        """Take a vault whose nodes do not run, start them, and wait until all are ready."""
        self._cluster = cluster
        try:
            if self._equipment.has(f.LookupSlow):
                self._wan.host = slow_lookup.HOST
                cluster.write_configs()
            for node in cluster.nodes.values():
                await _to_its_end(self._equipment.prepare, node)
            for number in self.nodes:
                await self._spawn(number)
            await cluster.until_ready(self.nodes)
        except (ClusterError, DiskShimError, OSError) as error:
            raise DriverError(str(error)) from error

    async def stop(self) -> None:
        """End every node, proxy and mount."""
        try:
            if self._cluster is not None:
                self._mark_killed(*self.nodes)
                await self._cluster.stop()
            await asyncio.gather(*self._watches.values(), return_exceptions=True)
        finally:
            await _to_its_end(self._equipment.close)

    async def _spawn(self, number: int) -> None:
        await self.cluster.spawn(number)
        self._watch_all()

    async def notice_changes(self) -> None:
        """Take over the nodes that somebody else has started."""
        await self.cluster.notice_changes()
        self._watch_all()

    def _watch_all(self) -> None:
        for node in self.cluster.nodes.values():
            if node.process is not None and node.process not in self._watches:
                self._watches[node.process] = asyncio.create_task(self._watch(node, node.process))

    async def _watch(self, node: ProcessNode, process: Process) -> None:
        """Record the end of a process, unless the driver ended it."""
        code = await process.wait()
        if process.pid in self._killed:
            return
        excuse, now = self._excuses[node.id].get(code, ""), time.monotonic_ns()
        self._deaths.append(
            Death(now, node.id, code, await asyncio.to_thread(node.last_line), excuse)
        )

    async def _kill(self, number: int) -> None:
        self._mark_killed(number)
        await self.cluster.kill(number)

    async def _kill_a_worker(self, number: int) -> str:
        """SIGKILL one process of a node, each in turn; raises DriverError if the node goes on."""
        pids = self.cluster.nodes[number].pids
        self._kills += 1
        index = self._kills % max(1, len(pids))
        # A paused manager would notice nothing.
        if index == 0 or self._whole_nodes or not await self._is_ready(number):
            await self._kill(number)
            return "SIGKILL"
        self._mark_killed(number)
        with contextlib.suppress(ProcessLookupError):
            os.kill(pids[index], signal.SIGKILL)
        if await self._ended(number, DEATH_S) != EXIT_FATAL:
            raise DriverError(f"node {number} did not exit with {EXIT_FATAL} when a worker died")
        self.cluster.write_connection()
        return f"SIGKILL of worker {index}"

    async def _drain(self, number: int) -> str:
        """Send SIGTERM, and wait until the node has drained and ended.

        Raises:
            DriverError: it did not end in time, or not with 0.
        """
        node = self.cluster.nodes[number]
        if not node.running or node.process is None:
            return "it was down already"
        began = time.monotonic()
        starting = not await self._is_ready(number)
        self._mark_killed(number)
        self.cluster.signal(number, signal.SIGTERM)
        self.cluster.resume(number)
        code = await self._ended(number, STOP_S)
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

    async def _ended(self, number: int, timeout_s: float) -> int | None:
        """Wait until a node has ended; returns its exit code, or None after the timeout."""
        process = self.cluster.nodes[number].process
        if process is None:
            return None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                return await process.wait()
        return None

    async def _start_node(self, number: int) -> str:
        """Start a node that is down, on its right disk.

        Raises:
            DriverError: the node must be replaced.
        """
        disk = self._disks[number]
        if self.cluster.nodes[number].running:
            return "it was already running"
        if number in self._lost:
            raise DriverError(f"node {number} can only be replaced: {self._lost[number]}")
        note = "started"
        if disk.exchanged:
            await asyncio.to_thread(disk.restore_original)
            note = "started with its current disk"
        self._excuses[number].clear()
        await self._spawn(number)
        return note

    async def ready(self) -> frozenset[int]:
        """The members that are ready and vote."""
        found = await asyncio.gather(*map(self._is_ready, self.nodes))
        if self._joining:
            await asyncio.to_thread(self._update_joining)
        able = {n for n, ready in zip(self.nodes, found, strict=True) if ready}
        return frozenset(able - self._joining)

    def _update_joining(self) -> None:
        """Find out which new members vote by now."""
        for status in AdminClient.from_connection(self.connection_file).statuses().values():
            if not isinstance(status, Silent) and status.groups:
                self._joining -= {
                    node
                    for node in self._joining
                    if all(node in group.voters for group in status.groups)
                }

    async def _is_ready(self, number: int) -> bool:
        if not self.cluster.nodes[number].running:
            return False
        with contextlib.suppress(ClusterError):
            # A node with a wrong clock refuses clients, but the quorum can count on it.
            await self.cluster.until_ready([number], READY_S, CLIENT_CHECKS)
            return True
        return False

    def require(self, kind: type[Struct]) -> None:
        """Raise FaultRefusedError unless this vault can take such a fault."""
        for refusal in refusals(self, [tag(kind)]):
            raise FaultRefusedError(refusal)
        if not self._equipment.has(kind):
            raise FaultRefusedError(
                f"the nodes were not prepared for {tag(kind)}: start the demo with --faults "
                f"{tag(kind)}, or LocalVault with faults=[{tag(kind)!r}]"
            )

    async def apply(self, fault: Fault) -> str:
        """See `chaos.driver.Driver.apply`."""
        kind = tag(type(fault))
        self.require(type(fault))
        try:
            if isinstance(fault, f.Heal):
                return await self._heal_all()
            if isinstance(fault, f.Cut | f.Partition | f.SlowWire):
                return self._wire(fault)
            number = fault.node  # type: ignore[union-attr]  # BadWire is refused above
            while number > max(self.nodes) and self._replacements:  # noqa: ASYNC110 - rare
                await asyncio.sleep(POLL_S)
            async with self._turns[number]:
                if number not in self.cluster.nodes:
                    raise DriverError(f"{kind}: there is no node {number} (any more)")
                return await self._to_one(fault)
        except (ClusterError, OSError) as error:
            raise DriverError(f"{kind}: {error}") from error

    async def _to_one(self, fault: Fault) -> str:  # noqa: C901, PLR0912 - one case per kind
        match fault:
            case f.Kill(node):
                return await self._kill_a_worker(node)
            case f.PowerCut(node):
                await self._kill(node)
                await _to_its_end(self._disks[node].cut_power)
                return "SIGKILL, and the unsynced data is discarded"
            case f.Start(node):
                return await self._start_node(node)
            case f.Stop(node):
                return await self._drain(node)
            case f.RestartLoop(node, times, every_ms):
                done = 0
                for done in self._rounds(times):  # noqa: B007 - the result needs it
                    await self._kill(node)
                    await self._start_node(node)
                    await asyncio.sleep(every_ms / 1000)
                return f"killed and started {done} times"
            case f.Pause(node):
                self.cluster.pause(node)
                return "SIGSTOP"
            case f.Resume(node):
                self.cluster.resume(node)
                return "SIGCONT"
            case f.Flap(node, times, every_ms):
                return await self._flap(node, times, every_ms)
            case f.ResetLinks(node):
                return f"{self._wan.reset(node)} connections reset"
            case f.DiskSlow() | f.HsmSlow() | f.LinkSlow() | f.LookupSlow():
                return self._slow_down(fault)
            case f.DiskFull(node):
                self._excuses[node][EXIT_FATAL] = tag(f.DiskFull)
                size = await asyncio.to_thread(self._disks[node].fill)
                return f"filled with {size >> 20} MiB"
            case f.DiskFreed(node):
                await asyncio.to_thread(self._disks[node].free)
                if self.cluster.nodes[node].running:
                    self._excuses[node].clear()
                    return "space freed, the process was still running"
                return f"space freed, {await self._start_node(node)}"
            case f.DiskFails(node):
                return await self._disk_fails(node)
            case f.DiskCopied(node):
                return await self._copy_disk(node)
            case f.DiskRestored(node):
                return await self._old_disk(node)
            case f.ByteFlipped(node, where):
                return await self._flip(node, where)
            case f.HsmGone(node):
                tokens = self.cluster.nodes[node].token_dir
                tokens.rename(tokens.with_name("tokens-away"))
                return "token directory removed"
            case f.HsmBack(node):
                self._hsm_back(node)
                return "token directory restored"
            case f.Replace(node):
                return await self._replace(node)
            case f.Drain() | f.Undrain() | f.Transfer():
                return await self._operator.do(fault)
            case f.ClockJump(node, ms):
                self._equipment.clocks[node].jump(ms)
            case f.ClockDrift(node, rate):
                self._equipment.clocks[node].drift(rate)
            case f.ClockStrobe(node, ms, times, every_ms):
                await self._strobe(self._equipment.clocks[node], ms, times, every_ms)
            case _:
                raise FaultRefusedError(f"driver {self.name!r} cannot inject {tag(type(fault))}")
        return await self._clock_seen(node)

    def _rounds(self, times: int) -> Iterator[int]:
        """Count the rounds of a repeating fault, until they are over or the vault is healed."""
        healings = self._healings
        return itertools.takewhile(lambda _: self._healings == healings, range(1, times + 1))

    async def _strobe(self, clock: WallClock, ms: int, times: int, every_ms: int) -> None:
        healings = self._healings
        for _ in self._rounds(times):
            await clock.strobe(ms, 1, every_ms)
        if self._healings != healings:  # The last jump back may have come after the healing.
            clock.reset()

    def _slow_down(self, fault: f.DiskSlow | f.HsmSlow | f.LinkSlow | f.LookupSlow) -> str:
        match fault:
            case f.DiskSlow(node, ms):
                self._equipment.shims[node].set("sync", delay_s=ms / 1000)
                return f"each sync takes {ms} ms longer"
            case f.HsmSlow(node, ms):
                self._equipment.hsms[node].set(ms / HMACS_PER_SHARE / 1000)
                return f"each HMAC takes {ms / HMACS_PER_SHARE:.0f} ms longer"
            case f.LinkSlow(node, ms):
                self._wan.slow_node(node, ms)
                return f"at least {ms} ms one way"
            case f.LookupSlow(node, ms):
                self._equipment.lookups[node].set(ms)
                return f"each lookup takes {ms} ms longer"

    async def _clock_seen(self, node: int) -> str:
        ahead = await ahead_s(self.cluster.nodes[node].entry.ops)
        return "it did not answer" if ahead is None else f"the node's clock is {ahead:+z.0f} s off"

    def _hsm_back(self, number: int) -> None:
        tokens = self.cluster.nodes[number].token_dir
        away = tokens.with_name("tokens-away")
        if away.exists():
            away.rename(tokens)

    @property
    def _wan(self) -> Wan:
        if self.cluster.wan is None:
            raise DriverError("there is no simulated WAN")
        return self.cluster.wan

    def _wire(self, fault: f.Cut | f.Partition | f.SlowWire) -> str:
        match fault:
            case f.Cut(sender, receiver):
                self._wan.cut(sender, receiver)
                return "blocked"
            case f.Partition(sides):
                cut, groups = 0, f.placed(sides, self.cluster.nodes)
                for one, other in self._wan.proxies:
                    if any(one in side and other in side for side in groups):
                        self._wan.open(one, other)
                    else:
                        self._wan.cut(one, other)
                        cut += 1
                return f"{cut} of {len(self._wan.proxies)} directions cut"
            case f.SlowWire(low_ms, high_ms):
                self._wan.slow(low_ms, high_ms)
                return f"{low_ms} to {high_ms} ms one way"

    async def _flap(self, node: int, times: int, every_ms: int) -> str:
        done = 0
        for done in self._rounds(times):  # noqa: B007 - the result needs it
            were_open = [pair for pair in self._wan.proxies if not self._wan.is_cut(*pair)]
            self._wan.isolate(node)
            await asyncio.sleep(every_ms / 1000)
            for pair in were_open:
                if node in pair:
                    self._wan.open(*pair)
            await asyncio.sleep(every_ms / 1000)
        return f"disconnected {done} times"

    async def _disk_fails(self, node: int) -> str:
        """Let the next sync fail; the process must end."""
        if not self.cluster.nodes[node].running:
            raise NotDoneError(f"node {node} is not running, so it syncs nothing")
        self._excuses[node][EXIT_FATAL] = tag(f.DiskFails)
        self._equipment.shims[node].set("sync", error=errno.EIO, times=1)
        code = await self._ended(node, DEATH_S)
        self._equipment.shims[node].heal()
        if code is None:
            raise NotDoneError(f"node {node} has not synced for {DEATH_S:g} s: it needs a load")
        return f"the process exited with code {code}"

    async def _copy_disk(self, node: int) -> str:
        """Copy the disk while the process is paused, like a volume snapshot."""
        was_paused = self.cluster.nodes[node].is_paused
        try:
            with contextlib.suppress(ClusterError):  # It is not running.
                await self.cluster.until_paused(node)
            await asyncio.to_thread(self._disks[node].copy)
        finally:
            if not was_paused:
                self.cluster.resume(node)
        return "copied"

    async def _old_disk(self, node: int) -> str:
        disk = self._disks[node]
        if not disk.has_copy:
            raise DriverError(f"the disk of node {node} has not been copied")
        with contextlib.suppress(
            ClusterError
        ):  # The start must be complete; otherwise the copy has no incarnation of its own.
            await self.cluster.until_ready([node], REFUSAL_S, CLIENT_CHECKS)
        await self._kill(node)
        await asyncio.to_thread(disk.use_copy)
        codes = (EXIT_CONFLICT, EXIT_FATAL)
        return await self._start_on_changed_disk(node, dict.fromkeys(codes, tag(f.DiskRestored)))

    async def _flip(self, node: int, where: float) -> str:
        await self._kill(node)
        what = await asyncio.to_thread(self._disks[node].flip, where)
        codes = (EXIT_UNEXPECTED, EXIT_CONFLICT, EXIT_FATAL)
        return f"{what}; " + await self._start_on_changed_disk(
            node, dict.fromkeys(codes, tag(f.ByteFlipped))
        )

    async def _start_on_changed_disk(self, node: int, excuses: Mapping[int, str]) -> str:
        """Start a node on a changed disk; it must refuse it, unless the change has no effect."""
        self._excuses[node] |= excuses
        await self._spawn(node)
        ready = asyncio.create_task(self.cluster.until_ready([node], REFUSAL_S, CLIENT_CHECKS))
        code = await self._ended_or_ready(node, ready)
        if code is None:
            # The changed byte may still be read later, which then ends the node.
            await asyncio.to_thread(self._disks[node].discard_original)
            return "the node started and is ready"
        if code == EXIT_FATAL:
            # The node has stamped a new incarnation, so its original disk is now outdated.
            self._lost[node] = "it ran from a changed disk, so its own disk is outdated"
        return f"refused with exit code {code}"

    async def _ended_or_ready(self, node: int, ready: asyncio.Task[None]) -> int | None:
        ended = asyncio.create_task(self._ended(node, REFUSAL_S))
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

    async def _replace(self, old: int) -> str:
        """Delete a node with its disk and token, and give its seat to a new one."""
        cluster = self.cluster
        began = time.monotonic()
        self._replacements += 1
        try:
            await self._kill(old)
            await asyncio.to_thread(self._delete_files, old)
            new = await self._write_cluster_file(old)
        finally:
            self._replacements -= 1
        async with self._turns[new]:  # A fault for the new node waits until that runs.
            node = replacement.add_member(cluster, old, new)
            del self._lost[old]
            self._joining.discard(old)
            self._joining.add(new)
            await replacement.provision(cluster, node)
            await _to_its_end(self._equipment.prepare, node)
            await self._spawn(new)
            await cluster.until_listening(new)
        await replacement.until_voter(cluster, old, REPLACE_S)
        return f"node {new} has the seat after {time.monotonic() - began:.1f} s"

    async def _sync_cluster_files(self, timeout_s: float) -> None:
        """Give the cluster file to members that missed a replacement.

        This happens at the end, so that members with an old file take part in the run.
        """
        deadline = time.monotonic() + timeout_s
        while await asyncio.to_thread(self._behind):
            if time.monotonic() > deadline:
                raise DriverError(f"a member did not take the cluster file within {timeout_s:g} s")
            self._say("  Sending the new cluster file to the nodes that missed a replacement.")
            with contextlib.suppress(ClusterError):  # not started yet: retry
                await replacement.sync(self.cluster)
            await asyncio.sleep(SYNC_AGAIN_S)

    def _behind(self) -> bool:
        files = [node.cluster_file for node in self.cluster.nodes.values() if node.running]
        revisions = [json.loads(file.read_bytes())["revision"] for file in files]
        cluster_file = self.cluster.cluster_file
        return (
            cluster_file is not None
            and min(revisions, default=cluster_file.revision) < cluster_file.revision
        )

    def _delete_files(self, number: int) -> None:
        node = self.cluster.nodes[number]
        self._lost[number] = "its files are deleted"  # This counts until its successor has an id.
        self._disks[number].unmount()
        shutil.rmtree(node.data_dir, ignore_errors=True)
        shutil.rmtree(node.token_dir, ignore_errors=True)
        shutil.rmtree(node.token_dir.with_name("tokens-away"), ignore_errors=True)

    async def _write_cluster_file(self, old: int) -> int:
        """Retry `member replace` while it is refused because the quorum would be lost."""
        deadline = time.monotonic() + REPLACE_S
        while True:
            try:
                return await replacement.write_cluster_file(self.cluster, old)
            except ClusterError:
                if time.monotonic() > deadline:
                    raise
            await asyncio.sleep(REPLACE_AGAIN_S)

    async def _heal_all(self) -> str:
        """End every fault and start all nodes, without waiting until they are ready."""
        self._healings += 1
        if self.cluster.wan is not None:
            self.cluster.wan.heal()
            self.cluster.wan.usual()
        self._equipment.reset()
        members = self.nodes
        # One node's turn may last until the others are healed, as during its replacement.
        were_started = await asyncio.gather(*map(self._heal_node, members))
        started = list(itertools.compress(members, were_started))
        lost = f"; the nodes {list(self._lost)} must be replaced" if self._lost else ""
        return (f"started the nodes {started}" if started else "no node was started") + lost

    async def _heal_node(self, number: int) -> bool:
        """Returns whether the node was started."""
        async with self._turns[number]:
            if number not in self.cluster.nodes or number in self._lost:
                return False
            self._hsm_back(number)
            self.cluster.resume(number)
            await asyncio.to_thread(self._disks[number].free)
            if not self.cluster.nodes[number].running:
                await self._start_node(number)
                return True
            # A changed byte stays on the disk, but no other fault explains a later exit.
            excuses = self._excuses[number].items()
            self._excuses[number] = {
                code: why for code, why in excuses if why == tag(f.ByteFlipped)
            }
            await self._operator.undrain(number)
            return False

    async def heal(self, timeout_s: float) -> None:
        """See `chaos.driver.Driver.heal`."""
        try:
            await self._heal_all()
            for number in list(self._lost):
                self._say(f"  Replacing node {number}: {self._lost[number]}")
                await self._replace(number)
            await self._sync_cluster_files(timeout_s)
            await self.cluster.until_ready(self.nodes, timeout_s)
            cluster_file = self.cluster.cluster_file
            for old in [] if cluster_file is None else replacement.still_joining(cluster_file):
                await replacement.until_voter(self.cluster, old, timeout_s)
        except (ClusterError, OSError) as error:
            raise DriverError(str(error)) from error


async def _to_its_end(work: Callable[..., None], *arguments: object) -> None:
    """Run `work` in a thread. Even if this is cancelled, no mount appears after it has returned."""
    done = asyncio.ensure_future(asyncio.to_thread(work, *arguments))
    try:
        await asyncio.shield(done)
    finally:
        await asyncio.wait([done])
