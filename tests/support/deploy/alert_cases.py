"""Turns the table in tests/deploy/alert_cases.yml into tests for `promtool test rules`.

promtool compares the whole text of an alert. The expected text is the rule's own, filled in with
the labels that the case expects. So a text that names a label which the alert lacks is an error.
"""

from __future__ import annotations

import re

import yaml

from tests.support import ROOT

NODE = r'job="quorumvault",instance="node-\1:9090",node="\1",dc="dc-\1"'
CASES = yaml.safe_load((ROOT / "tests/deploy/alert_cases.yml").read_text())
"""The test cases by alert and name. Each has its time series and its checks."""
ABOUT_NO_VAULT = {"Watchdog", "MonitoringBlind", "NotificationsFailing", "RulesFailing"}
"""The alerts about the monitoring itself."""


def promtool_tests(rule):
    """The cases of an alerting rule, as the list `tests` of a test file."""
    return [_test(rule, name, case) for name, case in CASES[rule["alert"]].items()]


def beside_another_vault(rule):
    """The same cases for the vault "a", while the vault "b" has the alert's near miss."""
    tests = promtool_tests(rule)
    if rule["alert"] in ABOUT_NO_VAULT:
        return tests
    (harmless,) = (each["input_series"] for each in tests if each["name"] == "near miss")
    neighbour = [_in_vault(each, "b") for each in harmless]
    for test in tests:
        own = [_in_vault(each, "a") for each in test["input_series"]]
        test["input_series"] = own + neighbour
        for check in test["alert_rule_test"]:
            for alert in check["exp_alerts"]:
                alert["exp_labels"]["vault"] = "a"
    return tests


def _in_vault(series, vault):
    """The nodes of two vaults have the same ids and data centers, but other addresses."""
    name, _, labels = series["series"].removesuffix("}").partition("{")
    if vault == "b":
        labels = labels.replace('instance="', 'instance="other-')
    return series | {"series": f'{name}{{vault="{vault}",{labels}}}'}


def _test(rule, name, case):
    series, checks = [], []
    for key, value in case.items():
        if key.startswith("at "):
            alerts = [_alert(rule, labels) for labels in value]
            checks.append({"eval_time": key[3:], "alertname": rule["alert"], "exp_alerts": alerts})
        else:
            series.append({"series": _with_nodes(key), "values": value})
    return {"name": name, "interval": "1m", "input_series": series, "alert_rule_test": checks}


def _alert(rule, written):
    labels = dict(re.findall(r'([$\w]+)="([^"]*)"', _with_nodes(written)))
    known = {"$externalURL": ""}
    if "$value" in labels:
        known["$value"] = labels.pop("$value")
    known |= {f"$labels.{name}": value for name, value in labels.items()}
    texts = {
        name: re.sub(r"\{\{ (\S+) .*?\}\}", lambda field: known[field[1]], template)
        for name, template in rule["annotations"].items()
    }
    return {"exp_labels": labels | rule["labels"], "exp_annotations": texts}


def _with_nodes(text):
    return re.sub(r"\$([1-5])", NODE, text)
