"""Writes backups of a vault and lists of ended registrations as nodes do, without processes."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

from msgspec.structs import replace
from typer.testing import CliRunner

from cluster import state_hash
from cluster.membership.cluster_file import NodeEntry
from cluster.ports import Batch
from cluster.schema import encode_row, founding_group, group_key, record_prefix
from cluster.state_machine.endings import ENTRY
from cluster.storage.disk_space import Space
from cluster.storage.store import LmdbStore
from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import Author, new_id
from cluster.vault_backup.ended_list import EndedSummary, read_ended
from cluster.vault_backup.manifest import read_manifest, write_manifest
from cluster.vault_backup.shard_file import seal_shard
from quorumvault_admin.create import create_cluster
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app
from quorumvault_engines.identifiers import shard_of

KEY = bytes(range(32))
ROOMY = Space(0, 100, 100, 100)
NOON = 1_700_000_000


def run(*words):
    return CliRunner().invoke(app, ["cluster", *map(str, words)])


def result_of(*words):
    done = run(*words, "-o", "json")
    assert done.exit_code == 0, (done.exception, done.output)
    return json.loads(done.stdout)


def refusal_of(*words):
    """Return the exit code and the one-line error of a command that must fail."""
    done = run(*words)
    assert isinstance(done.exception, Failure), (done.exception, done.output)
    assert "\n" not in str(done.exception)
    return done.exception.exit_code, str(done.exception)


def unknown(_backup):
    """Report that the nodes cannot compare the backup with their own records."""
    return Relation.UNKNOWN


class Writer:
    """Writes backups as a vault's nodes would. `directory` is the output of `cluster create`."""

    def __init__(self, directory, cluster, key=KEY):
        self.directory, self.cluster, self.key = directory, cluster, key

    @classmethod
    def create(cls, directory):
        nodes = [
            NodeEntry(n, n, f"dc{n}", *(f"127.0.0.{n}:{port}" for port in (1, 2, 3, 4)))
            for n in range(1, 6)
        ]
        return cls(directory, create_cluster(directory, name="v", nodes=nodes, shards=2).cluster)

    def author(self, node):
        folder = self.directory / "nodes" / str(node)
        return Author(self.key, *((folder / name).read_bytes() for name in ("cert.pem", "key.pem")))

    def backup(
        self, repository, node=1, at=NOON, index=10, records=None, *, barrier=True, ahead_s=0
    ):
        """Write a backup of `records`, which maps record ids to encoded records.

        `index` is one log index for all shards, or one for each. The node's clock shows `at`, and
        the command's clock is `ahead_s` ahead of it.
        """
        backup_id, files = new_id(at + ahead_s, node), []
        with tempfile.TemporaryDirectory() as folder:
            store = LmdbStore.open(Path(folder), KEY)
            store.commit(self.batch(self._indices(index), records or {}))
            for shard in self.cluster.shard_ids():
                *pieces, file = seal_shard(store, self.key, backup_id, shard)
                repository.storage.put(repository.shard_name(backup_id, shard), b"".join(pieces))
                files.append(file)
            store.close()
        data = write_manifest(
            self.author(node), self.cluster, backup_id, files, time=int(at), barrier=barrier
        )
        repository.storage.put(repository.manifest_name(backup_id), data)
        return read_manifest(data)

    def ended(self, repository, node=1, at=NOON, since=0, through=20, entries=(), ahead_s=0):
        """Write a list of endings, each packed or as (record id, era, locked), like `backup`."""
        summary = EndedSummary(
            id=new_id(at + ahead_s, node),
            cluster_id=self.cluster.cluster_id,
            epoch=self.cluster.epoch,
            node=node,
            time=int(at),
            since=self._indices(since),
            through=self._indices(through),
            entries=len(entries),
            complete_at=int(at),
            journal="",
        )
        packed = (each if isinstance(each, bytes) else ENTRY.pack(*each) for each in entries)
        data = self.author(node).write(summary, b"".join(packed))
        repository.storage.put(repository.ended_name(summary.id), data)
        return read_ended(data, "list")

    def _indices(self, index):
        return (index,) * self.cluster.shards if isinstance(index, int) else index

    def batch(self, indices, records):
        batch = Batch()
        for shard, index in enumerate(indices):
            own = [name for name in records if shard_of(name, len(indices)) == shard]
            state = state_hash.EMPTY_HASH
            for name in own:
                batch.put("records", record_prefix(shard, 0) + name, records[name])
                state = state_hash.add(state, name, records[name])
            row = replace(
                founding_group((1,)),
                applied=index,
                records=len(own),
                hash=state_hash.encode_hash(state),
            )
            batch.put("group", group_key(shard), encode_row(row))
        return batch
