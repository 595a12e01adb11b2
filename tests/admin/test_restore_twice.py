"""A restore that is run twice: each summary is true of what a node loads, whatever came before."""

from __future__ import annotations

import datetime as dt
import errno
import itertools
import json
import os
import re
import shutil
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from cluster.schema import slot_range
from cluster.state_machine.endings import ENTRY, MOVED, entry_of
from cluster.state_machine.record import decode_record
from cluster.storage.store import LmdbStore
from cluster.types import EPOCH_SPAN
from cluster.vault_backup.document import new_id
from cluster.vault_backup.ended_list import GROWING_ENTRIES
from hsm import HsmSettings, Pin
from hsm.probe import open_keys
from hsm.provisioning import with_token
from quorumvault_admin.seats import seat_of
from quorumvault_cli.exits import Failure
from tests.support.admin.lost_vault import flip
from tests.support.admin.vault_backup_kit import NOON
from tests.support.cluster.record_kit import h
from tests.support.node.node_toml import SOFTHSM

pytestmark = pytest.mark.slow

TOKEN = HsmSettings(Path(SOFTHSM), "seat-1", Pin("123456"))
REGISTERED = {
    "kept": 0, "moved": 0, "deleted": 0, "framed": 0, "attacked": 0, "wiped": 0, "late": 0,
    "newcomer": 2,
}  # fmt: skip
"""The hour by which each account had its key. The backups are from the hours 0 and 2."""
ENDED = {"moved": 3, "deleted": 3, "framed": 3, "attacked": 5, "wiped": 5, "late": 7}
"""The hour of the list that has each ending. Only the nodes 4 and 5 list `framed`, and `late` is
deleted in the restored vault, if that serves."""
OLDER, NEWER = new_id(NOON, 2), new_id(NOON + 2 * 3600, 1)


def at(hour):
    return dt.datetime.fromtimestamp(NOON + 3600 * hour, dt.UTC)


def until(hour):
    return ["--ended-until", at(hour).isoformat()]


OPTIONS = {
    "plain": [],
    "with-moved": ["--with-moved"],
    "ended-until": until(4),
    "with-moved-until": ["--with-moved", *until(4)],
    "again": ["--again"],
    "older": ["--backup", OLDER],
    "without-one": ["--without", 1],
    "without-two": ["--without", 4, "--without", 5],
    "host": ["--host", "2=127.0.0.2"],
}
FIRST_RUNS = ("served", "interrupted", "prepared")


@pytest.fixture
def vault(lost, monkeypatch):
    # A seat that was moved to 127.0.0.2 is not asked there, where another test may listen.
    monkeypatch.setattr("quorumvault_admin.client.AdminClient.statuses", lambda _: {})
    for node, hour, index in ((2, 0, 10), (1, 2, 15)):
        lost.backup(node, hour, index, [h(name) for name, by in REGISTERED.items() if by <= hour])
    early = [(h("moved"), 1, MOVED), (h("moved"), 2, False), (h("deleted"), 2, False)]
    attack = [(h("attacked"), 2, True), (h("wiped"), 2, False)]
    for node in range(1, 6):
        framed = [(h("framed"), 2, True)] * (node >= 4)
        lost.writer.ended(lost.repository, node, NOON + 3 * 3600, 0, 20, early + framed)
        lost.writer.ended(lost.repository, node, NOON + 5 * 3600, 20, 30, attack)
    return lost


def restore(vault, options):
    """Run `cluster restore`; returns what it printed."""
    done = vault.run(*vault.restore, *options)
    vault.hand_out()
    return done


def load(vault):
    """Provision a new token and load a new store; returns both summaries and the stored records."""
    vault.remove_token()
    shutil.rmtree(vault.root / "data", ignore_errors=True)
    shown = vault.run(*vault.provision(), "--yes", "--from", vault.storage).stderr
    said = vault.run(*vault.load).stdout
    key = with_token(TOKEN, partial(open_keys, seat=seat_of(vault.cluster, 1))).state_key
    with closing(LmdbStore.open(vault.root / "data/store", key)) as store:
        rows = [row for shard in (0, 1) for row in store.items("records", *slot_range(shard, 0))]
    return shown, said, {key[-32:]: decode_record(value) for key, value in rows}


def with_keys(records):
    return {name for name in REGISTERED if h(name) in records and records[h(name)].active}


def serve(vault, records):
    """The restored nodes list every ending that they were loaded with, and one new deletion."""
    listed = [entry_of(*each) for each in records.items()]
    entries = [ENTRY.unpack(each) for each in listed if each]
    entries.append((h("late"), records[h("late")].era + 1, False))
    through = vault.cluster.epoch * EPOCH_SPAN + 9
    for node in range(1, 6):
        vault.writer.ended(vault.repository, node, NOON + 7 * 3600, 0, through, entries)


