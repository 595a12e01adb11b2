"""A silenced alert still inhibits others in Alertmanager, so it must not inhibit a worse one."""

from __future__ import annotations

import datetime as dt
import re
import subprocess
from collections import defaultdict
from contextlib import suppress
from http.server import BaseHTTPRequestHandler

import httpx
import pytest
import yaml

from chaos.local.cluster import PortBlock
from quorumvault_admin.doctor import alerting
from tests.support.browser_tab import serving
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
def api(tmp_path_factory, request):
    """An Alertmanager with the shipped routes. A parameter replaces its receivers."""
    routes = tmp_path_factory.mktemp("routes") / ROUTES.name
    receivers = {"receivers": request.param} if hasattr(request, "param") else {}
    routes.write_text(yaml.safe_dump(yaml.safe_load(ROUTES.read_text()) | receivers))
    ports = PortBlock.reserve()
    address = f"127.0.0.1:{ports.base + 1}"
    argv = [
        program("prometheus-alertmanager"),
        f"--config.file={routes}",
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


def silence(api, *texts):
    """Add a silence with matchers such as `dc=~north`, and return its id."""
    now = dt.datetime.now(dt.UTC)
    times = {"startsAt": now.isoformat(), "endsAt": (now + dt.timedelta(hours=1)).isoformat()}
    matchers = [
        {"name": name, "value": value, "isRegex": "~" in sign, "isEqual": "!" not in sign}
        for name, sign, value in (re.split("([=!~]+)", each) for each in texts)
    ]
    body = times | {"matchers": matchers, "createdBy": "test", "comment": "test"}
    return api.post("/silences", json=body).raise_for_status().json()["silenceID"]


def sent(api, silenced, other):
    """Whether the other alert is sent while the first one fires and is silenced."""
    silence(api, f"alertname={silenced['labels']['alertname']}")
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
        (alert("CpuShort"), alert("DiskSlow"), False),
    ],
    ids=["lockouts", "hidden keys", "another node of the data center", "the same node", "CPU"],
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


def receivers(*filled):
    """No alert is posted in the tests that use these, so nothing is sent."""
    hook = {"webhook_configs": [{"url": "http://127.0.0.1:1/"}]}
    return [{"name": x} | (hook if x in filled else {}) for x in ("page", "ticket", "watchdog")]


def doubts(api, path=""):
    findings = alerting.examine(str(api.base_url.copy_with(path=path or "/")))
    return [f"{each.check}: {each.found}" for each in findings if each.level != "ok"]


@pytest.mark.parametrize(
    ("api", "empty"),
    [
        (receivers(), "page, ticket, watchdog"),
        (receivers("ticket", "watchdog"), "page"),
        (receivers("page", "watchdog"), "ticket"),
    ],
    indirect=["api"],
)
def test_doctor_names_the_empty_receivers(api, empty):
    assert doubts(api) == [f"notifications: these receivers notify nobody: {empty}"]


@pytest.mark.parametrize("api", [receivers("page", "ticket")], indirect=True)
def test_doctor_names_only_the_silences_that_hide_an_outage(api):
    for matchers in (["dc=north"], ["severity=ticket"], ["alertname=~DiskSlow|NodeDown"]):
        silence(api, *matchers)
    silence(api, "severity=page", "node=1")
    assert doubts(api) == []
    for matchers in (["alertname=~.+"], ["severity=page"], ["vault=x", "alertname!=Watchdog"]):
        name = silence(api, *matchers)
        assert doubts(api) == [f"silence {name}: it hides even an outage"]
        api.delete(f"/silence/{name}").raise_for_status()
    assert doubts(api) == []
    assert "status 404" in doubts(api, "/other")[0]


def test_doctor_never_calls_notifications_well_that_it_could_not_check():
    assert [alerting.examine(url)[0].level for url in (None, "no URL")] == ["warn", "warn"]


@pytest.mark.parametrize("status", [302, 401, 403, 502])
def test_doctor_does_not_advise_to_start_an_alertmanager_that_wants_a_login(status):
    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(status)

    with serving(Proxy) as url:
        (finding,) = alerting.examine(url)
    assert (finding.level, f"status {status}" in finding.found) == ("warn", True)
    assert ("start it" if status == 502 else "needs no login") in finding.next_step
