"""Requests to broken and hostile listeners end in time, and a debug bundle leaves out unsafe
answers.
"""

from __future__ import annotations

import asyncio
import contextlib
import email.utils
import socket
import ssl
import struct
import threading
import time
from asyncio.sslproto import SSLProtocol
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
import trustme

from cluster.transport import dial
from node.monitoring.verdict import Silent
from quorumvault_admin import debug_bundle, https
from quorumvault_admin.client import ClusterNode
from quorumvault_admin.https import HttpResponse, PortClosed, Rejected, TlsRefused, get_all, request
from quorumvault_engines.tls import new_context
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.slow

TIMEOUT_S = 0.3
MAX_BYTES = 10_000


class Listener:
    """A real socket; `answer` handles each connection."""

    def __init__(self, answer: Callable[[socket.socket], None]) -> None:
        self._answer = answer
        self._socket = socket.create_server(("127.0.0.1", 0))
        self._socket.settimeout(0.01)
        self._ended = threading.Event()
        self.asked: list[bytes] = []
        self._threads = [threading.Thread(target=self._run)]
        self._threads[0].start()

    @property
    def url(self) -> str:
        host, port = self._socket.getsockname()
        return f"http://{host}:{port}/x"

    def _run(self) -> None:
        while not self._ended.is_set():
            with contextlib.suppress(TimeoutError):
                made, _ = self._socket.accept()
                made.settimeout(5)
                thread = threading.Thread(target=self._serve, args=(made,))
                self._threads.append(thread)
                thread.start()

    def _serve(self, made: socket.socket) -> None:
        with made, contextlib.suppress(OSError):
            self.asked.append(made.recv(65536))
            self._answer(made)

    def end(self) -> None:
        self._ended.set()
        for thread in self._threads:
            thread.join()
        self._socket.close()


@contextlib.contextmanager
def listening(answer: Callable[[socket.socket], None]) -> Iterator[Listener]:
    made = Listener(answer)
    try:
        yield made
    finally:
        made.end()


def says(data: bytes) -> Callable[[socket.socket], None]:
    return lambda made: made.sendall(data)


def ask(url: str, timeout_s: float = 30) -> HttpResponse | Silent:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    begun = time.monotonic()
    (answer,) = get_all(context, [url], max_bytes=MAX_BYTES, timeout_s=timeout_s)
    assert time.monotonic() - begun < timeout_s + 5
    return answer


def drip(data: bytes, forever: bytes) -> Callable[[socket.socket], None]:
    """Send `data`, then single bytes."""

    def answer(made: socket.socket) -> None:
        made.sendall(data)
        end = time.monotonic() + 3 * TIMEOUT_S
        while time.monotonic() < end:
            made.sendall(forever)
            threading.Event().wait(0.02)

    return answer


BROKEN = {
    "nothing": (lambda made: made.recv(1), "no answer within"),
    "a slow head": (drip(b"HTTP/1.1 200 OK\r\nX: ", b"x"), "no answer within"),
    "a slow body": (drip(b"HTTP/1.1 200 OK\r\n\r\n", b"x"), "no answer within"),
    "garbage": (says(b"\x00\xff garbage\r\n\r\n"), ""),
    "an end": (lambda made: None, ""),
    "half a body": (says(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf"), ""),
    "an endless head": (says(b"HTTP/1.1 200 OK\r\nX: " + b"x" * 1_000_000), ""),
    "many heads": (says(b"HTTP/1.1 200 OK\r\n" + b"X: y\r\n" * 100_000), ""),
}


@pytest.mark.parametrize(("answer", "why"), BROKEN.values(), ids=BROKEN)
def test_a_broken_answer_is_an_error_in_one_line(answer, why):
    with listening(answer) as listener:
        found = ask(listener.url, TIMEOUT_S) if why else ask(listener.url)
    assert isinstance(found, Silent)
    assert why in found.reason
    assert 0 < len(found.reason) <= 200
    assert found.reason.isprintable()


def test_a_refused_connection_is_an_error():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    found = ask(f"http://127.0.0.1:{port}/")
    assert isinstance(found, PortClosed)
    assert found.reason == "Connection refused"
    assert isinstance(ask("ftp://127.0.0.1/"), Silent)


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_a_request_is_not_repeated_when_the_server_closes_the_connection(method):
    with listening(lambda made: None) as listener:
        found = request(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), listener.url, method, None, 30)
    assert isinstance(found, Rejected)
    assert len(listener.asked) == 1


def reset(made: socket.socket) -> None:
    made.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


@pytest.mark.parametrize("end", [reset, lambda made: None], ids=["reset", "close"])
@pytest.mark.parametrize("is_in_handshake", [False, True])
def test_only_an_end_after_the_handshake_may_mean_a_rejected_certificate(end, is_in_handshake):
    """The listener speaks no TLS, so it ends an HTTPS request during the handshake."""
    with listening(end) as listener:
        found = ask(listener.url.replace("http", "https") if is_in_handshake else listener.url)
    assert type(found) is Rejected  # A proxy in front of a dead node does this too.
    assert found.bad_certificate != is_in_handshake


def test_a_certificate_of_an_unknown_authority_counts_as_bad():
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("127.0.0.1").configure_cert(server)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: server.wrap_socket(listener.accept()[0], server_side=True).close())
        found = ask(f"https://127.0.0.1:{listener.getsockname()[1]}/")
    assert isinstance(found, TlsRefused)
    assert found.bad_certificate


