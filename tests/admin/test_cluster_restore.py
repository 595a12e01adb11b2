"""`cluster restore`: which backups it chooses, what it writes, and what it refuses."""

from __future__ import annotations

import datetime as dt
import errno
import itertools
import os
import shutil
import time
import uuid
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace

from cluster.membership import cluster_file
from cluster.transport import certificates
from cluster.types import EPOCH_SPAN
from quorumvault_admin import directory as cluster_directory
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.create import issue_for_node, write_pair
from quorumvault_admin.restore import choice
from quorumvault_admin.restore.restore_set import DAY_S, FIRST_DAY, MAX_EPOCH_BY_CLOCK, next_epoch
from quorumvault_cli.exits import Failure
from tests.support.admin.admin_servers import AdminServers
from tests.support.admin.lost_vault import ADA, cut, flip
from tests.support.admin.vault_backup_kit import NOON, Writer
from tests.support.node import five_reports


def used(plan):
    return {each["id"]: each["shards"] for each in plan["backups"]}


def marks(lost):
    found = map(key_pair.certificate, lost.directory.glob("nodes/*/cert.pem"))
    return [certificates.restore_mark(each.public_bytes(Encoding.DER)) for each in found]


def answering(monkeypatch, *nodes, ready=False, applied=10):
    reports = {
        node: replace(
            report, ready=ready, groups=[replace(g, applied=applied) for g in report.groups[:2]]
        )
        for node, report in five_reports.five().items()
        if node in nodes
    }
    monkeypatch.setattr(AdminClient, "statuses", lambda _: reports)


def test_the_newest_backup_is_pinned_with_an_earlier_one_of_another_node(lost):
    ids = [lost.backup(node, hour, 10 + hour) for hour, node in enumerate((3, 2, 1, 1))]
    before = lost.cluster
    plan = lost.prepare()
    assert used(plan) == {ids[3]: [0, 1], ids[1]: []}
    assert [lost.repository.is_pinned(each) for each in ids] == [False, True, False, True]
    assert marks(lost) == [plan["epoch"]] * 5
    assert lost.cluster.nodes == before.nodes
    assert cluster_file.load(lost.directory / f"cluster.before-{plan['epoch']}.json") == before


@pytest.mark.parametrize("missing", [False, True])
def test_a_connection_file_that_is_written_anew_gets_a_warning(lost, missing):
    lost.backup()
    if missing:
        (lost.directory / "operator/connection.json").unlink()
    assert ("has no signing_keys" in lost.run(*lost.restore).stderr) == missing


def test_the_highest_index_of_each_shard_wins_whatever_the_dates(lost):
    four = lost.backup(4, 1, (20, 11), barrier=False)
    five = lost.backup(5, 2, (19, 12), barrier=False)
    lost.backup(3, 3, (5, 5), barrier=False)
    assert used(lost.prepare()) == {four: [0], five: [1]}


def test_a_dry_run_says_what_is_lost_and_needs_no_authority_key(lost):
    lost.backup()
    lost.deleted(ADA)
    lost.deleted(ADA, nodes=[3], hour=2)
    shutil.rmtree(lost.directory / "offline")
    before = lost.files()
    said = lost.run(*lost.restore, "--dry-run").stdout
    assert "Keys and passwords:  as of 2023-11-14 22:13:20 UTC" in said
    assert "Locks and deletions: as of 2023-11-14 23:13:20 UTC" in said
    assert lost.files() == before
    lost.refuses(2, "ca.key", *lost.restore)


@pytest.mark.slow
@pytest.mark.parametrize("damage", [flip, cut, Path.unlink])
def test_a_damaged_backup_is_skipped_only_on_request(lost, damage):
    damage(lost.shard_file(newest := lost.backup(2, 1, 20)))
    lost.refuses(7, "no other whole backup", *lost.restore)
    older = lost.backup()
    lost.refuses(4, f"--backup {older}", *lost.restore)
    lost.refuses(4, f"shard 1 of backup {newest}", *lost.restore, "--backup", newest)
    assert used(lost.prepare("--backup", older)) == {older: [0, 1]}


def test_half_written_and_damaged_earlier_backups_are_warnings(lost):
    (lost.storage / lost.repository.manifest_name(lost.backup(4, 3, 40))).unlink()
    lost.refuses(7, "interrupted", *lost.restore)
    first, damaged, last = (lost.backup(1 + hour, hour, 10 + hour) for hour in range(3))
    flip(lost.shard_file(damaged))
    plan = lost.prepare()
    assert (used(plan), len(plan["warnings"])) == ({last: [0, 1], first: []}, 2)


