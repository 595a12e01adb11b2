"""A vault that was installed again is told from the old one, by a node and by a restore."""

from __future__ import annotations

from contextlib import closing

import pytest

from cluster.state_machine.record import Rules, encode_record
from cluster.storage.store import LmdbStore
from cluster.vault_backup.comparison import compare_shard
from cluster.vault_backup.document import node_of
from cluster.vault_backup.shard_file import HEAD_BYTES
from quorumvault_admin.restore.restore_set import DAY_S
from quorumvault_engines.identifiers import shard_of
from tests.support.admin.lost_vault import ADA, BOB
from tests.support.admin.vault_backup_kit import KEY
from tests.support.cluster import record_kit

NAMES = sorted(name for name in map(record_kit.h, range(6000)) if shard_of(name, 2) == 0)


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, len(NAMES) - 1], ids=["short file", "long file"])
def test_a_node_compares_its_records_with_the_head_of_a_backup(lost, tmp_path, count):
    writer, cluster_id = lost.writer, lost.cluster.cluster_id

    def record(name, steps):
        phone = record_kit.Registrant(name)
        commands = [phone.register(), phone.activate(cluster_id), record_kit.charge(1, "guess")][
            :steps
        ]
        return encode_record(record_kit.run(*commands, rules=Rules(cluster_id, 10)))

    pending, active, charged = (record("phone", steps) for steps in (1, 2, 3))
    new, first, *others = NAMES[: count + 1]
    rest = dict.fromkeys(others, active)
    backup = writer.backup(lost.repository, index=10, records=rest | {first: active}).summary
    file, whole = backup.shards[0], lost.repository.shard_head(backup.id, 0)
    assert (file.size > HEAD_BYTES) == (count > 3)
    cases = {
        "unchanged": (11, {first: active}, b"", "continues"),
        "grown": (11, {first: charged, new: active}, whole, "continues"),
        "no head": (11, {first: charged}, b"", "unknown"),
        "cut head": (11, {first: charged}, whole[:-1], "unknown"),
        "same index": (10, {first: charged}, b"", "contradicts"),
        "fewer records": (11, {}, b"", "contradicts"),
        "other account": (11, {new: active}, whole, "contradicts"),
        "other key": (11, {first: record("new phone", 3)}, whole, "contradicts"),
        "gone back": (11, {first: pending}, whole, "contradicts"),
        "earlier": (9, {first: pending}, whole, "behind"),
        "earlier, with fewer records": (9, {}, whole, "behind"),
        "earlier, with another account": (9, {new: active}, whole, "contradicts"),
        "earlier, with a later record": (9, {first: charged}, whole, "contradicts"),
    }
    names = {"key": writer.key, "cluster_id": cluster_id, "backup_id": backup.id}
    for case, (index, records, head, expected) in cases.items():
        with closing(LmdbStore.open(tmp_path / case, KEY)) as store:
            store.commit(writer.batch((index, index), rest | records))
            assert compare_shard(store, file, head, **names) == expected, case


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hour", "index", "accounts"),
    [
        pytest.param(1, 20, [], id="ahead with fewer records"),
        pytest.param(1, 10, [BOB], id="same index"),
        pytest.param(1, 5, [ADA, BOB], id="behind with more records"),
        pytest.param(5, 5, [], id="behind hours later"),
        pytest.param(5, (20, 5), [ADA], id="behind in one shard hours later"),
    ],
)
def test_a_restore_leaves_the_choice_between_two_histories_to_the_operator(
    lost, hour, index, accounts
):
    real, other = lost.backup(1, 0, 10, [ADA]), lost.backup(2, hour, index, accounts)
    told = f"backup {other} does not continue backup {real}"
    assert told in lost.run("cluster", "backups", lost.storage).stdout
    lost.refuses(8, told, *lost.restore)
    lost.refuses(8, told, *lost.restore, "--backup", real, "--backup", other)
    for options in (["--backup", real], ["--without", node_of(other)]):
        plan = lost.json(*lost.restore, "--dry-run", *options)
        assert [each["id"] for each in plan["backups"]] == [real]


def test_a_restore_does_not_combine_two_confirmed_backups_unasked(lost):
    """They are of two histories, or they ran at the same time."""
    one, other = lost.backup(1, 0, 10), lost.backup(2, 1, (20, 5))
    lost.refuses(8, f"backup {other} does not continue backup {one}", *lost.restore)
    plan = lost.prepare("--backup", one, "--backup", other)
    assert {each["id"]: each["shards"] for each in plan["backups"]} == {one: [1], other: [0]}


@pytest.mark.slow
@pytest.mark.parametrize("days_ahead", [(0, 0), (200, 0), (0, 200), (200, 200)])
def test_a_deletion_in_the_later_history_destroys_no_key_of_the_earlier_one(lost, days_ahead):
    real = lost.backup(1, 0, 10, ahead_s=days_ahead[0] * DAY_S)
    lost.backup(2, 24, 10, [], ahead_s=days_ahead[1] * DAY_S)
    lost.deleted(ADA, hour=25, through=30)
    lost.refuses(8, "give --ended-until", *lost.restore, "--backup", real)
    lost.prepare("--backup", real, "--ended-until", "2023-11-15T12:00:00Z")
    assert (len(lost.cluster.restore.ended), len(lost.cluster.restore.left_out)) == (0, 2)


@pytest.mark.parametrize("ahead_s", [0, 200 * DAY_S])
def test_a_deletion_in_the_earlier_history_destroys_no_key_of_the_later_one(lost, ahead_s):
    lost.backup(1, 0, 100)
    lost.deleted(ADA, nodes=(1, 2), hour=1, through=110)
    later = lost.backup(2, 24, 20, ahead_s=ahead_s)
    lost.deleted(BOB, nodes=(3, 4), hour=25, through=30)
    assert "are not applied" in " ".join(lost.prepare("--backup", later)["warnings"])
    assert [node_of(each.name) for each in lost.cluster.restore.ended] == [3, 4]


def test_an_earlier_history_counts_as_earlier_even_if_a_fast_clock_has_dated_it(lost):
    lost.backup(1, 0, 20, [ADA], ahead_s=200 * DAY_S)
    lost.deleted(ADA, hour=1, through=30)
    lost.prepare("--backup", lost.backup(2, 24, 20))
    assert not lost.cluster.restore.ended
