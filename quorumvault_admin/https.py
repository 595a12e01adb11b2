"""HTTP requests to the listeners of nodes, limited in time and size.

A request uses no proxy, follows no redirect and is never repeated. Each has its own connection, or
one that is kept for its node. So a node that is slow, broken or hostile cannot disturb the requests
to other nodes.

The functions block. Each call runs its own event loop in a thread, so it works in any thread, even
in one that already runs an event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import email.utils
import errno
import io
import math
import os
import socket
import ssl
import threading
import time
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass, replace
from itertools import zip_longest
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final, TypeVar

import aiohttp

from cluster.transport import dial, http_client, names
from node.monitoring.untrusted import cut
from node.monitoring.verdict import Silent
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import (
    certificate_file,
    read_certificates_pem,
    read_private_key,
)
from quorumvault_engines.node_uri import parse_node_uri
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Coroutine, Iterator, Sequence
    from pathlib import Path

T = TypeVar("T")

TIMEOUT_S: Final = 5.0
TOTAL_TIMEOUTS: Final = 2
"""The timeout of a request applies to each read. The whole answer may take this multiple of the
timeout."""
LOOKUP_TIMEOUTS: Final = 4
"""The name lookup before a request may take this multiple of the request's timeout, because each
name server that does not answer costs 5 s."""
MAX_BYTES: Final = 4 << 20
"""The size limit of an answer. A status with 256 shards has 200 KiB, the metrics 100 KiB."""
MAX_REASON: Final = 200
"""Longer error texts are cut to this many characters."""
X509_V_ERR_CERT_NOT_YET_VALID: Final = 9
X509_V_ERR_CERT_HAS_EXPIRED: Final = 10
_CUT: Final = Silent("the connection was closed in the middle of the answer")
_CLOSED_IN_HANDSHAKE: Final = "the connection was closed during the TLS handshake"


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """The answer to one request."""

    status: int
    body: bytes
    truncated: bool = False
    """The body was longer than the limit."""
    seconds: float = 0.0
    clock_ahead_s: float | None = None
    """A lower bound on how far the node's clock is ahead of ours, from the Date header.

    The value is negative if the node's clock is behind.
    """
    certificate: bytes | None = None
    """The server's certificate (DER), or None without TLS."""


class OtherNode(Silent):
    """The listener has the certificate of another node, so nothing was sent to it."""


class PortClosed(Silent):
    """The host was reached, and has refused the connection."""


class Stalled(Silent):
    """The listener accepted the connection, but TLS did not finish in time."""


class Rejected(Silent):
    """The listener was reached, but TLS failed or it closed the connection without an answer."""


CLOSED_AFTER_HANDSHAKE: Final = Rejected(
    "Remote end closed connection without response", bad_certificate=True
)
"""The failure for a connection that was closed right after the handshake. With TLS 1.3, this may be
the only sign that a node has rejected the operator's certificate."""


class TlsRefused(Rejected):
    """The listener has shown a certificate that was refused, or has sent a TLS alert."""


