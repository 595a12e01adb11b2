"""A listener serves the IP versions that its address names, on every kind of machine."""

import asyncio
import contextlib
import errno
import socket
import subprocess

import pytest
from aiohttp import web

from cluster.transport.listening import ALL_IPV4, caller_address, listen, local_hosts
from node.monitoring.verdict import Silent
from quorumvault_admin import local_listener, local_node
from quorumvault_admin.doctor import gather
from quorumvault_admin.probe import exporter
from tests.support import ROOT
from tests.support.name_server import name_server
from tests.support.own_network import own_network

V6_ONLY, NO_IPV6 = "ipv6/bindv6only", "ipv6/conf/all/disable_ipv6"
IPV4 = ["127.0.0.1", "127.0.0.2"]
CASES = [
    ("", "::", [*IPV4, "::1"]),
    (V6_ONLY, "::", [*IPV4, "::1"]),
    (NO_IPV6, "::", IPV4),
    ("", ALL_IPV4, IPV4),
    ("", "127.0.0.2", ["127.0.0.2"]),
    ("", "::1", ["::1"]),
]


def reached_at():
    found = []
    for host in (*IPV4, "::1"):
        with contextlib.suppress(OSError), socket.create_connection((host, 9090)):
            found.append(host)
    return found


def answering_at():
    answers = {host: local_listener.ask((host, 9090), "/")[1] for host in (*IPV4, "::1")}
    return [host for host, answer in answers.items() if not isinstance(answer, Silent)]


def while_the_probe_listens(host, work):
    async def answer(_request):
        return web.Response(text="ready")

    async def run():
        runner = web.ServerRunner(web.Server(answer))
        await runner.setup()
        try:
            await exporter._listen(runner, host, 9090)
            return await asyncio.to_thread(work)
        finally:
            await runner.cleanup()

    return asyncio.run(run())


@pytest.mark.parametrize(("sysctl", "host", "served"), CASES)
def test_a_listener_serves_exactly_its_addresses(sysctl, host, served):
    with own_network(sysctl=sysctl):
        with listen(host, 9090):
            assert reached_at() == served
        assert while_the_probe_listens(host, answering_at) == served


@pytest.mark.parametrize(("sysctl", "host"), [each[:2] for each in CASES])
def test_local_commands_the_health_check_and_deploy_reach_a_listener(sysctl, host):
    def ask():
        healthy = ROOT / "deploy/image/scripts/healthy.sh"
        subprocess.run([healthy, f"[{host}]" if ":" in host else host], check=True)
        survey = ["bash", ROOT / "quorumvault_admin/deploy/remote.sh", "survey", "9090"]
        assert subprocess.check_output([*survey, *local_hosts(host)]) == b"ready"
        return local_node.get((host, 9090), "/readyz").body

    with own_network(sysctl=sysctl):
        assert while_the_probe_listens(host, ask) == b"ready"


def test_an_older_release_that_refuses_ipv4_is_still_reached():
    def ask():
        survey = ["bash", ROOT / "quorumvault_admin/deploy/remote.sh", "survey", "9090"]
        said = subprocess.check_output([*survey, *local_hosts("::")])
        return said, local_node.get(("::", 9090), "/readyz").body

    with own_network():
        assert while_the_probe_listens("::1", ask) == (b"ready", b"ready")


@pytest.mark.parametrize(("sysctl", "served"), [("", ["127.0.0.1", "::1"]), (NO_IPV6, IPV4[:1])])
def test_the_probe_listens_on_each_address_of_a_name(monkeypatch, sysctl, served):
    with own_network(sysctl=sysctl), name_server(monkeypatch) as server:
        server.answer = "::1 127.0.0.1"
        assert while_the_probe_listens("localhost", answering_at) == served


@pytest.mark.parametrize("number", [errno.EAFNOSUPPORT, errno.EPERM])
def test_without_ipv6_in_the_kernel_only_all_addresses_fall_back(monkeypatch, number):
    class WithoutIpv6(socket.socket):
        def __init__(self, family, *arguments):
            if family == socket.AF_INET6:
                raise OSError(number, "no IPv6")
            super().__init__(family, *arguments)

    monkeypatch.setattr(socket, "socket", WithoutIpv6)
    with own_network(), listen("::", 9090):
        assert reached_at() == IPV4
        with pytest.raises(OSError, match="no IPv6"):
            listen("::1", 9091)


@pytest.mark.parametrize("other", ["127.0.0.1", "::1"])
def test_a_port_that_is_taken_in_one_version_is_a_conflict(other):
    with own_network(sysctl=V6_ONLY), listen(other, 9090):
        (found,) = gather.ports({"ops": ("::", 9090)})
    assert (found.address, found.taken) == ("[::]:9090", True)


def test_a_proxy_may_have_the_ipv4_port_only_where_the_system_separates_the_versions():
    with own_network(sysctl=V6_ONLY), listen(ALL_IPV4, 9090), listen("::", 9090):
        assert reached_at() == [*IPV4, "::1"]
        with pytest.raises(OSError, match="in use"):
            listen("::", 9090)
    with own_network(), listen(ALL_IPV4, 9090), pytest.raises(OSError, match="in use"):
        listen("::", 9090)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_a_caller_is_named_as_a_firewall_sees_it(host):
    with own_network(), listen("::", 9090) as server, socket.create_connection((host, 9090)):
        server.settimeout(60)
        accepted, address = server.accept()
        accepted.close()
    assert caller_address(address[0]) == host
