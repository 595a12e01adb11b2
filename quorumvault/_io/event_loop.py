"""The event loop for blocking calls. It lets a token function start threads and subprocesses.

asyncio's own loop would start both from the loop's thread. Under gevent, the app's sockets and all
subprocesses fail there. Up to Python 3.13, asyncio would also ask the app's loop policy to watch a
subprocess, which uvloop's policy cannot do. So this loop leaves both to a `Worker` that the caller
starts.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from asyncio.base_subprocess import BaseSubprocessTransport
from collections import deque
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, TypeVarTuple

from quorumvault._io.threads import Worker, in_own_thread

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor

if sys.platform == "win32":
    from asyncio import ProactorEventLoop as _StandardLoop
else:
    from asyncio import SelectorEventLoop as _StandardLoop

MAX_JOB_THREADS: Final = min(32, (os.cpu_count() or 1) + 4)
"""The most threads for `run_in_executor`. It is the same limit as in asyncio's own executor."""

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


class EventLoop(_StandardLoop):
    """The platform's standard event loop, except for how it starts threads and subprocesses."""

    def __init__(self) -> None:
        super().__init__()
        self._apps_executor: Executor | None = None
        self._free_threads = MAX_JOB_THREADS
        self._waiting_jobs: deque[tuple[Callable[[], object], asyncio.Future[Any], Context]] = (
            deque()
        )

    def set_default_executor(self, executor: Executor) -> None:
        """Use the app's executor in place of new threads."""
        self._apps_executor = executor

    def run_in_executor(
        self, executor: Executor | None, func: Callable[[*Arguments], T], *args: *Arguments
    ) -> asyncio.Future[T]:
        """Run a function in the given executor, in the app's default one, or in a new thread.

        A new thread is used so that it shares no thread-local state with another caller.
        """
        if executor := executor or self._apps_executor:
            return super().run_in_executor(executor, func, *args)
        result: asyncio.Future[T] = self.create_future()
        self._waiting_jobs.append((partial(func, *args), result, copy_context()))
        self._start_jobs()
        return result

    def _start_jobs(self) -> None:
        while self._waiting_jobs and self._free_threads:
            job, result, context = self._waiting_jobs.popleft()
            if not result.cancelled():
                self._free_threads -= 1
                worker = Worker("quorumvault-token", delays_exit=True)  # as asyncio's executor does
                # The context names the job's own caller, who starts the thread.
                running = context.run(worker.submit, job, is_last=True)
                running.add_done_callback(partial(self._end_job, result))

    def _end_job(self, result: asyncio.Future[Any], ended: asyncio.Future[Any]) -> None:
        self._free_threads += 1
        self._start_jobs()
        if result.cancelled():
            return
        if (error := ended.exception()) is None:
            result.set_result(ended.result())
        else:
            result.set_exception(error)

    if sys.platform != "win32":

        async def _make_subprocess_transport(
            self,
            protocol: asyncio.SubprocessProtocol,
            *arguments: Any,
            **options: Any,
        ) -> BaseSubprocessTransport:
            """Each platform's loop implements this for `subprocess_exec` and `subprocess_shell`."""
            names = "args", "shell", "stdin", "stdout", "stderr", "bufsize"
            options.update(zip(names, arguments, strict=True))
            command: asyncio.Future[_Command] = self.create_future()
            connected = self.create_future()

            def connect(process: subprocess.Popen[bytes]) -> None:
                given = {name: options[name] for name in names}
                command.set_result(
                    _Command(self, protocol, **given, waiter=connected, process=process)
                )

            def run() -> None:
                process = subprocess.Popen(**options)
                self.call_soon_threadsafe(connect, process)
                status = process.wait()
                self.call_soon_threadsafe(
                    connected.add_done_callback, lambda _: command.result().report_exit(status)
                )

            running = in_own_thread(run, "quorumvault-command")
            try:
                await asyncio.wait([running, connected], return_when=asyncio.FIRST_COMPLETED)
                if running.done():
                    running.result()  # raises if the command could not start
                # Unlike `await connected`, this always yields, which lets the protocol connect.
                await asyncio.wait([connected])
                connected.result()
            except BaseException:
                connected.add_done_callback(lambda _: command.result().close())
                raise
            return command.result()


class _Command(BaseSubprocessTransport):
    """The asyncio transport of a subprocess that a `Worker` has started and waits for."""

    def _start(self, *_: object, **options: Any) -> None:
        self._proc = options["process"]

    def report_exit(self, status: int) -> None:
        self._process_exited(status)
