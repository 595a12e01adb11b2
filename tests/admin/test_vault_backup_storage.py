"""Backups of the vault in a storage: what is read, what is refused, and what --keep removes."""

from __future__ import annotations

import json
import shutil
import time
from hashlib import sha256

import pytest
from cryptography import x509
from msgspec.structs import replace

from cluster import state_hash
from cluster.membership.cluster_file import Retired
from cluster.vault_backup.document import BackupDamagedError, new_id
from cluster.vault_backup.ended_list import agreed_endings, complete_until
from cluster.vault_backup.manifest import open_manifest, read_manifest
from cluster.vault_backup.shard_file import ShardFile, open_shard
from quorumvault.storage.client import Storage
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_admin.vault_backup.retention import GRACE_S, prune, remove_leftovers
from quorumvault_cli.exits import Exit
from quorumvault_engines.encoding import enc, u32
from quorumvault_engines.identifiers import shard_of
from quorumvault_engines.stream import Sealer
from tests.support.admin.vault_backup_kit import (
    KEY,
    NOON,
    Writer,
    refusal_of,
    result_of,
    run,
    unknown,
)
from tests.support.cluster.backed_up import unpacked
from tests.support.cluster.record_kit import h

ALICE = h("alice")


@pytest.fixture(scope="module")
def writer(tmp_path_factory):
    return Writer.create(tmp_path_factory.mktemp("cluster"))


@pytest.fixture(scope="module")
def stranger(tmp_path_factory):
    return Writer.create(tmp_path_factory.mktemp("other-cluster"))


@pytest.fixture
def repository(writer, tmp_path):
    with Storage(str(tmp_path)) as storage:
        yield Repository(storage, writer.cluster.cluster_id)


def series(writer, repository, *made):
    """A backup an hour, each given as (node, index)."""
    return [
        writer.backup(repository, node, NOON + 3600 * hour, index)
        for hour, (node, index) in enumerate(made)
    ]


def left(repository, manifests):
    ids = {each.id for each in repository.backups()}
    return [place for place, each in enumerate(manifests) if each.summary.id in ids]


# ---------------------------------------------------------------- wrong clocks


@pytest.mark.parametrize("ahead_s", [8 * 3600, 200 * 86_400, 9000 * 86_400])
def test_a_backup_of_a_fast_clock_is_removed_in_its_turn(writer, repository, ahead_s):
    made = [writer.backup(repository, 1, NOON, 10, ahead_s=ahead_s)]
    made += [writer.backup(repository, n, NOON + 3600 * n, 10 + n) for n in (2, 3)]
    assert prune(repository, 2, unknown, time.time()).spared == {}
    assert left(repository, made) == [1, 2]


@pytest.mark.parametrize("ahead_s", [-9000 * 86_400, 9000 * 86_400])
def test_a_node_displaces_no_backup_by_misstating_its_time(writer, repository, ahead_s):
    made = series(writer, repository, (1, 10), (2, 11), (3, 12))
    writer.backup(repository, 4, NOON - 3600 - ahead_s, 9, ahead_s=ahead_s)
    prune(repository, 3, unknown, time.time())
    assert (left(repository, made), len(repository.backups())) == ([0, 1, 2], 3)


def test_no_file_stays_because_its_id_is_in_the_future(writer, repository):
    future = time.time() + 200 * 86_400
    unfinished, damaged = (writer.backup(repository, n, future, 5).summary.id for n in (1, 2))
    repository.storage.delete(
        [repository.manifest_name(unfinished), repository.shard_name(damaged, 0)]
    )
    covered, needed = (writer.ended(repository, n, future, through=5 * n) for n in (1, 5))
    made = series(writer, repository, (1, 10), (2, 11))
    remove_leftovers(repository, repository.backups(), time.time())
    prune(repository, 2, unknown, time.time())
    assert [each.manifest for each in repository.backups()] == made[::-1]
    assert repository.ended_ids() == [needed.summary.id] != [covered.summary.id]


# ---------------------------------------------------------------- format


