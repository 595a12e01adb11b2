"""Faults that stop clients while Raft works show in every tool; health_trial.py has more."""

from __future__ import annotations

import asyncio

import pytest
from typer.testing import CliRunner

from quorumvault import AsyncVault
from quorumvault_cli.program import app
from tests.support.deploy.health_faults import FAULTS, FaultyVault, current_leader, status_of
from tests.support.deploy.health_views import examine, failed_checks
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.system]


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    vault = FaultyVault(tmp_path_factory.mktemp("health"), wan="none", shards=1)
    yield vault
    vault.close()


@pytest.fixture
def vault(running):
    running.heal()
    return running


def validate(vault, node, *options):
    config = f"--config={vault.cluster.nodes[node].config}"
    return CliRunner().invoke(app, ["config", "validate", config, *options])


def test_two_wrong_clocks_make_only_their_own_nodes_unready(vault):
    views, alerts = examine(vault, FAULTS["clock-behind"])
    assert views.status == "degraded, 0"
    assert {"ClockSkew", "ProbeFailing", "QuorumAtRisk"} <= set(alerts)
    assert vault.probe(5, "/readyz?exclude=hsm&exclude=clock")[0] == 200
    assert vault.command("probe", "--node", "5").exit_code == 6
    assert vault.command("probe", "--node", "3").exit_code == 0


def test_different_sign_in_limits_at_one_node_are_reported(vault):
    examine(vault, FAULTS["settings"])
    assert "sign-in limits, but differs" in " ".join(
        vault.command("doctor", "--online").stdout.split()
    )


def test_a_leader_whose_certificate_expires_hands_over(vault):
    node = wait_until(lambda: current_leader(vault), "a leader")
    vault.move_clock(500 * 86_400, node)
    wait_until(lambda: current_leader(vault) not in (0, node), "another node leads")
    wait_until(lambda: "certificate" in failed_checks(vault, node), "it is not ready")


def test_a_node_on_an_undeclared_port_serves_but_is_not_ready(vault):
    examine(vault, FAULTS["port-one"])
    address = vault.unused_address(5)
    lenient = validate(vault, 5)
    assert (lenient.exit_code, f"warning: listen.client is {address}" in lenient.stderr) == (
        0,
        True,
    )
    assert validate(vault, 5, "--strict").exception.exit_code == 2

    async def ask():
        urls, token = [f"https://{address}"], lambda: vault.token("arrives")
        async with AsyncVault(urls, ca_file=vault.ca_file, token=token, state_file=None) as client:
            return await client.status()

    assert asyncio.run(ask()).limit == 10
    other = vault.cluster.nodes[4].entry.client
    vault.configure(5, "[hsm]", f'self_check_address = "{other}"\n[hsm]')
    wait_until(lambda: "another node answers" in vault.probe(5, "/readyz")[1], "it sees node 4")
    vault.configure(5, other, address)
    vault.until_ready(5)
    assert validate(vault, 5, "--strict").exit_code == 0


def test_a_start_with_an_expired_certificate_is_logged_once_with_its_cause(vault):
    since = vault.mark(5)
    examine(vault, FAULTS["certificate-expired"])
    lines = vault.cluster.nodes[5].log.read_bytes()[since:].decode().splitlines()
    assert sum("certificate expired" in line for line in lines) == 1, lines
    assert not [line for line in lines if "cannot connect" in line]
    assert all("certificate expired" in peer["last_error"] for peer in status_of(vault, 5)["peers"])
    assert "certificate expired" in str(validate(vault, 5, "--strict").exception)
