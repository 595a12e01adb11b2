"""The HTTP client of a node and of the operator's commands, on the connections of `dial.py`.

It uses no proxy and keeps no cookies. It decompresses nothing, because a small answer must not
become a large one.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import TYPE_CHECKING, Any, Final, cast
from urllib.parse import quote

import aiohttp
from aiohttp.client_proto import ResponseHandler
from yarl import URL

from cluster.transport import dial
from cluster.transport.server_name import server_name

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator, Awaitable, Mapping, Sequence

    from aiohttp.connector import Connection

_NO_TIMEOUT: Final = aiohttp.ClientTimeout()
_NEEDS_ESCAPE: Final = re.compile(r"[^A-Za-z0-9._~!$&'()*+,;=:@/?%-]|%(?![0-9A-Fa-f]{2})")
"""What a path or a query must not contain (RFC 3986, 3.3 and 3.4)."""


class _Handler(ResponseHandler):
    stream: dial.Stream
    loss: BaseException | None = None
    """The error that has ended the connection, such as a TLS alert."""

    def connection_lost(self, exc: BaseException | None) -> None:
        self.loss = exc
        super().connection_lost(exc)


class _Connector(aiohttp.BaseConnector):
    """A connector that uses aiohttp's pool, but opens connections with `dial.open_stream`."""

    def __init__(
        self, check: dial.ServerCheck | None, addresses: Sequence[str], pool_size: int
    ) -> None:
        super().__init__(limit=pool_size, force_close=not pool_size)
        self._check = check
        self._addresses = addresses
        self._streams: list[dial.Stream] = []

    async def _create_connection(
        self, req: aiohttp.ClientRequest, _traces: object, timeout: aiohttp.ClientTimeout
    ) -> ResponseHandler:
        stream = await dial.open_stream(
            req.url.raw_host or "",
            req.port or 0,
            cast("ssl.SSLContext", req.ssl) if req.is_ssl() else None,
            limit_s=timeout.sock_connect,
            server_name=req.server_hostname,
            check=self._check,
            addresses=self._addresses,
            new_protocol=lambda: _Handler(asyncio.get_running_loop()),
        )
        self._streams = [stream, *(each for each in self._streams if each.socket.fileno() >= 0)]
        handler = cast("_Handler", stream.protocol)
        handler.stream = stream
        if not handler.is_connected():  # In TLS 1.3, a server refuses a client after the handshake.
            stream.destination.mark_failed()
            # The handler learns why the connection ended only in the event loop's next pass.
            await asyncio.sleep(0)
            raise (handler.exception() or aiohttp.ServerDisconnectedError()) from handler.loss
        return handler

    def close(self, **options: Any) -> Awaitable[None]:
        """Abort all connections, because an orderly end of TLS would wait for the server."""
        while self._streams:
            self._streams.pop().abort()
        return super().close(**options)


class _Response(aiohttp.ClientResponse):
    """A response that remembers its stream.

    aiohttp's own attribute `connection` is cleared at once if the response is short.
    """

    stream: dial.Stream

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        self.stream = cast("_Handler", connection.protocol).stream
        try:
            await super().start(connection)
        except BaseException:  # A caller's time limit arrives here as a cancellation.
            self.stream.destination.mark_failed()
            raise
        if self.stream.certificate is None and not self.ok:
            # Without TLS, an error status is the only sign that another server has this address.
            self.stream.destination.mark_failed()
        return self


def stream_of(response: aiohttp.ClientResponse) -> dial.Stream:
    """Return the connection that has carried a response in a session from `new_session`."""
    return cast("_Response", response).stream


def new_session(
    *,
    timeout: aiohttp.ClientTimeout = _NO_TIMEOUT,
    check: dial.ServerCheck | None = None,
    addresses: Sequence[str] = (),
    pool_size: int = 0,
    middlewares: Sequence[aiohttp.ClientMiddlewareType] = (),
) -> aiohttp.ClientSession:
    """Return a session. Each HTTPS request must pass its TLS context as `ssl`.

    Args:
        timeout: its `sock_connect` limits TCP and TLS at each address.
        check: examines the server's certificate before a request is sent.
        addresses: are used instead of a lookup of the URL's host.
        pool_size: the most connections that are kept. With 0, each request has its own.
        middlewares: see `aiohttp.ClientSession`.

    """
    return aiohttp.ClientSession(
        connector=_Connector(check, addresses, pool_size),
        timeout=timeout,
        headers={"Accept-Encoding": "identity"},
        auto_decompress=False,
        cookie_jar=aiohttp.DummyCookieJar(),
        response_class=_Response,
        middlewares=middlewares,
    )


def as_written(url: str) -> URL:
    """Return a URL that keeps the escapes of its path and query, which may be signed.

    Given a string, aiohttp decodes some of them, such as `%2F` in a query.
    """
    target = _NEEDS_ESCAPE.sub(lambda found: quote(found[0]), URL(url, encoded=True).raw_path_qs)
    return URL(f"{URL(url).with_path('')}{target}", encoded=True)


@contextlib.asynccontextmanager
async def get(
    context: ssl.SSLContext,
    url: str,
    *,
    check: dial.ServerCheck | None = None,
    headers: Mapping[str, str] | None = None,
    stall_s: float | None = None,
    shard: int = 0,
    addresses: Sequence[str] = (),
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send a GET request over a connection of its own, and yield the response.

    `stall_s` limits the time for connecting and for each read, and None sets no limit. At a peer
    port, the worker that has `shard` answers.

    Raises:
        aiohttp.ClientError, OSError: the server has not answered, or `check` has refused it.

    """
    timeout = aiohttp.ClientTimeout(sock_connect=stall_s, sock_read=stall_s)
    async with (
        new_session(timeout=timeout, check=check, addresses=addresses) as session,
        session.get(
            as_written(url),
            ssl=context,
            server_hostname=server_name(shard),
            allow_redirects=False,
            headers=headers,
        ) as response,
    ):
        yield response
