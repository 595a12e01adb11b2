"""Applies faults to a simulated cluster.

A fault names a seat; it hits the node that has the seat at that time. `ActiveFaults` decides which
faults are in force, as for real nodes. The simulator draws what a fault leaves open:

- kill: at once, or at one of the node's next steps (see `chaos.sim.worker.Moment`). A batch in
  flight is complete on the disk, or absent.
- partition, cut: the links are lost at once, or stall first (`chaos.sim.link_faults`).
- bad-wire: the sender is told that a frame was not sent (a full buffer), or the frame disappears,
  which TCP would not do; Raft messages are duplicated or delayed (`chaos.sim.world`).
- disk-full: the disk fills up at once or within two seconds, completely or until the node steps
  aside. A commit without space ends the process, and a start waits until there is space.
- hsm-gone, hsm-slow: for stamps, shares and unsealing, also during an operation.
- disk-restored: see `chaos.sim.old_disk`. byte-flipped: the real checks of `cluster.storage.format`
  must find it. After each of these two faults the node must be replaced.
- drain, undrain, transfer: the functions that the admin listener calls; a restart ends a drain.
- clock: the monotonic clock jumps forwards or runs at another rate.
"""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from chaos import faults as f
from chaos.active_faults import ActiveFaults
from chaos.fault_text import describe
from chaos.sim.disk import FILL_FROM_BYTES, FILL_TO_BYTES, TOTAL, flipped_byte_is_found
from chaos.sim.link_faults import STALL_NS, SimLinkFaults
from chaos.sim.node import SHARE_MS, STAMP_MS, Killed
from chaos.sim.old_disk import OldDisks
from chaos.sim.units import MS, SECOND
from chaos.sim.worker import DISK_FAILED, NO_SPACE, Moment, SimWorker
from cluster.raft.boot import BootRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from chaos.active_faults import Injected
    from chaos.sim.invariants import Invariants
    from chaos.sim.node import SimNode
    from chaos.sim.trace import Trace
    from chaos.sim.world import World
    from cluster.api import TransferResult
    from cluster.ports import Batch
    from cluster.types import NodeId

MAJORITY: Final = 3
KILL_DEADLINE_NS: Final = 400 * MS
"""If a node does not reach the step at which it is to be killed, it is killed after this time."""
POLL_NS: Final = 500 * MS
"""How often a node that waits for disk space checks it again."""
FILL_NS: Final = 40 * MS
SUPERVISOR_NS: Final = SECOND
"""A process that has ended is back after this time, unless a fault keeps it down."""
MOMENTS: Final[tuple[Moment, ...]] = (
    "sending", "sent", "received", "turned", "batch", "submitted", "fsynced", "durable",
    "stamping", "stamp written", "stamped",
)  # fmt: skip