class Expired(TlsRefused):
    """The listener's certificate has expired, so nothing was sent to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamLimits:
    """The limits of one request: seconds for each read, seconds in total, and bytes."""

    read_s: float
    total_s: float
    size: int


@dataclass(frozen=True, slots=True)
class _Server:
    """Where a request goes, and which node must answer there."""

    context: ssl.SSLContext
    url: str
    node: int | None
    address: str | None = None
    kept: KeptConnection | None = None

    def check(self, tls: ssl.SSLObject) -> None:
        if self.node is not None and _owner(tls) != f"node {self.node}":
            raise dial.WrongServerError(f"{_owner(tls)} answers at its address")


class _UnansweredError(Exception):
    """Carries a `Silent` result out of a request. aiohttp neither wraps nor retries this error."""

    def __init__(self, answer: Silent) -> None:
        super().__init__(answer.reason)
        self.answer = answer


class KeptConnection:
    """A connection to one node for a series of requests, one at a time."""

    def __init__(self) -> None:
        self.session: aiohttp.ClientSession | None = None
        self._closed: Future[None] = Future()
        loop: Future[asyncio.AbstractEventLoop] = Future()

        async def serve() -> None:
            loop.set_result(asyncio.get_running_loop())
            await asyncio.wrap_future(self._closed)
            if self.session is not None:
                await self.session.close()

        self._serving = _start(serve())
        self._serving.add_done_callback(lambda _: loop.cancel())
        try:
            self._loop = loop.result()
        except CancelledError:
            self._serving.result()  # Raises the reason why no event loop has started.

    def start(self, work: Coroutine[None, None, T]) -> Future[T]:
        """Start `work` in the event loop that has the connection."""
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def close(self) -> None:
        """Close the connection, and end a request that is under way."""
        self._closed.set_result(None)
        self._serving.result()


def request(
    context: ssl.SSLContext,
    url: str,
    method: str,
    data: bytes | None,
    timeout_s: float,
    node: int | None = None,
    *,
    total_s: float | None = None,
    kept: KeptConnection | None = None,
) -> HttpResponse | Silent:
    """Send one request. A failure is returned, not raised.

    With `node`, the request is sent only if the server has the certificate of that node. A large
    answer needs its own `total_s`, or it would not cross a thin link.
    """
    limits = _limits(timeout_s, MAX_BYTES, total_s)

    async def send() -> HttpResponse | Silent:
        server = _Server(context, url, node, kept=kept)
        failure = None if kept and kept.session else await _look_up(server, timeout_s)
        return failure or await _exchange(server, method, data, limits)

    return (kept.start if kept else _start)(send()).result()


def get_all(
    context: ssl.SSLContext,
    urls: Sequence[str],
    *,
    timeout_s: float = TIMEOUT_S,
    max_bytes: int = MAX_BYTES,
    nodes: Sequence[int] = (),
    addresses: Sequence[str | None] = (),
) -> list[HttpResponse | Silent]:
    """GET all URLs at the same time, and return the answers in the same order.

    `nodes` may name the node of each URL, whose certificate the server must then have. `addresses`
    may give an IP address for each URL, which is then used instead of a lookup of its host.
    """
    limits = _limits(timeout_s, max_bytes)
    servers = [_Server(context, *each) for each in zip_longest(urls, nodes, addresses)]

    async def ask(server: _Server, failure: Silent | None) -> HttpResponse | Silent:
        return failure or await _exchange(server, "GET", None, limits)

    async def get() -> list[HttpResponse | Silent]:
        # All lookups come first, because callers compare the clocks and indexes in the answers.
        failures = await asyncio.gather(*(_look_up(each, timeout_s) for each in servers))
        return await asyncio.gather(*map(ask, servers, failures))

    return _start(get()).result()


def stream(
    context: ssl.SSLContext, url: str, data: bytes, node: int, limits: StreamLimits
) -> Iterator[bytes | HttpResponse | Silent]:
    """POST to `node` and yield the answer in pieces. A refusal or a failure is the last item."""
    pieces: SimpleQueue[bytes | None] = SimpleQueue()
    wants_more: SimpleQueue[bool] = SimpleQueue()

    async def receive() -> HttpResponse | Silent | None:
        async with _send(_Server(context, url, node), "POST", data, limits, TIMEOUT_S) as answer:
            if answer.status != 200:
                return HttpResponse(answer.status, await _read(answer, MAX_BYTES))
            size = 0
            async for piece in answer.content.iter_any():
                size += len(piece)
                if size > limits.size:
                    return Silent(f"its answer has more than {limits.size:,} bytes")
                pieces.put(piece)
                if not wants_more.get():  # Blocking is safe: this loop runs only this request.
                    break
        return None

    receiving = _start(receive())
    receiving.add_done_callback(lambda _: pieces.put(None))
    try:
        for piece in iter(pieces.get, None):
            yield piece
            wants_more.put(item=True)
        if (last := receiving.result()) is not None:
            yield last
    except _UnansweredError as error:
        yield error.answer
    finally:
        wants_more.put(item=False)


def _start(work: Coroutine[None, None, T]) -> Future[T]:
    """Start `work` in a new event loop, in a thread that does not delay the end of the process."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(asyncio.run(work))
        except BaseException as error:  # noqa: BLE001 - the future passes it to the caller
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