def interrupt(vault, options, monkeypatch):
    """Fail the command's last write, so that everything but `cluster.json` is in place."""

    def failing(source, target, rename=os.replace, **folders):
        if Path(target) == vault.directory / "cluster.json":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        rename(source, target, **folders)

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", failing)
        with pytest.raises(Failure, match="Input/output error"):
            restore(vault, options)


def hour_of(label, summary):
    shown = re.search(rf"{label}: +as of (.*) UTC", summary)[1]
    return (dt.datetime.fromisoformat(f"{shown}Z").timestamp() - NOON) / 3600


def promised(summary, options):
    """The accounts that have a key according to the summary."""
    keys, endings = hour_of("Keys and passwords", summary), hour_of("Locks and deletions", summary)
    back = {"moved"} if "Moved keys:          back" in summary else set()
    back |= {"framed"} if options.count("--without") == 2 else set()
    ended = {name for name, hour in ENDED.items() if hour <= endings} - back
    return {name for name, hour in REGISTERED.items() if hour <= keys} - ended


def advice(vault, options):
    """The cutoff that the command asks for when it refuses."""
    line = str(vault.refuses(8, "leave them out with", *vault.restore, *options).exception)
    return re.search(r"(--ended-until) (\S+),", line).groups()


def is_refused(first, second):
    """Whether the lists of the first restore's vault repeat an ending that the second rejects."""
    if {first, second} & {"older", "without-one"} or second.endswith("until"):
        return False
    if second == "with-moved":
        return not first.startswith("with-moved")
    return second == "without-two" != first


@pytest.mark.sample(5)
@pytest.mark.parametrize(
    ("first", "second", "run"), list(itertools.product(OPTIONS, OPTIONS, FIRST_RUNS))
)
def test_every_summary_of_a_second_restore_is_true(vault, monkeypatch, first, second, run):
    options = OPTIONS[second]
    alone = vault.run(*vault.restore, *options, "--dry-run").stdout
    if run == "interrupted":
        interrupt(vault, OPTIONS[first], monkeypatch)
    else:
        restore(vault, OPTIONS[first])
    earlier = vault.cluster
    if run == "served":
        serve(vault, load(vault)[2])
        if is_refused(first, second):
            options = [*options, *advice(vault, options)]

    planned = vault.run(*vault.restore, *options, "--dry-run").stdout
    told = restore(vault, options).stdout
    if run == "served" and vault.cluster.life_id != earlier.life_id:
        vault.refuses(6, "not enrolled", *vault.load)
    shown, said, records = load(vault)

    keys = with_keys(records)
    for summary in (planned, told, shown, said):
        assert promised(summary, options) == keys
    assert f"Accounts: {len(keys)} active" in said
    # The first run changes nothing, except that its vault may have deleted one more key.
    same_backup = len({each in {"older", "without-one"} for each in (first, second)}) == 1
    deleted_later = run == "served" and same_backup and "--ended-until" not in options
    assert promised(alone, options) - keys == ({"late"} if deleted_later else set())
    assert keys <= promised(alone, options)
    assert all(len(records[h(name)].attempts) == 7 for name in keys)
    if first != second and {first, second} - {"plain", "again", "host"}:
        assert vault.cluster.life_id != earlier.life_id
    assert ("Revived keys" in shown) == ("--ended-until" in options)
    if second.endswith("until") and run != "served":
        assert "Revived keys:        1 locked and 1 deleted" in shown


def test_moved_keys_come_back_after_a_plain_restore_and_the_custodians_see_the_price(vault):
    restore(vault, [])
    serve(vault, load(vault)[2])
    restore(vault, ["--with-moved", *advice(vault, ["--with-moved", "--again"])])
    shown, _, records = load(vault)
    assert with_keys(records) == {"kept", "newcomer", "moved", "late"}
    assert "Revived keys:        0 locked and 2 deleted" in shown


def test_a_backup_of_a_plainly_restored_vault_is_used_for_moved_keys_only_if_it_is_named(vault):
    restore(vault, [])
    later = vault.backup(3, 8, vault.cluster.epoch * EPOCH_SPAN + 9, [h("kept")])
    vault.refuses(8, f"bring them back, use --backup {NEWER}", *vault.restore, "--with-moved")
    assert later in vault.run(*vault.restore, "--with-moved", "--backup", later, "--dry-run").stdout
    restore(vault, ["--with-moved", "--backup", NEWER])
    assert "moved" in with_keys(load(vault)[2])


def test_the_operator_is_asked_for_a_backup_from_before_that_of_the_new_vault(vault):
    (warning,) = vault.prepare("--with-moved")["warnings"]
    assert warning.startswith(f"check that backup {NEWER} finished before the new vault's backup")
    assert vault.prepare("--with-moved", "--backup", NEWER)["warnings"] == []


