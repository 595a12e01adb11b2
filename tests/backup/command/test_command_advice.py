"""The advice that a command prints fits the cause, and works as it is printed."""

from __future__ import annotations

import re
import shlex
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest


@pytest.fixture
def phone(shell, monkeypatch):
    """Has backed up two sources with different parents."""
    monkeypatch.chdir(shell.folder)
    shell.notes = Path("Ada's card/Notes")
    shell.notes.mkdir(parents=True)
    for name in "ab":
        (shell.notes / name).write_text(name)
    shell.with_digits()
    shell.ok("create", "Photos", str(shell.notes))
    return shell


def notices(result):
    return {each["code"]: each["message"] for each in result["notices"]}


def commands(message):
    return [shlex.split(each) for each in re.findall("quorumvault backup ([^`]+)", message)]


def test_the_advised_command_restores_only_the_deleted_files_to_their_place(phone):
    (phone.notes / "a").unlink()
    [restore] = commands(notices(phone.ok("create"))["files-deleted"])
    assert phone.ok(*restore)["files"] == 1
    assert (phone.notes / "a").read_text() == "a"


@pytest.mark.parametrize("elsewhere", [False, True])
def test_a_restore_of_a_deleted_file_gives_the_command_that_brings_it_back(phone, elsewhere):
    (phone.notes / "a").unlink()
    phone.ok("create", "--device-name", "phone")
    arguments = ["restore", str(phone.notes.parent), "--missing", "--only", "Notes/a"]
    if elsewhere:
        phone.device("tablet")
        phone.ok("recover", "--key", "--digits-file", "digits")
        phone.ok("create", "Photos", "--device-name", "tablet")
        arguments += ["--device", "phone"]
    code, error = phone.fails(*arguments)
    [restore] = commands(error["message"])
    assert (code, "--device" in restore) == (7, elsewhere)
    assert phone.ok(*restore)["files"] == 1
    assert (phone.notes / "a").read_text() == "a"


@pytest.mark.slow
def test_a_source_that_is_excluded_as_a_whole_is_named_every_night(phone):
    phone.ok("create", "--exclude", "Photos")
    assert str(phone.files) in notices(phone.ok("create"))["source-excluded"]
    phone.ok("create", "Photos", str(phone.notes))
    assert [phone.ok("create")[name] for name in ("files", "notices")] == [4, []]
    phone.ok("create", "--exclude", "Photos")
    [drop] = commands(notices(phone.ok("create"))["source-excluded"])
    assert not notices(phone.ok(*drop))


def test_patterns_that_leave_no_file_are_named_as_a_cause(phone):
    assert "do the patterns exclude" in phone.fails("create", "--exclude", "*")[1]["message"]


def test_closing_a_database_is_no_loss_of_files(phone):
    with closing(sqlite3.connect(phone.notes / "messages.db")) as database:
        database.executescript("PRAGMA journal_mode=WAL; CREATE TABLE messages(text)")
        phone.ok("create")
    assert not notices(phone.ok("create"))


def test_an_unfinished_new_key_shows_how_to_finish_or_abandon_it(phone):
    shutil.rmtree(phone.files)
    shutil.rmtree(phone.notes)
    phone.fails("new-key", "--yes", "--digits-file", "second")
    _finish, give_up = commands(phone.ok("status")["unfinished"])
    assert phone.ok(*give_up)["unfinished"] is None


def test_disable_without_the_disk_names_the_command_that_needs_none(phone):
    phone.storage.rename("away")
    told = phone.fails("disable", "--delete-copies", "--yes")[1]
    assert phone.ok(*commands(told["message"])[-1], "--yes")["removed_objects"] == 0


def test_disable_says_that_the_other_disk_keeps_its_copies(phone):
    phone.storage.rename("first")
    assert not notices(phone.ok("create", "--new-disk"))
    assert "copies-elsewhere" in notices(phone.ok("disable", "--delete-copies", "--yes"))


def test_new_key_says_to_keep_the_old_digits(phone):
    assert "Keep the old digits" in phone.run("new-key", "--yes", "--digits-file", "second").stderr


def test_a_new_device_is_told_to_name_paths_and_which_files_a_restore_skipped(phone):
    phone.device("phone-2")
    assert "create PATHS" in phone.run("recover", "--digits-file", "digits", text=True).stderr
    said = phone.run("restore", ".", "--missing", text=True).stderr
    assert f"in {phone.folder}." in said
    assert "Already there, and not changed: 2 files." in said
