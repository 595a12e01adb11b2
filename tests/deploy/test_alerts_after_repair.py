"""No alert begins after its fault was repaired, however long that fault lasted."""

import re
from itertools import accumulate

import pytest
import yaml

from tests.support.deploy.prometheus_rules import ALERTS, PROMTOOLS, run_tool, with_records

REPAIR_S = 2100
END_S = REPAIR_S + 1200
LENGTHS_S = (15, 60, 105, 180, 240, 300, 360, 480, 600, 660, 900, 1500)


def histogram(name, good):
    buckets = {good: (10, 0), "10": (10, 10), "+Inf": (10, 10)}
    return {f'{name}_bucket{{le="{bound}",': values for bound, values in buckets.items()}


FAULTS = {
    "ProbeFailing": {"probe_success{": (1, 0)},
    "NodeNotReady": {"ready{": (1, 0), "draining{": (0, 0)},
    "HSMErrors": {"hsm_errors_total{": (0, 100)},
    "DiskSlow": histogram("disk_commit_seconds", "0.1"),
    "ListenerFull": {'connections_cut_total{reason="room",': (0, 100)},
    "EventLoopSlow": histogram("loop_late_seconds", "0.1") | {"loop_late_max_seconds{": (0, 1)},
    "ErrorsHigh": {'requests_total{code="ok",': (9, 0), 'requests_total{code="internal",': (0, 9)},
    "SlowRequests": histogram("request_seconds", "0.1"),
    "PeerLinkDown": {
        'peer_connected{node="from-$",peer="$",': (1, 0),
        'stepping{node="$",': (1, 1),
    },
}
"""The series of each alert, with their value or increase without the fault and with it."""


def test_every_alert_that_could_begin_late_is_tried():
    """That takes both a window and a `for` of over a minute."""
    could = {
        name
        for name, rule in ALERTS.items()
        if re.search(r'\[\d|rate5m|fault="down"', rule["expr"])
        and rule.get("for", "1m") not in {"30s", "1m"}
    }
    # alert_cases.yml has the rest. The first takes hours. DutyFailing reports a bug, which remains
    # although the duty works again. The last two report alerts that may already have been lost.
    rest = {"DiskFillsSoon", "DutyFailing", "NotificationsFailing", "RulesFailing"}
    assert could == {*FAULTS, *rest}


def series(alert, step_s, instance, faulty_s):
    for name, levels in FAULTS[alert].items():
        values = [levels[at_s in faulty_s] for at_s in range(0, END_S + 1, step_s)]
        if re.search("_total|_bucket", name):
            values = accumulate(values)
        labelled = f'quorumvault_{name}instance="$"}}'.replace("$", str(instance))
        yield {"series": labelled, "values": " ".join(map(str, values))}


@pytest.mark.slow
@pytest.mark.sample(2)
@pytest.mark.parametrize(("version", "step_s"), [("2", 15), ("3", 15), ("3", 60)])
@pytest.mark.parametrize("alert", FAULTS)
def test_it_fires_for_a_long_or_recurring_fault_but_never_begins_late(
    alert, version, step_s, tmp_path
):
    faults = {length: range(REPAIR_S - length, REPAIR_S) for length in LENGTHS_S}
    faults["recurring"] = {at_s for at_s in range(END_S) if at_s % 120 < 45}
    firing = 'ALERTS{alertstate="firing"}'
    begins = f"({firing} unless {firing} offset {step_s}s)"
    must_be_empty = {
        f"count_over_time({begins}[{END_S - REPAIR_S - 61}s:{step_s}s])": END_S,
        f'absent(ALERTS{{alertstate="firing",instance="{LENGTHS_S[-1]}"}})': REPAIR_S - step_s,
        'absent(ALERTS{alertstate="firing",instance="recurring"})': END_S,
    }
    test = {
        "interval": f"{step_s}s",
        "input_series": [
            each for fault in faults.items() for each in series(alert, step_s, *fault)
        ],
        "promql_expr_test": [{"expr": x, "eval_time": f"{at}s"} for x, at in must_be_empty.items()],
    }
    group = {"name": "quorumvault", "rules": with_records(ALERTS[alert])}
    (tmp_path / "rules.yml").write_text(yaml.safe_dump({"groups": [group]}))
    document = {"rule_files": ["rules.yml"], "evaluation_interval": f"{step_s}s", "tests": [test]}
    (tmp_path / "test.yml").write_text(yaml.safe_dump(document))
    run_tool(PROMTOOLS[version], "test", "rules", str(tmp_path / "test.yml"))
