"""The event loop of all blocking `Vault`s: one thread per process, started by the first call.

`start_thread` is the way out of an event loop, for the application's code and for the disk.
"""

from __future__ import annotations

import asyncio
import os
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

T = TypeVar("T")

# By process id. A forked child shares the sockets of its parent's loop, and must never close it.
_loops: Final[dict[int, asyncio.AbstractEventLoop]] = {}


def run(call: Coroutine[object, object, T]) -> T:
    """Run a coroutine in the loop, and wait for its result."""
    future = asyncio.run_coroutine_threadsafe(call, _loops.get(os.getpid()) or _start())
    try:
        return future.result()
    except BaseException:
        future.cancel()  # on Ctrl-C; the next call resumes this one
        raise


def start_thread(work: Callable[[], T], name: str) -> Future[T]:
    """Run work that may hang. It has its own thread, so it delays no other work and no exit."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()  # a caller that stops waiting cannot cancel the work

    def run_work() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - it is raised where the future is awaited
            future.set_exception(error)

    threading.Thread(target=run_work, name=name, daemon=True).start()
    return future


def _start() -> asyncio.AbstractEventLoop:
    new = asyncio.new_event_loop()
    loop = _loops.setdefault(os.getpid(), new)
    if loop is new:
        threading.Thread(target=loop.run_forever, name="quorumvault", daemon=True).start()
    else:  # another thread was faster
        new.close()
    return loop