async def _look_up(server: _Server, timeout_s: float) -> Silent | None:
    """Look up the server's host name, and return the failure if there is one.

    This is done before the request's timeout starts, so that a slow lookup does not use it up.
    """
    try:
        if host := server.address or names.host_of(server.url):
            await names.look_up(host, LOOKUP_TIMEOUTS * timeout_s)
    except names.NameLookupError as error:
        return _silent(error)
    except ValueError:
        pass  # The request says what is wrong with the URL.
    return None


async def _without_retry(
    message: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Wrap the errors on which aiohttp would retry a GET or a PUT, so that it does not retry."""
    try:
        return await send(message)
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        # The handshake is over. If our request was still unread, the server's close is a reset.
        is_reset = isinstance(error, OSError) and error.errno in (errno.ECONNRESET, errno.EPIPE)
        failure = CLOSED_AFTER_HANDSHAKE if is_reset else _silent(error)
        raise _UnansweredError(failure) from error


@contextlib.asynccontextmanager
async def _send(
    server: _Server,
    method: str,
    data: bytes | None,
    limits: StreamLimits,
    connect_s: float,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Send a request and yield its response. Every failure raises `_UnansweredError`."""
    kept = server.kept
    session = (kept and kept.session) or http_client.new_session(
        check=server.check,
        addresses=[server.address] if server.address else [],
        pool_size=1 if kept else 0,
        middlewares=[_without_retry],
    )
    if kept:
        kept.session = session
    timeout = aiohttp.ClientTimeout(
        total=limits.total_s,
        sock_connect=connect_s,
        sock_read=limits.read_s,
        ceil_threshold=math.inf,  # Do not round the timeouts up to whole seconds.
    )
    try:
        if not server.url.lower().startswith(("http://", "https://")):
            raise aiohttp.InvalidURL(server.url)
        body = io.BytesIO(data) if data else data  # aiohttp sends only a stream in pieces
        async with session.request(
            method,
            server.url,
            data=body,
            ssl=server.context,
            timeout=timeout,
            allow_redirects=False,
            skip_auto_headers=["Content-Type"],
        ) as response:
            yield response
    except dial.DialError as error:
        failure = _silent(error.cause)
        if not server.address:  # A caller that has chosen the address names it itself.
            reason = error.describe(lambda each: _silent(each).reason)
            failure = replace(failure, reason=cut(reason, len(error.errors) * MAX_REASON))
        raise _UnansweredError(failure) from error
    except TimeoutError as error:
        seconds = limits.read_s if isinstance(error, aiohttp.ServerTimeoutError) else limits.total_s
        raise _UnansweredError(Silent(f"no answer within {seconds:g} s")) from error
    except (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError, ValueError) as error:
        raise _UnansweredError(_silent(error)) from error
    finally:
        if not kept:
            await session.close()


def _limits(read_s: float, size: int, total_s: float | None = None) -> StreamLimits:
    return StreamLimits(read_s=read_s, total_s=total_s or TOTAL_TIMEOUTS * read_s, size=size)


async def _exchange(
    server: _Server, method: str, data: bytes | None, limits: StreamLimits
) -> HttpResponse | Silent:
    began, wall = time.monotonic(), time.time()
    try:
        async with _send(server, method, data, limits, limits.read_s) as response:
            waited = time.monotonic() - began
            body = await _read(response, limits.size + 1)
    except _UnansweredError as error:
        return error.answer
    return HttpResponse(
        status=response.status,
        body=body[: limits.size],
        truncated=len(body) > limits.size,
        seconds=time.monotonic() - began,
        clock_ahead_s=_clock_ahead(response.headers.get("Date", ""), wall, wall + waited),
        certificate=http_client.stream_of(response).certificate,
    )


async def _read(response: aiohttp.ClientResponse, limit: int) -> bytes:
    """Read the body, or its first `limit` bytes."""
    try:
        return await response.content.readexactly(limit)
    except asyncio.IncompleteReadError as shorter:
        return shorter.partial


def _silent(error: BaseException) -> Silent:
    """Describe a failure with the message of the underlying OS or OpenSSL error."""
    if isinstance(error, aiohttp.InvalidURL):
        return Silent(f"{cut(str(error.url), MAX_REASON)}: not an HTTP URL")
    if isinstance(error, dial.WrongServerError):
        return OtherNode(str(error), bad_certificate=True)
    if isinstance(error, dial.HandshakeTimeoutError):
        return Stalled(cut(str(error), MAX_REASON))
    if isinstance(error, aiohttp.ClientPayloadError):
        return _CUT
    if isinstance(error, aiohttp.ServerDisconnectedError):
        return CLOSED_AFTER_HANDSHAKE
    while isinstance(error, aiohttp.ClientError) and isinstance(error.__cause__, OSError):
        error = error.__cause__
    text = getattr(error, "strerror", None) or getattr(error, "message", None) or str(error)
    if isinstance(error, OSError) and not isinstance(error, ssl.SSLError | socket.gaierror):
        text = os.strerror(error.errno) if error.errno else text or _CLOSED_IN_HANDSHAKE
    if getattr(error, "verify_code", None) == X509_V_ERR_CERT_HAS_EXPIRED:
        return Expired(cut(text, MAX_REASON), bad_certificate=True)
    if getattr(error, "verify_code", None) == X509_V_ERR_CERT_NOT_YET_VALID:
        text += f"; this machine's clock says {time.strftime('%Y-%m-%d', time.gmtime())}"
    # Only OpenSSL's own words tell whether an alert is about a certificate.
    is_bad = isinstance(error, ssl.SSLError) and "certificate" in str(error).lower()
    reason = cut(text, MAX_REASON) or type(error).__name__
    return _kind_of(error)(reason, bad_certificate=is_bad)


def _kind_of(error: BaseException) -> type[Silent]:
    if isinstance(error, ssl.SSLError):
        code = getattr(error, "reason", None) or ""  # OpenSSL's, such as TLSV1_ALERT_UNKNOWN_CA
        return TlsRefused if {"ALERT", "CERTIFICATE"} & set(code.split("_")) else Rejected
    if isinstance(error, ConnectionResetError | BrokenPipeError):
        return Rejected
    return PortClosed if getattr(error, "errno", None) == errno.ECONNREFUSED else Silent


def _owner(tls: ssl.SSLObject) -> str:
    """Return the name of the node whose certificate the server has shown, such as `node 3`.

    The cluster id is not compared, because a node of another cluster refuses our certificate.
    """
    listed = (tls.getpeercert() or {}).get("subjectAltName", ())
    uris = [str(name[1]) for name in listed if name[0] == "URI"]
    named = parse_node_uri(uris[0]) if len(uris) == 1 else None
    return f"node {named.node_id}" if named else "a server that is no node"


def _clock_ahead(date: str, began: float, ended: float) -> float | None:
    """Return by how many seconds a Date header is after `ended` (> 0) or before `began` (< 0)."""
    try:
        written = email.utils.parsedate_to_datetime(date).timestamp()
    except (ValueError, OverflowError):
        return None
    return max(written - ended, 0.0) + min(written + 1.0 - began, 0.0)


def operator_context(authority: Path, certificate: Path, key: Path, hint: str) -> ssl.SSLContext:
    """Return a TLS 1.3 context with an operator's certificate. `hint` is added to errors."""
    certificate = certificate_file(certificate, key)
    try:
        # Read the files first, because the errors of `ssl` name neither the file nor the cause.
        trusted = read_certificates_pem(authority, "CA certificate")
        read_certificates_pem(certificate, "operator's certificate")
        read_private_key(key, "operator's key")
    except InputError as error:
        raise InvalidInputError(f"{error}; or {hint}") from error
    file = authority
    try:
        context = trusting(trusted)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        file = certificate
        context.load_cert_chain(certificate, key)
    except OSError as error:  # also ssl.SSLError
        raise InvalidInputError(
            f"{file} cannot be loaded ({error.strerror or error}); is {key.name} its key, and "
            f"are both PEM in UTF-8? {hint}"
        ) from error
    return context
