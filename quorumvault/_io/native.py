"""Threads of the operating system, even if gevent or eventlet has replaced Python's with greenlets.

The app's code never runs in these threads, except an `async` token function. They share no lock
with the app's threads, because a patched lock does not work between threads of the system.
"""

from __future__ import annotations

import importlib.machinery
import importlib.util
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType


def _unpatched(name: str) -> ModuleType:
    """A private copy of a module that is built into Python."""
    spec = importlib.machinery.ModuleSpec(name, importlib.machinery.BuiltinImporter)  # type: ignore[arg-type]
    module = importlib.util.module_from_spec(spec)
    importlib.machinery.BuiltinImporter.exec_module(module)
    return module


if TYPE_CHECKING:
    import _thread
else:
    _thread = _unpatched("_thread")

new_lock: Final = _thread.allocate_lock
thread_id: Final = _thread.get_ident


class Signal:
    """An event that one thread sets once, and another waits for without running any greenlet."""

    def __init__(self) -> None:
        self._unsent = new_lock()
        self._unsent.acquire()

    def send(self) -> None:
        """End the wait."""
        self._unsent.release()

    def wait(self, timeout_s: float = -1) -> None:
        """Wait for `send`, by default without a time limit."""
        self._unsent.acquire(timeout=timeout_s)


def start_thread(work: Callable[[], object]) -> None:
    """Start a thread of the operating system, and wait until it runs.

    The wait is needed because a thread that begins during the shutdown can crash Python 3.11.
    """
    has_begun = Signal()

    def run() -> None:
        has_begun.send()
        work()

    _thread.start_new_thread(run, ())
    has_begun.wait()
