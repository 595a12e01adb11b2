"""Starts a node's threads before it is ready, so that no later work depends on getting one."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Final

CAUSE: Final = "the system refuses to start a thread"
NEXT_STEP: Final = (
    "raise the limit on processes and threads (TasksMax=, pids_limit or ulimit -u), or free some "
    "memory"
)
REFUSED: Final = f"{CAUSE}; {NEXT_STEP}"


def is_refusal(error: BaseException) -> bool:
    """Whether `error` says that the system refused to start a thread.

    Python has no exception class for that, so this compares the message.
    """
    return isinstance(error, RuntimeError) and str(error) == "can't start new thread"


def start_threads(name: str, count: int = 1) -> ThreadPoolExecutor:
    """Return a pool whose threads all run already. Raises RuntimeError if one is refused."""
    pool, all_started = ThreadPoolExecutor(count, name), threading.Event()
    try:
        for _ in range(count):
            pool.submit(all_started.wait)  # a pool starts a thread only while the others are busy
    finally:
        all_started.set()
    return pool
