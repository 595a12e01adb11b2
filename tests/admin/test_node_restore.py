"""A restore in one data center, on a real token: `hsm provision`, `node restore`, rehearsals."""

from __future__ import annotations

import json
import re
import shutil
import time
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.membership.config import ClusterConfig
from cluster.raft.boot import BootRefused
from cluster.raft.hsm_stamp import encode_stamp
from cluster.state_machine.endings import ENTRY, HIDDEN, HIDDEN_KEY, MOVED
from cluster.storage.data_dir import DataDir
from hsm import HsmSettings, Pin, stamps
from hsm.provisioning import with_token
from node.startup import move
from node.startup.start import new_hsm, start_hsm
from node.startup.stores import read_stamps
from quorumvault_admin.restore import founder_store, next_life, parallel, reading, room
from quorumvault_admin.restore import node as node_restore
from quorumvault_cli import terminal
from tests.support import forked
from tests.support.admin.lost_vault import ADA, BOB, cut, flip
from tests.support.admin.vault_backup_kit import NOON
from tests.support.cluster.record_kit import Registrant, h
from tests.support.node.node_toml import SOFTHSM, node_toml

pytestmark = pytest.mark.slow

TOKEN = HsmSettings(Path(SOFTHSM), "seat-1", Pin("123456"))
ONE_DELETED = {"none": 1, "active": 1, "exhausted": 0, "locked": 0}


@pytest.fixture
def prepared(lost):
    """After `cluster restore`; one of two accounts was deleted after the newer of two backups."""
    lost.older, lost.newer = lost.backup(2, -1, 5, [ADA]), lost.backup()
    lost.deleted(ADA)
    lost.prepare()
    return lost


def test_custodians_see_the_time_of_the_backup_and_decide(prepared, monkeypatch):
    assert prepared.run(*prepared.provision()).exit_code == 2  # nobody can be asked
    monkeypatch.setattr(terminal, "can_ask", lambda: True)
    asked = prepared.refuses(130, "nothing was changed", *prepared.provision(), typed="n\n")
    assert "as of 2023-11-14 22:13:20 UTC" in asked.stderr
    assert not list((prepared.root / "tokens").iterdir())
    assert "quorumvault-local restore" in prepared.run(*prepared.provision(), typed="y\n").stderr


def test_wrong_words_and_those_of_another_seat_enrol_nothing(prepared):
    prepared.refuses(6, "do not open the package", *prepared.provision(seat=2), "--yes")
    (prepared.root / "words-1-0").write_text("academic " * 33)
    prepared.refuses(6, "mistyped", *prepared.provision(), "--yes")


def test_words_are_checked_without_a_token(lost):
    before = lost.files()
    assert "open the package of seat 1" in lost.run(*lost.custodians(), "--check").stderr
    assert "no token was touched" in lost.run(*lost.provision(), "--check").stderr
    assert lost.files() == before
    lost.refuses(6, "do not open the package", *lost.custodians(seat=2), "--check")
    lost.refuses(2, "--module", *lost.custodians())


@pytest.mark.parametrize(
    ("edit", "text"),
    [
        ({"limit": 100}, "has limit 100"),
        ({"grace_s": 9999}, "has grace_s 9999"),
        ({"shards": 1}, "has shards 1"),
        ({"name": "other"}, "another name"),
        ({"restore": {"guesses": 2}}, "leaves 2 of 10"),
        ({"restore": {"files": []}}, "other files"),
        ({"restore": {"backups": []}}, "other files"),
        ({"restore": {"backups": ["e30="]}}, "false backup"),
    ],
)
def test_an_edited_cluster_file_enrols_nothing(prepared, edit, text):
    prepared.edit(**edit)
    prepared.refuses(8, text, *prepared.provision(), "--yes")


def test_the_authority_key_is_not_enough_to_make_a_backup(lost):
    (lost.root / "backup.key").write_bytes(bytes(32))
    lost.backup()
    lost.prepare()
    lost.refuses(8, "not sealed with the keys of this vault", *lost.provision(), "--yes")


def test_no_backup_is_loaded_with_the_token_of_a_surviving_node(lost):
    lost.enrol()
    lost.backup()
    lost.refuses(2, "names no restore", *lost.load)
    lost.prepare()
    lost.refuses(6, "not enrolled for restore", *lost.load)
    lost.refuses(8, "provisioned already", *lost.provision()[:-1], "--yes")
    assert not (lost.root / "data").exists()


