"""Splits and joins host frames for a peer that divides its shards differently (workers.md).

A host knows one peer for each node. If several workers of that node have its shards, each gets the
items of its own shards, and what they say about the whole node is joined. If one has them all,
frames pass without being decoded.

No item of a shard is repeated or changes its order: a Forward that came twice would break I12.
If one part of a split frame is dropped, the host treats the whole frame as lost. The other parts
may have arrived, so the host assumes that any command in the frame may have reached the log.

A worker that receives an item for another worker's shard closes its links to the sender. Votes,
refusals and hashes count once for each node, so a peer gains nothing by lying about its workers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.raft.messages import (
    Condition,
    FrameError,
    HashReport,
    Hello,
    Marks,
    Pong,
    RaftMessages,
    StatusHeartbeat,
    Welcome,
    decode_frame,
    encode_frame,
    has_shard,
    shard_bits,
)

if TYPE_CHECKING:
    from cluster.raft.messages import Item
    from cluster.workers import WorkerSlot


def split_frame(own: WorkerSlot, peer_workers: int, payload: bytes) -> list[tuple[int, bytes]]:
    """Divide a frame of this worker's host; returns (index of the peer's worker, frame) pairs."""
    receivers = own.counterparts(peer_workers)
    if len(receivers) == 1:
        return [(receivers[0].index, payload)]
    frame = decode_frame(payload)
    parts = []
    for receiver in receivers:
        items = [part for item in frame.items if (part := _part(item, receiver)) is not None]
        if items:
            parts.append((receiver.index, encode_frame(replace(frame, items=items))))
    return parts


def _part(item: Item, worker: WorkerSlot) -> Item | None:
    """Return the part of a frame's item that concerns `worker`, or None if there is none."""
    match item:
        case RaftMessages():
            messages = [each for each in item.messages if worker.has(each[0])]
            return RaftMessages(messages) if messages else None
        case Marks():
            marks = [mark for mark in item.marks if worker.has(mark.shard)]
            return Marks(marks) if marks else None
        case HashReport():
            points = [point for point in item.points if worker.has(point.shard)]
            return HashReport(points) if points else None
        case Hello() | Welcome() | StatusHeartbeat() | Condition() | Pong():
            return item  # a host ignores the marks and bits of other shards in these
        case _:
            return item if worker.has(item.shard) else None


class FrameJoiner:
    """Merges the frames of a peer's workers, so that the peer looks like one host.

    It keeps at most three items from each worker: a Welcome, a status and a Condition.
    """

    def __init__(self, own: WorkerSlot) -> None:
        self._own = own
        self._start = (0, 0)
        """The peer's incarnation and number of workers. When either changes, the collected parts
        are dropped, so that parts from two starts of the peer are never joined."""
        self._welcomes: dict[WorkerSlot, Welcome] = {}
        self._statuses: dict[WorkerSlot, StatusHeartbeat] = {}
        self._conditions: dict[WorkerSlot, Condition] = {}

    def join(self, sender: WorkerSlot, payload: bytes) -> bytes:
        """Return the frame for the host; `sender` must be a counterpart of this worker."""
        senders = self._own.counterparts(sender.count)
        if len(senders) == 1:
            return payload
        try:
            frame = decode_frame(payload)
        except FrameError:
            return payload  # the host raises the alarm and cuts the links
        if not any(isinstance(item, (Welcome, StatusHeartbeat, Condition)) for item in frame.items):
            return payload
        if self._start != (frame.incarnation, sender.count):
            self._start = (frame.incarnation, sender.count)
            self._welcomes, self._statuses, self._conditions = {}, {}, {}
        items: list[Item] = []
        for item in frame.items:
            if isinstance(item, Welcome):
                items += self._join_welcome(sender, item, len(senders))
            elif isinstance(item, StatusHeartbeat):
                items += self._join_status(sender, item, len(senders))
            elif isinstance(item, Condition):
                items.append(self._join_condition(sender, item))
            else:
                items.append(item)
        return encode_frame(replace(frame, items=items))

    def _join_welcome(self, sender: WorkerSlot, last: Welcome, needed: int) -> list[Welcome]:
        """Combine the workers' answers to a Hello into one; return nothing while some are missing.

        One refusal is passed on at once. An acceptance needs all workers, because each remembers
        this node's log positions only for its own shards.
        """
        if not last.accepted:
            self._welcomes.pop(sender, None)
            return [last]
        self._welcomes[sender] = last
        if sum(part.nonce == last.nonce for part in self._welcomes.values()) < needed:
            return []
        parts, self._welcomes = self._welcomes, {}
        marks = [mark for by, part in parts.items() for mark in part.marks if by.has(mark.shard)]
        return [replace(last, marks=marks, voter=all(part.voter for part in parts.values()))]

    def _join_condition(self, sender: WorkerSlot, last: Condition) -> Condition:
        """Return the worst of the conditions that the peer's workers last reported.

        This does not wait for all workers, because news of a slow write is needed at once.
        """
        self._conditions[sender] = last
        parts = self._conditions.values()
        return Condition(max(part.access for part in parts), max(part.write_ms for part in parts))

    def _join_status(
        self, sender: WorkerSlot, last: StatusHeartbeat, needed: int
    ) -> list[StatusHeartbeat]:
        """Combine one status from each of the peer's workers; return nothing until all have come.

        Each status is used only once, so that the peer falls silent if one of its workers hangs.
        """
        self._statuses[sender] = last
        if len(self._statuses) < needed:
            return []
        parts, self._statuses = self._statuses, {}
        told = [(shard, part) for by, part in parts.items() for shard in by.shards]
        serves = [shard for shard, part in told if has_shard(part.serves, shard)]
        ledgers = [shard for shard, part in told if has_shard(part.ledgers, shard)]
        joined = StatusHeartbeat(
            sent_ns=last.sent_ns,  # the workers have one clock, so the Pong is right for all
            hsm=all(part.hsm for part in parts.values()),
            reluctant=any(part.reluctant for part in parts.values()),
            serves=shard_bits(serves, sender.total_shards),
            ledgers=shard_bits(ledgers, sender.total_shards),
            revision=min(part.revision for part in parts.values()),
        )
        return [joined]
