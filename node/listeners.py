"""The four listeners of a node, each with a limit on its connections.

Every connection costs a file descriptor and some 70 KiB, and peer links, the HSM module and
snapshots need descriptors too. When a listener is full, the connection that has been idle longest
is closed for a new one, as nginx does: refusing the new one would let idle clients lock out all
others. A connection whose request has arrived completely is never closed for another; if all are
like that, the new one is refused. asyncio limits the time of the TLS handshake and aiohttp that of
later requests. This module limits the rest: the first request, and an answer that the client does
not read. Peers and operators fetch large files, so their limit runs only while no byte moves.

Clients find the nearest node by opening TCP connections to all nodes, and close the slower ones
without sending a byte. Such a connection is dropped before it gets a place, TLS state or a worker.

With several workers, worker 0 accepts all connections and passes those of the others on.
"""

from __future__ import annotations

import asyncio
import errno
import select
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar, get_args

from aiohttp import web

from cluster.transport.abort import abort_transport
from cluster.transport.server_name import MAX_HELLO_BYTES, hello_bytes
from cluster.transport.tcp import counters
from node.hardening import CONNECTION_LIMITS, client_limit
from node.monitoring.worker_report import CloseReason, ListenerReport
from node.workers.dealer import Dealer, peek_hello
from quorumvault_engines.api import LARGEST_TOKEN_BYTES

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from contextlib import AsyncExitStack
    from ssl import SSLContext

    from node.admission.handshakes import HandshakePacer
    from node.hardening import ListenerName
    from node.workers.mesh import MeshEnds

