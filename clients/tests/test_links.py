"""A sample of tests/sdk/test_link_sweep.py in real time, with the sockets of each package."""

from __future__ import annotations

import contextlib
import datetime as dt
import math
import time
from functools import partial
from urllib.parse import urlsplit

import pytest
from aiohttp import web

from chaos.conformance.contract import Endpoint
from chaos.conformance.listeners import Listeners
from chaos.conformance.trial import OTHER_PASSWORD, Scenario, Trial
from chaos.conformance.vault import SEATS, HonestVault
from clients.tests import test_swift
from clients.tests.languages import KOTLIN, Driver, Python
from clients.tests.relays import Relays
from cluster.transport import certificates

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1800)]

WITH_TLS = ["python", "node", "kotlin"]


@pytest.fixture(scope="module")
def swift():
    return Driver(*test_swift.built("Driver"))


@pytest.fixture(params=[*WITH_TLS, "swift"])
def trial(request, tmp_path):
    """An account with a key. The tasks go through `trial.relays`, with the default time limit."""
    client = request.getfixturevalue(request.param)
    has_tls = request.param in WITH_TLS or test_swift.CAN_PIN
    authority = certificates.create_authority("test") if has_tls else None
    listeners = Listeners(HonestVault(), tmp_path, authority)
    with contextlib.ExitStack() as stack:
        stack.callback(listeners.stop)
        listeners.start()
        trial = Trial(Scenario("links", "", "", "", lambda _: None), listeners, client)
        trial.relays = stack.enter_context(contextlib.closing(Relays(listeners)))
        endpoints = tuple(Endpoint(url, node, node) for node, url in trial.relays.urls.items())
        trial.task = partial(trial.task, endpoints=endpoints)
        trial.given_key()
        yield trial


@pytest.mark.parametrize(("round_trip_s", "dead_nodes"), [(2, 0), (0.8, 2)])
def test_a_slow_link_gives_the_key_with_one_proof(trial, round_trip_s, dead_nodes):
    trial.relays.round_trip_s, trial.relays.kbit_per_s = round_trip_s, 50
    trial.relays.fault = dict([(1, "hang"), (2, "break")][:dead_nodes]).get
    trial.task("recover", "ok")
    assert len({str(call.body) for call in trial.sent("proof")}) == 1


@pytest.mark.parametrize(
    ("step", "fault", "hits_all"), [("attempt", "hang", False), ("put", "break", True)]
)
def test_an_outage_of_one_node_or_a_brief_one_of_all_costs_only_time(trial, step, fault, hits_all):
    def begin():
        hit = SEATS if hits_all else [trial.vault.calls[-1].node]
        ends = time.monotonic() + (3 if hits_all else math.inf)
        trial.relays.fault = lambda node: fault if node in hit and time.monotonic() < ends else None

    trial.after(step, begin)
    trial.task("change-password", "ok", new_password=OTHER_PASSWORD)
    trial.other.expect_key(OTHER_PASSWORD.encode(), trial.key)


@pytest.mark.parametrize("trial", WITH_TLS, indirect=True)
@pytest.mark.parametrize(
    ("days_ahead", "remedy"), [(None, "update the app"), (3, "clock"), (-40, "clock"), (1.9, None)]
)
def test_a_foreign_certificate_is_told_from_a_wrong_clock(trial, monkeypatch, days_ahead, remedy):
    issued = dt.datetime.now(dt.UTC) + dt.timedelta(days_ahead or 0)
    monkeypatch.setattr(certificates, "_now", lambda: issued)
    authority = None if days_ahead else certificates.create_authority("other")
    for node in SEATS:
        trial.listeners.certify(node, authority=authority)
    result = trial.task("status", "unavailable" if remedy else "ok")
    assert (remedy or "") in result.message
    if remedy and not isinstance(trial.client, Python):  # these drivers append the obstacle
        assert result.message.lower().endswith("dates]" if days_ahead else "[certificate]")


@pytest.mark.parametrize("trial", ["kotlin"], indirect=True)
def test_a_proxy_that_wants_a_password_is_named(trial):
    async def refuse(_):
        return web.Response(status=407)

    port = urlsplit(trial.listeners.listen(refuse, 0)).port
    settings = "-Dhttps.proxyHost=127.0.0.1", f"-Dhttps.proxyPort={port}", "-Dhttp.nonProxyHosts="
    trial.client = Driver(KOTLIN[0], *settings, *KOTLIN[1:])
    message = trial.task("status", "unavailable").message
    assert f"the proxy 127.0.0.1:{port} refused" in message
    assert message.endswith("[PROXY]")
