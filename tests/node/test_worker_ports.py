"""The peer port and the client port of nodes with several workers, all in this process."""

import asyncio
import socket
import ssl
from contextlib import AsyncExitStack, closing
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web

from cluster.duties import Supervisor
from cluster.membership.cluster_file import split_address
from cluster.raft.messages import HostFrame, RaftMessages, decode_frame, encode_frame
from cluster.storage.snapshot_dir import SnapshotDirectory
from cluster.transport import outgoing
from cluster.transport.framing import (
    HOST_CHANNEL,
    LINK_PATH,
    LINK_VERSIONS,
    SERVICE_CHANNEL,
    WORKER_HEADER,
)
from cluster.transport.links import PeerLinks
from cluster.transport.server_name import server_name
from cluster.workers import WorkerSlot
from node.listeners import Listeners
from node.workers import dealer
from node.workers.mesh import Mesh
from tests.support.cluster import link_mesh
from tests.support.cluster.client_hello import client_hello
from tests.support.node.api_client import until_closed
from tests.support.waiting import until

SHARDS = 8


class Nodes(link_mesh.Mesh):
    def __init__(self, root):
        super().__init__(root, shards=SHARDS)
        self.running = {1: AsyncExitStack(), 2: AsyncExitStack()}

    async def start(self, node, count):
        """Start or restart a node; returns its workers."""
        await self.running[node].aclose()
        entry = self.cluster.node(node)
        bound = {
            x: socket.create_server(split_address(getattr(entry, x))) for x in ("client", "peer")
        }
        return [await self._worker(node, ends, bound) for ends in Mesh(count).ends]

    async def _worker(self, node, ends, bound):
        async def answer(_request):
            return web.Response(text=str(ends.index))

        running, slot = self.running[node], WorkerSlot(ends.index, ends.count, SHARDS)
        running.callback(ends.close)
        folder = self.root / f"{node}-{ends.index}-{ends.count}"
        folder.mkdir(exist_ok=True)
        for shard in slot.shards:
            (folder / f"out-{shard}").write_bytes(b"state")
        links = PeerLinks(
            self.cluster, node, self.tls(node), SnapshotDirectory(folder), Supervisor(), worker=slot
        )
        listeners, heard = Listeners(bound, 8, ends, SHARDS), link_mesh.Heard()
        await listeners.listen_to_peers(running, links.routes(), links.server_context)
        await listeners.listen(running, "client", answer, None)
        links.start(heard)
        running.push_async_callback(links.stop)
        return SimpleNamespace(slot=slot, links=links, heard=heard, listeners=listeners)

    async def connect(self):
        return await asyncio.open_connection(*split_address(self.cluster.node(1).peer))


@pytest.fixture
async def nodes(tmp_path, monkeypatch):
    monkeypatch.setattr(outgoing, "BACKOFF_MAX_MS", outgoing.BACKOFF_MIN_MS)
    made = Nodes(tmp_path)
    async with made.running[1], made.running[2]:
        yield made


def heard_shards(worker):
    found = []
    for _, channel, payload in worker.heard.frames:
        host = channel == HOST_CHANNEL
        found += dict(decode_frame(payload).items[0].messages) if host else payload
    return sorted(found)


async def check_every_shard(senders, receivers):
    """Host frames, service frames and fetches reach the worker of their shard, once."""
    to = receivers[0].links.node_id
    await until(lambda: all(each.links.connected(to) for each in senders))
    for sender in senders:
        links, shards = sender.links, sender.slot.shards
        frame = HostFrame(1, [RaftMessages([(shard, b"m") for shard in shards])])
        assert links.send(to, HOST_CHANNEL, encode_frame(frame))
        routes = [links.route(to, shard.to_bytes(8)) for shard in range(SHARDS)]
        assert tuple(shard for shard in range(SHARDS) if routes[shard] is not None) == shards
        for shard in shards:
            assert links.send(to, SERVICE_CHANNEL, bytes([shard]), routes[shard])
        done, last = asyncio.Future(), shards[-1]
        links.fetch_snapshot(to, f"out-{last}", "in-1", shard=last, size=5, done=done.set_result)
        assert await done
    await until(lambda: sum(len(heard_shards(each)) for each in receivers) >= 2 * SHARDS)
    for each in receivers:
        assert heard_shards(each) == sorted(each.slot.shards * 2)
        each.heard.frames.clear()


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.sample(1)
async def test_links_follow_a_peer_that_restarts_with_other_numbers_of_workers(nodes, count):
    ones, sent = await nodes.start(1, count), 0
    for restarts, other in enumerate((4, 3, 1, 8)):
        twos = await nodes.start(2, other)
        await until(lambda n=restarts: all(len(each.heard.down) >= n for each in ones))
        assert ones[0].links.report()[0].frames == sent
        await check_every_shard(ones, twos)
        await check_every_shard(twos, ones)
        before, sent = sent, ones[0].links.report()[0].frames
        assert sent > before


