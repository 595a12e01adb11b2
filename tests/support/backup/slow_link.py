"""A slow link to a server on loopback: a TCP proxy that can stall and break.

All connections share the speed of each direction, as they do on a phone. Unlike the proxies of
`chaos.local.wan` it buffers only a few KiB, so the sender notices how slow the link is.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.support.tcp_proxy import TcpProxy

PIECE_BYTES = 4096


@dataclass
class Direction:
    """One direction of a link.

    Attributes:
        bytes_per_s: its speed; 0 for no limit.
        sent: the bytes that it has carried.
        faults: maps a byte count to a function, which is called once when `sent` reaches it.

    """

    bytes_per_s: float = 0
    sent: int = 0
    faults: dict[int, Callable[[], None]] = field(default_factory=dict)
    free_at: float = 0.0
    lock: threading.Lock = field(default_factory=threading.Lock)

    def after(self, count: int, fault: Callable[[], None]) -> None:
        """Cause a fault after so many more bytes."""
        with self.lock:
            self.faults[self.sent + count] = fault

    def carry(self, count: int) -> None:
        """Wait until the link has carried these bytes."""
        with self.lock:
            self.sent += count
            for due in [due for due in self.faults if due <= self.sent]:
                self.faults.pop(due)()
            self.free_at = max(self.free_at, time.monotonic() - 0.02)
            if self.bytes_per_s:
                self.free_at += count / self.bytes_per_s
            wait_s = self.free_at - time.monotonic()
        time.sleep(max(wait_s, 0))


class Link(TcpProxy):
    def __init__(self, server_port: int) -> None:
        super().__init__(server_port)
        self.up, self.down = Direction(), Direction()
        self._silent: set[socket.socket] = set()
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        self.listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)

    def stall(self, seconds: float = 0.2) -> None:
        """Hold all bytes for a while."""
        self.up.free_at = self.down.free_at = time.monotonic() + seconds

    def fall_silent(self) -> None:
        """Drop all traffic of the open connections, like a router that has forgotten them."""
        self._silent |= self.sockets.copy()

    def cut(self) -> None:
        super().cut()
        self._silent.clear()

    def pieces(self, source, direction):
        way = getattr(self, direction)
        while data := source.recv(PIECE_BYTES if way.bytes_per_s else 16 * PIECE_BYTES):
            way.carry(len(data))
            while source in self._silent and not self.closed.is_set():
                time.sleep(0.05)
            yield data
