"""Every incident of the table, in the Compose stack with its real Prometheus and Alertmanager.

Most of the alerts' delays are divided by QUORUMVAULT_ALERT_FACTOR; set it to 1 for the real ones.
As in production, the probe has a tenant of its own. `-s` prints when each alert came.
"""

from __future__ import annotations

import re
import time

import pytest

from stackctl.incidents.table import INCIDENTS
from tests.support.deploy.compose_stack import KEEPERS_KEY, KEEPERS_PASSWORD, kept, own_stack, vault
from tests.support.deploy.on_call import FACTOR, OnCall, add_monitoring
from tests.support.docs import runbooks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.timeout(5400)]

IN_THE_GATE = (
    "clients-firewall",
    "new-signing-key",
    "hidden-keys",
    "guessing-loop",
    "blind-monitoring",
    "power-cut",
)
IN_THE_SEARCH = [
    pytest.param(name, marks=pytest.mark.search) for name in INCIDENTS if name not in IN_THE_GATE
]
ALERT_S = 180 + 900 / FACTOR
CLEAR_S = ALERT_S + 900 / FACTOR
"""A long window adds up a short one, and each is cut to 15 minutes."""
DESTRUCTIVE = re.compile(r"member replace|make replace|replace (the|this) node|initialise\b")


@pytest.fixture(scope="module")
def stack(tmp_path_factory):
    with own_stack(tmp_path_factory.mktemp("incidents")) as stack:
        stack.build_image()
        add_monitoring(stack)
        stack.must("up", MONITORING="yes")
        with vault(stack) as keeper:
            keeper.register(KEEPERS_PASSWORD, KEEPERS_KEY)
        yield stack


@pytest.fixture
def on_call(stack):
    person = OnCall(stack)
    person.forget_earlier_alerts()
    return person


def test_a_running_prometheus_gets_the_rules_of_a_new_release(stack):
    rules = stack.deploy / "prometheus/rules.yml"
    rules.write_text(rules.read_text().replace("MassDeletion.md", "MassDeletion.md#meaning"))
    stack.must("up", MONITORING="yes")
    wait_until(lambda: "MassDeletion.md#meaning" in OnCall(stack).rules(), "the changed rule")


@pytest.mark.parametrize("name", [*IN_THE_GATE, *IN_THE_SEARCH])
def test_an_incident_is_reported_with_its_cause_and_its_repair_works(stack, on_call, name):
    incident = INCIDENTS[name]
    assert incident.alert not in on_call.sent()
    try:
        assert name not in stack.must("incident", INCIDENT=name, CONFIRM="yes")
        if name == "new-signing-key":
            # This incident begins with hundreds of good calls, whose time depends on the machine.
            wait_until(on_call.sees_bad_signatures, "a token is refused", ALERT_S, every_s=1)
        began = time.monotonic()
        wait_until(
            lambda: incident.alert in on_call.sent(),
            f"{incident.alert} is sent",
            ALERT_S,
            every_s=1,
        )
        print(f"{name}: {incident.alert} after {time.monotonic() - began:.0f} s")  # noqa: T201
        seen = on_call.read_until(incident.signs)
        assert incident.advice in " ".join(f"{seen} {runbooks.ALL[incident.alert].text}".split())
        assert name == "old-disk" or not DESTRUCTIVE.search(seen)
        pages = [each for each in on_call.sent("page") if each != incident.warned_by]
        assert pages in ([], [incident.alert])
    finally:
        assert incident.story in stack.must("incident", UNDO="yes")
    kept(stack)
    wait_until(lambda: incident.alert not in on_call.sent(), "the alert clears", CLEAR_S, every_s=1)


def test_the_manuals_maintenance_pages_nobody(stack, on_call):
    stack.must("renew")
    for step in ("next", "switch", "finish"):
        stack.must("rotate-authority", step)
    stack.must("roll")
    stack.must("replace", SEAT="4", CONFIRM="yes")
    kept(stack)
    assert on_call.past_pages() == []


def test_only_one_incident_runs_at_a_time_and_down_ends_it(stack):
    assert "CONFIRM=yes" in stack.refused("incident")
    stack.must("incident", INCIDENT="no-inodes", CONFIRM="yes")
    assert "under way" in stack.refused("incident", CONFIRM="yes")
    stack.close()
    assert not any(stack.left().values())
    assert "not a vault of 'make up'" in stack.refused("incident", CONFIRM="yes")
