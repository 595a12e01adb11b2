"""The verdict on a cluster in many situations."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from chaos.sim import World
from cluster.raft.alarms import LEDGER_REFUSED
from cluster.types import ShardId
from node.console.state import cluster_state
from node.monitoring.alarms import MAX_LINE
from node.monitoring.judge import judge
from node.monitoring.status_report import CertificateLine, Counts, NodeView, TenantLine
from node.monitoring.verdict import SYNC, Silent
from quorumvault_admin.doctor import judge_online
from quorumvault_admin.doctor.gather_online import NodeFacts
from quorumvault_admin.https import Expired
from quorumvault_cli.cluster import status_table
from tests.support.node import five_reports as f


def dead(*nodes):
    def change(told):
        leader = next(node for node in f.DCS if node not in nodes)
        for node in nodes:
            told[node] = Silent("connection refused")
        for other in set(told) - set(nodes):
            told[other] = f.with_peers(
                told[other], set(nodes), connected=False, last_contact_ms=9_000.0
            )
        alive = {node: each for node, each in told.items() if node not in nodes}
        f.led_by(alive, leader)
        told.update(alive)

    return change


def one(node, make):
    def change(told):
        told[node] = make(told[node])

    return change


def hsm_down(*nodes):
    def change(told):
        for node in nodes:
            away = f.failing(told[node], "hsm", "token removed")
            told[node] = f.changed(away, hsm=f.HsmReport(healthy=False, reason="token removed"))

    return change


def dc_cut_off(*nodes):
    def change(told):
        f.cut_off(told, *nodes)
        leader = next(node for node in f.DCS if node not in nodes)
        f.led_by(told, leader)
        for node in nodes:
            told[node] = f.failing(told[node], "quorum", "no leader known for shard 0, 1, 2")

    return change


def all_parted(told):
    for sender in f.DCS:
        for receiver in f.DCS:
            if sender != receiver:
                f.cut(told, sender, receiver)
        told[sender] = f.with_groups(told[sender], role="follower", leader=0)


def dead_and_cut(told):
    dead(1)(told)
    rest = {node: each for node, each in told.items() if node != 1}
    f.cut_off(rest, 5)
    told.update(rest)


def two_leaders(told):
    """Node 5 does not know yet that node 2 won a later term."""
    f.led_by(told, 2)
    told[5] = f.with_groups(told[5], role="leader", leader=5, term=7)


def silent_leader(told):
    """The operator cannot reach node 1, but the other nodes can."""
    told[1] = Silent("timed out")


def other_hash(told):
    told[4] = f.changed(f.with_groups(told[4], hash="cd" * 32), hash_agreement="differs")


def newcomer(told):
    """Node 3's ledger is not complete: it votes, and gives no shares."""
    told[3] = f.with_groups(told[3], ledger_complete=False)


def learner(told):
    for node in f.DCS:
        told[node] = f.with_groups(told[node], voters=(1, 2, 3, 4), learners=(5,))


def leaving(told):
    for node in (4, 5):
        told[node] = f.changed(
            f.failing(told[node], "serving", "draining"), draining=True, leaving=True
        )


def alone_with_a_claim(told):
    for node in (1, 2, 3, 4):
        lost = f.with_groups(told[node], role="follower", leader=0)
        told[node] = f.failing(lost, "quorum", "no leader known for shard 0, 1, 2")
    told[5] = f.with_groups(told[5], role="leader", leader=5, term=9)


def one_way(told):
    f.cut(told, 4, 5)


def from_the_leader(told):
    f.cut(told, 1, 5)


def more_alarms(told):
    told[2] = f.changed(told[2], alarms=[f"alarm {number}" for number in range(7)])


def store_gone(told):
    dc_cut_off(5)(told)
    told[5] = f.changed(f.failing(told[5], "files", "the store is gone"), halted=True)


