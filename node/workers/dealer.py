"""Chooses the worker for each connection to the client port and the peer port; runs in worker 0.

Client connections are distributed round-robin. If all workers accepted connections themselves, each
connection would wake all of them, and the quickest would take a whole burst. SO_REUSEPORT would let
a second node bind the same port.
"""

from __future__ import annotations

import asyncio
import itertools
import socket
from typing import TYPE_CHECKING, Final

from cluster.transport.outgoing import CONNECT_TIMEOUT_S
from cluster.transport.server_name import MAX_HELLO_BYTES, hello_bytes, named_shard
from cluster.workers import worker_of

if TYPE_CHECKING:
    from node.workers.mesh import MeshEnds

HELLO_S: Final = CONNECT_TIMEOUT_S
"""Limit for a peer's ClientHello; after this time the peer itself has given up."""


class Dealer:
    """Passes connections on before TLS begins. Its methods return False if one stays here."""

    def __init__(self, ends: MeshEnds, total_shards: int) -> None:
        self._ends = ends
        self._total_shards = total_shards
        self._round_robin = itertools.cycle(range(ends.count))

    def deal(self, accepted: socket.socket) -> bool:
        """Give a client's connection to the next worker; return False if worker 0 keeps it."""
        while worker := next(self._round_robin):
            if self._ends.pass_on("client", worker, accepted):
                return True
        return False

    async def route(self, accepted: socket.socket) -> bool:
        """Give a peer's connection to the worker of the shard that it names.

        Raises:
            OSError: the connection is closed now; TimeoutError after HELLO_S.

        """
        worker = None
        try:
            async with asyncio.timeout(HELLO_S):
                shard = named_shard(await peek_hello(accepted), self._total_shards)
            worker = worker_of(shard, self._ends.count, self._total_shards)
            if worker and not self._ends.pass_on("peer", worker, accepted):
                raise ConnectionRefusedError(f"worker {worker} takes no connection")
            return worker != 0
        finally:
            if worker != 0:
                accepted.close()


async def peek_hello(accepted: socket.socket) -> bytes:
    """Return the first TLS record without consuming it, or less if the connection ends first."""
    return await _peek(accepted, hello_bytes(await _peek(accepted, hello_bytes(b""))))


async def _peek(accepted: socket.socket, wanted: int) -> bytes:
    """Wait for `wanted` bytes or the end of the connection; what has come stays unread."""
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, wanted)
    loop.add_reader(accepted.fileno(), readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(accepted.fileno())
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 1)
    return accepted.recv(MAX_HELLO_BYTES, socket.MSG_PEEK)