@pytest.mark.gate
async def test_answers_of_one_worker_do_not_hide_that_another_is_silent(nodes):
    twos, (one,) = await nodes.start(2, 2), await nodes.start(1, 1)
    await until(lambda: one.heard.up)
    await until(lambda: twos[0].links._incoming._open)
    for transport in twos[0].links._incoming._open:
        transport.pause_reading()
    async with asyncio.timeout(outgoing.DEAD_AFTER_S + 1):
        while not one.heard.down:
            one.links.answered(2, 0.01)
            await asyncio.sleep(0.05)


async def test_a_peer_is_down_while_one_of_its_workers_refuses_the_certificate(nodes):
    twos, (one,) = await nodes.start(2, 2), await nodes.start(1, 1)
    await until(lambda: one.heard.up)
    twos[1].listeners.set_context("peer", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    twos[1].listeners.close_untrusted(lambda _certificate: False)
    await until(lambda: "cannot connect" in one.links.report()[0].last_error)
    assert (one.heard.up, one.heard.down) == ([2], [2])
    assert not one.links.send(2, SERVICE_CHANNEL, b"x")
    twos[1].listeners.set_context("peer", twos[1].links.server_context)
    await check_every_shard([one], twos)


@pytest.mark.parametrize("greeting", ["0/2", "2/2", "0/0", "8/9", "1", "-1/2", ""])
async def test_a_greeting_without_a_shard_of_the_worker_is_refused(nodes, greeting):
    await nodes.start(1, 2)
    url = f"https://{nodes.cluster.node(1).peer}{LINK_PATH}"
    options = {
        "ssl": nodes.node(2).links.contexts[0],
        "server_hostname": server_name(7),
        "protocols": LINK_VERSIONS,
    }
    async with aiohttp.ClientSession() as session:
        await (await session.ws_connect(url, headers={WORKER_HEADER: "1/2"}, **options)).close()
        with pytest.raises(aiohttp.WSServerHandshakeError, match=r"^400"):
            await session.ws_connect(url, headers={WORKER_HEADER: greeting}, **options)


def peer_listener(worker):
    return worker.listeners.report()[0]


async def test_a_hello_in_pieces_reaches_its_worker(nodes):
    workers, hello = await nodes.start(1, 2), client_hello(server_name(7))
    reader, writer = await nodes.connect()
    with closing(writer):
        for byte in hello:
            writer.write(bytes([byte]))
            await asyncio.sleep(0)
        assert await reader.read(1) == hello[:1]
        assert [peer_listener(each).open for each in workers] == [0, 1]


@pytest.mark.parametrize("sent", [0, 3, 50])
async def test_an_unfinished_hello_has_a_time_limit(nodes, monkeypatch, sent):
    monkeypatch.setattr(dealer, "HELLO_S", 0.05)
    first, _ = await nodes.start(1, 2)
    reader, writer = await nodes.connect()
    with closing(writer):
        writer.write(client_hello(None)[:sent])
        await until_closed(reader)
    assert (peer_listener(first).open, peer_listener(first).closed["handshake"]) == (0, 1)


async def test_an_unfinished_hello_is_dropped_to_make_room_for_a_peer(nodes, monkeypatch):
    monkeypatch.setattr(dealer, "HELLO_S", 600)
    first, _ = await nodes.start(1, 2)
    listener = first.listeners._open["peer"]
    listener.limit = 1
    reader, writer = await nodes.connect()
    with closing(writer):
        writer.write(client_hello(None)[:50])
        await until(lambda: peer_listener(first).open)
        await nodes.start(2, 1)
        await until_closed(reader)
        await until(lambda: not listener._openings)
    assert peer_listener(first).closed["room"]


async def test_clients_are_distributed_evenly_among_the_listening_workers(nodes):
    async def served_by():
        async with aiohttp.request("GET", f"http://{nodes.cluster.node(1).client}") as answer:
            return int(await answer.text())

    workers = await nodes.start(1, 3)
    assert sorted(await asyncio.gather(*(served_by() for _ in range(6)))) == [0, 0, 1, 1, 2, 2]
    workers[1].listeners._sockets["client"].shutdown(socket.SHUT_RD)
    assert [await served_by() for _ in range(4)] == [0, 2, 0, 2]
