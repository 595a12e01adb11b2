"""The event loop of all blocking `Vault`s: one thread per process, started by the first call.

`in_thread` is the way out of an event loop, for work on a state that must not be abandoned.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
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


async def in_thread(work: Callable[[], T]) -> T:
    """Even a cancelled caller waits for the work, so that it ends before the next call begins."""
    working = asyncio.get_running_loop().run_in_executor(None, work)
    try:
        return await asyncio.shield(working)
    finally:
        while not working.done():
            with contextlib.suppress(asyncio.CancelledError):  # cancelled again
                await asyncio.wait([working])


def _start() -> asyncio.AbstractEventLoop:
    new = asyncio.new_event_loop()
    loop = _loops.setdefault(os.getpid(), new)
    if loop is new:
        threading.Thread(target=loop.run_forever, name="quorumvault", daemon=True).start()
    else:  # another thread was faster
        new.close()
    return loop
