"""A slow or failing name server delays a first connection, and nothing is taken for dead."""

from __future__ import annotations

import asyncio
import itertools
import socket
import ssl
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.membership.cluster_file import split_address
from cluster.transport import names
from cluster.transport.certificates import server_context
from node.api import key_sets
from node.config import tls_files
from node.config.delivery import Http, Sink, Syslog, Tls
from node.config.files import ConfigError
from node.config.tenants import KeySetUrl
from node.delivery import sinks
from node.delivery.loop import DeliveryError
from node.delivery.probe import probe_receivers
from node.status.self_check import listener_problem
from quorumvault_admin import https
from quorumvault_admin.doctor import dns
from tests.support.cluster.link_mesh import Mesh
from tests.support.name_server import name_server
from tests.support.node.receiver import receiving
from tests.support.waiting import until

HOST = "localhost"
"""The certificates of a `Mesh` have this name."""
STATES = {
    "quick": (0, "127.0.0.1"),
    "slow": (0.03, "127.0.0.1"),
    "failing": (0, socket.EAI_AGAIN),
    "silent": (None, socket.EAI_AGAIN),
}


@pytest.fixture
def server(monkeypatch):
    with name_server(monkeypatch) as made:
        yield made


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(names, "REUSE_S", 0)
    monkeypatch.setattr(names, "PATIENCE_S", 0.005)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("states", list(itertools.product(STATES, repeat=2)), ids="-".join)
async def test_a_known_name_keeps_its_address_whatever_the_name_server_does(server, states):
    for state in ("slow", *states, *states):
        server.delay_s, server.answer = STATES[state]
        assert await asyncio.wait_for(names.look_up(HOST), 10) == ("127.0.0.1",)


async def test_callers_share_a_lookup_that_outlasts_their_limit_and_blocks_no_thread_pool(server):
    server.delay_s = None
    asked = (names.look_up(f"n{number % 40}.test", 0.01) for number in range(120))
    for error in await asyncio.gather(*asked, return_exceptions=True):
        assert "got no answer within 0.01 s; check the name servers" in str(error)
    await until(lambda: server.lookups >= 40)
    assert await asyncio.to_thread(lambda: server.lookups) == 40
    server.released.set()
    assert await names.look_up("n1.test") == ("127.0.0.1",)


@pytest.mark.usefixtures("impatient")
async def test_a_slow_name_server_can_change_and_delete_a_record(server):
    await names.look_up(HOST)
    server.delay_s, server.answer = 0.03, "127.0.0.2"

    async def until_it_is_not(address):
        async with asyncio.timeout(30):
            while (found := await names.look_up(HOST)) == (address,):  # noqa: ASYNC110
                await asyncio.sleep(0)
        return found

    assert await until_it_is_not("127.0.0.1") == ("127.0.0.2",)
    server.answer = socket.EAI_NONAME
    with pytest.raises(names.NameLookupError, match="check the name and its DNS record"):
        await until_it_is_not("127.0.0.2")


@pytest.mark.usefixtures("impatient")
async def test_a_caller_waits_for_the_lookup_if_the_addresses_go_meanwhile(server, monkeypatch):
    await names.look_up(HOST)
    server.delay_s, server.answer = None, socket.EAI_NONAME
    refresh = names._CacheEntry.refresh

    def refresh_and_forget(name, clock):
        lookup = refresh(name, clock)
        name.addresses = ()
        asyncio.get_running_loop().call_later(0.1, server.released.set)
        return lookup

    monkeypatch.setattr(names._CacheEntry, "refresh", refresh_and_forget)
    with pytest.raises(names.NameLookupError, match="check the name and its DNS record"):
        await names.look_up(HOST)


class Dialler:
    """Each method connects to a real server by name, and returns the problem or an empty string."""

    async def start(self, root, closing):
        self.mesh = mesh = Mesh(root)
        closing.push_async_callback(mesh.stop)
        await mesh.node(2).start()
        self.peer = mesh.cluster.node(2).peer.replace("127.0.0.1", HOST)
        self.authority = mesh.authority.cert_pem.decode()
        tls = server_context(mesh.tls(2), require_client=False)
        self.url, self.plain_url = [
            (await closing.enter_async_context(receiving(each))).url.replace("127.0.0.1", HOST)
            for each in (tls, None)
        ]

    async def link(self):
        node = self.mesh.node(1, addresses={2: self.peer})
        await node.start()
        await until(lambda: node.links.connected(2) or node.links.report()[0].last_error, 60)
        problem = node.links.report()[0].last_error
        await node.stop()
        del self.mesh.nodes[1]
        return problem

    async def self_check(self):
        pair = tls_files.read(self.mesh.tls(2))
        return await listener_problem(self.url.split("/")[2], HOST, pair)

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

    async def plain_sink(self):
        return await self.sink(Http(self.plain_url))

    async def plain_syslog(self):
        return await self.sink(Syslog(split_address(self.plain_url.split("/")[2])))

    async def reload(self):
        sink = Sink("s", Http(self.url, Tls(self.authority)))
        try:
            await probe_receivers(Path(), SimpleNamespace(sinks=[sink], subscriptions=[]))
        except ConfigError as error:
            return str(error)
        return ""

    async def command(self):
        context = ssl.create_default_context(cadata=self.authority)
        (answer,) = await asyncio.to_thread(https.get_all, context, [self.url], timeout_s=3)
        return getattr(answer, "reason", "")

    async def problems(self):
        found = await asyncio.gather(*(getattr(self, use)() for use in USES))
        problems = {use: problem for use, problem in zip(USES, found, strict=True) if problem}
        for problem in problems.values():
            assert f"the DNS lookup of {HOST} " in problem
            assert "check the name servers" in problem
        return set(problems)


