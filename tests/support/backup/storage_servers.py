"""Real S3 and WebDAV servers on loopback, and a proxy that disturbs their traffic.

`served_webdav` and `served_s3` run a server each (wsgidav, moto). `Proxy` forwards real HTTP
between a client and one of them. With a rule it answers itself, cuts a connection, never answers,
or repeats an old answer, as a provider or a network might.

The servers' packages are imported at their first use: they take a second and 50 MB.
"""

from __future__ import annotations

import contextlib
import functools
import http.client
import logging
import socket
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from quorumvault.storage.calls import RetryPolicy
from quorumvault.storage.client import Storage

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from botocore.client import BaseClient
    from botocore.session import Session

USER, PASSWORD = "anna", "her-webdav-password"
S3_KEY, S3_SECRET = "AKIAHERACCESSKEY", "her-s3-secret-key"
NO_TLS = {"verify": False}
"""The servers speak plain HTTP. This option saves each client from loading the public CAs."""
QUICK = RetryPolicy(call_s=20, tries=3, pause_s=0.01)
"""Retries transient errors without a pause."""


@contextlib.contextmanager
def served_webdav(folder: Path) -> Iterator[str]:
    """Run a WebDAV server of one folder; yields its http:// address."""
    from cheroot import wsgi
    from wsgidav.wsgidav_app import WsgiDAVApp

    app = WsgiDAVApp(
        {
            "provider_mapping": {"/": str(folder)},
            "simple_dc": {"user_mapping": {"*": {USER: {"password": PASSWORD}}}},
            "http_authenticator": {
                "accept_basic": True,
                "accept_digest": False,
                "default_to_digest": False,
            },
            "verbose": 0,
            "logging": {"enable": False},
        }
    )
    server = wsgi.Server(("127.0.0.1", 0), app, numthreads=8)
    server.shutdown_timeout = 1
    server.prepare()
    thread = threading.Thread(target=server.serve, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{server.bind_addr[1]}"
    server.stop()
    thread.join(10)


@contextlib.contextmanager
def served_s3() -> Iterator[str]:
    """Run an S3 server without a bucket; yields its http:// address."""
    from moto.server import create_backend_app
    from werkzeug.serving import make_server

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = make_server("127.0.0.1", 0, create_backend_app("s3"), threaded=True)
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{server.port}"
    server.shutdown()
    thread.join(10)


@functools.cache
def _session() -> Session:
    from botocore.session import Session

    return Session()


def s3_options(address: str) -> dict[str, object]:
    return {
        "endpoint_url": address,
        "key": S3_KEY,
        "secret": S3_SECRET,
        "client_kwargs": {"region_name": "us-east-1"},
    }


def make_bucket(address: str, bucket: str, ca: str | None = None, **settings: object) -> BaseClient:
    """Make a bucket; returns a client for further requests."""
    keys = {"aws_access_key_id": S3_KEY, "aws_secret_access_key": S3_SECRET}
    client = _session().create_client("s3", "us-east-1", endpoint_url=address, verify=ca, **keys)
    with contextlib.closing(client):  # it connects again if it is used
        client.create_bucket(Bucket=bucket, **settings)
    return client


def s3_backend():
    """Return the S3 server's data, so that a test can reach it without HTTP requests."""
    from moto.core import DEFAULT_ACCOUNT_ID
    from moto.s3.models import s3_backends

    return s3_backends[DEFAULT_ACCOUNT_ID]["aws"]


def empty_bucket(bucket: str) -> None:
    """Delete all objects without a request for each."""
    keys = s3_backend().buckets[bucket].keys
    for key in keys.values():
        key.dispose()
    keys.clear()


def s3_storage_at(address: str, path: str, retries: RetryPolicy = QUICK) -> Storage:
    return Storage(f"s3://{path}", s3_options(address), retries=retries)


def webdav_storage_at(address: str, path: str, retries: RetryPolicy = QUICK) -> Storage:
    host = urlsplit(address).netloc
    return Storage(f"webdav://{USER}:{PASSWORD}@{host}/{path}", NO_TLS, retries=retries)


# ---------------------------------------------------------------- the proxy


@dataclass
class Rule:
    """An action for requests of a method whose path contains `within` and ends with `ends`."""

    method: str
    act: Callable[[Exchange], None]
    within: str
    ends: str
    times: int | None
    hits: int = 0

    def takes(self, method: str, path: str) -> bool:
        if self.times is not None and self.hits >= self.times:
            return False
        return (
            method == self.method and self.within in path and path.rstrip("/").endswith(self.ends)
        )


@dataclass
class Answer:
    status: int
    headers: list[tuple[str, str]]
    body: bytes


@dataclass
class Exchange:
    """One request that a rule handles; its body is not read yet."""

    handler: BaseHTTPRequestHandler
    proxy: Proxy

    def body(self) -> bytes:
        length = int(self.handler.headers.get("Content-Length", "0"))
        return self.handler.rfile.read(length)

    def forward(self) -> Answer:
        return self.proxy.ask(self.handler, self.body())

    def send(self, answer: Answer, *, only: int | None = None) -> None:
        """Send an answer. If `only` is given, cut the body off after that many bytes."""
        handler = self.handler
        handler.send_response_only(answer.status)
        for name, value in answer.headers:
            if name.lower() not in {"content-length", "transfer-encoding", "connection"}:
                handler.send_header(name, value)
        length = len(answer.body)
        if handler.command == "HEAD":
            length = next((int(v) for n, v in answer.headers if n.lower() == "content-length"), 0)
        handler.send_header("Content-Length", str(length))
        handler.end_headers()
        if handler.command != "HEAD":
            handler.wfile.write(answer.body[:only])
        if only is not None:
            self.hang_up()

    def hang_up(self) -> None:
        self.handler.wfile.flush()
        self.handler.close_connection = True
        with contextlib.suppress(OSError):
            self.handler.connection.shutdown(socket.SHUT_RDWR)


def _question(handler: BaseHTTPRequestHandler) -> tuple[str, ...]:
    """Return the key under which the answer to a request is remembered.

    It includes the header `Depth`, which is all that tells a WebDAV listing from a lookup.
    """
    return handler.command, handler.path, handler.headers.get("Depth", "")


@dataclass
class Proxy:
    """An HTTP proxy in front of a storage server. Clients connect to `address`."""

    upstream: str
    address: str = ""
    rules: list[Rule] = field(default_factory=list)
    seen: list[tuple[str, str]] = field(default_factory=list)
    remembered: dict[tuple[str, ...], Answer] = field(default_factory=dict)
    closing: threading.Event = field(default_factory=threading.Event)
    lock: threading.Condition = field(default_factory=threading.Condition)

    def on(
        self,
        method: str,
        act: Callable[[Exchange], None],
        *,
        within: str = "",
        ends: str = "",
        times: int | None = None,
    ) -> Rule:
        """Add a rule for such requests: for the first `times` of them, or for all."""
        rule = Rule(method, act, within, ends, times)
        self.rules.append(rule)
        return rule

    def asked(self, method: str, within: str = "") -> int:
        """The number of matching requests so far."""
        with self.lock:
            return sum(1 for verb, path in self.seen if verb == method and within in path)

    def wait_for(self, rule: Rule, hits: int) -> None:
        """Wait until the rule has matched often enough. An abandoned request may arrive late."""
        with self.lock:
            assert self.lock.wait_for(lambda: rule.hits >= hits, 20)

    def ask(self, handler: BaseHTTPRequestHandler, body: bytes) -> Answer:
        """Forward a request to the server, and remember the answer."""
        connection = http.client.HTTPConnection(urlsplit(self.upstream).netloc, timeout=30)
        try:
            connection.putrequest(
                handler.command, handler.path, skip_host=True, skip_accept_encoding=True
            )
            for name, value in handler.headers.items():
                if name.lower() not in {"expect", "connection"}:
                    connection.putheader(name, value)
            connection.putheader("Connection", "close")
            connection.endheaders(body or None)
            response = connection.getresponse()
            answer = Answer(response.status, response.getheaders(), response.read())
        finally:
            connection.close()
        with self.lock:
            self.remembered[_question(handler)] = answer
        return answer

    def as_it_was(self) -> Callable[[Exchange], None]:
        """An action that repeats the answers remembered so far, like an outdated listing."""
        with self.lock:
            answers = dict(self.remembered)

        def act(exchange: Exchange) -> None:
            answer = answers.get(_question(exchange.handler))
            if answer is None:
                answer = exchange.forward()
            else:
                exchange.body()
            exchange.send(answer)

        return act

    def half_to_server(self, handler: BaseHTTPRequestHandler, length: int) -> None:
        """Forward the headers and half of the body, then close both connections."""
        address = urlsplit(self.upstream)
        head = [f"{handler.command} {handler.path} HTTP/1.1"]
        head += [f"{n}: {v}" for n, v in handler.headers.items() if n.lower() != "expect"]
        with socket.create_connection((address.hostname, address.port), timeout=30) as server:
            server.sendall(("\r\n".join(head) + "\r\n\r\n").encode("latin-1"))
            server.sendall(handler.rfile.read(length // 2))
            # Wait until the server has dealt with this half, or it could overwrite the retry.
            with contextlib.suppress(OSError):
                server.shutdown(socket.SHUT_WR)
                while server.recv(4096):
                    pass

    def take(self, handler: BaseHTTPRequestHandler) -> None:
        with self.lock:
            self.seen.append((handler.command, handler.path))
            rule = next((r for r in self.rules if r.takes(handler.command, handler.path)), None)
            if rule is not None:
                rule.hits += 1
                self.lock.notify_all()
        exchange = Exchange(handler, self)
        if rule is not None:
            rule.act(exchange)
        else:
            exchange.send(exchange.forward())


def sends(answer: Answer) -> Callable[[Exchange], None]:
    """Return an action that answers from the proxy, without asking the server."""

    def act(exchange: Exchange) -> None:
        exchange.body()
        exchange.send(answer)

    return act


def answers(status: int, body: bytes = b"") -> Callable[[Exchange], None]:
    return sends(Answer(status, [("Content-Type", "application/xml")], body))


def cuts_upload(exchange: Exchange) -> None:
    """Both connections break in the middle of the request's body."""
    length = int(exchange.handler.headers["Content-Length"])
    exchange.proxy.half_to_server(exchange.handler, length)
    exchange.hang_up()


def cuts_answer(exchange: Exchange) -> None:
    """The connection breaks in the middle of the answer's body."""
    answer = exchange.forward()
    exchange.send(answer, only=len(answer.body) // 2)


def loses_answer(exchange: Exchange) -> None:
    """The server handles the request, but its answer is lost."""
    exchange.forward()
    exchange.hang_up()


def never_answers(exchange: Exchange) -> None:
    exchange.body()
    exchange.proxy.closing.wait(60)
    exchange.hang_up()


@contextlib.contextmanager
def proxied(upstream: str) -> Iterator[Proxy]:
    """A proxy in front of a server."""
    proxy = Proxy(upstream)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        timeout = 60
        disable_nagle_algorithm = True  # otherwise each answer waits 40 ms for the client's ACK

        def log_message(self, *_: object) -> None:
            pass

        def serve(self) -> None:
            proxy.take(self)

        def handle(self) -> None:
            with contextlib.suppress(ConnectionError):
                super().handle()

    for verb in ("GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "PROPFIND", "MKCOL", "OPTIONS"):
        setattr(Handler, f"do_{verb}", Handler.serve)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    server.block_on_close = False
    proxy.address = f"http://127.0.0.1:{server.server_address[1]}"
    thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
    thread.start()
    try:
        yield proxy
    finally:
        proxy.closing.set()
        server.shutdown()
        server.server_close()
        thread.join(10)
