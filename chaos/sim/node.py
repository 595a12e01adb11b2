"""One simulated machine. Its disk, files, HSM and clock survive a crash of its processes.

Its workers start, pause and end together. An exception that leaves any host ends them all.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Literal, ParamSpec, Protocol, TypeVar

from chaos.sim.clock import SimClock, VirtualTime
from chaos.sim.disk import SimStore
from chaos.sim.worker import SimWorker, Slowness
from cluster.host.components import NONCE_BYTES
from cluster.raft.boot import BootRefused, BootState, boot
from cluster.raft.hsm_stamp import enrolment, next_incarnation
from cluster.regroup import regroup, regrouped_stamps, same_contents
from cluster.types import HostStopped, InvariantError, NodeId
from cluster.workers import WorkerSlot, worker_of
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.members import SimMembers
    from chaos.sim.worker import Watcher
    from cluster.host.host import Host
    from cluster.membership.config import ClusterConfig
    from cluster.ports import Network


class Surroundings(VirtualTime, Protocol):
    """What a node needs of the simulated cluster. `chaos.sim.world.World` implements it."""

    seed: int
    random: random.Random
    shards: int
    disk_ms: float
    slowness_by_seat: dict[int, Slowness]
    members: SimMembers
    outdated: set[NodeId]
    moves: int
    process_watchers: list[Callable[[SimNode, str], object]]
    moments: list[Watcher]
    make_host: Callable[..., Host]

    def at(self, delay_ns: int, call: Callable[[], object]) -> None:
        """Schedule a call after `delay_ns` of virtual time."""
        ...

    def choose_workers(self, node: SimNode) -> int:
        """Return the number of workers with which the node starts next."""
        ...

    def median_time_s(self) -> float:
        """The Unix time by the lower median of the members' clocks."""
        ...

    def reaches_majority(self, node: NodeId) -> bool:
        """Whether the node and the peers that it reaches are a majority of the members."""
        ...

    def network_of(self, worker: SimWorker) -> Network:
        """Return the links of a worker to the other nodes."""
        ...

    def links_changed(self) -> None:
        """Bring links up or down after a node has started or ended."""
        ...


P = ParamSpec("P")
T = TypeVar("T")
Booted = list[tuple[SimStore, BootState]]

BACKGROUND_MS = 5
STAMP_MS = 4
SHARE_MS = 1


class Killed(BaseException):
    """Simulates SIGKILL at any point in the host's code. Only `SimNode.guard` catches it."""