WITHOUT_TLS = {"plain_sink", "plain_syslog"}
USES = {"link", "self_check", "key_set", "sink", "reload", "command", *WITHOUT_TLS}


@pytest.fixture
async def dialler(server, tmp_path):
    async with AsyncExitStack() as closing:
        made = Dialler()
        await made.start(tmp_path, closing)
        yield made


@pytest.mark.slow
@pytest.mark.parametrize(
    ("delay_s", "failing"),
    [
        (3.2, set()),
        pytest.param(5, set(), marks=pytest.mark.gate),
        pytest.param(10.5, {"reload"}, marks=pytest.mark.gate),
        pytest.param(20, {"reload", "command"}, marks=pytest.mark.gate),
    ],
)
async def test_only_an_operators_call_gives_up_on_a_slow_lookup(server, dialler, delay_s, failing):
    server.delay_s = delay_s
    assert await dialler.problems() == failing


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
async def test_a_failing_name_server_is_named_and_only_tls_uses_an_old_address(server, dialler):
    for state, failing in (("failing", USES), ("quick", set()), ("failing", WITHOUT_TLS)):
        server.delay_s, server.answer = STATES[state]
        assert await dialler.problems() == failing


@pytest.mark.slow
async def test_a_link_to_an_old_address_does_not_disturb_the_peer_that_has_it_now(server, dialler):
    await names.look_up(HOST)
    server.answer = socket.EAI_AGAIN
    node = dialler.mesh.node(1, addresses={3: dialler.peer})
    await node.start()
    await until(lambda: node.links.connected(2))
    failures = node.links.report()[1].failures
    await until(lambda: node.links.report()[1].failures > failures + 2)
    assert "answers as node 2" in node.links.report()[1].last_error
    assert not node.heard.down


@pytest.mark.parametrize(
    ("state", "slow_s", "level", "words"),
    [
        ("quick", 60, "ok", "was found"),
        ("slow", 0.01, "warn", "took"),
        ("failing", 60, "warn", "failed"),
    ],
)
def test_doctor_and_the_log_report_the_name_server(
    server, monkeypatch, caplog, state, slow_s, level, words
):
    monkeypatch.setattr(names, "SLOW_S", slow_s)
    server.delay_s, server.answer = STATES[state]
    (finding,) = dns.examine([HOST, "127.0.0.1", "::1", HOST])
    assert (finding.check, finding.level) == ("DNS", level)
    assert words in finding.found
    assert ("resolv.conf" in finding.next_step) == (words in caplog.text) == (level == "warn")


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("broken", ["threading.Thread.start", "socket.getaddrinfo"])
async def test_a_lookup_that_breaks_keeps_the_address_and_is_repeated(server, monkeypatch, broken):
    def refuse(*_, **__):
        raise RuntimeError("can't start new thread")

    server.delay_s, server.answer = STATES["quick"]
    known = await names.look_up(HOST)
    with monkeypatch.context() as patch:
        patch.setattr(broken, refuse)
        assert await names.look_up(HOST) == known
        with pytest.raises(names.NameLookupError, match="failed"):
            await names.look_up(HOST, fresh=True)
        finding = await dns._problem(HOST)
        assert f"{HOST} failed" in finding.found
        assert finding.next_step
    assert await names.look_up(HOST, fresh=True) == known


@pytest.mark.parametrize(
    ("host", "records", "level"),
    [
        ("a.test", {"a.test": 2, "a.test.": 1, "a.test.invalid": 2}, "warn"),
        ("a.test.", {"a.test": 2, "a.test.": 1, "a.test.invalid": 2}, "ok"),
        ("a.test", {"a.test": 1, "a.test.": 1, "a.test.invalid": 2}, "ok"),
        ("a.test", {"a.test": 2, "a.test.": 1}, "ok"),
        ("a.test", {"a.test": 2}, "ok"),
    ],
    ids=["captured", "final dot", "ndots:1", "in /etc/hosts", "completed by a search domain"],
)
def test_doctor_reports_a_name_that_a_search_domain_captures(
    server, monkeypatch, host, records, level
):
    def look_up(name, *arguments, **options):
        server.answer = f"127.0.0.{records[name]}" if name in records else socket.EAI_NONAME
        return server.getaddrinfo(name, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(names, "SLOW_S", 60)
    (finding,) = dns.examine([host])
    assert (finding.level, "final dot" in finding.next_step) == (level, level == "warn")