class Injector:
    """Applies faults, and restarts processes that ended because of them."""

    def __init__(
        self,
        world: World,
        invariants: Invariants,
        trace: Trace,
        broken: Callable[[str], None],
    ) -> None:
        self._world = world
        self._invariants = invariants
        self._trace = trace
        self._report_violation = broken
        self._faults = ActiveFaults()
        self._pending_kills: dict[NodeId, tuple[Moment, int]] = {}
        self._old_disks = OldDisks(
            world, pause_faults=self._pause_faults, start=self._start_old, broken=broken
        )
        self.lost: set[NodeId] = set()
        """Nodes that will never start again and must be replaced."""
        self._links = SimLinkFaults(world, self._faults)
        self._replacement: SimNode | None = None
        """The replacement that is being added."""
        self._waiting: set[NodeId] = set()
        """Members that wait to be replaced."""
        self.done: dict[str, int] = {}
        """The number of faults of each kind that have been applied."""
        self.restarts = 0
        self.refusals = 0
        self.replacements = 0
        self.healing = False
        self._paused_until = self._paused_at = 0
        """Faults are suspended between these two times, while a node starts from an old disk."""
        world.moments.append(self._on_moment)
        world.process_watchers.append(self._on_start_or_end)

    def member(self, seat: int) -> SimNode:
        """The node that has this seat now."""
        for node in self._world.nodes.values():
            if int(self._world.config(node.id).seats[node.id]) == seat:
                return node
        raise AssertionError(f"no node has seat {seat}")

    def apply(self, fault: f.Fault, salt: int) -> None:
        """Apply a fault now; `salt` seeds its random choices."""
        together = isinstance(fault, f.DiskRestored) and self._world.now == self._paused_at
        if self._world.now < self._paused_until and not (together or isinstance(fault, f.Heal)):
            self._world.at(
                self._paused_until - self._world.now, partial(self._apply_postponed, fault, salt)
            )
            return
        rng = random.Random(f"{self._world.seed}/{salt}/{fault}")  # noqa: S311
        self._trace.say(0, f"fault: {describe(fault)}")
        name = f.kind(fault)
        self.done[name] = self.done.get(name, 0) + 1
        self.healing = self._old_disks.faults_ended = False
        match fault:
            case f.Heal():
                self.heal()
            case f.Partition(sides):
                ids = tuple(tuple(self.member(seat).id for seat in side) for side in sides)
                self._faults.add(f.Partition(ids))
            case f.Cut(sender, receiver):
                self._faults.add(f.Cut(self.member(sender).id, self.member(receiver).id))
            case f.BadWire() | f.SlowWire():
                self._faults.add(fault)
            case _ if isinstance(fault, f.NOT_SIMULATED):
                raise ValueError(f"{name} is not simulated (chaos.faults.NOT_SIMULATED)")
            case _:
                node = self.member(fault.node)
                self._apply_to_node(replace(fault, node=node.id), node, rng)
        self._follow(stall=isinstance(fault, f.Partition | f.Cut) and rng.random() < 0.4)

    def _apply_to_node(self, fault: f.Fault, node: SimNode, rng: random.Random) -> None:
        match fault:
            case f.Flap() | f.RestartLoop() | f.ClockStrobe():
                self._repeat(node, self._faults.steps(fault), fault.every_ms * MS)
            case f.Replace():
                self._replace(node)
            case f.Pause() | f.Drain() | f.DiskFails() if not node.up:
                self._trace.say(node.id, "not done: the node is down")
            case f.DiskFails() if node.backlog is not None:
                self._trace.say(node.id, "not done: the node is paused")
            case _:
                added = self._faults.add(fault)
                self._act_on_process(added, node, rng)
                self._act_on_device(added, node, rng)
                if fault.lasts is f.Lasts.WHILE_PLAYED:
                    added.end()

    def _act_on_process(self, added: Injected, node: SimNode, rng: random.Random) -> None:
        match added.fault:
            case f.Kill():
                self._kill(node, rng.choice((None, *MOMENTS)), rng.randint(1, 6))
            case f.TornWrite():
                self._kill(node, "submitted", 1)
            case f.Start():
                self._allow_start(node)
                self._start(node)
            case f.Pause():
                node.pause()
                self._world.at(STALL_NS, partial(self._links.close_links, node, added))
            case f.Resume():
                node.resume()
            case f.ResetLinks():
                self._links.reset(node, added)
            case f.Drain() | f.Undrain():
                self._set_drained(node, drained=added.is_in_force)
            case f.Transfer(shard=shard):
                self._transfer(shard % self._world.shards, node)

    def _act_on_device(self, added: Injected, node: SimNode, rng: random.Random) -> None:
        match added.fault:
            case f.DiskFull() if len(self._faults.of_kind(f.DiskFull, node.id)) == 1:
                self._fill(node, added, rng.choice(FILL_TO_BYTES), rng.choice((1, 1, 10, 50)))
            case f.DiskFreed():
                node.set_free_bytes(TOTAL)
                self._allow_start(node)
                self._world.at(POLL_NS, partial(self._start, node))
            case f.DiskFails():
                node.disk_fails = True
            case f.DiskCopied():
                self._old_disks.take_image(node)
            case f.DiskRestored():
                self._old_disks.restore(node)
            case f.ByteFlipped(where=where):
                self._flip(node, where)
            case f.ClockJump(ms=ms):
                node.clock.jump(abs(ms) * MS)

    def _follow(self, *, stall: bool = False) -> None:
        """Give the links and devices the state that follows from all faults in force."""
        faults = self._faults
        self._links.follow(stall=stall)
        for node in self._world.nodes.values():
            node.disk_ms = faults.delay_ms(f.DiskSlow, node.id) or self._world.disk_ms
            hsm_ms = faults.delay_ms(f.HsmSlow, node.id)
            node.stamp_ms, node.share_ms = hsm_ms or STAMP_MS, hsm_ms or SHARE_MS
            # A monotonic clock cannot jump back, so a strobe slows it down instead.
            drift, strobes = faults.last(f.ClockDrift, node.id), faults.last(f.ClockStrobe, node.id)
            node.clock.set_rate((drift.rate if drift else 1) / (2 if strobes else 1))
            if node.hsm_unavailable != bool(faults.last(f.HsmGone, node.id)):
                node.hsm_unavailable = not node.hsm_unavailable
                for worker in node.workers:
                    worker.hsm.check_soon()

    def _repeat(self, node: SimNode, steps: Iterator[Injected], every_ns: int) -> None:
        if (step := next(steps, None)) is not None:
            self._world.at(every_ns, partial(self._repeat, node, steps, every_ns))
            if isinstance(step.fault, f.ClockStrobe) and step.is_on:
                node.clock.jump(abs(step.fault.ms) * MS)
            elif isinstance(step.fault, f.RestartLoop) and self._faults.may_restart(step, node.id):
                self._kill(node, None, 0)
                self._allow_start(node)
                self._world.at(min(every_ns // 2, SUPERVISOR_NS), partial(self._start, node))
        self._follow()

    def _set_drained(self, node: SimNode, *, drained: bool) -> None:
        for worker in node.workers:
            if worker.host is not None:
                node.call(partial(worker.host.set_drained, drained=drained))

    def _transfer(self, shard: int, successor: SimNode) -> None:
        """Ask the shard's leader to hand over. If two nodes claim to lead, ask both."""
        for node in self._world.alive:
            host = node.worker_of(shard).running
            if any(each.shard == shard and each.role == "leader" for each in host.status().groups):
                self._trace.say(node.id, f"is asked to hand shard {shard} to node {successor.id}")
                on_result = partial(self._trace_transfer, node, shard)
                node.call(partial(host.transfer, shard, successor.id, on_result))

    def _trace_transfer(self, node: SimNode, shard: int, result: TransferResult) -> None:
        self._trace.say(node.id, f"shard {shard}: {type(result).__name__}")

    def heal(self) -> None:
        """End all faults, start the stopped nodes, and replace the lost ones."""
        self.healing = self._old_disks.faults_ended = True
        self._end_faults()
        for node in list(self._world.nodes.values()):
            if node.id in self.lost:
                self._replace(node)

    def _end_faults(self) -> None:
        """End all faults except lost disks."""
        self._faults.add(f.Heal())
        self._pending_kills.clear()
        self._links.usual_delay_ms = (2, 20)
        self._follow()
        for node in list(self._world.nodes.values()):
            node.disk_fails = False
            node.set_free_bytes(TOTAL)
            self._set_drained(node, drained=False)
            node.resume()
            self._start(node)

    def _apply_postponed(self, fault: f.Fault, salt: int) -> None:
        if not self.healing:
            self.apply(fault, salt)

    def _kill(self, node: SimNode, moment: Moment | None, count: int) -> None:
        if not node.up:
            return
        if moment is None:
            node.crash()
            return
        self._pending_kills[node.id] = (moment, count)
        self._world.at(KILL_DEADLINE_NS, partial(self._kill_if_pending, node))

    def _kill_if_pending(self, node: SimNode) -> None:
        if self._pending_kills.pop(node.id, None) is not None and node.up:
            node.crash()

    def _on_moment(self, node: SimWorker, moment: Moment, _what: bytes | Batch) -> None:
        armed = self._pending_kills.get(node.id)
        if armed is None or armed[0] != moment:
            return
        if armed[1] > 1:
            self._pending_kills[node.id] = (moment, armed[1] - 1)
            return
        del self._pending_kills[node.id]
        self._trace.say(node.id, f'killed at "{moment}"')
        raise Killed

    def _allow_start(self, node: SimNode) -> None:
        """End the faults that keep a node down."""
        self._kill_if_pending(node)
        self._faults.end_of_node(node.id, f.Lasts.UNTIL_START)

    def _start(self, node: SimNode) -> None:
        gone = self._world.nodes.get(node.id) is not node
        if node.up or gone or node.id in self.lost or node.id in self._old_disks.waiting:
            return
        if any(each.fault.lasts is f.Lasts.UNTIL_START for each in self._faults.of_node(node.id)):
            return
        if node.space.too_little or node.hsm_unavailable:
            self._trace.say(node.id, "cannot start without disk space and its HSM")
            return
        self.restarts += 1
        self._faults.node_starts(node.id)
        self._links.follow()
        try:
            node.start()
        except BootRefused as refusal:
            self._record_refusal(node, str(refusal))

    def _record_refusal(self, node: SimNode, why: str) -> None:
        self.refusals += 1
        self.lost.add(node.id)
        self._trace.say(node.id, f"refused: {why}")
        if node.id not in self._old_disks.restored:
            self._report_violation(f"good-disk-refused: node {node.id}: {why}")
        # The node has refused its disk after `heal` ran, so `heal` has not replaced it.
        if self.healing:
            self._world.at(0, partial(self._replace, node))

    def _on_start_or_end(self, node: SimNode, what: str) -> None:
        """Restart a process that ended by itself, unless it refused its disk."""
        if what != "ended" or node.stopped is None:
            return
        if node.stopped in (NO_SPACE, DISK_FAILED):
            if not self._faults.last(f.DiskFull, node.id):
                self._world.at(SUPERVISOR_NS, partial(self._start, node))
        elif node.id in self._old_disks.restored:
            self._record_refusal(node, node.stopped)
        elif self._world.nodes.get(node.id) is node:
            self._report_violation(f"stopped: node {node.id}: {node.stopped}")

    def _fill(self, node: SimNode, full: Injected, end: int, steps: int) -> None:
        """Fill the disk in `steps`, down to `end` free bytes."""

        def write(step: int) -> None:
            if full.is_in_force:
                node.set_free_bytes(end + (FILL_FROM_BYTES - end) * (steps - step) // steps)

        for step in range(1, steps + 1):
            self._world.at((step - 1) * FILL_NS, partial(write, step))

    def _pause_faults(self, length_ns: int) -> None:
        """End all faults and apply none for this long."""
        self._end_faults()
        self._paused_until, self._paused_at = self._world.now + length_ns, self._world.now

    def _start_old(self, node: SimNode) -> None:
        """Start a node from its old disk image."""
        self._invariants.forget(node.id)
        self._start(node)

    def _flip(self, node: SimNode, where: float) -> None:
        if node.up:
            node.crash()
        if not flipped_byte_is_found(node.workers[-1].store, where):
            self._report_violation(f"flip-unnoticed: node {node.id} missed the damage at {where}")
        self.refusals += 1
        self.lost.add(node.id)
        self._trace.say(node.id, "refused: a changed byte in the store")

    def _replace(self, node: SimNode) -> None:
        """Replace a node, as an operator would: one at a time, and only while three others run."""
        world = self._world
        if world.nodes.get(node.id) is not node:
            return
        others = [other for other in world.alive if other.id != node.id]
        self._waiting.add(node.id)
        if self._is_joining() or len(others) < MAJORITY:
            world.at(SUPERVISOR_NS, partial(self._replace, node))
            return
        if node.up:
            node.crash()
        self.lost.discard(node.id)
        self._waiting.discard(node.id)
        with self._faults.playing(f.Replace(node.id)):
            taken = world.replace(node.id)
        self._faults.node_replaced(node.id, world.nodes)
        self._links.follow()
        new = world.nodes[taken]
        self._replacement = new
        self.replacements += 1
        self._trace.say(new.id, f"takes the seat of node {node.id}")
        new.start()

    def is_replacing(self) -> bool:
        """Whether a member is lost, or its replacement is not yet a voter of every shard."""
        open_ = self.lost | self._waiting
        return self._is_joining() or bool(open_ & set(self._world.nodes))

    def _is_joining(self) -> bool:
        if self._replacement is None:
            return False
        for node in self._world.alive:
            groups = [group for each in node.workers for group in each.running.status().groups]
            if all(self._replacement.id in group.voters for group in groups):
                self._replacement = None
                return False
        return True
