"""Restarts nodes from an earlier image of their disk, while their HSM has the current stamp.

An image has the stores of all workers, or of one. If the number of workers has changed since the
image was taken, the node finds empty stores.

What must happen (raft-host.md, Rolled-back disks, rules a to d):

- Another running node, not restored itself, remembers more of the node than the image has: the node
  is refused, however fresh the image is.
- The other nodes know nothing newer than the image, and none has restarted since it was taken: the
  node continues, or is refused because of messages that were on their way. No rule is broken.
- Otherwise a node may have known something newer and lost it (it was killed before its next batch,
  or is restored too). The others get three seconds to agree on what was acknowledged; then the node
  comes back.

Some cases are left out, because acknowledged entries would be lost and no memory can help: the node
comes back at once in the third case; the nodes that remember more are down, or cut off for longer
than the two seconds that a start waits for them; more than two nodes lose their disks. While an old
disk is tried, there are no other faults for six seconds. Each of these cases is a stated limit
(THREAT_MODEL.md, Old disks).
"""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.sim.disk import SimStore
from chaos.sim.units import MS, SECOND
from cluster.raft.hsm_stamp import decode_stamp
from cluster.schema import (
    META_IDENTITY,
    ShardMark,
    decode_group,
    decode_identity,
    group_key,
    log_key,
    split_log_value,
)
from cluster.types import EPOCH_SPAN, NodeId, ShardId

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.node import SimNode
    from chaos.sim.worker import SimWorker
    from chaos.sim.world import World
    from cluster.workers import WorkerSlot

PAUSE_NS: Final = 6 * SECOND
SETTLE_NS: Final = 3 * SECOND
SOON_NS: Final = 400 * MS
"""A node restarts from its image within this time, unless it must wait `SETTLE_NS` for its
peers."""


PeerMarks = dict[NodeId, tuple[ShardMark, ...]]


class OldDisks:
    """Takes images of the nodes' disks, restarts nodes from them, and checks the outcome."""

    def __init__(
        self,
        world: World,
        *,
        pause_faults: Callable[[int], None],
        start: Callable[[SimNode], None],
        broken: Callable[[str], None],
    ) -> None:
        """`pause_faults(ns)` suspends all faults, and `start` starts a node from its old disk."""
        self._world = world
        self._pause_faults = pause_faults
        self._start = start
        self._report_violation = broken
        self.faults_ended = False
        """Whether the run's faults have ended. No node starts from an old disk after that."""
        self._images: dict[NodeId, tuple[dict[WorkerSlot, SimStore], dict[NodeId, int]]] = {}
        """For each node, its disk image and the `process_number` of every node at that time."""
        self._chosen: list[tuple[SimNode, PeerMarks | None]] = []
        """The nodes that get an old disk now, each with what it remembered of its peers."""
        self.waiting: set[NodeId] = set()
        """The nodes that wait for their old disk. Only this class may start them."""
        self.restored: set[NodeId] = set()

    def take_image(self, node: SimNode) -> None:
        """Take an image of the node's disk."""
        process_numbers = {each.id: each.process_number for each in self._world.nodes.values()}
        workers, rng = node.workers, self._world.random
        if len(workers) > 1 and rng.random() < 0.5:
            workers = [rng.choice(workers)]
        self._images[node.id] = (
            {each.slot: each.store.copy() for each in workers},
            process_numbers,
        )

    def _stores_from_image(self, node: SimNode) -> dict[SimWorker, SimStore]:
        """Return the store that each worker finds once the image is put back."""
        image, _ = self._images[node.id]
        if not any(each.slot in image for each in node.workers):
            return {each: SimStore() for each in node.workers}
        return {each: image.get(each.slot, each.store).copy() for each in node.workers}

    def restore(self, node: SimNode) -> None:
        """Kill the node, and schedule its restart from its disk image.

        Nodes that get an old disk at the same virtual time restart together.
        """
        if node.id not in self._images:
            return
        self._chosen.append((node, _remembered_marks(node) if node.up else None))
        if node.up:
            node.crash()
        self.waiting.add(node.id)
        if len(self._chosen) == 1:
            self._world.at(0, self._schedule_restarts)

    def _schedule_restarts(self) -> None:
        chosen, self._chosen = self._chosen, []
        refusals = [self._must_be_refused(node, chosen) for node, _ in chosen]
        rng = random.Random(f"{self._world.seed}/old/{self._world.now}")  # noqa: S311
        wait = SETTLE_NS if None in refusals else rng.randrange(SOON_NS)
        self._pause_faults(PAUSE_NS)
        for node, refused in zip((each for each, _ in chosen), refusals, strict=True):
            self._world.at(wait, partial(self._start_from_image, node, refused=refused))

    def _must_be_refused(
        self, node: SimNode, chosen: list[tuple[SimNode, PeerMarks | None]]
    ) -> bool | None:
        """Whether the node must be refused; None if that is unknown."""
        _, process_numbers = self._images[node.id]
        marks: dict[int, ShardMark] = {}
        for worker, store in self._stores_from_image(node).items():
            marks |= _read_marks(store, worker.slot.shards)
        together = [each for each, _ in chosen]
        others = [each for each in self._world.nodes.values() if each not in together]
        if any(each.up and _remembers_more(each, node.id, marks) for each in others):
            return True
        if any(process_numbers.get(each.id) != each.process_number for each in others):
            return None
        for each, known in chosen:
            heard = () if known is None else known.get(node.id, ())
            if each is not node and (
                known is None or any(_is_ahead(mark, marks[mark.shard]) for mark in heard)
            ):
                return None
        return False

    def _start_from_image(self, node: SimNode, *, refused: bool | None) -> None:
        self.waiting.discard(node.id)
        if self.faults_ended or node.up or self._world.nodes.get(node.id) is not node:
            return
        for worker, store in self._stores_from_image(node).items():
            self._world.former_disks.setdefault(node.id, []).append(worker.store)
            worker.store = store
        behind = any(map(_is_behind, node.workers))
        self.restored.add(node.id)
        self._start(node)
        if node.host is not None and behind:
            self._report_violation(f"old-disk-started: node {node.id}: its HSM has a later stamp")
        if refused:
            self._world.at(SETTLE_NS, partial(self._check_refused, node, node.process_number))

    def _check_refused(self, node: SimNode, process_number: int) -> None:
        if node.process_number == process_number and node.stepping:
            self._report_violation(
                f"old-disk-runs: node {node.id}: a running node remembers more than the disk has"
            )