def test_a_deletion_in_a_restored_vault_outlasts_restores_from_other_backups(vault):
    restore(vault, [])
    serve(vault, load(vault)[2])
    restore(vault, ["--backup", OLDER])
    restore(vault, [])
    assert with_keys(load(vault)[2]) == {"kept", "newcomer"}


def lose(path, how):
    path.unlink() if how == "removed" else path.write_text("damaged")


@pytest.mark.sample(4)
@pytest.mark.parametrize("how", ["removed", "damaged"])
@pytest.mark.parametrize("lost_in", ["storage", "directory", "storage and directory"])
@pytest.mark.parametrize("between", ["again", "older", "ended-until"])
def test_a_deletion_in_an_earlier_life_is_applied_or_announced(vault, between, lost_in, how):
    first = vault.prepare()["epoch"]
    serve(vault, load(vault)[2])
    second = vault.prepare(*OPTIONS[between])["epoch"]
    if "storage" in lost_in:
        lose(vault.storage / vault.repository.restore_name(first), how)
    if "directory" in lost_in:
        lose(vault.directory / f"cluster.before-{second}.json", how)

    told = restore(vault, ["--again"])
    keys = with_keys(load(vault)[2])

    # A restore from the same backup has pinned the lists, which shows that they belong to it.
    unknown = (between, lost_in) == ("older", "storage and directory")
    assert (
        keys == promised(told.stdout, []) == {"kept", "newcomer"} | ({"late"} if unknown else set())
    )
    assert (f"deletions in the lists of restore {first} are undone" in told.stderr) == unknown
    assert (f"cluster.before-{second}.json is missing" in told.stderr) == ("directory" in lost_in)


def test_the_directory_is_believed_if_the_storage_describes_a_restore_differently(vault):
    first = vault.prepare()["epoch"]
    serve(vault, load(vault)[2])
    restore(vault, ["--backup", OLDER])
    forged = json.loads((vault.directory / "cluster.json").read_text())
    forged["restore"]["epoch"] = first
    (vault.storage / vault.repository.restore_name(first)).write_text(json.dumps(forged))
    restore(vault, [])
    assert with_keys(load(vault)[2]) == {"kept", "newcomer"}


def test_a_restore_from_another_backup_says_once_which_deletions_it_undoes(vault):
    first = vault.prepare()["epoch"]
    serve(vault, load(vault)[2])
    (warning,) = (w for w in vault.prepare("--backup", OLDER)["warnings"] if "list" in w)
    assert f"deletions in the lists of restore {first} are undone" in warning
    assert f"--backup {NEWER}" in warning


def test_a_storage_that_lacks_the_lists_of_an_earlier_restore_is_reported(vault):
    first = vault.prepare()["epoch"]
    for path in vault.storage.glob(f"*/*/{new_id(NOON + 5 * 3600, 1)[:-1]}?.json"):
        path.unlink()
    for _ in range(2):
        (warning,) = vault.prepare()["warnings"]
        assert f"this storage lacks lists that restore {first} used" in warning


@pytest.mark.parametrize("backed_up", [False, True])
def test_one_refusal_names_every_option_that_brings_moved_keys_back(vault, backed_up):
    restore(vault, [])
    if backed_up:
        vault.backup(3, 6, vault.cluster.epoch * EPOCH_SPAN + 5, [h("kept")])
    serve(vault, load(vault)[2])
    line = str(vault.refuses(8, "before the new vault's", *vault.restore, "--with-moved").exception)
    named = re.search(rf"--backup {NEWER} --ended-until \S+Z", line)[0].split()
    restore(vault, ["--with-moved", *named])
    assert "moved" in with_keys(load(vault)[2])


@pytest.mark.parametrize(("without", "warns"), [([1], True), ([4, 5], True), ([4], False)])
def test_a_backup_that_descends_from_distrusted_nodes_is_reported(vault, without, warns):
    first = vault.prepare()["epoch"]
    vault.backup(3, 8, first * EPOCH_SPAN + 9, [h("kept")])
    warnings = vault.prepare(*(f"--without={node}" for node in without))["warnings"]
    assert [f"restore {first}, which believed" in each for each in warnings] == [True] * warns


def test_locking_revived_keys_again_is_announced_by_every_later_run(vault):
    first = vault.prepare(*until(4))["epoch"]
    for options in ([], [], ["--again"]):
        assert f"that restore {first} left out" in restore(vault, options).stderr


def test_a_cutoff_names_all_the_backups_that_are_needed_before_it(vault):
    accounts = list(map(h, REGISTERED))
    survivors = [
        vault.backup(node, 2.5, index, accounts) for node, index in ((4, (16, 17)), (5, (17, 16)))
    ]
    vault.backup(3, 6, 40, accounts)
    line = str(vault.refuses(8, "is not older", *vault.restore, *until(4)).exception)
    assert re.findall(r"--backup (\S+)", line) == survivors