def test_records_come_back_with_the_key_and_cannot_be_read_in_the_storage(
    writer, repository, tmp_path
):
    records = {h(n): h("value", n) * 120 for n in range(700)}  # two segments in each shard
    manifest = writer.backup(repository, records=records)
    first, second = (unpacked(repository.read_shard(KEY, manifest, shard)) for shard in (0, 1))
    assert dict(first + second) == records
    assert open_manifest(KEY, manifest) == writer.cluster
    stored = b"".join(path.read_bytes() for path in tmp_path.rglob("shard-*"))
    assert h(0) not in stored
    assert h("value", 0) not in stored


def test_a_shard_file_opens_only_with_its_key_and_under_its_own_name(writer, repository):
    summary = writer.backup(repository).summary
    file, data = summary.shards[0], repository.storage.get(repository.shard_name(summary.id, 0), 99)
    for wrong in (
        (bytes(32), summary.id, file),
        (KEY, new_id(NOON, 2), file),
        (KEY, summary.id, replace(file, shard=1)),
        (KEY, summary.id, replace(file, records=1)),
    ):
        with pytest.raises(BackupDamagedError):
            open_shard(*wrong, [data])


@pytest.mark.parametrize(("order", "end"), [((2, 1), b""), ((1, 1), b""), ((1, 2), b"cut")])
def test_a_shard_file_with_disordered_or_cut_records_is_refused(order, end):
    """Its seal, its hashes and its count are right, as a forging node can make them."""
    ids, state = [bytes([number]) * 32 for number in order], state_hash.EMPTY_HASH
    for record_id in ids:
        state = state_hash.add(state, record_id, b"")
    sealer = Sealer(KEY, enc("backup-shard", b"id", u32(0)))
    data = sealer.feed(b"".join(each + u32(0) for each in ids) + end) + sealer.finish()
    hashes = {"state_hash": state_hash.encode_hash(state).hex(), "sha256": sha256(data).hexdigest()}
    file = ShardFile(shard=0, index=0, records=2, size=len(data), **hashes)
    with pytest.raises(BackupDamagedError, match="a record that is truncated or out of order"):
        open_shard(KEY, "id", file, [data])


def test_a_node_cannot_write_in_the_name_of_another(writer, repository):
    summary = writer.backup(repository, node=1).summary
    for claimed in (summary, replace(summary, node=2)):
        with pytest.raises(BackupDamagedError, match="not signed by the node"):
            read_manifest(writer.author(2).write(claimed, b""))


def test_only_the_vaults_authority_vouches_for_a_node(writer, stranger, repository):
    ours, theirs = (
        x509.load_pem_x509_certificate((each.directory / "ca.pem").read_bytes())
        for each in (writer, stranger)
    )
    manifest = writer.backup(repository)
    assert manifest.issued_by([theirs, ours])
    assert not manifest.issued_by([theirs])


def test_a_certificate_without_the_vaults_keys_makes_no_backup(writer, repository):
    manifest = Writer(writer.directory, writer.cluster, key=bytes(32)).backup(repository)
    with pytest.raises(BackupDamagedError, match="not sealed with the keys of this vault"):
        open_manifest(KEY, manifest)


@pytest.mark.parametrize(
    ("named", "agreed"),
    [
        ([(1, 5)], None),
        ([(1, 5), (1, 5)], None),
        ([(1, 5), (2, 5)], 5),
        ([(1, 5), (2, 99)], 5),
        ([(1, 5), (2, 5), (3, 1)], 5),
    ],
)
def test_a_lock_or_deletion_counts_up_to_the_era_that_two_nodes_confirm(
    writer, repository, named, agreed
):
    lists = [writer.ended(repository, node, entries=[(ALICE, era, True)]) for node, era in named]
    with agreed_endings(KEY, writer.cluster, lists, moves=True) as endings:
        assert endings(shard_of(ALICE, 2)) == ({ALICE: (agreed, True)} if agreed else {})


def test_a_node_and_its_replacement_count_only_once(writer, repository):
    cluster = replace(
        writer.cluster, nodes=writer.cluster.nodes[1:], retired=(Retired(id=1, seat=2, retired=1),)
    )
    lists = [writer.ended(repository, node, entries=[(ALICE, 5, False)]) for node in (1, 2)]
    with agreed_endings(KEY, cluster, lists, moves=True) as endings:
        assert endings(shard_of(ALICE, 2)) == {}


