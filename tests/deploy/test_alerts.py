"""Every alert has promtool tests and a runbook, and uses only metrics that exist."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest
import yaml

from cluster.raft.alarms import CRITICAL
from node.monitoring import alarms
from tests.support import ROOT
from tests.support.deploy import listed_metrics
from tests.support.deploy.alert_cases import CASES, beside_another_vault, promtool_tests
from tests.support.deploy.prometheus_rules import (
    ALL_RULES,
    METRIC,
    PROMETHEUS,
    PROMTOOLS,
    RECORD,
    RECORDED,
    RULES,
    run_tool,
    with_records,
)
from tests.support.deploy.quicker import milliseconds

ALERTS = [rule for rule in ALL_RULES if "alert" in rule]
ALERTMANAGER = ROOT / "deploy" / "alertmanager"
SECTIONS = ["Meaning", "Impact", "Diagnosis", "Next steps"]
OTHER_PAIRS = [("3", promtool_tests), ("2", beside_another_vault)]


def name(rule):
    return rule["alert"]


@pytest.fixture(params=ALERTS, ids=name)
def alert(request):
    return request.param


@pytest.mark.slow
def test_the_rules_and_the_configurations_are_well_formed():
    for promtool in PROMTOOLS.values():
        run_tool(promtool, "check", "rules", str(RULES))
        run_tool(promtool, "check", "config", str(PROMETHEUS / "prometheus.yml"))
    run_tool("amtool", "check-config", *map(str, ALERTMANAGER.glob("*.yml")))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "make_tests"),
    [("2", promtool_tests), ("3", beside_another_vault)]
    + [pytest.param(*each, marks=pytest.mark.search) for each in OTHER_PAIRS],
)
def test_every_alert_fires_clears_and_ignores_a_near_miss(tmp_path, version, make_tests):
    files = [PROMETHEUS / "tests" / "recorded.yml"]
    for alert in ALERTS:
        rules, tests = tmp_path / f"{name(alert)}-rules.yml", tmp_path / f"{name(alert)}.yml"
        group = {"name": "quorumvault", "rules": with_records(alert)}
        rules.write_text(yaml.safe_dump({"groups": [group]}))
        document = {"rule_files": [rules.name], "tests": make_tests(alert)}
        tests.write_text(yaml.safe_dump(document))
        files.append(tests)
    run_tool(PROMTOOLS[version], "test", "rules", *map(str, files))


def test_no_rule_needs_more_than_one_scrape_a_minute():
    for rule in ALL_RULES:
        pairs = r"(?:rate|increase|delta|changes)\([^()]*\[(\w+)\]"
        windows = re.findall(pairs, rule["expr"])
        assert all(milliseconds(each) >= 120_000 for each in windows), rule


def test_every_case_belongs_to_an_alert():
    assert CASES.keys() == set(map(name, ALERTS))


def test_every_alert_has_tests_for_firing_clearing_and_a_near_miss(alert):
    fired = {
        test["name"]: [bool(check["exp_alerts"]) for check in test["alert_rule_test"]]
        for test in promtool_tests(alert)
    }
    least = {"fires": [True], "near miss": [False], "clears": [True, False]}
    assert fired | least == fired


def test_every_alert_has_a_severity_annotations_and_a_runbook(alert):
    assert alert["labels"]["severity"] in {"page", "ticket"}
    notes = alert["annotations"]
    assert notes.keys() == {"summary", "description", "condition", "runbook_url"}
    assert re.fullmatch(r"[A-Z](?:(?!\. |\{\{).)*\.", notes["condition"]), "one plain sentence"
    assert notes["runbook_url"] == "{{ $externalURL }}" + f"/user/runbooks/{name(alert)}.md"
    page = (ROOT / "docs" / "runbooks" / f"{name(alert)}.md").read_text()
    assert page.startswith(f"# {name(alert)}\n\nSeverity: {alert['labels']['severity']}.\n")
    assert re.findall(r"^## (.*)$", page, re.MULTILINE) in (SECTIONS, [*SECTIONS, "Clears"])
    for section in page.split("\n## ")[1:]:
        assert len(section.partition("\n")[2].strip()) > 5, section
    assert (
        f"[{name(alert)}](../runbooks/{name(alert)}.md)"
        in (ROOT / "docs/reference/alerts.md").read_text()
    )


def test_recorded_series_are_used_and_follow_the_naming_convention():
    used = " ".join(rule["expr"] for rule in ALL_RULES)
    used += " ".join(path.read_text() for path in (ROOT / "deploy" / "grafana").rglob("*.json"))
    for record in RECORDED:
        assert re.fullmatch(r"[a-z_]+:[a-z_]+:[a-z0-9_]+", record)
        assert record in used


def test_alertmanager_has_a_receiver_for_every_severity_and_inhibits_only_known_alerts():
    document = yaml.safe_load((ALERTMANAGER / "alertmanager.yml").read_text())
    receivers = {each["name"] for each in document["receivers"]}
    assert receivers == {"page", "ticket", "watchdog"}
    example = yaml.safe_load((ALERTMANAGER / "receivers.example.yml").read_text())
    assert receivers == {each["name"] for each in example["receivers"]}
    matchers = [
        matcher
        for rule in document["inhibit_rules"]
        for side in ("source_matchers", "target_matchers")
        for matcher in rule[side]
    ]
    named = set(re.findall(r"[A-Z]\w+", " ".join(matchers)))
    assert named
    assert named <= set(map(name, ALERTS))


def test_no_recording_rule_reads_itself_or_a_later_one():
    for group in yaml.safe_load(RULES.read_text())["groups"]:
        earlier = set()
        for rule in group["rules"]:
            assert set(re.findall(r"\w+:\w+:\w+", rule["expr"])) <= earlier, rule
            earlier.add(rule.get("record"))


def test_no_rule_looks_back_over_a_day_and_no_long_window_delays_the_page_for_an_outage():
    for group in yaml.safe_load(RULES.read_text())["groups"]:
        is_urgent = any(rule.get("alert") == "NoLeader" for rule in group["rules"])
        for rule in group["rules"]:
            windows = re.findall(r"(?:\[|offset )(\w+)", rule["expr"])
            limit_ms = milliseconds("15m" if is_urgent else "1d")
            assert all(milliseconds(each) <= limit_ms for each in windows), rule


def test_alertmanager_neither_groups_nor_inhibits_across_vaults():
    document = yaml.safe_load((ALERTMANAGER / "alertmanager.yml").read_text())
    routes = [document["route"], *document["route"]["routes"]]
    assert all("vault" in each["group_by"] for each in routes if "group_by" in each)
    assert all("vault" in each["equal"] for each in document["inhibit_rules"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("labels", "failures", "arrives"),
    [
        ('receiver_name="page"', "0+1x30", False),
        ('receiver_name="page"', "0x9 1 2 3x20", True),
        ('receiver_name="ticket"', "0+1x30", True),
        ('integration="webhook"', "0+1x30", True),
    ],
    ids=["pages fail", "pages fail briefly", "tickets fail", "the receiver is not named"],
)
def test_the_watchdog_stops_only_while_pages_keep_failing(tmp_path, labels, failures, arrives):
    series = {
        'up{job="quorumvault"}': "1x30",
        f"alertmanager_notifications_failed_total{{{labels}}}": failures,
        f"alertmanager_notification_requests_failed_total{{{labels}}}": failures,
        f"alertmanager_notification_requests_total{{{labels}}}": failures.replace("3x20", "3 4x19"),
    }
    expected = [{"labels": "{}", "value": int(arrives)}]
    query = 'count(ALERTS{alertname="Watchdog"}) or vector(0)'
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [
            {"expr": query, "eval_time": f"{at}m", "exp_samples": expected} for at in range(13, 30)
        ],
    }
    path = tmp_path / "test.yml"
    path.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
    run_tool("promtool", "test", "rules", str(path))


def test_every_alarm_of_the_status_names_an_alert():
    tree = ast.parse(Path(alarms.__file__).read_text())
    calls = [each for each in ast.walk(tree) if isinstance(each, ast.Call)]
    given = [each.args[2] for each in calls if ast.unparse(each.func) == "Alarm"]
    assigned = [each for each in ast.walk(tree) if isinstance(each, ast.Assign)]
    given += [each.value for each in assigned if ast.unparse(each.targets[0]) == "runbook"]
    named = {c.value for each in given for c in ast.walk(each) if isinstance(c, ast.Constant)}
    assert len(named) > 20
    assert named | {alarms.OVERLOADED, *CRITICAL.values()} <= set(map(name, ALERTS))


def test_every_runbook_belongs_to_an_alert():
    pages = {path.stem for path in (ROOT / "docs" / "runbooks").glob("*.md")}
    assert pages == {name(rule) for rule in ALERTS}


def test_every_metric_that_rules_and_pages_name_exists():
    real = listed_metrics.names()
    texts = [RULES, *(ROOT / "docs" / "runbooks").glob("*.md")]
    named = {
        (path.name, metric)
        for path in texts
        for metric in METRIC.findall(RECORD.sub("", path.read_text()))
    }
    assert named
    for where, metric in sorted(named):
        exists = metric in real
        # A page may show what several metrics begin with.
        begins = where != RULES.name and any(each.startswith(metric) for each in real)
        assert exists or begins, f"{where} names the unknown metric {metric}"
