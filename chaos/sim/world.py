"""A simulated cluster: virtual time, one heap of events, and the links between the nodes.

The simulated implementations of `cluster.ports` put their events on that heap, so the same seed
gives the same run. Nothing sleeps: the caller advances the time until a condition holds.

A link is one TLS connection: its frames arrive once and in order, or the connection is lost. The
host relies on that for its own items (a Forward that came twice could be refused once and appended
once, and `charged: no` would be wrong), so these are never duplicated or reordered. Raft must
tolerate both, so its messages may be duplicated, delayed and reordered.
"""

from __future__ import annotations

import heapq
import random
import statistics
from functools import partial
from itertools import permutations
from typing import TYPE_CHECKING

from chaos.sim.members import SimMembers
from chaos.sim.node import SimNode
from chaos.sim.units import MS, SECOND
from cluster.api import Applied, ProposalResult
from cluster.host.host import Host
from cluster.limits import UNDO_S
from cluster.raft.messages import HostFrame, Item, RaftMessages, decode_frame, encode_frame
from cluster.raft.state import LEADER, Group
from cluster.raft.worker_frames import split_frame
from cluster.state_machine.commands import Attributable, Attributed, Barrier
from cluster.types import NodeId, ShardId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from chaos.sim.disk import SimStore
    from chaos.sim.worker import SimWorker, Slowness, Watcher
    from cluster.membership.config import ClusterConfig
    from cluster.state_hash import StateHash
    from cluster.state_machine.commands import Command, Outcome

MAX_DELAY_MS = 4_000
"""The longest delay of a Raft message. It is longer than an election, so that an answer can arrive
in the next term."""


def scramble(world: World, a: SimWorker, b: SimWorker, payload: bytes) -> bytes:
    """Delay or duplicate some Raft messages of a frame. Return the part that arrives on time."""
    frame = decode_frame(payload)
    kept: list[Item] = []
    delayed_items: list[Item] = []
    for item in frame.items:
        if not isinstance(item, RaftMessages):
            kept.append(item)
            continue
        chance = world.random.random()
        if chance < world.reorder:
            delayed_items.append(item)
            continue
        kept.append(item)
        if chance < world.reorder + world.double:
            delayed_items.append(item)
    if not delayed_items:
        return payload
    for item in delayed_items:
        delay_ns = int(world.random.random() ** 3 * MAX_DELAY_MS * MS)
        alone = encode_frame(HostFrame(frame.incarnation, [item]))
        world.arrive(a, b, partial(b.receive, a.id, a.slot, alone), world.now + delay_ns)
    return encode_frame(HostFrame(frame.incarnation, kept))


LinkId = tuple[NodeId, int, NodeId, int, int]
"""Identifies the links from one worker to a peer.

The fields are the sender and its `process_number`, the receiver and its `process_number`, and the
index of the sending worker.
"""


