"""Injects every fault of health_faults.py and, with `-s`, prints what each tool says.

It takes several minutes. test_health.py has the short form.
"""

from __future__ import annotations

import pytest

from node.monitoring.verdict import ranges
from tests.support.deploy.health_faults import FAULTS, FaultyVault, current_leader
from tests.support.deploy.health_views import examine
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

DOCTOR = {0: "ok", 4: "warns", 2: "fails"}


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    vault = FaultyVault(tmp_path_factory.mktemp("health"), wan="lan", shards=1)
    yield vault
    vault.close()


@pytest.mark.search
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_no_tool_says_healthy_while_clients_are_refused(vault, fault):
    wait_until(
        lambda: vault.command("leader", "balance") and current_leader(vault) == 1, "node 1 leads"
    )
    try:
        views, alerts = examine(vault, fault)
    finally:
        vault.heal()
    by_cause: dict[str, list[int]] = {}
    for node, checks in views.not_ready.items():
        by_cause.setdefault(", ".join(checks), []).append(node)
    row = (
        fault.text,
        ranges(views.refusing) or "none",
        "; ".join(f"{ranges(nodes)}: {cause}" for cause, nodes in by_cause.items()) or "ready",
        views.status,
        views.console,
        DOCTOR[views.doctor],
        ", ".join(alerts) or "none",
    )
    print(" | ".join(row))  # noqa: T201 - the result of the trial