CLOSE_REASONS: Final[tuple[CloseReason, ...]] = get_args(CloseReason)
ARRIVAL_S: Final = 10.0
"""Limit for the handshake, and again for the head of the first request; OpenBao has the same. With
asyncio's 60 s an attacker could fill a listener with few new connections."""
KEEPALIVE_S: Final = 75.0
"""Limit from an answer to the head of the next request; then aiohttp closes the connection."""
UNREAD_S: Final = KEEPALIVE_S + ARRIVAL_S
"""Limit for a client that does not read its answer; aiohttp has none."""
SHUTDOWN_S: Final = 86_400.0
"""asyncio's time limit for shutting down TLS, after which it drops the unsent end of an answer. It
is set so high that UNREAD_S always applies first."""
FULL_S: Final = 60.0
"""How long a listener is reported as full after it closed or refused a connection."""
ACCEPTS: Final = 64
"""Connections accepted at once; then the event loop handles other work first."""
PAUSE_S: Final = 0.2
"""How long accepting stops when the process has no free file descriptor."""
SHORT_PAUSE_S: Final = 0.01
"""How long accepting stops when the listener has just closed a connection to free a descriptor."""
SILENT_S: Final = 1
"""How long the kernel keeps a client's connection from the node while no byte has arrived."""
CLOSE_S: Final = 1.0
"""How long a connection may stay open after its last request when the node stops."""
CLIENT_HEADERS: Final = {"max_field_size": LARGEST_TOKEN_BYTES + 256, "max_headers": 128}
"""The client listener's limits for HTTP headers. One header has room for the largest token, so all
headers of a request can take about 2 MiB."""
_OUT_OF_FILES: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_Request = TypeVar("_Request", bound=web.BaseRequest)
Handler: TypeAlias = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def accept_with_first_byte(bound: socket.socket) -> None:
    """Have Linux hold back each new connection until it sends data, for up to SILENT_S.

    Silent connections then do not wake the node. On other systems this does nothing.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # some sandboxes lack the option, which only saves time
            bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, SILENT_S)


def _unread(connected: socket.socket) -> bytes | None:
    """Look at the unread bytes: None if there are none yet, empty if the other side has closed."""
    try:
        return connected.recv(MAX_HELLO_BYTES, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except BlockingIOError:
        return None
    except OSError:
        return b""


def _has_hung_up(connected: socket.socket) -> bool:
    """Whether the other side has closed the connection, even if it sent something before."""
    poll = select.poll()
    poll.register(connected, getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(0))


class Listener:
    """One listener; used on the event loop."""

    def __init__(
        self,
        name: ListenerName,
        bound: socket.socket,
        context: SSLContext | None,
        make: Callable[[], asyncio.Protocol] | None,
        limit: int,
        *,
        dealer: Dealer | None = None,
        pacer: HandshakePacer | None = None,
    ) -> None:
        """Start accepting.

        Args:
            name: for metrics and events.
            bound: the listening socket; `stop` closes it.
            context: the TLS settings; None for a listener without TLS.
            make: an aiohttp server after its setup; creates the protocol of each connection.
            limit: how many connections may be open; it may be changed at any time.
            dealer: passes connections of clients and peers to other workers.
            pacer: makes connections wait before TLS while the worker is short of CPU time.

        """
        if make is None:
            raise TypeError("the server is not set up")
        self.limit = limit
        self._name: ListenerName = name
        self.serves_files = name in {"peer", "admin"}
        self._socket = bound
        self._make = make
        self._deal = dealer.deal if dealer and name == "client" else None
        self._route = dealer.route if dealer and name == "peer" else None
        self.context = context
        self._loop = asyncio.get_running_loop()
        self._open: dict[_Connection, None] = {}
        """The open connections; the one for which the node has waited longest comes first."""
        self._closed: dict[CloseReason, int] = dict.fromkeys(CLOSE_REASONS, 0)
        self._full_at = -FULL_S
        self._openings: set[asyncio.Task[None]] = set()
        self._pause: asyncio.TimerHandle | None = None
        self._pacer = pacer
        if pacer is not None:
            pacer.begin = self._open_unless_left
        bound.setblocking(False)
        self._resume()

    def stop(self) -> None:
        """Stop accepting and end unfinished handshakes; aiohttp closes the other connections."""
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._socket)
        self._socket.close()
        while self._pacer is not None and self._pacer.waiting:
            self._pacer.close_oldest()
        for connection in list(self._open):
            if not connection.is_made:
                connection.end()

    def close_untrusted(self, trusts: Callable[[bytes], bool]) -> None:
        """End unfinished handshakes, and connections whose certificate (DER) is not trusted."""
        for connection in list(self._open):
            certificate = connection.certificate
            if certificate is None or not trusts(certificate):
                connection.end()

    def report(self) -> ListenerReport:
        """Return the listener's connection counts and limit, and whether it was full lately."""
        is_full = time.monotonic() - self._full_at < FULL_S
        return ListenerReport(self._name, self._taken, self.limit, dict(self._closed), is_full)

    @property
    def _taken(self) -> int:
        return len(self._open) + (0 if self._pacer is None else self._pacer.waiting)

    def _resume(self) -> None:
        self._pause = None
        self._loop.add_reader(self._socket, self._accept)

    def _accept(self) -> None:
        for index in range(ACCEPTS):
            try:
                accepted, _ = self._socket.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno not in _OUT_OF_FILES:
                    continue  # the client is gone already; accept(2) says to try again
                # Linux allocates the descriptor before it looks for a connection, so after a
                # successful accept this error may not concern any client.
                if index == 0:
                    pause_s = SHORT_PAUSE_S if self._make_room() else PAUSE_S
                    self._loop.remove_reader(self._socket)
                    self._pause = self._loop.call_later(pause_s, self._resume)
                return
            if (first := _unread(accepted)) == b"":
                accepted.close()
            elif self._deal is None or not self._deal(accepted):
                self._take(accepted, is_silent=first is None or len(first) < hello_bytes(first))

    def _take(self, accepted: socket.socket, *, is_silent: bool) -> None:
        while self._taken >= self.limit and self._make_room():
            pass
        if self._taken >= self.limit:
            accepted.close()
            self._count("refused")
        elif self._pacer is None or is_silent:
            self._open_connection(accepted, self._pacer)
        else:
            self._pacer.arrive(accepted)

    def _open_unless_left(self, accepted: socket.socket, held_s: float) -> bool:
        if _has_hung_up(accepted):
            accepted.close()
            return False
        self._open_connection(accepted, held_s=held_s)
        return True

    def _open_connection(
        self, accepted: socket.socket, pacer: HandshakePacer | None = None, held_s: float = 0.0
    ) -> None:
        """Begin the handshake, or else pass the connection to `pacer` when its client speaks."""
        accepted.setblocking(False)
        connection = _Connection(self, accepted, self._make(), held_s)
        self._open[connection] = None
        task = self._loop.create_task(
            self._begin(connection, accepted)
            if pacer is None
            else self._await_client(connection, accepted, pacer)
        )
        self._openings.add(task)
        task.add_done_callback(self._openings.discard)

    async def _await_client(
        self, connection: _Connection, accepted: socket.socket, pacer: HandshakePacer
    ) -> None:
        """Pass a connection to `pacer` once its first TLS record has arrived, or else close it.

        Until then, the connection uses no credit and does not begin TLS.
        """
        has_spoken = False
        try:
            async with asyncio.timeout(ARRIVAL_S):
                has_spoken = bool(await peek_hello(accepted)) and not _has_hung_up(accepted)
        except TimeoutError:
            self._count("handshake")
        except OSError:  # the client is gone
            pass
        finally:
            self.forget(connection)
            if has_spoken:
                pacer.arrive(accepted)
            else:
                accepted.close()

    async def _begin(self, connection: _Connection, accepted: socket.socket) -> None:
        limit_s = None if self.context is None else ARRIVAL_S
        try:
            if self._route is not None and await self._route(accepted):
                return
            await self._loop.connect_accepted_socket(
                lambda: connection,
                accepted,
                ssl=self.context,
                ssl_handshake_timeout=limit_s,
                ssl_shutdown_timeout=SHUTDOWN_S if limit_s and self.serves_files else limit_s,
            )
        except (ConnectionAbortedError, TimeoutError):
            self._count("handshake")
        except OSError:  # the TLS handshake failed, or the client is gone
            pass
        finally:
            if not connection.is_made:
                self.forget(connection)

    def _make_room(self) -> bool:
        """Close the connection that the node has waited for longest; False: there is none."""
        if self._pacer is not None and self._pacer.waiting > len(self._open):
            self._pacer.close_oldest()  # a crowd before TLS must not displace running calls
            self._count("room")
            return True
        longest = next((each for each in self._open if each.is_awaited), None)
        if longest is None:
            return False
        self.close(longest, "room")
        return True

    def close(self, connection: _Connection, why: CloseReason) -> None:
        """Close a connection."""
        self._count(why)
        self.forget(connection)
        connection.end()

    def _count(self, why: CloseReason) -> None:
        self._closed[why] += 1
        if why in ("room", "refused"):
            self._full_at = time.monotonic()

    def forget(self, connection: _Connection) -> None:
        """Stop tracking a connection that has been closed."""
        self._open.pop(connection, None)

    def mark_idle(self, connection: _Connection) -> None:
        """Record that the node has just begun to wait for the client of this connection.

        That makes it the last connection to be closed when a new one needs room.
        """
        if connection in self._open:
            del self._open[connection]
            self._open[connection] = None


