"""The connection limits of a listener, with real TLS sockets."""

from __future__ import annotations

import asyncio
import itertools
import os
import resource
import select
import socket
import ssl
import struct
import sys
import time
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
import trustme
from aiohttp import web

from node import listeners
from node.admission.handshakes import SAVED_CREDITS, HandshakePacer
from node.admission.report import Refusals
from node.listeners import Listener, accept_with_first_byte, track_request, waiting_since
from node.startup import start
from tests.support.node.api_client import until_closed
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

GET = b"GET /%s HTTP/1.1\r\nHost: vault\r\n\r\n"
LAST_GET = b"GET / HTTP/1.1\r\nHost: vault\r\nConnection: close\r\n\r\n"
UPGRADE = (
    b"GET /websocket HTTP/1.1\r\nHost: vault\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
MUCH = bytes(8 << 20)
"""More than the buffers of kernel and TLS hold for a client that does not read."""
Pair = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass
class ListenerWithClients:
    """A listener and its clients."""

    port: int
    client: ssl.SSLContext
    listeners: Listener = field(init=False)
    release: asyncio.Event = field(default_factory=asyncio.Event)
    held: int = 0
    writers: list[asyncio.StreamWriter] = field(default_factory=list)

    async def plain(self) -> Pair:
        pair = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(pair[1])
        return pair

    async def tls(self) -> Pair:
        pair = await asyncio.open_connection(
            "127.0.0.1", self.port, ssl=self.client, server_hostname="vault"
        )
        self.writers.append(pair[1])
        return pair

    async def asks(self, path: bytes = b"") -> Pair:
        pair = await self.tls()
        pair[1].write(GET % path)
        return pair

    async def answer(self, path: bytes = b"") -> bytes:
        """The answer to a well-behaved new client."""
        reader, _ = await self.asks(path)
        return await answered(reader)

    @property
    def open(self) -> int:
        return self.listener.report().open

    @property
    def closed(self) -> dict[str, int]:
        return {why: count for why, count in self.listener.report().closed.items() if count}

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        match request.path:
            case "/hold":
                self.held += 1
                await self.release.wait()
            case "/body":
                await request.read()
            case "/websocket":
                websocket = web.WebSocketResponse(timeout=0.01)
                await websocket.prepare(request)
                await websocket.close()
                return websocket
            case "/waited":
                return web.Response(text=f"{time.monotonic() - waiting_since(request):6.0f}")
            case "/much":
                return web.Response(body=MUCH)
        return web.Response(text="served")


async def answered(reader: asyncio.StreamReader) -> bytes:
    head = await reader.readuntil(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 "), head
    return await reader.readexactly(len(b"served"))


def highest_file() -> int:
    return max(int(each.name) for each in Path("/proc/self/fd").iterdir())


@asynccontextmanager
async def listening(most: int, pacer=None, name="client") -> AsyncIterator[ListenerWithClients]:
    authority = trustme.CA()
    server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("vault").configure_cert(server_tls)
    client_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    authority.configure_trust(client_tls)
    bound = socket.create_server(("127.0.0.1", 0), backlog=512)
    port = bound.getsockname()[1]
    here = ListenerWithClients(port, client_tls)
    server = web.Server(partial(track_request, handler=here.handle))
    runner = web.ServerRunner(server, shutdown_timeout=0.1)
    await runner.setup()
    here.listener = Listener(name, bound, server_tls, runner.server, most, pacer=pacer)
    try:
        yield here
    finally:
        here.release.set()
        with suppress(ValueError):  # the test has already stopped the listener
            here.listener.stop()
        await runner.cleanup()
        for writer in here.writers:
            writer.transport.abort()
        await until(lambda: here.open == 0)


@pytest.fixture
def brief(monkeypatch: pytest.MonkeyPatch) -> None:
    """Short time limits."""
    monkeypatch.setattr(listeners, "ARRIVAL_S", 1.0)
    monkeypatch.setattr(listeners, "UNREAD_S", 1.5)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux holds silent connections back")
@pytest.mark.parametrize("reset", [False, True])
async def test_the_loser_of_a_race_never_takes_a_place_and_is_not_counted(reset: bool) -> None:
    async with listening(1) as here:
        accept_with_first_byte(here.listener._socket)
        reader, writer = await here.asks(b"hold")
        await until(lambda: here.held)
        with socket.create_connection(("127.0.0.1", here.port)) as loser:
            assert not select.select([here.listener._socket], [], [], 0)[0]
            loser.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", reset, 0))
        here.release.set()
        await answered(reader)
        writer.write(GET % b"")
        await answered(reader)
        assert (here.open, here.closed) == (1, {})


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
async def test_a_connection_without_a_handshake_is_closed() -> None:
    async with listening(8) as here:
        reader, _ = await here.plain()
        assert await until_closed(reader)
        await until(lambda: here.open == 0)
        assert here.closed == {"handshake": 1}


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
@pytest.mark.parametrize("beginning", [b"", b"GET / HTTP/1.1\r\nHost: vault\r\n"])
async def test_a_connection_without_a_request_is_closed(beginning: bytes) -> None:
    async with listening(8) as here:
        reader, writer = await here.tls()
        writer.write(beginning)
        assert await until_closed(reader)
        assert here.closed == {"request": 1}
        assert here.open == 0


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
async def test_a_slow_request_head_has_the_same_time_limit() -> None:
    async with listening(8) as here:
        reader, writer = await here.tls()
        writer.write(b"GET / HTTP/1.1\r\n")
        end = asyncio.ensure_future(until_closed(reader))
        lines = 0
        while not (await asyncio.wait([end], timeout=0.02))[0]:
            writer.write(b"X-More: yes\r\n")
            lines += 1
        assert lines < 100
        assert here.closed == {"request": 1}


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
async def test_a_connection_may_be_idle_longer_after_an_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(listeners, "UNREAD_S", 60.0)
    async with listening(8) as here:
        reader, writer = await here.asks()
        await answered(reader)
        silent, _ = await here.tls()  # connects later and is closed earlier
        assert await until_closed(silent)
        writer.write(GET % b"")
        assert await answered(reader) == b"served"


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
@pytest.mark.parametrize("name", ["peer", "admin"])
async def test_an_answer_that_is_read_slowly_arrives_whole(name) -> None:
    """Reading takes longer than any limit, and the node has closed the connection long before."""
    async with listening(8, name=name) as here:
        reader, writer = await here.tls()
        writer.write(b"GET /much HTTP/1.1\r\nHost: vault\r\nConnection: close\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        for _ in range(64):
            await reader.readexactly(len(MUCH) // 64)
            await asyncio.sleep(0.06)


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
@pytest.mark.parametrize("name", ["client", "peer"])
async def test_a_connection_whose_answer_is_not_read_is_closed(name) -> None:
    async with listening(8, name=name) as here:
        _, writer = await here.asks(b"much")
        writer.write((GET % b"much") * 50)
        await until(lambda: here.open == 0)
        assert here.closed == {"request": 1}


@pytest.mark.slow
@pytest.mark.usefixtures("brief")
async def test_a_connection_stays_open_while_its_request_is_handled() -> None:
    async with listening(8) as here:
        reader, _ = await here.asks(b"hold")
        await until(lambda: here.held == 1)
        silent, _ = await here.tls()
        assert await until_closed(silent)
        assert (here.open, here.closed) == (1, {"request": 1})
        here.release.set()
        assert await answered(reader) == b"served"


async def test_a_full_listener_closes_the_connection_idle_longest() -> None:
    async with listening(3) as here:
        first, _ = await here.plain()
        idle, again = await here.asks()
        await answered(idle)
        third, _ = await here.tls()
        assert await here.answer() == b"served"
        assert await until_closed(first)
        assert (here.open, here.closed) == (3, {"room": 1})
        assert here.listener.report().is_full
        again.write(GET % b"")  # a new request makes it the most recent one
        await answered(idle)
        assert await here.answer() == b"served"
        assert await until_closed(third)
        again.write(GET % b"")
        assert await answered(idle) == b"served"


async def test_a_connection_with_a_complete_request_is_never_closed_for_another() -> None:
    async with listening(2) as here:
        both = [await here.asks(b"hold") for _ in range(2)]
        await until(lambda: here.held == 2)
        with pytest.raises(OSError):
            await here.tls()
        assert (here.open, here.closed) == (2, {"refused": 1})
        here.release.set()
        for reader, _ in both:
            assert await answered(reader) == b"served"
        assert await here.answer() == b"served"


async def test_a_missing_request_body_does_not_block_other_clients() -> None:
    async with listening(1) as here:
        reader, writer = await here.tls()
        writer.write(b"POST /body HTTP/1.1\r\nHost: vault\r\nContent-Length: 9\r\n\r\nh")
        await writer.drain()
        assert await here.answer() == b"served"
        assert await until_closed(reader)


async def test_a_client_is_served_while_many_idle_connections_come() -> None:
    async with listening(8) as here:
        crowd = [await here.plain() for _ in range(100)]
        assert [await here.answer() for _ in range(3)] == [b"served"] * 3
        assert here.open <= 8
        assert here.closed["room"] >= 95
        for reader, _ in crowd[:90]:
            assert await until_closed(reader)


async def test_closed_connections_no_longer_count_against_the_limit() -> None:
    async with listening(8) as here:
        _, gone = await here.plain()
        _, wrong = await here.plain()
        _, well = await here.asks()
        await until(lambda: here.open == 3)
        gone.transport.abort()
        wrong.write(b"this is no handshake\r\n" * 10)
        well.close()
        await until(lambda: here.open == 0)
        assert here.closed == {}


async def test_a_lower_limit_applies_from_the_next_connection() -> None:
    async with listening(8) as here:
        crowd = [await here.tls() for _ in range(6)]
        here.listener.limit = 2
        assert await here.answer() == b"served"
        assert here.open == 2
        for reader, _ in crowd[:5]:
            assert await until_closed(reader)


async def test_without_file_descriptors_an_idle_connection_is_closed_for_the_next() -> None:
    async with listening(8) as here:
        silent, _ = await here.plain()
        await until(lambda: here.open == 1)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        highest = highest_file()
        with socket.socket() as late, ExitStack() as undo:
            late.setblocking(False)
            spare = [
                os.open("/dev/null", os.O_RDONLY) for _ in range(highest)
            ]  # no descriptor is free
            for each in spare:
                undo.callback(os.close, each)
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(spare) + 1, hard))
            undo.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
            await asyncio.get_running_loop().sock_connect(late, ("127.0.0.1", here.port))
            assert await until_closed(silent)
            await until(lambda: here.open == 1)
            assert here.closed == {"room": 1}
            undo.close()
            reader, writer = await asyncio.open_connection(
                sock=late, ssl=here.client, server_hostname="vault"
            )
            here.writers.append(writer)
            writer.write(GET % b"")
            assert await answered(reader) == b"served"


@pytest.mark.parametrize("last_request", [LAST_GET, UPGRADE], ids=["http", "websocket"])
async def test_a_closing_connection_does_not_keep_untrusted_ones_open(last_request) -> None:
    """The first client never confirms the end of TLS, as when its machine has died."""

    def read_to_the_end(silent: ssl.SSLSocket) -> None:
        silent.connect(("127.0.0.1", here.port))
        silent.sendall(last_request)
        while silent.recv(4096):
            pass

    async with listening(8, name="peer") as here:
        with here.client.wrap_socket(socket.socket(), server_hostname="vault") as silent:
            await asyncio.to_thread(read_to_the_end, silent)
            await here.answer()
            assert here.open == 2
            here.listener.close_untrusted(lambda _certificate: False)
            await until(lambda: here.open == 0)


async def test_stopping_does_not_wait_for_handshakes() -> None:
    async with listening(8) as here:
        reader, _ = await here.plain()
        await until(lambda: here.open == 1)
        here.listener.stop()
        assert await until_closed(reader)
        with pytest.raises(ConnectionRefusedError):
            await here.plain()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux holds silent connections back")
def test_only_the_client_port_holds_silent_connections_back() -> None:
    for name in ("client", "peer", "admin", "ops"):
        with start._listener(name, "127.0.0.1", 0) as bound:
            held_s = bound.getsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT)
            assert bool(held_s) == (name == "client")


RECORD = b"\x16\x03\x01\x00\x01\x01"
"""A whole TLS record, after which the handshake waits for more."""


def arrives(here):
    """Connect before the listener can accept, as the kernel arranges it for a real node."""
    connection = socket.create_connection(("127.0.0.1", here.port))
    connection.send(RECORD)
    return connection


async def test_only_clients_that_speak_and_stay_use_the_credits_for_handshakes():
    pacer = HandshakePacer(Refusals())
    async with listening(100, pacer) as here:
        for number in range(SAVED_CREDITS):
            (await here.plain())[1].write(RECORD[: number % len(RECORD)])
            arrives(here).close()
        with ExitStack() as closing:
            for _ in range(SAVED_CREDITS + 1):
                closing.enter_context(arrives(here))
            await until(lambda: here.open == 2 * SAVED_CREDITS + 1)
            assert pacer.waiting == 1
            here.writers[0].write(RECORD)
            await until(lambda: pacer.waiting == 2)
            pacer.tick(0)
            pacer.tick(0)
            assert pacer.waiting == 0


async def test_the_wait_for_a_handshake_counts_only_for_the_first_request():
    clock = itertools.count(step=1000)
    async with listening(100, HandshakePacer(Refusals(), lambda: next(clock))) as here:
        reader, writer = await here.asks(b"waited")
        first_s = int(await answered(reader))
        writer.write(GET % b"waited")
        assert (round(first_s, -3), int(await answered(reader))) == (1000, 0)


async def test_a_crowd_before_tls_stays_within_the_limit_and_displaces_no_client():
    refusals = Refusals()
    async with listening(64, HandshakePacer(refusals)) as here:
        reader, writer = await here.tls()
        with ExitStack() as closing:
            for _ in range(163):
                closing.enter_context(arrives(here))
            await until(lambda: refusals.counts["cpu"] == 100)
            assert here.open == 64
            writer.write(GET % b"")
            assert await answered(reader) == b"served"
