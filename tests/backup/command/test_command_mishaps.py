"""Ordinary mishaps at the command line lose nothing, and the owner is told."""

from __future__ import annotations

import os
import shutil
import time
from datetime import datetime

import pytest

from quorumvault.backup.archiver import publish, schedule
from quorumvault.backup.errors import Cancelled
from quorumvault_cli.backup.output import Bars
from tests.support.backup.devices import make_device
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD
from tests.support.terminal import Terminal


@pytest.fixture
def phone(shell, monkeypatch):
    """Has backed up Photos and Notes; the working directory is their parent."""
    monkeypatch.chdir(shell.folder)
    shell.notes = shell.folder / "Notes"
    shell.notes.mkdir()
    (shell.notes / "a.txt").write_text("a")
    shell.with_digits()
    shell.ok("create", "Photos", "Notes", "--device-name", "old")
    return shell


def second_phone(shell, *only):
    shell.device("phone-2")
    shell.ok("restore", "home", "--digits-file", "digits", *only)
    shell.ok("create", "home/Notes", "--device-name", "new")


def test_an_old_phone_that_is_switched_on_again_replaces_no_backup_of_the_new_one(phone):
    second_phone(phone)
    phone.device("phone-1")
    phone.ok("create", "--keep", "0")
    listed = [(each["device"], each["own"]) for each in phone.ok("list")["backups"]]
    assert listed == [("old", True), ("new", False)]
    assert "old (this one)" in phone.run("list", text=True).stdout
    assert len(phone.ok("list", "--device", "new")["backups"]) == 1
    code, told = phone.fails("restore", "back")
    assert (code, told["code"]) == (2, "device-needed")
    assert "new: 1 backup" in told["message"]
    assert phone.ok("restore", "back", "--device", "new")["files"] == 1
    assert [phone.ok("status")[name] for name in ("device", "keep_days")] == ["old", 0]


@pytest.mark.slow
def test_on_a_terminal_restore_asks_for_the_device(phone):
    second_phone(phone)
    with Terminal("backup", "restore", "back") as screen:
        screen.expect("2  old: 1 backup")
        screen.expect("Which (1 or 2): ")
        screen.type("2")
        screen.expect("Backup 1 is restored: 3 files")
        assert screen.end() == 0


def test_an_empty_mount_point_is_carried_over_until_it_is_dropped(phone):
    (phone.notes / "a.txt").unlink()
    code, made = phone.fails("create")
    assert (code, made["code"], made["files"]) == (9, "partial-backup", 3)
    said = phone.run("create", text=True).stderr
    assert "1 file stays as of backup 1" in said
    assert "complete" not in said
    assert "carried over: Notes" in phone.run("list", text=True).stdout
    assert phone.ok("create", "--drop", "Notes")["files"] == 2
    assert phone.ok("status")["paths"] == [str(phone.files)]
    assert phone.fails("create", "--drop", "Photos")[0] == 2


def test_a_newly_named_folder_is_added_to_the_sources_and_exclusions_are_kept(phone):
    phone.ok("create", "--exclude", "*.tmp")
    shutil.copytree("Notes", "More")
    assert phone.ok("create", "More")["files"] == 4
    for name in ("b.txt", "c.tmp"):
        (phone.notes / name).write_text("new")
    assert [phone.ok("create")[name] for name in ("files", "kept")] == [5, []]


def test_naming_a_part_of_a_source_does_not_break_the_next_night(phone):
    phone.ok("create", "Photos/one.jpg")
    assert phone.ok("create")["files"] == 3


def test_a_source_that_replaces_one_of_the_same_name_says_so(phone):
    shutil.copytree("Notes", "moved/Notes")
    assert f"{phone.notes} is no longer" in phone.run("create", "moved/Notes").stderr
    assert phone.ok("create")["files"] == 3


def test_files_excluded_by_mistake_are_named_and_come_back(phone):
    assert "--at 1 --missing" in phone.run("create", "--exclude", "one.*", text=True).stderr
    (phone.files / "one.jpg").unlink()
    back = phone.ok("restore", ".", "--at", "1", "--missing")
    assert (back["files"], back["existing"], (phone.files / "one.jpg").exists()) == (1, 2, True)


def test_a_long_list_of_problems_is_cut(phone):
    for number in range(25):
        make_device(phone.notes / f"device-{number}")
    assert "and 5 more" in phone.run("create", text=True).stderr
    assert len(phone.fails("create")[1]["kept"]) == 25


@pytest.mark.parametrize("leaked", [(), ("--leaked",)])
def test_a_new_key_keeps_the_files_that_are_missing_from_the_sources(phone, leaked):
    (phone.notes / "a.txt").unlink()
    new_key = ("new-key", *leaked, "--yes", "--digits-file")
    assert phone.fails(*new_key, "second")[0] == 9
    for each in phone.files.iterdir():
        each.unlink()
    assert phone.fails(*new_key, "third")[1]["code"] == "source-refused"
    phone.device("phone-2")
    assert phone.ok("restore", "back", "--digits-file", "second")["files"] == 3


def test_a_backup_of_a_restored_part_replaces_nothing(phone):
    second_phone(phone, "--only", "Notes")
    phone.ok("create", "--keep", "0")
    assert phone.ok("verify", "--device", "old")["files"] == 3


def test_create_waits_for_an_interrupted_restore(phone, monkeypatch):
    def stop(bars, _count):
        if "restore" in bars.moved:
            raise Cancelled

    with monkeypatch.context() as patch:
        patch.setattr(Bars, "advance", stop)
        assert phone.fails("restore", "home")[0] == 130
    code, told = phone.fails("create", "home")
    assert (code, told["code"]) == (8, "unfinished-restore")
    phone.ok("restore", "home")
    phone.ok("create", "home")


