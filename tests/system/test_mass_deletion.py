"""A backend deletes most keys of five real nodes, which a real Prometheus watches."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from typer.testing import CliRunner

from quorumvault import Vault
from quorumvault_cli.program import app
from tests.support.admin.vault_backup_kit import result_of
from tests.support.deploy.watch import PROBE_TENANT, Watch
from tests.support.system.harness import vault5
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

PASSWORD = "cobalt ferry underneath nine"
MANY = 33
"""The alert needs more than 30."""
TOOLS = ("load-1", "drill-1", "bench-1", "probe-1")


@pytest.fixture
def vault(tmp_path):
    with vault5(tmp_path / "vault", wan="none", shards=4, settings=PROBE_TENANT) as vault:
        # A vault without a backup raises another alert.
        result_of("backup", tmp_path / "backups", "--connection", vault.connection_file)
        yield vault


@pytest.fixture
def watch(vault, tmp_path):
    watch = Watch(vault, tmp_path)
    yield watch
    watch.close()


@pytest.fixture
def backend(vault):
    options = {"state_file": None, "hazmat_identity_ksf": True, "timeout_s": 90}
    with Vault.from_connection(vault.connection_file, "unused", **options) as backend:
        yield backend


def for_all(users, call):
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(call, users))


def registered(backend, names):
    users = [backend.for_account(name, state_file=None) for name in names]
    for_all(users, lambda user: user.register(PASSWORD))
    return users


def status(vault):
    words = ["cluster", "status", "--connection", str(vault.connection_file)]
    return CliRunner().invoke(app, words, catch_exceptions=False).stdout


def test_the_keys_of_users_page_and_those_of_a_load_tool_do_not(vault, watch, backend):
    def counted(query):
        return {x["metric"].get("change"): int(x["value"][1]) for x in watch.query(query)}

    hidden = "sum(max by (shard) (quorumvault_hidden_keys))"
    fault = watch.fault("MassDeletion")
    for_all(registered(backend, TOOLS), Vault.delete)
    wait_until(lambda: counted(hidden) == {None: len(TOOLS)}, "Prometheus has seen the deletions")
    assert counted("sum(quorumvault_tenant_recent_removals)") == {None: 0}
    assert "MassDeletion" not in status(vault)

    replaced, erased, *deleted = registered(backend, (f"user-{n}" for n in range(MANY)))
    replaced.register(PASSWORD, replace=True)
    erased.delete(final=True)
    for_all(deleted, Vault.delete)
    deleted[0].undo_deletion()
    fault.fires(tenant="demo")
    fault.is_told_to("page")

    changes = {"deleted": len(deleted), "deleted-finally": 1, "replaced": 1, "undone": 1}
    query = 'sum by (change) (quorumvault_tenant_key_changes_total{tenant="demo"})'
    wait_until(lambda: counted(query) == changes, f"the nodes have counted {changes}")
    wait_until(lambda: counted(hidden) == {None: len(TOOLS) + len(deleted) - 1}, "one is back")
    text = f"{MANY} keys of tenant demo were deleted or replaced within the last three hours"
    said = wait_until(lambda: (x := status(vault)).startswith("mass deletion") and x, "it says so")
    assert text in said
    assert "docs/runbooks/MassDeletion.md" in said
    console = httpx.get(f"{vault.ops_url(1)}/console/state.json").json()
    assert [x["text"] for x in console["alarms"] if x["runbook"] == "MassDeletion"] == [text]
