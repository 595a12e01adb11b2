"""One simulated machine: its disk, files, HSM and clock survive, its process does not.

`SimNode` implements the ports of `cluster.host` by scheduling into the world's heap. An exception
that leaves the host ends the process, as in `cluster.failstop`.
"""

from __future__ import annotations

import random
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, ParamSpec, Protocol, TypeVar

from chaos.sim.disk import SimFiles, SimSpace, SimStore
from chaos.sim.units import MS
from cluster.limits import TICK_MS
from cluster.ports import Batch, Ports
from cluster.raft.boot import boot
from cluster.raft.hsm_stamp import enrolment
from cluster.types import HostStopped, InvariantError, NodeId

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.members import SimMembers
    from chaos.sim.world import World
    from cluster.host import Host


class SimClock:
    """A monotonic clock that may jump forwards, or run too fast or too slowly (I10)."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rate = 1.0
        self._ahead = 0
        """How far local time was ahead of virtual time at `_since`."""
        self._since = 0
        self._true = True

    def monotonic_ns(self) -> int:
        """Local time."""
        now = self._world.now
        if self._true:
            return now
        return self._since + self._ahead + int((now - self._since) * self._rate)

    def unix_s(self) -> float:
        """Local time; a run begins in 1970."""
        return self.monotonic_ns() / 1e9

    def real_ns(self, local_ns: int) -> int:
        """The virtual duration of a local duration."""
        return int(local_ns / self._rate)

    def jump(self, ns: int) -> None:
        """Jump forwards."""
        self._set(self._rate, ns)

    def run(self, rate: float) -> None:
        """Run `rate` times as fast as virtual time from now on."""
        self._set(rate, 0)

    def _set(self, rate: float, jump_ns: int) -> None:
        local = self.monotonic_ns() + jump_ns
        self._true = False
        self._rate, self._since = rate, self._world.now
        self._ahead = local - self._since


HEALTH_NS: Final = 300 * MS
"""After this time the health check notices that the HSM came or went."""


class SimHsm:
    """The HSM as one process uses it: one operation at a time, in the order of the requests.

    An operation that ends while the HSM is away has failed. A request whose caller has given up
    before its turn costs no time.
    """

    def __init__(self, node: SimNode) -> None:
        self._node = node
        self._waiting: deque[tuple[Callable[[bool], None], bool, Callable[[], bool]]] = deque()
        self._busy = False
        self._to_look = False
        self.healthy = True
        """Whether the HSM works, according to the last health check."""

    def write(self, data: bytes, done: Callable[[bool], None]) -> None:
        """Replace the stamp; `done(False)` if the HSM is away."""
        node = self._node
        node.moment("stamping", data)

        def finish(there: bool) -> None:  # noqa: FBT001 - as the port's callback
            if there:
                node.stamp = data
                node.moment("stamp written", data)
            done(there)
            node.moment("stamped", data)

        self._ask(finish, stamp=True, wanted=lambda: True)

    def use(self, done: Callable[[bool], None], wanted: Callable[[], bool]) -> None:
        """Do one operation with a key, if it is still `wanted` when its turn comes."""
        self._ask(done, stamp=False, wanted=wanted)

    def check_soon(self) -> None:
        """Schedule a health check."""
        if not self._to_look:
            self._to_look = True
            self._node.soon(HEALTH_NS, self._check)

    def _check(self) -> None:
        self._to_look = False
        self._look()

    def _look(self) -> None:
        node = self._node
        self.healthy = not node.hsm_away
        node.running.set_hsm(working=self.healthy)
        if not self.healthy:
            self.check_soon()

    def _ask(
        self, done: Callable[[bool], None], *, stamp: bool, wanted: Callable[[], bool]
    ) -> None:
        self._waiting.append((done, stamp, wanted))
        if not self._busy:
            self._next()

    def _next(self) -> None:
        while self._waiting:
            done, stamp, wanted = self._waiting.popleft()
            if wanted():
                self._busy = True
                node = self._node
                ms = node.stamp_ms if stamp else node.share_ms
                node.soon(int(ms * MS), partial(self._done, done))
                return

    def _done(self, done: Callable[[bool], None]) -> None:
        self._busy = False
        there = not self._node.hsm_away
        done(there)
        if not there:
            self._look()
        self._next()


P = ParamSpec("P")
T = TypeVar("T")

WORKER_MS = 5
STAMP_MS = 4
SHARE_MS = 1
NO_SPACE = "the batch could not be committed: no space left on device"
DISK_FAILED = "the batch could not be committed: input/output error"

Moment = Literal[
    "sending", "sent", "received", "turned", "batch", "submitted", "fsynced", "durable",
    "stamping", "stamp written", "stamped",
]  # fmt: skip
"""A step of a node; the process can be killed at each of them.

