"""Breaks each duty of a real node and of the services. The duties are found, not listed."""

from __future__ import annotations

import itertools
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest
import requests

from cluster.threads import REFUSED
from quorumvault_admin.client import AdminClient
from tests.support import ROOT
from tests.support.docs.duties_page import documented_duties
from tests.support.node.issuer import Issuer
from tests.support.node.verifier import JWK
from tests.support.system.accounts import Account
from tests.support.system.harness import vault5
from tests.support.system.subscriptions import subscribed
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.gate]
HOOK = {"PYTHONPATH": f"{ROOT}/tests/support/system/duty_faults:{ROOT}"}
SAID = {"fail": "failed with MemoryError", "hang": "hangs"}


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    """Node 1 has two workers, a sink, an issuer and a watchdog when it starts next."""
    with vault5(tmp_path_factory.mktemp("duties"), shards=2, workers=[2, 1, 1, 1, 1]) as made:
        issuer, node = Issuer(made.root), made.cluster.nodes[1]
        made.call(issuer.start())
        issuer.publish(JWK["old"])
        tables = f'\n[[tenants]]\niss = "idp"\n{issuer.settings}'
        tables += '[[sinks]]\nname = "copy"\nfile = "copy.jsonl"\n'
        for each in made.cluster.nodes.values():
            each.config.write_text(each.config.read_text() + tables)
        node.environment |= HOOK | {"WATCHDOG_USEC": "1000000"}
        yield made
        made.call(issuer.stop())


def metric(url, name):
    """The values by their only label."""
    text = requests.get(f"{url}/metrics", timeout=15).text
    found = re.findall(rf'^quorumvault_{name}{{\w+="(.*)"}} (.*)', text, re.MULTILINE)
    return {label: float(value) for label, value in found}


def until_failing(url, *names):
    def failing():
        return tuple(name for name, count in metric(url, "duty_failing").items() if count)

    wait_until(lambda: failing() == names, f"exactly {names} fail")


def until_logged(log, name, fault):
    pattern = rf"the duty {name} (\(.*\) )?{SAID[fault]}"
    wait_until(lambda: re.search(pattern, log.read_text()), pattern)
    assert "a secret" not in log.read_text()


def assert_node_works(vault):
    node, url = vault.cluster.nodes[1], vault.ops_url(1)
    copy = node.folder / "copy.jsonl"
    copy.unlink(missing_ok=True)
    node.process.send_signal(signal.SIGHUP)
    wait_until(lambda: metric(url, "sighup_timestamp_seconds")["accepted"], "a reload")
    wait_until(lambda: copy.exists() and "SIGHUP" in copy.read_text(), "its line in the sink")
    wait_until(lambda: metric(url, "tenant_keys")["idp"], "the issuer's keys")
    until_failing(url)


@pytest.mark.fails_duties(SAID["fail"])
def test_each_duty_of_a_node_shows_when_it_fails_or_hangs_and_stops_nothing_else(
    vault, tmp_path, monkeypatch
):
    node, url, user = vault.cluster.nodes[1], vault.ops_url(1), Account(vault, "alice")
    client = AdminClient.from_connection(vault.connection_file)
    monkeypatch.setitem(node.environment, "DUTY_FAULTS", str(tmp_path))
    vault.kill(1)
    vault.restart(1)
    with user.client, subscribed(vault, {"app": ""}):
        user.register(1, b"right", b"key")
        names = documented_duties("node", "worker")
        wait_until(lambda: set(metric(url, "duty_failing")) == names, "all duties run")
        for name, fault in itertools.product(sorted(names), SAID):
            (tmp_path / name).write_text(fault)
            until_failing(url, name)
            until_logged(node.log, name, fault)
            overview, _ = client.overview()
            (alarm,) = (each for each in overview.alarms if each.runbook == "DutyFailing")
            assert f"the duty {name} " in alarm.text
            assert (overview.verdict, alarm.text in overview.why) == ("degraded", True)
            if name in documented_duties("worker"):
                wait_until(lambda n=name: metric(url, "duty_failing")[n] == 2, "both workers")
            vault.until_ready(1)
            user.recover(1, b"right")
            (tmp_path / name).unlink()
            until_failing(url)
        assert all(metric(url, "duty_errors_total").values())
        assert_node_works(vault)
    assert not any(metric(vault.ops_url(2), "duty_errors_total").values())


@pytest.mark.fails_duties(re.escape(REFUSED))
@pytest.mark.parametrize("process", ["manager", "worker"])
def test_a_node_names_a_refused_thread_and_needs_none_after_its_start(vault, process, monkeypatch):
    node = vault.cluster.nodes[1]
    vault.kill(1)
    for allowed in itertools.count():
        node.log.write_text("")
        monkeypatch.setitem(node.environment, "THREADS", f"{process} {allowed}")
        vault.spawn(1)
        wait_until(lambda: not node.running or '"started"' in node.log.read_text(), "the start", 90)
        if node.running:
            break
        vault.call(node.until_ended())
        assert (node.process.returncode, node.last_line()) == (1, f"quorumvault: {REFUSED}")
        assert "Traceback" not in node.log.read_text()
    assert allowed > 5
    if process == "manager":  # a sink gets its thread when it is set up
        until_failing(vault.ops_url(1), "receivers")
        assert REFUSED in node.log.read_text()
        vault.kill(1)
        node.environment["THREADS"] = f"manager {allowed + 1}"
        vault.spawn(1)
    vault.until_ready(1)
    assert_node_works(vault)
    vault.terminate(1)
    assert node.process.returncode == 0, node.last_line()


@contextmanager
def service(vault, folder, *words):
    command = [sys.executable, "-m", "quorumvault_cli", *words, "--every", "1"]
    command += ["--connection", vault.connection_file]
    environment, log = os.environ | HOOK | {"DUTY_FAULTS": str(folder)}, folder / "log"
    with (
        log.open("w") as out,
        subprocess.Popen(command, stdout=out, stderr=out, env=environment) as process,
    ):
        try:
            wait_until(log.read_text, "the first line", 90)
            yield log
        finally:
            process.terminate()
    assert process.returncode == 0, log.read_text()


def test_each_duty_of_the_probe_shows_and_continues(vault, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    options = ("--listen", address, "--timeout", "2", "--token-command", "idp=false")
    with service(vault, tmp_path, "probe", *options) as log:
        url = f"http://{address}"
        assert set(metric(url, "duty_failing")) == documented_duties("probe")
        for name, fault in itertools.product(documented_duties("probe"), SAID):
            (tmp_path / name).write_text(fault)
            until_failing(url, name)
            until_logged(log, name, fault)
            (tmp_path / name).unlink()
            until_failing(url)


def test_each_duty_of_the_backup_service_shows_and_continues(vault, tmp_path):
    with service(vault, tmp_path, "cluster", "backup", tmp_path / "storage", "--service") as log:
        for name, fault in itertools.product(documented_duties("backup service"), SAID):
            (tmp_path / name).write_text(fault)
            until_logged(log, name, fault)
            (tmp_path / name).unlink()
        before = log.read_text().count("Stored backup")
        wait_until(lambda: log.read_text().count("Stored backup") > before + 1, "more backups")
