"""An outgoing link to one worker of a peer.

A link only sends frames. The peer's answers arrive over the peer's own link. Frames wait in a
bounded buffer, and new frames are dropped while the buffer is full, because Raft repeats what
matters. If the peer refuses this node, the link sends a second request to fetch the reason for the
log. The answer also shows whether this node was replaced.

A link that has not heard from its peer for DEAD_AFTER_S connects again after a short random pause.
Usually the peer's answers to the heartbeats of the Raft host show that the link works. Other frames
from the peer do not show that, because they use another connection. A link sends pings only while
it gets no answers to heartbeats. On a busy link a ping waits behind other frames, so the peer also
sends pongs without being asked (`incoming.py`).
"""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
import socket
from collections import deque
from contextlib import ExitStack
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Final, NoReturn

import aiohttp

from cluster.duties import Duty
from cluster.limits import MAX_FRAME_BYTES
from cluster.transport import http_client, names
from cluster.transport.certificates import CertificateError
from cluster.transport.dial import Destination, DialError, failure_reason
from cluster.transport.framing import (
    CHANNELS,
    HEAD_BYTES,
    LINK_BUFFER_BYTES,
    LINK_PATH,
    LINK_VERSIONS,
    MAX_MESSAGE_BYTES,
    MESSAGE_BYTES,
    WireError,
    head,
)
from cluster.transport.server_name import server_name
from cluster.types import InvariantError, check
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping

    from cluster.transport.authorizer import PeerAuthorizer
    from cluster.types import NodeId, ShardId
    from cluster.workers import WorkerSlot

CONNECT_TIMEOUT_S: Final = 4.0
"""The time limit for TCP and TLS, which take two round trips. It is enough for any path whose pings
return within DEAD_AFTER_S. A longer limit would delay the link after a network outage."""
HANDSHAKE_S: Final = 10.0
"""The time limit for connecting and for the answer to the first request. It can be longer than
CONNECT_TIMEOUT_S, because a peer that has finished TLS is known to be running."""
PING_EVERY_S: Final = 0.5
PING_AFTER_S: Final = 1.0
"""Pings begin this long after the last answer to a heartbeat. Heartbeats are at most 0.8 s
apart."""
MAX_ROUND_TRIP_S: Final = 0.5
"""An answer to a heartbeat postpones the next ping only if it came within this time. A slower
answer says too little about the link's present state."""
DEAD_AFTER_S: Final = 2.5
"""A link is dead after this long without an answer or a pong."""
BACKOFF_MIN_MS: Final = 100
BACKOFF_MAX_MS: Final = 500
MAX_REASON_BYTES: Final = 512
"""A peer's reason for refusing this node is cut to this length for the log."""
BAD_REQUEST: Final = 400
FORBIDDEN: Final = 403
GONE: Final = 410
TCP_NOTSENT_LOWAT: Final = 25
"""This value is from linux/tcp.h, because the `socket` module of conda's Python lacks it."""
UNSENT_BYTES: Final = 128 * 1024
"""The value of TCP_NOTSENT_LOWAT, which limits the data that the kernel queues ahead of a ping."""

check(
    PING_AFTER_S + PING_EVERY_S + MAX_ROUND_TRIP_S < DEAD_AFTER_S,
    "link: one lost ping must not make a peer count as dead",
)

_log = logging.getLogger("quorumvault.links")


class LinkLostError(Exception):
    """The connection ended; the message is the reason."""