def test_storage_that_is_missing_empty_or_of_another_vault_is_refused(lost):
    lost.refuses(7, "no usable backup", *lost.restore)
    other = uuid.uuid4()
    (lost.storage / f"vault-{other}").mkdir()
    lost.refuses(7, str(other), *lost.restore)
    shutil.rmtree(lost.storage)
    lost.refuses(3, "mount its disk", *lost.restore)


def test_full_storage_leaves_the_directory_as_it_is(lost, monkeypatch):
    def full(*_, **__):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    lost.backup()
    monkeypatch.setattr(os, "mkdir", full)
    lost.refuses(4, "full", *lost.restore)


def test_a_backup_is_accepted_only_from_a_current_or_former_authority(lost):
    other = certificates.create_authority("demo")
    issued = issue_for_node(other, lost.cluster, lost.cluster.node(1))
    key_pair.exchange(lost.directory / "nodes/1", issued)
    lost.backup()
    lost.refuses(7, "authority", *lost.restore)
    (lost.directory / "former-ca.pem").write_bytes(other.cert_pem)
    assert lost.prepare()["changed"]


def test_a_node_from_before_the_restore_cannot_claim_the_new_life(lost, created_vault):
    lost.backup()
    lost.prepare()
    writer = lost.writer
    writer.directory = created_vault / "cluster"
    lost.backup(2, 1, 20, writer=writer)
    lost.refuses(4, "have different restore epochs", *lost.restore)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "options"),
    [
        (7, "--backup yesterday"),
        (2, "--without 9"),
        (7, "--without 1"),
        (2, "--host 6=127.0.0.2"),
        (2, "--host 127.0.0.2"),
        (2, "--host 1=a/b"),
        (2, "--host 1=127.0.0.2 --host 1=127.0.0.3"),
    ],
)
def test_a_wrong_option_is_named(lost, code, options):
    lost.backup()
    lost.refuses(code, options.split()[0], *lost.restore, *options.split())


def test_a_seat_can_move_to_another_host_with_its_ports(lost):
    lost.backup()
    moved = lost.cluster.node(2).client.replace("127.0.0.1", "127.0.0.2")
    lost.prepare("--host", "2=127.0.0.2")
    assert lost.cluster.node(2).client == moved
    assert moved in (lost.directory / "operator/connection.json").read_text()
    assert "127.0.0.2" in str(key_pair.certificate(lost.directory / "nodes/2/cert.pem").extensions)


def test_a_directory_in_use_is_refused(lost):
    with cluster_directory.exclusive(lost.directory):
        lost.refuses(8, "another quorumvault command", *lost.restore)


def test_a_cluster_file_from_before_a_replacement_is_refused(lost):
    writer = lost.writer
    writer.cluster = cluster_file.replaced(lost.cluster, 5, replace(lost.cluster.node(5), id=6))
    lost.backup(writer=writer)
    lost.refuses(8, "a node was replaced", *lost.restore)
    cluster_file.save(lost.directory / "cluster.json", writer.cluster)
    lost.prepare()
    assert lost.cluster.founders() == (1, 2, 3, 4, 6)


def test_an_old_copy_of_the_directory_never_repeats_an_epoch(lost):
    old, path = lost.cluster, lost.directory / "cluster.json"
    lost.backup()
    first = lost.prepare()["epoch"]
    cluster_file.save(path, old)
    assert lost.prepare()["epoch"] > first
    lost.backup(2, 1, lost.cluster.epoch * EPOCH_SPAN + 5)
    cluster_file.save(path, old)
    lost.refuses(8, "the vault was restored", *lost.restore)


def test_repeating_the_command_keeps_the_life_unless_it_selects_other_backups(lost):
    older, _ = lost.backup(), lost.backup(2, 1, 15)
    lost.deleted(ADA, nodes=(1, 2, 3), hour=2)
    first = lost.prepare()
    shutil.rmtree(lost.storage / lost.repository.root / "ended")
    assert lost.prepare()["life_id"] == first["life_id"]
    again, without = lost.prepare("--again"), lost.prepare("--without", 2)
    assert first["epoch"] < again["epoch"] < without["epoch"]
    assert used(without) == {older: [0, 1]}
    assert [each.name[-2:] for each in lost.cluster.restore.ended] == ["n1", "n3"]


def test_locks_and_deletions_in_a_restored_vault_apply_only_to_the_same_backup(lost):
    older, _ = lost.backup(), lost.backup(2, 1, 15)
    lost.prepare("--backup", older)
    lost.deleted(ADA, hour=2, through=lost.cluster.epoch * EPOCH_SPAN + 9)
    for _ in range(2):
        lost.prepare("--backup", older, "--again")
        assert len(lost.cluster.restore.ended) == 2
    lost.prepare()
    assert lost.cluster.restore.ended == ()