class SimNode(SimWorker):
    """One machine. As in a real node, the process that manages the workers is also worker 0."""

    def __init__(self, world: Surroundings, node_id: NodeId) -> None:
        self.world = world
        self.id = node_id
        self.members = world.members
        """This machine's cluster.json."""
        config = self.members.config(node_id)
        super().__init__(
            self, config.worker, SimStore(), enrolment(config.life_id, node_id), world.moments
        )
        self.workers: list[SimWorker] = [self]
        self.process_number = 0
        """Rises at each start and crash, so that the events of an ended process are dropped."""
        self.stopped: str | None = None
        self.hsm_unavailable = False
        self.disk_ms: float = world.disk_ms
        self.stamp_ms: float = STAMP_MS
        self.background_ms: float = BACKGROUND_MS
        self.share_ms: float = SHARE_MS
        """The time that the HSM takes to compute one share."""
        self.slowness = world.slowness_by_seat.get(config.seats[node_id], Slowness())
        self.disk_fails = False
        self.clock = SimClock(world, world.members.restored_at)
        self._has_read_clocks = False
        self.backlog: list[Callable[[], object]] | None = None
        """Calls that wait until the paused process continues; None while it runs."""

    @property
    def up(self) -> bool:
        """Whether the process runs."""
        return self.host is not None

    @property
    def stepping(self) -> bool:
        """Whether Raft runs in all workers."""
        return self.up and all(each.running.status().stepping for each in self.workers)

    def worker_of(self, shard: int) -> SimWorker:
        """The worker that has the shard."""
        return self.workers[worker_of(shard, len(self.workers), self.world.shards)]

    def worker_for(self, record_id: bytes) -> SimWorker:
        """The worker that has the record."""
        return self.worker_of(shard_of(record_id, self.world.shards))

    def start(self, workers: int | None = None) -> SimNode:
        """Start the node from its disk. The world chooses the number of workers if none is given.

        Raises:
            BootRefused: the node refuses to start.
        """
        if self.up:
            raise AssertionError(f"node {self.id} runs already")
        self.process_number += 1
        self.stopped = self.backlog = None
        self._has_read_clocks = False
        if self.id not in self.world.outdated:
            self.members = self.world.members
        config = self.members.config(self.id)
        workers = workers or self.world.choose_workers(self)
        booted = self._boot(config)
        if workers != len(self.workers):
            booted = self._move(booted, config, workers)
        seed = f"{self.world.seed}/{self.id}/{self.process_number}"
        nonce = random.Random(seed).randbytes(NONCE_BYTES) if workers > 1 else None  # noqa: S311
        for worker, (_, state) in zip(self.workers, booted, strict=True):
            worker.open(
                config, state, seed, nonce, self.world.network_of(worker), self.world.make_host
            )
        self._notify_watchers("started")
        for worker in self.workers:
            # The node may have been killed while an earlier worker started.
            if worker.host is not None:
                self.guard(worker.host.start)
        self.world.links_changed()
        for worker in self.workers:
            worker.tick()
        return self

    def _boot(self, config: ClusterConfig) -> Booted:
        several = len(self.workers) > 1
        incarnation = next_incarnation(each.stamp for each in self.workers) if several else None
        return [
            (each.store, boot(each.store, each.stamp, config.for_worker(each.slot), incarnation))
            for each in self.workers
        ]

    def _move(self, sources: Booted, config: ClusterConfig, count: int) -> Booted:
        """Redistribute the node's shards among `count` workers, and return their start states.

        Unlike `node.startup.move`, it does so in one step that no fault interrupts.
        """
        stamps = regrouped_stamps([state for _, state in sources], config, count)
        slots = [WorkerSlot(index, count, config.shards) for index in range(count)]
        self.slot, self.store, self.stamp = slots[0], SimStore(), stamps[0]
        self.workers[1:] = [
            SimWorker(self, s, SimStore(), stamps[s.index], self._watchers) for s in slots[1:]
        ]
        self.set_free_bytes(self.space.free)
        for index, batch in regroup(sources, config, count):
            self.workers[index].store.apply(batch)
        copies = self._boot(config)
        if not same_contents(sources, copies, config.shards):
            raise BootRefused("the moved shards differ from the original")
        self.world.moves += 1
        return copies

    def median_time_s(self) -> float | None:
        """The Unix time by the nodes' median clock, once this process has reached a majority."""
        self._has_read_clocks = self._has_read_clocks or self.world.reaches_majority(self.id)
        return self.world.median_time_s() if self._has_read_clocks else None

    def set_free_bytes(self, free: int) -> None:
        """Fill or empty the disk."""
        for worker in self.workers:
            worker.space.free = free

    def spread_doubt(self) -> None:
        """Tell each worker whether another worker suspects that the disk was rolled back."""
        for worker in self.workers:
            doubt = any(each.in_doubt for each in self.workers if each is not worker)
            worker.running.set_sibling_doubt(doubt=doubt)

    def adopt(self, members: SimMembers) -> None:
        """Write a new cluster.json to the disk and have the host use it."""
        self.members = members
        for worker in self.workers:
            worker.running.adopt(members.config(self.id))

    def crash(self) -> None:
        """End all processes of the node at once, as SIGKILL or a power cut does."""
        for worker in self.workers:
            worker.end(self.world.random)
        self.backlog = None
        self.process_number += 1
        self._notify_watchers("ended")
        self.world.links_changed()

    def _notify_watchers(self, what: Literal["started", "ended"]) -> None:
        for watch in self.world.process_watchers:
            watch(self, what)

    def pause(self) -> None:
        """Pause the process, as SIGSTOP does. Calls into it wait until it resumes."""
        if self.up and self.backlog is None:
            self.backlog = []

    def resume(self) -> None:
        """Resume the process, as SIGCONT does, and run the waiting calls in order."""
        backlog, self.backlog = self.backlog, None
        process_number = self.process_number
        for call in backlog or ():
            if self.process_number == process_number:
                self.guard(call)

    def call(self, call: Callable[[], object]) -> None:
        """Run a call in the process, or queue the call if the process is paused."""
        if self.backlog is not None:
            self.backlog.append(call)
        else:
            self.guard(call)

    def guard(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T | None:
        """Run a call in the process, and end the process if the host stops or is killed."""
        try:
            return call(*args, **kwargs)
        except Killed:
            self.crash()
            return None
        except (HostStopped, InvariantError) as error:
            self.stopped = str(error)
            self.crash()
            return None

    @property
    def now(self) -> int:
        """The time of the world, in nanoseconds."""
        return self.world.now

    def soon(self, delay_ns: int, call: Callable[[], object]) -> None:
        """Schedule a call after `delay_ns`. It is dropped if the process ends first."""
        process_number = self.process_number

        def run() -> None:
            if self.process_number == process_number and self.up:
                self.call(call)

        self.world.at(delay_ns, run)
