"""One bad address of a node's name never hides a good one from the Python SDK."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
from urllib.parse import urlsplit

import pytest

from node.listeners import accept_with_first_byte
from quorumvault import Endpoint
from quorumvault._io import connector
from quorumvault._io.messages import Race, Request
from quorumvault._io.proxy import proxy_for
from quorumvault._io.transport import Transport

NAME, GOOD, BAD, CLOSED = "vault.test", "127.0.0.1", "127.0.0.2", "127.0.0.3"
CLOSED_V6 = f"::ffff:{CLOSED}"
"""Unlike ::1, this address also exists in a container without IPv6."""


class NamedNode:
    """Node 1 at the address GOOD, under a name with a final dot whose addresses a test chooses."""

    def __init__(self, served):
        served.certify(1, host=NAME)
        self.port = urlsplit(served.urls[1]).port
        self.transport = Transport([Endpoint(f"https://{NAME}.:{self.port}")], served.ca, None)
        self.addresses, self.lookups = [], []
        self._look_up = socket.getaddrinfo

    def look_up(self, name, *rest):
        self.lookups.append(name)
        if not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "unknown name")
        return [found for each in self.addresses for found in self._look_up(each, *rest)]

    async def connect(self, race=None):
        self.transport.retire_connections()
        request = Request("GET", "/v1/vault", connect_only=True)
        return await self.transport.send(0, request, 60, {"X-Request-Id": "1"}, race)

    @contextlib.asynccontextmanager
    async def stranger(self, *, stalls=False):
        """A server at the address BAD. Yields an event that its first handshake sets."""
        reached, tasks = asyncio.Event(), []

        async def serve(reader, writer):
            tasks.append(asyncio.current_task())
            with contextlib.closing(writer), contextlib.suppress(OSError):
                await reader.read(1)
                reached.set()
                if stalls:
                    await reader.read()

        async with await asyncio.start_server(serve, BAD, self.port):
            yield reached
            await asyncio.gather(*tasks)


@pytest.fixture
async def node(served, monkeypatch):
    named = NamedNode(served)
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(socket, "getaddrinfo", named.look_up)
    monkeypatch.setattr(connector, "_failed_at", {})
    monkeypatch.setattr(connector, "HEAD_START_S", 60)
    monkeypatch.setattr("quorumvault._io.resolver.KEEP_S", 600)
    yield named
    await named.transport.close()


@pytest.fixture
async def tcp(monkeypatch):
    """Takes the seconds by which TCP to each address is delayed, and lists the tries."""
    loop, tries = asyncio.get_running_loop(), []
    connect = loop.sock_connect

    def delay(seconds):
        async def delayed(sock, address):
            tries.append(address[0])
            await asyncio.sleep(seconds.get(address[0], 0))
            await connect(sock, address)

        monkeypatch.setattr(loop, "sock_connect", delayed)
        return tries

    return delay


async def test_a_healthy_node_is_looked_up_once_with_its_final_dot(node, tcp):
    node.addresses, tries = [GOOD], tcp({})
    assert (await node.connect(Race(0))).outrun
    assert (await node.connect()).connected
    assert (await node.connect()).connected
    assert (node.lookups, tries) == ([f"{NAME}."], [GOOD] * 3)


async def test_a_request_that_is_outrun_tries_no_further_address(node):
    node.addresses = [GOOD, CLOSED]
    assert (await node.connect(Race(0))).outrun


@pytest.mark.skipif(
    sys.platform != "linux", reason="other systems wake a node for every connection"
)
async def test_a_connection_that_is_outrun_does_not_wake_the_node(node):
    node.addresses = [BAD]
    with socket.create_server((BAD, node.port)) as listener:
        accept_with_first_byte(listener)
        assert (await node.connect(Race(0))).outrun
        await node.transport.close()
        with socket.create_connection((BAD, node.port)) as later:
            later.sendall(b"x")
            with listener.accept()[0] as first:
                assert first.recv(1) == b"x"


async def test_a_failed_address_does_not_hide_a_more_distant_one(node, tcp):
    node.addresses = [BAD]
    async with node.stranger():
        assert f"({BAD}: " in (await node.connect()).detail
        node.addresses, tries = [BAD, GOOD], tcp({GOOD: 0.3})
        assert (await node.connect()).connected
        assert (await node.connect()).connected
    assert tries == [GOOD, GOOD]


async def test_a_stalled_handshake_goes_on_while_the_next_uses_another_address(
    node, tcp, monkeypatch
):
    monkeypatch.setattr(connector, "STALLED_S", 0)
    node.addresses = [BAD, GOOD]
    tcp({GOOD: 600})
    async with node.stranger(stalls=True) as reached:
        stalled = asyncio.create_task(node.connect())
        await reached.wait()
        tcp({})
        assert (await node.connect()).connected
        assert stalled.cancel()


@pytest.mark.parametrize("other", ["refuses", "is silent"])
async def test_an_address_that_has_failed_is_used_if_the_other_one(
    node, served, tcp, monkeypatch, other
):
    node.addresses = [GOOD]
    served.certify(1, host="other.test")
    assert f"its certificate was refused ({GOOD}: " in (await node.connect()).detail
    served.certify(1, host=NAME)
    node.addresses = [GOOD, CLOSED]
    tries = tcp({CLOSED: 600 * (other == "is silent")})
    if other == "is silent":
        monkeypatch.setattr(connector, "HEAD_START_S", 0.05)
    assert (await node.connect()).connected
    tries.clear()
    assert (await node.connect()).connected
    assert tries[0] == GOOD


async def test_after_an_unreachable_address_the_oldest_failure_comes_first(node, tcp):
    node.addresses, tries = [CLOSED, BAD, GOOD], tcp({})
    for address in (GOOD, BAD):
        connector._note_failure(f"{NAME}.", node.port, address)
    assert (await node.connect()).connected
    assert next(each for each in tries if each != CLOSED) == GOOD


async def test_a_failed_handshake_is_not_reported_with_the_cause_of_another_address(node):
    node.addresses = [BAD, CLOSED]
    async with node.stranger():
        detail = (await node.connect()).detail
    assert detail == f"cannot connect ({BAD}: the handshake failed, {CLOSED}: Connection refused)"


@pytest.mark.parametrize(
    ("addresses", "cause"),
    [
        ([], "the name lookup failed: unknown name"),
        ([CLOSED], f"{CLOSED}: Connection refused"),
        ([BAD, CLOSED], f"{BAD} and {CLOSED}: Connection refused"),
        ([CLOSED_V6, CLOSED], f"{CLOSED_V6}: Connection refused, {CLOSED}: Connection refused"),
    ],
)
async def test_a_failure_names_its_cause_and_leads_to_a_new_lookup(node, addresses, cause):
    node.addresses = addresses
    assert (await node.connect()).detail == f"cannot connect ({cause})"
    node.addresses = [GOOD]
    assert (await node.connect()).connected


@pytest.mark.parametrize(
    ("no_proxy", "host", "is_direct"),
    [
        ("other, 2001:db8::1", "[2001:db8::1]:8443", True),
        ("2001:DB8:0::1", "[2001:db8::1]", True),
        ("[2001:db8::1]", "[2001:db8::1]:8443", True),
        ("[2001:db8::1]:8443", "[2001:db8::1]:8443", True),
        ("[2001:db8::1]:443", "[2001:db8::1]:8443", False),
        ("2001:db8::1", "[2001:db8::1:2]", False),
        ("vault.test", "a.vault.test.:8443", True),
        ("vault.test:8443", "vault.test.:8443", True),
        ("vault.test.", "vault.test:8443", True),
        ("ault.test.,,", "vault.test.", False),
        ("", "localhost.", True),
    ],
)
def test_no_proxy_needs_neither_brackets_nor_a_final_dot(monkeypatch, no_proxy, host, is_direct):
    monkeypatch.setenv("https_proxy", "127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert (proxy_for(f"https://{host}") is None) == is_direct
