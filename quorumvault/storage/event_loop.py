"""An event loop for the storage packages that use asyncio, such as gcsfs. It replaces fsspec's.

fsspec gets its own loop from the app's loop policy, and in a Qt app that loop never runs. Under
gevent, fsspec's loop makes the app's thread look as if it ran asyncio, so that Django refuses all
queries.

The SDK's loop cannot be used instead. fsspec waits for results with the locks of `threading`, and
if gevent has patched those, they work only with gevent's threads. So this loop runs in the kind of
thread that the app uses, whether patched or native.
"""

from __future__ import annotations

import _thread
import asyncio
import functools
import os
import selectors
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, TypeVar, TypeVarTuple

from quorumvault._io import native
from quorumvault._io.exit import pause_at_exit

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        selector: Any = selectors.DefaultSelector()
        select = selector.select

        def select_unseen(timeout: float | None = None) -> object:
            """Wait for I/O while this loop is not marked as the running one.

            Other greenlets run during the wait. asyncio keeps one running loop for all greenlets of
            a thread, so they would otherwise see this one.
            """
            asyncio._set_running_loop(None)  # noqa: SLF001 - exported for event loops
            try:
                return select(timeout)
            finally:
                asyncio._set_running_loop(self)  # noqa: SLF001

        selector.select = select_unseen
        super().__init__(selector)
        self._start_thread = _thread.start_new_thread  # a later patch must not change the kind

    def run_in_executor(
        self, executor: object, func: Callable[[*Arguments], T], *args: *Arguments
    ) -> asyncio.Future[T]:
        """Run the function in a new thread, and ignore `executor`.

        Python's executor would refuse work while the process exits, and would switch greenlets when
        it starts a thread.
        """
        del executor
        future: Future[T] = Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(func(*args))
                except Exception as error:  # noqa: BLE001 - it is raised where it is awaited
                    future.set_exception(error)

        self._start_thread(run, ())
        return asyncio.wrap_future(future, loop=self)


def storage_loop() -> asyncio.AbstractEventLoop:
    """The running loop of this process."""
    return _started(os.getpid())


@functools.cache
def _started(_pid: int) -> asyncio.AbstractEventLoop:
    made: Future[_Loop] = Future()
    creator = native.thread_id()

    def run() -> None:
        try:
            loop = _Loop()  # gevent binds its sockets to this thread
        except Exception as error:  # noqa: BLE001 - the creator raises it
            made.set_exception(error)
            return
        if native.thread_id() != creator:
            pause_at_exit(loop)
        made.set_result(loop)
        loop.run_forever()

    threading.Thread(target=run, name="storage-loop", daemon=True).start()
    return made.result()