def test_backup_and_lists_cannot_be_swapped_after_the_custodians_agreed(prepared):
    prepared.enrol()
    agreed = json.loads((prepared.root / "cluster.json").read_text())["restore"]
    prepared.refuses(2, "needs --check", *prepared.load, "--backup", prepared.older)
    prepared.edit({"ended": [], "ended_until": None})
    prepared.refuses(6, "not enrolled", *prepared.load)
    prepared.prepare("--backup", prepared.older)
    prepared.edit({"epoch": agreed["epoch"], "nonce": agreed["nonce"]})
    prepared.refuses(6, "not enrolled", *prepared.load)


def test_custodians_cannot_be_misled_about_the_lists(prepared):
    prepared.edit({"ended": []})
    prepared.enrol()
    prepared.refuses(8, "misstates", *prepared.load)


def test_a_node_can_load_a_backup_repeatedly_until_its_first_start(prepared):
    prepared.enrol()
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED
    assert "1 active" in prepared.run(*prepared.load).stdout
    started = encode_stamp(prepared.cluster.life_id.bytes, 1, 1, ())
    with_token(TOKEN, lambda opened: stamps.write(opened, started))
    prepared.refuses(8, "second load", *prepared.load)
    shutil.rmtree(prepared.root / "data")
    prepared.refuses(8, "second load", *prepared.load)


def configure(lost, workers=1, map_bytes=1 << 30):
    tables = f"[store]\nmap_bytes = {map_bytes}"
    (lost.root / "node.toml").write_text(f"workers = {workers}\n{node_toml(tables)}")


def stores(lost):
    """The names in the data directory, and the number of workers that the token names."""
    names = sorted(each.name for each in (lost.root / "data").glob("[ms][ot]*"))
    return names, len(with_token(TOKEN, read_stamps))


def test_a_backup_is_loaded_into_the_stores_of_the_configured_workers(prepared):
    prepared.enrol()
    for workers, folder in ((2, "store-2"), (2, "store-2"), (1, "store"), (2, "store-2")):
        configure(prepared, workers)
        assert prepared.json(*prepared.load)["states"] == ONE_DELETED
        assert stores(prepared) == ([folder], workers)
    started = encode_stamp(prepared.cluster.life_id.bytes, 1, 1, ())
    with_token(TOKEN, lambda token: stamps.write(token, started, stamps.label_of(1, 2)))
    shutil.rmtree(prepared.root / "data")
    prepared.refuses(8, "second load", *prepared.load)


@pytest.mark.parametrize(
    ("workers", "memory", "at_once"), [(2, 4 << 30, 2), (2, 200 << 20, 1), (1, 4 << 30, 1)]
)
def test_the_stores_are_written_at_once_if_the_memory_allows_it(
    prepared, monkeypatch, workers, memory, at_once
):
    prepared.enrol()
    configure(prepared, workers)
    monkeypatch.setattr(reading, "Downloads", downloads := Mock(wraps=reading.Downloads))
    monkeypatch.setattr(node_restore, "usable_cores", lambda: 2)
    monkeypatch.setattr(node_restore, "available_memory", lambda: memory)
    monkeypatch.setattr(founder_store, "write_stores", write := Mock(wraps=parallel.write_stores))
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED
    assert write.call_args.args[1] == at_once
    downloads.assert_called_once_with(at_once)


@pytest.mark.gate
@pytest.mark.parametrize("step", ["begin", "stamp_workers", "clean_up"])
def test_an_interrupted_load_of_several_stores_can_be_repeated(prepared, monkeypatch, step):
    prepared.enrol()
    configure(prepared, 2)
    with monkeypatch.context() as patch:
        patch.setattr(move, step, Mock(side_effect=RuntimeError("killed")))
        with pytest.raises(RuntimeError, match="killed"):
            prepared.run(*prepared.load)
    (prepared.root / "data/store-2/1/restoring").mkdir()
    (prepared.root / "data/store-2/1/restoring/data.mdb").write_bytes(b"left by a crash")
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED
    assert stores(prepared) == (["store-2"], 2)


def refusal_of_start(lost):
    node, cluster = node_restore.read_config(lost.root / "node.toml")
    with ExitStack() as undo:
        directory = DataDir.claim(node.data_dir, cluster.cluster_id, 1)
        undo.callback(directory.release)
        hsm = new_hsm(TOKEN, cluster, cluster.node(1))
        undo.callback(hsm.close)
        start_hsm(hsm, stamps.LABEL)
        try:
            move.ShardMover(node, ClusterConfig.from_file(cluster, 1), directory, hsm, str).run()
        except BootRefused as error:
            return str(error)
    return ""


