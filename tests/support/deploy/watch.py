"""Monitors a running vault with a real Prometheus and Alertmanager, and with shortened delays.

Alertmanager posts its notifications to a listener here, so that a test sees which receiver gets
which alert. Everything listens on loopback and ends with the test.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from chaos.local.cluster import PortBlock
from tests.support import ROOT
from tests.support.deploy import quicker
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.system.harness import Vault5

DEPLOY = ROOT / "deploy"
FACTOR = 20
"""All delays are divided by this factor, so a minute takes three seconds, or three scrapes."""
RESEND = "1m"
"""How long Prometheus waits by default before it sends an alert again. An alert that fires before
Prometheus has found Alertmanager is delayed by this time."""
PROBE_TENANT = """[[tenants]]
iss = "quorumvault-probe"
alg = "EdDSA"
public_key_file = "../tenant/public.pem"
"""
FIRES_S = 45.0
CLEARS_S = 90.0
BUSY_MACHINE = {"CpuShort", "DiskSlow", "EventLoopSlow", "PeerSlow", "SlowRequests"}
"""These alerts rightly fire for as long as other tests take the machine's cores or disk."""


def program(name: str) -> str:
    found = shutil.which(name)
    assert found, f"{name} is missing: run deploy/system-packages.sh --test-all"
    return found


def get(url: str) -> Any:
    with urllib.request.urlopen(url, timeout=10) as answer:  # noqa: S310 - loopback http
        return json.load(answer)


@dataclass(frozen=True)
class NotifiedAlert:
    """One alert in one notification."""

    at: float
    receiver: str
    status: str
    labels: dict[str, str]


