"""What `backup new-key` and `backup recover` ask of an owner who has several storages."""

from __future__ import annotations

import re

import pytest

from quorumvault_cli.exits import Exit
from tests.support.backup.phones import PASSWORD
from tests.support.terminal import Terminal

pytestmark = pytest.mark.slow

SECRET = "--password-file=password"
NEW_KEY = ("new-key", SECRET, "--yes")


def with_two_storages(shell):
    """Make a backup, and one with the same key as the profile `desktop` in the storage `disk`."""
    shell.monkeypatch.chdir(shell.folder)
    (shell.folder / "password").write_text(PASSWORD)
    shell.ok("enable", "--account=alice", SECRET)
    shell.ok("create", str(shell.files))
    shell.ok("recover", "--account=alice", SECRET, "--storage=disk", "--profile=desktop")
    shell.ok("create", str(shell.files), "--profile=desktop")
    return shell


@pytest.fixture
def phone(vault_shell):
    return with_two_storages(vault_shell)


def files_on_disk(phone, *secret):
    return phone.ok("restore", "back", *secret, "--storage=disk", "--profile=new")["files"]


def test_yes_does_not_answer_the_question_about_other_storages(phone):
    before = phone.served.vault.active
    code, told = phone.fails(*NEW_KEY)
    assert code == Exit.USAGE
    assert "--old-digits-file FILE to keep them, or --no-other-storage" in told["message"]
    assert (phone.served.vault.active, phone.ok("status")["unfinished"]) == (before, None)


def test_the_same_command_continues_and_its_old_digits_open_the_other_storage(phone):
    command = (*NEW_KEY, "--old-digits-file=old")
    vault = phone.served.vault
    vault.interfere = lambda call, answer: None if call.step == "activation" else answer()
    assert phone.fails(*command)[0] in {Exit.CONNECTION, Exit.TIMEOUT}
    vault.interfere = None
    said = " ".join(phone.run(*command, text=True).stderr.split())
    assert "will open only with the 64 digits of the old key" in said
    assert "is complete" in said
    assert files_on_disk(phone, "--digits-file=old") == 2


@pytest.mark.parametrize("file", ["password", "nowhere/old", "{storage}/old"])
def test_an_unusable_file_for_the_old_digits_changes_nothing(phone, file):
    before = phone.served.vault.active
    code, told = phone.fails(*NEW_KEY, "--old-digits-file", file.format(storage=phone.storage))
    assert (code, "--old-digits-file" in told["message"]) == (Exit.USAGE, True)
    assert phone.served.vault.active == before


@pytest.mark.parametrize("answer", ["keep", "none"])
def test_a_terminal_asks_about_other_storages(phone, answer):
    with Terminal("backup", *NEW_KEY, columns=200) as screen:
        screen.expect("Which (keep or none): ")
        screen.type(answer)
        if answer == "keep":
            digits = " ".join(re.findall(r"\b[0-9a-f]{4}\b", screen.expect("Type them back")))
            screen.expect("Digits: ")
            screen.type(digits)
            screen.expect("Clear the screen?")
            screen.type("n")
            (phone.folder / "old").write_text(digits)
            assert files_on_disk(phone, "--digits-file=old") == 2
        screen.expect("is complete")
        assert screen.end() == 0


def test_a_script_links_the_keys_only_with_the_option(phone):
    phone.ok(*NEW_KEY, "--no-other-storage")
    recover = ("recover", SECRET, "--yes", "--profile=desktop")
    code, told = phone.fails(*recover)
    assert (code, "backup recover --link-keys" in told["message"]) == (Exit.CONFLICT, True)
    phone.ok(*recover, "--link-keys")
    assert files_on_disk(phone, SECRET, "--account=alice") == 2


@pytest.mark.parametrize(("answer", "code"), [("y", 0), ("", Exit.CANCELLED)])
def test_a_terminal_asks_before_it_links_the_keys(shell, served, answer, code):
    # The terminal's process computes Argon2, which `vault_shell` would skip in this one.
    shell.monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(served.connection_file()))
    phone = with_two_storages(shell)
    phone.ok(*NEW_KEY, "--no-other-storage")
    with Terminal("backup", "recover", SECRET, "--profile=desktop") as screen:
        screen.expect("only if the vault's key is the newer one")
        screen.expect("Link the two keys? [y/N]")
        screen.type(answer)
        assert screen.end() == code
    assert any(phone.folder.glob("disk/*/former/*")) is (answer == "y")