@pytest.mark.gate
def test_after_a_crash_at_any_step_of_a_load_the_node_starts_or_names_the_restore(
    prepared, monkeypatch
):
    prepared.enrol()
    configure(prepared, 2)
    refusal, step = "not tried", 0
    while refusal:
        shutil.rmtree(prepared.root / "data", ignore_errors=True)
        with monkeypatch.context() as patch:
            crash = Mock(side_effect=[*[None] * step, RuntimeError("killed")])
            patch.setattr(founder_store, "sync_directory", crash)
            patch.setattr(move, "sync_directory", crash)
            with pytest.raises(RuntimeError, match="killed"):
                prepared.run(*prepared.load)
        doctor = forked.run(["doctor", "--config", prepared.root / "node.toml"]).stdout
        refusal, step = refusal_of_start(prepared), step + 1
        assert not refusal or "'quorumvault-local restore'" in refusal
        assert ("run quorumvault-local restore" in doctor) == bool(refusal), doctor
    assert step > 6  # The folders, the marker and both stores came before.


def test_a_map_that_is_too_small_is_refused_with_a_size_that_is_enough(lost, monkeypatch):
    monkeypatch.setattr(room, "MARGIN", 400)  # so that 40 accounts exceed the smallest map
    lost.backup(accounts=[h(number) for number in range(40)])
    lost.prepare()
    lost.enrol()
    configure(lost, 1, 16 << 20)
    lost.refuses(2, "store.map_bytes of", *lost.load, "--check")
    refused = lost.refuses(2, "store.map_bytes of", *lost.load)
    configure(lost, 2, 16 << 20)
    assert "store.map_bytes of" in lost.json(*lost.load, "--check")["warnings"][0]
    assert lost.json(*lost.load)["states"]["active"] == 40
    configure(lost, 1, int(re.search(r"of (\d+)", str(refused.exception))[1]))
    assert lost.json(*lost.load)["states"]["active"] == 40


def test_a_disk_that_is_too_small_is_refused_and_a_rehearsal_counts_the_present_stores_as_free(
    prepared, monkeypatch
):
    def leave(free):
        disk = SimpleNamespace(f_frsize=1, f_bavail=free, f_blocks=1 << 40)
        monkeypatch.setattr(move.os, "statvfs", lambda _: disk)

    prepared.enrol()
    leave(0)
    prepared.refuses(2, "bytes free", *prepared.load, "--check")
    refused = prepared.refuses(2, "bytes free", *prepared.load)
    needed = int(re.search(r"needs (\d+)", str(refused.exception))[1])
    leave(needed)
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED
    leave(needed - 1)
    assert prepared.json(*prepared.load, "--check")["states"] == ONE_DELETED


def test_more_lists_than_a_cluster_file_can_name_are_refused_before_anything_is_written(
    lost, monkeypatch
):
    lost.enrol()
    lost.backup()
    lost.deleted(ADA)
    monkeypatch.setattr(next_life, "MAX_FILE_BYTES", 4096)
    lost.refuses(2, "cannot name the 2 lists", *lost.load, "--check")
    lost.refuses(2, "cannot name the 2 lists", *lost.restore)


def test_a_directory_in_use_or_with_another_store_is_not_overwritten(prepared):
    prepared.enrol()
    prepared.run(*prepared.load)
    running = DataDir.claim(prepared.root / "data", prepared.cluster.cluster_id, 1)
    prepared.refuses(8, "in use", *prepared.load)
    running.release()
    prepared.remove_token()
    prepared.enrol()
    prepared.refuses(8, "store of another token", *prepared.load)


def test_storage_that_changes_a_pinned_file_loads_nothing(prepared):
    prepared.enrol()
    shard, older = prepared.shard_file(prepared.newer), prepared.shard_file(prepared.older)
    pinned = next(prepared.storage.glob("*/pinned/*-n1.json"))
    emptied = prepared.writer.ended(prepared.repository, 1, NOON + 3600).data
    for path, other in ((shard, older.read_bytes()), (pinned, emptied)):
        whole = path.read_bytes()
        for damage in (flip, cut, Path.unlink, lambda path, data=other: path.write_bytes(data)):
            damage(path)
            prepared.refuses(4, "nothing was loaded", *prepared.load)
            path.write_bytes(whole)
    prepared.refuses(3, "no such folder", *prepared.load, "--from", prepared.root / "away")
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED


def test_a_backup_that_omits_an_account_is_refused_and_its_node_can_be_excluded(lost):
    lost.backup()
    forged = lost.backup(2, 1, 20, [BOB])
    lost.refuses(8, "node 2 or 1 is faulty", *lost.restore)
    lost.prepare("--backup", forged)
    lost.enrol()
    lost.refuses(8, "node 2 or 1 is faulty", *lost.load, "--check")
    lost.refuses(8, "--without", *lost.load)
    lost.prepare("--without", 2)
    lost.remove_token()
    lost.enrol()
    assert lost.json(*lost.load)["states"]["active"] == 2