def _remembers_more(peer: SimNode, node: NodeId, marks: dict[int, ShardMark]) -> bool:
    """Whether a running peer has seen the node in a newer state than that of the image."""
    if not peer.stepping or peer.backlog is not None:
        return False
    return any(_is_ahead(mark, marks[mark.shard]) for mark in _remembered_marks(peer).get(node, ()))


def _remembered_marks(peer: SimNode) -> PeerMarks:
    """Return what a running node remembers of its peers' terms and log positions."""
    known: PeerMarks = {}
    for worker in peer.workers:
        for node, each in worker.running._parts.memory._known.items():  # noqa: SLF001
            known[node] = (*known.get(node, ()), *each.marks.values())
    return known


def _is_ahead(mark: ShardMark, own: ShardMark) -> bool:
    behind = own.term == mark.term and own.last_index < mark.last_index
    return own.term < mark.term or behind or own.commit < mark.commit


def _read_marks(image: SimStore, shards: tuple[int, ...]) -> dict[int, ShardMark]:
    """Return each shard's term and log position in the image, as the node would report them."""
    marks = {shard: ShardMark(shard, 0, 0, 0) for shard in shards}
    for shard in shards:
        stored = image.get("group", group_key(ShardId(shard)))
        if stored is None:  # The image is older than the first batch.
            continue
        row = decode_group(stored)
        entries = image.items("log", log_key(ShardId(shard), 0), log_key(ShardId(shard + 1), 0))
        last, term = row.truncated_index, row.truncated_term
        for key, value in entries:
            last, term = int.from_bytes(key[2:], "big"), split_log_value(value)[0]
        marks[shard] = ShardMark(shard, row.term, last if term == row.term else 0, row.commit)
    return marks


def _is_behind(worker: SimWorker) -> bool:
    """Whether the HSM stamp is newer than the disk."""
    image, known = worker.store, decode_stamp(worker.stamp)
    identity = image.get("meta", META_IDENTITY)
    if identity is None or decode_identity(identity).incarnation < known.incarnation:
        return True
    for shard, stamped in zip(worker.slot.shards, known.shards, strict=False):
        stored = image.get("group", group_key(ShardId(shard)))
        if stored is None:
            return True
        row = decode_group(stored)
        changed = stamped.term == row.term and stamped.vote not in (0, row.vote)
        if row.term < stamped.term or changed or row.applied % EPOCH_SPAN < stamped.applied:
            return True
    return False
