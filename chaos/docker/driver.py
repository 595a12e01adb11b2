"""The driver for five containers of the deployment (deploy/docker-compose.yml).

Nodes are killed, paused, stopped and started with Docker commands. Their network interface between
the nodes can be removed while clients still reach them, packets can be dropped in their network
namespace, and the token directory can be removed. No fault of this driver may end a node, so every
end that the driver did not cause is a violation; Docker's events report them.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import Counter, defaultdict
from typing import TYPE_CHECKING, Final

import aiohttp
import msgspec

from chaos import faults as f
from chaos.docker.network import ContainerNetwork, why_no_cut
from chaos.docker.stack import CHAOS_PLACE, SEATS, Place, Stack
from chaos.driver import Death, DriverError, FaultRefusedError, refusals, tag
from chaos.operator_faults import Operator

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from pathlib import Path

    from chaos.faults import Fault

READY_S: Final = 1.0
"""A node that does not answer within this time is not ready."""
ANSWER_S: Final = 5.0
START_S: Final = 60.0
POLL_S: Final = 0.1
STOP_S: Final = 30
"""stop_grace_period of the compose file; a drain takes at most 10 s (drain_s)."""
KILLED: Final = 137
"""The exit code after SIGKILL."""
TERMINATED: Final = 143
"""The exit code after SIGTERM while Python is still importing."""
FREEZE_TRIES: Final = 5
FREEZE_FAILED: Final = "unable to freeze"
PROCESS: Final = "use the driver 'process'"
SIMULATOR: Final = "use the simulator"
NEVER: Final[dict[type[msgspec.Struct], str]] = {
    f.BadWire: f"TCP does not lose, duplicate or reorder data; {SIMULATOR}",
    f.SlowWire: f"delays need the kernel module netem, which is often missing; {PROCESS}",
    f.LinkSlow: f"delays need the kernel module netem, which is often missing; {PROCESS}",
    f.LookupSlow: f"Docker's name server cannot be slowed down; {PROCESS}",
    f.DiskSlow: f"Docker cannot make a volume fail or slow; {PROCESS}",
    f.DiskFull: f"a Docker volume has no size limit; {PROCESS}",
    f.DiskFreed: f"a Docker volume has no size limit; {PROCESS}",
    f.DiskFails: f"Docker cannot make a volume fail or slow; {PROCESS}",
    f.PowerCut: f"a volume keeps the writes that were not synced; {PROCESS}",
    f.TornWrite: f"a container cannot write half a sector; {SIMULATOR}",
    f.DiskCopied: f"this driver does not change the contents of volumes; {PROCESS}",
    f.DiskRestored: f"this driver does not change the contents of volumes; {PROCESS}",
    f.ByteFlipped: f"this driver does not change the contents of volumes; {PROCESS}",
    f.HsmSlow: f"the image has no module that slows SoftHSM down; {PROCESS}",
    f.ClockJump: f"containers share the machine's clock; {PROCESS}",
    f.ClockDrift: f"containers share the machine's clock; {PROCESS}",
    f.ClockStrobe: f"containers share the machine's clock; {PROCESS}",
    f.Replace: f"the compose file has only five nodes; {PROCESS}",
}
NEEDS_RULES: Final = (f.Cut, f.Partition, f.Flap, f.ResetLinks)


class _Ended(msgspec.Struct, frozen=True):
    """Docker's event for a container that ended; other fields are ignored."""

    name: str
    exit_code: str = msgspec.field(name="exitCode")