def test_long_lists_are_not_kept_in_memory_and_are_pinned_whole(writer, repository):
    entries = [(h(number), 2, False) for number in range(4000)]
    stored = [writer.ended(repository, node, entries=entries) for node in (2, 1)]
    lists, _ = repository.ended_after((0, 0))
    assert [(each.data, each.sealed) for each in lists] == [(b"", b"")] * 2
    repository.pin([], lists)
    repository.storage.delete([repository.ended_name(each.summary.id) for each in lists])
    assert list(map(repository.whole, lists)) == stored
    with agreed_endings(KEY, writer.cluster, stored, moves=True) as endings:
        assert endings(0) | endings(1) == {name: (2, False) for name, _, _ in entries}


def test_lists_count_as_complete_while_two_nodes_have_no_gap(writer, repository):
    spans = [(1, 900, 0, 90), (2, 60, 5, 20), (2, 120, 20, 30), (2, 240, 40, 50)]
    lists = [writer.ended(repository, node, NOON + at, *span) for node, at, *span in spans]
    assert complete_until(writer.cluster, lists, (10, 10)) == NOON + 120
    assert complete_until(writer.cluster, lists, (10, 4)) is None


# ---------------------------------------------------------------- cluster backups


@pytest.mark.parametrize(
    ("name", "change", "state", "words"),
    [
        ("backup.json", None, "unfinished", "interrupted"),
        ("backup.json", lambda data: data[:-9], "damaged", "truncated or damaged"),
        ("backup.json", lambda data: data.replace(b":10,", b":11,"), "damaged", "not signed"),
        ("backup.json", lambda _: b'{"format": 2}', "newer-format", "format 2"),
        ("shard-001", None, "damaged", "is missing"),
        ("shard-001", lambda data: data[:-1], "damaged", "55 bytes, not 56"),
    ],
)
def test_a_damaged_backup_is_listed_as_such_and_does_not_count(
    writer, repository, tmp_path, name, change, state, words
):
    writer.backup(repository)
    (path,) = tmp_path.rglob(name)
    if change is None:
        path.unlink()
    else:
        path.write_bytes(change(path.read_bytes()))
    (vault,) = json.loads(run("backups", tmp_path, "-o", "json").stdout)["vaults"]
    assert (vault["backups"][0]["state"], vault["age_s"]) == (state, None)
    assert words in run("backups", tmp_path).stdout
    assert refusal_of("backups", tmp_path)[0] == Exit.NOT_FOUND


def test_verify_finds_changed_bytes(writer, repository, tmp_path):
    repository.storage.put(
        repository.shard_name(writer.backup(repository).summary.id, 1), bytes(56)
    )
    code, line = refusal_of("backups", tmp_path, "--verify")
    assert (code, line[:17]) == (Exit.DEGRADED, "shard 1 of backup")


def test_a_foreign_or_renamed_backup_is_not_mistaken_for_a_new_one(
    writer, stranger, repository, tmp_path
):
    folder = (tmp_path / repository.manifest_name(writer.backup(repository).summary.id)).parent
    shutil.copytree(folder, folder.with_name(new_id(NOON + 1, 1)))
    stranger.backup(repository, at=NOON + 2)
    foreign, renamed, _ = repository.backups()
    assert "another vault" in foreign.problem
    assert "is a copy of" in renamed.problem


def test_max_age_counts_neither_unconfirmed_backups_nor_those_of_the_future(
    writer, repository, tmp_path
):
    now = time.time()
    writer.backup(repository, at=now - 3.25 * 3600)
    writer.backup(repository, at=now, barrier=False)
    writer.backup(repository, at=now + 86_400)
    result_of("backups", tmp_path, "--max-age", 4)
    code, line = refusal_of("backups", tmp_path, "--max-age", 3)
    assert code == Exit.DEGRADED
    assert "the newest: 3 h" in line


def test_an_empty_storage_a_file_and_an_impossible_age_are_refused(tmp_path):
    assert refusal_of("backups", tmp_path)[0] == Exit.NOT_FOUND
    assert refusal_of("backups", tmp_path, "--max-age", "nan")[0] == Exit.USAGE
    assert refusal_of("backups", f"{__file__}/below")[0] == Exit.USAGE


# ---------------------------------------------------------------- --keep


