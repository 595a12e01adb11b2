"""Runs the SDK's blocking calls in a background event loop, whatever framework the app uses.

All blocking calls of a process share that loop. It runs in a thread of the operating system, and
ignores the app's event loop policy. `caller.py` has the code for the thread that waits.
"""

from __future__ import annotations

import contextlib
import os
import sys
from _queue import SimpleQueue  # gevent and eventlet patch the one in `queue`
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault._io import native
from quorumvault._io.caller import Caller
from quorumvault._io.event_loop import EventLoop
from quorumvault._io.exit import pause_at_exit
from quorumvault._platform import refused_by_host
from quorumvault.errors import VaultError

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Coroutine

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Background:
    loop: asyncio.AbstractEventLoop
    thread_id: int


# By process id. A forked child shares the sockets of its parent's loop, and must never close it.
_backgrounds: Final[dict[int, _Background]] = {}


def run(call: Coroutine[object, object, T], timeout_s: float) -> T:
    """Run a coroutine that ends within `timeout_s` in the loop, and wait for its result."""
    try:
        background = _background()
        caller = Caller(background.loop, background.thread_id, call)
    except BaseException as error:
        call.close()
        if isinstance(error, OSError | RuntimeError):
            raise VaultError(refused_by_host(error)) from error
        raise
    return caller.wait(timeout_s)


def run_close(close: Callable[[], Coroutine[object, object, None]]) -> None:
    """Run a coroutine that closes connections, in the background loop.

    The garbage collector may call this in any thread, or while Python exits.
    """
    background = None if sys.is_finalizing() else _backgrounds.get(os.getpid())
    if background is None:  # there are no connections, or the system is about to close them
        return
    if background.thread_id == native.thread_id():
        background.loop.call_soon_threadsafe(background.loop.create_task, close())
    else:
        with contextlib.suppress(VaultError):  # They are closed when their client is collected.
            run(close(), 0)


def _background() -> _Background:
    if sys.is_finalizing():
        raise RuntimeError("interpreter shutdown")
    if os.getpid() not in _backgrounds:
        started: SimpleQueue[Exception | None] = SimpleQueue()
        native.start_thread(partial(_run_loop, started))
        if error := started.get():
            raise error
    background = _backgrounds[os.getpid()]
    if background.thread_id == native.thread_id():
        raise VaultError(
            "an async token function cannot make a blocking call of the SDK; make it a plain"
            " function"
        )
    return background


def _run_loop(started: SimpleQueue[Exception | None]) -> None:
    """Create the background event loop, and run it in the current thread.

    It must be created here, because gevent and eventlet bind its sockets to the creating thread.
    """
    try:
        loop = EventLoop()
    except Exception as error:  # noqa: BLE001 - the caller raises it
        started.put(error)
        return
    chosen = _backgrounds.setdefault(os.getpid(), _Background(loop, native.thread_id()))
    if chosen.loop is loop:
        pause_at_exit(loop)
    started.put(None)
    while chosen.loop is loop:
        # asyncio raises these here, and also in the task, which takes them to its caller.
        with contextlib.suppress(SystemExit, KeyboardInterrupt):
            loop.run_forever()
    loop.close()  # another thread was faster
