"""`cluster backup` with five real nodes: once, as a service, and from a survivor."""

from __future__ import annotations

import re
import subprocess
import sys
import time
import urllib.request
from contextlib import closing
from functools import partial
from uuid import UUID

import msgspec
import pytest

from cluster.vault_backup.document import new_id, node_of
from cluster.vault_backup.shard_file import HEAD_BYTES
from node.vault_backup.calls import BY_PATH, Compare, Compared
from node.vault_backup.last_stored import FILE_NAME
from quorumvault.storage.client import Storage
from quorumvault_admin.client import AdminClient
from quorumvault_admin.vault_backup.repository import Repository
from tests.support.admin.vault_backup_kit import result_of
from tests.support.system.accounts import Account
from tests.support.system.membership import until_linked
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system


@pytest.fixture
def repository(shared_vault, tmp_path):
    with Storage(str(tmp_path / "storage")) as storage:
        yield Repository(storage, UUID(shared_vault.connection["cluster_id"]))


@pytest.fixture
def _forget_the_loss(shared_vault):
    """The alarm about a lost backup lasts for a day, and other tests share the vault."""
    yield
    shared_vault.kill(*shared_vault.ids)
    for file in list(shared_vault.root.rglob(FILE_NAME)):
        file.unlink()
    shared_vault.restart(*shared_vault.ids)
    until_linked(shared_vault)


def back_up(vault, repository, *options):
    return result_of(
        "backup", repository.storage.folder, "--connection", vault.connection_file, *options
    )


def gauge(vault, node, name):
    with urllib.request.urlopen(f"{vault.ops_url(node)}/metrics", timeout=5) as answer:  # noqa: S310 - loopback
        return float(
            re.search(rf"^quorumvault_{name} (.*)", answer.read().decode(), re.MULTILINE)[1]
        )


def register_and_delete(vault):
    """Returns the receipt of the last read."""
    with closing(Account(vault, "backup")) as account:
        account.register(1, b"password", b"key")
        account.client.must(account.url(1), "DELETE", f"/v1/record?era={account.look(1).era}")
        return account.client.record(account.url(1))["receipt"]


def test_backups_rotate_among_the_nodes_and_have_every_acknowledged_write(shared_vault, repository):
    began = time.time()
    first = back_up(shared_vault, repository)
    receipt = register_and_delete(shared_vault)
    second = back_up(shared_vault, repository)
    assert second["records"] > first["records"]
    assert second["indices"][receipt["shard"]] > receipt["index"]
    third = back_up(shared_vault, repository, "--keep", 2)
    assert len({each["node"] for each in (first, second, third)}) == 3
    assert third["removed"] == [first["id"]]
    assert sorted(map(node_of, repository.ended_ids())) == shared_vault.ids
    (listed,) = result_of("backups", repository.storage.folder, "--max-age", 1, "--verify")[
        "vaults"
    ]
    assert [each["id"] for each in listed["backups"]] == [third["id"], second["id"]]
    for node in shared_vault.ids:
        for name in ("backup_timestamp_seconds", "backup_ended_timestamp_seconds"):
            assert began - 1 <= gauge(shared_vault, node, name) <= time.time()
    log = shared_vault.cluster.nodes[third["node"]].log
    wait_until(lambda: f"has fetched backup {third['id']}" in log.read_text(), "the audit event")


def test_a_node_refuses_malformed_calls_and_calls_out_of_order(shared_vault):
    client = AdminClient.from_connection(shared_vault.connection_file)
    for path in BY_PATH:
        assert client.call(1, "POST", path, b'{"id": "../x"}').code == "malformed"
    for query in ("", "storage=x", f"storage={'0' * 16}&newest=x"):
        report = b'{"backup_age_s": 0, "ended": false}'
        assert client.call(1, "POST", f"/v1/backup/stored?{query}", report).code == "malformed"
    body = b'{"id": "%s", "shard": 0}' % new_id(0, 1).encode()
    assert client.call(1, "POST", "/v1/backup/shard", body).code == "conflict"


def test_a_node_takes_the_longest_head_of_a_shard_file(shared_vault, repository):
    register_and_delete(shared_vault)
    back_up(shared_vault, repository)
    backup = repository.backups()[0].manifest.summary
    body = msgspec.json.encode(
        Compare(backup.id, backup.epoch, backup.shards[0], bytes(HEAD_BYTES))
    )
    client = AdminClient.from_connection(shared_vault.connection_file)
    answer = client.ask(backup.node, "POST", Compare.PATH, Compared, body)
    assert answer.relation in {"continues", "unknown"}