@pytest.mark.slow
def test_a_restore_can_be_repeated_after_a_failure_at_any_rename(lost, monkeypatch):
    lost.backup()
    before, rename = lost.cluster, os.replace

    def failing(*paths, **folders):
        if next(renames) == step:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        rename(*paths, **folders)

    monkeypatch.setattr(os, "replace", failing)
    for step in range(40):  # noqa: B007 - `failing` reads it
        renames = itertools.count()
        try:
            lost.prepare()
            break
        except (OSError, Failure):
            assert lost.cluster == before
    assert 10 < step < 39
    assert marks(lost) == [lost.cluster.epoch] * 5


@pytest.mark.parametrize(("nodes", "ready"), [((1, 2, 3), False), ((4,), True)])
def test_a_vault_with_a_quorum_is_not_restored(lost, monkeypatch, nodes, ready):
    backup = lost.backup()
    answering(monkeypatch, *nodes, ready=ready)
    lost.refuses(8, "still has a quorum", *lost.restore, "--without", 3)
    assert backup in lost.refuses(8, "still has a quorum", *lost.restore, "--dry-run").stdout


def test_a_survivor_is_backed_up_first(lost, monkeypatch):
    lost.backup()
    answering(monkeypatch, 4, applied=11)
    lost.refuses(8, "--node 4", *lost.restore)
    lost.backup(4, 1, 11, barrier=False)
    assert lost.prepare()["running"] == [4]


@pytest.mark.parametrize("days", [-2, 3650])
def test_a_clock_outside_the_validity_of_the_operator_certificate_is_refused(
    lost, monkeypatch, days
):
    lost.backup()
    wrong = time.time() + days * DAY_S
    monkeypatch.setattr(time, "time", lambda: wrong)
    lost.refuses(2, "set the clock", *lost.restore)


@pytest.mark.slow
@pytest.mark.parametrize("ahead_s", [8 * 3600, 200 * DAY_S, 9000 * DAY_S])
@pytest.mark.parametrize("postdated", range(3))
def test_a_backup_of_a_fast_clock_does_not_change_the_choice(lost, postdated, ahead_s):
    ids = [
        lost.backup(hour + 1, hour, 10 + hour, ahead_s=ahead_s * (hour == postdated))
        for hour in range(3)
    ]
    plan = lost.prepare()
    assert ([each["id"] for each in plan["backups"]], plan["warnings"]) == ([ids[2], ids[1]], [])
    listed = lost.run("cluster", "backups", lost.storage).stdout
    assert f"backup {ids[postdated]} is from 2023-11-1" in listed
    assert "does not continue" not in listed


def test_survivors_are_combined_after_a_backup_of_a_fast_clock(lost):
    lost.backup(1, 0, 10, ahead_s=200 * DAY_S)
    survivor = lost.backup(2, 1, (10, 12), barrier=False)
    assert lost.prepare()["backups"][0]["id"] == survivor


def test_a_damaged_backup_after_that_of_a_fast_clock_is_not_passed_over(lost):
    lost.backup(1, 0, 10, ahead_s=200 * DAY_S)
    cut(lost.shard_file(lost.backup(2, 1, 11)))
    lost.refuses(4, "go on without it with --backup", *lost.restore)


def test_two_survivors_can_refuse_the_clock_and_one_only_warns(lost, monkeypatch):
    lost.backup()
    answering(monkeypatch, 4, 5)
    reports = AdminClient.statuses(None)
    for node, each in reports.items():
        reports[node] = replace(each, clock_s=time.time() - DAY_S)
    lost.refuses(2, "24 hours ahead of those of nodes 4, 5", *lost.restore)
    for option in ("--dry-run", "--trust-clock"):
        assert "nodes 4, 5" in " ".join(lost.run(*lost.restore, option).stderr.split())
    del reports[5]
    assert "that of node 4" in " ".join(lost.run(*lost.restore).stderr.split())


def test_a_clock_earlier_than_the_certificate_of_the_backup_is_refused(lost, monkeypatch):
    """The cluster directory is an old spare copy, so its own certificates show nothing."""
    newer = shutil.copytree(lost.directory, lost.root / "newer")
    with monkeypatch.context() as later:
        later.setattr(certificates, "_now", lambda: dt.datetime.now(dt.UTC) + dt.timedelta(300))
        lost.run("certs", "renew", newer, "--node", 1)
    lost.backup(writer=Writer(newer, lost.cluster, lost.writer.key))
    lost.refuses(2, "the certificate in backup", *lost.restore)
    assert lost.prepare("--trust-clock")["changed"]


