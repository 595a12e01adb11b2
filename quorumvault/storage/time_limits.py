"""Time limits: for calls that have none of their own, and for uploads over a slow link."""

from __future__ import annotations

import contextlib
import socket
import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

CONNECT_S: Final = 20.0
UNSENT_BYTES: Final = 64 << 10


def limit_unsent(connection: socket.socket) -> None:
    """Limit how much unsent data the kernel buffers for this socket.

    Otherwise it would accept megabytes at once, and the upload would then look idle.
    """
    with contextlib.suppress(AttributeError, OSError):  # Windows lacks the option
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, UNSENT_BYTES)


def run_within(limit_s: float, call: Callable[[], T]) -> T:
    """Run a call in a thread. After `limit_s`, raise TimeoutError and leave the thread running."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(call())
        except BaseException as error:  # noqa: BLE001 - `result` below raises it
            future.set_exception(error)

    threading.Thread(target=run, daemon=True, name="storage").start()
    return future.result(limit_s)
