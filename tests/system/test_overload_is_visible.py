"""Five real nodes with slow HSMs report an overload as its runbook shows, and stay ready."""

from __future__ import annotations

import contextlib
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from typer.testing import CliRunner

from chaos.process.slow_hsm import SlowHsm
from quorumvault_cli.program import app
from tests.support.docs import runbooks
from tests.support.system.accounts import Account
from tests.support.system.harness import Vault5
from tests.support.system.plain_client import RefusedError
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.search, pytest.mark.timeout(1800)]

DEVICES = 80
HMAC_S = 0.08


class SlowVault(Vault5):
    def prepare(self) -> None:
        self.hsm = SlowHsm(self.root / "hsm-delay")
        for node in self.cluster.nodes.values():
            node.environment |= self.hsm.environment

    def status(self, *options: str) -> str:
        words = ["cluster", "status", "--connection", str(self.connection_file), *options]
        return CliRunner().invoke(app, words).stdout


@contextlib.contextmanager
def registering(vault, nodes):
    """Let many devices begin one registration after the other."""
    over = threading.Event()

    def device(number):
        while not over.is_set():
            account = Account(vault, "device")
            with contextlib.closing(account), contextlib.suppress(RefusedError, OSError):
                account.prepare(nodes[number % len(nodes)], b"right", b"key")

    with ThreadPoolExecutor(DEVICES) as pool:
        devices = pool.map(device, range(DEVICES))
        try:
            yield
        finally:
            over.set()
            vault.hsm.set(0)
        list(devices)


def test_the_status_reports_overloaded_hsms_until_the_load_ends(tmp_path):
    def shows(kind):
        return not runbooks.ALL["Overloaded"].lines_missing_from(vault.status(), kind)

    def nodes_report_it():
        nodes = json.loads(vault.status("-o", "json"))["nodes"]
        return all(each["ready"] for each in nodes) and all(
            each["admission"]["turned_away"]["hsm"] for each in nodes[:2]
        )

    vault = SlowVault(tmp_path, wan="none", shards=4, workers=[2, 1, 1, 1, 1])
    with contextlib.closing(vault):
        vault.hsm.set(HMAC_S)
        with registering(vault, [1, 2]):
            wait_until(lambda: shows("Bad"), "the status names the HSMs", 90)
            wait_until(nodes_report_it, "nodes with one and two workers count refusals", 60)
        wait_until(lambda: shows("Good"), "the overload has ended", 90)
