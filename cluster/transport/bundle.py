"""The outgoing links to one peer. Each goes to a worker that shares a shard with this worker.

The first link asks for this worker's first shard, and the peer's answer states its number of
workers. That number determines which other links are needed. The peer counts as connected only
while all links are up and report the same number, so a frame never reaches a worker that lacks the
frame's shard.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.raft.worker_frames import split_frame
from cluster.transport.framing import HOST_CHANNEL
from cluster.transport.outgoing import LinkLostError
from cluster.workers import worker_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.transport.outgoing import OutgoingLink
    from cluster.types import ShardId
    from cluster.workers import WorkerSlot

MAX_LOGGED_REASONS: Final = 8
"""How many reasons for failures are remembered while a peer is down, so that each is logged
once."""


class LinkBundle:
    """Presents all links to one peer as a single link."""

    def __init__(
        self,
        own: WorkerSlot,
        start_link: Callable[[LinkBundle, ShardId], OutgoingLink],
        on_up: Callable[[], None],
        on_down: Callable[[], None],
    ) -> None:
        """Start the first link.

        `start_link` must start a link to the worker that has a given shard. That link must call
        `accept_worker` after each handshake, and `update_state` when it comes up or goes down.
        """
        self._own = own
        self._start_link = start_link
        self._on_up = on_up
        self._on_down = on_down
        self.workers = 1
        self._closing: set[asyncio.Task[None]] = set()
        self.connected = False
        self.logged_reasons: deque[str] = deque(maxlen=MAX_LOGGED_REASONS)
        self.first = start_link(self, own.shards[0])
        self.links = {0: self.first}
        """The links, keyed by the index of the peer's worker."""

    def accept_worker(self, link: OutgoingLink, worker: WorkerSlot) -> None:
        """Check the worker that a link has reached, and raise LinkLostError to refuse it.

        If the first link finds a new number of workers, all other links are replaced.
        """
        if not worker.has(link.shard):
            raise LinkLostError(f"its worker {worker.index} answers for shard {link.shard}")
        if worker.count == self.workers:
            return
        if link is not self.first:
            raise LinkLostError(f"its number of workers is now {worker.count}")
        for old in self.links.values():
            if old is not link:
                old.retire()
                link.add_counts(old)
                task = asyncio.create_task(old.stop())
                self._closing.add(task)
                task.add_done_callback(self._closing.discard)
        self.workers = worker.count
        self.links = {
            each.index: link if each == worker else self._start_link(self, each.shards[0])
            for each in self._own.counterparts(worker.count)
        }

    def update_state(self) -> None:
        """Call `on_up` if all links are now up, or `on_down` if one of them has gone down."""
        connected = all(link.connected for link in self.links.values())
        if connected != self.connected:
            self.connected = connected
            (self._on_up if connected else self._on_down)()

    def link_for(self, shard: int) -> OutgoingLink:
        """Return the link that carries the frames of this shard."""
        return self.links[worker_of(shard, self.workers, self._own.total_shards)]

    def send(self, channel: int, payload: bytes, shard: int | None) -> bool:
        """Queue a frame for the peer's workers; return False if it was dropped."""
        if not self.connected:
            return False
        if len(self.links) == 1:
            return self.first.send(channel, payload)
        if channel != HOST_CHANNEL:
            return (self.first if shard is None else self.link_for(shard)).send(channel, payload)
        sent = True
        for index, part in split_frame(self._own, self.workers, payload):
            sent &= self.links[index].send(channel, part)
        return sent

    def record_heartbeat_answer(self, round_trip_s: float) -> None:
        """Tell the link that the peer has answered a heartbeat, if there is only one link.

        With several links, it is unknown which link has carried the heartbeat.
        """
        if len(self.links) == 1:
            self.first.record_heartbeat_answer(round_trip_s)

    def retire(self) -> None:
        """Take all links down at once. The caller must still call `stop`."""
        for link in self.links.values():
            link.retire()

    async def stop(self) -> None:
        """Close all links."""
        await self.first.stop()  # The first link may start other links until it has stopped.
        await asyncio.gather(*(link.stop() for link in self.links.values()), *self._closing)
