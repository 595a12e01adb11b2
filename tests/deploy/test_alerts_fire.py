"""A real Prometheus and Alertmanager report real faults of five nodes, and their end.

They use the deployment's own rules and routes with all durations divided by 20 (quicker.py).
`-s` prints when each alert fired, was sent and cleared.
"""

from __future__ import annotations

import httpx
import pytest

from chaos.process.disk import why_no_mount
from tests.support.admin.vault_backup_kit import result_of
from tests.support.deploy import dashboards
from tests.support.deploy.watch import PROBE_TENANT, Watch
from tests.support.system.accounts import Account
from tests.support.system.disk_vault import DiskVault
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.system]

GUESSES = 2
MANY = 24
"""Without logins of users, the alert LockoutSpike fires at more than 20 lost accounts."""


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    vault = DiskVault(
        tmp_path_factory.mktemp("watched-vault"),
        shims=False,
        wan="none",
        shards=4,
        limit=GUESSES,
        grace_s=86_400,
        settings=PROBE_TENANT,
    )
    yield vault
    vault.close()


@pytest.fixture(scope="module")
def watch(vault, tmp_path_factory):
    # A vault without a backup is not healthy.
    result_of("backup", tmp_path_factory.mktemp("backups"), "--connection", vault.connection_file)
    watch = Watch(vault, tmp_path_factory.mktemp("watch"))
    yield watch
    watch.close()


@pytest.fixture(autouse=True)
def _all_well_again(vault):
    yield
    for node in vault.cluster.nodes.values():
        away = node.token_dir.with_name("tokens-away")
        if away.exists():
            away.rename(node.token_dir)
    vault.heal()


def test_only_the_watchdog_alert_fires_for_a_healthy_vault(vault, watch):
    wait_until(lambda: watch.told("Watchdog", "firing"), "a notification of the watchdog")
    wait_until(lambda: watch.query("quorumvault:failures_tolerated:min == 2"), "two nodes may fail")
    wait_until(lambda: watch.query("sum(quorumvault_probe_success) == 5"), "the probe is served")
    assert {told.receiver for told in watch.told("Watchdog", "firing")} == {"watchdog"}
    wait_until(lambda: watch.firing() == {"Watchdog"}, "the watchdog alone fires")


@pytest.fixture(scope="module")
def spike(vault, watch):
    """Many accounts lose their keys; the alert clears 30 s later, while other tests run."""
    accounts = [
        (vault.ids[number % 5], Account(vault, f"spike-{number}")) for number in range(MANY)
    ]
    for node, account in accounts:
        account.register(node, b"right", b"k" * 32)
    fault = watch.fault("GuessesRunningOut")
    for node, account in accounts:
        for guess in range(GUESSES):
            account.guess(node, b"wrong-%d" % guess)
        account.close()
    fault.ended()
    return fault


def test_many_lost_accounts_page_long_before_they_are_locked(spike, watch):
    spike.fires(tenant="demo")
    spike.is_told_to("page")
    wait_until(lambda: watch.told("LockoutSpike", "firing"), "the second page is sent too")


@pytest.mark.parametrize("path", dashboards.FILES, ids=lambda path: path.stem)
def test_every_panel_of_every_dashboard_has_data(watch, path):
    for name, query in dashboards.expressions(dashboards.load(path)).items():
        if "annotation" not in name:  # no page fires now
            wait_until(lambda asked=query: watch.query(asked), f"{name} has data: {query}")


def test_each_further_dead_node_raises_a_different_alert(vault, watch):
    down = watch.fault("NodeDown")
    vault.kill(5)
    down.fires(dc="stockholm")
    down.is_told_to("ticket")
    (alert,) = watch.in_alertmanager("NodeDown")
    assert httpx.get(alert["annotations"]["runbook_url"]).text.startswith("# NodeDown\n")

    risk = watch.fault("QuorumAtRisk")
    vault.kill(4)
    risk.fires()
    risk.is_told_to("page")

    still = watch.fault("NoLeader")
    vault.kill(3)
    still.fires()
    still.is_told_to("page")
    assert len(watch.in_alertmanager("NoLeader")) == 1

    def stands_behind(name):
        alerts = watch.in_alertmanager(name)
        return alerts and all(alert["status"]["inhibitedBy"] for alert in alerts)

    for name in ("NodeDown", "QuorumAtRisk"):
        wait_until(lambda each=name: stands_behind(each), f"{name} is inhibited by NoLeader")
    for fault in (down, risk, still):
        fault.ended()
    vault.restart(3, 4, 5)
    still.clears()
    risk.clears(inhibited=True)
    down.clears(inhibited=True)


def test_a_lost_hsm_raises_an_alert_only_for_its_node(vault, watch):
    tokens = vault.cluster.nodes[2].token_dir
    away = tokens.with_name("tokens-away")
    fault = watch.fault("HSMDown")
    tokens.rename(away)
    fault.fires(node="2", dc="amsterdam")
    fault.is_told_to("ticket")
    away.rename(tokens)
    fault.ended()
    fault.clears()


@pytest.mark.skipif(why_no_mount() is not None, reason=str(why_no_mount()))
def test_a_full_disk_raises_an_alert_until_space_is_freed(vault, watch):
    fault = watch.fault("DiskFull")
    vault.disks[1].fill()
    fault.fires(node="1")
    fault.is_told_to("page")
    vault.disks[1].free()
    fault.ended()
    fault.clears()


def test_the_lockout_alert_clears(spike):
    spike.clears()
