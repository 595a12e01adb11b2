"""Keeps the thread of an event loop still while Python shuts down.

After the `atexit` functions, Python up to 3.13 ends each other thread as soon as it wakes, by
unwinding its stack. Under gevent and eventlet, a loop waits in a greenlet. Unwinding that frees
objects which are still in use, without the interpreter's lock, and the process crashes. So the
loop spends that time in a callback, which runs on the thread's own stack.
"""

from __future__ import annotations

import atexit
import os
import sys
from typing import TYPE_CHECKING, Final

from quorumvault._io import native

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

PAUSE_S: Final = 2.0
"""The longest time for which the loop pauses.

If the shutdown has not begun by then, the loop goes on, because a program may run or clear the
`atexit` functions and stay alive. The exit waits equally long for a blocked loop to reach its
pause.
"""


def pause_at_exit(loop: asyncio.AbstractEventLoop) -> None:
    """Make the loop pause after all `atexit` functions have run. Call it in the loop's thread.

    Any `atexit` function may still need the loop, and none can ask to run last. But Python frees
    their arguments after all of them have run, even those of a function that was registered
    meanwhile. So the pause begins when such an argument is freed.
    """
    atexit.register(lambda _: None, _PauseWhenDropped(loop))


class _PauseWhenDropped:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop, self._pid, self._thread_id = loop, os.getpid(), native.thread_id()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing() or self._pid != os.getpid() or self._thread_id == native.thread_id():
            return  # No other thread runs this loop.
        if "greenlet" not in sys.modules:
            return
        paused = native.Signal()
        self._loop.call_soon_threadsafe(_pause, self._loop, paused)
        paused.wait(PAUSE_S)


def _pause(loop: asyncio.AbstractEventLoop, paused: native.Signal) -> None:
    paused.send()
    native.Signal().wait(PAUSE_S)  # `time.sleep` may be patched
    pause_at_exit(loop)
