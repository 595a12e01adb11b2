"""Runs blocking work outside the event loop.

A `Worker` is for work that may hang, and `compute` is for Argon2id.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import threading
from collections import deque
from typing import TYPE_CHECKING, Any, Final, TypeVar

from quorumvault._cores import usable_cores
from quorumvault._io import native
from quorumvault._io.caller import in_callers_thread
from quorumvault._platform import refused_by_host
from quorumvault.errors import VaultError

if TYPE_CHECKING:
    from collections.abc import Callable

LOOK_AGAIN_S: Final = 1.0
"""An idle worker checks for work this often, because Ctrl-C can interrupt its caller before the
caller has woken it."""

T = TypeVar("T")


class Worker:
    """A thread that runs queued work in order. If that work hangs, no other worker is delayed.

    Workers run the app's functions, disk access and name lookups. The caller starts the thread, so
    under gevent it is one of the app's greenlets, and can use the app's sockets and locks.
    Cancelling a future ends only the wait for it, and not the work.
    """

    def __init__(self, name: str, *, delays_exit: bool = False) -> None:
        self._name, self._is_daemon = name, not delays_exit
        self._loop = asyncio.get_running_loop()
        self._queue: deque[tuple[Callable[[], object], asyncio.Future[Any], bool]] = deque()
        self._thread: threading.Thread | None = None
        self._signal: threading.Lock

    def submit(self, work: Callable[[], T], *, is_last: bool = False) -> asyncio.Future[T]:
        """Run this work after all earlier work. The thread ends after the last."""
        future: asyncio.Future[T] = self._loop.create_future()
        self._queue.append((work, future, is_last))
        in_callers_thread(self._wake)
        return future

    def is_running(self) -> bool:
        """Whether the thread has begun, and has not finished its last work."""
        return self._thread is not None and self._thread.is_alive()

    def _wake(self) -> None:
        if self._thread is not None:
            with contextlib.suppress(RuntimeError):  # it is released already
                self._signal.release()
            return
        self._signal = threading.Lock()
        self._thread = threading.Thread(target=self._run, name=self._name, daemon=self._is_daemon)
        try:
            self._thread.start()
        except RuntimeError as error:
            self._thread = None
            while self._queue:
                _settle(self._queue.popleft()[1], None, VaultError(refused_by_host(error)))

    def _run(self) -> None:
        is_last = False
        while not is_last:
            while not self._queue:
                self._signal.acquire(timeout=LOOK_AGAIN_S)
            work, future, is_last = self._queue.popleft()
            _perform(work, future)


def in_own_thread(work: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Run one piece of work in a `Worker`."""
    return Worker(name).submit(work, is_last=True)


def compute(work: Callable[[], T]) -> asyncio.Future[T]:
    """Run Argon2id. Each run takes 64 MiB, so the process has no more at once than it has cores."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    _computations(os.getpid()).add(work, future)
    return future


class _Computations:
    """Runs computations in at most one thread per core. A thread ends when the queue is empty.

    Python's executors cannot be used, because they refuse work once the interpreter begins to exit.
    """

    def __init__(self) -> None:
        self._lock = native.new_lock()
        self._queue: deque[tuple[Callable[[], object], asyncio.Future[Any]]] = deque()
        self._free_cores = usable_cores()

    def add(self, work: Callable[[], T], future: asyncio.Future[T]) -> None:
        with self._lock:
            self._queue.append((work, future))
            if not self._free_cores:
                return
            self._free_cores -= 1
        try:
            native.start_thread(self._run)
        except RuntimeError:  # A guess may be counted already, so it is better to block the loop.
            self._run()

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._free_cores += 1
                    return
                work, future = self._queue.popleft()
            if not future.cancelled():
                _perform(work, future)


@functools.cache
def _computations(_pid: int) -> _Computations:
    """Return the threads of this process. A forked child needs its own, as it inherits none."""
    return _Computations()


def _perform(work: Callable[[], T], future: asyncio.Future[T]) -> None:
    try:
        _settle(future, work(), None)
    except StopIteration:  # a future cannot hold it
        _settle(future, None, RuntimeError("a function of the app raised StopIteration"))
    except BaseException as error:  # noqa: BLE001 - it is raised where the future is awaited
        _settle(future, None, error)


def _settle(future: asyncio.Future[Any], result: object, error: BaseException | None) -> None:
    def in_loop() -> None:
        if future.cancelled():
            return
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)
            future.exception()  # or asyncio would log an error that nobody has waited for

    with contextlib.suppress(RuntimeError):  # the loop is closed
        future.get_loop().call_soon_threadsafe(in_loop)
