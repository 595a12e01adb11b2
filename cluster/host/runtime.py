"""Drives one node's Raft host in asyncio: ticks, turns, callbacks, and frames from the links.

A tick comes every 100 ms, and missed ones are dropped: after a pause, catching up would start
elections while heartbeats wait unread. If several ticks in a row miss their deadline, every second
one is dropped too. Otherwise an overloaded event loop would count a tick in each of its rounds, and
a timeout could expire in fewer rounds than an answer needs.

One turn handles all frames that arrive in one round of the loop. An exception in the host, in a
tick or after a commit ends the process with one line (I9). The node's own messages (share requests)
travel over the same links.
"""

from __future__ import annotations

import asyncio
import logging
import random
import sys
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar, TypeVarTuple

from cluster.duties import Duty, Supervisor
from cluster.fatal import end_process
from cluster.host.failstop import FailStop
from cluster.limits import TICK_MS
from cluster.membership.config import ClusterConfig
from cluster.ports import Ports
from cluster.storage.disk_space import SpaceLevel, space_level
from cluster.storage.disk_thread import DISK_WATCHDOG_S, DiskThread
from cluster.threads import start_threads
from cluster.transport.framing import HOST_CHANNEL, SERVICE_CHANNEL
from cluster.transport.links import HostNetwork
from cluster.types import check

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from cluster.api import TransferResult
    from cluster.host.host import Host
    from cluster.membership.cluster_file import ClusterFile
    from cluster.ports import SnapshotFiles
    from cluster.storage.store import LmdbStore
    from cluster.transport.links import PeerLinks
    from cluster.types import NodeId

Ts = TypeVarTuple("Ts")
T = TypeVar("T")

TICK_S: Final = TICK_MS / 1000
SWITCH_INTERVAL_S: Final = 0.0005
"""How long a thread waits for Python's interpreter lock before it forces a switch. A login waits
for the HSM thread twice, and that thread must get the lock from a busy event loop. Python's default
is 5 ms."""
IDLE_DISK_CHECK_S: Final = 0.2
"""How often the store and the disk's free space are checked while the node is idle. They are also
checked in the tick after each batch."""
BACKGROUND_S: Final = 3600.0
"""The time limit for the background thread's jobs, which may read or write all shards on a slow
disk."""

_log = logging.getLogger("quorumvault.runtime")


class LoopClock:
    """The Raft host's clock on a real node. Its monotonic time is that of the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, wall_clock: Callable[[], float]) -> None:
        self._loop = loop
        self._wall_clock = wall_clock

    def monotonic_ns(self) -> int:
        """Return the event loop's time, in nanoseconds since an arbitrary start."""
        return int(self._loop.time() * 1e9)

    def unix_s(self) -> float:
        """Return the wall clock's Unix time in seconds."""
        return self._wall_clock()


class BackgroundThread:
    """Implements `cluster.ports.Background` with one thread, which runs the jobs in order."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, run_callback: Callable[[Callable[[], None]], None]
    ) -> None:
        self._loop = loop
        self._run_callback = run_callback
        self._executor = start_threads("background")
        self._has_jobs = asyncio.Event()
        self.duty = Duty("snapshots", self._finish_jobs, self._has_jobs.wait, BACKGROUND_S)

    def run(self, job: Callable[[], T], done: Callable[[T | Exception], None]) -> None:
        """Run `job` on the thread, then call `done` on the loop with its result or exception."""

        def work() -> T | Exception:
            try:
                return job()
            except Exception as error:  # noqa: BLE001 - it is the result, for the host to judge
                return error

        def finished(result: asyncio.Future[T | Exception]) -> None:
            if not result.cancelled():
                self._run_callback(partial(done, result.result()))

        self._loop.run_in_executor(self._executor, work).add_done_callback(finished)
        self._has_jobs.set()

    async def _finish_jobs(self) -> None:
        """Wait for the jobs that are queued now, so that the supervisor sees one that hangs."""
        self._has_jobs.clear()
        await self._loop.run_in_executor(self._executor, lambda: None)

    def stop(self) -> None:
        """Finish the running job and drop the others; blocks."""
        self._executor.shutdown(cancel_futures=True)


class HsmStamper:
    """Writes the Raft host's stamps to the HSM by calling the async function `write_stamp`.

    If that function raises one of `errors`, the HSM counts as unavailable.
    """

    def __init__(
        self,
        write_stamp: Callable[[bytes], Coroutine[None, None, None]],
        errors: tuple[type[Exception], ...],
        run_callback: Callable[[Callable[[], None]], None],
    ) -> None:
        self._write_stamp = write_stamp
        self._errors = errors
        self._run_callback = run_callback
        self._task: asyncio.Task[None] | None = None

    def write(self, data: bytes, done: Callable[[bool], None]) -> None:
        """Start to replace the stamp, and later call `done` with whether the write succeeded."""
        check(self._task is None, "stamp: a second write while one is under way")
        self._task = asyncio.create_task(self._write_stamp(data), name="stamp")
        self._task.add_done_callback(lambda task: self._finished(task, done))

    def _finished(self, task: asyncio.Task[None], done: Callable[[bool], None]) -> None:
        self._task = None
        if not task.cancelled():
            error = task.exception()
            self._run_callback(lambda: done(self._written(error)))

    def _written(self, error: BaseException | None) -> bool:
        if isinstance(error, self._errors):
            _log.warning("stamp not written: %s", error)
        elif error is not None:
            raise error
        return error is None

    async def stop(self) -> None:
        """Stop waiting for the running write. The HSM then has either the old or the new stamp."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))


