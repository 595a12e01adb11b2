"""The alerts and `cluster status` agree on how many more nodes may fail."""

from __future__ import annotations

from itertools import combinations_with_replacement
from types import SimpleNamespace

import pytest
import yaml

from cluster.raft.share_servers import Shares
from cluster.storage.disk_space import SpaceLevel
from node.monitoring.client_checks import CLIENT_CHECKS
from node.monitoring.judge import judge
from node.monitoring.usable import Fitness
from node.monitoring.verdict import Silent
from tests.support.deploy.prometheus_rules import ALERTS, PROMTOOLS, run_tool, with_records
from tests.support.node import five_reports as f

TOLERATED = "quorumvault:failures_tolerated:min"
DCS = {1: "north", 2: "south", 3: "east", 4: "north", 5: "south"}
"""The two nodes that get a fault each share a data center's name with a working one."""


def fails(check, **changes):
    def change(told, node):
        told[node] = f.changed(f.failing(told[node], check, "why"), **changes)

    return change


def cut_off(told, node):
    f.cut_off(told, node)
    fails("quorum")(told, node)


def dies(told, node):
    cut_off(told, node)
    del told[node]


def joins(told, node):
    told[node] = f.with_groups(told[node], ledger_complete=False)


FAULTS = {
    "dead": dies,
    "cut off": cut_off,
    "joining": joins,
    "HSM away": fails("hsm", hsm=f.HsmReport(healthy=False, reason="")),
    "other state": fails("state-hash", hash_agreement="differs"),
    "disk full": fails("disk", room="full"),
    "disk short": fails("disk", room="short"),
    "drained": fails("serving", draining=True),
    "behind": fails("caught-up"),
    "starting": fails("raft"),
}
PAIRS = [
    *combinations_with_replacement([*FAULTS, "clock"], 2),
    *((check, check) for check in sorted(CLIENT_CHECKS - {"clock"})),
]


def gives_shares(report):
    """Ask the Raft host's own rule, for a host in the state that the report describes."""
    host = SimpleNamespace(
        config=SimpleNamespace(node_id=report.node),
        hsm=report.hsm.healthy,
        room=SpaceLevel(report.room),
        **dict.fromkeys(("stopped", "halted", "contradicted", "sibling_in_doubt"), False),
    )
    hashes = SimpleNamespace(contradicted=report.hash_agreement == "differs")
    start_check = SimpleNamespace(waiting_for="" if report.checks["raft"].ok else "its peers")
    group = SimpleNamespace(shard=0, durable_ledger=report.groups[0].ledger_complete, voters=DCS)
    return bool(Shares(host, None, hashes, start_check).served([group]))


def share_givers(told):
    """How many nodes give shares, among node 1 and those that it is connected to."""
    reached = {1, *(peer.node for peer in told[1].peers if peer.connected)}
    return sum(gives_shares(told[node]) for node in reached)


def series(told):
    """What Prometheus gets from nodes with these reports, and from the probe."""
    yield 'quorumvault_probe_timestamp_seconds{instance="probe"}', "0+60x3"
    yield "quorumvault_share_givers", f"{share_givers(told)}x3"
    yield "quorumvault_share_threshold", "3x3"
    for node, dc in DCS.items():
        own, report = f'job="quorumvault",instance="{node}",dc="{dc}"', told.get(node)
        values = {
            f"up{{{own}}}": report is not None,
            f'quorumvault_probe_success{{instance="probe",node="{node}",dc="{dc}"}}': (
                report is not None and report.ready
            ),
        }
        if report is not None:
            takes_part = report.checks["quorum"].ok and report.groups[0].ledger_complete
            values |= {
                f"quorumvault_stepping{{{own}}}": report.checks["raft"].ok,
                f"quorumvault_usable{{{own}}}": Fitness.of(report).is_usable(takes_part=takes_part),
            }
            for name, check in report.checks.items():
                values[f'quorumvault_check{{{own},check="{name}"}}'] = check.ok
            for peer in report.peers:
                values[f'quorumvault_peer_connected{{{own},peer="{peer.node}"}}'] = peer.connected
        yield from ((name, f"{int(value)}x3") for name, value in values.items())


def case(pair):
    told = f.five()
    for node, name in zip((4, 5), pair, strict=True):
        FAULTS.get(name, fails(name))(told, node)
    tolerated = judge(f.PLACES, dict.fromkeys(DCS, Silent("refused")) | told).failures_tolerated
    expected = {
        f"sum({TOLERATED})": tolerated,
        'group(ALERTS{alertstate="firing",severity="page"}) or vector(0)': int(tolerated == 0),
    }
    return {
        "name": " and ".join(pair),
        "interval": "1m",
        "input_series": [{"series": name, "values": each} for name, each in series(told)],
        "promql_expr_test": [
            {"expr": expr, "eval_time": "3m", "exp_samples": [{"labels": "{}", "value": value}]}
            for expr, value in expected.items()
        ],
    }


@pytest.mark.slow
@pytest.mark.parametrize("version", PROMTOOLS)
def test_any_two_faults_leave_the_same_tolerance_and_page_only_if_it_is_0(version, tmp_path):
    shown = {"record": "shown", "expr": TOLERATED}
    rules = with_records(ALERTS["QuorumAtRisk"], ALERTS["ShareGiversShort"], shown)
    (tmp_path / "rules.yml").write_text(yaml.safe_dump({"groups": [{"name": "a", "rules": rules}]}))
    tests = {"rule_files": ["rules.yml"], "tests": [case(pair) for pair in PAIRS]}
    (tmp_path / "test.yml").write_text(yaml.safe_dump(tests))
    run_tool(PROMTOOLS[version], "test", "rules", str(tmp_path / "test.yml"))
