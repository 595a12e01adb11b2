"""One bad address of a name hides no good one, on any outgoing connection of a node or command."""

from __future__ import annotations

import asyncio
import errno
import itertools
import socket
import ssl
from contextlib import AsyncExitStack, closing, suppress

import pytest

from cluster.transport import dial, http_client, names
from cluster.transport.certificates import create_authority, node_uri, server_context
from cluster.transport.tcp import NO_TLS, SEGMENT_BYTES
from node.api import key_sets
from node.config import tls_files
from node.config.delivery import Http, Sink, Syslog, Tls
from node.config.tenants import KeySetUrl
from node.delivery import http, sinks
from node.delivery.loop import DeliveryError
from node.status.self_check import listener_problem
from quorumvault_admin import https
from quorumvault_admin.doctor import key_exchange
from tests.support.cluster.link_mesh import CLUSTER_ID, Mesh, write_tls
from tests.support.name_server import name_server
from tests.support.node.receiver import receiving
from tests.support.waiting import until

pytestmark = pytest.mark.slow

GOOD, BAD = "127.0.0.1", "127.0.0.2"
TO_NODES = ("link", "snapshot", "self_check", "command")
USES = (*TO_NODES, "key_set", "sink", "syslog")
FAULTS = ("refuses", "stalls", "closes", "is a stranger")


class Network:
    """Node 2 and a receiver listen at GOOD. Each of USES returns its problem or an empty string."""

    host = "localhost"

    async def start(self, root, running, dns):
        self.running, self.dns, self.mesh = running, dns, Mesh(root)
        self.sockets, self.tried, self.stolen = [], [], b""
        running.push_async_callback(self.mesh.stop)
        two = self.mesh.node(2)
        await two.listen()
        two.links._incoming.start(print)
        (two.directory / "out-1").write_bytes(b"state")
        self.peer_port = int(self.mesh.cluster.node(2).peer.split(":")[1])
        self.authority = self.mesh.authority.cert_pem.decode()
        self.context = ssl.create_default_context(cadata=self.authority)
        self.port = await self.receive(server_context(self.mesh.tls(2), require_client=False))

    async def receive(self, tls):
        self.receiver = await self.running.enter_async_context(receiving(tls))
        return int(self.receiver.url.split("/")[2].split(":")[1])

    async def add_bad_address(self, fault):
        async def serve(reader, writer):
            with closing(writer), suppress(OSError):
                if fault != "closes":
                    data = await reader.read()
                    self.stolen += data if tls else b""

        self.dns.answer, files = f"{BAD} {GOOD}", None
        if fault == "is a stranger":
            files = write_tls(self.mesh.root / "x", create_authority("x"), node_uri(CLUSTER_ID, 2))
        elif fault == "is another node":
            files = self.mesh.tls(3)
        tls = files and server_context(files, require_client=False)
        for port in (self.port, self.peer_port) if fault != "refuses" else ():
            server = await asyncio.start_server(serve, BAD, port, ssl=tls)
            await self.running.enter_async_context(server)

    @property
    def url(self):
        return f"https://{self.host}:{self.port}/in"

    def node(self):
        return self.mesh.node(1, addresses={2: f"{self.host}:{self.peer_port}"})

    async def link(self):
        node = self.node()
        node.links.start(node.heard)
        await until(lambda: node.heard.up or node.links.report()[0].last_error)
        await node.stop()
        return node.links.report()[0].last_error

    async def snapshot(self):
        node, done = self.node(), asyncio.Future()
        (node.directory / "in-1").unlink(missing_ok=True)
        node.links.fetch_snapshot(2, "out-1", "in-1", size=5, done=done.set_result)
        return "" if await done else "not fetched"

    async def self_check(self):
        pair = tls_files.read(self.mesh.tls(2))
        return await listener_problem(f"{self.host}:{self.port}", self.host, pair)

    async def command(self, **options):
        (answer,) = await asyncio.to_thread(
            https.get_all, self.context, [self.url], nodes=[2], **options
        )
        return getattr(answer, "reason", "")

    async def key_set(self):
        with pytest.raises(key_sets.FetchError) as raised:
            await key_sets.fetch(KeySetUrl(self.url, self.authority), float)
        return str(raised.value).removeprefix("answers with HTTP status 204")

    async def sink(self, target=None):
        try:
            await sinks.probe_sink(Sink("s", target or Http(self.url, Tls(self.authority))))
        except DeliveryError as error:
            return str(error)
        return ""

    async def syslog(self):
        return await self.sink(Syslog((self.host, self.port), Tls(self.authority)))


@pytest.fixture
async def network(tmp_path, monkeypatch):
    made, connect = Network(), socket.socket.connect

    def record(channel, address):
        if address[1] in (made.port, made.peer_port):
            assert channel.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) == SEGMENT_BYTES
            made.tried.append(address[0])
            made.sockets.append(channel)
        connect(channel, address)

    monkeypatch.setattr(dial, "HANDSHAKE_PATIENCE_S", 0.1)
    with name_server(monkeypatch) as dns:
        async with AsyncExitStack() as running:
            await made.start(tmp_path, running, dns)
            monkeypatch.setattr(socket.socket, "connect", record)
            yield made
            await until(lambda: all(each.fileno() < 0 for each in made.sockets))


@pytest.fixture
def be_patient(monkeypatch):
    """After this call, a working address is never overtaken, however busy the machine is."""
    return lambda: monkeypatch.setattr(dial, "TCP_PATIENCE_S", 60)


