"""A silenced alert still inhibits others in Alertmanager, so it must not inhibit a worse one."""

from __future__ import annotations

import datetime as dt
import re
import subprocess
from collections import defaultdict
from contextlib import suppress

import httpx
import pytest
import yaml

from chaos.local.cluster import PortBlock
from tests.support.deploy.prometheus_rules import ALERTS
from tests.support.deploy.replay import ROUTES
from tests.support.deploy.watch import program
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PAGES = {name for name, rule in ALERTS.items() if rule["labels"]["severity"] == "page"}
EXPLAINED = {
    "NoLeader": {"ClientsRefused", "QuorumAtRisk", "ShareGiversShort", "ErrorsHigh"},
    "ClientsRefused": {"QuorumAtRisk", "ShareGiversShort", "ErrorsHigh", "TokensRefused"},
    "QuorumAtRisk": {"ShareGiversShort"},
    "TenantRefused": {"TokensRefused"},
    "FilesGone": {"ErrorsHigh"},
    "DiskFull": {"ErrorsHigh"},
    "StateHashMismatch": {"ErrorsHigh"},
}
"""The pages that each alert may hide, because they harm no further users."""


@pytest.fixture
def api(tmp_path_factory):
    ports = PortBlock.reserve()
    address = f"127.0.0.1:{ports.base + 1}"
    argv = [
        program("prometheus-alertmanager"),
        f"--config.file={ROUTES}",
        f"--storage.path={tmp_path_factory.mktemp('alertmanager')}",
        f"--web.listen-address={address}",
        "--cluster.listen-address=",
    ]
    with (
        ports.guard,
        subprocess.Popen(argv, stderr=subprocess.DEVNULL) as process,
        httpx.Client(base_url=f"http://{address}/api/v2", trust_env=False, timeout=60) as client,
    ):

        def answers():
            with suppress(httpx.TransportError):
                return client.get("/status").is_success

        try:
            wait_until(answers, "Alertmanager answers")
            yield client
        finally:
            process.terminate()


def alert(name, node="1"):
    place = {"dc": "north", "node": node, "tenant": "app"}
    return {"labels": {"alertname": name, **ALERTS[name]["labels"], **place}}


def sent(api, silenced, other):
    """Whether the other alert is sent while the first one fires and is silenced."""
    now = dt.datetime.now(dt.UTC)
    times = {"startsAt": now.isoformat(), "endsAt": (now + dt.timedelta(hours=1)).isoformat()}
    matcher = {"name": "alertname", "value": silenced["labels"]["alertname"], "isRegex": False}
    silence = times | {"matchers": [matcher], "createdBy": "test", "comment": "test"}
    api.post("/silences", json=silence).raise_for_status()
    api.post("/alerts", json=[silenced, other]).raise_for_status()
    # Alertmanager learns of inhibitors in order, so this pair shows that it knows the first one.
    marks = [alert("HSMDown", "9"), alert("HSMErrors", "9")]
    api.post("/alerts", json=marks).raise_for_status()

    def active():
        found = api.get("/alerts", params={"silenced": False, "inhibited": False}).json()
        labels = [each["labels"] for each in found]
        return marks[1]["labels"] not in labels and labels

    return other["labels"] in wait_until(active, "Alertmanager has applied its inhibitions")


@pytest.mark.parametrize(
    ("silenced", "other", "is_sent"),
    [
        (alert("GuessesRunningOut"), alert("LockoutSpike"), True),
        (alert("ProbeKeyGone"), alert("AccountsNotFound"), True),
        (alert("DiskFull"), alert("ErrorsHigh", node="2"), True),
        (alert("DiskFull"), alert("ErrorsHigh"), False),
    ],
    ids=["lockouts", "hidden keys", "another node of the data center", "the same node"],
)
def test_a_silence_hides_only_what_its_alert_explains(api, silenced, other, is_sent):
    assert sent(api, silenced, other) == is_sent


def test_no_other_page_can_be_hidden():
    def named(matchers):
        return set(re.findall(r"[A-Z]\w+", matchers[0]))

    hidden = defaultdict(set)
    for rule in yaml.safe_load(ROUTES.read_text())["inhibit_rules"]:
        for source in named(rule["source_matchers"]):
            hidden[source] |= named(rule["target_matchers"]) & PAGES
    assert {source: pages for source, pages in hidden.items() if pages} == EXPLAINED
