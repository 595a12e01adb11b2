"""An asyncio event loop in virtual time, so that a simulated node runs the real request code.

Every callback and timer becomes an event of the world: one thread, no selector, the same order for
the same seed. It offers what tasks, futures, `asyncio.Event` and `asyncio.timeout` need.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from chaos.sim.units import SECOND

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Generator
    from contextvars import Context

    from chaos.sim.clock import SimClock

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class SimLoop(asyncio.AbstractEventLoop):
    """An event loop whose callbacks and timers are scheduled with `soon(delay_ns, call)`.

    With `SimNode.soon` they wait while the process is paused, and are dropped when it is killed. An
    exception that a callback raises is not caught: it ends the process or the run.
    """

    def __init__(
        self, soon: Callable[[int, Callable[[], object]], object], clock: SimClock
    ) -> None:
        self._soon = soon
        self._clock = clock
        self._ready: deque[asyncio.Handle] = deque()
        self._scheduled = False
        self._closed = False

    def time(self) -> float:
        """The clock, in seconds."""
        return self._clock.monotonic_ns() / SECOND

    def call_soon(
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.Handle:
        """Schedule a callback for the loop's next pass."""
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        if not self._scheduled and not self._closed:
            self._scheduled = True
            self._soon(0, self._run_ready)
        return handle

    def call_later(
        self,
        delay: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback to run after `delay` seconds."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self,
        when: float,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback for the time `when`. A later jump of the clock does not move it."""
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        if not self._closed:
            delay_ns = max(0, int((when - self.time()) * SECOND))
            self._soon(self._clock.real_ns(delay_ns), partial(self._run, handle))
        return handle

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing. A cancelled timer stays in the world's event heap, where it has no effect."""

    def _run_ready(self) -> None:
        """Run the callbacks that are ready now. Newly scheduled ones wait for the next pass."""
        self._scheduled = False
        for _ in range(len(self._ready)):
            self._run(self._ready.popleft())

    def _run(self, handle: asyncio.Handle) -> None:
        if handle.cancelled():
            return
        outer = asyncio._get_running_loop()  # noqa: SLF001 - asyncio's interface for event loops
        asyncio._set_running_loop(self)  # noqa: SLF001
        try:
            # Do not use Handle._run, which catches exceptions.
            handle._context.run(handle._callback, *handle._args)  # type: ignore[attr-defined]  # noqa: SLF001
        finally:
            asyncio._set_running_loop(outer)  # noqa: SLF001

    def close(self) -> None:
        """Let the cancelled tasks of a killed process finish now, and schedule nothing more."""
        self._closed = True
        while self._ready:
            self._run_ready()

    def is_closed(self) -> bool:
        """Whether the process has ended."""
        return self._closed

    def is_running(self) -> bool:
        """Whether the loop runs, which it does until it is closed."""
        return not self._closed

    def get_debug(self) -> bool:
        """Return False, because this loop has no debug mode."""
        return False

    def create_future(self) -> asyncio.Future[Any]:
        """A future of this loop."""
        return asyncio.Future(loop=self)

    def create_task(
        self,
        coro: Generator[Any, None, T] | Coroutine[Any, Any, T],
        *,
        name: str | None = None,
        context: Context | None = None,
    ) -> asyncio.Task[T]:
        """Run a coroutine."""
        return asyncio.Task(coro, loop=self, name=name, context=context)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Raise an error that a real node would only log, so that it cannot go unnoticed."""
        if not sys.is_finalizing():  # an interrupted run leaves unfinished tasks behind
            raise context.get("exception") or AssertionError(context["message"])