def test_a_tls_alert_shows_that_the_listener_runs():
    handshake_failure = bytes.fromhex("15030300020228")

    def answer(listener):
        with listener.accept()[0] as made:
            made.recv(65536)
            made.sendall(handshake_failure)
            made.recv(1)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        pool.submit(answer, listener)
        found = ask(f"https://127.0.0.1:{listener.getsockname()[1]}/")
    assert isinstance(found, TlsRefused)


def test_a_handshake_without_an_answer_has_its_own_type():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        found = ask(f"https://127.0.0.1:{listener.getsockname()[1]}/", timeout_s=0.5)
    assert isinstance(found, https.Stalled)


def test_a_timeout_in_the_last_moment_of_the_handshake_leaves_no_socket_open(monkeypatch):
    """asyncio then begins an orderly TLS shutdown, of which aiohttp knows nothing."""
    authority, server, client = trustme.CA(), new_context(server=True), new_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    sockets, complete = [], SSLProtocol._on_handshake_complete
    ended = threading.Event()

    def complete_and_time_out(protocol, error):
        complete(protocol, error)
        sockets.append(protocol._transport.get_extra_info("socket"))
        for timer in protocol._loop._scheduled:
            if isinstance(getattr(timer._callback, "__self__", None), asyncio.Timeout):
                timer._run()

    def serve():
        with server.wrap_socket(listener.accept()[0], server_side=True):
            ended.wait()

    monkeypatch.setattr(SSLProtocol, "_on_handshake_complete", complete_and_time_out)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        pool.submit(serve)
        try:
            (answer,) = get_all(client, [f"https://127.0.0.1:{listener.getsockname()[1]}"])
        finally:
            ended.set()
    assert answer.reason.startswith("no answer within")
    assert [each.fileno() for each in sockets] == [-1]


def test_an_alert_that_arrives_before_the_request_is_sent_is_reported(monkeypatch):
    """A restore relies on the alert to know that a node is still running."""
    authority, server, client = trustme.CA(), new_context(server=True), new_context()
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    server.verify_mode = ssl.CERT_REQUIRED
    open_stream = dial.open_stream

    async def open_late(*arguments, **options):
        stream = await open_stream(*arguments, **options)
        await until(stream.transport.is_closing)
        return stream

    def serve():
        with listener.accept()[0] as plain:
            with contextlib.suppress(ssl.SSLError):
                server.wrap_socket(plain.dup(), server_side=True)
            while plain.recv(9000):
                pass

    monkeypatch.setattr(dial, "open_stream", open_late)
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        pool.submit(serve)
        (answer,) = get_all(client, [f"https://127.0.0.1:{listener.getsockname()[1]}"])
    assert isinstance(answer, Rejected)
    assert "ALERT" in answer.reason


