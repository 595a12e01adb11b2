"""Nodes with different numbers of workers are one vault, and each of them is one node."""

from __future__ import annotations

import os
import signal
from contextlib import closing

import pytest
import requests
from prometheus_client.parser import text_string_to_metric_families

from node.audit.lines import decode_line
from quorumvault_admin.client import AdminClient
from tests.support.admin.vault_backup_kit import result_of
from tests.support.system.accounts import Account
from tests.support.system.harness import vault5
from tests.support.system.membership import ended, patiently, statuses, until_linked
from tests.support.system.subscriptions import subscribed
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system
WORKERS = [3, 2, 1, 1, 1]
SHARDS = 4


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    root = tmp_path_factory.mktemp("workers")
    with vault5(root, shards=SHARDS, workers=WORKERS, grace_s=1) as running:
        until_linked(running)
        yield running


@pytest.fixture(scope="module")
def admin(vault):
    return AdminClient.from_connection(vault.connection_file)


def account_in(vault, shard, **claims):
    while True:
        with closing(Account(vault, "user")) as account:
            account.client.token = vault.token(os.urandom(8).hex(), **claims)
            if account.client.record(account.url(3))["receipt"]["shard"] == shard:
                account.register(1, b"right", b"key")
                return account


@pytest.fixture(scope="module")
def accounts(vault):
    """One in each shard."""
    return [account_in(vault, shard) for shard in range(SHARDS)]


def log_in(accounts, node):
    for account in accounts:
        with closing(account):
            assert account.recover(node, b"right") == b"key"


def series(vault, node):
    page = requests.get(f"{vault.ops_url(node)}/metrics", timeout=10).text
    samples = [each for family in text_string_to_metric_families(page) for each in family.samples]
    found = {(each.name, *each.labels.values()): each.value for each in samples}
    assert len(found) == len(samples)
    return found


def last_line(vault, node):
    """The exit code, and the one line that says why, once no process of the node is left."""
    member = vault.cluster.nodes[node]
    code, line = ended(vault, member)
    wait_until(lambda: not member.pids, "the end of all workers")
    assert member.log.read_text().splitlines()[-1] == line
    member.log.write_text("")
    return code, line


def test_every_node_serves_every_shard_and_reports_one_status_for_its_workers(vault, accounts):
    for node, status in statuses(vault).items():
        assert status.workers == len(vault.cluster.nodes[node].pids) == WORKERS[node - 1]
        assert [group.shard for group in status.groups] == list(range(SHARDS))
        before = series(vault, node)
        log_in(accounts, node)
        after, proofs = series(vault, node), ("quorumvault_tenant_proofs_total", "demo")
        assert after[proofs] - before[proofs] == SHARDS
        assert after["quorumvault_connections_limit", "client"] == 3072
        assert after["quorumvault_build_info", status.commit, status.version] == 1


def test_a_lockout_appears_in_the_audit_trail_the_webhook_and_the_backup(
    vault, admin, accounts, tmp_path
):
    def trail():
        return map(decode_line, admin.call(1, "GET", "/v1/audit?limit=1000").splitlines())

    # The tenant comes by a reload, which has to reach the last worker.
    with subscribed(vault, {"app": ""}) as app, closing(account_in(vault, 3, iss="app")) as victim:
        for number in range(10):
            victim.guess(1 + number % 5, b"wrong")
        wait_until(lambda: victim.seen().state == "locked", "the lock")
        wait_until(lambda: any(x.type == "account.locked" for x in app.events), "the webhook")
    wait_until(lambda: any(line.kind == "locked" for line in trail()), "the audit line")
    assert sum(line.kind == "wrong-guess" for line in trail()) == 10
    assert {line.shard for line in trail() if line.kind == "registered"} == set(range(SHARDS))
    backup = result_of("backup", tmp_path, "--connection", vault.connection_file, "--node", 1)
    assert backup["records"] == len(accounts) + 1
    result_of("backups", tmp_path, "--verify")


def test_a_drain_reaches_every_worker(vault, admin, accounts):
    admin.call(2, "POST", "/v1/drain")
    for account in accounts:
        with closing(account):
            assert account.client.ask(account.url(2), "GET", "/v1/record").status == 503
    wait_until(lambda: all(x.leader != 2 for x in statuses(vault)[2].groups), "the handover")
    admin.call(2, "POST", "/v1/undrain")
    log_in(accounts, 2)


def test_a_hung_worker_makes_the_node_not_ready_and_a_killed_one_ends_it(vault):
    worker = vault.cluster.nodes[1].pids[2]
    os.kill(worker, signal.SIGSTOP)
    url = f"{vault.ops_url(1)}/readyz"
    wait_until(lambda: "no answer from worker 2" in requests.get(url, timeout=10).text, "not ready")
    assert series(vault, 1)["quorumvault_check", "workers"] == 0
    os.kill(worker, signal.SIGKILL)
    code, line = last_line(vault, 1)
    assert code == 70
    assert f"worker 2 (process {worker}) ended by signal 9" in line


def test_a_refusal_by_one_worker_refuses_for_the_whole_node(vault):
    vault.kill(1)
    store = vault.cluster.nodes[1].data_dir / "store-3" / "2" / "data.mdb"
    aside = store.rename(vault.root / "aside")
    store.write_bytes(bytes(1 << 16))
    vault.spawn(1)
    code, line = last_line(vault, 1)
    assert code == 1
    assert "store-3/2" in line
    aside.replace(store)


def test_the_worker_count_can_be_raised_at_a_restart_and_guess_counts_are_kept(vault, accounts):
    node = vault.cluster.nodes[2]
    until_linked(vault)
    with closing(accounts[3]) as account:
        account.guess(2, b"wrong")
    os.killpg(node.process.pid, signal.SIGTERM)  # to all its processes, as systemd does
    assert vault.call(node.process.wait()) == 0
    assert not node.pids
    node.set_workers(3)
    vault.restart(2)
    until_linked(vault)
    assert len(node.pids) == 3
    assert patiently(lambda: account.look(2)).guesses_remaining == 9
    log_in(accounts, 2)


def test_no_duty_fails_at_a_start_during_which_nobody_asks_the_node(vault):
    """A request for readiness refreshes the workers' reports, which a duty may need earlier."""
    log = vault.cluster.nodes[1].log
    vault.kill(1)
    starts = log.read_text().count('"started"')
    vault.spawn(1)
    wait_until(lambda: log.read_text().count('"started"') > starts, "the start", 90)
    vault.until_ready(1)
    text = requests.get(f"{vault.ops_url(1)}/metrics", timeout=15).text
    (errors,) = (x for x in text_string_to_metric_families(text) if x.name.endswith("duty_errors"))
    assert {each.value for each in errors.samples} == {0}
    until_linked(vault)


def test_not_even_a_hung_worker_outlives_its_manager(vault):
    node = vault.cluster.nodes[2]
    manager, worker, *_ = node.pids
    os.kill(worker, signal.SIGSTOP)
    os.kill(manager, signal.SIGKILL)
    wait_until(lambda: not node.pids, "the end of all workers")