def test_the_service_waits_for_its_storage_and_ends_cleanly(shared_vault, repository, tmp_path):
    folder, log = repository.storage.folder, tmp_path / "log"
    folder.write_text("a file in place of the folder")
    command = [sys.executable, "-m", "quorumvault_cli", "cluster", "backup", folder, "--service"]
    command += ["--every", "1", "--ended-every", "1", "--connection", shared_vault.connection_file]
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as service:
        try:
            wait_until(lambda: "Warning: backups" in log.read_text(), "a warning")
            folder.unlink()
            wait_until(lambda: "Stored backup" in log.read_text(), "a backup")
            wait_until(lambda: len(repository.ended_ids()) >= 5, "the lists")
        finally:
            service.terminate()
    assert service.returncode == 0, log.read_text()
    assert repository.age_s(time.time()) is not None


@pytest.mark.usefixtures("_forget_the_loss")
def test_the_service_at_once_replaces_backups_that_were_deleted(shared_vault, repository, tmp_path):
    folder, log = repository.storage.folder, tmp_path / "log"
    command = [sys.executable, "-m", "quorumvault_cli", "cluster", "backup", folder, "--service"]
    command += ["--ended-every", "1", "--connection", shared_vault.connection_file]
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as service:
        try:
            wait_until(lambda: "Stored backup" in log.read_text(), "a backup")
            folder.rename(tmp_path / "unmounted")
            wait_until(lambda: log.read_text().count("Stored backup") == 2, "another backup")
        finally:
            service.terminate()
    assert log.read_text().count("had no backup of the current vault") == 2
    assert all(re.match(r"\d{4}-\S+Z ", line) for line in log.read_text().splitlines())
    assert repository.age_s(time.time(), epoch=1) is None, "it would not count after a restore"
    overview, _ = AdminClient.from_connection(shared_vault.connection_file).overview()
    assert overview.backup.state == "recent"
    assert "a backup vanished" in overview.backup.text


@pytest.mark.usefixtures("_forget_the_loss")
def test_only_a_backup_that_vanishes_is_an_alarm_and_a_new_one_does_not_clear_it(
    killable_vault, repository, tmp_path
):
    vault, folder = killable_vault, repository.storage.folder
    lost = partial(gauge, vault, 1, "backup_lost_timestamp_seconds")
    for _ in range(4):
        assert back_up(vault, repository, "--keep", 1)
    repository.remove_backup(repository.backups()[-1].id)  # as a provider lets old files expire
    result_of("backup", tmp_path / "new", "--ended-only", "--connection", vault.connection_file)
    back_up(vault, repository, "--ended-only")
    assert lost() == 0

    began = time.time()
    for file in folder.rglob("shard-*"):
        file.unlink()
    back_up(vault, repository)
    vault.kill(1)
    vault.restart(1)
    back_up(vault, repository)
    assert lost() >= int(began)
    overview, _ = AdminClient.from_connection(vault.connection_file).overview()
    assert overview.backup.state == "recent"
    assert "docs/runbooks/BackupLost.md" in overview.runbooks


@pytest.mark.usefixtures("_forget_the_loss")
def test_a_backup_is_lost_only_while_the_storage_lacks_it_by_name(
    killable_vault, repository, tmp_path, monkeypatch
):
    vault = killable_vault
    lost = partial(gauge, vault, 1, "backup_lost_timestamp_seconds")
    back_up(vault, repository)
    newest = repository.storage.folder / repository.manifest_name(repository.backups()[0].id)
    with monkeypatch.context() as outdated:
        outdated.setattr(type(repository), "confirmed", lambda *_: iter(()))
        back_up(vault, repository, "--ended-only")
    assert lost() == 0

    newest.rename(tmp_path / "away")
    back_up(vault, repository, "--ended-only")
    assert lost() > 0
    (tmp_path / "away").rename(newest)
    back_up(vault, repository, "--ended-only")
    assert lost() == 0


def test_a_restarted_survivor_can_be_backed_up_without_a_quorum(killable_vault, repository):
    vault = killable_vault
    register_and_delete(vault)
    vault.kill(1)
    until_linked(vault)
    before = back_up(vault, repository)
    survivor = before["node"]
    assert survivor != 1
    stored_at = gauge(vault, survivor, "backup_timestamp_seconds")
    vault.kill(survivor, *[node for node in vault.ids if node not in {1, survivor}][:2])
    vault.spawn(survivor)
    client = AdminClient.from_connection(vault.connection_file)
    wait_until(lambda: isinstance(client.call(survivor, "GET", "/v1/status"), bytes), "its start")
    assert gauge(vault, survivor, "backup_timestamp_seconds") == stored_at > 0

    after = back_up(vault, repository, "--node", survivor)
    assert (after["records"], after["barrier"]) == (before["records"], False)
    ended = repository.ended_list(repository.ended_ids()[0]).summary
    assert (ended.node, ended.complete_at) == (survivor, 0)
    assert ended.entries > 0
    vault.spawn(*(node.id for node in vault.cluster.nodes.values() if not node.running))
    vault.until_ready()
