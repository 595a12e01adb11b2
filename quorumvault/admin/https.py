"""HTTP requests to the listeners of nodes: no proxy, no redirect, limited in time and size.

A node that is slow, broken or hostile loses its own answer, and cannot disturb the other requests.
"""

from __future__ import annotations

import contextlib
import email.utils
import http.client
import re
import socket
import ssl
import threading
import time
from dataclasses import dataclass
from itertools import zip_longest
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from node.monitoring.untrusted import cut
from node.monitoring.verdict import Silent
from quorumvault.admin.errors import (
    InvalidInputError,
)
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import (
    certificate_file,
    read_certificates_pem,
    read_private_key,
)
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

TIMEOUT_S: Final = 5.0
TOTAL_TIMEOUTS: Final = 2
"""A whole answer may take this many times the timeout, which applies to each read."""
MAX_BYTES: Final = 4 << 20
"""A status of 256 shards has about 200 KiB, a page of metrics about 100 KiB."""
MAX_REASON: Final = 200
"""Characters of an error text that are kept."""
PIECE_BYTES: Final = 1 << 20
X509_V_ERR_CERT_HAS_EXPIRED: Final = 10
_CUT: Final = Silent("the connection was closed in the middle of the answer")


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """The answer to one request."""

    status: int
    body: bytes
    truncated: bool = False
    """The body was longer than the limit."""
    seconds: float = 0.0
    clock_ahead_s: float | None = None
    """By how much the node's clock is ahead of ours at least (from its Date header); negative if
    behind.
    """
    certificate: bytes | None = None
    """The server's certificate (DER); None without TLS."""


class OtherNode(Silent):
    """The listener has the certificate of another node, so nothing was sent to it."""


class Rejected(Silent):
    """The listener was reached, but TLS failed or it closed the connection without an answer."""


