"""Which nodes the status names if their client ports do not answer."""

from __future__ import annotations

import pytest

from node.monitoring.judge import judge
from node.monitoring.verdict import Silent
from quorumvault_admin.client_ports import describe
from tests.support.node.five_reports import PLACES, cut_off, failing, five, led_by


def ready(reports, nodes):
    pass


def refuses_the_operator(reports, nodes):
    reports |= dict.fromkeys(nodes, Silent("refused"))


def dead(reports, nodes):
    cut_off(reports, *nodes)
    refuses_the_operator(reports, nodes)


def reports_its_fault(reports, nodes):
    reports |= {node: failing(reports[node], "client-listener", "refused") for node in nodes}


@pytest.mark.parametrize(("nodes", "named"), [((5,), "node 5,"), ((3, 4, 5), "node 3-5,")])
@pytest.mark.parametrize(
    ("state", "is_named"),
    [(ready, True), (refuses_the_operator, True), (dead, False), (reports_its_fault, False)],
)
def test_a_running_node_is_named_unless_it_reports_a_fault_itself(state, is_named, nodes, named):
    reports = five()
    led_by(reports, 1)
    state(reports, nodes)
    overview = judge(PLACES, reports)
    text = describe(dict.fromkeys(nodes, "refused"), overview)
    assert named in text if is_named else text == ""
    assert describe({}, overview) == ""
