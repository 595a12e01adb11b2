"""The driver for five containers of the deployment (deploy/docker-compose.yml).

Nodes are killed, paused, stopped and started with Docker commands. Their network interface between
the nodes can be removed while clients still reach them, packets can be dropped in their network
namespace, and the token directory can be removed. No fault of this driver may end a node, so every
end that nobody has asked for is a violation; Docker's events report them.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import time
from collections import Counter, defaultdict
from functools import partial
from typing import TYPE_CHECKING, Final

import aiohttp
import msgspec

from chaos import faults as f
from chaos.active_faults import ActiveFaults
from chaos.docker.containers import PROJECT_LABEL, SEATS
from chaos.docker.network import ContainerNetwork, why_no_cut
from chaos.docker.stack import CHAOS_PLACE, Place, Stack
from chaos.driver import (
    NOT_RESUMED,
    Death,
    DriverError,
    FaultRefusedError,
    NotDoneError,
    lock_after_healing,
    refuse_unless_supported,
    unsupported,
)
from chaos.faults import Lasts, Need
from chaos.operator_faults import Operator
from node.hardening import end_with_parent

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from chaos.docker.containers import Containers
    from chaos.docker.network import Cuts
    from chaos.faults import Fault

READY_S: Final = 1.0
"""A node that does not answer within this time is not ready."""
ANSWER_S: Final = 5.0
START_S: Final = 60.0
POLL_S: Final = 0.1
STOP_S: Final = 30
"""How long a node may take to stop.

It equals `stop_grace_period` in the compose file. A drain takes at most 10 s (`drain_s`).
"""
KILLED: Final = 137
"""The exit code after SIGKILL."""
TERMINATED: Final = 143
"""The exit code after SIGTERM while Python is still importing."""
EXITS_AFTER_SIGNAL: Final = {"9": (KILLED,), "15": (0, TERMINATED)}
FREEZE_TRIES: Final = 5
FREEZE_FAILED: Final = "unable to freeze"
PROCESS: Final = "use the driver 'process', as LocalVault does"
SIMULATOR: Final = "use the simulator"
NEVER: Final = {
    Need.MESSAGES: f"TCP does not lose, duplicate or reorder data; {SIMULATOR}",
    Need.SECTORS: f"a container cannot write half a sector; {SIMULATOR}",
    Need.LOOKUP_LIBRARY: f"Docker's name server cannot be slowed down; {PROCESS}",
    Need.DELAYS: f"delays need the kernel module netem, which is often missing; {PROCESS}",
    Need.DISK_LIBRARY: f"Docker cannot make a volume fail or slow; {PROCESS}",
    Need.SMALL_DISK: f"a Docker volume has no size limit; {PROCESS}",
    Need.LOOP_DISK: f"a volume keeps the writes that were not synced; {PROCESS}",
    Need.DISK_CONTENTS: f"this driver does not change the contents of volumes; {PROCESS}",
    Need.HSM_LIBRARY: f"the image has no module that slows SoftHSM down; {PROCESS}",
    Need.CLOCK_LIBRARY: f"containers share the machine's clock; {PROCESS}",
    Need.NEW_NODE: f"the compose file has only five nodes; {PROCESS}",
}


class _Event(msgspec.Struct, frozen=True):
    """Docker's event for a container that started, got a signal or ended."""

    name: str
    signal: str = ""
    exit_code: str = msgspec.field(name="exitCode", default="")


