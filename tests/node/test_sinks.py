"""Sinks get every line of the trail, in order, across outages, restarts and rotations."""

from __future__ import annotations

import asyncio
import re
import select
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, suppress

import pytest
import trustme

from node.audit.lines import encode_line
from node.config.delivery import Http, LogFile, Sink, Syslog, Tls
from node.config.trust import tls_context
from node.delivery import http, sinks
from node.delivery.loop import DeliveryError
from node.monitoring.events import Query
from tests.support.node.delivery_kit import event, trail_nodes
from tests.support.node.receiver import receiving
from tests.support.waiting import until

pytestmark = pytest.mark.slow
HEADER = re.compile(rb"<109>1 \d{4}-\S+Z \S+ quorumvault - [a-z-]+ - (.*)")


@pytest.fixture
async def node(tmp_path, monkeypatch):
    async with trail_nodes(1, tmp_path, monkeypatch) as (made,):
        await made.trail.append([event(1, tenant="a\nb é"), event(2)])
        yield made


@pytest.fixture(scope="module")
def mutual_tls():
    authority = trustme.CA()
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.verify_mode = ssl.CERT_REQUIRED
    authority.configure_trust(server)
    own = authority.issue_cert("127.0.0.1")
    own.configure_cert(server)
    pair = own.cert_chain_pems[0].bytes(), own.private_key_pem.bytes()
    return server, Tls(authority.cert_pem.bytes().decode(), *pair)


async def delivered(node):
    await until(lambda: node.trail.consumers.get("s") == node.trail.head)
    return [line for _, line in await node.trail.read(0, 1000)]


async def test_a_file_continues_after_a_rotation_a_restart_and_a_torn_line(node, tmp_path):
    file = tmp_path / "audit.jsonl"
    await node.start([Sink("s", LogFile(file))])
    await delivered(node)
    rotated = file.rename(tmp_path / "audit.jsonl.1")
    await node.trail.append([event(3)])
    await delivered(node)
    await node.stop()
    file.write_bytes(file.read_bytes() + b'{"seq')
    await node.trail.append([event(4)])
    await node.start([Sink("s", LogFile(file))])
    *old, third, fourth = await delivered(node)
    assert rotated.read_bytes().splitlines() == old
    assert file.read_bytes().splitlines() == [third, b'{"seq', fourth]


async def test_a_damaged_line_does_not_hold_back_the_others(node, tmp_path):
    await node.trail.run(lambda db: db._db.execute("UPDATE lines SET line = 'x' WHERE seq = 1"))
    await node.start([Sink("s", LogFile(tmp_path / "copy"))])
    assert await delivered(node) == (tmp_path / "copy").read_bytes().splitlines()


@pytest.mark.parametrize("status", [307, 400, 503])
async def test_an_endpoint_gets_its_backlog_after_an_outage(node, mutual_tls, status):
    async with receiving(mutual_tls[0]) as endpoint:
        endpoint.status = status
        await node.trail.append(list(map(event, range(3, 200))))
        await node.start([Sink("s", Http(endpoint.url, mutual_tls[1], "Bearer x"))])
        await until(lambda: endpoint.refused > 1)
        assert node.backlog("lines") == node.trail.head
        assert node.backlog("seconds", kind="sink") > 0
        endpoint.status = 204
        lines = await delivered(node)
        await until(lambda: node.backlog("seconds", kind="sink") == 0)
        await node.stop()
    assert b"".join(body for _, body in endpoint.accepted).splitlines() == lines
    assert {headers["Authorization"] for headers, _ in endpoint.accepted} == {"Bearer x"}


@pytest.mark.parametrize("status", [429, 503])
async def test_an_endpoint_that_limits_its_requests_keeps_getting_full_batches(node, status):
    async with receiving() as endpoint:
        endpoint.status = status
        await node.trail.append(list(map(event, range(3, 200))))
        await node.start([Sink("s", Http(endpoint.url, None, None))])
        await until(lambda: endpoint.refused > 2)
        endpoint.status = 204
        await delivered(node)
    assert [len(body.splitlines()) for _, body in endpoint.accepted] == [120, 79]


@pytest.mark.parametrize("max_bytes", [500, 2_000, 20_000])
async def test_an_endpoint_with_a_size_limit_gets_its_backlog_without_an_outage(node, max_bytes):
    async with receiving() as endpoint:
        endpoint.max_bytes = max_bytes
        await node.trail.append(list(map(event, range(3, 200))))
        await node.start([Sink("s", Http(endpoint.url, None, None))])
        lines = await delivered(node)
    assert endpoint.refused
    assert b"".join(body for _, body in endpoint.accepted).splitlines() == lines
    assert node.log.newest == 0