class Runtime:
    """One running host with its disk, links and timers. Made and used on one loop.

    Callbacks, all on the loop:
        on_service(peer, payload): a frame for the node itself; if it raises, the link is cut.
        on_peer_down(peer): nothing sent to this peer over the lost link will be answered.
        on_fatal(line): must end the process; the default does.
        on_commit(seconds, writes): a batch is on disk.
        on_tick_late(seconds): after each tick, how late it was.
    """

    def __init__(
        self,
        *,
        make_host: Callable[[Ports], Host],
        store: LmdbStore,
        links: PeerLinks,
        supervisor: Supervisor,
        files: SnapshotFiles,
        wall_clock: Callable[[], float],
        write_stamp: Callable[[bytes], Coroutine[None, None, None]],
        stamp_errors: tuple[type[Exception], ...],
        on_service: Callable[[NodeId, bytes], None],
        on_peer_down: Callable[[NodeId], None] = lambda _peer: None,
        on_fatal: Callable[[str], object] = end_process,
        on_commit: Callable[[float, int], None] = lambda _seconds, _writes: None,
        on_tick_late: Callable[[float], None] = lambda _seconds: None,
    ) -> None:
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        self._loop = asyncio.get_running_loop()
        self._links = links
        self._supervisor = supervisor
        self._on_service = on_service
        self._on_peer_down = on_peer_down
        self._on_tick_late = on_tick_late
        self._turn_scheduled = False
        self._tick: asyncio.TimerHandle | None = None
        self._next_tick = self._next_disk_check = 0.0
        self._late_ticks = 0
        self._store = store
        self._room = SpaceLevel.ENOUGH
        self._fail_stop = FailStop(on_fatal)
        guard = self._fail_stop.run_callback
        self._disk = DiskThread(
            store,
            self._loop,
            lambda done: guard(self._on_durable, done),
            lambda seconds, writes: guard(on_commit, seconds, writes),
        )
        self._background = BackgroundThread(self._loop, self._call_host)
        self._stamper = HsmStamper(write_stamp, stamp_errors, self._call_host)
        ports = Ports(
            clock=LoopClock(self._loop, wall_clock),
            disk=self._disk,
            store=store,
            background=self._background,
            network=HostNetwork(links, self._call_host),
            stamper=self._stamper,
            files=files,
            random=random.SystemRandom(),
            wake=self.wake,
        )
        self._host = make_host(ports)
        self.host = self._fail_stop.guarded(self._host)
        """The host as the rest of the node uses it: an exception from any of its methods ends the
        process."""

    def start(self) -> None:
        """Start the host, its ticks and its links."""
        self._call_host(self._host.start)
        self._links.start(self)
        self._supervisor.start(self._background.duty)
        self._next_tick = self._loop.time() + TICK_S
        self._tick = self._loop.call_at(self._next_tick, self._on_tick)

    async def stop(self) -> None:
        """Stop everything but the store."""
        self._call_host(self._host.stop)
        self._fail_stop.stopped = True
        if self._tick is not None:
            self._tick.cancel()
        self._background.duty.cancel()
        await self._links.stop()
        await self._stamper.stop()
        await self._loop.run_in_executor(None, self._disk.stop)
        await self._loop.run_in_executor(None, self._background.stop)

    async def drain(self) -> None:
        """Refuse new proposals and hand leadership over; returns when done or after 5 s."""
        drained = self._loop.create_future()
        self.host.drain(lambda: _resolve(drained, None))
        await drained

    async def transfer(self, shard: int, to: int) -> TransferResult:
        """Have node `to` lead the shard; returns within 5 s."""
        result: asyncio.Future[TransferResult] = self._loop.create_future()
        self.host.transfer(shard, to, partial(_resolve, result))
        return await result

    def adopt(self, cluster: ClusterFile) -> None:
        """Follow a newer cluster file: links first, then the host.

        If the file says that this node was replaced, the node ends (`on_fatal`).
        """
        if cluster.retirement(self._links.node_id) is None:
            self._links.adopt(cluster)
        self._call_host(self._host.adopt, ClusterConfig.from_file(cluster, self._links.node_id))

    def set_overloaded(self, *, overloaded: bool) -> None:
        """Tell the host whether overload makes this worker refuse the calls of many accounts."""
        self._call_host(partial(self._host.set_overloaded, overloaded=overloaded))

    def send_service(self, to: NodeId, payload: bytes, shard: int | None = None) -> bool:
        """Queue a frame that is not for the Raft host, such as a share request.

        It goes to the peer's worker that has `shard`. Returns False if the frame was dropped.
        """
        return self._links.send(to, SERVICE_CHANNEL, payload, shard)

    def wake(self) -> None:
        """Run a turn soon."""
        if not self._turn_scheduled:
            self._turn_scheduled = True
            self._loop.call_soon(self._turn)

    # ---- cluster.transport.links.LinkEvents
    def on_link_frame(self, peer: NodeId, channel: int, payload: bytes) -> None:
        """Pass a frame from an authenticated peer to the Raft host or the node, by its channel."""
        if channel == HOST_CHANNEL:
            self._fail_stop.run_callback(self._host.on_frame, peer, payload)
            return
        try:
            self._on_service(peer, payload)
        except Exception:  # noqa: BLE001 - a peer's bytes must not end this node
            _log.exception("service frame from node %d", peer)
            self._links.cut(peer, "a service frame that this node cannot take")

    def on_link_up(self, peer: NodeId) -> None:
        """Tell the Raft host that frames to `peer` can be sent."""
        self._call_host(self._host.on_link_up, peer)

    def on_link_down(self, peer: NodeId) -> None:
        """Report that the link to `peer` is lost, so that frames to it can no longer be sent."""
        self._call_host(self._host.on_link_down, peer)
        self._on_peer_down(peer)

    def on_replaced(self, why: str) -> None:
        """End this node with the message `why`, because its peers show that it was replaced."""
        if not self._fail_stop.stopped:
            self._fail_stop.fail(why)

    # ---- the loop
    def _on_tick(self) -> None:
        self._fail_stop.run_callback(self._run_tick)

    def _run_tick(self) -> None:
        now = self._loop.time()
        late_s = max(0.0, now - self._next_tick)
        self._on_tick_late(late_s)
        # A turn at the end of this call saves a round of the loop. But after a stall, the frames
        # that have arrived meanwhile must come first.
        turn_now = not self._turn_scheduled and late_s < TICK_S
        self._turn_scheduled |= turn_now
        if self._disk.busy_s() > DISK_WATCHDOG_S:
            self._fail_stop.fail(
                f"the disk did not finish a batch in {DISK_WATCHDOG_S:g} s: check it"
            )
        if now >= self._next_disk_check:
            self._next_disk_check = now + IDLE_DISK_CHECK_S - TICK_S / 2
            self._halt_without_store()
            self._call_host(self._check_disk_space)
        self._late_ticks = self._late_ticks + 1 if late_s > TICK_S / 2 else 0
        if self._late_ticks == 0 or self._late_ticks % 2:
            self._call_host(self._host.on_tick)
        if turn_now:
            self._turn()
        self._next_tick += TICK_S
        if self._next_tick <= now:
            self._next_tick = now + TICK_S  # missed ticks are dropped
        if not self._fail_stop.stopped:
            self._tick = self._loop.call_at(self._next_tick, self._on_tick)

    def _on_durable(self, done: Callable[[], None]) -> None:
        """Report a written batch to the host, unless the store's file was deleted or replaced.

        The next start would not find such a batch, so it does not count as durable (I4).
        """
        self._next_disk_check = 0.0
        if not self._halt_without_store():
            self._call_host(done)

    def _halt_without_store(self) -> bool:
        """Halt the host if the store's file is no longer at its path; return whether that is so.

        The process keeps running, because its open file may be the only way left to the data.
        """
        if gone := self._store.file.is_gone():
            self._call_host(self._host.halt)
        return gone

    def _check_disk_space(self) -> None:
        """Measure the free disk space, and tell the host if the `SpaceLevel` has changed.

        This runs on an idle node too, because another process may fill the disk at any time. It
        reads the store, so an idle node also stops if the store is overwritten.
        """
        room = space_level(self._room, self._store.space())
        if room is not self._room:
            _log.warning("disk space: %s, was %s", room.value, self._room.value)
            self._room = room
            self._host.set_room(room)

    def _turn(self) -> None:
        self._turn_scheduled = False
        self._fail_stop.run_callback(self._host.turn)

    def _call_host(self, call: Callable[[*Ts], None], *args: *Ts) -> None:
        """Call into the host, or a callback of it, unless it has stopped; then run a turn."""
        self._fail_stop.run_callback(call, *args)
        self.wake()


def _resolve(future: asyncio.Future[T], result: T) -> None:
    if not future.done():  # its waiter may be gone
        future.set_result(result)