@pytest.mark.parametrize(
    ("use", "fault"),
    [*itertools.product(USES, FAULTS), *itertools.product(TO_NODES, ["is another node"])],
)
async def test_the_good_address_is_reached_and_comes_first_next_time(
    network, be_patient, use, fault
):
    await network.add_bad_address(fault)
    assert await getattr(network, use)() == ""
    be_patient()
    assert await getattr(network, use)() == ""
    assert (network.tried, network.stolen) == ([BAD, GOOD, GOOD], b"")


@pytest.mark.parametrize("use", USES)
async def test_a_healthy_server_gets_one_connection(network, be_patient, use):
    be_patient()
    network.dns.answer = f"{GOOD} {BAD}"
    assert (await getattr(network, use)(), network.tried) == ("", [GOOD])


@pytest.mark.parametrize("use", USES)
async def test_a_machine_without_ipv6_uses_the_other_address(network, monkeypatch, use):
    initialize = socket.socket.__init__

    def refuse_ipv6(channel, family=-1, *arguments, **options):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "no IPv6")
        initialize(channel, family, *arguments, **options)

    monkeypatch.setattr(socket.socket, "__init__", refuse_ipv6)
    network.dns.answer = f"::1 {GOOD}"
    assert (await getattr(network, use)(), network.tried) == ("", [GOOD])


@pytest.mark.parametrize("use", USES)
async def test_a_failure_names_each_address_and_a_corrected_record_is_used(
    network, monkeypatch, caplog, use
):
    monkeypatch.setattr(names, "REUSE_S", 0)
    monkeypatch.setattr(names, "PATIENCE_S", 60)
    await network.add_bad_address("is a stranger")
    network.dns.answer = f"127.0.0.3 {BAD}"
    said = await getattr(network, use)() + caplog.text
    port = network.peer_port if use in ("link", "snapshot") else network.port
    assert "certificate verify failed" in said
    assert f"(at {BAD}:{port}); Connection refused (at 127.0.0.3:{port})" in said
    network.dns.answer = GOOD
    assert await getattr(network, use)() == ""


@pytest.mark.parametrize("use", USES)
async def test_a_final_dot_reaches_the_lookup_but_not_tls(network, use):
    network.host = "localhost."
    assert (await getattr(network, use)(), network.dns.asked) == ("", {"localhost."})


async def test_a_command_can_ask_one_address_of_a_name(network):
    await network.add_bad_address("stalls")
    assert NO_TLS in await network.command(addresses=[BAD], timeout_s=2)
    assert await network.command(addresses=[GOOD]) == ""
    assert (network.tried, network.dns.lookups) == ([BAD, GOOD], 0)


@pytest.mark.parametrize("fault", ["refuses", "stalls", "closes"])
async def test_doctor_learns_the_key_exchange_at_the_good_address(network, fault):
    await network.add_bad_address(fault)
    group = await asyncio.to_thread(key_exchange.with_listener, network.url)
    assert group in key_exchange.GROUPS.values()
    assert network.tried == [BAD, GOOD]


async def test_a_link_leaves_an_address_that_fails_after_tls(network, be_patient):
    be_patient()
    await network.add_bad_address("refuses")

    async def refuse(reader, writer):
        with closing(writer), suppress(OSError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 503 Stopping\r\nContent-Length: 0\r\n\r\n")
            await reader.read()

    tls = server_context(network.mesh.tls(2), require_client=False)
    async with await asyncio.start_server(refuse, BAD, network.peer_port, ssl=tls):
        assert "503" in await network.link()
        assert await network.link() == ""


@pytest.mark.parametrize("fault", ["stalls", "closes"])
async def test_without_tls_the_next_request_goes_to_another_address(
    network, be_patient, monkeypatch, fault
):
    be_patient()
    network.port = await network.receive(None)
    await network.add_bad_address(fault)
    target = Http(network.url.replace("https", "http"))
    with monkeypatch.context() as patch:
        patch.setattr(http, "SEND_S", 2)
        assert await network.sink(target)
    assert (await network.sink(target), network.tried) == ("", [BAD, GOOD])


@pytest.mark.parametrize("repeatedly", [False, True], ids=["once", "at every later step"])
async def test_a_race_that_is_cancelled_at_any_step_closes_all_sockets(
    network, monkeypatch, repeatedly
):
    async def get():
        async with http_client.get(network.context, network.url) as response:
            return response.status

    await network.add_bad_address("stalls")
    await names.look_up(network.host)
    monkeypatch.setattr(names, "REUSE_S", 600)
    monkeypatch.setattr(dial, "TCP_PATIENCE_S", 0)
    monkeypatch.setattr(dial, "HANDSHAKE_PATIENCE_S", 0)
    for steps in itertools.count():
        dial._failures.clear()
        request = asyncio.create_task(get())
        for _ in range(steps):
            await asyncio.sleep(0)
        if request.done():
            break
        while request.cancel() and repeatedly:  # noqa: ASYNC110 - this counts the loop's steps
            await asyncio.sleep(0)
        await asyncio.wait([request])
        assert request.cancelled()
        await until(lambda: all(each.fileno() < 0 for each in network.sockets), 10)
    assert request.result() == 204


def test_the_families_take_turns_and_the_latest_failure_comes_last(monkeypatch):
    def order():
        return [each.address for each in dial._in_order("h", 1, ["::1", "::2", GOOD, BAD, BAD])]

    monkeypatch.setattr(dial, "_failures", {})
    assert order() == ["::1", GOOD, "::2", BAD]
    for address in (GOOD, "::1"):
        dial.Destination("h", 1, address).mark_failed()
    dial.Destination("h", 2, "::2").mark_failed()
    assert order() == ["::2", BAD, GOOD, "::1"]