@dataclass
class Listener:
    """The notifications of Alertmanager, in order."""

    told: list[NotifiedAlert] = field(default_factory=list)

    def __post_init__(self) -> None:
        listener = self

        class Post(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                for alert in body["alerts"]:
                    told = NotifiedAlert(
                        time.monotonic(), self.path[1:], alert["status"], alert["labels"]
                    )
                    listener.told.append(told)
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Do not log requests."""

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Post)
        self._thread = threading.Thread(target=self.server.serve_forever, daemon=True)
        self._thread.start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server.server_port}"

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()
        self._thread.join()


class Watch:
    """Starts, queries and stops Prometheus and Alertmanager."""

    def __init__(self, vault: Vault5, root: Path) -> None:
        self._ports = PortBlock.reserve()
        self._root = root
        self.prometheus = f"127.0.0.1:{self._ports.base + 1}"
        self.alertmanager = f"127.0.0.1:{self._ports.base + 2}"
        self.probe = f"127.0.0.1:{self._ports.base + 3}"
        with ExitStack() as opened:
            opened.callback(self._ports.guard.close)
            self.listener = Listener()
            opened.callback(self.listener.close)
            self._write(vault)
            opened.callback(self._end, self._start_probe(vault))
            opened.callback(self._end, self._start_alertmanager())
            opened.callback(self._end, self._start_prometheus())
            for address in (self.prometheus, self.alertmanager):
                wait_until(lambda at=address: self._ready(at), f"{address} is ready")
            self._settle(len(vault.ids))
            self._opened = opened.pop_all()

    def _settle(self, nodes: int) -> None:
        """Wait until the alerts from before the first scrape have cleared.

        Prometheus needs up to 5 s to find its targets, whatever the clock of the rules; with the
        shipped durations nothing fires that early.
        """
        wait_until(
            lambda: len(self.query('up{job="quorumvault"} == 1')) == nodes, "all are scraped"
        )
        wait_until(lambda: self.firing() - BUSY_MACHINE == {"Watchdog"}, "the watchdog alone fires")
        wait_until(
            lambda: (
                {a["labels"]["alertname"] for a in self.alerts()} - BUSY_MACHINE == {"Watchdog"}
            ),
            "Alertmanager knows the watchdog alone",
        )

    def _write(self, vault: Vault5) -> None:
        def shipped(name: str) -> Any:
            return yaml.safe_load((DEPLOY / name).read_text())

        nodes = {str(n): vault.ops_url(n).removeprefix("http://") for n in vault.ids}
        files = {
            "rules.yml": quicker.rules(shipped("prometheus/rules.yml"), FACTOR),
            "prometheus.yml": quicker.prometheus(
                shipped("prometheus/prometheus.yml"), nodes, self.alertmanager, self.probe
            ),
            "alertmanager.yml": quicker.alertmanager(
                shipped("alertmanager/alertmanager.yml"), FACTOR, self.listener.url
            ),
        }
        for name, document in files.items():
            (self._root / name).write_text(yaml.safe_dump(document, sort_keys=False))

    def _start_probe(self, vault: Vault5) -> subprocess.Popen[bytes]:
        """Start the probe with the operator's connection file, which names no tenant."""
        return self._start(
            sys.executable,
            *("-m", "quorumvault_cli", "probe", "--every=4", f"--listen={self.probe}"),
            f"--connection={vault.root / 'cluster' / 'operator' / 'connection.json'}",
            f"--key={vault.root / 'tenant' / 'private.pem'}",
        )

    def _start_prometheus(self) -> subprocess.Popen[bytes]:
        return self._start(
            "prometheus",
            f"--config.file={self._root / 'prometheus.yml'}",
            f"--storage.tsdb.path={self._root / 'prometheus'}",
            f"--web.listen-address={self.prometheus}",
            f"--web.external-url=http://{self.prometheus}/",
            f"--web.user-assets={DEPLOY.parent / 'docs'}",
            f"--rules.alert.resend-delay={quicker.shorter(RESEND, FACTOR)}",
        )

    def _start_alertmanager(self) -> subprocess.Popen[bytes]:
        return self._start(
            "prometheus-alertmanager",
            f"--config.file={self._root / 'alertmanager.yml'}",
            f"--storage.path={self._root / 'alertmanager'}",
            f"--web.listen-address={self.alertmanager}",
            "--cluster.listen-address=",
        )

    def _start(self, name: str, *arguments: str) -> subprocess.Popen[bytes]:
        with (self._root / f"{Path(name).name}.log").open("wb") as log:
            return subprocess.Popen([program(name), *arguments], stdout=log, stderr=log)

    def _end(self, process: subprocess.Popen[bytes]) -> None:
        process.terminate()
        try:
            process.wait(timeout=20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def _ready(self, address: str) -> bool:
        try:
            with urllib.request.urlopen(f"http://{address}/-/ready", timeout=5) as answer:
                return bool(answer.status == 200)
        except OSError:
            return False

    def close(self) -> None:
        self._opened.close()

    # ---- what they say

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Run an instant query, and return its samples."""
        arguments = urllib.parse.urlencode({"query": expression})
        return get(f"http://{self.prometheus}/api/v1/query?{arguments}")["data"]["result"]

    def firing(self) -> set[str]:
        """The names of all alerts that fire."""
        alerts = get(f"http://{self.prometheus}/api/v1/alerts")["data"]["alerts"]
        return {a["labels"]["alertname"] for a in alerts if a["state"] == "firing"}

    def alerts(self) -> list[dict[str, Any]]:
        """Return all alerts that Alertmanager holds, whether active or suppressed."""
        return get(f"http://{self.alertmanager}/api/v2/alerts")

    def in_alertmanager(self, name: str) -> list[dict[str, Any]]:
        """The alerts of this name that Alertmanager holds."""
        return [alert for alert in self.alerts() if alert["labels"]["alertname"] == name]

    def told(self, name: str, status: str, since: float = 0.0) -> list[NotifiedAlert]:
        """The notifications of an alert since `since`."""
        return [
            each
            for each in list(self.listener.told)
            if each.labels["alertname"] == name and each.status == status and each.at >= since
        ]

    def silent(self, name: str) -> None:
        """Wait until neither Prometheus nor Alertmanager has this alert."""
        wait_until(
            lambda: name not in self.firing() and not self.in_alertmanager(name),
            f"{name} does not fire",
            CLEARS_S,
        )

    def fault(self, name: str) -> Fault:
        """Record that a fault begins now, for which this alert must fire."""
        return Fault(self, name)


class Fault:
    """Follows one fault, and records when its alert fires, is sent and clears."""

    def __init__(self, watch: Watch, name: str) -> None:
        self._watch = watch
        self._name = name
        watch.silent(name)
        self._began = time.monotonic()
        self.times: dict[str, float] = {}

    def _after(self, step: str) -> None:
        self.times[step] = time.monotonic() - self._began

    def fires(self, **labels: str) -> None:
        """Wait until Alertmanager has the alert, and every instance of it has these labels."""

        def held() -> bool:
            alerts = self._watch.in_alertmanager(self._name)
            return bool(alerts) and all(labels.items() <= a["labels"].items() for a in alerts)

        wait_until(held, f"{self._name} fires for {labels}", FIRES_S)
        self._after("firing")

    def is_told_to(self, receiver: str) -> None:
        """Check that only this receiver is notified of the alert."""
        told = wait_until(
            lambda: self._watch.told(self._name, "firing", self._began),
            f"a notification of {self._name}",
            FIRES_S,
        )
        self._after("told")
        assert {each.receiver for each in told} == {receiver}

    def ended(self) -> None:
        """Record that the fault ends now."""
        self._after("ended")

    def clears(self, *, inhibited: bool = False) -> None:
        """Wait until the alert is resolved and, unless it is inhibited, its receiver is told so."""
        self._watch.silent(self._name)
        self._after("cleared")
        if "told" in self.times and not inhibited:
            wait_until(
                lambda: self._watch.told(self._name, "resolved", self._began),
                f"a notification that {self._name} is resolved",
                CLEARS_S,
            )
        steps = ", ".join(f"{step} {after:.1f}" for step, after in self.times.items())
        print(f"{self._name}: seconds after the fault: {steps}")  # noqa: T201 - the evidence
