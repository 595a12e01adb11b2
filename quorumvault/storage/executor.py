"""An executor that works for as long as Python runs threads.

Python's `ThreadPoolExecutor` refuses work as soon as the main thread has ended. A backup that an
app makes in another thread, or in an `atexit` function, would then fail.
"""

from __future__ import annotations

import threading
from collections import deque
from concurrent.futures import Executor, Future
from contextvars import copy_context
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, ParamSpec, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")

SIGNAL_CHECK_S: Final = 0.2
"""The length of one wait. Python overlooks a Ctrl-C that arrives just as a wait begins."""


class SignalSafeCondition(threading.Condition):
    """A condition that Ctrl-C cannot leave locked, because `with` calls its lock directly.

    Python's own passes through Python code, where a signal can interrupt it.
    """

    __enter__: Any = property(attrgetter("lock.__enter__"))
    __exit__: Any = property(attrgetter("lock.__exit__"))

    def __init__(self) -> None:
        self.lock = threading.RLock()
        super().__init__(self.lock)


class _Future(Future[T]):
    """A future whose job can end even if Ctrl-C has interrupted a call such as `result`."""

    def __init__(self) -> None:
        super().__init__()
        self._condition = SignalSafeCondition()


class ThreadExecutor(Executor):
    """Runs jobs in at most `size` threads, which see the context of the executor's creator."""

    def __init__(self, size: int, name: str = "storage") -> None:
        self._size, self._name, self._context = size, name, copy_context()
        self._jobs: deque[tuple[Callable[[], object], Future[Any]]] = deque()
        self._changed = SignalSafeCondition()
        self._threads: list[threading.Thread] = []
        self._idle = 0
        self._is_shut_down = False

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Queue a job; raises RuntimeError after `shutdown`."""
        future: Future[T] = _Future()
        with self._changed:
            if self._is_shut_down:
                raise RuntimeError("the executor is shut down")
            if self._idle <= len(self._jobs) and len(self._threads) < self._size:
                run = partial(self._context.copy().run, self._run)
                thread = threading.Thread(target=run, name=self._name, daemon=True)
                thread.start()
                self._threads.append(thread)
            self._jobs.append((partial(fn, *args, **kwargs), future))
            self._changed.notify()
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002
        """End the threads after the queued jobs, or cancel these."""
        with self._changed:
            self._is_shut_down = True
            while cancel_futures and self._jobs:
                self._jobs.popleft()[1].cancel()
            self._changed.notify_all()
        for thread in self._threads if wait else ():
            while thread.is_alive():
                thread.join(SIGNAL_CHECK_S)

    def _run(self) -> None:
        with self._changed:
            if threading.current_thread() not in self._threads:
                return  # Ctrl-C interrupted its start, so `shutdown` would not wait for its job.
        while self._run_one():
            pass

    def _run_one(self) -> bool:
        with self._changed:
            self._idle += 1
            self._changed.wait_for(lambda: self._jobs or self._is_shut_down)
            self._idle -= 1
            if not self._jobs:
                return False
            job, future = self._jobs.popleft()
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(job())
            except BaseException as error:  # noqa: BLE001 - `result` raises it
                future.set_exception(error)
        return True


def map_together(request: Callable[[T], U], items: Iterable[T], at_once: int) -> list[U]:
    """Call `request` for each item, in up to `at_once` threads. The results keep the order.

    After an error no further request begins, and the error is raised when the others have ended.
    Ctrl-C does not wait for them.
    """
    threads, failed = ThreadExecutor(at_once), threading.Event()

    def attempt(item: T) -> list[U]:
        try:
            return [] if failed.is_set() else [request(item)]
        except BaseException:
            failed.set()
            raise

    try:
        futures = [threads.submit(attempt, item) for item in items]
        threads.shutdown()
    finally:
        threads.shutdown(wait=False, cancel_futures=True)
    return [result for future in futures for result in future.result()]
