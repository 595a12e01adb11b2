"""A pool of threads with a short job queue; the first error cancels all other jobs.

The queue is short so that memory stays bounded however fast jobs arrive: `put` waits.
"""

from __future__ import annotations

import threading
from collections import deque
from contextvars import copy_context
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from quorumvault._cores import usable_cores
from quorumvault.backup.errors import Cancelled
from quorumvault.backup.format.objects import MAX_CHUNK_PLAIN_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from types import TracebackType
    from typing import Self

    from quorumvault.storage.client import Storage

MAX_THREADS: Final = 8
"""The most chunks of 4 MiB that are in transfer by default, each with its own buffers."""
_MAX_QUEUED: Final = 2
Job = TypeVar("Job")


def default_threads(storage: Storage) -> int:
    """Return one thread per usable core, but at least 2 and at most 8.

    A remote storage gets two extra threads, which hide its latency. For a local folder, extra
    threads would only use more memory.
    """
    extra = 0 if storage.folder is not None else 2
    return max(2, min(MAX_THREADS, usable_cores() + extra))


def check_stop(stop: threading.Event) -> None:
    """Raise Cancelled if the caller has set `stop`."""
    if stop.is_set():
        raise Cancelled("cancelled; the same call resumes where this one stopped")


class ThreadBuffer(threading.local):
    """Memory for the plaintext of one chunk, separate for each thread."""

    def __init__(self) -> None:
        self.data = bytearray(MAX_CHUNK_PLAIN_BYTES)


def run_all(jobs: Iterable[Job], work: Callable[[Job], None], size: int) -> None:
    """Call `work` for each item of `jobs` in a pool of threads; raises the first error."""
    with ThreadPool(size, work) as pool:
        for job in jobs:
            pool.put(job)


class ThreadPool(Generic[Job]):
    """Runs queued tasks (*jobs*) in threads, in any order; leaving `with` waits for them all.

    An error, also one raised in the `with` block, drops the queued jobs. No job is still running
    after the block, even after Ctrl-C, so the caller may then close the resources that the jobs
    use.

    Raises:
        BaseException: the first error of a job, from `put` or at the end of the `with` block.
    """

    def __init__(self, size: int, work: Callable[[Job], None]) -> None:
        self._work = work
        self._jobs: deque[Job] = deque()
        self._changed = threading.Condition()
        self._closed = False
        self._running = 0
        self._failed = False
        self._error: BaseException | None = None
        self._threads = [
            threading.Thread(
                target=copy_context().run, args=[self._run], name=f"backup-{number}", daemon=True
            )
            for number in range(size)
        ]

    def put(self, job: Job) -> None:
        """Queue a job; waits while the queue is full."""
        with self._changed:
            self._changed.wait_for(lambda: self._failed or len(self._jobs) < _MAX_QUEUED)
            if self._error is not None:
                raise self._error
            self._jobs.append(job)
            self._changed.notify_all()

    def __enter__(self) -> Self:
        try:
            for thread in self._threads:
                with self._changed:
                    self._running += 1
                thread.start()
        except BaseException:
            self._close(failed=True)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        interrupt: KeyboardInterrupt | None = None
        while True:
            try:
                self._close(failed=error is not None or interrupt is not None)
                with self._changed:
                    # Wait on our own count of running threads. `join` alone is not enough: if
                    # Ctrl-C interrupts it, Python treats the thread as ended.
                    self._changed.wait_for(lambda: not self._running)
                for thread in self._threads:
                    thread.join()
                break
            except KeyboardInterrupt as pressed:
                interrupt = pressed
        if error is not None:
            return
        if interrupt is not None:
            raise interrupt
        if self._error is not None:
            raise self._error

    def _close(self, *, failed: bool) -> None:
        """End the threads: after the queued jobs, or at once if a job failed."""
        with self._changed:
            self._closed = True
            self._failed = self._failed or failed
            if self._failed:
                self._jobs.clear()
            self._changed.notify_all()

    def _run(self) -> None:
        try:
            self._do_jobs()
        finally:
            with self._changed:
                self._running -= 1
                self._changed.notify_all()

    def _do_jobs(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._jobs or self._closed or self._failed)
                if self._failed or not self._jobs:
                    return
                job = self._jobs.popleft()
                self._changed.notify_all()
            try:
                self._work(job)
            except BaseException as error:  # noqa: BLE001 - raised in the caller's thread
                with self._changed:
                    if not self._failed:
                        self._error = error
                    self._failed = True
                    self._jobs.clear()
                    self._changed.notify_all()
