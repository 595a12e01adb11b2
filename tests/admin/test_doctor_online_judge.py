"""The findings of `quorumvault doctor --online` on both sides of each limit."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from cluster.levels import HIGHEST_LEVEL
from cluster.transport.tcp import NO_TLS
from node.monitoring.status_report import CertificateLine, HsmReport, SpaceReport
from node.monitoring.verdict import Silent
from quorumvault_admin import https
from quorumvault_admin.doctor.facts import Finding, Level
from quorumvault_admin.doctor.gather_online import NodeFacts
from quorumvault_admin.doctor.judge_online import judge
from tests.support.node import five_reports
from tests.support.node.five_reports import DCS, changed, failing, report, with_groups, with_peers

NOW = dt.datetime(2026, 11, 28, 10, 30, tzinfo=dt.UTC)
DAY = dt.timedelta(days=1)


def facts(node: int) -> NodeFacts:
    told = report(node)
    homes = [changed(each, leader=each.shard + 1) for each in told.groups]
    authority = CertificateLine("authority", "CN=x", "2036-11-28T00:00:00Z", 3650)
    return NodeFacts(
        node=node,
        seat=node,
        dc=DCS[node],
        client="",
        admin="",
        ops="",
        not_after=NOW + 300 * DAY,
        clock_ahead_s=0.0,
        report=changed(told, groups=homes, certificates=[authority], level=HIGHEST_LEVEL),
    )


def five(**changes_of_3) -> list[NodeFacts]:
    nodes = [facts(node) for node in DCS]
    nodes[2] = replace(nodes[2], **changes_of_3)
    return nodes


def saying(change) -> list[NodeFacts]:
    """Five nodes, with a changed report of node 3."""
    return five(report=change(facts(3).report))


def wrong(findings: list[Finding]) -> dict[str, str]:
    found = {each.check: str(each.level) for each in findings if each.level is not Level.OK}
    assert all(each.next_step for each in findings if each.check in found)
    assert all(not each.next_step for each in findings if each.check not in found)
    assert len({each.check for each in findings}) == len(findings), "each check is one line"
    return found


def text(findings: list[Finding], check: str) -> str:
    return next(f"{each.found}; {each.next_step}" for each in findings if each.check == check)


def test_five_healthy_nodes_have_one_finding_per_check():
    findings = judge(five(), NOW)
    assert wrong(findings) == {}
    assert [each.check for each in findings] == [
        *("cluster", "client listeners", "admin listeners", "ops listeners", "certificate dates"),
        *("authority dates", "clocks", "readiness", "versions", "cluster file", "peer links"),
        *("state hashes", "leaders", "disk room", "capacity", "HSMs", "configurations"),
        *("shared settings", "withdrawals", "backup", "alarms"),
    ]
    assert text(findings, "cluster") == "healthy: 2 more nodes may fail; "


def test_a_setting_that_an_older_node_does_not_report_is_no_difference():
    reported = [{"tenants": "a"}, *[{"tenants": "a", "jwks_url": "b"}] * 4]
    nodes = [
        replace(each, report=changed(each.report, settings=settings))
        for each, settings in zip(five(), reported, strict=True)
    ]
    findings = judge(nodes, NOW)
    assert wrong(findings) == {}
    assert "older nodes do not report jwks_url" in text(findings, "shared settings")


def test_the_end_of_the_ca_is_a_warning_two_years_before():
    ending = [CertificateLine("authority", "CN=x", "", 729)]
    findings = judge(saying(lambda told: changed(told, certificates=ending)), NOW)
    assert wrong(findings) == {"authority dates": "warn"}


def test_a_dead_node_is_reported_once_per_listener():
    gone = {"client": "refused", "admin": "refused", "ops": "refused"}
    findings = judge(five(**gone, report=None, not_after=None, clock_ahead_s=None), NOW)
    assert wrong(findings) == {
        "cluster": "warn",
        "client listener node 3": "fail",
        "admin listener node 3": "fail",
        "ops listener node 3": "warn",
    }
    assert "node 3 (paris): refused" in text(findings, "admin listener node 3")
    assert "quorumvault-local doctor" in text(findings, "admin listener node 3")


def test_without_reports_only_the_listeners_are_judged():
    nodes = [replace(facts(node), report=None, admin="no") for node in DCS]
    found = wrong(judge(nodes, NOW))
    assert found.pop("cluster") == "fail"
    assert found == {f"admin listener node {node}": "fail" for node in DCS}


@pytest.mark.parametrize("name", ["client", "admin"])
@pytest.mark.parametrize(
    ("answer", "step"),
    [
        (https.Rejected("why", bad_certificate=True), "ca_file"),
        (https.Expired("why", bad_certificate=True), "Do not restart it"),
        (https.Stalled("why"), "PeerLinkDown.md, Large packets"),
        (https.CLOSED_AFTER_HANDSHAKE, "firewall"),
        (Silent("certificates.example has no address"), "firewall"),
    ],
)
def test_the_kind_of_a_failure_decides_the_next_step(name, answer, step):
    nodes = five(**{name: answer.reason}, silences={name: answer})
    assert step in text(judge(nodes, NOW), f"{name} listener node 3")


def test_tls_that_does_not_finish_leads_to_the_test_of_large_packets():
    reason = f"no answer within 4 s: {NO_TLS}"
    cut_off = saying(lambda told: with_peers(told, {1}, connected=False, last_error=reason))
    assert "PeerLinkDown.md, Large packets" in text(judge(cut_off, NOW), "link node 3 to 1")


def test_the_eight_links_of_a_node_that_is_cut_off_are_one_finding():
    told = {node: facts(node).report for node in DCS}
    five_reports.cut_off(told, 3)
    five_reports.cut(told, 1, 2)
    findings = judge([replace(facts(node), report=told[node]) for node in DCS], NOW)
    assert [each for each in wrong(findings) if "link" in each] == [
        "links node 3",
        "link node 1 to 2",
    ]
    assert "node 3 (paris) and node 1-2, 4-5 are down: no answer" in text(findings, "links node 3")


def test_missing_ops_addresses_are_not_a_problem():
    assert wrong(judge(five(ops=None), NOW)) == {}


@pytest.mark.parametrize(
    ("left", "found"),
    [
        (30 * DAY, {}),
        (30 * DAY - dt.timedelta(seconds=1), {"certificate dates node 3": "warn"}),
        (dt.timedelta(seconds=1), {"certificate dates node 3": "warn"}),
        (dt.timedelta(seconds=-1), {"certificate dates node 3": "fail"}),
    ],
)
def test_the_days_left_of_the_client_facing_certificate_are_checked(left, found):
    assert wrong(judge(five(not_after=NOW + left), NOW)) == found


@pytest.mark.parametrize(
    ("days", "found"), [(825, {}), (826, {"certificate validity node 3": "warn"})]
)
def test_a_certificate_that_apple_refuses_is_a_warning(days, found):
    assert wrong(judge(five(validity=days * DAY), NOW)) == found


@pytest.mark.parametrize(
    ("ahead", "found"),
    [
        (2.0, {}),
        (-2.0, {}),
        (2.1, {"clock node 3": "warn"}),
        (-9.0, {"clock node 3": "warn"}),
        (10.1, {"clock node 3": "fail"}),
        (-3600.0, {"clock node 3": "fail"}),
        (None, {}),
    ],
)
def test_a_clock_that_differs_from_the_others_is_reported(ahead, found):
    assert wrong(judge(five(clock_ahead_s=ahead), NOW)) == found


def test_when_all_clocks_differ_this_machines_clock_is_wrong():
    nodes = [replace(facts(node), clock_ahead_s=-60.0) for node in DCS]
    findings = judge(nodes, NOW)
    assert wrong(findings) == {"clock of this machine": "warn"}
    assert "most nodes' clocks are at least 60 s behind this one" in text(
        findings, "clock of this machine"
    )
    nodes[2] = replace(nodes[2], clock_ahead_s=0.0)
    found = wrong(judge(nodes, NOW))
    assert found == {"clock of this machine": "warn", "clock node 3": "fail"}


SAID = {
    "drained": (
        lambda told: changed(failing(told, "serving", "drained"), draining=True),
        {"cluster": "warn", "readiness node 3": "warn"},
        "undrain 3",
    ),
    "not ready": (
        lambda told: failing(told, "caught-up", "fetching a snapshot"),
        {"cluster": "warn", "readiness node 3": "fail"},
        "caught-up: fetching a snapshot",
    ),
    "another version": (
        lambda told: changed(told, version="0.2.0"),
        {"versions": "warn"},
        "0.1.0 on node 1-2, 4-5, 0.2.0 on node 3",
    ),
    "another commit": (
        lambda told: changed(told, commit="ef448d846a5b"),
        {"versions": "warn"},
        "0.1.0 on node 1-2, 4-5, 0.1.0+ef448d846a5b on node 3",
    ),
    "an older cluster file": (
        lambda told: changed(told, revision=-1),
        {"cluster": "warn", "cluster file node 3": "warn"},
        "member sync",
    ),
    "a cut link": (
        lambda told: with_peers(told, {4}, connected=False, last_error="timed out"),
        {"cluster": "warn", "link node 3 to 4": "fail"},
        "node 3 (paris) does not reach node 4 (dublin): timed out",
    ),
    "another hash": (
        lambda told: with_groups(told, hash="cd" * 32),
        {"cluster": "warn", "state hashes": "fail"},
        "shard 0-2",
    ),
    "a short disk": (
        lambda told: changed(told, room="short", space=SpaceReport(1, 1 << 40, 5 << 20, 1 << 30)),
        {"disk room node 3": "warn"},
        "is short of space: 5 MiB free",
    ),
    "a full disk": (
        lambda told: changed(told, room="full"),
        {"disk room node 3": "fail"},
        "free space there",
    ),
    "a limit that is near": (
        lambda told: changed(told, capacity={"shard-bytes": 0.7, "store-map": 0.69}),
        {"capacity node 3": "warn"},
        "uses 70% of shard-bytes",
    ),
    "a limit that is not near yet": (
        lambda told: changed(told, capacity={"shard-bytes": 0.69}),
        {},
        "",
    ),
    "an HSM away": (
        lambda told: changed(told, hsm=HsmReport(healthy=False, reason="token removed")),
        {"cluster": "warn", "HSM node 3": "fail"},
        "token removed",
    ),
    "a refused reload": (
        lambda told: changed(
            told, failed_reload="x cannot be read", alarms=["configuration: x cannot be read"]
        ),
        {"cluster": "warn", "configuration node 3": "warn"},
        "node reload 3",
    ),
    "an alarm": (
        lambda told: changed(told, alarms=["wrong shares of seat 2"]),
        {"cluster": "warn", "alarms node 3": "fail"},
        "wrong shares of seat 2",
    ),
}


@pytest.mark.parametrize(("change", "found", "words"), SAID.values(), ids=SAID)
def test_problems_in_the_report_of_a_node_become_findings(change, found, words):
    findings = judge(saying(change), NOW)
    assert found.items() <= wrong(findings).items()
    assert wrong(findings).keys() - found.keys() <= {"cluster"}
    bad = [each for each in findings if each.level is not Level.OK and each.check != "cluster"]
    assert words in " ".join(f"{each.found}; {each.next_step}" for each in bad)


def led_by(node: int) -> list[NodeFacts]:
    """This node leads shard 0, which prefers seat 1; 0: no leader."""
    nodes = []
    for each in five():
        first, *others = each.report.groups
        role = "leader" if each.node == node else "follower"
        first = changed(first, leader=node, role=role, lags={})
        nodes.append(replace(each, report=changed(each.report, groups=[first, *others])))
    return nodes


def test_shards_should_have_their_preferred_leader():
    assert wrong(judge(led_by(1), NOW)) == {}
    assert wrong(judge(led_by(4), NOW)) == {"leaders": "warn"}
    assert "no node leads shard 0" in text(judge(led_by(0), NOW), "leaders")
    away = led_by(4)
    away[0] = replace(away[0], report=changed(away[0].report, draining=True))
    assert "leaders" not in wrong(judge(away, NOW))


@pytest.mark.parametrize(("level", "is_final"), [(5, True), (6, False)])
def test_deletions_are_said_to_be_final_until_every_node_is_finalized(level, is_final):
    nodes = [
        replace(each, report=changed(each.report, level=level if each.node == 3 else 6))
        for each in five()
    ]
    said = [each for each in judge(nodes, NOW) if each.check == "deletions"]
    assert [each.level for each in said] == [Level.OK] * is_final
    assert all("they are final" in x.found and "cluster finalize" in x.found for x in said)