class OutgoingLink:
    """Stays connected to the worker of `peer` that has `shard`, until `stop` is called."""

    def __init__(
        self,
        *,
        peer: NodeId,
        shard: ShardId,
        address: str,
        context: ssl.SSLContext,
        authorizer: PeerAuthorizer,
        on_worker: Callable[[OutgoingLink, WorkerSlot], None],
        on_change: Callable[[], None],
        on_replaced: Callable[[NodeId, str], None],
        logged_reasons: deque[str],
        certificate_problem: Callable[[], str] = str,
    ) -> None:
        """Prepare the link, which connects when the supervisor starts `duty`.

        After each handshake, the link calls `on_worker` with the worker that has answered. That
        callback may raise LinkLostError to refuse the worker. Otherwise the link comes up and calls
        `on_change`, which it calls again when it goes down. It calls `on_replaced(peer, reason)` if
        the peer reports that this node was replaced.

        All links to one peer share `logged_reasons`, so that each failure is logged only once.
        """
        self._certificate_problem = certificate_problem
        self._logged_reasons = logged_reasons
        self._peer = peer
        self.shard = shard
        self._peer_greeting: Mapping[str, str] = {}
        self._responses = ExitStack()
        self._destination: Destination | None = None
        """The address that has answered the current attempt."""
        self._address = address
        self.context = context
        self._authorizer = authorizer
        self._on_worker = on_worker
        self._on_change = on_change
        self._on_replaced = on_replaced
        self._queue: deque[tuple[int, bytes]] = deque()
        self._queued_bytes = 0
        self._wake_sender = asyncio.Event()
        self._connected = False
        self._ping_due = False
        self._last_heard_at = 0.0
        self._liveness_timer: asyncio.TimerHandle | None = None
        self._connection: asyncio.Task[str] | None = None
        self._cut_reason = ""
        self.duty = Duty("peer-links", self._connect_once, limit_s=math.inf, subject=f"node {peer}")
        """One iteration of this duty lasts as long as one connection, so it has no time limit. A
        link that hangs is reported as down."""
        self.last_reason = ""
        """Why the link is down. The text is empty while the link is up, and during its first
        attempt."""
        self.drops = 0
        self.failures = 0
        """The number of lost connections and failed attempts."""
        self.connects = 0
        self.frames = 0
        self.bytes = 0

    @property
    def connected(self) -> bool:
        """Whether frames can be sent."""
        return self._connected

    @property
    def _url(self) -> str:
        return f"https://{self._address}{LINK_PATH}"

    @property
    def backlog(self) -> int:
        """The number of bytes that are waiting to be sent."""
        return self._queued_bytes

    async def stop(self) -> None:
        """Close the link."""
        await self.duty.stop()

    def add_counts(self, retired: OutgoingLink) -> None:
        """Take over the counters of a retired link, so that the peer's metrics never fall."""
        self.drops += retired.drops
        self.failures += retired.failures
        self.connects += retired.connects
        self.frames += retired.frames
        self.bytes += retired.bytes

    def redirect(self, address: str) -> None:
        """Use this address for later connections. An open connection is not affected."""
        self._address = address

    def retire(self) -> None:
        """Take the link down at once, because its worker is gone. Call `stop` afterwards."""
        self.duty.cancel()
        self._mark_down()

    def send(self, channel: int, payload: bytes) -> bool:
        """Queue one frame. Drop it and return False if the link is down or its buffer is full."""
        if channel not in CHANNELS:
            raise InvariantError(f"links: channel {channel} does not exist")
        if len(payload) > MAX_FRAME_BYTES:
            raise InvariantError(f"links: a frame of {len(payload)} bytes to send")
        size = len(payload) + HEAD_BYTES
        if not self._connected:
            return False
        if self._queued_bytes + size > LINK_BUFFER_BYTES:
            self.drops += 1
            return False
        self._queue.append((channel, payload))
        self._queued_bytes += size
        self._wake_sender.set()
        return True

    def record_heartbeat_answer(self, round_trip_s: float) -> None:
        """Postpone the next ping, because the peer has answered a heartbeat sent over this link."""
        if self._connected and round_trip_s <= MAX_ROUND_TRIP_S:
            self._last_heard_at = asyncio.get_running_loop().time()
            self._schedule_liveness_check(self._last_heard_at + PING_AFTER_S)

    def cut(self, reason: str) -> None:
        """Close this connection; the link connects again after the usual pause."""
        if self._connected:
            self.reconnect(reason)

    def reconnect(self, reason: str) -> None:
        """Close the connection, or end a handshake that may have begun with an older `context`."""
        if self._connection is not None:
            self._cut_reason = reason
            self._connection.cancel()

    async def read_clock(self) -> float | None:
        """Return the peer's Unix time in whole seconds, or None if there is no valid answer.

        The time comes from the Date header of a 404 response, which every release sends.
        """
        url = f"https://{self._address}"
        expected = self._authorizer.expect_server(self._peer, url)
        try:
            async with (
                names.timeout_after_lookup(url, HANDSHAKE_S),
                http_client.get(
                    self.context, url, check=expected, stall_s=CONNECT_TIMEOUT_S
                ) as response,
            ):
                return parsedate_to_datetime(response.headers.get("Date", "")).timestamp()
        except (aiohttp.ClientError, OSError, ValueError, OverflowError):
            return None

    async def _connect_once(self) -> float:
        """Use one connection until it ends, and return the pause before the next one."""
        self._connection = asyncio.create_task(self._run_connection())
        try:
            reason = await self._connection
        except asyncio.CancelledError:
            if self.duty.is_cancelled:
                raise
            reason, self._cut_reason = self._cut_reason, ""
        except Exception as error:  # noqa: BLE001 - whatever a peer sends ends only this connection
            reason = f"ended with {type(error).__name__}: {error}"
        finally:
            # Close the responses without awaiting, because a cancellation could interrupt a cleanup
            # such as `websocket.close()`.
            self._responses.close()
            if self._destination is not None and not self._connected:
                self._destination.mark_failed()
            self._destination = None
            self._mark_down()
        self._record_failure(reason)
        return (BACKOFF_MIN_MS + secrets.randbelow(BACKOFF_MAX_MS - BACKOFF_MIN_MS + 1)) / 1000

    def _record_failure(self, reason: str) -> None:
        self.failures += 1
        # If this node's own certificate is invalid, peers close the connection without a reason.
        # Report the certificate as the cause, but do not log it here: the node logs it once for all
        # links.
        problem = self._certificate_problem()
        self.last_reason = problem or reason
        if not problem and reason not in self._logged_reasons:
            self._logged_reasons.append(reason)
            _log.warning("link to node %d: %s", self._peer, reason)

    def _mark_down(self) -> None:
        self._queue.clear()
        self._queued_bytes = 0
        self._wake_sender.clear()
        self._ping_due = False
        if self._liveness_timer is not None:
            self._liveness_timer.cancel()
        if self._connected:
            self._connected = False
            self._on_change()

    async def _run_connection(self) -> str:
        """Connect, send frames until the connection ends, and return why it has ended."""
        # Send the request even to a replaced node, because this node's certificate may tell it of a
        # restore. `_mark_up` refuses the link afterwards.
        async with http_client.new_session(
            check=self._authorizer.expect_server(self._peer, self._url, allow_replaced=True),
            middlewares=(self._keep_response,),
            timeout=aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT_S),
        ) as session:
            try:
                async with names.timeout_after_lookup(self._url, HANDSHAKE_S):
                    websocket = await session.ws_connect(
                        self._url,
                        ssl=self.context,
                        server_hostname=server_name(self.shard),
                        protocols=LINK_VERSIONS,
                        headers=self._authorizer.greeting,
                        autoping=False,
                        autoclose=False,
                        compress=0,
                        max_msg_size=MAX_MESSAGE_BYTES,
                    )
            except aiohttp.WSServerHandshakeError as error:
                if error.status in (BAD_REQUEST, FORBIDDEN, GONE):
                    return await self._fetch_refusal_reason()
                return self._describe_failure(error)
            except (aiohttp.ClientError, OSError) as error:
                return self._describe_failure(error)
            try:
                self._mark_up(websocket)
                await self._send_and_receive(websocket)
            except LinkLostError as lost:
                return str(lost)

    def _describe_failure(self, error: Exception) -> str:
        """Return the cause and the address of a failed attempt."""
        if isinstance(error, DialError) and not names.is_address(names.host_of(self._url)):
            return f"cannot connect: {error}"
        if isinstance(error, TimeoutError):
            return f"no answer within {HANDSHAKE_S:g} s (at {self._address})"
        return f"cannot connect: {failure_reason(error)} (at {self._address})"

    async def _keep_response(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Keep the response to the upgrade request, which aiohttp's WebSocket does not expose."""
        response = await handler(request)
        self._responses.callback(response.close)
        self._peer_greeting = response.headers
        self._destination = http_client.stream_of(response).destination
        return response

    async def _fetch_refusal_reason(self) -> str:
        """Return why the peer refuses this node."""
        try:
            async with (
                names.timeout_after_lookup(self._url, HANDSHAKE_S),
                http_client.get(
                    self.context,
                    self._url,
                    check=self._authorizer.expect_server(self._peer, self._url),
                    headers=self._authorizer.greeting,
                    shard=self.shard,
                    addresses=[self._destination.address] if self._destination else [],
                ) as response,
            ):
                text = (await response.content.read(MAX_REASON_BYTES)).decode("ascii", "replace")
        except (aiohttp.ClientError, OSError) as error:
            return self._describe_failure(error)
        line = printable(" ".join(text.split()), "")
        if response.status == GONE:
            self._on_replaced(self._peer, line)
        return f"refused by it: {line}"

    async def _send_and_receive(self, websocket: aiohttp.ClientWebSocketResponse) -> NoReturn:
        reason = ""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._receive(websocket))
                group.create_task(self._send(websocket))
        except* LinkLostError as lost:
            reason = str(lost.exceptions[0])
        raise LinkLostError(reason)

    def _verify(self, certificate: bytes | None) -> None:
        try:
            self._authorizer.check_server(certificate, self._peer, self._url)
        except CertificateError as error:
            raise LinkLostError(str(error)) from error

    def _mark_up(self, websocket: aiohttp.ClientWebSocketResponse) -> None:
        if self.duty.is_cancelled:
            raise LinkLostError("this link is closing")
        tls = websocket.get_extra_info("ssl_object")
        self._verify(None if tls is None else tls.getpeercert(binary_form=True))
        if websocket.protocol not in LINK_VERSIONS:
            raise LinkLostError(f"the peer speaks none of {', '.join(LINK_VERSIONS)}")
        try:
            self._on_worker(self, self._authorizer.counterpart(self._peer_greeting))
        except WireError as error:
            raise LinkLostError(str(error)) from error
        connection = websocket.get_extra_info("socket")
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES)
        self._last_heard_at = asyncio.get_running_loop().time()
        self._schedule_liveness_check(self._last_heard_at + PING_EVERY_S)
        self.connects += 1
        self._connected = True
        if self.last_reason:
            _log.info("link to node %d: connected again", self._peer)
            self.last_reason = ""
            self._logged_reasons.clear()
        self._on_change()

    async def _receive(self, websocket: aiohttp.ClientWebSocketResponse) -> None:
        """Receive pongs; the peer sends nothing else on this link."""
        loop = asyncio.get_running_loop()
        while True:
            message = await websocket.receive()
            if message.type is not aiohttp.WSMsgType.PONG:
                raise LinkLostError(
                    f"the peer closed it (code {websocket.close_code})"
                    if message.type in _CLOSING_TYPES
                    else f"the peer answered with {message.type.name}",
                )
            self._last_heard_at = loop.time()

    async def _send(self, websocket: aiohttp.ClientWebSocketResponse) -> None:
        """Send pings and queued frames; no other task writes."""
        try:
            while True:
                await self._wake_sender.wait()
                self._wake_sender.clear()
                if self._ping_due:
                    self._ping_due = False
                    await websocket.ping()
                while self._queue and not self._ping_due:
                    message = self._next_message()
                    await websocket.send_bytes(message)
                    self._queued_bytes -= len(message)
                    self.bytes += len(message)
                if self._queue:
                    self._wake_sender.set()
        except (aiohttp.ClientError, OSError) as error:
            raise LinkLostError(f"lost ({error or type(error).__name__})") from error

    def _next_message(self) -> bytes:
        parts: list[bytes] = []
        size = 0
        while self._queue and size < MESSAGE_BYTES:
            channel, payload = self._queue.popleft()
            parts += (head(channel, payload), payload)
            size += len(payload) + HEAD_BYTES
            self.frames += 1
        return b"".join(parts)

    def _schedule_liveness_check(self, due: float) -> None:
        """Move the liveness check to `due`. On a healthy link, it keeps moving and never runs."""
        if self._liveness_timer is not None:
            self._liveness_timer.cancel()
        self._liveness_timer = asyncio.get_running_loop().call_at(due, self._check_liveness, due)

    def _check_liveness(self, due: float) -> None:
        """Request a ping, or end the connection if the peer has been silent for DEAD_AFTER_S."""
        now = asyncio.get_running_loop().time()
        if now - due > PING_EVERY_S:
            # This process was paused, so it has not read yet what the peer sent meanwhile.
            self._last_heard_at = max(self._last_heard_at, now - DEAD_AFTER_S + PING_EVERY_S)
        elif now - self._last_heard_at > DEAD_AFTER_S:
            self.cut(f"no sign of life for {DEAD_AFTER_S:g} s")
            return
        self._ping_due = True
        self._wake_sender.set()
        self._schedule_liveness_check(min(now + PING_EVERY_S, self._last_heard_at + DEAD_AFTER_S))


_CLOSING_TYPES: Final = (
    aiohttp.WSMsgType.CLOSE,
    aiohttp.WSMsgType.CLOSING,
    aiohttp.WSMsgType.CLOSED,
    aiohttp.WSMsgType.ERROR,
)