CASES = {
    "all is well": (lambda told: None, "healthy", 2, []),
    "one does not answer": (
        dead(2), "degraded", 1, ["node 2 (amsterdam) does not answer: connection refused"],
    ),
    "two do not answer": (
        dead(1, 2), "degraded", 0,
        ["node 1 (frankfurt) does not answer", "node 2 (amsterdam) does not answer"],
    ),
    "three do not answer": (
        dead(1, 2, 3), "no-quorum", 0, ["node 3 (paris) does not answer", "reaches only 1 of 4"],
    ),
    "nobody answers": (
        dead(1, 2, 3, 4), "no-quorum", 0, ["node 4 (dublin) does not answer"],
    ),
    "an HSM is away": (hsm_down(4), "degraded", 1, ["node 4 (dublin): HSM away (token removed)"]),
    "two HSMs are away": (hsm_down(3, 4), "degraded", 0, ["node 3 (paris): HSM away"]),
    "three HSMs are away": (
        hsm_down(3, 4, 5), "no-quorum", 0,
        ["the leader of shard 0-2 reaches too few working voters"],
    ),
    "a data center is cut off, and its node answers": (
        dc_cut_off(5), "degraded", 1,
        ["node 5 (stockholm) is cut off: it reaches only 0 of 4 other nodes"],
    ),
    "a node has lost its store, and is silent": (
        store_gone, "degraded", 1, ["node 5 (stockholm): the store is gone"],
    ),
    "two are cut off together": (
        dc_cut_off(4, 5), "degraded", 0,
        ["node 4 (dublin) is cut off: it reaches only 1 of 4 other nodes"],
    ),
    "one is dead, one is cut off": (
        dead_and_cut, "degraded", 0,
        ["node 1 (frankfurt) does not answer", "node 5 (stockholm) is cut off: it reaches"],
    ),
    "all are parted": (all_parted, "no-quorum", 0, ["no leader for shard 0-2"]),
    "a link is cut one way": (
        one_way, "degraded", 2,
        ["no link from node 4 (dublin) to node 5 (stockholm): no answer"],
    ),
    "a leader does not reach a follower": (
        from_the_leader, "degraded", 1,
        ["no link from node 1 (frankfurt) to node 5 (stockholm): no answer"],
    ),
    "a node is drained": (
        one(3, lambda r: f.changed(
            f.failing(r, "serving", "drained by an operator"), draining=True)),
        "degraded", 2, ["node 3 (paris): drained by an operator"],
    ),
    "a disk is short": (
        one(2, lambda r: f.changed(f.failing(r, "disk", "9 bytes free, too few"), room="short")),
        "degraded", 2, ["node 2 (amsterdam): its disk is short of space"],
    ),
    "a disk is full": (
        one(2, lambda r: f.changed(f.failing(r, "disk", "9 bytes free, too few"), room="full")),
        "degraded", 1, ["node 2 (amsterdam): its disk is full"],
    ),
    "a disk is slow": (
        one(2, lambda r: f.failing(r, "disk", "slow: a write takes 2500 ms")),
        "degraded", 2, ["node 2 (amsterdam): its disk is slow: a write takes 2500 ms"],
    ),
    "a node fetches a snapshot": (
        one(5, lambda r: f.failing(r, "caught-up", "fetching a snapshot for shard 1")),
        "degraded", 1, ["node 5 (stockholm) is not ready: caught-up (fetching a snapshot"],
    ),
    "a node has just started": (
        one(5, lambda r: f.failing(r, "raft", "waits for marks")),
        "degraded", 1, ["node 5 (stockholm) is not ready: raft (waits for marks)"],
    ),
    "a node has an alarm": (
        one(4, lambda r: f.changed(r, alarms=["shard 2: something is odd"])),
        "degraded", 2, ["node 4 (dublin): alarm: shard 2: something is odd"],
    ),
    "a node has many alarms": (
        more_alarms, "degraded", 2,
        [f"node 2 (amsterdam): alarm: alarm {n}" for n in range(7)],
    ),
    "hashes differ": (
        other_hash, "degraded", 1,
        ["state hashes differ in shard 0-2", "node 4 (dublin): its state hash differs"],
    ),
    "a shard has no leader": (
        lambda told: told.update(
            {n: f.changed(r, groups=[*r.groups[:2], f.changed(
                r.groups[2], role="follower", leader=0)]) for n, r in told.items()}),
        "degraded", 0, ["no leader for shard 2"],
    ),
    "two claim to lead": (two_leaders, "healthy", 2, []),
    "the operator does not reach a leader": (
        silent_leader, "degraded", 1, ["node 1 (frankfurt) does not answer: timed out"],
    ),
    "a newcomer gives no shares yet": (
        newcomer, "degraded", 1,
        ["node 3 (paris) gives no shares yet in shard 0-2: its ledger is not complete"],
    ),
    "a newcomer does not vote yet": (
        learner, "degraded", 1, ["node 5 (stockholm) has no vote in shard 0-2"],
    ),
    "two nodes are on their way out": (
        leaving, "degraded", 0, ["node 4 (dublin): draining", "node 5 (stockholm): draining"],
    ),
    "one says that it leads, and nobody else knows of a leader": (
        alone_with_a_claim, "no-quorum", 0,
        ["the leader of shard 0-2 reaches too few working voters"],
    ),
    "a node missed the finalize": (
        lambda told: told.update({n: f.changed(r, level=2) for n, r in told.items() if n != 2}),
        "degraded", 2,
        ["node 2 (amsterdam) is at level 1, others 2: run 'quorumvault cluster finalize'"],
    ),
    "a node has an older cluster file": (
        lambda told: told.update(
            {n: f.changed(r, revision=1) for n, r in told.items() if n != 2}),
        "degraded", 2,
        [f"node 2 (amsterdam) has revision 0 of the cluster file, but others have 1: {SYNC}"],
    ),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_each_situation_has_its_verdict_reasons_and_tolerated_failures(case):
    change, verdict, tolerated, lines = CASES[case]
    told = f.five()
    change(told)
    found = judge(f.PLACES, told)
    said = "\n".join(found.why)
    for line in lines:
        assert line in said
    assert (found.verdict, found.failures_tolerated) == (verdict, tolerated)
    assert bool(found.why) == (found.verdict != "healthy")
    assert len(set(found.why)) == len(found.why)


def test_of_two_leaders_the_higher_term_counts():
    told = f.five()
    two_leaders(told)
    assert [line.leader for line in judge(f.PLACES, told).shards] == [2, 2, 2]


def test_a_leader_that_does_not_answer_is_known_from_its_followers():
    told = f.five()
    silent_leader(told)
    assert [line.leader for line in judge(f.PLACES, told).shards] == [1, 2, 3]
    for node in (2, 3, 4, 5):  # its followers do not hear it either: shard 0 has no leader
        told[node] = f.with_peers(told[node], {1}, connected=False, last_contact_ms=2_500.0)
    assert [line.leader for line in judge(f.PLACES, told).shards] == [None, 2, 3]


def test_the_links_of_an_isolated_node_raise_no_separate_alarms():
    told = f.five()
    dc_cut_off(5)(told)
    assert not [line for line in judge(f.PLACES, told).why if "no link" in line]


def test_lag_is_the_distance_to_the_leaders_commit():
    told = f.five()
    told[4] = f.with_groups(told[4], applied=90)
    found = judge(f.PLACES, told)
    assert [line.lag for line in found.nodes] == [0, 0, 0, 30, 0]
    assert {line.applied_min for line in found.shards} == {90}


def without_leaders(told):
    told |= {n: f.with_groups(told[n], role="follower", leader=0) for n in told}


def test_without_a_leader_no_lag_is_known():
    without_leaders(told := f.five())
    assert {line.lag for line in judge(f.PLACES, told).nodes} == {None}


def fetching(told):
    told[5] = f.failing(told[5], "caught-up", "fetching a snapshot")


@pytest.mark.parametrize(
    ("counting", "change", "keys"),
    [
        (f.DCS, lambda _: None, 6),
        (f.DCS, one(5, lambda r: f.with_groups(r, applied=90, keys=9)), 6),
        (f.DCS, lambda told: f.cut_off(told, 5), 6),
        (f.DCS, without_leaders, None),
        (f.DCS, lambda told: told.update(dict.fromkeys(told, Silent("refused"))), None),
        ((), lambda _: None, None),
        ((5,), lambda _: None, 6),
        ((5,), lambda told: f.cut_off(told, 5), None),
        ((5,), fetching, None),
    ],
)
def test_only_a_node_that_is_up_to_date_counts_the_keys(counting, change, keys):
    told = {n: f.with_groups(r, keys=2) if n in counting else r for n, r in f.five().items()}
    change(told)
    assert judge(f.PLACES, told).keys == keys


def test_hashes_at_different_indexes_are_not_compared():
    told = {n: f.with_groups(r, hash_index=64 + n) for n, r in f.five().items()}
    found = judge(f.PLACES, told)
    assert {line.state_hash for line in found.shards} == {"unknown"}
    assert found.verdict == "healthy"


def test_the_overview_is_json():
    told = f.five()
    told[2] = Silent("refused")
    plain = judge(f.PLACES, told).to_dict()
    assert msgspec.json.decode(msgspec.json.encode(plain)) == plain
    assert [line["node"] for line in plain["nodes"]] == [1, 2, 3, 4, 5]
    assert plain["nodes"][1]["lag"] is None


def test_a_long_reason_is_cut():
    told = f.five()
    told[2] = Silent("x" * 5_000)
    assert max(map(len, judge(f.PLACES, told).why)) <= MAX_LINE


def no_leader(told, *nodes):
    """These nodes know no leader of shard 2 and are not ready."""
    for node in nodes:
        *rest, last = told[node].groups
        groups = [*rest, f.changed(last, role="follower", leader=0)]
        told[node] = f.changed(
            f.failing(told[node], "quorum", "no leader known for shard 2"), groups=groups
        )


def test_a_shard_without_a_leader_is_reported_once():
    told = f.five()
    no_leader(told, *f.DCS)
    assert judge(f.PLACES, told).why == ["no leader for shard 2"]


def test_a_node_that_is_the_only_one_without_a_leader_is_named():
    told = f.five()
    no_leader(told, 5)
    assert judge(f.PLACES, told).why == [
        "node 5 (stockholm) is not ready: quorum (no leader known for shard 2)"
    ]


# ---- status, doctor and console show this judgement


def three_dead(told):
    """Nodes 4 and 5 still reach each other: they have no quorum, but they are not cut off."""
    dead(1, 2, 3)(told)
    for node in (4, 5):
        lost = f.with_groups(told[node], role="follower", leader=0)
        told[node] = f.failing(lost, "quorum", "no leader known for shard 0-2")


def drained(told):
    report = f.failing(told[3], "serving", "drained by an operator")
    told[3] = f.changed(report, draining=True)


SITUATIONS = {
    "all well": (lambda told: None, {}),
    "one dead": (dead(2), {2: "no answer"}),
    "two dead": (dead(1, 2), {1: "no answer", 2: "no answer"}),
    "three dead": (
        three_dead,
        {1: "no answer", 2: "no answer", 3: "no answer", 4: "not ready", 5: "not ready"},
    ),
    "one cut off": (dc_cut_off(5), {5: "cut off"}),
    "one draining": (drained, {3: "drained"}),
    "HSM away": (hsm_down(4), {4: "not ready"}),
}


def doctors_states(findings) -> dict[int, str]:
    """The state of each node according to the findings; a node without a finding is ready."""
    states = dict.fromkeys(f.DCS, "ready")
    for finding in findings:
        *check, node = finding.check.split()
        if check == ["admin", "listener", "node"]:
            states[int(node)] = "no answer"
        elif check == ["readiness", "node"]:
            states[int(node)] = finding.found.partition(") is ")[2].partition(":")[0]
    return states


@pytest.mark.parametrize("case", SITUATIONS)
async def test_status_doctor_and_console_say_the_same(case, vault):
    change, others = SITUATIONS[case]
    told = f.five()
    change(told)
    states = dict.fromkeys(f.DCS, "ready") | others

    overview = judge(f.PLACES, told)
    assert {row.node: row.state for row in status_table.rows(overview, told)} == states

    counts = Counts(attempts=0, lockouts=0, requests=0, errors=0)
    answers = [
        each if isinstance(each, Silent) else NodeView(each, counts, "table")
        for each in told.values()
    ]
    shown = cluster_state(vault.cluster, 1, answers)
    assert {node.node: node.state for node in shown.nodes} == states
    assert (shown.verdict, shown.failures_tolerated) == (
        overview.verdict,
        overview.failures_tolerated,
    )

    facts = [
        NodeFacts(
            node=node, seat=node, dc=f.DCS[node], client="", ops="", not_after=None,
            clock_ahead_s=None, admin=each.reason if isinstance(each, Silent) else "",
            report=None if isinstance(each, Silent) else each,
        )
        for node, each in told.items()
    ]  # fmt: skip
    findings = judge_online.judge(facts, dt.datetime.now(dt.UTC))
    assert doctors_states(findings) == states
    assert findings[0].found == overview.headline


def test_a_budget_violation_has_its_runbook():
    """The alarm is known by the text that the Raft host gives it."""
    sim = World().start()
    core = sim.nodes[1].host._core
    core.ledger_refused(ShardId(0), "it has more attempts than the limit")
    (text,) = sim.nodes[1].host.status().alarms
    assert LEDGER_REFUSED in text
    told = f.five()
    told[1] = f.changed(told[1], alarms=[text])
    (alarm,) = judge(f.PLACES, told).alarms
    assert (alarm.severity, alarm.runbook) == ("critical", "BudgetViolation")


@pytest.mark.parametrize(
    ("clocks", "reasons"),
    [
        ((0, 1, -20, 0, 2), ["node 3 (paris): its clock is 20 s behind the others"]),
        ((90, 0, 0, None, None), ["node 1 (frankfurt): its clock is 90 s ahead of the others"]),
        ((0, 0, 0, 6, 6), []),
        ((0, 90, None, None, None), []),
    ],
)
def test_a_clock_that_differs_from_the_majority_is_reported(clocks, reasons):
    told = {n: f.changed(report, clock_s=clocks[n - 1]) for n, report in f.five().items()}
    assert [line.partition(";")[0] for line in judge(f.PLACES, told).why] == reasons


@pytest.mark.parametrize(("keys", "verdict"), [(2, "healthy"), (0, "degraded")])
def test_an_issuers_outage_degrades_the_cluster_only_without_saved_keys(keys, verdict):
    told = f.five()
    told[2] = f.changed(told[2], jwks_failures=[TenantLine("app", keys, "cannot be fetched")])
    found = judge(f.PLACES, told)
    assert found.verdict == verdict
    assert [alarm.runbook for alarm in found.alarms] == ["IssuerUnavailable"]


@pytest.mark.parametrize(
    ("keys", "failing", "unready", "runbook"),
    [
        (0, {1, 2, 3, 4, 5}, set(), "TenantRefused"),
        (0, {1, 2, 3}, set(), "TenantRefused"),
        (0, {1, 2}, {3}, "TenantRefused"),
        (0, {1, 2}, {2}, ""),
        (1, {1, 2, 3, 4, 5}, set(), ""),
        (0, {1, 2, 3}, {1, 2, 3}, "ClientsRefused"),
    ],
)
def test_a_tenant_needs_keys_on_three_ready_nodes(keys, failing, unready, runbook):
    told = f.five()
    for node in failing:
        told[node] = f.changed(told[node], jwks_failures=[TenantLine("app", keys, "is down")])
    for node in unready:
        told[node] = f.failing(told[node], "clock", "why")
    found = judge(f.PLACES, told)
    assert found.next_step == (runbook and f"follow docs/runbooks/{runbook}.md")
    named = any("the users of tenant app are refused" in each for each in found.reasons)
    assert named == (runbook == "TenantRefused")


@pytest.mark.parametrize(
    ("days", "share", "is_alarm"),
    [(7, 0.1, False), (6, 0.1, True), (6, None, True), (6, 1.0, False), (1, 0.25, True)],
)
def test_a_public_certificate_is_an_alarm_only_in_its_last_week_and_quarter(days, share, is_alarm):
    told, runbooks = f.five(), ["CertificateExpiresSoon"] * is_alarm
    told[2] = f.changed(
        told[2], public_certificate_days_left=days, public_certificate_share_left=share
    )
    assert [alarm.runbook for alarm in judge(f.PLACES, told).alarms] == runbooks


@pytest.mark.parametrize(
    ("days", "runbooks"),
    [
        (730, []),
        (729, ["AuthorityExpires"]),
        (30, ["AuthorityExpires"]),
        (29, ["CertificateExpires"] * 5),
    ],
)
def test_the_end_of_the_ca_is_one_alarm_from_two_years_before(days, runbooks):
    lines = [CertificateLine(name="authority", subject="CA", not_after="", days_left=days)]
    told = {node: f.changed(each, certificates=lines) for node, each in f.five().items()}
    found = judge(f.PLACES, told)
    assert (found.verdict, [alarm.runbook for alarm in found.alarms]) == ("healthy", runbooks)


def test_a_handover_does_not_degrade_the_cluster():
    told = {
        node: f.changed(f.with_groups(each, role="follower", leader=0), electing={0: 1, 1: 2, 2: 3})
        for node, each in f.five().items()
    }
    assert judge(f.PLACES, told).headline == "healthy: 2 more nodes may fail"
    told[1] = Silent("refused")
    assert judge(f.PLACES, told).verdict == "degraded"


@pytest.mark.parametrize(
    ("check", "nodes", "verdict", "tolerated", "runbook"),
    [
        ("clock", 1, "degraded", 1, "NodeNotReady"),
        ("client-listener", 3, "degraded", 0, "ClientsRefused"),
        ("certificate", 5, "no-quorum", 0, "NodeNotReady"),
    ],
)
def test_a_node_that_clients_cannot_use_lowers_the_tolerated_failures(
    check, nodes, verdict, tolerated, runbook
):
    told = {
        n: f.failing(each, check, "why") if n <= nodes else each for n, each in f.five().items()
    }
    found = judge(f.PLACES, told)
    assert (found.verdict, found.failures_tolerated) == (verdict, tolerated)
    assert runbook in {alarm.runbook for alarm in found.alarms}


def test_a_critical_alarm_is_shown_however_many_follow_it():
    told = f.five()
    told[1] = f.changed(told[1], alarms=[LEDGER_REFUSED, *map(str, range(9))])
    assert f"node 1 (frankfurt): alarm: {LEDGER_REFUSED}" in judge(f.PLACES, told).why


def test_a_critical_alarm_that_does_not_degrade_is_printed_under_the_verdict():
    told = f.five()
    told[2] = f.changed(told[2], public_certificate_days_left=0)
    found = judge(f.PLACES, told)
    assert (found.verdict, found.why, found.next_step) == ("healthy", [], "")
    assert "certificate expires within a day" in status_table.why(found, 100)[0]


def test_shards_without_a_leader_are_called_unavailable():
    told = f.five()
    for node, each in told.items():
        unled = msgspec.structs.replace(each.groups[0], role="follower", leader=0)
        told[node] = f.changed(each, groups=[unled, *each.groups[1:]])
    found = judge(f.PLACES, told)
    assert (found.verdict, found.headline) == ("degraded", "1 of 3 shards unavailable")
    assert found.reasons == ["no leader for shard 0"]
    assert found.next_step == "follow docs/runbooks/NoLeader.md"


@pytest.mark.parametrize(
    ("change", "step"),
    [(dead(1, 2, 3), "NodeDown"), (hsm_down(1, 2, 3), "ShareGiversShort")],
)
def test_without_a_quorum_the_vault_is_called_down_with_a_next_step(change, step):
    change(told := f.five())
    found = judge(f.PLACES, told)
    assert found.headline == "no-quorum: the vault is down"
    assert f"docs/runbooks/{step}.md" in found.next_step


@pytest.mark.parametrize(
    ("changes", "step"),
    [
        ({}, "follow docs/runbooks/NoLeader.md"),
        ({"revision": 1}, "run 'quorumvault member sync --cluster DIR', because"),
        ({"revision": 1, "level": 2}, "follow docs/runbooks/NoLeader.md"),
    ],
)
def test_a_vault_without_a_leader_is_told_to_update_a_node_that_missed_a_change(changes, step):
    dead(1, 4)(told := f.five())
    for node in (2, 3, 5):
        unled = [msgspec.structs.replace(x, role="follower", leader=0) for x in told[node].groups]
        told[node] = f.changed(told[node], groups=unled, **({} if node == 3 else changes))
    assert judge(f.PLACES, told).next_step.startswith(step)


def test_nodes_with_different_settings_are_not_healthy():
    told = f.five()
    for node, digest in {1: "a", 2: "a", 3: "b", 4: "a"}.items():  # node 5 is of an older version
        told[node] = f.changed(told[node], settings={"tenants": "a", "sign-in limits": digest})
    found = judge(f.PLACES, told)
    assert found.headline == "degraded: 2 more nodes may fail"
    assert found.reasons == [
        "node.toml must be equal in sign-in limits, but differs between node 1-2, 4 and node 3"
    ]


@pytest.mark.parametrize(
    ("times", "text", "alarms"),
    [
        ([None] * 5, "none was reported to the nodes", []),
        ([99_400, 99_400, 99_400, 1, None], "the newest is 10 min old", []),
        ([82_000] * 5, "the newest is 5 h old", ["BackupOld"]),
        ([0, 0, 0, 0, 99_400], "this vault has none", ["BackupOld"]),
    ],
)
def test_the_backup_age_is_the_one_that_most_nodes_report(times, text, alarms):
    told = {n: f.changed(r, clock_s=1e5, backup_at_s=times[n - 1]) for n, r in f.five().items()}
    found = judge(f.PLACES, told)
    assert (found.verdict, found.backup.text) == ("healthy", text)
    assert [alarm.runbook for alarm in found.alarms] == alarms
    assert ("BackupOld" in str(judge_online.backup(found))) == bool(alarms)


@pytest.mark.parametrize(
    ("nodes", "is_back", "advice", "step"),
    [
        ((5,), False, "do not restart it", ""),
        ((5,), True, "restart the node", ""),
        ((3, 4, 5), False, "do not restart it", "follow docs/runbooks/FilesGone.md"),
    ],
)
def test_a_halted_node_is_not_mistaken_for_a_network_fault(nodes, is_back, advice, step):
    told = f.five()
    for node in nodes:
        f.cut_off(told, node)
    for node in nodes:
        told[node] = f.changed(f.failing(told[node], "raft", "a restart"), halted=True)
        if not is_back:
            told[node] = f.failing(told[node], "files", "do not restart it")
    found = judge(f.PLACES, told)
    assert "cut off" not in {line.state for line in found.nodes}
    critical = [alarm for alarm in found.alarms if alarm.severity == "critical"]
    assert sum(x.runbook == "FilesGone" and advice in x.text for x in critical) == len(nodes)
    assert found.next_step == step


@pytest.mark.parametrize(
    ("lagging", "down", "waits"),
    [(2, (), False), (3, (), True), (1, (5,), False), (1, (4, 5), True)],
)
def test_slow_disks_degrade_the_vault_when_every_majority_has_one(lagging, down, waits):
    told = f.five()
    for node in range(1, lagging + 1):
        told[node] = f.changed(told[node], lagging_disk=True)
    dead(*down)(told)
    assert any("waits for a slow disk" in text for text in judge(f.PLACES, told).why) == waits


# ---- nodes that run, but do not answer the operator

REFUSED = Silent("closed", bad_certificate=True)
HANGS = Silent("no answer from certificates.example within 3 s")


def hidden(told, *nodes, reason=HANGS):
    told.update(dict.fromkeys(nodes, reason))
    return told


@pytest.mark.parametrize("nodes", [(1, 2, 3), (3, 4, 5)])
def test_nodes_that_the_others_hear_are_running_but_not_healthy(nodes):
    found = judge(f.PLACES, hidden(f.five(), *nodes))
    assert (found.verdict, found.headline) == ("degraded", "degraded: 0 more nodes may fail")
    assert tuple(line.node for line in found.nodes if line.running and not line.ready) == nodes
    assert "restart it, one node at a time" in found.next_step


@pytest.mark.parametrize(
    ("silent", "reason", "down", "advice"),
    [
        ((1,), HANGS, (), "it hangs, so restart it"),
        ((1,), HANGS, (5,), "it hangs, so restart it"),
        ((1, 2, 3), HANGS, (), "it hangs, so restart it"),
        ((1,), HANGS, (4, 5), "do not restart node 1 yet"),
        ((1,), REFUSED, (), "do not restart node 1, whose open links"),
        ((1, 2, 3), REFUSED, (), "do not restart node 1-3, whose open links"),
    ],
)
def test_a_restart_is_forbidden_only_where_it_does_harm(silent, reason, down, advice):
    dead(*down)(told := f.five())
    found = judge(f.PLACES, hidden(told, *silent, reason=reason))
    (text,) = (each for each in found.why if "restart" in each)
    assert advice in text
    assert not text.endswith("…")


@pytest.mark.parametrize(
    "change", [{"room": "full"}, {"leaving": True}, {"hash_agreement": "differs"}]
)
def test_a_node_that_cannot_vote_does_not_make_a_restart_safe(change):
    dead(5)(told := f.five())
    told[4] = f.changed(told[4], **change)
    found = judge(f.PLACES, hidden(told, 1))
    assert "do not restart node 1 yet" in " ".join(found.why)


def test_a_lone_node_does_not_show_that_the_vault_works():
    found = judge(f.PLACES, hidden(f.five(), 1, 2, 3, 4))
    assert found.headline == "no-quorum: the vault is down, or cannot be reached from here"
    assert found.next_step.startswith("the other nodes still hear node 1-4")


def test_one_node_cannot_vouch_for_dead_nodes_against_another():
    dead(1, 2, 3)(told := f.five())
    told[5] = f.with_groups(f.report(5), role="leader", leader=5, term=9)
    found = judge(f.PLACES, told)
    assert found.headline == "no-quorum: the vault is down"
    assert [line.node for line in found.nodes if line.running] == [4, 5]


@pytest.mark.parametrize(
    "change",
    [
        lambda report: f.with_groups(report, role="follower", leader=0),
        lambda report: f.with_peers(report, {1, 2, 3}, hsm=False, share_giver=False),
    ],
    ids=["no leader", "no HSMs"],
)
def test_a_vault_of_running_nodes_can_be_down_and_is_not_told_to_start_them(change):
    told = hidden({node: change(each) for node, each in f.five().items()}, 1, 2, 3)
    found = judge(f.PLACES, told)
    assert found.headline == "no-quorum: the vault is down"
    assert found.next_step.startswith("the other nodes still hear node 1-3")


def test_an_operator_who_reaches_no_node_is_not_told_to_start_running_ones():
    found = judge(f.PLACES, hidden({}, *f.DCS))
    assert found.verdict == "no-quorum"
    assert "start only those whose process has ended" in found.next_step


def test_doctor_names_an_expired_certificate_and_its_renewal():
    facts = NodeFacts(
        node=1, seat=1, dc="frankfurt", client="", ops="", not_after=None, clock_ahead_s=None,
        admin="certificate verify failed: certificate has expired", report=None,
        silences={"admin": Expired("certificate has expired", bad_certificate=True)},
    )  # fmt: skip
    (finding,) = (each for each in judge_online.listeners([facts]) if each.next_step)
    assert "renew" in finding.next_step
    assert "does not match" not in finding.next_step


# ---- backups that have vanished


@pytest.mark.parametrize(
    ("lost_at", "is_alarm"),
    [
        ([99_400] * 3 + [0, 0], True),
        ([99_400] * 2 + [0] * 3, False),
        ([99_400] * 2 + [None] * 3, True),
        ([9_000] * 5, False),
        ([None] * 5, False),
    ],
)
def test_a_loss_that_most_nodes_report_outlasts_a_new_backup_for_a_day(lost_at, is_alarm):
    told = {
        node: f.changed(each, clock_s=1e5, backup_at_s=99_900, backup_lost_at_s=lost_at[node - 1])
        for node, each in f.five().items()
    }
    found = judge(f.PLACES, told)
    assert (found.verdict, found.backup.state) == ("healthy", "recent")
    assert found.headline.startswith("backups lost" if is_alarm else "healthy")
    assert found.runbooks == ["docs/runbooks/BackupLost.md"] * is_alarm
    assert ("BackupLost" in judge_online.backup(found).next_step) == is_alarm
    assert judge_online.cluster(found).level == ("warn" if is_alarm else "ok")


@pytest.mark.parametrize("stopped", [{1}, {1, 2, 3}])
def test_nobody_still_hears_a_node_whose_links_have_just_closed(stopped):
    told = {node: f.with_peers(each, stopped, connected=False) for node, each in f.five().items()}
    found = judge(f.PLACES, told | dict.fromkeys(stopped, Silent("connection refused")))
    assert {each.node for each in found.nodes if not each.running} == stopped
    assert "still hear" not in " ".join([found.next_step, *found.reasons])


def slowed(nodes, **fields):
    """The links, disks and event loops of these nodes seem slow."""
    told = {node: f.with_peers(each, nodes, rtt_ms=900.0) for node, each in f.five().items()}
    slow = {"fsync_p99_ms": 800.0, "loop_lag_ms": 1500.0} | fields
    return told | {node: f.changed(told[node], **slow) for node in nodes}


@pytest.mark.parametrize("nodes", [[3], [1, 2, 3], [1, 2, 3, 4, 5]])
def test_a_node_that_is_short_of_cpu_time_has_one_alarm(nodes):
    found = judge(f.PLACES, slowed(nodes, cpu_wait=0.9))
    assert sorted(each.text for each in found.alarms) == [
        f"node {node} ({f.DCS[node]}) is short of CPU time: it waits for a core 90% of the time"
        for node in nodes
    ]


@pytest.mark.parametrize("fields", [{"cpu_wait": 0.1}, {"cpu_wait": 0.9, "loop_lag_ms": 100.0}])
def test_slow_links_and_disks_are_named_while_the_node_gets_a_core_in_time(fields):
    named = {each.runbook for each in judge(f.PLACES, slowed([3], **fields)).alarms}
    assert named - {"EventLoopSlow"} == {"PeerSlow", "DiskSlow"}


def test_writes_that_lag_for_lack_of_cpu_time_are_not_blamed_on_the_disks():
    found = judge(f.PLACES, slowed([1, 2, 3], cpu_wait=0.9, lagging_disk=True))
    assert found.why == ["every call waits for node 1-3, where CPU time is short"]
    assert {each.runbook for each in found.alarms} == {"CpuShort"}


def test_a_busy_machine_alone_raises_no_alarm():
    told = {n: f.changed(each, cpu_wait=0.9, loop_lag_ms=900.0) for n, each in f.five().items()}
    found = judge(f.PLACES, told)
    assert (found.headline, found.alarms) == ("healthy: 2 more nodes may fail", [])
