"""What the commands say to a user who moves to a new device."""

from __future__ import annotations

import pytest

from quorumvault_cli import pasting
from quorumvault_cli.backup.advice import ADVICE
from quorumvault_cli.exits import Exit
from tests.support.backup.phones import PASSWORD
from tests.support.sdk.client import restore

pytestmark = pytest.mark.slow

SECRET = ("--account", "alice", "--password-file", "-")


@pytest.fixture
def phone(vault_shell):
    """A device with a password and one backup."""
    vault_shell.monkeypatch.chdir(vault_shell.folder)
    vault_shell.ok("enable", *SECRET, typed=PASSWORD)
    vault_shell.ok("create", "Photos")
    return vault_shell


def status_of(phone):
    return " ".join(phone.run("status", text=True).output.split())


def test_a_new_device_does_not_count_the_backup_that_it_has_restored(phone):
    """The old device can delete that backup."""
    phone.device("new-phone")
    phone.ok("restore", "back", *SECRET, typed=PASSWORD)
    phone.device("phone-1")
    phone.ok("disable", "--delete-copies", "--yes")
    phone.device("new-phone")
    assert "last backup: none from this device: `quorumvault backup create" in status_of(phone)


def test_a_new_device_learns_what_to_try_if_the_vault_has_no_key(phone):
    restore(phone.served.vault, None)
    phone.device("new-phone")
    exit_code, error = phone.fails("restore", "back", *SECRET, typed=PASSWORD)
    assert exit_code == Exit.NOT_FOUND
    for step in ("the token", "former id", "--key", "another device"):
        assert step in error["message"]


def test_status_repeats_the_warning_of_the_last_backup_only_if_it_no_longer_holds(phone):
    restore(phone.served.vault, None)
    phone.fails("create")
    assert status_of(phone).count("switch --key") == 1
    phone.ok("change-password", "--password-file", "-", typed=PASSWORD)
    assert "At the last backup: " in status_of(phone)


def test_the_advice_to_use_a_new_profile_does_not_name_the_present_one(monkeypatch):
    monkeypatch.setattr(pasting, "_given", {})
    pasting.remember(["backup", "create", "--profile", "laptop"])
    assert "laptop" not in pasting.completed(ADVICE["new-profile"]())
