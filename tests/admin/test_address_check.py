"""`doctor` and the probe find the address that a working one hides."""

import asyncio
import contextlib
import json
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from cluster.membership.cluster_file import NodeEntry
from cluster.transport import names
from cluster.transport.listening import listen
from node.config.schema import Listen
from quorumvault.connection import load
from quorumvault_admin import address_check
from quorumvault_admin.doctor import gather_online, ip_versions, judge_online
from quorumvault_admin.probe.exporter import ProbeMetrics
from quorumvault_admin.probe.rounds import Probe
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_engines.tls import new_context, trusting
from tests.support.name_server import name_server
from tests.support.own_network import own_network

NAME, GOOD, STALE, V4, V6 = "vault.test", "127.0.0.1", "127.0.0.2", "192.0.2.1", "2001:db8::1"


@pytest.fixture
def publish(monkeypatch):
    """Gives every name these addresses from now on."""

    def change(*addresses):
        server.answer = " ".join(addresses)
        names._names.clear()

    with name_server(monkeypatch) as server:
        yield change


@pytest.fixture
def named(served, monkeypatch):
    """Node 2 has a name. Returns the connection file."""
    monkeypatch.setenv("no_proxy", "*")
    served.certify(2, host=NAME)
    path = served.connection_file()
    path.write_text(path.read_text().replace(served.urls[2], served.urls[2].replace(GOOD, NAME)))
    return path


@pytest.mark.parametrize(
    ("addresses", "code", "states"),
    [([GOOD], Exit.OK, []), ([GOOD, STALE], Exit.DEGRADED, ["ok", "failed"])],
)
def test_the_probe_reports_a_stale_record(named, publish, addresses, code, states):
    publish(*addresses)
    done = CliRunner().invoke(app, ["probe", f"--connection={named}", "--node=2", "-o", "json"])
    (node,) = json.loads(done.stdout)["nodes"]
    assert (done.exit_code, node["well"]) == (code, True)
    assert [each["state"] for each in node["addresses"]] == states


def test_the_metric_of_an_address_leaves_with_its_record(named, publish):
    probe, metrics = Probe(load(named), "probe-kept", 30, 2), ProbeMetrics()

    async def stale_after_a_round(*addresses):
        publish(*addresses)
        metrics.add([each async for each in probe.round(keep_key=True)])
        labels = {"node": "2", "dc": "dc-2"}
        value = metrics.registry.get_sample_value
        assert value("quorumvault_probe_success", labels) == 1
        return value("quorumvault_probe_address_success", labels | {"address": STALE})

    assert asyncio.run(stale_after_a_round(GOOD, STALE)) == 0
    assert asyncio.run(stale_after_a_round(GOOD)) is None


def online(url, context):
    node = SimpleNamespace(node=2, seat=2, dc="dc-2", client=url, admin=url, ops=None)
    return gather_online.gather(SimpleNamespace(nodes={2: node}, context=context, name="test"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stalls", "cause"),
    [(False, "Connection refused"), pytest.param(True, "no answer", marks=pytest.mark.slow)],
)
def test_doctor_names_the_address_and_the_cause(named, served, publish, stalls, cause):
    publish(GOOD, STALE)
    url = load(named).endpoints[1].url
    with listen(STALE, int(url.rpartition(":")[2])) if stalls else contextlib.nullcontext():
        warning, rest = judge_online.addresses(online(url, trusting(served.ca.read_text())))
    assert (warning.level, rest.level) == ("warn", "ok")
    assert warning.found.startswith(f"node 2 (dc-2) at {STALE}: failed (")
    assert cause in warning.found


LINK = (
    "link add wan type veth peer name hub",
    "link set wan up",
    "link set hub up",
    "route add ::/0 dev wan",
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("network", "state"),
    [
        ((), "not checked"),
        ((*LINK, "address add fe80::9/64 dev wan nodad"), "not checked"),
        ((*LINK, "address add fd00::9/64 dev wan nodad"), "not checked"),
        ((*LINK, "address add 2001:db8:9::9/64 dev wan nodad"), "failed"),
    ],
)
def test_an_ip_version_that_this_machine_lacks_is_not_checked(publish, network, state):
    publish(V4, V6)
    with own_network(*network):
        found = asyncio.run(address_check.try_each(new_context(), f"https://{NAME}", 1))
    assert [each[:2] for each in found] == [(V4, "not checked"), (V6, state)]
    assert not address_check.hidden_failures(found)


def test_doctor_does_not_fail_a_listener_that_it_cannot_check(publish):
    publish(V6)
    with own_network():
        client, admin, _ = judge_online.listeners(online(f"https://{NAME}:1", new_context()))
    assert client.level == admin.level == "warn"
    assert client.found.endswith(f"{V6}: not checked (this machine has no IPv6 route to it)")


ALL = ["client", "peer", "admin", "ops"]


@pytest.mark.parametrize(
    ("bound", "records", "proxy", "warned"),
    [
        ("0.0.0.0:", [V4, V6], "", ["client"]),
        ("0.0.0.0:", [V6], "", ALL),
        ("0.0.0.0:", ["127.0.1.1", V6], "", ["client"]),
        (f"{NAME}:", [V6, V4], "", ["client"]),
        ("0.0.0.0:", [V4], "", []),
        ("0.0.0.0:", [V4, "64:ff9b::c000:201", "fe80::1", "::1"], "", []),
        ("0.0.0.0:", [V6], "127.0.0.1:1", []),
        ("[::]:", [V4, V6], "", []),
        ("10.0.0.1:", [V4], "", []),
        (f"[{V6}]:", ["127.0.1.1"], "", []),
        ("127.0.0.1:", [V6], "", []),
    ],
)
def test_doctor_says_which_listener_lacks_an_ip_version(publish, bound, records, proxy, warned):
    publish(*records)
    config = SimpleNamespace(listen=Listen(*[f"{bound}1"] * 4), self_check_address=proxy)
    entry = NodeEntry(1, 1, "dc", *[f"{NAME}:1"] * 4)
    warnings = [each for each in ip_versions.examine(config, entry) if each.level != "ok"]
    assert {each.check for each in warnings} == {f"IP versions {name}" for name in warned}
    assert all('"[::]:1"' in each.next_step and "firewall" in each.next_step for each in warnings)
    assert any(each.is_unreachable for each in ip_versions.gaps(config, entry)) == (warned == ALL)