def test_a_backup_that_may_have_been_running_at_the_cutoff_is_reported(vault):
    (warning,) = vault.prepare(*until(2.25))["warnings"]
    assert f"backup {NEWER} may have been running" in warning
    assert f"--backup {OLDER}, which loses all later keys" in warning


@pytest.mark.parametrize(
    ("ended_h", "cutoff_h", "warns"),
    [(2.001, 2.005, False), (2.1, 2.005, True), (2.9, 2.75, True), ("no time", 2.25, True)],
)
def test_a_backup_is_doubted_only_if_it_had_not_ended_at_the_cutoff(
    vault, ended_h, cutoff_h, warns
):
    text = ended_h if isinstance(ended_h, str) else str(NOON + 3600 * ended_h)
    (vault.storage / vault.repository.end_name(NEWER)).write_text(text)
    warnings = vault.prepare(*until(cutoff_h))["warnings"]
    assert ["may have been running" in each for each in warnings] == [True] * warns


def test_a_cutoff_leaves_out_whole_lists_and_the_custodians_see_the_earlier_endings_too(vault):
    restore(vault, until(2.99))
    shown, _, records = load(vault)
    assert with_keys(records) == set(REGISTERED)
    assert "Revived keys:        2 locked and 3 deleted" in shown


def test_a_damaged_copy_of_a_long_list_is_replaced_from_its_original(vault):
    entries = [(h(str(number)), 2, False) for number in range(GROWING_ENTRIES)]
    long = vault.writer.ended(vault.repository, 1, NOON + 6 * 3600, 30, 40, entries)
    restore(vault, [])
    copy = vault.storage / vault.repository.ended_name(long.summary.id, pinned=True)
    flip(copy)
    restore(vault, [])
    assert copy.read_bytes() == long.data


def test_pinned_copies_are_applied_with_a_warning_and_a_cutoff_leaves_them_out(vault):
    restore(vault, [])
    shutil.rmtree(vault.storage / vault.repository.root / "ended")
    assert "their copies in pinned/ are applied" in restore(vault, []).stderr
    plan = vault.prepare(*until(4))
    assert (plan["lists_left_out"], plan["warnings"]) == (5, [])
    assert {"attacked", "wiped"} <= with_keys(load(vault)[2])
    assert vault.prepare(*until(4))["life_id"] == plan["life_id"]
    assert "locked or deleted again" in restore(vault, []).stderr
    assert not {"attacked", "wiped"} & with_keys(load(vault)[2])


def test_a_damaged_list_is_reported_as_unused_only_if_it_has_no_whole_copy(vault):
    restore(vault, [])
    name = new_id(NOON + 3 * 3600, 1)
    flip(vault.storage / vault.repository.ended_name(name))
    assert vault.prepare()["warnings"] == []
    flip(vault.storage / vault.repository.ended_name(name, pinned=True))
    (warning,) = vault.prepare()["warnings"]
    assert name in warning


def test_a_cutoff_that_leaves_nothing_out_writes_only_fields_that_older_releases_know(vault):
    assert "leaves nothing out" in restore(vault, until(6)).stderr
    assert "left_out" not in (vault.directory / "cluster.json").read_text()


@pytest.mark.parametrize(
    ("code", "text", "time"),
    [
        (2, "with its zone", "2023-11-15T02:00:00"),
        (2, "with its zone", "yesterday"),
        (2, "with its zone", ""),
        (8, f"use --backup {OLDER}", f"{at(1):%Y-%m-%d %H:%M:%S} UTC"),
        (8, "no earlier one", at(0).isoformat()),
    ],
)
def test_a_cutoff_that_is_unclear_or_before_the_backup_is_refused(vault, code, text, time):
    vault.refuses(code, text, *vault.restore, "--ended-until", time)


def test_no_founder_is_provisioned_without_the_number_of_revived_keys(vault):
    restore(vault, until(4))
    provision = [*vault.provision(), "--yes"]
    vault.refuses(2, "give --from URL", *provision)
    vault.refuses(3, "no such folder", *provision, "--from", vault.root / "away")
    vault.refuses(4, "cannot be counted", *provision, "--from", vault.directory)
    assert "not counted here" in vault.run(*vault.custodians(), "--check").stderr
    checked = vault.run(*vault.custodians(), "--check", "--from", vault.storage)
    assert "1 locked and 1 deleted" in checked.stderr
    flip(vault.shard_file(NEWER))
    flip(vault.shard_file(NEWER).with_name("shard-000"))
    vault.refuses(4, "cannot be counted", *provision, "--from", vault.storage)
