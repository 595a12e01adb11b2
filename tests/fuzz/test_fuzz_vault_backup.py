"""The files of a vault's backup: changed in the storage, or written by a node that lies."""

import hashlib
import json

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.vault_backup.document import BackupDamagedError, read_document
from cluster.vault_backup.ended_list import open_ended, read_ended
from cluster.vault_backup.manifest import open_manifest, read_manifest
from cluster.vault_backup.shard_file import open_shard
from quorumvault.storage.client import Storage
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_engines.encoding import enc, u32
from quorumvault_engines.stream import Sealer
from tests.support.admin.vault_backup_kit import KEY, Writer
from tests.support.cluster.backed_up import unpacked
from tests.support.fuzz.fuzz_kit import decoded, foreign_json, fuzz, spoiled

pytestmark = pytest.mark.slow

PAIRS = [(bytes(31) + bytes([n]), b"value") for n in range(3)]
PLAIN = b"".join(name + u32(len(value)) + value for name, value in PAIRS)


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    writer = Writer.create(tmp_path_factory.mktemp("cluster"))
    with Storage(str(tmp_path_factory.mktemp("storage"))) as storage:
        repository = Repository(storage, writer.cluster.cluster_id)
        ended = writer.ended(repository, entries=[(bytes(32), 2, True)])
        return writer.author(1), writer.backup(repository, records=dict(PAIRS)), ended


@given(data=st.data())
@fuzz(120)
def test_a_changed_document_is_refused_or_has_the_same_meaning(written, data):
    whole = written[data.draw(st.integers(1, 2))]
    changed = data.draw(
        spoiled(st.just(whole.data)) | foreign_json(st.just(json.loads(whole.data)))
    )
    read = decoded(
        lambda each: read_document(each, type(whole.summary), "it"), BackupDamagedError, changed
    )
    assert read is None or (read.summary, read.sealed) == (whole.summary, whole.sealed)


@given(data=st.data())
@fuzz(60)
def test_any_sealed_contents_are_read_or_refused(written, data):
    author, *documents = written
    manifest, ended = (
        author.write(each.summary, data.draw(spoiled(st.just(each.unseal(KEY)))))
        for each in documents
    )
    decoded(lambda each: open_manifest(KEY, each), BackupDamagedError, read_manifest(manifest))
    decoded(lambda each: open_ended(KEY, each), BackupDamagedError, read_ended(ended, "it"))


@given(plain=st.just(PLAIN) | spoiled(st.just(PLAIN)))
@fuzz(100)
def test_a_shard_gives_only_the_records_that_its_state_hash_covers(written, plain):
    summary = written[1].summary
    sealer = Sealer(KEY, enc("backup-shard", summary.id.encode(), u32(0)))
    sealed = sealer.feed(plain) + sealer.finish()
    file = msgspec.structs.replace(
        summary.shards[0], size=len(sealed), sha256=hashlib.sha256(sealed).hexdigest()
    )
    read = decoded(
        lambda each: unpacked(open_shard(KEY, summary.id, file, each)), BackupDamagedError, [sealed]
    )
    assert read == (PAIRS if plain == PLAIN else None)
