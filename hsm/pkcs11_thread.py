"""The only thread of a process that calls PKCS#11.

SoftHSM crashes in Python when two threads call it, and a single thread is also the fastest. So all
calls of all `Hsm` objects run here, in the order posted. Timers run here too, so that health checks
and reopening never overlap with a request.
"""

from __future__ import annotations

import heapq
import itertools
import threading
import time
from concurrent.futures import Future
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")

STUCK_S: Final = 3.0
"""A device that hangs or stays busy for longer counts as away. An evaluation has 8 s in all
(crypto.md, HSM), and this thread cannot check the device meanwhile."""


class Pkcs11Thread:
    """Runs posted functions one after another."""

    def __init__(self, name: str) -> None:
        self._wake = threading.Condition(threading.Lock())
        self._due: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._progress: float | None = None
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    @property
    def stuck_s(self) -> float:
        """Seconds since the running function began or reported progress; 0 if none runs."""
        since = self._progress
        return 0.0 if since is None else time.monotonic() - since

    def progress(self) -> None:
        """Report progress; for a function that makes several PKCS#11 calls."""
        self._progress = time.monotonic()

    def post(self, function: Callable[[], None], after_s: float = 0.0) -> None:
        """Run `function` after `after_s` seconds.

        An exception in it goes to threading.excepthook; the thread continues.
        """
        due = time.monotonic() + after_s  # one order for all, so that load cannot delay a timer
        with self._wake:
            heapq.heappush(self._due, (due, next(self._order), function))
            self._wake.notify()

    def call(self, function: Callable[[], _T]) -> _T:
        """Run `function` and wait for its result or exception."""
        if threading.current_thread() is self._thread:
            return function()
        future: Future[_T] = Future()

        def run() -> None:
            try:
                future.set_result(function())
            except BaseException as error:  # noqa: BLE001 - handed to the caller
                future.set_exception(error)

        self.post(run)
        return future.result()

    def _run(self) -> None:
        while True:
            function = self._next()
            self.progress()
            try:
                function()
            except Exception as error:  # noqa: BLE001 - outermost loop: report it and continue
                threading.excepthook(
                    threading.ExceptHookArgs(
                        (type(error), error, error.__traceback__, self._thread)
                    )
                )
            finally:
                self._progress = None

    def _next(self) -> Callable[[], None]:
        with self._wake:
            while True:
                wait = self._due[0][0] - time.monotonic() if self._due else None
                if wait is not None and wait <= 0:
                    return heapq.heappop(self._due)[2]
                self._wake.wait(wait)
