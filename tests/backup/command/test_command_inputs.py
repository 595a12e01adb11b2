"""Storage names, switches and files of `quorumvault backup`, as people type and save them."""

from __future__ import annotations

import pytest

from quorumvault.backup.errors import StorageError
from quorumvault.storage.urls import absolute_url, parse_url, same_storage
from quorumvault_cli.backup import prompts, saved_settings, session
from quorumvault_cli.exits import Exit


@pytest.mark.parametrize(
    ("name", "says"),
    [
        ("s3:bucket", "s3://"),
        ("s3:/bucket", "s3://"),
        (r"C:\Users\anna", "Windows"),
        (r"\\nas\x", "Windows"),
        ("anna@nas:x", "sftp://"),
        ('"copies"', "quotes"),
    ],
)
def test_the_name_of_a_remote_place_is_not_treated_as_a_local_folder(
    shell, monkeypatch, name, says
):
    monkeypatch.chdir(shell.folder)
    code, told = shell.fails("enable", "--key", "--digits-file", "digits", "--storage", name)
    assert code == Exit.USAGE
    assert says in told["message"]
    assert list(shell.folder.iterdir()) == [shell.files]
    assert absolute_url(f"./{name}") == f"{shell.folder}/{name}"


def test_white_space_around_a_storage_name_is_stripped_unless_that_storage_exists(tmp_path):
    assert absolute_url(f" {tmp_path}/a \r") == f"{tmp_path}/a"
    (tmp_path / "a ").mkdir()
    assert parse_url(absolute_url(f"{tmp_path}/a ")).address == f"{tmp_path}/a "
    saved_settings.save(tmp_path, saved_settings.Settings(storage="s3://b/p "))
    assert same_storage(absolute_url(saved_settings.load(tmp_path).storage), "s3://b/p ")


@pytest.mark.parametrize(("no", "yes"), [("false", "True"), ("No", "yes"), ("0", "1")])
def test_the_plain_http_option_is_parsed_as_true_or_false(no, yes):
    url = "webdav://anna@nas.example/x"  # only parsed
    with pytest.raises(StorageError, match="unencrypted"):
        parse_url(url, {"plain_http": no})
    with pytest.raises(StorageError, match="plain_http must be true or false"):
        parse_url(url, {"plain_http": "never"})
    assert parse_url(url, {"plain_http": yes}).safe_url == session.display_url(url)
    assert parse_url("s3://b", {"anon": no, "key": no}).options == {"anon": False, "key": no}


def test_secrets_saved_by_notepad_are_read(tmp_path):
    path, data = tmp_path / "secret", "a b".encode("utf-8-sig")
    path.write_bytes(data + b"\r\n")
    assert saved_settings.option_values([f"secret=@{path}"]) == {"secret": "a b"}
    assert prompts.current_password(str(path)) == "a b"
    assert prompts.current_password(str(path.rename(tmp_path / "old.verbatim"))) == data


def test_a_password_with_a_second_line_is_not_registered(vault_shell):
    enable = ("enable", "--account", "alice", "--password-file", "-")
    code, told = vault_shell.fails(*enable, typed="cobalt ferry underneath nine\n\n")
    assert code == Exit.USAGE
    assert "more than one line" in told["message"]
    assert vault_shell.served.vault.record is None


def test_patterns_are_read_from_an_exclude_file(shell):
    shell.with_digits()
    path = shell.folder / "patterns"
    create = ("create", str(shell.files), "--exclude-file", str(path))
    path.write_text("*.jpg\n!one.jpg\n")
    assert "line 2" in shell.fails(*create)[1]["message"]
    path.write_bytes('# large\r\n\r\n"one.*" \r\n'.encode("utf-16"))
    assert shell.ok(*create)["files"] == 1


@pytest.mark.parametrize("command", [("create",), ("new-key", "--yes", "--digits-file", "new")])
def test_the_command_makes_no_first_backup_of_an_empty_folder(shell, monkeypatch, command):
    monkeypatch.chdir(shell.folder)
    shell.with_digits()
    (shell.folder / "empty").mkdir()
    code, told = shell.fails(*command, "empty")
    assert (code, shell.ok("status")["generation"]) == (Exit.USAGE, 0)
    assert "so no backup was made" in told["message"]
