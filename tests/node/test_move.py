"""Stores and stamps of several workers, the move between two numbers of them, and rewrites."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from contextlib import ExitStack, closing
from functools import partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster import regroup, schema
from cluster.membership.cluster_file import load
from cluster.ports import TABLES, Batch
from cluster.storage import layout
from cluster.storage.store import LmdbStore
from hsm import provisioning, stamps
from hsm.provisioning import with_token
from hsm.token import OpenToken
from node.audit.lines import Line
from node.config import node_toml
from node.exits import (
    EXIT_CONFIGURATION,
    EXIT_CONFLICT,
    EXIT_TRY_AGAIN,
    EXIT_UNEXPECTED,
    StartRefused,
)
from node.startup import move, wait_for_space
from node.startup.conversion import needs_conversion
from quorumvault_admin.doctor import gather, judge
from quorumvault_admin.doctor.facts import Level
from quorumvault_cli.exits import Failure
from tests.support.abilities import mount, needs_root
from tests.support.node.stopped_node import StoppedNode, put
from tests.support.system.released_vault import command

pytestmark = pytest.mark.slow


def unpacked(root, monkeypatch, release="0.1.0"):
    made = StoppedNode(root, release)
    monkeypatch.setenv("SOFTHSM2_CONF", str(made.folder / "softhsm2.conf"))
    return made


@pytest.fixture(scope="module")
def _filled(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patched:
        made = unpacked(tmp_path_factory.mktemp("vault"), patched)
        made.refill(shards=8, accounts=50)
        yield made, made.save(tmp_path_factory.mktemp("filled"))


@pytest.fixture
def node(_filled):
    made, filled = _filled
    made.put_back(filled)
    made.lines.clear()
    return made


def refusal(node, workers, code=EXIT_CONFLICT, action=StoppedNode.contents):
    before = {file: file.read_bytes() for file in layout.data_files(node.data)}
    with pytest.raises(StartRefused) as raised:
        action(node, workers)
    assert raised.value.exit_code == code
    assert {file: file.read_bytes() for file in layout.data_files(node.data)} == before
    assert code != EXIT_CONFLICT or node.doctor().level is Level.FAIL
    return str(raised.value)


def assert_one_copy(node, workers):
    names = {path.name for path in node.data.iterdir() if path.name.startswith(("store", "mov"))}
    assert names == {layout.folder(node.data, workers).name}
    assert len(node.worker_stamps()) == (workers if workers > 1 else 0)
    assert json.loads((node.data / "identity.json").read_text())["format"] == min(workers, 2)


def test_every_row_is_kept_through_any_number_of_workers(node, monkeypatch):
    monkeypatch.setattr(regroup, "BATCH_BYTES", 2000)
    before = node.contents(1)
    assert {key[0] for key in before} == set(TABLES)
    assert not node.lines
    for workers in (4, 3, 8, 1):
        assert node.contents(workers) == before
        assert_one_copy(node, workers)
    assert node.lines[-1] == "moving shards: done"


def crash_images(node, workers, folder, action=StoppedNode.contents):
    """Disk and token as a kill would leave them before each write of a start, or of `action`."""
    images = {}

    def saving(function):
        def call(*args, **named):
            files = [*node.data.rglob("*"), *(node.folder / "tokens").rglob("*-*.object")]
            if node.lines[-1:] not in ([], ["moving shards: done"]):
                kept = [file for file in files if file.is_file() and file.name != "lock.mdb"]
                state = frozenset((file, file.read_bytes()) for file in kept)
                if state not in images:
                    images[state] = node.save(folder / str(len(images)))
            return function(*args, **named)

        return call

    writes = {os: ["fsync"], LmdbStore: ["commit"], OpenToken: ["create_data", "destroy"]}
    with pytest.MonkeyPatch.context() as patched:
        for owner, names in writes.items():
            for name in names:
                patched.setattr(owner, name, saving(getattr(owner, name)))
        action(node, workers)
    return list(images.values())


@pytest.mark.parametrize(("source", "target", "then"), [(1, 2, 2), (2, 1, 3)])
def test_a_crash_at_any_step_of_a_move_leaves_one_complete_active_copy(
    node, tmp_path, source, target, then
):
    before = node.contents(source)
    counting = []
    for image in crash_images(node, target, tmp_path):
        node.put_back(image)
        counting.append(len(with_token(node.token, move.read_stamps)))
        assert node.contents(then) == before
        assert_one_copy(node, then)
    switch = counting.index(target)
    assert counting == [source] * switch + [target] * (len(counting) - switch)
    assert 3 < switch < len(counting) - 3


def test_a_move_is_not_cleaned_up_while_the_active_copy_is_damaged(node, tmp_path):
    node.save(tmp_path)
    node.contents(2)
    node.put_back(tmp_path, "data/store")
    layout.marker(node.data, 1, 2).touch()
    assert layout.leftover_bytes(node.data) > 0
    (node.data / "store-2/1/data.mdb").write_bytes(bytes(16384))
    assert "store-2/1" in refusal(node, 2, EXIT_UNEXPECTED)


@pytest.mark.parametrize("table", TABLES)
def test_a_copy_that_lacks_a_row_never_becomes_active(node, monkeypatch, table):
    def lossy(*args):
        for index, batch in regroup.regroup(*args):
            batch.ops.remove(next(op for op in batch.ops if op[1] == table))
            yield index, batch

    monkeypatch.setattr(move, "regroup", lossy)
    line = refusal(node, 2, EXIT_UNEXPECTED)
    assert line.endswith("or set workers = 1")
    assert "member replace" not in line
    assert_one_copy(node, 1)


def test_an_unknown_row_is_not_dropped(node):
    with node.opened(1) as (only,):
        put(only, "meta", b"later", b"")
    assert "cannot move" in refusal(node, 2, EXIT_UNEXPECTED)


def give_disk(monkeypatch, folder, free):
    """`folder` is on a disk of 1 TiB with `free` bytes; what is in it stays on the real disk."""
    real = os.statvfs
    disk = SimpleNamespace(f_frsize=1, f_bavail=free, f_blocks=1 << 40, f_flag=0)
    monkeypatch.setattr(os, "statvfs", lambda path: disk if path == folder else real(path))


def give_data(monkeypatch, used):
    real = LmdbStore.space
    monkeypatch.setattr(LmdbStore, "space", lambda self: replace(real(self), map_used=used))


@pytest.mark.parametrize(("free", "step"), [(1 << 30, "free space"), (1 << 40, "raise it")])
def test_a_move_without_room_does_not_begin(node, monkeypatch, free, step):
    give_data(monkeypatch, 1 << 37)
    give_disk(monkeypatch, node.data, free)
    assert refusal(node, 2, EXIT_CONFIGURATION).endswith(f"{step}, or set workers = 1")
    monkeypatch.setenv("NOTIFY_SOCKET", str(node.data / "notify"))
    refusal(node, 2, EXIT_TRY_AGAIN if step == "free space" else EXIT_CONFIGURATION)
    assert_one_copy(node, 1)


@pytest.mark.parametrize(
    ("source", "target", "folder"), [(1, 2, "."), (2, 1, "store"), (1, 2, "store-2/1")]
)
def test_a_move_measures_the_disk_that_gets_the_copies(node, monkeypatch, source, target, folder):
    node.start(source)
    place = node.data / folder
    place.mkdir(parents=True, exist_ok=True)
    give_disk(monkeypatch, place, 1 << 30)
    give_data(monkeypatch, 1 << 30)
    assert f"free in {place}, which has {1 << 30}:" in refusal(node, target, EXIT_CONFIGURATION)


@pytest.fixture
def old_node(tmp_path, monkeypatch):
    """A node of 0.2.0, with two stores of level 4."""
    return unpacked(tmp_path / "vault", monkeypatch, "0.2.0")


def unconverted(node):
    return sum(needs_conversion(file.parent) for file in layout.data_files(node.data))


def accounts_in(data, state_key):
    """The records and ledger rows by record id, read without the code of the conversion."""
    found = {}
    for file in layout.data_files(data):
        with closing(LmdbStore.open(file.parent, state_key)) as opened:
            for table in ("records", "ledger"):
                rows = opened.items(table, *schema.WHOLE_TABLE)
                found |= {(table, key[-32:]): value for key, value in rows}
    return found


@pytest.mark.parametrize("action", [StoppedNode.contents, StoppedNode.compact])
@pytest.mark.parametrize(("release", "workers"), [("0.1.0", 1), ("0.2.0", 2)])
def test_every_store_is_converted_once_without_finalizing(
    tmp_path, monkeypatch, release, workers, action
):
    node = unpacked(tmp_path / "vault", monkeypatch, release)
    released, file = node.save(tmp_path / "released"), (node.folder / "cluster.json").read_bytes()
    assert unconverted(node) == workers
    action(node, workers)
    node.lines.clear()
    with node.opened(workers) as opened:
        state_key = opened[0].hsm.state_key
        # Before the node's first batch, so that a release without level 5 refuses the store.
        assert {each.store.level for each in opened} == {5}
    assert (unconverted(node), node.lines) == (0, [])
    before = accounts_in(released / "data", state_key)
    assert {table for table, _ in before} == {"records", "ledger"}
    assert accounts_in(node.data, state_key) == before
    assert sorted(node.data.rglob("data.mdb")) == layout.data_files(node.data)
    assert (node.folder / "cluster.json").read_bytes() == file


def test_a_move_converts_the_stores_too(old_node, tmp_path):
    released, converted = old_node.save(tmp_path / "released"), old_node.contents(2)
    old_node.put_back(released)
    assert old_node.contents(1) == converted
    assert_one_copy(old_node, 1)


def test_a_worker_never_runs_on_a_store_that_is_not_converted(old_node, monkeypatch):
    monkeypatch.setattr(move, "needs_conversion", lambda _: False)
    with pytest.raises(StartRefused, match="is not converted"):
        old_node.contents(2)


def test_a_crash_at_any_step_of_a_conversion_leaves_one_complete_copy(old_node, tmp_path):
    node, seen = old_node, set()
    images = crash_images(node, 2, tmp_path)
    converted = node.contents(2)
    for image in images:
        node.put_back(image)
        seen.add((unconverted(node), layout.leftover_bytes(node.data) > 0))
        assert node.contents(2) == converted
        assert not list(node.data.rglob(layout.CONVERTING))
    assert seen == {(2, True), (1, False), (1, True), (0, False)}


@pytest.mark.parametrize(
    ("free", "words"),
    [(1 << 30, "needs 172134236161 bytes free in"), (1 << 40, "a store of 171798691840 bytes")],
)
def test_a_conversion_without_room_changes_no_store(old_node, monkeypatch, free, words):
    """Only the second store lacks the room."""
    real = LmdbStore.space

    def space(self):
        return replace(real(self), map_used=1 << 37) if self._path.name == "1" else real(self)

    monkeypatch.setattr(LmdbStore, "space", space)
    for path in layout.store_paths(old_node.data, 2):
        give_disk(monkeypatch, path, free)
    assert words in refusal(old_node, 2, EXIT_CONFIGURATION)


def test_validate_finds_a_list_of_withdrawals_that_would_stop_the_next_start(old_node, monkeypatch):
    old_node.configure(2)
    monkeypatch.setattr("node.config.preflight.mismatches", lambda *_: ())  # The ports are others.
    (path := old_node.folder / "withdrawn.json").write_text('{"ada": ')
    try:
        with pytest.raises(Failure, match=r"withdrawn\.json is unreadable"):
            command("config", "validate", "--config", old_node.config, "--strict", "--offline")
    finally:
        path.unlink()


def test_doctor_and_validate_check_the_room_for_a_conversion(old_node, monkeypatch):
    """`site apply` and `make roll` run this validation before they stop the node."""
    old_node.configure(2)
    config, shards = node_toml.load(old_node.config), load(old_node.folder / "cluster.json").shards
    validate = "config", "validate", "--config", old_node.config, "--strict", "--offline"
    monkeypatch.setattr("node.config.preflight.mismatches", lambda *_: ())  # The ports are others.
    assert judge.move(gather.move(config, shards)).level is Level.OK
    command(*validate)
    with monkeypatch.context() as patched:
        give_disk(patched, old_node.data / "store-2/1", 1000)
        assert judge.move(gather.move(config, shards)).level is Level.FAIL
        with pytest.raises(Failure, match=r"the conversion needs \d+ bytes free in"):
            command(*validate)
    old_node.start(2)
    assert gather.move(config, shards) is None


def test_the_copy_of_a_killed_conversion_counts_as_free_space(old_node, monkeypatch):
    """The next start deletes it, so it must not keep `site apply` from starting the node."""
    old_node.configure(2)
    config, shards = node_toml.load(old_node.config), load(old_node.folder / "cluster.json").shards
    store = old_node.data / "store-2/1"
    give_disk(monkeypatch, store, 1000)
    needed = int(re.search(r"needs (\d+) bytes", gather.move(config, shards).refusal)[1])
    give_disk(monkeypatch, store, needed - 1)
    assert gather.move(config, shards).refusal
    (store / layout.CONVERTING).mkdir()
    shutil.copy(store / "data.mdb", store / layout.CONVERTING)
    assert not gather.move(config, shards).refusal


def test_a_converted_copy_that_lacks_rows_never_becomes_active(old_node, monkeypatch):
    def lossy(*args):
        for index, batch in regroup.regroup(*args):
            batch.ops[:] = [op for op in batch.ops if op[1] != "ledger"]
            yield index, batch

    monkeypatch.setattr(move, "regroup", lossy)
    line = refusal(old_node, 2, EXIT_UNEXPECTED)
    assert "rows do not match" in line
    assert "member replace" not in line
    assert not list(old_node.data.rglob(layout.CONVERTING))


DELETED = b"a deleted registration"


def leave_deleted_rows(node, workers):
    with node.opened(workers) as opened:
        for each in opened:
            added, removed = Batch(), Batch()
            for number in range(500):
                added.put("meta", b"gone%d" % number, DELETED * 20)
            removed.delete_range("meta", b"gone", b"gonf")
            each.store.commit(added)
            each.store.commit(removed)
    assert len(files_with(node, DELETED)) == workers


def files_with(node, data):
    return [file for file in node.data.rglob("*") if file.is_file() and data in file.read_bytes()]


@pytest.mark.parametrize("workers", [1, 3])
def test_a_compaction_removes_deleted_bytes_and_keeps_all_rows_and_stamps(node, workers):
    node.start(workers)
    leave_deleted_rows(node, workers)
    before = node.contents(workers), with_token(node.token, move.read_stamps)
    done = node.compact(workers)
    assert files_with(node, DELETED) == []
    assert done.bytes_after < done.bytes_before / 2
    assert (node.contents(workers), with_token(node.token, move.read_stamps)) == before


def test_a_compaction_cuts_only_the_applied_entries_from_the_log(tmp_path, monkeypatch):
    node = unpacked(tmp_path, monkeypatch)
    with node.opened(1) as (only,):
        group = max(only.state.groups, key=lambda each: len(each.entries))
        last, term = group.last
        put(only, "log", schema.log_key(group.shard, last + 1), schema.log_value(term, 0, b""))
    assert group.row.truncated_index < group.row.applied == last
    before = node.contents(1)
    node.compact(1)
    with node.opened(1) as (only,):
        after = only.state.groups[group.shard]
    assert after.row == replace(group.row, truncated_index=last, truncated_term=term)
    assert after.entries == ((last + 1, term, 0, b""),)
    changed = {key[0] for key, value in before.items() - node.contents(1).items()}
    assert changed == {"group", "log"}


def test_a_crash_at_any_step_of_a_compaction_leaves_one_complete_copy(node, tmp_path):
    leave_deleted_rows(node, 2)
    before, seen = node.contents(2), set()
    node.lines.clear()
    for number, image in enumerate(crash_images(node, 2, tmp_path, StoppedNode.compact)):
        node.put_back(image)
        seen.add((len(files_with(node, DELETED)), layout.leftover_bytes(node.data) > 0))
        if number % 2:
            node.compact(2)
            assert files_with(node, DELETED) == []
        assert node.contents(2) == before
        assert not list(node.data.rglob(layout.CONVERTING))
    assert seen == {(2, True), (1, False), (1, True), (0, False)}


def test_a_compaction_without_room_for_one_store_changes_no_store(node, monkeypatch):
    node.start(2)
    place = node.data / "store-2/1"
    give_disk(monkeypatch, place, 1000)
    line = refusal(node, 2, EXIT_CONFIGURATION, StoppedNode.compact)
    assert f"bytes free in {place}, which has 1000: free space" in line


def test_a_compaction_without_room_for_the_trail_changes_no_store(node, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1000))
    line = refusal(node, 1, EXIT_CONFIGURATION, StoppedNode.compact)
    assert f"bytes free in {node.data / 'audit'}, which has 1000: free space" in line


@pytest.mark.parametrize("table", TABLES)
def test_a_compacted_copy_that_lacks_a_row_never_becomes_active(node, monkeypatch, table):
    def lossy(*args):
        for index, batch in regroup.regroup(*args):
            batch.ops.remove(next(op for op in batch.ops if op[1] == table))
            yield index, batch

    monkeypatch.setattr(move, "regroup", lossy)
    assert "has lost nothing" in refusal(node, 1, EXIT_UNEXPECTED, StoppedNode.compact)
    assert not list(node.data.rglob(layout.CONVERTING))


def test_a_disk_that_fills_at_any_step_of_a_compaction_loses_nothing(node, tmp_path, monkeypatch):
    """Another program takes the space after the check. Each round leaves 16 KiB more."""
    with node.opened(1) as (only,):
        only.trail.append([Line(kind="request", actor="x" * 1000)] * 150)
    before, saved, filler = node.contents(1), node.save(tmp_path), node.data / "filler"
    rewrite, outcomes = move.ShardMover._rewrite, set()

    def crowded(*args):
        filler.write_bytes(bytes(shutil.disk_usage(node.data).free - (room << 10)))
        rewrite(*args)

    monkeypatch.setattr(move.ShardMover, "_rewrite", crowded)
    monkeypatch.setattr(move, "RESERVE_BYTES", 0)  # Its room would be enough for the trail.
    mount("-t", "tmpfs", "-o", "size=4m", "tmpfs", node.data)
    try:
        shutil.copytree(saved / "data", node.data, dirs_exist_ok=True)
        for room in range(16, 1024, 16):  # noqa: B007 - `crowded` reads it
            try:
                node.compact(1)
                break
            except StartRefused as refused:
                outcomes.add("trail" if "audit trail" in str(refused) else "store")
            finally:
                filler.unlink()
            assert node.contents(1) == before
        else:
            pytest.fail("no compaction succeeded")
        with node.opened(1) as (only,):
            assert not only.trail.loss
            assert len(only.trail.read(0, 1000)) == only.trail.state.seq > 150
    finally:
        subprocess.run(["/bin/umount", node.data], check=True)
    assert outcomes == {"store", "trail"}


@pytest.mark.parametrize(
    ("workers", "action"), [(2, StoppedNode.contents), (1, StoppedNode.compact)]
)
def test_a_node_starts_after_a_killed_copy_has_filled_the_disk_of_its_token(
    node, tmp_path, monkeypatch, workers, action
):
    before, copy, images = node.contents(1), move.ShardMover._copy, []

    def copy_and_crash(*args):
        copy(*args)
        images.append(node.save(tmp_path / "crashed"))

    with monkeypatch.context() as patched:
        patched.setattr(move.ShardMover, "_copy", copy_and_crash)
        action(node, workers)
    disk = tmp_path / "disk"
    disk.mkdir()
    mount("-t", "tmpfs", "-o", "size=4m", "tmpfs", disk)
    with ExitStack() as undo:
        undo.callback(subprocess.run, ["/bin/umount", "--lazy", disk], check=True)
        for name in ("data", "tokens"):
            mount("--bind", shutil.copytree(images[0] / name, disk / name), node.folder / name)
            undo.callback(subprocess.run, ["/bin/umount", "--lazy", node.folder / name], check=True)
        (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free))
        monkeypatch.setattr(wait_for_space, "_shortage", lambda _: None)  # as for a large copy
        assert node.contents(1) == before


def test_a_compaction_refuses_a_running_node_a_pending_move_and_an_empty_directory(node):
    with node.opened(1), pytest.raises(StartRefused, match="stop that node first"):
        node.compact(1)
    assert "start the node first" in refusal(node, 2, EXIT_CONFIGURATION, StoppedNode.compact)
    shutil.rmtree(node.data / "store")
    assert "has no store" in refusal(node, 1, EXIT_CONFIGURATION, StoppedNode.compact)


@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_a_compaction_refuses_a_store_that_would_stay_under_another_name(node, tmp_path, link):
    file, other = node.data / "store/data.mdb", tmp_path / "other.mdb"
    link(file.rename(other), file)
    assert "deleted data would stay" in refusal(node, 1, EXIT_CONFIGURATION, StoppedNode.compact)
    file.unlink()
    other.rename(file)
    node.compact(1)


def test_a_compaction_reaches_linked_folders(node, tmp_path):
    leave_deleted_rows(node, 1)
    (node.data / "snapshots/out-1").write_bytes(DELETED)
    (disk := tmp_path / "disk").mkdir()
    for folder in (node.data / name for name in ("store", "snapshots", "audit")):
        folder.symlink_to(folder.rename(disk / folder.name))
    node.compact(1)
    assert {DELETED in file.read_bytes() for file in disk.glob("*/*")} == {False}


def test_a_compaction_refuses_a_snapshot_that_it_cannot_remove(node):
    snapshot = node.data / "snapshots/out-1"
    snapshot.write_bytes(DELETED)
    mount("--bind", snapshot, snapshot)
    try:
        assert "cannot be removed" in refusal(node, 1, EXIT_CONFIGURATION, StoppedNode.compact)
    finally:
        subprocess.run(["/bin/umount", snapshot], check=True)


def test_a_compaction_refuses_an_old_copy_of_the_store(node, tmp_path):
    node.save(tmp_path)
    node.start(1)
    node.put_back(tmp_path, "data")
    assert "it is an old copy" in refusal(node, 1, action=StoppedNode.compact)


@needs_root
def test_root_does_not_compact_the_store_of_another_user(node):
    os.chown(node.data / "store/data.mdb", 1234, 1234)
    assert "as the node's user" in refusal(node, 1, EXIT_CONFIGURATION, StoppedNode.compact)


def test_a_compaction_removes_the_bytes_of_pruned_audit_lines(node):
    with node.opened(1) as (only,):
        only.trail._db.execute("PRAGMA secure_delete = OFF")  # as in release 0.5.0
        last = only.trail.append([Line(kind="request", actor=DELETED.decode() * 10)] * 300)
        while only.trail.read(0, 1)[0][0] <= last:
            only.trail.prune()
        kept = only.trail.read(0, 1000)
    assert files_with(node, DELETED)
    node.compact(1)
    assert files_with(node, DELETED) == []
    with node.opened(1) as (only,):
        assert only.trail.read(0, len(kept)) == kept


def test_systemd_waits_longer_for_a_larger_store(node, monkeypatch):
    told, size = [], (node.data / "store/data.mdb").stat().st_size
    monkeypatch.setattr(move.systemd, "notify", told.append)
    monkeypatch.setattr(move, "SLOW_BYTES_PER_S", 1)
    node.start(1)
    assert told == [f"EXTEND_TIMEOUT_USEC={(1800 + size) * 10**6}"]


def test_a_move_keeps_the_latest_audit_head_and_peer_incarnation_of_all_workers(node):
    with node.opened(3) as workers:
        for worker, number in zip(workers, (90, 100, 80), strict=True):
            put(worker, "meta", schema.META_AUDIT_HEAD, b'{"seq":%d}' % number)
            row = schema.MarkRow(number, bytes([number]), ())
            put(worker, "marks", schema.marks_key(2), schema.encode_row(row))
    with node.opened(3) as workers:
        assert "to 100" in workers[0].trail.loss
    joined = node.contents(1)
    assert joined["meta", schema.META_AUDIT_HEAD] == b'{"seq":100}'
    assert joined["marks", schema.marks_key(2)] == (100, bytes([100]))


def test_an_incarnation_is_not_reused_once_any_worker_has_stamped_it(node):
    first = node.start(3)
    taken = [node.start(3, stamped=stamped) - first for stamped in (0, 1, 1, 2, 0)]
    assert taken == [1, 1, 2, 3, 4]
    assert node.doctor().level is Level.OK
    assert node.start(1) - first == 4


def test_a_new_node_can_start_with_several_workers_but_not_again_from_an_empty_disk(node):
    node.enrol_again()
    assert node.start(4) == 1
    shutil.rmtree(node.data)
    for workers in (4, 1):
        assert "is missing: mount its disk" in refusal(node, workers)


@pytest.mark.parametrize("workers", [2, 1])
def test_a_missing_swapped_or_old_store_is_refused(node, tmp_path, workers):
    node.start(2)
    old = node.save(tmp_path / "old")
    node.start(2)
    first, second = layout.store_paths(node.data, 2)
    second.rename(tmp_path / "second")
    assert "store-2/1, the store of worker 1, is missing" in refusal(node, workers)
    node.put_back(old, "data/store-2/1")
    assert "store-2/1: the data directory is older" in refusal(node, workers)
    shutil.rmtree(second)
    first.rename(second)
    (tmp_path / "second").rename(first)
    assert "put each store back in its own folder" in refusal(node, workers)


def test_an_old_layout_is_refused(node, tmp_path):
    old = node.save(tmp_path / "old")
    node.start(2)
    right = node.save(tmp_path / "right")
    node.put_back(old, "data/store")
    assert "store is an old copy beside store-2" in refusal(node, 2)
    node.put_back(old, "data")
    for workers in (1, 2):
        assert "it is an old copy" in refusal(node, workers)
    node.put_back(right)
    node.contents(1)
    for copy in (old, right):
        node.put_back(copy, "data")
        assert "it is an old copy" in refusal(node, 1)


def test_a_lost_stamp_of_one_worker_is_refused(node):
    node.start(2)
    with_token(node.token, partial(stamps.destroy, label=stamps.label_of(1, 2)))
    assert "member replace 1" in refusal(node, 2)


@pytest.mark.parametrize("storage", ["data-object", "key-ids"])
def test_destroying_the_keys_destroys_the_stamps_of_all_workers(node, monkeypatch, storage):
    monkeypatch.setenv("QUORUMVAULT_HSM_STAMP_STORAGE", storage)
    node.start(3)
    node.start(2)
    assert_one_copy(node, 2)
    provisioning.destroy(node.token)
    assert not with_token(node.token, lambda token: token.calls.find({}))
