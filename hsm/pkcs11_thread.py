"""The only thread of a process that calls PKCS#11.

SoftHSM crashes in Python when two threads call it, and a single thread is also the fastest. So all
calls of all `Hsm` objects run here, in the order posted. Timers run here too, so that health checks
and reopening never overlap with a request.
"""

from __future__ import annotations

import contextlib
import heapq
import itertools
import threading
import time
from collections import deque
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar

from hsm.errors import CallHangs
from quorumvault_engines.running_time import RunningClock

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")
_Task: TypeAlias = "tuple[float, int, Callable[[], None], Callable[[], None] | None]"
"""A queued task: (due time, sequence number, function, its `before_pause` callback)."""

STUCK_S: Final = 3.0
"""A device that hangs or stays busy for longer counts as unavailable. An evaluation has 8 s in all
(crypto.md, HSM), and this thread cannot check the device meanwhile."""
HUNG_S: Final = 30.0
"""A command or a starting node stops waiting for a call after this time. The library of a network
HSM may need many seconds to find a device that answers."""
LOOK_S: Final = 1.0
"""How often a node, or a command that waits for the PKCS#11 thread, checks whether that thread is
stuck."""


class Pkcs11Thread:
    """Runs posted functions one after another."""

    def __init__(self, name: str) -> None:
        self._before_pause: Callable[[], None] | None = None
        self._posted: deque[_Task] = deque()
        self._wake = threading.Lock()
        """Releasing this lock wakes the thread. That is cheaper than a Condition."""
        self._due: list[_Task] = []
        """A heap that only the thread uses."""
        self._order = itertools.count()
        self.clock = RunningClock(time.monotonic, STUCK_S, LOOK_S)
        """Measures how long the device takes."""
        self._progress: float | None = None
        self.open_call: tuple[str, float, str] | None = None
        """The function of the library that is running now, when it began, and its `waits_for`."""
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread runs. It does not in a forked child, which must start its own."""
        return self._thread.is_alive()

    @property
    def stuck_s(self) -> float:
        """Seconds since the running function began or reported progress; 0 if none runs."""
        since = self._progress
        return 0.0 if since is None else self.clock.now() - since

    def progress(self) -> None:
        """Report progress; for a function that makes several PKCS#11 calls."""
        self._progress = self.clock.now()

    def watch(
        self, name: str, function: Callable[..., int], *arguments: object, waits_for: str = ""
    ) -> int:
        """Call a function of the library so that other threads can name it if it hangs.

        `waits_for` says what may hold the call up, if that is not the device.
        """
        self.open_call = name, self.clock.now(), waits_for
        try:
            return function(*arguments)
        finally:
            self.open_call = None

    def hanging_call(self, limit_s: float) -> CallHangs | None:
        """Return an error if a function of the library has been running for `limit_s`."""
        call = self.open_call
        if call is None:
            return None
        name, began, waits_for = call
        seconds = self.clock.now() - began
        return CallHangs(name, seconds, waits_for) if seconds >= limit_s else None

    def pause(self, seconds: float) -> None:
        """Sleep on the PKCS#11 thread, after calling the running function's `before_pause`."""
        if self._before_pause is not None:
            self._before_pause()
        time.sleep(seconds)

    def post(
        self,
        function: Callable[[], None],
        after_s: float = 0.0,
        *,
        before_pause: Callable[[], None] | None = None,
    ) -> None:
        """Run `function` after `after_s` seconds.

        An exception in it goes to threading.excepthook; the thread continues. `before_pause` is
        called whenever the function pauses, so that finished results need not wait for the pause.
        """
        due = time.monotonic() + after_s  # one order for all, so that load cannot delay a timer
        self._posted.append((due, next(self._order), function, before_pause))
        with contextlib.suppress(RuntimeError):  # unlocked already
            self._wake.release()

    def call(self, function: Callable[[], _T]) -> _T:
        """Run `function` and wait for its result or exception.

        Raises:
            CallHangs: a call of the library has not returned for HUNG_S. If `function` has begun,
                it continues when that call returns; otherwise it never begins.

        """
        if threading.current_thread() is self._thread:
            return function()
        future: Future[_T] = Future()

        def run() -> None:
            if not future.set_running_or_notify_cancel():
                return
            try:
                future.set_result(function())
            except BaseException as error:  # noqa: BLE001 - handed to the caller
                future.set_exception(error)

        self.post(run)
        while not wait([future], timeout=min(LOOK_S, HUNG_S) / 2).done:
            if error := self.hanging_call(HUNG_S):
                future.cancel()
                raise error
        return future.result()

    def _run(self) -> None:
        while True:
            _, _, function, self._before_pause = self._next()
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
                self._progress = self._before_pause = None

    def _next(self) -> _Task:
        while True:
            while self._posted:
                heapq.heappush(self._due, self._posted.popleft())
            if not self._due:
                self._wake.acquire()
            elif (wait_s := self._due[0][0] - time.monotonic()) > 0:
                self._wake.acquire(timeout=wait_s)
            else:
                return heapq.heappop(self._due)
