"""`create` stores its backup and then fails, if the vault no longer has this device's key."""

from __future__ import annotations

import re
import time

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault.backup.key import lock_state
from quorumvault.backup.key.lock_state import Reply
from quorumvault_cli.exits import Exit
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD
from tests.support.sdk.client import restore

pytestmark = pytest.mark.slow

SECRET = ("--account", "alice", "--password-file", "-")
REPAIRS = {
    "held": [],
    "move-due": ["recover"],
    "gone": ["change-password", "switch --key"],
    "exhausted": ["change-password", "switch --key"],
    "reverted": ["recover", "change-password", "switch --key"],
    "replaced": ["recover", "change-password --replace"],
    "moved": ["recover", "change-password --replace"],
    "other-account": ["change-password --new-account"],
}
"""The commands that the warning about each answer names."""
SAFE = ("held", "move-due")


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


def commands(text):
    return re.findall(r"`quorumvault backup ([^`]*)`", text)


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


@pytest.mark.parametrize("code", REPAIRS)
def test_only_a_key_at_risk_fails_and_every_warning_names_its_repair_once(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: Reply(code))
    result = phone.run("create", text=True)
    assert (result.exception is None) == ("Backup 2 is complete" in said(result)) == (code in SAFE)
    assert commands(said(result)) == REPAIRS[code]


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


def test_a_password_that_another_device_has_changed_is_no_failure(phone):
    on_tablet(phone, "change-password --password-file -")
    assert phone.ok("create")["lock"]["code"] == "held"
    assert phone.ok("status")["last_run"]["outcome"] == "complete"


def test_a_repair_on_one_device_ends_the_failures_of_the_others(phone):
    on_tablet(phone)
    delete_record(phone)
    assert phone.fails("create")[0] == Exit.PARTIAL
    phone.device("tablet")
    phone.ok("change-password", "--password-file", "-", typed=PASSWORD)
    phone.device("phone-1")
    assert "code" not in phone.ok("create")


def test_an_outage_of_the_vault_is_only_a_warning_for_30_days(phone):
    stop_vault(phone)
    result = phone.run("create", text=True)
    assert result.exception is None
    assert "backups count as failed from 20" in said(result)
    assert "--token-command" in said(result)
    assert phone.ok("status")["last_run"]["outcome"] == "complete"
    clock = time.time
    phone.monkeypatch.setattr(time, "time", lambda: clock() + 31 * 86_400)
    exit_code, made = phone.fails("create")
    assert (exit_code, made["code"], made["generation"]) == (Exit.PARTIAL, "key-not-in-vault", 3)


@pytest.mark.parametrize("account", [(), ("--account", "alicia")])
def test_the_key_is_stored_under_a_new_account_id(phone, account):
    phone.served.vault = HonestVault(key_seed=phone.served.vault.key_seed)
    exit_code, made = phone.fails("create")
    assert (exit_code, made["lock"]["code"]) == (Exit.PARTIAL, "other-account")
    change = ("change-password", *account, "--password-file", "-")
    assert "change-password --new-account" in phone.fails(*change, typed=PASSWORD)[1]["message"]
    phone.ok(*change, "--new-account", typed=PASSWORD)
    assert phone.ok("create")["lock"]["safety"] == "safe"


def test_an_outage_does_not_hide_a_loss_that_the_vault_has_reported(phone):
    delete_record(phone)
    phone.fails("create")
    stop_vault(phone)
    result = phone.run("create", text=True)
    assert result.exception.exit_code == Exit.PARTIAL
    assert "has not said whether it still has the key since 20" in said(result)


def test_a_partial_backup_does_not_hide_a_lost_key(phone):
    (phone.folder / "Stick").mkdir()
    (phone.folder / "Stick/file").write_bytes(b"file")
    phone.ok("create", "Stick")
    (phone.folder / "Stick").rename("away")
    delete_record(phone)
    exit_code, made = phone.fails("create")
    assert (exit_code, made["code"], made["partial"]) == (Exit.PARTIAL, "key-not-in-vault", True)
    assert "partial: not everything could be read" in said(phone.run("status", text=True))


@pytest.mark.parametrize("code", [each for each in REPAIRS if each not in SAFE])
def test_yes_does_not_let_disable_delete_the_last_copy(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: Reply(code))
    exit_code, told = phone.fails("disable", "--keep-copies", "--yes")
    assert (exit_code, phone.ok("status")["mode"]) == (Exit.CONFLICT, "password")
    assert commands(told["message"]) == REPAIRS[code]
    assert "add --give-up-key" in told["message"]
    assert not phone.ok("disable", "--keep-copies", "--yes", "--give-up-key")["record_deleted"]


@pytest.mark.parametrize("code", SAFE)
def test_disable_promises_no_password_while_the_vault_has_the_key(phone, code):
    phone.monkeypatch.setattr(lock_state, "judge", lambda *_: Reply(code))
    text = said(phone.run("disable", "--keep-copies", "--yes", text=True))
    warnings, _, result = text.partition("Backups are off.")
    assert "last copy" not in warnings
    assert "The vault's key was not deleted. If no password" in result
