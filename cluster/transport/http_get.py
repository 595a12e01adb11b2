"""A GET request that also returns the server's certificate.

Nodes dial each other by address, which proves nothing. So the caller checks the certificate before
it uses the answer.
"""

from __future__ import annotations

import contextlib
import os
import ssl
from typing import TYPE_CHECKING, cast

import aiohttp

from cluster.membership.cluster_file import split_address
from cluster.transport import names
from cluster.transport.abort import abort_transport
from cluster.transport.server_name import server_name
from cluster.transport.tcp import new_socket

if TYPE_CHECKING:
    import asyncio
    from collections.abc import AsyncIterator, Mapping

    from aiohttp.connector import Connection


def https_url(address: str, path: str) -> str:
    """Return the URL of `path` at an address of the cluster file."""
    host, port = split_address(address)
    return f"https://[{host}]:{port}{path}" if ":" in host else f"https://{host}:{port}{path}"


def failure_reason(error: aiohttp.ClientError | OSError) -> str:
    """Return why a request failed, if possible as the system's own text ("Connection refused").

    Otherwise it is the text of the library, which may contain what the server sent.
    """
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return str(error.os_error)
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return _certificate_reason(error.certificate_error)
    if isinstance(error, ssl.SSLCertVerificationError):
        return _certificate_reason(error)
    cause = error.os_error if isinstance(error, aiohttp.ClientConnectorError) else error
    if isinstance(cause, ssl.SSLEOFError):
        return "the connection was closed during the TLS handshake"
    number = 0 if isinstance(cause, ssl.SSLError | aiohttp.ClientError) else cause.errno or 0
    return os.strerror(number) if number > 0 else str(error) or type(error).__name__


def _certificate_reason(error: Exception) -> str:
    return f"certificate verify failed: {getattr(error, 'verify_message', error)}"


class _PeerResponse(aiohttp.ClientResponse):
    """Keeps certificate and transport, because a short response releases its connection at once."""

    certificate: bytes | None = None
    transport: asyncio.Transport | None = None

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        """Store the certificate before anything is read."""
        self.transport = transport = connection.transport
        tls = None if transport is None else transport.get_extra_info("ssl_object")
        self.certificate = None if tls is None else tls.getpeercert(binary_form=True)
        return await super().start(connection)


@contextlib.asynccontextmanager
async def get_with_certificate(
    context: ssl.SSLContext,
    url: str,
    *,
    headers: Mapping[str, str] | None = None,
    stall_s: float | None = None,
    shard: int = 0,
) -> AsyncIterator[tuple[bytes | None, aiohttp.ClientResponse]]:
    """Send a GET request; yield the server's certificate (DER; None without TLS) and response.

    `stall_s` limits the time for connecting and for each read; None sets no limit. At a peer
    port, the worker that has `shard` answers.

    Raises:
        aiohttp.ClientError, OSError, TimeoutError: no answer.

    """
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=stall_s, sock_read=stall_s)
    connector = aiohttp.TCPConnector(
        ssl=context, limit=1, force_close=True, resolver=names.Resolver(), socket_factory=new_socket
    )
    async with (
        aiohttp.ClientSession(
            connector=connector,
            timeout=timeout,
            auto_decompress=False,
            response_class=_PeerResponse,
        ) as session,
        session.get(
            url,
            server_hostname=server_name(shard),
            allow_redirects=False,
            headers={"Accept-Encoding": "identity", **(headers or {})},
        ) as response,
    ):
        kept = cast("_PeerResponse", response)
        try:
            yield kept.certificate, response
        finally:
            # An orderly end of TLS waits for the server, and may outlast the event loop.
            abort_transport(kept.transport)