class ContainerDriver:
    """Applies faults to five node containers, which a subclass creates or finds."""

    name = "docker"
    cause_of_signals = ""
    """The explanation to record if somebody else stops a node, as `make roll` does.

    If it is empty, such an exit is a violation.
    """

    def __init__(self, stack: Containers, connection_file: Path) -> None:
        self._stack = stack
        self.connection_file = connection_file
        self.faults = ActiveFaults()
        self._network = ContainerNetwork(
            stack, lambda: self.faults.cuts(self.nodes), self._remember
        )
        no_cut = why_no_cut()
        self.impossible: Mapping[str, str] = unsupported(
            NEVER | ({Need.CUTS: no_cut} if no_cut else {})
        )
        self._locks: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._ours: Counter[tuple[int, int]] = Counter()
        """(node, exit code) of ends that the driver caused and Docker has not reported yet."""
        self._tokenless: set[int] = set()
        self._operator = Operator(lambda: self.connection_file, self.faults)
        self._deaths: list[Death] = []
        self._events: asyncio.subprocess.Process | None = None
        self._watch: asyncio.Task[None] | None = None
        self._changed = asyncio.Event()
        """Set when any container of the project starts, gets a signal or ends."""

    def _remember(self, cuts: Cuts) -> None:
        """Do nothing; a subclass saves the network cuts here, for a later command to find.

        Saving them matters only if the containers outlive the current command.
        """

    @property
    def nodes(self) -> tuple[int, ...]:
        """Ids of the members, running or not."""
        return tuple(self._stack.seats)

    @property
    def logs(self) -> Mapping[int, Path]:
        """The current log of each node. Blocks while Docker answers."""
        return self._stack.take_logs()

    @property
    def deaths(self) -> Sequence[Death]:
        """Nodes that ended by themselves so far."""
        return self._deaths

    async def _begin_watching(self) -> None:
        self._events = await asyncio.create_subprocess_exec(
            "docker", "events", f"--filter=label={PROJECT_LABEL}={self._stack.project}",
            "--filter=event=start", "--filter=event=kill", "--filter=event=die",
            f"--since={time.time():.6f}", "--format={{json .Actor.Attributes}}",
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            start_new_session=True,
            preexec_fn=partial(end_with_parent, os.getpid()),
        )  # fmt: skip
        self._watch = asyncio.create_task(self._follow(self._events))

    async def stop(self) -> None:
        """Stop watching the containers."""
        if self._events is not None and self._watch is not None:
            self._watch.cancel()
            with contextlib.suppress(ProcessLookupError):
                self._events.kill()
            await self._events.wait()
            await asyncio.gather(self._watch, return_exceptions=True)

    async def _follow(self, events: asyncio.subprocess.Process) -> None:
        """Record every node that ends without the driver, and keep the cuts in force."""
        if events.stdout is None:
            raise DriverError("docker events has no output")
        asked_for: dict[int, set[int]] = defaultdict(set)
        async for line in events.stdout:
            event = msgspec.json.decode(line, type=_Event)
            self._changed.set()
            if (node := self._stack.node(event.name)) is None:
                continue
            if event.signal:
                asked_for[node].update(EXITS_AFTER_SIGNAL.get(event.signal, ()))
                continue
            if not event.exit_code:  # Whoever has started it, it has lost its rules.
                with contextlib.suppress(DriverError):  # Another container is being made anew.
                    await self._network.set_links()
                continue
            now, code = time.monotonic_ns(), int(event.exit_code)
            cause = self.cause_of_signals if code in asked_for.pop(node, ()) else ""
            if self._ours[node, code] > 0:
                self._ours[node, code] -= 1
                continue
            cause = cause or self.faults.cause_of_exit(node, code, started_ns=0)
            last = await asyncio.to_thread(self._stack.last_line, node)
            self._deaths.append(Death(now, node, code, last, cause))

    def _watched(self) -> None:
        """Check that Docker still reports the exits of the nodes.

        Raises:
            DriverError: the stream of Docker events ended.
        """
        if self._watch is None or self._watch.done():
            raise DriverError(
                "`docker events` has ended, so the driver no longer notices when a node exits"
            )

    async def ready(self) -> frozenset[int]:
        """The members that are ready."""
        timeout = aiohttp.ClientTimeout(total=READY_S)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            found = await asyncio.gather(*(self._is_ready(session, node) for node in self.nodes))
        return frozenset(itertools.compress(self.nodes, found))

    async def _is_ready(self, session: aiohttp.ClientSession, node: int) -> bool:
        try:
            async with session.get(self._stack.ready_url(node)) as answer:
                return answer.status == 200
        except (aiohttp.ClientError, TimeoutError):
            return False

    async def _answers(self, node: int) -> str:
        """Ask the node's ops port from this machine, and describe the result in words."""
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=ANSWER_S)) as session,
                session.get(self._stack.ready_url(node)) as answer,
            ):
                return f"its ops port answers {answer.status}"
        except (aiohttp.ClientError, TimeoutError) as error:
            return f"its ops port does not answer ({type(error).__name__})"

    async def _until_ready(self, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while missing := set(self.nodes) - await self.ready():
            if time.monotonic() > deadline:
                lines = [
                    f"node {node}: {await asyncio.to_thread(self._stack.last_line, node)}"
                    for node in sorted(missing)
                ]
                raise DriverError(f"not ready after {timeout_s:.0f} s: {'; '.join(lines)}")
            await asyncio.sleep(POLL_S)

    async def apply(self, fault: Fault) -> str:  # noqa: C901 - one case per kind
        """See `chaos.driver.Driver.apply`."""
        refuse_unless_supported(self, fault)
        if (node := f.node_of(fault)) is not None and node not in self.nodes:
            raise DriverError(f"{f.kind(fault)}: there is no node {node}")
        if Need.CUTS in fault.needs:
            await self._network.require_namespaces()
        match fault:
            case f.Heal():
                return await self._heal_all(fault)
            case f.Cut() | f.Partition():
                return await self._cut(fault)
            case f.Flap():
                return await self.faults.flap(fault, self._network.set_links)
            case f.ResetLinks(node):
                count = await self._network.reset(node)
                self.faults.add(fault).end()
                return f"{count} connections reset"
            case f.Drain() | f.Undrain() | f.Transfer():
                return await self._operator.do(fault)
            case f.RestartLoop(node):
                restart = partial(self._restart, node)
                return await self.faults.restart_loop(fault, self._locks[node], restart)
            case f.Stop(node):
                async with lock_after_healing(self._locks[node]):
                    return await self._drain(fault)
            case _ if node is not None:
                async with lock_after_healing(self._locks[node]):
                    seen = await self._to_container(fault)
                    self.faults.add(fault)
                    return seen
            case _:
                raise FaultRefusedError(f"driver {self.name!r} cannot inject {f.kind(fault)}")

    async def _to_container(self, fault: Fault) -> str:
        match fault:
            case f.Kill(node):
                return await self._kill(node)
            case f.Start(node):
                return await self._begin(node)
            case f.Pause(node):
                return await self._freeze(node)
            case f.Resume(node):
                await self._thaw(node)
                is_running = (await self._stack.inspect(node)).state.running
                return "it runs again" if is_running else NOT_RESUMED
            case f.Unplug(node):
                if self._stack.is_plugged(await self._stack.inspect(node)):
                    await self._stack.unplug(node)
                return f"removed; {await self._answers(node)}"
            case f.Plug(node):
                await self._plug(node)
                return "restored"
            case f.HsmGone(node):
                await self._hsm_gone(node)
                return "token directory removed"
            case f.HsmBack(node):
                await self._hsm_back(node)
                return "token directory restored"
            case _:
                raise FaultRefusedError(f"driver {self.name!r} cannot inject {f.kind(fault)}")

    async def _cut(self, fault: f.Cut | f.Partition) -> str:
        before, added = self._network.dropped, self.faults.add(fault)
        await self._network.set_links()
        added.took_effect()
        if isinstance(fault, f.Cut):
            return "blocked"
        cut, dropped = len(self._network.applied), self._network.dropped - before
        earlier = f", and the earlier cuts had dropped {dropped} packets" if dropped else ""
        return f"{cut} directions cut{earlier}"

    async def _restart(self, node: int) -> None:
        await self._kill(node)
        await self._begin(node)

    async def _kill(self, node: int) -> str:
        if not (await self._stack.inspect(node)).state.running:
            return "it was down already"
        await self._thaw(node)
        with self._ending(node, KILLED):
            await self._stack.do("kill", node)
        await self._stack.do("wait", node)
        return "SIGKILL"

    async def _drain(self, fault: f.Stop) -> str:
        """Send SIGTERM, and wait until the node has drained and ended.

        Raises:
            DriverError: it did not end in time, or not with 0.
        """
        node = fault.node
        if not (await self._stack.inspect(node)).state.running:
            self.faults.add(fault)
            return "it was down already"
        began = time.monotonic()
        codes = {0} if node in await self.ready() else {0, TERMINATED}
        self.faults.add(fault)
        with self._ending(node, *codes):
            await self._stack.do("stop", node, "--time", str(STOP_S), timeout_s=2.0 * STOP_S)
            code = (await self._stack.inspect(node)).state.exit_code
            if code not in codes:
                raise DriverError(f"node {node} was asked to stop, but exited with code {code}")
        for other in codes - {code}:
            self._ours[node, other] -= 1
        how = "drained and ended" if code == 0 else "it was still starting, and ended"
        return f"{how} after {time.monotonic() - began:.1f} s"

    @contextlib.contextmanager
    def _ending(self, node: int, *codes: int) -> Iterator[None]:
        """Expect that a node ends now with one of these exit codes."""
        self._ours.update((node, code) for code in codes)
        try:
            yield
        except DriverError:
            self._ours.subtract((node, code) for code in codes)
            raise

    async def _begin(self, node: int) -> str:
        if (await self._stack.inspect(node)).state.running:
            return "it was already running"
        await self._stack.do("start", node)
        self.faults.node_starts(node)
        await self._network.set_links()  # Its new namespace exists long before the node listens.
        return "started"

    async def _freeze(self, node: int) -> str:
        """Pause a container.

        Retry, because Docker gives up if a busy machine does not freeze the process at once.
        """
        state = (await self._stack.inspect(node)).state
        if not state.running:
            raise NotDoneError(f"node {node} is not running, so it cannot be paused")
        if state.paused:
            return "it was frozen already"
        for tries in range(1, FREEZE_TRIES + 1):
            try:
                await self._stack.do("pause", node)
            except DriverError as error:
                if FREEZE_FAILED not in str(error) or tries == FREEZE_TRIES:
                    raise
            else:
                break
        return "frozen"

    async def _thaw(self, node: int) -> None:
        if (await self._stack.inspect(node)).state.paused:
            await self._stack.do("unpause", node)

    async def _plug(self, node: int) -> None:
        if not self._stack.is_plugged(await self._stack.inspect(node)):
            await self._stack.plug(node)

    async def _hsm_gone(self, node: int) -> None:
        if node not in self._tokenless:
            await self._stack.move_tokens(node, hidden=True)
            self._tokenless.add(node)

    async def _hsm_back(self, node: int) -> None:
        if node in self._tokenless:
            await self._stack.move_tokens(node, hidden=False)
            self._tokenless.discard(node)

    async def _heal_all(self, fault: f.Heal) -> str:
        """End every fault and start all nodes, without waiting until they are ready."""
        self._watched()
        self.faults.add(fault)
        members = self.nodes
        *were_started, _ = await asyncio.gather(
            *map(self._heal_node, members), self._network.set_links()
        )
        started = list(itertools.compress(members, were_started))
        return f"started the nodes {started}" if started else "no node was started"

    async def _heal_node(self, node: int) -> bool:
        """End the faults of one node, and return whether it had to be started."""
        async with self._locks[node]:
            # A fault may have waited for the lock since before the healing.
            self.faults.end_of_node(node, Lasts.UNTIL_START, Lasts.UNTIL_EXIT, Lasts.UNTIL_ENDED)
            container = await self._stack.inspect(node)
            if container.state.paused:
                await self._stack.do("unpause", node)
            if not self._stack.is_plugged(container):
                await self._stack.plug(node)
            await self._hsm_back(node)
            if container.state.running:
                await self._operator.undrain(node)
            else:
                await self._begin(node)
            return not container.state.running

    async def heal(self, timeout_s: float) -> None:
        """See `chaos.driver.Driver.heal`."""
        await self._heal_all(f.Heal())
        await self._until_ready(timeout_s)


class DockerDriver(ContainerDriver):
    """Five containers that exist only for one run; see `chaos.driver.Driver`.

    Args:
        root: an empty or new folder for connection file, witness files and logs.
        shards: the number of shards.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: the number of workers of each seat; by default one.
        say: called with progress messages.
    """

    def __init__(
        self,
        root: Path,
        *,
        shards: int = 3,
        limit: int = 10,
        grace_s: int = 5,
        workers: tuple[int, ...] = (),
        place: Place = CHAOS_PLACE,
        say: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.stack = Stack(
            root, shards=shards, limit=limit, grace_s=grace_s, workers=workers, place=place
        )
        super().__init__(self.stack, self.stack.connection_file)
        self._say = say

    @property
    def witnesses(self) -> Sequence[Path]:
        """The witness files of all nodes."""
        return [self.stack.witness(seat) for seat in SEATS]

    async def start(self) -> None:
        """Start the containers and wait until every node is ready."""
        await self.stack.refuse_if_taken()
        await self._begin_watching()
        self._say("starting five containers (the first time this builds an image)")
        await self.stack.up()
        await self._until_ready(START_S)
        for path in self.witnesses:  # the probe of `make up` has made attempts of its own
            os.truncate(path, 0)

    async def stop(self) -> None:
        """Remove everything that was started here, except the logs."""
        await super().stop()
        await self.stack.down()
