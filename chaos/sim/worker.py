"""One worker process of a simulated node, with its store, snapshot files and stamp.

It implements the interfaces of `cluster.ports` by scheduling events in virtual time.
"""

from __future__ import annotations

import bisect
import random
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol, TypeAlias, TypeVar

from chaos.sim.disk import SimFiles, SimSpace, SimStore
from chaos.sim.units import MS, SECOND
from cluster.limits import TICK_MS
from cluster.ports import Batch, Ports
from cluster.raft.worker_frames import FrameJoiner
from cluster.types import HostStopped, NodeId
from hsm.request_queue import HEAD_START_S

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.clock import SimClock
    from cluster.host.host import Host
    from cluster.membership.config import ClusterConfig
    from cluster.ports import Network
    from cluster.raft.boot import BootState
    from cluster.workers import WorkerSlot
    from hsm.requests import Operation

T = TypeVar("T")

NO_SPACE = "the batch could not be committed: no space left on device"
DISK_FAILED = "the batch could not be committed: input/output error"

Moment = Literal[
    "sending", "sent", "received", "turned", "batch", "submitted", "fsynced", "durable",
    "stamping", "stamp written", "stamped",
]  # fmt: skip
"""A step of a node. The process can be killed at each step.

A batch is complete at "batch", and handed to the disk at "submitted". It is durable at "fsynced",
and the host knows that at "durable". A stamp likewise goes through "stamping", "stamp written" and
"stamped". At "turned", a turn of the host has ended.
"""


Watcher: TypeAlias = "Callable[[SimWorker, Moment, bytes | Batch], object]"
"""A function that is called at every step of a worker. It may raise `Killed`."""


class Slowness(NamedTuple):
    """The time that the devices of a seat add to each write, with or without a fault."""

    stamp_ms: float = 0.0
    disk_ms: float = 0.0


class Service(Protocol):
    """The share service of a process, which uses the same links as the Raft host."""

    def on_frame(self, sender: NodeId, payload: bytes) -> None:
        """Handle a frame that has arrived on the service channel."""
        ...

    def on_link_down(self, peer: NodeId) -> None:
        """Handle the loss of the link to `peer`."""
        ...


class Machine(Protocol):
    """What a worker needs of its node. `chaos.sim.node.SimNode` implements it."""

    id: NodeId
    stopped: str | None
    hsm_unavailable: bool
    disk_fails: bool
    disk_ms: float
    stamp_ms: float
    share_ms: float
    background_ms: float
    slowness: Slowness
    clock: SimClock

    @property
    def now(self) -> int:
        """The time of the world, in nanoseconds."""
        ...

    def soon(self, delay_ns: int, call: Callable[[], object]) -> None:
        """Schedule a call after `delay_ns`. It is dropped if the process ends first."""
        ...

    def median_time_s(self) -> float | None:
        """The Unix time by the nodes' median clock, once this process has reached a majority."""
        ...

    def spread_doubt(self) -> None:
        """Tell each worker whether another worker suspects that the disk was rolled back."""
        ...


HEALTH_NS: Final = 300 * MS
"""After this time the health check notices that the HSM came or went."""


class _Operation(NamedTuple):
    rank: float
    done: Callable[[bool], None]
    ms: Callable[[], float]
    wanted: Callable[[], bool]


class SimHsm:
    """The HSM as one process uses it: one operation at a time, in the order of the real queue.

    An operation that ends while the HSM is unavailable has failed. A request whose caller has given
    up while it waited in the queue costs no time.
    """

    def __init__(self, worker: SimWorker) -> None:
        self._worker, self._node = worker, worker.node
        self._waiting: list[_Operation] = []
        self._busy = False
        self.done_at = 0
        """When the latest operation ends, in the world's time."""
        self._is_check_scheduled = False
        self.healthy = True
        """Whether the HSM works, according to the last health check."""

    def write(self, data: bytes, done: Callable[[bool], None]) -> None:
        """Replace the stamp. `done` is called with False if the HSM is unavailable."""
        worker = self._worker
        worker.report_moment("stamping", data)

        def finish(is_present: bool) -> None:  # noqa: FBT001 - as the port's callback
            if is_present:
                worker.stamp = data
                worker.report_moment("stamp written", data)
            done(is_present)
            worker.report_moment("stamped", data)

        def ms() -> float:
            return self._node.stamp_ms + self._node.slowness.stamp_ms

        self.use("write_stamp", finish, ms, wanted=lambda: True)

    def use(
        self,
        name: Operation,
        done: Callable[[bool], None],
        ms: Callable[[], float],
        wanted: Callable[[], bool],
    ) -> None:
        """Queue one operation. It is skipped if it is no longer `wanted` when the HSM is free."""
        rank = self._node.clock.monotonic_ns() / SECOND - HEAD_START_S[name]
        bisect.insort(self._waiting, _Operation(rank, done, ms, wanted), key=lambda each: each.rank)
        self._start_next()

    def check_soon(self) -> None:
        """Schedule a health check."""
        if not self._is_check_scheduled:
            self._is_check_scheduled = True
            self._node.soon(HEALTH_NS, self._check)

    def _check(self) -> None:
        self._is_check_scheduled = False
        self._update_health()

    def _update_health(self) -> None:
        self.healthy = not self._node.hsm_unavailable
        self._worker.running.set_hsm(working=self.healthy)
        if not self.healthy:
            self.check_soon()

    def _start_next(self) -> None:
        while self._waiting and not self._busy:
            _, done, ms, wanted = self._waiting.pop(0)
            if wanted():
                self._busy = True
                takes_ns = int(ms() * MS)
                self.done_at = self._node.now + takes_ns
                self._node.soon(takes_ns, partial(self._finish, done))

    def _finish(self, done: Callable[[bool], None]) -> None:
        self._busy = False
        is_present = not self._node.hsm_unavailable
        done(is_present)
        if not is_present:
            self._update_health()
        self._start_next()