def test_restoring_an_unfinished_backup_exits_with_9(shell, monkeypatch):
    def stop(*_):
        raise Cancelled

    monkeypatch.setattr(schedule, "BULK_BYTES", 0)
    monkeypatch.setattr(publish.Publisher, "publish", stop)
    (shell.files / "messages.db").write_text("first")
    (shell.files / "film.mp4").write_bytes(os.urandom(2 << 20))
    shell.with_digits()
    shell.fails("create", str(shell.files))
    code, told = shell.fails("restore", str(shell.folder / "back"))
    assert (code, told["code"]) == (9, "unfinished-backup")
    assert (shell.folder / "back/Photos/messages.db").read_text() == "first"


@pytest.mark.parametrize(
    "command", [("disable", "--delete-copies"), ("new-key", "--digits-file", "second")]
)
def test_an_old_device_destroys_nothing_of_the_new_one(phone, command):
    second_phone(phone)
    phone.device("phone-1")
    phone.ok(*command, "--yes")
    phone.device("phone-2")
    assert phone.ok("verify")["device"] == "new"


def test_removing_the_backups_of_another_device_names_them_and_needs_confirmation(phone):
    second_phone(phone)
    for command in (("forget", "old"), ("new-key", "--leaked", "--digits-file", "second")):
        result = phone.run(*command)
        assert (result.exit_code, "old: 1 backup" in result.stderr) == (2, True)
    assert phone.ok("forget", "old", "--yes")["backups"] == 1
    assert phone.fails("forget", "old", "--yes")[0] == 7


def test_giving_up_the_missing_backups_of_a_device_needs_confirmation(phone):
    second_phone(phone)
    for manifest in [*phone.storage.glob(f"*/*/{1:016x}-*")]:
        manifest.unlink()
    result = phone.run("forget", "old")
    assert (result.exit_code, "even if they come back" in result.stderr) == (2, True)
    assert phone.ok("forget", "old", "--yes")["backups"] == 0


def test_two_usb_sticks_can_be_used_in_turn_at_one_path(phone):
    first = phone.storage.rename("first")
    phone.storage.mkdir()
    code, told = phone.fails("create")
    assert (code, "--new-disk" in told["message"]) == (3, True)
    phone.ok("create", "--new-disk")
    phone.storage.rename("second")
    first.rename(phone.storage)
    phone.ok("create")
    assert [each["generation"] for each in phone.ok("list")["backups"]] == [3, 1]
    assert phone.ok("verify", "--storage", "second")["generation"] == 2


def test_a_date_selects_the_last_backup_up_to_the_end_of_that_day(phone, monkeypatch):
    for made in ("2090-03-01T18:30:20", "2090-03-01T23:00", "2090-03-02T00:00"):
        monkeypatch.setattr(time, "time", datetime.fromisoformat(made).timestamp)
        phone.ok("create")
    for at, number in {"2090-02-28": 1, "2090-03-01 18:30": 2, "2090-03-01": 3, "4": 4}.items():
        assert phone.ok("verify", "--at", at)["generation"] == number
    assert phone.fails("list", "--files", "--at", "2001-01-01")[1]["code"] == "no-backup"


def test_bad_values_exit_with_2_and_an_error_code(phone):
    for arguments in (
        *(("verify", "--at", at) for at in ("yesterday", "0", "2026-02-30", "9" * 5000)),
        ("verify", "--at", "1", "--backup", "1"),
        ("create", "--keep", "-1"),
        ("create", "--device-name", " "),
        ("new-key", "--leaked", "--abandon"),
        ("forget", "old", "--yes"),
    ):
        code, told = phone.fails(*arguments)
        assert (code, told["code"]) == (2, "usage"), arguments
    assert len(phone.ok("list")["backups"]) == 1


@pytest.mark.slow
def test_spare_digits_and_the_password_work_across_a_key_change(vault_shell, monkeypatch):
    monkeypatch.chdir(vault_shell.folder)
    stdin, spare = ("--password-file", "-"), ("--also-digits", "--digits-file")
    vault_shell.ok("enable", "--account", "alice", *stdin, *spare, "spare", typed=PASSWORD)
    vault_shell.ok("create", "Photos")
    calls = len(vault_shell.served.vault.calls)
    assert vault_shell.ok("check-password", *stdin, typed=PASSWORD)["correct"]
    code, told = vault_shell.fails("check-password", *stdin, typed=OTHER_PASSWORD)
    assert (code, told["code"]) == (6, "password-differs")
    vault_shell.device("phone-2")
    assert vault_shell.ok("restore", "back", "--digits-file", "spare")["files"] == 2
    assert len(vault_shell.served.vault.calls) == calls
    vault_shell.device("phone-1")
    new_key = ("new-key", "--leaked", "--yes", *stdin, *spare)
    assert vault_shell.fails(*new_key, "spare", typed=OTHER_PASSWORD)[0] == 2
    vault_shell.ok(*new_key, "renewed", typed=OTHER_PASSWORD)
    vault_shell.device("phone-2")
    code, told = vault_shell.fails("create", "Photos")
    assert (code, told["code"]) == (8, "key-replaced")
    vault_shell.ok("recover", "--account", "alice", *stdin, typed=OTHER_PASSWORD)
    assert vault_shell.ok("create", "Photos")["lock"]["code"] == "held"
    vault_shell.ok("show-digits", "--digits-file", "again")
    assert (vault_shell.folder / "again").read_text() == (
        vault_shell.folder / "renewed"
    ).read_text()
