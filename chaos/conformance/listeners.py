"""Serves the vault in memory at five ports of the loopback address, from a thread."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import tempfile
import threading
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from aiohttp import web

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import MAX_BODY_BYTES
from cluster.transport.certificates import Authority, issue, node_uri
from quorumvault_engines.api import LARGEST_TOKEN_BYTES
from quorumvault_engines.tls import new_context

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
    from pathlib import Path

    from chaos.conformance.wire import Reply

    Handler: TypeAlias = Callable[[web.BaseRequest], Awaitable[web.Response]]

LOOPBACK: Final = "127.0.0.1"
CLOSE_TIMEOUT_S: Final = 5.0
HEADERS: Final = {
    "Access-Control-Allow-Origin": "*",  # nothing here is secret
    "Access-Control-Allow-Methods": "GET, POST, PUT, DELETE",
    "Access-Control-Allow-Headers": "Authorization, Content-Type, X-Request-Id",
    "Access-Control-Expose-Headers": "Retry-After, X-Request-Id, X-Vault-Node",
    "Cache-Control": "no-store",
}

T = TypeVar("T")


class PortError(Exception):
    """A port is in use, or not allowed."""


class _Socket(socket.socket):
    """A listening socket that knows its connections, also those that are still in the handshake."""

    accepted: tuple[socket.socket, ...] = ()

    def accept(self) -> tuple[socket.socket, Any]:
        connection, address = super().accept()
        self.accepted = (*(each for each in self.accepted if each.fileno() != -1), connection)
        return connection, address

    async def disconnect(self) -> None:
        connections = self.accepted
        for each in connections:
            with contextlib.suppress(OSError):  # it is closed already
                each.shutdown(socket.SHUT_RDWR)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                while any(each.fileno() != -1 for each in connections):  # noqa: ASYNC110 - no event
                    await asyncio.sleep(0)


class Listeners:
    """One listener for each node; plain HTTP if there is no authority.

    Attributes:
        vault: the vault that answers the requests. It may be replaced at any time.
        uris: the URI in each node's certificate. They may be changed before `start`.
        host: the name under which the client reaches the loopback address.

    """

    def __init__(
        self, vault: HonestVault, folder: Path, authority: Authority | None, host: str = LOOPBACK
    ) -> None:
        self.vault, self.folder, self.authority, self.host = vault, folder, authority, host
        self.ca = folder / "ca.pem"
        self.uris = {node: node_uri(vault.cluster_id, node) for node in SEATS}
        self.urls: dict[int, str] = {}
        self._previous: Listeners | None = None
        self._contexts: dict[int, ssl.SSLContext] = {}
        self._servers: dict[str, tuple[_Socket, web.ServerRunner]] = {}

    def start(self, port: int = 0) -> None:
        """Listen at the five ports after `port`, or at free ones. Call `stop` in any case."""
        self._port = port
        self._loop = asyncio.SelectorEventLoop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        if self.authority is not None:
            self.ca.write_bytes(self.authority.cert_pem)
            for node in SEATS:
                context = self._contexts[node] = new_context(server=True)
                context.minimum_version = ssl.TLSVersion.TLSv1_3
                context.num_tickets = 0  # a resumed session would hide a changed certificate
                self.certify(node)
        for node in SEATS:
            handler = partial(self.handle, node)
            self.urls[node] = self.listen(handler, port and port + node, self._contexts.get(node))

    def serve_previous(self, vault: HonestVault) -> Listeners:
        """Serve a second vault at the next five ports, which only a succession needs."""
        if self._previous is None:
            self._previous = Listeners(vault, self.folder, self.authority, self.host)
            self._previous.start(self._port and self._port + len(SEATS))
        self._previous.vault = vault
        return self._previous

    def certify(
        self,
        node: int,
        *,
        authority: Authority | None = None,
        uri: str = "",
        host: str = "",
        seat: int | None = None,
    ) -> None:
        """Give a node a new certificate, which is correct except for the given parts.

        Without `seat` it names none, like the certificates of older vaults.
        """
        authority = authority or self.authority
        if authority is None:
            raise RuntimeError("these listeners have no TLS")
        uri, hosts = uri or self.uris[node], [host or self.host]
        issued = issue(
            authority, uri=uri, hosts=hosts, days=30, server=True, client=False, seat=seat
        )
        with tempfile.NamedTemporaryFile(buffering=0) as file:  # ssl reads keys only from files
            file.write(issued.key_pem + issued.cert_pem)
            self._contexts[node].load_cert_chain(file.name)

    def listen(self, handler: Handler, port: int, context: ssl.SSLContext | None = None) -> str:
        """Add a listener, which pages of any origin may call; returns its URL.

        Raises:
            PortError: the port cannot be used.

        """
        listener = _Socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            listener.bind((LOOPBACK, port))
        except (OSError, OverflowError) as error:
            listener.close()
            raise PortError(f"cannot listen at port {port}: {error.args[-1]}") from error
        url = f"{'https' if context else 'http'}://{self.host}:{listener.getsockname()[1]}"
        self._servers[url] = listener, self._run(_serve(listener, handler, context))
        return url

    async def handle(self, node: int, request: web.BaseRequest) -> web.Response:
        """Pass a request to the vault."""
        body = await read_body(request, MAX_BODY_BYTES)
        authorization = request.headers.get("Authorization", "")
        reply = self.vault.serve(node, request.method, request.raw_path, body, authorization)
        if reply is None:
            if request.transport is not None:
                request.transport.abort()
            return web.Response(status=500)
        kind = "application/json" if reply.status == 200 else "application/problem+json"
        headers = {
            "Content-Type": "text/html" if reply.body.startswith(b"<") else kind,
            "X-Vault-Node": str(node),
            "X-Request-Id": request.headers.get("X-Request-Id", "none"),
        }
        if reply.retry_after is not None:
            headers["Retry-After"] = str(int(reply.retry_after))
        if reply.delay_s:
            await asyncio.sleep(reply.delay_s)
        unannounced = reply.drip_s or len(reply.body) > MAX_BODY_BYTES
        content = _chunks(reply) if unannounced else reply.body
        return web.Response(status=reply.status, body=content, headers=headers)

    def disconnect(self) -> None:
        """Close all connections to the nodes, so that no request of the past arrives later."""
        for url in self.urls.values():
            self._run(self._servers[url][0].disconnect())
        if self._previous is not None:
            self._previous.disconnect()

    def kill(self, node: int) -> None:
        """Close the listener of this node."""
        self._run(self._close(self.urls[node]))

    def stop(self) -> None:
        """Close everything, and end the thread."""
        if self._previous is not None:
            self._previous.stop()
        for url in list(self._servers):
            self._run(self._close(url))
        self._run(_end_tasks())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _close(self, url: str) -> None:
        listener, runner = self._servers.pop(url)
        self._loop.remove_reader(listener)
        await listener.disconnect()
        await runner.cleanup()

    def _run(self, call: Coroutine[None, None, T]) -> T:
        return asyncio.run_coroutine_threadsafe(call, self._loop).result()


async def read_body(request: web.BaseRequest, limit: int) -> bytes:
    """The body, cut one byte after the limit."""
    if request.headers.get("Expect", "").lower() == "100-continue":
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
    try:
        return await request.content.readexactly(limit + 1)
    except asyncio.IncompleteReadError as end:
        return end.partial


async def _chunks(reply: Reply) -> AsyncIterator[bytes]:
    """Yield a reply's body in pieces, and pause for the reply's `drip_s` after each.

    A body that is sent this way has no Content-Length, so the client must enforce its own limits on
    size and time.
    """
    size = 1 if reply.drip_s else MAX_BODY_BYTES
    for start in range(0, len(reply.body), size):
        yield reply.body[start : start + size]
        await asyncio.sleep(reply.drip_s)


async def _serve(
    listener: _Socket, handler: Handler, context: ssl.SSLContext | None
) -> web.ServerRunner:
    async def handle(request: web.BaseRequest) -> web.Response:
        preflight = request.method == "OPTIONS"
        response = web.Response(status=204) if preflight else await handler(request)
        response.headers.update(HEADERS)
        return response

    server = web.Server(
        handle,
        access_log=None,
        handler_cancellation=True,
        auto_decompress=False,
        max_field_size=2 * LARGEST_TOKEN_BYTES,
    )
    runner = web.ServerRunner(server, shutdown_timeout=0.1)
    await runner.setup()
    await web.SockSite(runner, listener, ssl_context=context).start()
    return runner


async def _end_tasks() -> None:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
