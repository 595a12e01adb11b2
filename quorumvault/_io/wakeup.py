"""Lets the SDK's event loop wake a blocking caller, which is a thread or a greenlet."""

from __future__ import annotations

import _socket
import contextlib
import inspect
import select
import selectors
import socket
from _queue import Empty, SimpleQueue  # gevent and eventlet patch the one in `queue`
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable


def new_wakeup() -> _ByQueue | _BySocket:
    """Return an object with which the event loop wakes a blocked caller.

    The loop calls `send` and `send_last`, and the caller calls `wait` and `close`.
    """
    return _ByQueue() if inspect.isbuiltin(select.select) else _BySocket()


class _ByQueue:
    """Wakes a caller that is a thread through a queue, which needs no file descriptor."""

    def __init__(self) -> None:
        self._queue: SimpleQueue[bool] = SimpleQueue()

    def send(self) -> None:
        self._queue.put(item=True)

    send_last = send

    def wait(self, timeout_s: float) -> bool:
        try:
            return self._queue.get(timeout=timeout_s)
        except Empty:
            return False

    def close(self) -> None:
        pass


class _BySocket:
    """Wakes the caller through a pair of sockets, under gevent and eventlet.

    Their patched selector lets the other greenlets run while the caller waits.
    """

    def __init__(self) -> None:
        # Unpatched sockets belong to no thread. On Windows, only `socket` has this function.
        make: Callable[[], Any] = getattr(_socket, "socketpair", socket.socketpair)
        self._loops_end, self._callers_end = make()
        self._loops_end.setblocking(False)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._callers_end, selectors.EVENT_READ)

    def send(self) -> None:
        with contextlib.suppress(BlockingIOError):  # the caller has enough to wake up
            self._loops_end.send(b"\0")

    def send_last(self) -> None:
        with contextlib.suppress(OSError):
            self._loops_end.shutdown(socket.SHUT_WR)  # a forked child may have a copy
        self._loops_end.close()

    def wait(self, timeout_s: float) -> bool:
        if is_woken := bool(self._selector.select(timeout_s)):
            self._callers_end.recv(4096)
        return is_woken

    def close(self) -> None:
        self._selector.close()
        self._callers_end.close()
