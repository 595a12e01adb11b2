"""What the app's thread does while it waits for the SDK's event loop to run a blocking call.

The waiting thread does everything that touches the app. It starts the threads that run the app's
functions, and passes log records to the app's handlers. So each such thread is started by the
caller that it works for, and under gevent it is one of the app's greenlets.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections import deque
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, cast

from quorumvault._io import native
from quorumvault._io.wakeup import new_wakeup
from quorumvault._log import log
from quorumvault.errors import Unavailable

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Coroutine

CHECK_S: Final = 1.0
MAX_MISSED_CHECKS: Final = 3
"""After its time limit, a call checks every CHECK_S that the event loop still responds, and gives
up after this many missed checks. It counts checks instead of measuring time, so that a process that
was suspended does not give up when it wakes."""

T = TypeVar("T")

_caller: Final[ContextVar[Caller[object] | None]] = ContextVar("caller", default=None)


def in_callers_thread(job: Callable[[], object]) -> None:
    """Run a short job in the thread that has called the SDK.

    A blocking call hands the job to its waiting thread. `AsyncVault` already runs in the caller's
    thread, so it runs the job directly.
    """
    if not _ask_caller(job):
        job()


def _ask_caller(job: Callable[[], object]) -> bool:
    caller = _caller.get()
    return caller is not None and caller.ask(job)


def _log_in_callers_thread(*arguments: Any, **options: Any) -> logging.LogRecord:
    """Let the waiting caller's thread create and handle a log record, if there is a caller.

    Even creating a record can deadlock the event loop, because eventlet takes a patched lock for
    it.
    """
    make = partial(type(log).makeRecord, log, *arguments, **options)
    return _HANDED_OVER if _ask_caller(lambda: log.handle(make())) else make()


_HANDED_OVER: Final = logging.LogRecord(log.name, logging.NOTSET, "", 0, "", None, None)
log.makeRecord = _log_in_callers_thread  # type: ignore[method-assign]
log.filters.insert(0, lambda record: record is not _HANDED_OVER)


class Caller(Generic[T]):
    """Lets the app's thread wait for one blocking call that runs in the SDK's event loop.

    The loop wakes that thread when it has a job for it, and when the call has ended.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, loop_thread: int, call: Coroutine[object, object, T]
    ) -> None:
        self._loop, self._loop_thread = loop, loop_thread
        self._call = call
        self._task: asyncio.Task[T] | None = None
        self._jobs: deque[Callable[[], object]] = deque()
        self._missed_checks = 0
        self._has_ended = False
        self._wakeup = new_wakeup()

    # ------------------------------------------------------------ in the caller's thread

    def wait(self, timeout_s: float) -> T:
        """Start the call in the loop, run the jobs that it hands over, and return its result."""
        try:
            self._loop.call_soon_threadsafe(self._begin)  # with a copy of the caller's context
            self._serve(time.monotonic() + timeout_s)
        except BaseException:  # such as Ctrl-C; the next call resumes this one
            self._loop.call_soon_threadsafe(self._cancel)
            with contextlib.suppress(RuntimeError):  # The call has yet to release its state.
                threading.Thread(target=self._serve, name="quorumvault-cancel", daemon=True).start()
            raise
        # A connection keeps the context of the call that opened it, which must not keep a key.
        task, self._task = cast("asyncio.Task[T]", self._task), None
        return task.result()

    def _serve(self, deadline: float = math.inf) -> None:
        while not self._has_ended or self._jobs:
            if self._jobs:
                self._jobs.popleft()()
            elif not self._wakeup.wait(CHECK_S) and time.monotonic() > deadline:
                self._check_loop()
        self._wakeup.close()

    def _check_loop(self) -> None:
        if self._missed_checks >= MAX_MISSED_CHECKS:
            raise Unavailable(
                "the time ran out while the SDK's event loop was blocked. If a token function is"
                " async, it must not block: make it a plain function",
                reason="timeout",
                charged="unknown",
            )
        self._missed_checks += 1
        self._loop.call_soon_threadsafe(setattr, self, "_missed_checks", 0)

    # ------------------------------------------------------------ in the loop's thread

    def ask(self, job: Callable[[], object]) -> bool:
        """Hand a job to the waiting thread, and return whether that was possible.

        It is possible only from the loop's thread, and only until the call has ended.
        """
        if native.thread_id() != self._loop_thread or self._has_ended:
            return False
        self._jobs.append(job)
        self._wakeup.send()
        return True

    def _begin(self) -> None:
        _caller.set(cast("Caller[object]", self))
        self._task = self._loop.create_task(self._call)
        self._task.add_done_callback(self._end)

    def _cancel(self) -> None:
        if self._task is None:
            self._call.close()
            self._end(None)
        else:
            self._task.cancel()

    def _end(self, task: asyncio.Task[T] | None) -> None:
        if task is not None and not task.cancelled():
            task.exception()  # or asyncio would log the error of a caller that has left
        self._has_ended = True
        self._wakeup.send_last()
