"""Incoming links: the WebSocket end of the peer listener.

A connection is authorized by its certificate before the upgrade. A new link from a peer's worker
replaces that worker's previous link. If the peer's number of workers has changed, the new link
replaces all links that were opened with the old number. An invalid message closes the link, but the
frames of earlier messages stay valid (I9).
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from aiohttp import WSMsgType, web

from cluster.duties import until_next
from cluster.transport.abort import abort_transport
from cluster.transport.framing import LINK_PATH, LINK_VERSIONS, MAX_MESSAGE_BYTES, WireError, frames
from cluster.transport.tcp import counters, socket_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.transport.authorizer import PeerAuthorizer
    from cluster.types import NodeId
    from cluster.workers import WorkerSlot

SILENCE_S: Final = 10.0
"""The sender keeps sending heartbeats or pings, so a link that is silent for this long is dead."""
CHECK_S: Final = 1.0
BUSY_BYTES: Final = 1024
"""A link gets a pong if this many bytes arrive within CHECK_S. An idle link carries fewer bytes."""
CLOSE_TIMEOUT_S: Final = 0.2

UPGRADE_STEP: Final = (
    "upgrade all nodes to 0.10.0 first, or stop all five and start the new release on their data"
)
_log = logging.getLogger("quorumvault.links")


class IncomingLinks:
    """Accepts one link from each worker of a peer and delivers its frames."""

    def __init__(self, authorizer: PeerAuthorizer) -> None:
        self._authorizer = authorizer
        self._on_frame: Callable[[NodeId, WorkerSlot, int, bytes], None] | None = None
        self._open: dict[asyncio.Transport, tuple[NodeId, WorkerSlot]] = {}
        self._handlers: set[asyncio.Task[object]] = set()
        self.cuts = 0
        self.bytes: dict[NodeId, int] = {}
        """The bytes received from each peer since the start, including the frames' headers."""

    def start(self, on_frame: Callable[[NodeId, WorkerSlot, int, bytes], None]) -> None:
        """Begin to deliver frames. Until this call, peers are answered with status 503."""
        self._on_frame = on_frame

    async def stop(self) -> None:
        """Close every incoming link."""
        self._on_frame = None
        for transport in list(self._open):
            abort_transport(transport)
        if self._handlers:
            await asyncio.wait(self._handlers)

    def cut(self, peer: NodeId, new: WorkerSlot | None = None) -> None:
        """Close all links of this peer, or only those that a link from worker `new` replaces."""
        for transport, (node, worker) in list(self._open.items()):
            if node == peer and (new is None or new == worker or new.count != worker.count):
                del self._open[transport]
                abort_transport(transport)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes for the peer listener."""
        return [web.get(LINK_PATH, self._handle)]

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        peer = self._authorizer.admit(request)
        worker = self._authorizer.admit_worker(request)
        if self._on_frame is None:
            raise web.HTTPServiceUnavailable(text="starting or stopping\n")
        websocket = web.WebSocketResponse(
            protocols=LINK_VERSIONS,
            autoping=False,
            autoclose=False,
            compress=False,
            max_msg_size=MAX_MESSAGE_BYTES,
            timeout=CLOSE_TIMEOUT_S,
        )
        handshake = websocket.can_prepare(request)
        if not handshake.protocol:
            reason = f"node {peer} offers none of {', '.join(LINK_VERSIONS)}: {UPGRADE_STEP}"
            if handshake.ok:  # Otherwise a peer only asks why it was refused.
                _log.warning("peer listener: refused a link: %s", reason)
            raise web.HTTPBadRequest(text=f"{reason}\n")
        websocket.headers.update(self._authorizer.greeting)
        await websocket.prepare(request)
        transport = request.transport
        if transport is None:
            return websocket
        if not self._authorizer.is_peer(peer):  # The peer was replaced during the upgrade.
            abort_transport(transport)
            return websocket
        self.cut(peer, worker)
        self._open[transport] = peer, worker
        task = asyncio.current_task()
        if task is not None:
            self._handlers.add(task)
        monitor = _LivenessMonitor(websocket, transport)
        try:
            await self._deliver(peer, worker, websocket, transport, monitor)
        except WireError as error:
            self.cuts += 1
            _log.warning("link from node %d cut: %s", peer, error)
        finally:
            monitor.stop()
            self._open.pop(transport, None)
            abort_transport(transport)
            if task is not None:
                self._handlers.discard(task)
        return websocket

    async def _deliver(
        self,
        peer: NodeId,
        worker: WorkerSlot,
        websocket: web.WebSocketResponse,
        transport: asyncio.Transport,
        monitor: _LivenessMonitor,
    ) -> None:
        """Deliver frames until the link ends, is replaced, or breaks the protocol."""
        while True:
            message = await websocket.receive()
            monitor.messages += 1
            if transport not in self._open or self._on_frame is None:
                return
            if message.type is WSMsgType.BINARY:
                self.bytes[peer] = self.bytes.get(peer, 0) + len(message.data)
                for channel, payload in frames(message.data):
                    self._on_frame(peer, worker, channel, payload)
            elif message.type is WSMsgType.PING:
                try:
                    await websocket.pong(message.data)
                except OSError:
                    return
            elif message.type is WSMsgType.ERROR:
                raise WireError(f"not a message ({websocket.exception()})")
            elif message.type in (WSMsgType.CLOSE, WSMsgType.CLOSING, WSMsgType.CLOSED):
                return
            else:
                raise WireError(f"a {message.type.name} message")


class _LivenessMonitor:
    """Closes a silent link, and sends pongs on a busy link to confirm that its data arrives.

    The monitor checks the link once every CHECK_S, because a timeout around each message would take
    a fifth of a busy node's CPU. It counts the bytes that TCP has received, because a whole message
    can take minutes on a slow network. The sender cannot rely on TCP's acknowledgements instead,
    because the kernel also acknowledges data for a process that is paused.
    """

    __slots__ = ("_task", "messages")

    def __init__(self, websocket: web.WebSocketResponse, transport: asyncio.Transport) -> None:
        self.messages = 0
        """The number of messages received. It shows that the link is active even if the operating
        system has no byte counters for TCP."""
        self._task = asyncio.create_task(self._run(websocket, transport))
        self._task.add_done_callback(lambda _task: abort_transport(transport))

    def stop(self) -> None:
        self._task.cancel()

    async def _run(self, websocket: web.WebSocketResponse, transport: asyncio.Transport) -> None:
        connected = socket_of(transport)
        silent_s, (_, seen) = 0.0, counters(connected)
        with suppress(OSError):  # This includes the timeout for a peer that reads no pongs.
            while silent_s < SILENCE_S:
                await asyncio.sleep(until_next(CHECK_S))
                before, seen = seen, counters(connected)[1] + self.messages
                silent_s = silent_s + CHECK_S if seen == before else 0.0
                if seen - before >= BUSY_BYTES:
                    async with asyncio.timeout(SILENCE_S):
                        await websocket.pong()