class _Connection(asyncio.Protocol):
    """One accepted connection; passes everything to aiohttp's protocol."""

    def __init__(
        self, listener: Listener, accepted: socket.socket, inner: asyncio.Protocol, held_s: float
    ) -> None:
        self._listener = listener
        self._socket = accepted
        self._inner = inner
        self._transport: asyncio.Transport | None = None
        self.certificate: bytes | None = None
        """The client's certificate (DER), once the handshake is complete. It is kept here, because
        a TLS transport that is closing may raise AttributeError when it is asked."""
        self._request: web.BaseRequest | None = None
        self._deadline = 0.0
        self._acknowledged: int | None = None
        """How many bytes the other end had acknowledged at the last check. It is None unless
        progress extends the deadline of this connection."""
        self._timer: asyncio.TimerHandle | None = None
        self.sent_after_ns = time.monotonic_ns()
        self.waiting_since: float | None = time.monotonic() - held_s
        """When the client began to connect. It becomes None with the first answer."""

    @property
    def is_made(self) -> bool:
        """Whether the connection is established, including its TLS handshake if it has one."""
        return self._transport is not None

    @property
    def is_awaited(self) -> bool:
        """Whether the node waits for the client to finish a handshake or a request, or to read."""
        return self._request is None or not self._request.content.is_eof()

    def has_ended(self) -> bool:
        """Whether the client has closed the connection, even if asyncio has not read that yet."""
        return _unread(self._socket) == b""

    def end(self) -> None:
        """Close it at once."""
        if self._transport is not None:
            abort_transport(self._transport)
        # Only asyncio has a transport during the handshake, and perhaps during the shutdown of TLS.
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def begin(self, request: web.BaseRequest) -> None:
        """Record that the headers of a request have arrived."""
        self._request = request

    def answered(self) -> None:
        """Record that the answer is ready to be written, and start the client's time to read it."""
        self._request = self.waiting_since = None
        self.sent_after_ns = time.monotonic_ns()
        self._deadline = time.monotonic() + UNREAD_S
        if self._listener.serves_files:
            self._acknowledged, _ = counters(self._socket)
        self._listener.mark_idle(self)

    def _check_deadline(self) -> None:
        if self._acknowledged is not None:
            before, (self._acknowledged, _) = self._acknowledged, counters(self._socket)
            if self._acknowledged > before:
                self._deadline = time.monotonic() + UNREAD_S
        left_s = self._deadline - time.monotonic() if self._request is None else ARRIVAL_S
        if left_s <= 0:
            self._listener.close(self, "request")
        else:
            self._timer = asyncio.get_running_loop().call_later(left_s, self._check_deadline)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # of a stream, as asyncio says
        if (tls := transport.get_extra_info("ssl_object")) is not None:
            self.certificate = tls.getpeercert(binary_form=True)
        self._deadline = time.monotonic() + ARRIVAL_S
        self._check_deadline()
        self._listener.mark_idle(self)
        self._inner.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._listener.forget(self)
        self._inner.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._inner.data_received(data)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()