class World:
    """Five nodes (or three) and the links between them."""

    highest_median_s = 0.0
    """The highest time that the nodes' median clock has shown.

    That clock can go back when a node with a wrong clock is replaced.
    """

    def __init__(
        self,
        seed: int = 1,
        *,
        nodes: int = 5,
        shards: int = 2,
        limit: int = 3,
        grace_s: float = 5.0,
        undo_s: int = UNDO_S,
        delay_ms: tuple[float, float] = (5, 15),
        disk_ms: float = 4,
        members: SimMembers | None = None,
        most_workers: int = 1,
        orphan_frames: bool = False,
        slowness: Iterable[Slowness] = (),
    ) -> None:
        self.seed = seed
        self.random = random.Random(seed)  # noqa: S311 - a seed reproduces, it does not protect
        self.now = SECOND
        self.shards, self.limit, self.grace_s = shards, limit, grace_s
        self.delay_ms = delay_ms
        self.link_ms: dict[NodeId, int] = {}  # The least one-way delay of each slow node.
        self.disk_ms, self.slowness_by_seat = disk_ms, dict(enumerate(slowness, 1))
        self.fetch_ms = 30
        self.refuse_file: Callable[[NodeId, str], bool] | None = None
        """A function that decides, by node and file name, whether fetching a snapshot fails."""
        self.spoil_once: Callable[[bytes], bytes] | None = None
        self.loss = 0.0
        self.refused = 0.0
        """The probability that a link's buffer is full, so that the frame is not sent and the
        sender knows it.
        """
        self.double = self.reorder = 0.0
        """The probabilities that a Raft message is duplicated or delayed."""
        self.stalled: set[tuple[int, int]] = set()
        """The (sender, receiver) of each link that is up, but holds back all frames."""
        self.held: dict[tuple[int, int], list[Callable[[], object]]] = {}
        self.events: list[tuple[int, int, Callable[[], object]]] = []
        self.number = self.frames = 0
        self.cut_pairs: set[tuple[int, int]] = set()
        self.links: set[LinkId] = set()
        self.last_arrival: dict[tuple[SimWorker, SimWorker], int] = {}
        self.unreachable: set[tuple[int, int]] = set()
        """The (node, index) of each worker that no peer can reach, even if the node's other workers
        can be reached."""
        self.most_workers = most_workers
        self.moves = 0
        """The number of starts at which a node changed its number of workers."""
        self.cuts: list[tuple[NodeId, NodeId, str]] = []
        self.orphan_frames = orphan_frames
        """Whether frames of a process that has ended still arrive, as from a socket buffer."""
        self.process_watchers: list[Callable[[SimNode, str], object]] = []
        """Functions to call when a process has started or ended."""
        self.moments: list[Watcher] = []
        """Functions to call at every step of every node; see `chaos.sim.worker.Moment`."""
        self.observe: list[Callable[[NodeId, NodeId, bytes], object]] = []
        self.make_host: Callable[..., Host] = lambda _worker, *parts, **named: Host(*parts, **named)
        self.members = members or SimMembers.founded(nodes, shards, limit, grace_s, undo_s)
        """The newest cluster.json."""
        self.outdated: set[NodeId] = set()
        """Nodes that do not get the newest cluster.json, not even when they start."""
        self.node_ids = self.members.founders
        """The ids of the members, ascending."""
        self.nodes = {node: SimNode(self, node) for node in self.node_ids}
        """The members."""
        self.machines = dict(self.nodes)
        """All nodes, including replaced ones."""
        self.former_disks: dict[int, list[SimStore]] = {}
        """Earlier disks of nodes whose disk was replaced by an old image."""

    def config(self, node_id: int) -> ClusterConfig:
        """The cluster configuration that node `node_id` uses."""
        return self.machines[NodeId(node_id)].members.config(NodeId(node_id))

    def median_time_s(self) -> float:
        """The Unix time by the lower median of the members' clocks."""
        median_s = statistics.median_low(node.clock.unix_s() for node in self.nodes.values())
        self.highest_median_s = max(self.highest_median_s, median_s)
        return median_s

    def reaches_majority(self, node: NodeId) -> bool:
        """Whether the node and the peers that it reaches are a majority of the members."""
        peers = sum(self.connected(node, peer) for peer in self.nodes if peer != node)
        return 1 + peers > len(self.nodes) // 2

    def network_of(self, worker: SimWorker) -> SimNetwork:
        """Return the links of a worker to the other nodes."""
        return SimNetwork(self, worker)

    def choose_workers(self, node: SimNode) -> int:
        """Return the number of workers with which the node starts next."""
        if self.most_workers == 1:
            return len(node.workers)
        return self.random.randint(1, self.most_workers)

    def replace(self, old: int, *, tell: Iterable[int] | None = None) -> NodeId:
        """Replace a member; return the id of the new node, which is not started yet.

        Every node gets the new cluster.json, a stopped one when it starts. If `tell` is given, only
        those nodes get it.
        """
        self.members, new = self.members.replaced(NodeId(old))
        self.machines[new] = SimNode(self, new)
        self.nodes = {node: self.machines[node] for node in sorted(self.members.seats)}
        self.node_ids = tuple(self.nodes)
        self.outdated = set() if tell is None else set(self.machines) - {new, *map(NodeId, tell)}
        for node in list(self.machines):
            self.tell(node)
        return new

    def tell(self, node_id: int) -> None:
        """Give the newest cluster.json to a running node, unless the test withholds it."""
        machine = self.machines[NodeId(node_id)]
        if machine.id not in self.outdated and machine.host is not None:
            machine.call(partial(machine.adopt, self.members))
            self.links_changed()

    def disks(self, node: int) -> list[SimStore]:
        """Return the node's current stores, and those that an old disk image has replaced."""
        workers = self.machines[NodeId(node)].workers
        return [*(each.store for each in workers), *self.former_disks.get(node, ())]

    def at(self, delay_ns: int, call: Callable[[], object]) -> None:
        """Schedule a call after `delay_ns`. Calls for the same time keep their order."""
        self.number += 1
        heapq.heappush(self.events, (self.now + delay_ns, self.number, call))

    def step(self) -> None:
        """Process the next event."""
        self.now, _, call = heapq.heappop(self.events)
        call()

    def run(self, seconds: float) -> None:
        """Advance the time."""
        end = self.now + int(seconds * SECOND)
        while self.events and self.events[0][0] <= end:
            self.step()
        self.now = end

    def until(
        self, condition: Callable[[], object], seconds: float = 60.0, what: str = "condition"
    ) -> None:
        """Advance the time until `condition()` is true.

        Raises:
            AssertionError: the condition was still false after `seconds`.
        """
        end = self.now + int(seconds * SECOND)
        while not condition():
            if not self.events or self.events[0][0] > end:
                raise AssertionError(f"{what} did not come true in {seconds} virtual seconds")
            self.step()

    def connected(self, a: NodeId, b: NodeId) -> bool:
        """Whether frames can pass from a to b."""
        one, other = self.machines[a], self.machines[b]
        known = a in other.members.seats and b in one.members.seats
        return known and one.up and other.up and (a, b) not in self.cut_pairs

    def reaches(self, worker: SimWorker, b: NodeId) -> bool:
        """Whether all links of this worker to node b are up, as in `cluster.transport.bundle`."""
        if self.unreachable:
            theirs = worker.slot.counterparts(len(self.machines[b].workers))
            if any((b, each.index) in self.unreachable for each in theirs):
                return False
        return self.connected(worker.id, b)

    def links_changed(self) -> None:
        """Take links down and bring them up according to `reaches`."""
        for (a, one), (b, other) in permutations(self.machines.items(), 2):
            for index, worker in enumerate(one.workers):
                current = (a, one.process_number, b, other.process_number, index)
                want = self.reaches(worker, b)
                for link in [link for link in self.links if link[::2] == (a, b, index)]:
                    if not want or link != current:
                        self.links.discard(link)
                        self._report_link_down(worker, link)
                if want and current not in self.links:
                    self.links.add(current)
                    one.soon(self._draw_delay(a, b), partial(self._report_link_up, worker, b))

    def _report_link_down(self, worker: SimWorker, link: LinkId) -> None:
        node = self.machines[worker.id]
        if worker.host is not None and link[1] == node.process_number:
            node.call(partial(worker.host.on_link_down, link[2]))
            if worker.service is not None:
                node.call(partial(worker.service.on_link_down, link[2]))

    def _report_link_up(self, worker: SimWorker, b: NodeId) -> None:
        if self.reaches(worker, b):
            worker.running.on_link_up(b)

    def _draw_delay(self, a: NodeId, b: NodeId) -> int:
        low, high = self.delay_ms
        usual = low + (high - low) * self.random.random()
        return int(max(usual, self.link_ms.get(a, 0), self.link_ms.get(b, 0)) * MS)

    def carry(self, a: NodeId, b: NodeId, frame: bytes) -> bool:
        """Send a host frame between nodes of one worker each; tests replace this method."""
        return self.carry_part(self.machines[a], self.machines[b], frame)

    def carry_part(self, a: SimWorker, b: SimWorker, frame: bytes) -> bool:
        """Send a host frame; returns False if the sender knows that it was not sent."""
        if not self.reaches(a, b.id):
            return False
        if self.refused and self.random.random() < self.refused:
            return False
        if self.loss and self.random.random() < self.loss:
            return True
        if self.double or self.reorder:
            frame = scramble(self, a, b, frame)
        for watch in self.observe:
            watch(a.id, b.id, frame)
        self._queue(a, b, partial(b.receive, a.id, a.slot, frame))
        return True

    def carry_service(self, a: SimWorker, b: SimWorker, frame: bytes) -> bool:
        """Send a frame of the share protocol, which is never lost while the link is up."""
        if not self.reaches(a, b.id) or (self.refused and self.random.random() < self.refused):
            return False
        service = b.service
        if service is not None:
            self._queue(a, b, partial(service.on_frame, a.id, frame))
        return True

    def _queue(self, a: SimWorker, b: SimWorker, take: Callable[[], object]) -> None:
        self.frames += 1
        arrival = max(self.now + self._draw_delay(a.id, b.id), self.last_arrival.get((a, b), 0) + 1)
        self.last_arrival[a, b] = arrival
        self.arrive(a, b, take, arrival)

    def arrive(self, a: SimWorker, b: SimWorker, take: Callable[[], object], arrival: int) -> None:
        """Schedule the delivery of a frame from worker `a` to worker `b` for the time `arrival`.

        The delivery calls `take` in the receiving process, unless the connection is lost by then.
        """
        source, target, pair = self.machines[a.id], self.machines[b.id], (a.id, b.id)
        process_numbers = (source.process_number, target.process_number)

        def arrived() -> None:
            same = target.process_number == process_numbers[1] and (
                self.orphan_frames or source.process_number == process_numbers[0]
            )
            if not same or not target.up or pair in self.cut_pairs:
                return
            if (b.id, b.slot.index) in self.unreachable:
                return
            if pair in self.stalled:
                self.held.setdefault(pair, []).append(arrived)
                return
            target.call(take)

        self.at(arrival - self.now, arrived)

    def partition(self, *sides: Iterable[int]) -> None:
        """Connect only nodes of the same side."""
        groups = [frozenset(side) for side in sides]
        self.cut_pairs = {
            (a, b)
            for a in self.machines
            for b in self.machines
            if a != b and not any(a in side and b in side for side in groups)
        }
        self.links_changed()

    def heal(self) -> None:
        """Restore all links."""
        self.cut_pairs, self.unreachable = set(), set()
        self.unstall()
        self.links_changed()

    def unstall(self, pairs: Iterable[tuple[int, int]] | None = None) -> None:
        """Let stalled connections work again; the frames that they kept arrive now, in order."""
        for pair in sorted(self.stalled if pairs is None else pairs):
            self.stalled.discard(pair)
            for deliver in self.held.pop(pair, []):
                deliver()

    def start(self) -> World:
        """Start every node and wait for leaders."""
        for node in self.nodes.values():
            node.start()
        self.until(self.led, what="every shard has a leader")
        return self

    @property
    def alive(self) -> list[SimNode]:
        """Nodes that run, by id."""
        return [node for node in self.nodes.values() if node.up]

    def leader(self, shard: int = 0) -> NodeId | None:
        """The node that claims to lead the shard in the highest term, or None."""
        best: tuple[int, NodeId] | None = None
        for node in self.alive:
            group = _group(node, shard)
            if group.role == LEADER and group.is_stamped and (best is None or group.term > best[0]):
                best = (group.term, node.id)
        return None if best is None else best[1]

    def led(self) -> bool:
        """Whether every shard has a leader that a majority follows."""
        for shard in range(self.shards):
            leader = self.leader(shard)
            if leader is None:
                return False
            known = [_group(node, shard).leader for node in self.alive]
            if sum(1 for one in known if one == leader) <= len(self.node_ids) // 2:
                return False
        return True

    def settled(self) -> bool:
        """Whether all running nodes have applied the same index in every shard."""
        for shard in range(self.shards):
            groups = [_group(node, shard) for node in self.alive]
            if len({group.applied for group in groups} | {one.last_index for one in groups}) != 1:
                return False
        return True

    def state_hashes(self) -> set[tuple[StateHash, ...]]:
        """The state hashes of every running node, by shard."""
        return {
            tuple(
                records.hash
                for worker in node.workers
                for records in worker.running._core.overlay.shards.values()  # noqa: SLF001
            )
            for node in self.alive
        }

    def propose(
        self, node: int, command: Command, *, timeout_s: float = 8.0, shard: int | None = None
    ) -> list[ProposalResult]:
        """Propose a command at a node, with the time stamp that a real node would add.

        Return a list to which the result is appended when it arrives.
        """
        if isinstance(command, Attributable):
            command = Attributed(command, self.now // MS)
        results: list[ProposalResult] = []
        machine = self.nodes[NodeId(node)]
        if isinstance(command, Barrier):
            host = machine.worker_of(shard or 0).running
        else:
            host = machine.worker_for(command.record_id).running
        target = None if shard is None else ShardId(shard)
        host.propose(command, timeout_s=timeout_s, shard=target, done=results.append)
        return results

    def outcome(
        self, node: int, command: Command, *, timeout_s: float = 8.0, shard: int | None = None
    ) -> ProposalResult:
        """Propose a command, and advance the time until there is a result."""
        results = self.propose(node, command, timeout_s=timeout_s, shard=shard)
        self.until(lambda: results, seconds=timeout_s + 2, what="a result")
        return results[0]

    def applied(self, node: int, command: Command, *, timeout_s: float = 8.0) -> Outcome:
        """Propose a command, and check that it is applied."""
        result = self.outcome(node, command, timeout_s=timeout_s)
        if not isinstance(result, Applied):
            raise AssertionError(f"not applied: {result}")  # noqa: TRY004 - what a test expects
        return result.outcome


class SimNetwork:
    """Implements `cluster.ports.Network` for one worker."""

    def __init__(self, world: World, worker: SimWorker) -> None:
        self.world, self.worker = world, worker

    def send(self, to: NodeId, frame: bytes) -> bool:
        """Send a host frame; if it is split among the peer's workers, each part may be lost."""
        own, world = self.worker, self.world
        own.report_moment("sending", frame)
        theirs = world.machines[to].workers
        if own.slot.count == len(theirs) == 1:
            taken = world.carry(own.id, to, frame)
        else:
            taken = True
            for index, part in split_frame(own.slot, len(theirs), frame):
                taken &= world.carry_part(own, theirs[index], part)
        own.report_moment("sent", frame)
        return taken

    def answered(self, peer: NodeId, rtt_ns: int) -> None:
        """Do nothing, because simulated links send no pings."""

    def cut(self, peer: NodeId, reason: str) -> None:
        """Record that a peer broke the protocol."""
        self.world.cuts.append((self.worker.id, peer, reason))

    def workers_of(self, peer: NodeId) -> int:
        """The peer's number of workers."""
        return len(self.world.machines[peer].workers)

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
        node, world = self.worker.node, self.world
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


def _group(node: SimNode, shard: int) -> Group:
    """Read a Raft group directly. `Host.status` is too slow to call after every event."""
    return node.worker_of(shard).running._core.groups[shard]  # noqa: SLF001