class DockerDriver:
    """Five node containers; see `chaos.driver.Driver`.

    Args:
        root: an empty or new folder for connection file, witness files and logs.
        shards: Raft groups.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: for each seat; by default one.
        say: called with progress messages.
    """

    name = "docker"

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
        self._stack = Stack(
            root, shards=shards, limit=limit, grace_s=grace_s, workers=workers, place=place
        )
        self._network = ContainerNetwork(self._stack)
        self._say = say
        self.impossible: Mapping[str, str] = _impossible()
        self._turns: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._ours: Counter[tuple[int, int]] = Counter()
        """(node, exit code) of ends that the driver caused and Docker has not reported yet."""
        self._frozen: set[int] = set()
        self._unplugged: set[int] = set()
        self._tokenless: set[int] = set()
        self._operator = Operator(lambda: self.connection_file)
        self._deaths: list[Death] = []
        self._events: asyncio.subprocess.Process | None = None
        self._watch: asyncio.Task[None] | None = None

    @property
    def stack(self) -> Stack:
        """The containers, for tests."""
        return self._stack

    @property
    def nodes(self) -> tuple[int, ...]:
        """Ids of the members, running or not."""
        return SEATS

    @property
    def connection_file(self) -> Path:
        """The connection file, with the ports on loopback."""
        return self._stack.connection_file

    @property
    def witnesses(self) -> Sequence[Path]:
        """The witness files of all nodes."""
        return [self._stack.witness(seat) for seat in SEATS]

    @property
    def logs(self) -> Mapping[int, Path]:
        """The current log of each node. Blocks while Docker answers."""
        return self._stack.take_logs()

    @property
    def deaths(self) -> Sequence[Death]:
        """Nodes that ended by themselves so far."""
        return self._deaths

    async def start(self) -> None:
        """Start the containers and wait until every node is ready."""
        await self._stack.refuse_if_taken()
        project = self._stack.place.project
        self._events = await asyncio.create_subprocess_exec(
            "docker", "events", "--filter", f"label=com.docker.compose.project={project}",
            "--filter", "event=die", "--format", "{{json .Actor.Attributes}}",
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            start_new_session=True,
        )  # fmt: skip
        self._watch = asyncio.create_task(self._follow(self._events))
        self._say("starting five containers (the first time this builds an image)")
        await self._stack.up()
        await self._until_ready(START_S)
        for path in self.witnesses:  # the probe of `make up` has made attempts of its own
            os.truncate(path, 0)

    async def stop(self) -> None:
        """Remove everything that was started here, except the logs."""
        if self._events is not None and self._watch is not None:
            self._watch.cancel()
            with contextlib.suppress(ProcessLookupError):
                self._events.kill()
            await self._events.wait()
            await asyncio.gather(self._watch, return_exceptions=True)
        await self._stack.down()

    async def _follow(self, events: asyncio.subprocess.Process) -> None:
        """Record every node that ends without the driver."""
        if events.stdout is None:
            raise DriverError("docker events has no output")
        async for line in events.stdout:
            ended = msgspec.json.decode(line, type=_Ended)
            seat, code = self._stack.seat(ended.name), int(ended.exit_code)
            if seat is None:
                continue
            if self._ours[seat, code] > 0:
                self._ours[seat, code] -= 1
                continue
            now = time.monotonic_ns()
            last = await asyncio.to_thread(self._stack.last_line, seat)
            self._deaths.append(Death(now, seat, code, last, ""))

    def _watched(self) -> None:
        """Check that ends of nodes are still being reported.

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
            found = await asyncio.gather(*(self._is_ready(session, seat) for seat in SEATS))
        return frozenset(seat for seat, able in zip(SEATS, found, strict=True) if able)

    async def _is_ready(self, session: aiohttp.ClientSession, seat: int) -> bool:
        try:
            async with session.get(self._stack.ready_url(seat)) as answer:
                return answer.status == 200
        except (aiohttp.ClientError, TimeoutError):
            return False

    async def _answers(self, seat: int) -> str:
        """A text that says whether a node can be reached from outside its network."""
        try:
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=ANSWER_S)) as session,
                session.get(self._stack.ready_url(seat)) as answer,
            ):
                return f"its ops port answers {answer.status}"
        except (aiohttp.ClientError, TimeoutError) as error:
            return f"its ops port does not answer ({type(error).__name__})"

    async def _until_ready(self, timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while missing := set(SEATS) - await self.ready():
            if time.monotonic() > deadline:
                lines = [
                    f"node {seat}: {await asyncio.to_thread(self._stack.last_line, seat)}"
                    for seat in sorted(missing)
                ]
                raise DriverError(f"not ready after {timeout_s:.0f} s: {'; '.join(lines)}")
            await asyncio.sleep(POLL_S)

    async def apply(self, fault: Fault) -> str:
        """See `chaos.driver.Driver.apply`."""
        kind = tag(type(fault))
        for refusal in refusals(self, [kind]):
            raise FaultRefusedError(refusal)
        match fault:
            case f.Heal():
                return await self._heal_all()
            case f.Cut(sender, receiver):
                await self._network.cut(sender, receiver)
                return "blocked"
            case f.Partition(sides):
                before = self._network.dropped
                cut = await self._network.partition(f.placed(sides, SEATS))
                return (
                    f"{cut} directions cut, {self._network.dropped - before} packets were dropped"
                )
        number = fault.node  # type: ignore[union-attr]  # BadWire and SlowWire are refused above
        if number not in SEATS:
            raise DriverError(f"{kind}: there is no node {number}")
        async with self._turns[number]:
            return await self._to_one(fault)

    async def _to_one(self, fault: Fault) -> str:  # noqa: C901, PLR0912 - one case per kind
        match fault:
            case f.Kill(node):
                return await self._kill(node)
            case f.Start(node):
                return await self._begin(node)
            case f.Stop(node):
                return await self._drain(node)
            case f.RestartLoop(node, times, every_ms):
                for _ in range(times):
                    await self._kill(node)
                    await self._begin(node)
                    await asyncio.sleep(every_ms / 1000)
                return f"killed and started {times} times"
            case f.Pause(node):
                return await self._freeze(node)
            case f.Resume(node):
                await self._thaw(node)
                return "it runs again"
            case f.Flap(node, times, every_ms):
                for turn in range(2 * times):
                    await self._network.isolate(node, cut=turn % 2 == 0)
                    await asyncio.sleep(every_ms / 1000)
                return f"disconnected {times} times"
            case f.ResetLinks(node):
                return f"{await self._network.reset(node)} connections reset"
            case f.Unplug(node):
                await self._stack.unplug(node)
                self._unplugged.add(node)
                return f"removed; {await self._answers(node)}"
            case f.Plug(node):
                await self._plug(node)
                return "restored"
            case f.HsmGone(node):
                await self._stack.move_tokens(node, away=True)
                self._tokenless.add(node)
                return "token directory removed"
            case f.HsmBack(node):
                await self._hsm_back(node)
                return "token directory restored"
            case f.Drain() | f.Undrain() | f.Transfer():
                return await self._operator.do(fault)
            case _:
                raise FaultRefusedError(f"driver {self.name!r} cannot inject {tag(type(fault))}")

    async def _kill(self, node: int) -> str:
        if not await self._stack.running(node):
            return "it was down already"
        await self._thaw(node)
        with self._ending(node, KILLED):
            await self._stack.do("kill", node)
        await self._stack.do("wait", node)
        return "SIGKILL"

    async def _drain(self, node: int) -> str:
        """Send SIGTERM, and wait until the node has drained and ended.

        Raises:
            DriverError: it did not end in time, or not with 0.
        """
        if not await self._stack.running(node):
            return "it was down already"
        began = time.monotonic()
        codes = {0} if node in await self.ready() else {0, TERMINATED}
        with self._ending(node, *codes):
            await self._stack.do("stop", node, "--time", str(STOP_S), timeout_s=2.0 * STOP_S)
            code = int(await self._stack.inspect(node, ".State.ExitCode"))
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
        if await self._stack.running(node):
            return "it was already running"
        await self._stack.do("start", node)
        if tag(f.Cut) not in self.impossible:
            # The new network namespace exists long before the node listens.
            await self._network.apply_rules(node)
        return "started"

    async def _freeze(self, node: int) -> str:
        """Pause a container.

        Retry, because Docker gives up if a busy machine does not freeze the process at once.
        """
        for tries in range(1, FREEZE_TRIES + 1):
            try:
                await self._stack.do("pause", node)
            except DriverError as error:
                if FREEZE_FAILED not in str(error) or tries == FREEZE_TRIES:
                    raise
            else:
                break
        self._frozen.add(node)
        return "frozen"

    async def _thaw(self, node: int) -> None:
        if node in self._frozen:
            await self._stack.do("unpause", node)
            self._frozen.discard(node)

    async def _plug(self, node: int) -> None:
        if node in self._unplugged:
            await self._stack.plug(node)
            self._unplugged.discard(node)

    async def _hsm_back(self, node: int) -> None:
        if node in self._tokenless:
            await self._stack.move_tokens(node, away=False)
            self._tokenless.discard(node)

    async def _heal_all(self) -> str:
        """End every fault and start all nodes, without waiting until they are ready."""
        self._watched()
        await self._network.heal()
        started = []
        for node in SEATS:
            async with self._turns[node]:
                await self._thaw(node)
                await self._plug(node)
                await self._hsm_back(node)
                if await self._begin(node) == "started":
                    started.append(node)
                else:
                    await self._operator.undrain(node)
        return f"started the nodes {started}" if started else "no node was started"

    async def heal(self, timeout_s: float) -> None:
        """See `chaos.driver.Driver.heal`."""
        await self._heal_all()
        await self._until_ready(timeout_s)


def _impossible() -> dict[str, str]:
    """The faults that these containers cannot do, and why."""
    found = {tag(kind): reason for kind, reason in NEVER.items()}
    if reason := why_no_cut():
        found |= {tag(kind): f"{reason}; {PROCESS}" for kind in NEEDS_RULES}
    return found