def _connection_of(request: web.BaseRequest) -> _Connection | None:
    """Return the connection on which a request arrived, or None if it is closed already."""
    transport = request.transport
    connection = None if transport is None else transport.get_protocol()
    return connection if isinstance(connection, _Connection) else None


def sent_after_ns(request: web.BaseRequest) -> int:
    """Return a time of the monotonic clock before which the client cannot have sent the request.

    The time of arrival is of no use, because the request may have waited in the network, or in the
    socket of a paused node. But a client sends a request only after the node has answered the TLS
    handshake or the previous request. So the result is when the connection was accepted, or last
    had an answer ready. The end of the handshake cannot be used, because the request travels with
    the handshake's last message.
    """
    connection = _connection_of(request)
    return 0 if connection is None else connection.sent_after_ns


def waiting_since(request: web.BaseRequest) -> float:
    """The moment of the monotonic clock since which the client has waited for this answer.

    A client may have written a connection's first request before the handshake, for which a busy
    node lets it wait.
    """
    connection = _connection_of(request)
    return (connection and connection.waiting_since) or time.monotonic()


def client_has_left(request: web.BaseRequest) -> bool:
    """Whether nobody can read the answer. It costs a system call."""
    connection = _connection_of(request)
    return connection is None or connection.has_ended()


async def track_request(
    request: _Request, handler: Callable[[_Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Answer a request with `handler`; meanwhile its connection is not closed for a new one."""
    connection = _connection_of(request)
    if connection is None:
        return await handler(request)
    connection.begin(request)
    try:
        return await handler(request)
    finally:
        connection.answered()


class Listeners:
    """The listeners of one node."""

    def __init__(
        self,
        sockets: Mapping[str, socket.socket],
        clients: int,
        ends: MeshEnds | None = None,
        total_shards: int = 1,
    ) -> None:
        """Use these bound sockets; `clients` is the wanted limit of the client listener.

        One of several workers also has `ends`, and needs bound sockets only if it is worker 0.
        """
        self.client_limit = client_limit(clients)
        self._sockets = {**sockets, **ends.inboxes} if ends else sockets
        self._dealer = Dealer(ends, total_shards) if ends and ends.outlets else None
        self._open: dict[ListenerName, Listener] = {}

    def set_client_limit(self, clients: int) -> None:
        """Change the limit of the client listener."""
        self.client_limit = client_limit(clients)
        if (listener := self._open.get("client")) is not None:
            listener.limit = self.client_limit

    def set_context(self, name: ListenerName, context: SSLContext) -> None:
        """Use other TLS settings for the new connections of an open listener."""
        self._open[name].context = context

    def close_untrusted(self, trusts: Callable[[bytes], bool]) -> None:
        """Check the connections of peers and operators again, after an authority was removed."""
        for name, listener in self._open.items():
            if name in ("peer", "admin"):
                listener.close_untrusted(trusts)

    def report(self) -> tuple[ListenerReport, ...]:
        """The state of the open listeners."""
        return tuple(each.report() for each in self._open.values())

    async def listen(
        self,
        closing: AsyncExitStack,
        name: ListenerName,
        handler: Handler,
        context: SSLContext | None,
        pacer: HandshakePacer | None = None,
    ) -> None:
        """Serve a listener until `closing` ends it.

        When a client disconnects, its request is cancelled.
        """
        options: dict[str, Any] = {
            "access_log": None,
            "auto_decompress": False,
            "keepalive_timeout": KEEPALIVE_S,
            "handler_cancellation": True,
            **(CLIENT_HEADERS if name == "client" else {}),
        }
        server = web.Server(partial(track_request, handler=handler), **options)
        runner = web.ServerRunner(server, shutdown_timeout=CLOSE_S)
        await self._serve(closing, name, runner, context, pacer)

    async def listen_to_peers(
        self, closing: AsyncExitStack, routes: Iterable[web.AbstractRouteDef], context: SSLContext
    ) -> None:
        """Serve the peer listener."""
        application = web.Application(middlewares=[web.middleware(track_request)])
        application.add_routes(routes)
        runner = web.AppRunner(
            application,
            access_log=None,
            keepalive_timeout=KEEPALIVE_S,
            shutdown_timeout=CLOSE_S,
        )
        await self._serve(closing, "peer", runner, context)

    async def _serve(
        self,
        closing: AsyncExitStack,
        name: ListenerName,
        runner: web.BaseRunner,
        context: SSLContext | None,
        pacer: HandshakePacer | None = None,
    ) -> None:
        await runner.setup()
        closing.push_async_callback(runner.cleanup)
        limit = CONNECTION_LIMITS.get(name, self.client_limit)
        listener = Listener(
            name,
            self._sockets[name],
            context,
            runner.server,
            limit,
            dealer=self._dealer,
            pacer=pacer,
        )
        closing.callback(listener.stop)
        self._open[name] = listener
