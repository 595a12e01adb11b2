"""What the person on call sees of a Compose stack: alerts, commands and the last lines of logs."""

from __future__ import annotations

import os
import subprocess
import urllib.parse

import yaml

from tests.support import forked
from tests.support.deploy import builds, quicker
from tests.support.deploy.compose_stack import READY_S, SEATS, Stack, docker
from tests.support.deploy.watch import get
from tests.support.waiting import wait_until

FACTOR = int(os.environ.get("QUORUMVAULT_ALERT_FACTOR", "4"))
PROBE_TENANT = """
[[tenants]]
iss = "quorumvault-probe"
alg = "EdDSA"
public_key_file = "/var/lib/quorumvault/etc/tenant.pem"
"""
AGES = {"ended_timestamp_seconds) > ": 600, "delivery_backlog_seconds > ": 300}
"""Some alerts have a delay in their expression. This maps the text before each such delay to its
seconds."""
WAITS_FOR_THE_PROBE = {"MonitoringBlind": "for", "quorumvault:nodes_unseen:count": "expr"}
"""These delays stay, because the probe keeps its pace. It notices a dead node only after its pause
and its timeout. Until then, that node seems to serve the probe."""


def _rule(document: dict, name: str) -> dict:
    rules = (rule for group in document["groups"] for rule in group["rules"])
    return next(each for each in rules if name in (each.get("alert"), each.get("record")))


def add_monitoring(stack: Stack) -> None:
    """Build the monitoring's image, shorten the delays, and give the probe its own tenant."""
    builds.build_monitoring_image(stack.image.replace(":", "-monitoring:"))
    stack.environment["QUORUMVAULT_MONITORING_IMAGE"] = stack.image.replace(":", "-monitoring:")
    rules = stack.deploy / "prometheus/rules.yml"
    text = rules.read_text()
    for start, seconds in AGES.items():
        assert f"{start}{seconds}" in text
        text = text.replace(f"{start}{seconds}", f"{start}{seconds // FACTOR}")
    real = yaml.safe_load(text)
    quick = quicker.rules(real, FACTOR, 900_000 // FACTOR)
    for name, key in WAITS_FOR_THE_PROBE.items():
        _rule(quick, name)[key] = _rule(real, name)[key]
    rules.write_text(yaml.safe_dump(quick))
    config = stack.deploy / "config/node.toml"
    config.write_text(config.read_text() + PROBE_TENANT)
    override = stack.deploy / "docker-compose.override.yml"
    services = yaml.safe_load(override.read_text())["services"]
    shipped = yaml.safe_load((stack.deploy / "docker-compose.yml").read_text())["services"]
    key = "--key=/var/lib/quorumvault-probe/private.pem"
    services["probe"] = {"command": [*shipped["probe"]["command"], key]}
    override.write_text(yaml.safe_dump({"services": services}))


class OnCall:
    def __init__(self, stack: Stack) -> None:
        self._stack = stack
        self._url = f"http://127.0.0.1:{min(stack.ports, '5')}"

    def forget_earlier_alerts(self) -> None:
        """Empty Prometheus and Alertmanager, and wait until they see a working vault."""
        project = self._stack.project
        docker("exec", f"{project}-prometheus", "sh", "-c", "rm -rf /data/*")
        docker("restart", "--time=0", f"{project}-prometheus", f"{project}-alertmanager")

        def is_quiet():
            try:
                probed = self._query("sum(quorumvault_probe_success) == 5")
                return probed and not self._query('ALERTS{severity="page"}')
            except OSError:
                return False

        wait_until(is_quiet, "the probe is served, and no page is pending", READY_S, every_s=1)

    def sees_bad_signatures(self) -> bool:
        return bool(self._query('quorumvault_tenant_tokens_total{result="signature"} > 0'))

    def rules(self) -> str:
        """The rules that Prometheus has loaded."""
        return str(get(f"{self._url}9090/api/v1/rules")["data"])

    def _query(self, expression: str) -> list[dict]:
        arguments = urllib.parse.urlencode({"query": expression})
        return get(f"{self._url}9090/api/v1/query?{arguments}")["data"]["result"]

    def _alerts(self) -> list[dict]:
        return get(f"{self._url}9093/api/v2/alerts?inhibited=false")

    def sent(self, severity: str | None = None) -> list[str]:
        """The name of each alert that no other alert suppresses."""
        labels = [each["labels"] for each in self._alerts()]
        return [each["alertname"] for each in labels if severity in (None, each["severity"])]

    def past_pages(self) -> list[dict]:
        return self._query('count_over_time(ALERTS{severity="page",alertstate="firing"}[1d])')

    def read_until(self, signs: tuple[str, ...]) -> str:
        """Read the alerts, commands and logs until they show these words, and return the text."""

        def found():
            text = self._read()
            print(text)  # noqa: T201 - for a failure's report
            line = " ".join(text.split())
            return all(each in line for each in signs) and line

        return wait_until(found, f"the product says {signs}", 60)

    def _read(self) -> str:
        stack = self._stack
        texts = [each["annotations"]["summary"] for each in self._alerts()]
        connection = f"--connection={stack.connection_file}"
        texts += [
            stack.script("status").stdout,
            forked.run(["cluster", "guesses", connection], {}).stdout,
            forked.run(["events", "--level=warning", "--last=5", connection], {}).stdout,
        ]
        for service in (*(f"node-{seat}" for seat in SEATS), "backup", "probe", "prometheus"):
            argv = ["docker", "logs", "--tail=1", f"{stack.project}-{service}"]
            texts.append(subprocess.check_output(argv, stderr=subprocess.STDOUT, text=True))
        return "\n".join(texts)