def hours_known(facts):
    times = (dt.datetime.fromisoformat(facts[key]) for key in ("keys_until", "ended_until"))
    return tuple((each.timestamp() - NOON) / 3600 for each in times)


@pytest.mark.parametrize(("node_h", "command_h"), [(3, 0), (0, 3), (0.1, 0), (0, 0.1)])
def test_the_summary_has_the_earlier_of_a_backups_two_dates(lost, node_h, command_h):
    lost.backup(hour=node_h, ahead_s=3600 * (command_h - node_h))
    assert hours_known(lost.prepare()) == (0, 0)


def test_a_fast_node_does_not_extend_the_lists_for_operator_custodians_or_node(lost):
    lost.backup()
    lost.deleted(ADA, nodes=[1], hour=4, ahead_s=-3 * 3600)
    lost.deleted(ADA, nodes=[2], hour=2)
    assert hours_known(lost.prepare()) == (0, 1)
    assert lost.cluster.restore.ended_until == NOON + 2 * 3600  # Release 0.6.0 loads no other.
    assert "deletions: as of 2023-11-14 23:13:20" in lost.enrol().output
    assert hours_known(lost.json(*lost.load)) == (0, 1)


def test_deletions_are_known_only_until_a_quorum_has_confirmed_them(lost):
    for survivor in (4, 5):
        lost.backup(survivor, 9, 11, barrier=False)
    assert "as of an unknown time before" in lost.run(*lost.restore, "--dry-run").stdout
    assert not lost.prepare("--dry-run")["ended_confirmed"]
    lost.backup(1, 1, 10)
    assert hours_known(lost.prepare()) == (9, 1)


@pytest.mark.parametrize(
    ("last", "day", "epoch"),
    [
        (0, 358, 358),
        (358, 358, 359),
        (0, -9, 1),
        (0, 10**6, MAX_EPOCH_BY_CLOCK),
        (8000, 9000, 8001),
    ],
)
def test_the_epoch_rises_with_any_clock(last, day, epoch):
    assert next_epoch(last, FIRST_DAY + day * DAY_S) == epoch


def test_a_backup_of_a_later_life_does_not_displace_the_requested_backup(lost):
    wanted = lost.backup()
    lost.prepare()
    lost.backup(2, 1, index=1)  # a forged index, which makes it look like an earlier state
    assert used(lost.prepare("--backup", wanted)) == {wanted: [0, 1]}


def test_a_running_node_with_an_unusable_certificate_is_not_treated_as_lost(lost, tmp_path):
    lost.backup()
    with closing(AdminServers(tmp_path)) as servers:
        *others, last = lost.cluster.nodes
        nodes = (*others, replace(last, admin=servers.urls[5].removeprefix("https://")))
        cluster_file.save(lost.directory / "cluster.json", replace(lost.cluster, nodes=nodes))
        lost.refuses(8, "node 5 (dc5) runs", *lost.restore)
        assert lost.prepare("--without", 5)["changed"]


def test_deletion_lists_of_a_life_that_the_directory_does_not_know_stop_the_restore(lost):
    old = lost.cluster
    lost.backup()
    epoch = lost.prepare()["epoch"]
    lost.deleted(ADA, through=lost.cluster.epoch * EPOCH_SPAN + 9)
    cluster_file.save(lost.directory / "cluster.json", old)
    lost.refuses(8, f"restore-{epoch}.json", *lost.restore)


def test_a_node_and_its_replacement_are_one_data_center(lost):
    other, _ = lost.backup(), lost.backup(5, 1, 11)
    cluster = cluster_file.replaced(lost.cluster, 5, replace(lost.cluster.node(5), id=6))
    cluster_file.save(lost.directory / "cluster.json", cluster)
    issued = issue_for_node(key_pair.authority(lost.directory), cluster, cluster.node(6))
    write_pair(lost.directory / "nodes/6", issued)
    newest = lost.backup(6, 2, 12)
    assert used(lost.prepare()) == {newest: [0, 1], other: []}
    assert used(lost.prepare("--without", 6)) == {other: [0, 1]}


def test_a_shard_that_the_restore_would_make_too_large_causes_a_warning(lost, monkeypatch):
    lost.backup()
    monkeypatch.setattr(choice, "MAX_SNAPSHOT_BYTES", 1400)  # the backup's file has 1,100 bytes
    (warning,) = lost.prepare()["warnings"]
    assert warning.startswith("shard 0 may grow")
