"""Backups of the vault use the storages of the phones' backups."""

import time

import pytest

from quorumvault_admin.vault_backup.repository import Repository, vaults_in
from quorumvault_admin.vault_backup.retention import prune
from tests.support.admin.vault_backup_kit import KEY, NOON, Writer, unknown
from tests.support.cluster.backed_up import unpacked


@pytest.mark.slow
def test_a_vaults_backup_is_listed_read_and_removed(storage, tmp_path):
    writer = Writer.create(tmp_path / "cluster")
    repository = Repository(storage, writer.cluster.cluster_id)
    assert repository.backups() == repository.ended_ids() == []
    writer.backup(repository)
    newer = writer.backup(repository, at=NOON + 1, index=20, records={bytes(32): b"value"})
    prune(repository, 1, unknown, time.time())
    assert vaults_in(storage) == [repository.cluster_id]
    assert [each.manifest for each in repository.backups()] == [newer]
    assert unpacked(repository.read_shard(KEY, newer, 0)) == [(bytes(32), b"value")]