class SimWorker:
    """The data of one worker and, while its process runs, the host."""

    def __init__(
        self,
        node: Machine,
        slot: WorkerSlot,
        store: SimStore,
        stamp: bytes,
        watchers: list[Watcher],
    ) -> None:
        self.node = node
        self._watchers = watchers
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
        """The worker's Raft host. The process must be running."""
        if self.host is None:
            raise AssertionError(f"node {self.id} is down: {self.node.stopped}")
        return self.host

    def open(
        self,
        config: ClusterConfig,
        state: BootState,
        seed: str,
        nonce: bytes | None,
        network: Network,
        make_host: Callable[..., Host],
    ) -> None:
        """Create the worker's Raft host and its simulated ports, when its process starts."""
        self.hsm = SimHsm(self)
        ports = Ports(
            clock=self.node.clock,
            disk=self,
            store=self.store,
            background=self,
            network=network,
            stamper=self.hsm,
            files=SimFiles(self.files, self.space),
            random=random.Random(seed + "+" * self.slot.index),  # noqa: S311 - to be repeatable
            wake=self.wake,
        )
        self.space.reset()
        self.turn_due = self.in_doubt = False
        self.host = make_host(
            self, config.for_worker(self.slot), state, ports, nonce=nonce, on_doubt=self._on_doubt
        )

    def end(self, draws: random.Random) -> None:
        """End the process. Chance decides whether the batch in flight is stored whole or lost."""
        if self.pending is not None and draws.random() < 0.5:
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
        self.report_moment("received", frame)

    def report_moment(self, moment: Moment, what: bytes | Batch = b"") -> None:
        """Announce a step of this worker to the watchers in `World.moments`.

        A watcher may raise `Killed`, to crash the node at exactly this step.
        """
        for watch in self._watchers:
            watch(self, moment, what)

    def tick(self) -> None:
        """Give the host a tick, and schedule the next one."""
        if self.host is not None:
            self.space.report_to(self.host)
            if (median_s := self.node.median_time_s()) is not None:
                self.host.set_median_time(median_s)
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
        self.report_moment("turned")

    def submit(self, batch: Batch, done: Callable[[], None]) -> None:
        """Write a batch to the disk, and call `done` once it is durable."""
        if self.pending is not None:
            raise AssertionError(f"node {self.id}: two batches in flight")
        self.report_moment("batch", batch)
        self.pending = batch

        def durable() -> None:
            self._fail_if_faulty(batch)
            self.store.apply(batch)
            self.pending = None
            self.report_moment("fsynced", batch)
            done()
            self.report_moment("durable", batch)

        slower = 1 + self.slot.index / 2  # the workers must not run in lockstep
        ms = self.node.disk_ms * slower + self.node.slowness.disk_ms
        self.node.soon(int(ms * MS), durable)
        self.report_moment("submitted", batch)

    def _fail_if_faulty(self, batch: Batch) -> None:
        """Fail the commit if the disk is full or broken; after EIO the batch may be on the disk."""
        full = not self.space.left
        if not (full or self.node.disk_fails):
            return
        self.pending = batch if self.node.disk_fails else None
        self.node.disk_fails = False
        raise HostStopped(NO_SPACE if full else DISK_FAILED)

    def run(self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Run a background job at once, and deliver its result after `background_ms`."""
        result: T | Exception
        try:
            result = job()
        except Exception as error:  # noqa: BLE001 - the port hands it on
            result = error
        self.node.soon(int(self.node.background_ms * MS), lambda: done(result))
