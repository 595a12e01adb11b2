"""What the user gives is used or refused, never ignored."""

from __future__ import annotations

import pytest

from quorumvault.backup.errors import StorageError
from quorumvault.storage.urls import parse_url
from quorumvault_cli.backup import session
from quorumvault_cli.backup.options import BackupOptions
from quorumvault_cli.backup.saved_settings import Settings
from quorumvault_cli.exits import Exit
from tests.support.backup.damage_kit import files_in
from tests.support.backup.phones import PASSWORD

OLD_PASSWORD = "--password-file=old-password --account=alice"
NEW_PASSWORD = "--password-file=new-password --account=alice"


@pytest.fixture
def phone(vault_shell, monkeypatch):
    monkeypatch.chdir(vault_shell.folder)
    (vault_shell.folder / "old-password").write_text(PASSWORD)
    (vault_shell.folder / "new-password").write_text(PASSWORD[::-1])
    return vault_shell


def two_phones(phone, old, new):
    """The second phone has made a key and a backup of one file, and the first has two files."""
    assert "has backups already" not in phone.run("enable", *old.split()).stderr
    phone.ok("create", "Photos")
    phone.device("phone-2")
    assert "has backups already" in phone.run("enable", *new.split()).stderr
    phone.ok("create", "Photos/one.jpg")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("--digits-file=old", "--digits-file=new"),
        ("--digits-file=old", NEW_PASSWORD),
        (OLD_PASSWORD, "--digits-file=new"),
    ],
)
def test_the_secret_of_the_old_phone_never_restores_the_backup_of_the_new_one(phone, old, new):
    two_phones(phone, old, new)
    code, told = phone.fails("restore", "out", *old.split())
    assert (code, "--profile" in told["message"]) == (Exit.CONFLICT, True)
    assert not (phone.folder / "out").exists()
    assert phone.ok("restore", "out", *old.split(), "--profile=old")["files"] == 2
    assert phone.ok("restore", "own", *new.split())["files"] == 1


@pytest.mark.slow
def test_another_password_is_refused_without_a_guess(phone):
    two_phones(phone, OLD_PASSWORD, f"{NEW_PASSWORD} --replace")
    assert phone.fails("restore", "out", *OLD_PASSWORD.split())[1]["code"] == "password-differs"
    assert phone.ok("status", "--guesses")["guesses_remaining"] == 10
    assert "this key does not open" in phone.run("restore", "out", "--password").stderr
    phone.ok("show-digits", "--digits-file=spare")
    phone.ok("restore", "again", "--digits-file=spare")


def test_the_right_digits_are_used_after_outdated_ones(phone):
    two_phones(phone, "--digits-file=old", "--digits-file=new")
    phone.device("phone-3")
    assert phone.ok("restore", "first", "--digits-file=old")["files"] == 2
    assert phone.ok("restore", "second", "--digits-file=new")["files"] == 1


UNUSED = {
    "": (
        "enable --key --digits-file=x --password-file=new-password",
        "enable --key --digits-file=x --replace",
        f"enable --password {NEW_PASSWORD} --digits-file=x",
        "recover --key --password-file=new-password",
        "recover --password --digits-file=x",
        "restore out --key --password-file=new-password",
        "restore out --password --digits-file=x",
    ),
    "--digits-file=old": (
        f"switch {NEW_PASSWORD} --digits-file=x",
        "new-key Photos --yes --digits-file=x --password-file=new-password",
        "new-key Photos --yes --digits-file=x --old-digits-file=y",
        "new-key Photos --yes --digits-file=x --no-other-storage",
        "recover --digits-file=old --link-keys",
        *(f"new-key --abandon --{each}=x" for each in ("exclude", "exclude-file", "digits-file")),
        *(f"new-key --abandon {each}" for each in ("PATHS", "--also-digits", "--skip-unreadable")),
    ),
    OLD_PASSWORD: (
        "switch --digits-file=x --password-file=new-password",
        "switch --digits-file=x --replace",
        f"new-key Photos --yes {NEW_PASSWORD} --digits-file=x",
        "new-key --abandon --password-file=new-password",
        "new-key --abandon --no-other-storage",
        f"new-key Photos --yes {NEW_PASSWORD} --leaked --old-digits-file=x",
        f"new-key Photos --yes {NEW_PASSWORD} --old-digits-file=x --no-other-storage",
    ),
}
"""By the options of `enable`, the commands whose last word would have no effect."""


@pytest.mark.parametrize("enabled", UNUSED)
def test_an_option_without_effect_is_refused_before_anything_changes(phone, enabled):
    if enabled:
        phone.ok("enable", *enabled.split())
    before = files_in(phone.folder)
    for words in map(str.split, UNUSED[enabled]):
        code, told = phone.fails(*words)
        assert (code, words[-1].partition("=")[0] in told["message"]) == (Exit.USAGE, True), words
        assert files_in(phone.folder) == before


def test_list_uses_the_number_of_a_backup(shell):
    shell.with_digits()
    for _ in range(2):
        shell.ok("create", str(shell.files))
    assert [each["generation"] for each in shell.ok("list", "--backup=1")["backups"]] == [1]
    assert shell.fails("list", "--backup=3")[0] == Exit.NOT_FOUND


def test_another_user_of_the_saved_storage_is_used():
    saved = Settings(storage="sftp://anna@localhost/x", storage_options=("timeout:=5",))
    merged = session.merge(saved, BackupOptions(storage="sftp://judy@localhost/x"))
    assert (merged.storage, merged.storage_options) == ("sftp://judy@localhost/x", ("timeout:=5",))


def test_a_webdav_password_is_used_for_the_user_in_the_url():
    options = {"password": "secret"}
    assert parse_url("webdavs://anna@localhost/x", options).options == {"auth": ("anna", "secret")}
    with pytest.raises(StorageError, match="needs the option username"):
        parse_url("webdavs://localhost/x", options)
