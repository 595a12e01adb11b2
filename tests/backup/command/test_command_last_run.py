"""`status` knows all that the last run knew, and a token command keeps the vault in reach."""

from __future__ import annotations

import json
import os
import shlex
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorumvault import Vault, connection
from quorumvault.backup import Backup
from quorumvault.backup.errors import StorageDenied
from quorumvault.errors import Denied
from quorumvault.storage.client import Storage
from quorumvault_cli import record, token_command
from quorumvault_cli.backup import last_run
from quorumvault_cli.exits import Exit
from quorumvault_cli.token_command import CommandTokens, TokenCommand
from tests.support.abilities import needs_root

JWT = "secret.secret.secret"


@pytest.fixture
def user(shell, monkeypatch):
    monkeypatch.chdir(shell.folder)
    Path("Docs").mkdir()
    overwrite()
    shell.with_digits()
    shell.ok("create", "Docs", "Photos")
    return shell


def overwrite():
    for number in range(12):
        Path(f"Docs/{number}").write_bytes(os.urandom(50))


def status(shell):
    return shell.run("status", text=True).stdout


def test_status_repeats_what_a_partial_backup_said_until_one_is_complete(user):
    away = user.files.rename("away")
    code, made = user.fails("create")
    assert code == Exit.PARTIAL
    assert made["kept"][0]["message"] in status(user)
    assert user.ok("status")["last_run"]["outcome"] == "partial"
    away.rename(user.files)
    user.ok("create")
    assert "not read" not in status(user)
    assert "14 files" in status(user)


def test_overwritten_files_are_reported_as_long_as_a_backup_has_them(user):
    overwrite()
    [notice] = user.ok("create")["notices"]
    for _ in range(2):
        assert status(user).count(notice["message"]) == 1
        [row] = [each for each in user.run("list", text=True).stdout.split("\n") if "overw" in each]
        assert row.split()[0] == "2"
        user.ok("create")
    user.ok("create", "--keep", "0")
    assert notice["message"] not in status(user)


@pytest.mark.slow
@pytest.mark.parametrize("later", [0, 1])
def test_status_says_when_the_backup_with_the_overwritten_files_was_removed(user, later):
    user.ok("create")
    overwrite()
    for _ in range(1 + later):
        user.ok("create")
    assert "removed since" not in status(user)
    user.ok("forget", "--backup", "2", "--yes")
    assert "Backup 2 has been removed since." in status(user)
    user.ok("forget", "--backup", "1", "--yes")
    assert ("Backup 2 has" in status(user)) == (not later)


def test_status_does_not_count_a_run_whose_backup_was_removed(user):
    user.ok("create")
    user.ok("forget", "--backup", "2", "--yes")
    assert user.ok("status")["last_run"]["outcome"] == "removed"
    assert "its backup has been removed" in status(user)
    user.ok("create")
    user.ok("forget", "--backup", "1", "--yes")
    assert user.ok("status")["last_run"]["outcome"] == "complete"


@pytest.mark.parametrize("mishap", ["storage", "exclude file"])
def test_status_shows_why_the_last_run_failed(user, mishap):
    Path("excludes").touch()
    user.ok("create", "--exclude-file", "excludes")
    (user.storage if mishap == "storage" else Path("excludes")).rename("away")
    _, error = user.fails("create")
    assert f"failed: {error['message']}" in status(user)
    assert user.ok("status")["last_run"]["backup"]["generation"] == 2


def test_status_shows_a_run_that_has_not_ended(user, monkeypatch):
    def die(*_, **__):
        raise SystemExit(137)

    monkeypatch.setattr(Backup, "create", die)
    user.run("create")
    assert "still running, or it was killed" in status(user)


def test_a_backup_counts_although_the_storage_refuses_deletions(user, monkeypatch):
    def refuse(*_):
        raise StorageDenied("append only")

    monkeypatch.setattr(Storage, "delete", refuse)
    overwrite()
    result = user.run("create", "--keep", "0", "--exclude", "*.tmp", text=True)
    assert result.exception.exit_code == Exit.DENIED
    for text in (result.stderr, status(user)):
        assert "12 of the 12 files" in text
    found = user.ok("status")
    assert (found["generation"], found["exclude"]) == (2, ["*.tmp"])
    assert "append only" in found["last_run"]["error"]


@pytest.mark.slow
@pytest.mark.parametrize("text", [None, "", "[]", '{"outcome": 1}'])
def test_a_profile_without_a_usable_record_goes_on(user, text):
    path = Path(user.ok("status")["profile"], last_run.FILE)
    path.unlink()
    if text is not None:
        path.write_text(text)
    assert user.ok("status")["last_run"] is None
    user.ok("create")
    assert user.ok("status")["last_run"]["outcome"] == "complete"


def test_a_backup_by_another_program_outdates_the_record(user):
    with Backup(None, Path(user.ok("status")["profile"])) as backup:
        backup.create(["Docs", "Photos"])
    assert user.ok("status")["last_run"]["backup"] is None


# ---------------------------------------------------------------- the token command