async def test_a_line_that_is_too_large_is_reported_and_never_skipped(node):
    async with receiving() as endpoint:
        endpoint.max_bytes = 10
        await node.trail.append(list(map(event, range(3, 200))))
        await node.start([Sink("s", Http(endpoint.url, None, None))])
        await until(lambda: node.log.newest)
        assert "HTTP status 413" in node.log.page(Query()).events[0].text
        endpoint.max_bytes = 1 << 20
        lines = await delivered(node)
    batches = [body.splitlines() for _, body in endpoint.accepted]
    assert [line for batch in batches for line in batch] == lines
    assert list(map(len, batches[:3])) == [1, 2, 3]


async def test_a_sink_that_fails_on_large_batches_in_another_way_gets_its_backlog(
    node, tmp_path, monkeypatch
):
    def append(path, lines, whole=sinks._append):
        if len(lines) > 10:
            raise TimeoutError
        whole(path, lines)

    monkeypatch.setattr(sinks, "_append", append)
    await node.trail.append(list(map(event, range(3, 50))))
    await node.start([Sink("s", LogFile(tmp_path / "copy"))])
    assert await delivered(node) == (tmp_path / "copy").read_bytes().splitlines()


@pytest.mark.parametrize("secure", [False, True])
async def test_syslog_over_tcp_counts_octets(node, mutual_tls, secure):
    server_tls, tls = mutual_tls if secure else (None, None)
    received = asyncio.Queue()

    async def serve(reader, writer):
        received.put_nowait(await reader.read())
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, ssl=server_tls) as server:
        await node.start([Sink("s", Syslog(server.sockets[0].getsockname(), tls))])
        lines, data = await delivered(node), await received.get()
    for line in lines:
        length, _, data = data.partition(b" ")
        message, data = data[: int(length)], data[int(length) :]
        assert HEADER.fullmatch(message)[1] == line


async def test_lines_that_a_syslog_server_never_read_count_as_undelivered():
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection = await sinks._connect_to_syslog(*server.getsockname(), None)
        server.accept()[0].close()
        with pytest.raises(OSError, match=r"pipe|reset|not connected"):
            connection.send([encode_line(event(1))[0]])
        connection.abort()


@pytest.mark.parametrize("fault", ["refuses the client", "does not read"])
async def test_lines_that_a_tls_syslog_server_dropped_count_as_undelivered(mutual_tls, fault):
    context, tls = mutual_tls

    def serve():
        with server.accept()[0] as plain:
            with suppress(ssl.SSLError), context.wrap_socket(plain.dup(), server_side=True):
                select.select([plain], [], [])
                plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
                return
            while plain.recv(9000):  # as a TCP proxy in front of the server would
                pass

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as pool:
        pool.submit(serve)
        target = Syslog(server.getsockname(), tls if "read" in fault else Tls(tls.authorities))
        connection = await sinks._connect_to_syslog(*target.address, target.tls)
        with pytest.raises(OSError):
            connection.send([encode_line(event(1))[0]])
        connection.abort()


async def test_a_local_syslog_socket_gets_one_datagram_for_each_line(node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the path of a socket has at most 107 bytes
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as server:
        server.bind("log")
        await node.start([Sink("s", Syslog("log"))])
        for line in await delivered(node):
            assert HEADER.fullmatch(server.recv(9000))[1] == line


async def test_a_server_with_a_foreign_certificate_is_refused(mutual_tls):
    other = Tls(trustme.CA().cert_pem.bytes().decode())
    async with receiving(mutual_tls[0]) as endpoint:
        address = "127.0.0.1", int(re.findall(r":(\d+)", endpoint.url)[0])
        for target in (Http(endpoint.url, other), Syslog(address, other)):
            with pytest.raises(DeliveryError, match="certificate verify failed"):
                await sinks.probe_sink(Sink("s", target))


async def test_the_systems_authorities_are_read_again_only_after_a_change(tmp_path, monkeypatch):
    authority, server = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(server)
    monkeypatch.setenv("SSL_CERT_FILE", str(bundle := tmp_path / "system.pem"))
    trustme.CA().cert_pem.write_to_path(bundle)
    async with (
        receiving(server) as endpoint,
        aclosing(http.HttpClient(Http(endpoint.url, Tls()))) as client,
    ):
        with pytest.raises(DeliveryError, match="certificate verify failed"):
            await client.post(b"", {})
        authority.cert_pem.write_to_path(bundle, append=True)
        with ThreadPoolExecutor() as pool:
            assert len(set(pool.map(tls_context, [Tls()] * 20))) == 1
        await client.post(b"", {})
        trustme.CA().cert_pem.write_to_path(bundle)
        with pytest.raises(DeliveryError, match="certificate verify failed"):
            await client.post(b"", {})


async def test_a_silent_server_times_out(monkeypatch):
    monkeypatch.setattr(http, "SEND_S", 0.05)
    monkeypatch.setattr(sinks, "SOCKET_S", 0.05)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        for target in (Http(f"http://127.0.0.1:{address[1]}"), Syslog(address)):
            with pytest.raises(DeliveryError, match="does not answer"):
                await sinks.probe_sink(Sink("s", target))
