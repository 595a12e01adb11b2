"""`create` stores its backup and then fails, if the vault no longer has this device's key."""

from __future__ import annotations

from typing import get_args

import pytest

from quorumvault.backup.key import lock_state
from quorumvault_cli.exits import Exit
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD
from tests.support.sdk.client import restore

pytestmark = pytest.mark.slow

SECRET = ("--account", "alice", "--password-file", "-")
CHANGES = ("replaced", "moved")
"""After these answers, the vault has this device's key or another one."""


@pytest.fixture
def phone(vault_shell):
    """A device with a password and one backup."""
    vault_shell.monkeypatch.chdir(vault_shell.folder)
    vault_shell.ok("enable", *SECRET, typed=PASSWORD)
    vault_shell.ok("create", "Photos")
    return vault_shell


def on_tablet(phone, *commands, typed=OTHER_PASSWORD):
    phone.device("tablet")
    phone.ok("recover", *SECRET, typed=PASSWORD)
    for command in commands:
        phone.ok(*command.split(), typed=typed)
    phone.device("phone-1")


def delete_record(phone):
    restore(phone.served.vault, None)


def use_all_guesses(phone):
    phone.device("stranger")
    for number in range(10):
        phone.fails("recover", *SECRET, "--yes", typed=f"wrong {number}")
    phone.device("phone-1")


def restore_earlier_password(phone):
    earlier = phone.served.vault.record
    phone.ok("change-password", "--password-file", "-", typed=OTHER_PASSWORD)
    restore(phone.served.vault, earlier)


def stop_vault(phone):
    phone.monkeypatch.setattr(lock_state, "ASK_TIMEOUT_S", 0.3)
    phone.served.vault.down = {1, 2, 3, 4, 5}


def said(result):
    return " ".join(result.output.split())


LOSSES = {
    "gone": delete_record,
    "exhausted": use_all_guesses,
    "reverted": restore_earlier_password,
}


@pytest.mark.parametrize("code", LOSSES)
def test_create_stores_the_backup_and_fails_until_the_key_is_in_the_vault_again(phone, code):
    LOSSES[code](phone)
    (phone.files / "new.jpg").write_bytes(b"new")
    exit_code, made = phone.fails("create")
    assert (exit_code, made["code"]) == (Exit.PARTIAL, "key-not-in-vault")
    assert (made["generation"], made["partial"], made["lock"]["code"]) == (2, False, code)
    run = phone.ok("status")["last_run"]
    assert (run["outcome"], run["backup"]["generation"]) == ("failed", 2)
    assert "failed: backup 2 is stored, but" in said(phone.run("status", text=True))

    phone.ok("change-password", "--password-file", "-", typed=PASSWORD)
    assert "code" not in phone.ok("create")
    run = phone.ok("status")["last_run"]
    assert (run["outcome"], run["error"]) == ("complete", None)
    phone.device("new-phone")
    phone.ok("restore", "back", "--at", "2", *SECRET, typed=PASSWORD)
    assert (phone.folder / "back/Photos/new.jpg").read_bytes() == b"new"


@pytest.mark.parametrize("code", get_args(lock_state.Answer))
def test_only_a_lost_key_fails_and_every_warning_names_its_repair_once(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: code)
    result = phone.run("create", text=True)
    text = said(result)
    assert (result.exception is not None) == (code in LOSSES)
    assert ("Backup 2 is complete" in text) == (code not in LOSSES)
    assert text.count("`quorumvault backup change-password`") == (code in LOSSES)
    assert text.count("`quorumvault backup switch --key`") == (code == "gone")
    assert text.count("`quorumvault backup recover`") == (code not in {"held", "gone", "exhausted"})


def test_a_device_can_follow_another_one_that_has_switched_to_digits(phone):
    on_tablet(phone, "switch --key --digits-file tablet-digits")
    assert phone.fails("create")[1]["lock"]["code"] == "gone"
    phone.ok("switch", "--key", "--digits-file", "digits")
    assert phone.ok("create")["lock"] is None
    assert phone.served.vault.active is None


def test_a_device_with_a_replaced_key_is_sent_to_the_new_key(phone):
    """`change-password` and `switch` would refuse the old key."""
    on_tablet(
        phone,
        "switch --key --digits-file old-digits",
        "new-key Photos --yes --digits-file new-digits",
    )
    result = phone.run("create", text=True)
    assert result.exception.exit_code == Exit.PARTIAL
    for text in map(said, (result, phone.run("status", text=True))):
        assert "`quorumvault backup recover`" in text
        assert "on the device that has the new key" in text
        assert "switch" not in text
    phone.ok("recover", "--key", "--digits-file", "new-digits")
    assert phone.ok("create")["lock"] is None


def test_a_password_that_another_device_has_changed_is_only_a_warning(phone):
    on_tablet(phone, "change-password --password-file -")
    assert phone.ok("create")["lock"]["code"] == "replaced"
    assert phone.ok("status")["last_run"]["outcome"] == "complete"


def test_a_repair_on_one_device_ends_the_failures_of_the_others(phone):
    on_tablet(phone)
    delete_record(phone)
    assert phone.fails("create")[0] == Exit.PARTIAL
    phone.device("tablet")
    phone.ok("change-password", "--password-file", "-", typed=PASSWORD)
    phone.device("phone-1")
    assert "code" not in phone.ok("create")


def test_an_outage_of_the_vault_is_only_a_warning(phone):
    stop_vault(phone)
    assert phone.ok("create")["lock"]["code"] == "unknown"
    assert phone.ok("status")["last_run"]["outcome"] == "complete"


def test_an_outage_does_not_hide_a_loss_that_the_vault_has_reported(phone):
    delete_record(phone)
    phone.fails("create")
    stop_vault(phone)
    result = phone.run("create", text=True)
    assert result.exception.exit_code == Exit.PARTIAL
    assert "The vault did not answer this time (" in said(result)


def test_a_partial_backup_does_not_hide_a_lost_key(phone):
    (phone.folder / "Stick").mkdir()
    (phone.folder / "Stick/file").write_bytes(b"file")
    phone.ok("create", "Stick")
    (phone.folder / "Stick").rename("away")
    delete_record(phone)
    exit_code, made = phone.fails("create")
    assert (exit_code, made["code"], made["partial"]) == (Exit.PARTIAL, "key-not-in-vault", True)
    assert "partial: not everything could be read" in said(phone.run("status", text=True))


@pytest.mark.parametrize("code", [*LOSSES, *CHANGES])
def test_yes_does_not_let_disable_delete_the_last_copy(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: code)
    exit_code, told = phone.fails("disable", "--keep-copies", "--yes")
    assert (exit_code, phone.ok("status")["mode"]) == (Exit.CONFLICT, "password")
    repair = "recover" if code in CHANGES else "change-password"
    assert f"`quorumvault backup {repair}`" in told["message"]
    assert "add --delete-vault-key" in told["message"]
    phone.ok("disable", "--keep-copies", "--yes", "--delete-vault-key")


@pytest.mark.parametrize("code", sorted({*get_args(lock_state.Answer)} - {*LOSSES, *CHANGES}))
def test_disable_promises_no_password_while_the_vault_has_the_key(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: code)
    text = said(phone.run("disable", "--keep-copies", "--yes", text=True))
    warnings, _, result = text.partition("Backups are off.")
    assert "last copy" not in warnings
    assert "The vault's key was not deleted. If no password" in result