def tokens(text, timeout_s=20):
    return CommandTokens(TokenCommand.here(text), timeout_s)


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (f"echo {JWT}; echo {JWT} >&2; exit 3", "exit code 3"),
        ("no-such-secret-program", "not found"),
        ("kill -9 $$", "signal 9"),
        ("true", "printed nothing"),
        ("cat", "printed nothing"),
        (f"yes {JWT}", "over 64 KiB"),
        (f"echo Welcome back; echo {JWT}", "other than one JWT"),
        (r"printf 'secret\377'", "other than one JWT"),
    ],
)
def test_a_failing_token_command_is_reported_without_its_text_or_output(capfd, text, says):
    with pytest.raises(Denied, match=says) as caught:
        tokens(text)()
    assert "secret" not in str(caught.value) + "".join(capfd.readouterr())


@pytest.mark.parametrize("start", ["", "exec >&-;"])
def test_a_token_command_that_hangs_is_killed_with_its_children(tmp_path, start):
    os.mkfifo(pipe := tmp_path / "pipe")
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:  # noqa: PTH123
        with pytest.raises(Denied, match="did not end within"):
            tokens(f"{start} sleep 600 3>{pipe} & wait", 0.2)()
        os.set_blocking(reader.fileno(), True)
        assert reader.read() == b""  # it ends when the last writer is gone


def test_an_agent_that_keeps_the_output_open_is_not_waited_for(tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    assert tokens(f"cat {pipe} & echo Bearer {JWT}")() == JWT
    pipe.write_text("")


def test_an_old_token_is_fetched_again(monkeypatch):
    source = tokens("echo a.b.$$")
    first = source()
    assert source() == first
    monkeypatch.setattr(time, "time", lambda now=time.time: now() + token_command.REUSE_S)
    assert source() != first


@pytest.fixture
def signed_in(vault_shell, monkeypatch):
    """A profile with a token file, and a program `get-token` that only this shell finds."""
    monkeypatch.chdir(vault_shell.folder)
    Path("token").write_text(connection.load(vault_shell.served.connection_file()).token("alice"))
    Path("get-token").write_text("#!/bin/sh\necho run >>runs; cat token\n")
    Path("get-token").chmod(0o700)
    monkeypatch.setenv("PATH", f"{vault_shell.folder}:{os.environ['PATH']}")
    return vault_shell


def enable(shell, *options):
    shell.ok("enable", *options, "--password-file", "-", typed="cobalt ferry underneath nine\n")


def test_a_nightly_backup_asks_the_vault_with_the_saved_command(signed_in, monkeypatch):
    enable(signed_in, "--token-command", "get-token")
    assert Path("runs").read_text() == "run\n"
    monkeypatch.chdir("/")
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    assert signed_in.ok("create", str(signed_in.files))["lock"]["code"] == "held"
    away = (signed_in.folder / "token").rename(signed_in.folder / "away")
    assert "exit code 1" in signed_in.ok("create")["lock"]["no_answer"]
    token = away.rename(signed_in.folder / "token").read_text()
    said = status(signed_in)
    assert "exit code 1" in said
    assert "has not said whether it still has the key since 20" in said
    profile = Path(signed_in.ok("status")["profile"])
    assert all(token not in each.read_text() for each in profile.glob("*.json"))


def test_the_short_wait_for_the_vault_begins_after_the_command_has_run(signed_in, monkeypatch):
    enable(signed_in, "--token-command", "get-token")
    ask, runs = Vault.status, []

    def count_runs(vault, **options):
        runs.append(Path("runs").read_text().count("run"))
        return ask(vault, **options)

    monkeypatch.setattr(Vault, "status", count_runs)
    assert signed_in.ok("create", "Photos")["lock"]["code"] == "held"
    assert (runs, Path("runs").read_text().count("run")) == ([2], 2)


def test_create_replaces_a_token_file_by_a_command(signed_in):
    Path("old").write_text(Path("token").read_text())
    enable(signed_in, "--token-file", "old")
    Path("old").unlink()
    assert "--token-file" in signed_in.ok("create", "Photos")["lock"]["no_answer"]
    assert "--token-command" in status(signed_in)
    for options in (("--token-command", "get-token"), ()):
        assert signed_in.ok("create", *options)["lock"]["code"] == "held"
    both = ("--token-command", "get-token", "--token-file", "token")
    assert signed_in.fails("status", *both)[0] == Exit.USAGE


def test_the_warning_says_why_the_saved_options_are_of_no_use(signed_in):
    enable(signed_in, "--token-file", "token")
    Path("token").write_text("a.b.c")
    assert "does not hold a JWT" in signed_in.ok("create", "Photos")["lock"]["warning"]
    exit_code, error = signed_in.fails("disable", "--keep-copies", "--delete-vault-key", "--yes")
    assert (exit_code, error["code"]) == (Exit.USAGE, "usage")


@needs_root
def test_root_does_not_run_the_command_of_another_user(signed_in):
    enable(signed_in, "--token-command", "get-token")
    os.chown(signed_in.ok("status")["profile"], 12345, 12345)
    Path("runs").unlink()
    assert "only for the owner" in signed_in.ok("create", "Photos")["lock"]["no_answer"]
    assert not Path("runs").exists()
    assert signed_in.ok("create", "--token-command", "get-token")["lock"]["safety"] == "safe"


def test_the_record_commands_take_a_token_command(signed_in):
    words = shlex.split("status -o json --token-command get-token")
    assert json.loads(CliRunner().invoke(record.app, words).stdout)["state"] == "none"
    assert CliRunner().invoke(record.app, [*words, "--account", "bob"]).exit_code == Exit.USAGE
