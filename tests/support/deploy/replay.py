"""Runs the shipped rules and routes on recorded metrics, and tells who is notified, and when."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Final

from tests.support import ROOT
from tests.support.deploy.prometheus_rules import (
    ALERTS,
    METRIC,
    PROMTOOLS,
    RECORD,
    run_tool,
    try_tool,
    with_records,
)

if TYPE_CHECKING:
    from pathlib import Path

ROUTES: Final = ROOT / "deploy" / "alertmanager" / "alertmanager.yml"
ABOUT_USERS: Final = re.compile(r"quorumvault_((tenant_\w+|lockouts)_total|tenant_recent_\w+)")
SLICE: Final = 120
"""The minutes that one query asks about; promtool allows it only 10,000 samples."""


@dataclass(frozen=True)
class Firing:
    """An alert fired without a break in these minutes."""

    alert: str
    tenant: str
    receiver: str
    minutes: range


def rules_about_users() -> list[dict]:
    """The alerts that count what users do, after the recording rules that they need."""

    def reads_users(alert: dict) -> bool:
        text = RECORD.sub("", " ".join(each["expr"] for each in with_records(alert)))
        return any(map(ABOUT_USERS.fullmatch, METRIC.findall(text)))

    return with_records(*filter(reads_users, ALERTS.values()))


@cache
def receiver(alert: str, severity: str) -> str:
    labels = (f"alertname={alert}", f"severity={severity}")
    return run_tool(
        "amtool", "config", "routes", "test", f"--config.file={ROUTES}", *labels
    ).strip()


def replay(metrics: dict[str, str], minutes: range, version: str, folder: Path) -> list[Firing]:
    """Evaluate the rules in these minutes, in a Prometheus that knows nothing from before.

    If `minutes` skips some to save time, a pending alert counts too, as it may fire in between.
    """
    step, state = minutes.step, "firing" if minutes.step == 1 else "firing|pending"
    # It fires in every minute, and so shows that no part of the answer is missing.
    witness = {"alert": "Witness", "expr": "vector(1)", "labels": {"severity": "none"}}
    group = {"name": "quorumvault", "rules": [*rules_about_users(), witness]}
    (folder / "rules.yml").write_text(json.dumps({"groups": [group]}))
    # promtool has no command that evaluates rules, but a failed expectation prints the result.
    firing = f'max by (alertname, severity, tenant) (timestamp(ALERTS{{alertstate=~"{state}"}}))'
    query = f'count_over_time(count_values without () ("at", {firing})[{SLICE}m:{step}m])'
    ends = [*range(0, minutes[-1] - minutes[0], SLICE), minutes[-1] - minutes[0]]
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in metrics.items()],
        "promql_expr_test": [{"expr": query, "eval_time": f"{end}m"} for end in ends],
    }
    document = {"rule_files": ["rules.yml"], "evaluation_interval": f"{step}m", "tests": [test]}
    (folder / "test.yml").write_text(json.dumps(document))
    done = try_tool(PROMTOOLS[version], "test", "rules", str(folder / "test.yml"))
    fired: dict[tuple[str, str, str], set[int]] = defaultdict(set)
    for text in re.findall(r'\{alertname="\w+", at=[^}]*\}', done.stdout + done.stderr):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        key = labels["alertname"], labels["severity"], labels.get("tenant", "")
        fired[key].add(minutes[0] + round(float(labels["at"]) / 60))
    assert fired.pop(("Witness", "none", ""), None) == set(minutes), done.stderr[:2000]
    found = [
        Firing(alert, tenant, receiver(alert, severity), run)
        for (alert, severity, tenant), each in fired.items()
        for run in _runs(each, step)
    ]
    return sorted(found, key=lambda each: each.minutes.start)


def _runs(minutes: set[int], step: int) -> list[range]:
    starts = sorted(each for each in minutes if each - step not in minutes)
    stops = sorted(each + step for each in minutes if each + step not in minutes)
    return list(map(range, starts, stops))
