"""Compares what a real client gets with what each tool says about the vault."""

from __future__ import annotations

import asyncio
import json
import re
import socket
import ssl
import subprocess
import time
from dataclasses import dataclass

import yaml
from prometheus_client import generate_latest
from prometheus_client.parser import text_string_to_metric_families

from cluster.membership.cluster_file import split_address
from quorumvault.connection import load
from quorumvault_admin.probe.exporter import ProbeMetrics
from quorumvault_admin.probe.rounds import Probe
from tests.support.deploy.health_faults import PUBLIC_NAME, SILENT, Fault, FaultyVault
from tests.support.deploy.watch import DEPLOY, program
from tests.support.waiting import wait_until

RULES = DEPLOY / "prometheus" / "rules.yml"
MINUTES = 31
"""The alerts are evaluated over this time, which exceeds the delay of the alert DrainedLong."""
UNRELATED = {"Watchdog", "BackupOld", "BackupLost"}


@dataclass
class Views:
    refusing: tuple[int, ...]
    not_ready: dict[int, list[str]]
    status: str
    console: str
    doctor: int

    def show(self, fault: Fault) -> bool:
        """Check that every tool reports the fault, and blames no node that serves."""
        if not fault.refusing:  # doctor warns until the leaders are balanced
            return (self.refusing, self.not_ready, self.status, self.console) == (
                (), {}, f"{fault.verdict}, 2", f"{fault.verdict}, 2",
            ) and self.doctor in ((4,) if fault.notice else (0, 4))  # fmt: skip
        return (
            self.refusing == tuple(self.not_ready) == fault.refusing
            and fault.cause in self.not_ready[fault.refusing[-1]]
            and self.status == self.console
            and not self.status.startswith("healthy")
            and self.doctor != 0
        )


def examine(vault: FaultyVault, fault: Fault) -> tuple[Views, list[str]]:
    """Inject the fault, and wait until every tool shows it. Return their views and the alerts."""
    fault.inject(vault)
    probed = ProbeMetrics()

    def settled():
        views = look(vault, probed)
        print(views)  # noqa: T201 - shown if the test fails
        return views.show(fault) and views

    if fault.refusing:
        node = fault.refusing[-1]
        if fault.cause not in (SILENT, "disk", "hsm"):  # these faults may show only after a request
            wait_until(lambda: fault.cause in failed_checks(vault, node), f"{fault.cause} fails")
    if fault.notice:
        wait_until(
            lambda: fault.notice in " ".join(vault.command("cluster", "status").stdout.split()),
            "the status names it",
        )
    views = wait_until(settled, "clients and all tools agree", 45)
    firing = alerts(vault, probed)
    if fault.refusing:
        assert set(firing) - {"ProbeFailing"}, "the nodes' own metrics must raise an alert"
    return views, firing


def failed_checks(vault: FaultyVault, node: int) -> list[str]:
    status, text = vault.probe(node, "/readyz")
    return {0: [SILENT], 200: [], 503: re.findall(r"\[-\] ([\w-]+):", text)}[status]


def look(vault: FaultyVault, probed: ProbeMetrics) -> Views:
    async def as_client():
        probe = Probe(load(vault.connection_file), "probe-health", 5)
        return [each async for each in probe.round(keep_key=True)]

    def verdict(text):
        return "{verdict}, {failures_tolerated}".format(**json.loads(text))

    results = asyncio.run(as_client())
    probed.add(results)
    failed = {node: failed_checks(vault, node) for node in vault.ids}
    asked = next(node for node in vault.ids if failed[node] != [SILENT])
    return Views(
        refusing=tuple(e.node for e in results if not (e.well and serves_browsers(vault, e.node))),
        not_ready={node: checks for node, checks in failed.items() if checks},
        status=verdict(vault.command("cluster", "status", "-o", "json").stdout),
        console=verdict(vault.probe(asked, "/console/state.json")[1]),
        doctor=vault.command("doctor", "--online").exit_code,
    )


def serves_browsers(vault: FaultyVault, number: int) -> bool:
    """Whether TLS works under the node's public name. This is true if it has no such name."""
    node = vault.cluster.nodes[number]
    if "[clients]" in node.config.read_text():
        context = ssl.create_default_context(cafile=vault.ca_file)
        with socket.create_connection(split_address(node.entry.client)) as plain:
            try:
                context.wrap_socket(plain, server_hostname=PUBLIC_NAME).close()
            except ssl.SSLCertVerificationError:
                return False
    return True


def alerts(vault: FaultyVault, probed: ProbeMetrics) -> list[str]:
    """Return the alerts that would fire if the current metrics lasted for `MINUTES`."""
    found = [*series(generate_latest(probed.registry).decode(), job="quorumvault-probe")]
    for number, node in vault.cluster.nodes.items():
        text = vault.probe(number, "/metrics")[1]
        found += series(text, job="quorumvault", instance=number, node=number, dc=node.entry.dc)
    query = {"expr": 'ALERTS{alertstate="firing"}', "eval_time": f"{MINUTES}m", "exp_samples": []}
    test = {"interval": "1m", "input_series": found, "promql_expr_test": [query]}
    path = vault.root / "scraped.yml"
    path.write_text(yaml.safe_dump({"rule_files": [str(RULES)], "tests": [test]}))
    # promtool has no command that evaluates rules, but a failed expectation prints the result.
    done = subprocess.run(
        [program("promtool"), "test", "rules", path], capture_output=True, text=True, check=False
    )
    names = set(re.findall(r'alertname="(\w+)"', done.stdout + done.stderr))
    assert "Watchdog" in names, done
    return sorted(names - UNRELATED)


def series(scraped: str, **target):
    rules = RULES.read_text()
    for family in text_string_to_metric_families(f"{scraped}up {int(bool(scraped))}\n"):
        for name, labels, value, *_ in family.samples:
            if name in rules and family.type != "histogram":
                values = f"{value:f}x{MINUTES}"
                if name.endswith("timestamp_seconds"):  # promtool's clock starts at 0
                    values = f"{value - time.time():f}+60x{MINUTES}"
                pairs = ",".join(f'{key}="{each}"' for key, each in (labels | target).items())
                yield {"series": f"{name}{{{pairs}}}", "values": values}
