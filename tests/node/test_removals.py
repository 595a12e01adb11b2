"""The recent deletions and replacements of each tenant, and the alarm that they raise."""

from __future__ import annotations

import msgspec
import pytest

from node.monitoring import removals, untrusted
from node.monitoring.judge import judge
from node.monitoring.metrics import Metrics
from node.monitoring.removals import KEPT, MAX_REPORTED, PERIOD_S, RecentRemovals
from node.monitoring.status_report import StatusReport
from quorumvault_admin.doctor import judge_online
from quorumvault_engines.identifiers import is_test_account
from tests.support.node import five_reports as f


def test_counts_leave_their_window_and_take_no_more_memory():
    now = 0
    recent = RecentRemovals(lambda: now)
    for period in range(3 * KEPT):
        now = period * PERIOD_S
        recent.count("app", removals=1)
        recent.count("app", logins=2)
    assert len(recent.tenants["app"]) == KEPT
    assert removals.total(recent.last("app", 4)) == (4, 8)
    now += (KEPT - 1) * PERIOD_S
    assert removals.total(recent.report()["app"]) == (1, 2)
    now += PERIOD_S
    assert recent.report() == {}


def test_a_tenants_metrics_begin_at_0_and_an_undo_is_no_removal():
    metrics = Metrics(version="1", seats=[1])
    metrics.add_tenants(["app"])

    def values():
        value, labels = metrics.registry.get_sample_value, {"tenant": "app", "window": "20m"}
        undone = {"tenant": "app", "change": "undone"}
        recent = (value(f"quorumvault_tenant_recent_{x}", labels) for x in ("removals", "logins"))
        return value("quorumvault_tenant_key_changes_total", undone), *recent

    assert values() == (0, 0, 0)
    for change in ("deleted", "deleted-finally", "replaced", "undone"):
        metrics.key_change("app", change)
    metrics.proof("app")
    metrics.add_tenants(["app"])
    assert values() == (1, 3, 1)


def vault(keys, *periods):
    """Five nodes with this many keys, of which the first ones have these counts of "app"."""
    told = f.five()
    for node, report in told.items():
        told[node] = f.with_groups(report, keys=keys // len(report.groups))
    for node, each in enumerate(periods, 1):
        told[node] = f.changed(told[node], removals={"app": each})
    return told


@pytest.mark.parametrize(
    ("told", "count"),
    [
        (vault(20, *[{7: (36, 40)}] * 5), 180),
        (vault(200, {7: (30, 0)}), None),
        (vault(20, {7: (180, 0), 7 + KEPT - 1: (0, 900)}), 180),
        (vault(10**7, {7: (180, 1)}), 180),
        (vault(10**7, {7: (500, 0)}, {7: (0, 700)}), None),
        (vault(10**7, {7: (1500, 700), 8: (1500, 700)}), 3000),
        (vault(10**7, {7: (1500, 700), 11: (1500, 700)}), None),
        (vault(1000, dict.fromkeys(range(12), (5, 5))), 60),
    ],
    ids=[
        "at five nodes",
        "few",
        "three hours ago",
        "a small tenant of a large vault",
        "another node has the logins",
        "a small share of a large tenant",
        "the same in two windows",
        "slow",
    ],
)
def test_unusual_removals_raise_an_alarm_that_does_not_hold_up_restarts(told, count):
    found = judge(f.PLACES, told)
    assert found.verdict == "healthy"
    assert found.headline.startswith("mass deletion: 2 more" if count else "healthy")
    text = f"{count or 0:,} keys of tenant app were deleted or replaced within the last three hours"
    assert found.reasons == [text] * bool(count)
    assert found.runbooks == ["docs/runbooks/MassDeletion.md"] * bool(count)
    assert judge_online.cluster(found).level == ("warn" if count else "ok")
    assert (
        f"{text}; follow {''.join(found.runbooks)}" in repr(judge_online.cluster(found))
    ) == bool(count)


def test_the_status_names_the_tenants_with_the_most_removals_and_stays_readable():
    busy = {f"app-{n}": dict.fromkeys(range(KEPT), (n, 1000 - n)) for n in range(1000)}
    report = f.changed(f.five()[1], removals=removals.merged([busy]))
    assert report.removals.keys() == {f"app-{n}" for n in range(1000 - MAX_REPORTED, 1000)}
    assert untrusted.decode(msgspec.json.encode(report), StatusReport) == report


@pytest.mark.parametrize(
    ("tenant", "account", "is_test"),
    [
        ("quorumvault-probe", "anything", True),
        *(("app", f"{tool}-1", True) for tool in ("probe", "load", "drill", "bench")),
        ("demo", "user-1", False),
        ("demo", "loader", False),
    ],
)
def test_tests_are_known_by_their_tenant_or_their_accounts(tenant, account, is_test):
    assert is_test_account(tenant, account) is is_test
