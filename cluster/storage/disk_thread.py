"""The thread that commits batches to the store (I4).

LMDB ties a write transaction to its thread, and a commit blocks for as long as the disk needs. So
one thread commits all batches, one at a time. After a failed commit, memory is ahead of the disk:
the process ends at once and starts again from the durable state.

The thread runs only Rust code and wakes the event loop through a socket, so it never takes the
interpreter lock from the loop.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from cluster.fatal import end_process
from cluster.types import check
from quorumvault_engines._engines import CommitQueue
from quorumvault_engines.running_time import RunningClock

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop
    from collections.abc import Callable

    from cluster.ports import Batch
    from cluster.storage.store import LmdbStore

DISK_WATCHDOG_S: Final = 30.0
"""The time limit for writing one batch. A disk that needs longer has failed, and the node must
restart on a good one."""


class DiskThread:
    """Commits batches to the store on its own thread. Create and use it on the loop thread."""

    def __init__(
        self,
        store: LmdbStore,
        loop: AbstractEventLoop,
        run_callback: Callable[[Callable[[], None]], None],
        on_commit: Callable[[float, int], None] = lambda _seconds, _writes: None,
    ) -> None:
        """Set up the thread that commits batches to `store`.

        `run_callback` runs a callback of the host, and `on_commit(seconds, writes)` reports each
        commit for metrics. Both are called on the loop thread.
        """
        self._store = store
        self._loop = loop
        self._run_callback = run_callback
        self._on_commit = on_commit
        self._queue = CommitQueue()
        self._in_flight: tuple[Callable[[], None], int] | None = None
        """The completion callback and the number of writes of the batch that is being written, if
        there is one."""
        self._clock = RunningClock(loop.time, DISK_WATCHDOG_S)
        self._submitted = 0.0
        self._stopped = False
        self._thread = threading.Thread(target=self._run, name="disk", daemon=True)
        self._thread.start()
        loop.add_reader(self._queue.fileno(), self._finished)

    def submit(self, batch: Batch, done: Callable[[], None]) -> None:
        """Commit a batch, then call `done` on the loop thread. One batch at a time."""
        check(self._in_flight is None, "disk: a batch was submitted while one is being written")
        check(not self._stopped, "disk: a batch was submitted after the stop")
        self._submitted = self._clock.now()
        self._in_flight = done, len(batch)
        self._store.submit(batch, self._queue)

    def busy_s(self) -> float:
        """Return the running time of the batch in flight, or 0.0. Call this in each tick."""
        return 0.0 if self._in_flight is None else self._clock.now() - self._submitted

    def stop(self) -> None:
        """Finish the batch in flight and end the thread; blocks. No `done` is called any more."""
        if not self._stopped:
            self._stopped = True
            self._queue.submit(None)
            self._thread.join()
            self._loop.call_soon_threadsafe(self._loop.remove_reader, self._queue.fileno())

    def _run(self) -> None:
        try:
            self._store.serve(self._queue)
        except BaseException as error:  # noqa: BLE001 - after any error the process must end
            end_process(str(error) or type(error).__name__)

    def _finished(self) -> None:
        seconds = self._queue.finished()
        if seconds is None or self._in_flight is None:
            return
        was_stopped = seconds > self.busy_s()
        (done, writes), self._in_flight = self._in_flight, None
        if not was_stopped:  # otherwise the duration says nothing about the disk
            self._on_commit(seconds, writes)
        if not self._stopped:
            self._run_callback(done)