"batch": a batch is complete; "submitted": the disk has it; "fsynced": it is durable, but the host
does not know yet; "durable": the host knows. The same for the stamp. "turned": a turn has ended.
"""


class Service(Protocol):
    """The part of a process that uses the same links as its host."""

    def on_frame(self, sender: NodeId, payload: bytes) -> None:
        """A frame of the service channel arrived."""
        ...

    def on_link_down(self, peer: NodeId) -> None:
        """The link to `peer` is lost."""
        ...


class Killed(BaseException):
    """SIGKILL at any point of the host; only `SimNode.guard` catches it."""


class SimNode:
    """One machine and, while its process runs, the host."""

    def __init__(self, world: World, node_id: NodeId) -> None:
        self.world = world
        self.id = node_id
        self.members = world.members
        """This machine's cluster.json."""
        self.store = SimStore()
        self.stamp = enrolment(self.members.config(node_id).life_id, node_id)
        self.files: dict[str, bytes] = {}
        self.host: Host | None = None
        self.service: Service | None = None
        self.life = 0
        self.stopped: str | None = None
        self.hsm_away = False
        self.disk_ms: float = world.disk_ms
        self.stamp_ms: float = STAMP_MS
        self.worker_ms: float = WORKER_MS
        self.share_ms: float = SHARE_MS
        """The duration of one operation with a key."""
        self.hsm = SimHsm(self)
        self.space = SimSpace(self.files)
        self.disk_fails = False
        self.clock = SimClock(world)
        self.backlog: list[Callable[[], object]] | None = None
        """Calls that wait until the paused process continues; None while it runs."""
        self.pending: Batch | None = None
        self.turn_due = False
        self.random = random.Random(0)  # noqa: S311 - a seed reproduces, it does not protect

    @property
    def up(self) -> bool:
        """Whether the process runs."""
        return self.host is not None

    @property
    def running(self) -> Host:
        """The host; the process must be running."""
        if self.host is None:
            raise AssertionError(f"node {self.id} is down: {self.stopped}")
        return self.host

    def start(self) -> SimNode:
        """Start the process from what is on the disk.

        Raises:
            BootRefused: the node refuses to start.
        """
        if self.up:
            raise AssertionError(f"node {self.id} runs already")
        self.life += 1
        self.stopped = None
        seed = f"{self.world.seed}/{self.id}/{self.life}"
        self.random = random.Random(seed)  # noqa: S311
        if self.id not in self.world.outdated:
            self.members = self.world.members
        config = self.members.config(self.id)
        state = boot(self.store, self.stamp, config)
        self.hsm = SimHsm(self)
        ports = Ports(
            clock=self.clock,
            disk=self,
            store=self.store,
            worker=self,
            network=SimNetwork(self),
            stamper=self.hsm,
            files=SimFiles(self.files, self.space),
            random=self.random,
            wake=self.wake,
        )
        self.space.started()
        self.turn_due = False
        self.pending = None
        self.backlog = None
        self.host = self.world.make_host(self, config, state, ports)
        self._tell("started")
        self.guard(self.host.start)
        self.world.links_changed()
        self._tick()
        return self

    def adopt(self, members: SimMembers) -> None:
        """Write a new cluster.json to the disk and have the host use it."""
        self.members = members
        self.running.adopt(members.config(self.id))

    def crash(self) -> None:
        """SIGKILL or power cut: the batch in flight is complete on the disk, or absent."""
        if self.pending is not None and self.world.random.random() < 0.5:
            self.store.apply(self.pending)
        self.pending = None
        self.backlog = None
        self.host = self.service = None
        self.life += 1
        self.store = self.store.copy()
        self._tell("ended")
        self.world.links_changed()

    def _tell(self, what: Literal["started", "ended"]) -> None:
        for watch in self.world.lives:
            watch(self, what)

    def pause(self) -> None:
        """SIGSTOP: calls into the process wait."""
        if self.up and self.backlog is None:
            self.backlog = []

    def resume(self) -> None:
        """SIGCONT: the calls that waited run now, in order."""
        backlog, self.backlog = self.backlog, None
        life = self.life
        for call in backlog or ():
            if self.life == life:
                self.guard(call)

    def call(self, call: Callable[[], object]) -> None:
        """Call into the process; later, if it is paused."""
        if self.backlog is not None:
            self.backlog.append(call)
        else:
            self.guard(call)

    def guard(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
        """Call into the process; an exception of the host ends it."""
        try:
            return call(*args, **kwargs)
        except Killed:
            self.crash()
            return None
        except (HostStopped, InvariantError) as error:
            self.stopped = str(error)
            self.crash()
            return None

    def moment(self, moment: Moment, what: bytes | Batch = b"") -> None:
        """Report a step to the functions in `World.moments`, which may raise `Killed`."""
        for watch in self.world.moments:
            watch(self, moment, what)

    def soon(self, delay_ns: int, call: Callable[[], object]) -> None:
        """Call after `delay_ns`, unless the process ends before."""
        life = self.life

        def run() -> None:
            if self.life == life and self.up:
                self.call(call)

        self.world.at(delay_ns, run)

    def _tick(self) -> None:
        if self.host is not None:
            self.space.look(self.host)
            self.host.on_tick()
            self.soon(self.clock.real_ns(TICK_MS * MS), self._tick)

    def wake(self) -> None:
        """Schedule a turn of the host."""
        if not self.turn_due:
            self.turn_due = True
            self.soon(0, self._turn)

    def _turn(self) -> None:
        self.turn_due = False
        self.running.turn()
        self.moment("turned")

    def submit(self, batch: Batch, done: Callable[[], None]) -> None:
        """Write and fsync."""
        if self.pending is not None:
            raise AssertionError(f"node {self.id}: two batches in flight")
        self.moment("batch", batch)
        self.pending = batch

        def durable() -> None:
            self._may_fail(batch)
            self.store.apply(batch)
            self.pending = None
            self.moment("fsynced", batch)
            done()
            self.moment("durable", batch)

        self.soon(int(self.disk_ms * MS), durable)
        self.moment("submitted", batch)

    def _may_fail(self, batch: Batch) -> None:
        """Fail the commit if the disk is full or broken; after EIO the batch may be on the disk."""
        full = not self.space.left
        if not (full or self.disk_fails):
            return
        self.pending = batch if self.disk_fails else None
        self.disk_fails = False
        raise HostStopped(NO_SPACE if full else DISK_FAILED)

    def run(self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Run a long read, which sees the store as of now."""
        result: T | Exception
        try:
            result = job()
        except Exception as error:  # noqa: BLE001 - the port hands it on
            result = error
        self.soon(int(self.worker_ms * MS), lambda: done(result))


class SimNetwork:
    """A node's links."""

    def __init__(self, node: SimNode) -> None:
        self.node = node

    def send(self, to: NodeId, frame: bytes) -> bool:
        """Send a host frame."""
        self.node.moment("sending", frame)
        taken = self.node.world.carry(self.node.id, to, frame)
        self.node.moment("sent", frame)
        return taken

    def cut(self, peer: NodeId, reason: str) -> None:
        """Record that a peer broke the protocol."""
        self.node.world.cuts.append((self.node.id, peer, reason))

    def fetch_snapshot(
        self,
        from_node: NodeId,
        name: str,
        into: str,
        *,
        shard: int,
        size: int,
        done: Callable[[bool], None],
    ) -> None:
        """Copy a peer's snapshot file."""
        node, world = self.node, self.node.world
        data = world.machines[from_node].files.get(name)
        refused = world.refuse_file is not None and world.refuse_file(from_node, name)
        if not world.connected(node.id, from_node) or refused or (data and len(data) > size):
            data = None

        def finish() -> None:
            fits = data is not None and len(data) <= node.space.left
            if data is not None and fits:
                spoil, world.spoil_once = world.spoil_once, None
                node.files[into] = spoil(data) if spoil else data
            done(fits)

        node.soon(world.fetch_ms * MS, finish)
