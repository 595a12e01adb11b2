"""One worker process of a simulated node, with its store, snapshot files and stamp.

It implements the ports of `cluster.host` by scheduling into the world's heap.
"""

from __future__ import annotations

import random
from collections import defaultdict, deque
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, Protocol, TypeVar

from chaos.sim.disk import SimFiles, SimSpace, SimStore
from chaos.sim.units import MS
from cluster.limits import TICK_MS
from cluster.ports import Batch, Ports
from cluster.raft.worker_frames import FrameJoiner, split_frame
from cluster.types import HostStopped, NodeId

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.node import SimNode
    from cluster.host import Host
    from cluster.membership.config import ClusterConfig
    from cluster.raft.boot import BootState
    from cluster.workers import WorkerSlot

T = TypeVar("T")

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


HEALTH_NS: Final = 300 * MS
"""After this time the health check notices that the HSM came or went."""


class SimHsm:
    """The HSM as one process uses it: one operation at a time, in the order of the requests.

    An operation that ends while the HSM is away has failed. A request whose caller has given up
    before its turn costs no time.
    """

    def __init__(self, worker: SimWorker) -> None:
        self._worker, self._node = worker, worker.node
        self._waiting: deque[tuple[Callable[[bool], None], bool, Callable[[], bool]]] = deque()
        self._busy = False
        self._to_look = False
        self.healthy = True
        """Whether the HSM works, according to the last health check."""

    def write(self, data: bytes, done: Callable[[bool], None]) -> None:
        """Replace the stamp; `done(False)` if the HSM is away."""
        worker = self._worker
        worker.moment("stamping", data)

        def finish(there: bool) -> None:  # noqa: FBT001 - as the port's callback
            if there:
                worker.stamp = data
                worker.moment("stamp written", data)
            done(there)
            worker.moment("stamped", data)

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
        self.healthy = not self._node.hsm_away
        self._worker.running.set_hsm(working=self.healthy)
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


class SimWorker:
    """The data of one worker and, while its process runs, the host."""

    def __init__(self, node: SimNode, slot: WorkerSlot, store: SimStore, stamp: bytes) -> None:
        self.node = node
        self.id: NodeId = node.id
        self.slot, self.store, self.stamp = slot, store, stamp
        self.files: dict[str, bytes] = {}
        self.space = SimSpace(self.files)
        self.hsm = SimHsm(self)
        self.host: Host | None = None
        self.service: Service | None = None
        self.pending: Batch | None = None
        self.turn_due = self.in_doubt = False
        self._joiners: dict[NodeId, FrameJoiner] = defaultdict(lambda: FrameJoiner(self.slot))

    @property
    def running(self) -> Host:
        """The host; the process must be running."""
        if self.host is None:
            raise AssertionError(f"node {self.id} is down: {self.node.stopped}")
        return self.host

    def open(self, config: ClusterConfig, state: BootState, seed: str, nonce: bytes | None) -> None:
        """Make the host of a new process."""
        self.hsm = SimHsm(self)
        ports = Ports(
            clock=self.node.clock,
            disk=self,
            store=self.store,
            background=self,
            network=SimNetwork(self),
            stamper=self.hsm,
            files=SimFiles(self.files, self.space),
            random=random.Random(seed + "+" * self.slot.index),  # noqa: S311 - to be repeatable
            wake=self.wake,
        )
        self.space.started()
        self.turn_due = self.in_doubt = False
        self.host = self.node.world.make_host(
            self, config.for_worker(self.slot), state, ports, nonce=nonce, on_doubt=self._on_doubt
        )

    def end(self) -> None:
        """The batch in flight is complete on the disk, or absent."""
        if self.pending is not None and self.node.world.random.random() < 0.5:
            self.store.apply(self.pending)
        self.host = self.service = self.pending = None
        self.store = self.store.copy()
        self._joiners.clear()

    def _on_doubt(self, doubt: bool) -> None:  # noqa: FBT001 - the host's callback
        self.in_doubt = doubt
        if self.slot.count > 1:
            self.node.soon(MS, self.node.spread_doubt)

    def receive(self, peer: NodeId, sender: WorkerSlot, frame: bytes) -> None:
        """Hand a frame to the host."""
        self.running.on_frame(peer, self._joiners[peer].join(sender, frame))
        self.moment("received", frame)

    def moment(self, moment: Moment, what: bytes | Batch = b"") -> None:
        """Report a step to the functions in `World.moments`, which may raise `Killed`."""
        for watch in self.node.world.moments:
            watch(self, moment, what)

    def tick(self) -> None:
        """Tick now, and from now on."""
        if self.host is not None:
            self.space.look(self.host)
            self.host.on_tick()
            self.node.soon(self.node.clock.real_ns(TICK_MS * MS), self.tick)

    def wake(self) -> None:
        """Schedule a turn of the host."""
        if not self.turn_due:
            self.turn_due = True
            self.node.soon(0, self._turn)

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

        slower = 1 + self.slot.index / 2  # so that the workers do not run in step
        self.node.soon(int(self.node.disk_ms * slower * MS), durable)
        self.moment("submitted", batch)

    def _may_fail(self, batch: Batch) -> None:
        """Fail the commit if the disk is full or broken; after EIO the batch may be on the disk."""
        full = not self.space.left
        if not (full or self.node.disk_fails):
            return
        self.pending = batch if self.node.disk_fails else None
        self.node.disk_fails = False
        raise HostStopped(NO_SPACE if full else DISK_FAILED)

    def run(self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Run a long read, which sees the store as of now."""
        result: T | Exception
        try:
            result = job()
        except Exception as error:  # noqa: BLE001 - the port hands it on
            result = error
        self.node.soon(int(self.node.background_ms * MS), lambda: done(result))


class SimNetwork:
    """A worker's links."""

    def __init__(self, worker: SimWorker) -> None:
        self.worker, self.node = worker, worker.node

    def send(self, to: NodeId, frame: bytes) -> bool:
        """Send a host frame; each of its parts may be lost alone."""
        own, world = self.worker, self.node.world
        own.moment("sending", frame)
        theirs = world.machines[to].workers
        if own.slot.count == len(theirs) == 1:
            taken = world.carry(own.id, to, frame)
        else:
            taken = True
            for index, part in split_frame(own.slot, len(theirs), frame):
                taken &= world.carry_part(own, theirs[index], part)
        own.moment("sent", frame)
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
        data = world.machines[from_node].worker_of(shard).files.get(name)
        refused = world.refuse_file is not None and world.refuse_file(from_node, name)
        if not world.reaches(self.worker, from_node) or refused or (data and len(data) > size):
            data = None

        def finish() -> None:
            fits = data is not None and len(data) <= self.worker.space.left
            if data is not None and fits:
                spoil, world.spoil_once = world.spoil_once, None
                self.worker.files[into] = spoil(data) if spoil else data
            done(fits)

        node.soon(world.fetch_ms * MS, finish)