async def test_a_request_works_inside_a_running_event_loop():
    with listening(says(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")) as listener:
        assert ask(listener.url).body == b"ok"


def test_name_lookups_that_hang_are_named_and_do_not_fail_other_requests(monkeypatch):
    monkeypatch.setattr("quorumvault_admin.https.LOOKUP_TIMEOUTS", 1)
    over, look_up = threading.Event(), socket.getaddrinfo

    def hanging(host, *args, **kwargs):
        if host != "localhost":
            over.wait()
            raise socket.gaierror
        return look_up("127.0.0.1", *args, **kwargs)

    with listening(says(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")) as listener:
        monkeypatch.setattr(socket, "getaddrinfo", hanging)
        urls = [*["http://hangs.invalid/"] * 33, listener.url.replace("127.0.0.1", "localhost")]
        *late, last = get_all(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), urls, timeout_s=1.5)
        over.set()
    assert {each.reason for each in late} == {
        (
            "the DNS lookup of hangs.invalid got no answer within 1.5 s; "
            "check the name servers in /etc/resolv.conf"
        )
    }
    assert last.body == b"ok"


def test_a_long_answer_is_truncated():
    head = b"HTTP/1.1 200 OK\r\nContent-Length: 5000000\r\n\r\n"
    with listening(says(head + b"x" * 5_000_000)) as listener:
        found = ask(listener.url)
    assert isinstance(found, HttpResponse)
    assert (len(found.body), found.truncated) == (MAX_BYTES, True)
    assert debug_bundle.part(3, "f", "u", found).note == "truncated"


def test_compressed_answers_are_not_decompressed():
    head = b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 4\r\n\r\n"
    with listening(says(head + b"bomb")) as listener:
        found = ask(listener.url)
        assert b"accept-encoding: identity" in listener.asked[0].lower()
    assert isinstance(found, HttpResponse)
    assert found.body == b"bomb"


def test_redirects_and_proxies_are_ignored(monkeypatch):
    with listening(says(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")) as other:
        moved = f"HTTP/1.1 302 Found\r\nLocation: {other.url}\r\nContent-Length: 0\r\n\r\n"
        monkeypatch.setenv("HTTP_PROXY", other.url)
        monkeypatch.setenv("http_proxy", other.url)
        with listening(says(moved.encode())) as listener:
            found = ask(listener.url)
        assert other.asked == []
    assert isinstance(found, HttpResponse)
    assert found.status == 302
    assert debug_bundle.part(3, "f", "u", found).missing == "it answers with status 302"


@pytest.mark.parametrize("ahead", [-3600, 0, 90])
def test_the_date_header_shows_the_nodes_clock(ahead):
    second = int(time.time())
    date = email.utils.formatdate(second + ahead, usegmt=True)
    answer = f"HTTP/1.1 200 OK\r\nDate: {date}\r\nContent-Length: 0\r\n\r\n"
    with listening(says(answer.encode())) as listener:
        found = ask(listener.url)
    assert isinstance(found, HttpResponse)
    assert second - time.time() <= found.clock_ahead_s - ahead <= 1


@pytest.mark.parametrize("date", ["", "yesterday", "Mon, 99 Foo 99999 99:99:99 GMT", "1"])
def test_an_invalid_date_header_is_ignored(date):
    answer = f"HTTP/1.1 200 OK\r\nDate: {date}\r\nContent-Length: 0\r\n\r\n"
    with listening(says(answer.encode())) as listener:
        found = ask(listener.url)
    assert isinstance(found, HttpResponse)
    assert found.clock_ahead_s is None


def answered(body: bytes, status: int = 200) -> HttpResponse:
    return HttpResponse(
        status, body, truncated=False, seconds=0.1, clock_ahead_s=0.0, certificate=None
    )


@pytest.mark.parametrize(
    ("body", "what"),
    [
        (b'{"x": "-----BEGIN PRIVATE KEY-----\\nMC4C"}', "a private key"),
        (b"-----BEGIN EC PRIVATE KEY-----", "a private key"),
        (b'"eyJhbGciOiJFZERTQSJ9.eyJpc3MiOiJkZW1vIn0.c2lnbmF0dXJlLW9m"', "a token"),
    ],
)
def test_an_answer_with_a_secret_is_left_out(body, what):
    part = debug_bundle.part(3, "nodes/3/config.json", "u", answered(body))
    assert part.missing == f"left out: it contains what looks like {what}"
    assert part.bytes == 0


@pytest.mark.parametrize("body", [b"-----BEGIN CERTIFICATE-----", b'{"node":3}', b"eyJ.a.b"])
def test_other_answers_are_included(body):
    assert debug_bundle.part(3, "nodes/3/config.json", "u", answered(body)).missing == ""


def test_readyz_is_included_with_an_error_status():
    part = debug_bundle.part(3, "nodes/3/readyz.txt", "u", answered(b"[-] hsm: away\n", 503))
    assert (part.missing, part.status, part.bytes) == ("", 503, 14)


def test_without_an_ops_address_its_parts_are_omitted():
    files = [
        file
        for file, _ in debug_bundle.urls(ClusterNode(3, 3, "paris", "https://a", "https://c", None))
    ]
    assert "nodes/3/status.json" in files
    assert "nodes/3/metrics.txt" not in files


def test_the_search_for_secrets_is_linear():
    body = b"eyJaaaaaaaa-" * (1 << 14)
    began = time.process_time()
    assert debug_bundle.suspicion(body) == ""
    assert time.process_time() - began < 1


def test_a_kept_connection_carries_all_requests_until_it_is_closed():
    ended = threading.Event()

    def answer(made):
        with contextlib.suppress(ConnectionResetError):
            while made.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok") and made.recv(65536):
                pass
        ended.set()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with listening(answer) as listener:
        with contextlib.closing(https.KeptConnection()) as kept:
            bodies = [
                request(context, listener.url, "GET", None, 30, kept=kept).body for _ in "123"
            ]
        assert ended.wait(30)
    assert (bodies, len(listener.asked)) == ([b"ok"] * 3, 1)
