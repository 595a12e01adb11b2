"""What the user has excluded is never uploaded, and a home folder is backed up at the first try."""

from __future__ import annotations

import json
import os
import shutil
import socket
import threading
from pathlib import Path

import pytest

from quorumvault.backup import Backup, Cancelled
from quorumvault_cli.exits import Exit
from tests.support.backup.mishaps import Watch

ALL = ["Docs/a.tmp", "Docs/letter", "Docs/private/diary"]


@pytest.fixture
def user(shell, monkeypatch):
    monkeypatch.chdir(shell.folder)
    for path in map(Path, ALL):
        path.parent.mkdir(exist_ok=True)
        path.write_text(path.name)
    Path("excludes").write_text("*.tmp\n")
    shell.with_digits()
    return shell


def files(shell):
    return [each["path"] for each in shell.ok("list", "--files")["files"] if each["kind"] == "file"]


def told(made):
    return [each["message"] for each in made["notices"] if each["code"] == "left-out"]


def bind(path):
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(path)


@pytest.mark.parametrize("command", [("create",), ("new-key", "--yes", "--digits-file", "new")])
def test_an_exclude_file_is_read_at_every_backup(user, monkeypatch, command):
    user.ok("create", "Docs", "--exclude-file", "excludes")
    Path("excludes").write_text("private\n")
    monkeypatch.chdir(user.files)
    user.ok(*command)
    assert files(user) == ["Docs/a.tmp", "Docs/letter"]
    status = user.ok("status")
    assert (status["exclude"], status["exclude_files"]) == (
        ["private"],
        [f"{user.folder}/excludes"],
    )


def test_no_backup_is_made_without_the_exclude_file(user):
    user.ok("create", "Docs", "--exclude-file", "excludes")
    Path("excludes").unlink()
    code, error = user.fails("create")
    assert (code, user.ok("status")["generation"]) == (Exit.USAGE, 1)
    assert f"{user.folder}/excludes cannot be read" in error["message"]
    assert "give all PATHS" in error["message"]
    assert user.ok("create", "Docs")["files"] == 3


@pytest.mark.parametrize("kind", ["pipe", "redirection"])
def test_the_lines_of_what_can_be_read_only_once_are_remembered(user, kind):
    if kind == "pipe":
        descriptor, writer = os.pipe()
        os.write(writer, b"*.tmp\n")
        os.close(writer)
    else:
        descriptor = os.open("excludes", os.O_RDONLY)
    user.ok("create", "Docs", "--exclude-file", f"/dev/fd/{descriptor}")
    os.close(descriptor)
    assert user.ok("create")["files"] == 2


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["$PLACE/private", "${PLACE}/private"])
@pytest.mark.parametrize("under_cron", [None, "", "/elsewhere"])
def test_a_variable_keeps_its_value_under_cron(user, monkeypatch, pattern, under_cron):
    Path("Docs/$RECYCLE.BIN").touch()
    Path("excludes").write_text(f"{pattern}\n$RECYCLE.BIN\n$PLACE/*.tmp")
    monkeypatch.setenv("PLACE", str(user.folder / "Docs"))
    user.ok("create", "Docs", "--exclude-file", "excludes")
    monkeypatch.delenv("PLACE")
    if under_cron is not None:
        monkeypatch.setenv("PLACE", under_cron)
    for _ in range(2):
        user.ok("create")
        assert files(user) == ["Docs/letter"]


@pytest.mark.parametrize("option", [("--exclude", "*.tmp"), ("--exclude-file", "excludes")])
def test_a_new_exclusion_holds_although_its_backup_failed(user, option):
    user.ok("create", "Docs", "--exclude", "private")
    Path("Docs/new.tmp").touch()
    away = user.storage.rename("away")
    assert user.fails("create", *option)[0] != Exit.OK
    away.rename(user.storage)
    assert user.fails("create", "--exclude", "*")[0] == Exit.USAGE
    user.ok("create")
    assert files(user) == ["Docs/letter"]


def test_the_patterns_that_an_earlier_release_saved_go_on_applying(user):
    user.ok("create", "Docs", "--exclude-file", "excludes")
    path = Path(user.ok("status")["profile"], "app-settings.json")
    settings = json.loads(path.read_text())
    del settings["exclusions"]
    path.write_text(json.dumps(settings))
    user.ok("create", "--exclude", "private")
    assert files(user) == ["Docs/letter"]


def test_a_pattern_that_matches_nothing_is_named_once_and_before_the_upload(user):
    said = user.run("create", "Docs", "--exclude", "Private", text=True).stderr
    assert said.count("matched nothing") == 1
    assert said.index("matched nothing") < said.index("Backup 1 is complete")


def test_an_app_can_stop_a_backup_whose_pattern_matches_nothing(user):
    stop, watch = threading.Event(), Watch()
    with Backup(None, Path(user.ok("status")["profile"])) as backup, pytest.raises(Cancelled):
        backup.create(
            ["Docs"], exclude=["Private"], progress=watch, stop=stop, on_notice=lambda _: stop.set()
        )
    assert (watch.phases, user.storage.exists()) == ([("look", None)], False)


def test_a_home_folder_is_backed_up_without_sockets_keys_and_the_storage(user):
    user.ok("enable", "--key", "--digits-file", "Docs/work digits", "--profile", "work")
    shutil.rmtree(user.files)
    bind("Docs/S.agent")
    messages = told(user.ok("create", "."))
    assert files(user) == [f"{user.folder.name}/{each}" for each in (*ALL, "excludes")]
    for name in ("/digits", "/work digits", "/default", "/work", "/S.agent", "/cloud"):
        assert any(f"{name}{end}" in each for each in messages for end in ",."), name
    Path("Docs/S.agent").unlink()
    for socket_name in (None, "Docs/S.later"):
        if socket_name:
            bind(socket_name)
        made = user.ok("create")
        assert (made["notices"], made["skipped"]) == ([], [])
    Path("digits").rename("Docs/moved")
    [message] = told(user.ok("create"))
    assert message.endswith("/Docs/moved.")


def test_a_named_pipe_is_left_out_like_a_socket(user):
    os.mkfifo("Docs/queue")
    [message] = told(user.ok("create", "Docs"))
    assert message.endswith("/Docs/queue.")
    os.mkfifo("Docs/later")
    made = user.ok("create")
    assert (made["partial"], made["notices"], made["skipped"]) == (False, [], [])


def test_what_only_resembles_a_key_is_backed_up_and_so_is_a_key_that_is_named(user):
    Path("Docs/same size").write_bytes(Path("digits").read_bytes().replace(b" ", b":"))
    Path("Docs/profile.json").write_text("{}")
    Path("Docs/lock").touch()
    made = user.ok("create", "Docs", "digits")
    assert (made["files"], made["notices"]) == (7, [])


def test_a_key_that_an_earlier_backup_had_is_not_carried_over(user):
    (stick := user.folder / "stick").mkdir()
    (stick / "digits").write_text("not yet")
    user.ok("create", "Docs", "stick")
    shutil.copy("digits", stick)
    assert user.ok("create")["kept"] == []
    assert files(user) == ALL