@pytest.mark.parametrize(
    ("made", "keep", "stay"),
    [
        pytest.param([(1, 10), (2, 20), (3, 30), (4, 40)], 2, [2, 3], id="the newest stay"),
        pytest.param([(1, 10), (1, 20)], 1, [1], id="only one node is ever asked"),
        pytest.param([(1, 10), (2, (20, 9)), (3, 30)], 2, [0, 1, 2], id="one shard is behind"),
        pytest.param([(1, 10), (2, 2**60), (2, 2**61)], 2, [0, 1, 2], id="one node claims much"),
    ],
)
def test_keep_removes_only_backups_that_newer_ones_supersede(writer, repository, made, keep, stay):
    manifests = series(writer, repository, *made)
    assert len(prune(repository, keep, unknown, time.time()).spared) == len(stay) - keep
    assert left(repository, manifests) == stay


def test_keep_never_removes_what_a_restore_has_pinned(writer, repository):
    manifests = series(writer, repository, (1, 10), (2, 20), (3, 30), (4, 40))
    ended = writer.ended(repository, through=15)
    repository.pin(manifests[:1], [ended])
    prune(repository, 2, unknown, time.time())
    assert left(repository, manifests) == [0, 2, 3]
    assert repository.ended_ids() == []
    assert repository.ended_list(ended.summary.id, pinned=True) == ended


def test_a_restored_vault_does_not_supersede_the_history_that_was_not_restored(writer, repository):
    real = writer.backup(repository, 1, NOON, 10, {ALICE: b"key"})
    empty = [writer.backup(repository, node, NOON + node, 20) for node in (2, 3)]
    repository.pin(empty[1:], [])
    for node in (4, 5):
        newer = writer.backup(repository, node, NOON + node, 2**40).summary
        data = writer.author(node).write(replace(newer, epoch=1), b"")
        repository.storage.put(repository.manifest_name(newer.id), data)
    pruned = prune(repository, 2, unknown, time.time())
    assert pruned.removed == [empty[0].summary.id]
    assert "another history" in pruned.spared[real.summary.id]


def test_a_damaged_backup_does_not_count_towards_keep(writer, repository):
    manifests = series(writer, repository, (1, 10), (2, 20), (3, 30), (4, 40))
    repository.storage.delete([repository.shard_name(manifests[n].summary.id, 0) for n in (0, 3)])
    prune(repository, 2, unknown, time.time())
    assert left(repository, manifests) == [1, 2, 3]


def test_a_list_stays_while_any_backup_needs_it(writer, repository):
    series(writer, repository, (2, 20), (1, 2**60))
    writer.ended(repository, at=NOON - 2, through=20)
    writer.ended(repository, at=NOON - 3600, through=2**62)
    needed = writer.ended(repository, at=NOON - 1, through=(20, 21))
    prune(repository, 2, unknown, time.time())
    assert repository.ended_ids() == [needed.summary.id]


def test_other_vaults_and_later_formats_are_left_alone(writer, stranger, repository):
    other = Repository(repository.storage, stranger.cluster.cluster_id)
    theirs = series(stranger, other, (1, 1))
    ours = series(writer, repository, (1, 10), (2, 20), (3, 30))
    repository.storage.put(repository.manifest_name(ours[0].summary.id), b'{"format": 2}')
    stranger.backup(repository, at=NOON - 1)  # copied into the wrong folder
    assert prune(repository, 2, unknown, time.time()).removed == []
    assert left(other, theirs) == [0]


def test_leftovers_are_removed_once_no_writer_can_be_active(writer, repository):
    manifests = series(writer, repository, (1, 10), (2, 20), (3, 30))
    repository.storage.delete([repository.manifest_name(each.summary.id) for each in manifests[1:]])
    remove_leftovers(repository, repository.backups(), NOON + 3601 + GRACE_S)
    assert left(repository, manifests) == [0, 2]


def test_a_large_backup_that_takes_hours_is_no_leftover_until_a_later_one_is_whole(
    writer, repository
):
    slow, now = new_id(NOON, 1), NOON + GRACE_S + 10
    repository.storage.put(repository.shard_name(slow, 0), bytes(1 << 20))
    remove_leftovers(repository, repository.backups(), now)
    assert [each.id for each in repository.backups()] == [slow]
    later = writer.backup(repository, node=2, at=NOON + 1).summary.id
    remove_leftovers(repository, repository.backups(), now)
    assert [each.id for each in repository.backups()] == [later]
