"""The log and the event loop of one process of a node."""

from __future__ import annotations

import asyncio
import gc
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

from cluster.threads import start_threads
from node import logs
from node.exits import StartRefused, code_for
from node.log_writer import LogWriter, unblocked_output

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from node.startup.start import OpenedNode
    from node.workers.group import WorkerGroup

SHARED_THREADS: Final = 4
"""For `asyncio.to_thread`. Work that waits for another machine must not use them."""
LOOP_ERRORS: Final = 4
"""The most errors of the event loop that are logged per second. When it runs out of file
descriptors, it reports hundreds of tracebacks."""


class Process:
    """Sets up the log, the threads and the event loop of one worker process.

    Raises StartRefused if the log cannot be opened.
    """

    def __init__(self, opened: OpenedNode, group: WorkerGroup) -> None:
        self._log_file = opened.config.log.file
        self._stream = _open_log(opened)
        self._threads = start_threads("shared", SHARED_THREADS)
        self._loop_errors = logs.Throttle(LOOP_ERRORS)
        self.log = logs.configure(opened.config.log.level, self._stream, opened.config.node_id)
        group.provide(Process, self)

    def run(self, main: Awaitable[None]) -> None:
        """Run the event loop until `main` ends."""
        runner = asyncio.Runner()
        try:
            runner.get_loop().set_default_executor(self._threads)
            runner.run(self._with_handlers(main))
        finally:
            with suppress(RuntimeError):  # it wants one more thread, only to wait for the others
                runner.close()
            self._threads.shutdown()

    async def _with_handlers(self, main: Awaitable[None]) -> None:
        loop, former_hook = asyncio.get_running_loop(), sys.unraisablehook
        loop.set_exception_handler(self._on_loop_exception)
        # `ssl` reports a server name that is not ASCII this way, so these lines need a limit too.
        sys.unraisablehook = lambda ignored: loop.call_soon_threadsafe(
            loop.call_exception_handler, {"message": "ignored", "exception": ignored.exc_value}
        )
        try:
            await main
        finally:
            sys.unraisablehook = former_hook

    def _on_loop_exception(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Log an exception that no task awaited; its message and class, no values."""
        if not self._loop_errors.admit():
            return
        error = context.get("exception")
        self.log.error(
            "loop", text=context.get("message"), error=type(error).__name__ if error else None,
            exc_info=error, left_out=self._loop_errors.take_omitted(),
        )  # fmt: skip

    def finish_start(self) -> None:
        """Name the threads, and exempt the objects that exist now from garbage collection.

        Call it once all parts of the worker run.
        """
        _name_threads()
        gc.collect()
        gc.freeze()  # objects that live from the start on need no further collection

    def reopen_log(self) -> None:
        """Write to the file that now has the log's name."""
        if self._log_file is not None:
            logs.reopen(self._stream, self._log_file, self.log)


def _open_log(opened: OpenedNode) -> BinaryIO:
    path = opened.config.log.file
    opened.closing.enter_context(unblocked_output())
    if path is None:
        return sys.stderr.buffer
    try:
        file = opened.closing.enter_context(path.open("ab"))
    except OSError as error:
        raise StartRefused(f"log.file: {error}; correct the path", code_for(error)) from error
    return cast("BinaryIO", opened.closing.enter_context(LogWriter(file.fileno())))


def _name_threads() -> None:
    """Tell the kernel the threads' names, so that `top -H` and `quorumvault bench` show them.

    Python 3.14 does this itself.
    """
    for thread in set(threading.enumerate()) - {threading.main_thread()}:
        with suppress(OSError):  # not Linux, or the thread has ended
            Path(f"/proc/self/task/{thread.native_id}/comm").write_text(thread.name)