def test_a_rehearsal_reads_everything_and_writes_nothing(lost):
    lost.enrol()
    lost.refuses(7, "no usable backup", *lost.load, "--check")
    older, newer = lost.backup(2, -1, 5, [ADA]), lost.backup()
    lost.deleted(ADA)
    before = lost.files()
    assert lost.json(*lost.load, "--check")["states"] == ONE_DELETED
    assert lost.json(*lost.load, "--check", "--backup", older)["states"]["active"] == 0
    assert lost.files() == before
    flip(lost.shard_file(newer))
    lost.refuses(4, "is damaged", *lost.load, "--check")


def test_members_must_have_the_seats_that_the_backup_names(prepared):
    nodes = json.loads((prepared.root / "cluster.json").read_text())["nodes"]
    nodes[3]["seat"], nodes[4]["seat"] = 5, 4
    prepared.edit(nodes=nodes)
    prepared.refuses(8, "other members", *prepared.provision(), "--yes")


def test_a_copy_of_the_storage_from_before_the_restore_is_sufficient(prepared):
    shutil.rmtree(prepared.storage / prepared.repository.root / "pinned")
    prepared.enrol()
    assert prepared.json(*prepared.load)["states"] == ONE_DELETED


def test_a_backup_stays_usable_after_its_authority_is_replaced_or_its_key_is_lost(lost):
    lost.backup()
    lost.deleted(ADA)
    (lost.directory / "offline/ca.key").unlink()
    for step in (["--next"], ["--switch", "--offline"], ["--finish", "--offline"]):
        assert lost.run("certs", "authority", lost.directory, *step).exit_code == 0
    lost.prepare()
    lost.enrol()
    assert lost.json(*lost.load)["states"] == ONE_DELETED


def test_a_key_that_was_hidden_after_the_backup_is_restored_hidden_with_a_new_week(lost):
    lost.backup()
    key = Registrant("phone", record_id=ADA).id
    for node in (1, 2):
        entries = [ENTRY.pack(ADA, 2, HIDDEN) + HIDDEN_KEY.pack(key, 5000)]
        lost.writer.ended(lost.repository, node, NOON + 3600, entries=entries)
    began = int(time.time())
    lost.prepare()
    assert began <= lost.cluster.restored_at <= time.time()
    lost.enrol()
    assert lost.json(*lost.load)["states"] == ONE_DELETED


def test_a_restore_by_a_clock_that_would_put_off_all_purges_is_refused(lost):
    lost.backup()
    lost.prepare()
    lost.edit({"time": int(time.time()) + 2 * 86_400})
    lost.refuses(8, "cluster restore' with --again", *lost.provision(), "--yes")
    lost.edit({"time": int(time.time()) + 3600})
    assert lost.enrol().exit_code == 0


def list_a_move(lost):
    for node in (1, 2):
        entries = [(ADA, 1, MOVED), (ADA, 2, False)]
        lost.writer.ended(lost.repository, node, NOON + 3600, entries=entries)


@pytest.mark.parametrize(("options", "active"), [((), 1), (("--with-moved",), 2)])
def test_a_key_that_moved_after_the_backup_comes_back_only_if_the_operator_asks(
    lost, options, active
):
    lost.backup()
    list_a_move(lost)
    lost.prepare(*options)
    assert ("Moved keys:" in lost.enrol().stderr) == bool(options)
    states = lost.json(*lost.load)["states"]
    assert (states["active"], states["locked"]) == (active, 0)
    rehearsal = lost.run(*lost.load, "--check").stdout
    assert "1 active" in rehearsal
    assert "Moved keys" not in rehearsal
    lost.edit({"moved_keys": not options})
    lost.refuses(6, "not enrolled", *lost.load)


def test_the_report_names_the_flag_if_the_lists_may_have_moves(lost):
    def names_flag(*options):
        done = lost.run(*lost.restore, *options)
        assert done.exit_code == 0
        return "--with-moved" in done.stdout

    lost.backup()
    lost.writer.ended(lost.repository, 3, NOON + 3600)
    assert not names_flag("--dry-run")
    list_a_move(lost)
    assert names_flag("--dry-run")
    assert names_flag()
    assert not names_flag("--with-moved")


def test_asking_for_moved_keys_later_begins_another_restore(lost):
    lost.backup()
    first = lost.prepare()["epoch"]
    assert [lost.prepare("--with-moved")["epoch"] for _ in range(2)] == [first + 1] * 2