class Expired(Rejected):
    """The listener's certificate has expired, so nothing was sent to it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamLimits:
    """Of a long answer: seconds for one read and for all of them, and bytes."""

    read_s: float
    total_s: float
    size: int


def request(
    context: ssl.SSLContext,
    url: str,
    method: str,
    data: bytes | None,
    timeout_s: float,
    node: int | None = None,
) -> HttpResponse | Silent:
    """Send one request, if given only to `node`; every failure is a result."""
    return _Request(context, url, method, data, timeout_s, MAX_BYTES, node).result()


def get_all(
    context: ssl.SSLContext,
    urls: Sequence[str],
    *,
    timeout_s: float = TIMEOUT_S,
    max_bytes: int = MAX_BYTES,
    nodes: Sequence[int] = (),
) -> list[HttpResponse | Silent]:
    """GET all URLs at once, if given only from these `nodes`; the answers are in their order."""
    requests = [
        _Request(context, url, "GET", None, timeout_s, max_bytes, node)
        for url, node in zip_longest(urls, nodes)
    ]
    return [each.result() for each in requests]


def stream(
    context: ssl.SSLContext, url: str, data: bytes, node: int, limits: StreamLimits
) -> Iterator[bytes | HttpResponse | Silent]:
    """POST to `node` and yield the answer in pieces; a refusal or a failure is the last item."""
    parts = urlsplit(url)
    try:
        connection = http.client.HTTPSConnection(parts.netloc, timeout=TIMEOUT_S, context=context)
        with contextlib.closing(connection):
            connection.connect()
            tls = connection.sock
            if _owner(tls) != f"node {node}":
                yield OtherNode(f"{_owner(tls)} answers at its address")
                return
            tls.settimeout(limits.read_s)
            connection.request("POST", parts.path, data)
            with _cut_after(tls, limits.total_s), connection.getresponse() as response:
                yield from _pieces(response, limits.size)
    except http.client.IncompleteRead:
        yield _CUT
    except (OSError, ValueError, http.client.HTTPException) as error:
        yield _silent(error)


def _pieces(
    response: http.client.HTTPResponse, limit: int
) -> Iterator[bytes | HttpResponse | Silent]:
    if response.status != 200:
        yield HttpResponse(response.status, response.read(MAX_BYTES))
        return
    size = 0
    while piece := response.read(PIECE_BYTES):
        size += len(piece)
        if size > limit:
            yield Silent(f"its answer has more than {limit:,} bytes")
            return
        yield piece
    if response.length:
        yield _CUT


@contextlib.contextmanager
def _cut_after(tls: ssl.SSLSocket, seconds: float) -> Iterator[None]:
    """End the connection to a node that sends a byte now and then."""

    def cut_off() -> None:
        with contextlib.suppress(OSError):
            socket.socket.shutdown(tls, socket.SHUT_RDWR)  # below TLS, which another thread reads

    timer = threading.Timer(seconds, cut_off)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


class _Request(threading.Thread):
    """One request. A daemon thread, so that a node that never stops sending can be abandoned."""

    def __init__(
        self,
        context: ssl.SSLContext,
        url: str,
        method: str,
        data: bytes | None,
        timeout_s: float,
        max_bytes: int,
        node: int | None,
    ) -> None:
        super().__init__(daemon=True)
        self._parameters = context, url, method, data, timeout_s, max_bytes, node
        total_s = TOTAL_TIMEOUTS * timeout_s
        self._deadline = time.monotonic() + total_s
        self._result: HttpResponse | Silent = Silent(f"no answer within {total_s:g} s")
        self.start()

    def run(self) -> None:
        self._result = _exchange(*self._parameters)

    def result(self) -> HttpResponse | Silent:
        self.join(max(0.0, self._deadline - time.monotonic()))
        return self._result


def _exchange(
    context: ssl.SSLContext,
    url: str,
    method: str,
    data: bytes | None,
    timeout_s: float,
    max_bytes: int,
    node: int | None,
) -> HttpResponse | Silent:
    began, wall = time.monotonic(), time.time()
    try:
        parts = urlsplit(url)
        if parts.scheme not in {"http", "https"}:
            return Silent(f"{cut(url, MAX_REASON)}: not an HTTP URL")
        connection = (
            http.client.HTTPSConnection(parts.netloc, timeout=timeout_s, context=context)
            if parts.scheme == "https"
            else http.client.HTTPConnection(parts.netloc, timeout=timeout_s)
        )
        with contextlib.closing(connection):
            connection.connect()
            tls = connection.sock
            certificate = (
                tls.getpeercert(binary_form=True) if isinstance(tls, ssl.SSLSocket) else None
            )
            if (
                node is not None
                and isinstance(tls, ssl.SSLSocket)
                and _owner(tls) != f"node {node}"
            ):
                return OtherNode(f"{_owner(tls)} answers at its address")
            connection.request(method, parts._replace(scheme="", netloc="").geturl(), data)
            response = connection.getresponse()
            waited = time.monotonic() - began
            body = response.read(max_bytes + 1)
            if response.length and len(body) <= max_bytes:
                return _CUT
    except TimeoutError:
        return Silent(f"no answer within {timeout_s:g} s")
    except (OSError, ValueError, http.client.HTTPException) as error:
        return _silent(error)
    return HttpResponse(
        status=response.status,
        body=body[:max_bytes],
        truncated=len(body) > max_bytes,
        seconds=time.monotonic() - began,
        clock_ahead_s=_clock_ahead(response.getheader("Date", ""), wall, wall + waited),
        certificate=certificate,
    )


def _silent(error: Exception) -> Silent:
    text = getattr(error, "strerror", None) or str(error)
    if getattr(error, "verify_code", None) == X509_V_ERR_CERT_HAS_EXPIRED:
        return Expired(cut(text, MAX_REASON))
    rejected = isinstance(error, ssl.SSLError | ConnectionResetError | BrokenPipeError)
    return (Rejected if rejected else Silent)(cut(text, MAX_REASON) or type(error).__name__)


def _owner(tls: ssl.SSLSocket) -> str:
    """`node 3`, from the verified certificate; a node of another cluster refuses ours anyway."""
    names = (tls.getpeercert() or {}).get("subjectAltName", ())
    uris = " ".join(str(name[1]) for name in names if name[0] == "URI")
    match = re.fullmatch(r"quorumvault://[0-9a-f-]{36}/node/([0-9]{1,16})", uris)
    return f"node {match[1]}" if match else "a server that is no node"


def _clock_ahead(date: str, began: float, ended: float) -> float | None:
    """Compare a Date header, in whole seconds, with the time in which it was written."""
    try:
        written = email.utils.parsedate_to_datetime(date).timestamp()
    except (ValueError, OverflowError):
        return None
    return max(written - ended, 0.0) + min(written + 1.0 - began, 0.0)


def operator_context(authority: Path, certificate: Path, key: Path, hint: str) -> ssl.SSLContext:
    """TLS 1.3 with an operator's certificate."""
    certificate = certificate_file(certificate, key)
    try:
        trusted = read_certificates_pem(authority, "CA certificate")
        read_certificates_pem(certificate, "operator's certificate")  # ssl names no file or cause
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
