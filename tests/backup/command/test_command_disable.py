"""`backup disable` deletes the vault's key only for its own option, or its own question."""

from __future__ import annotations

import pytest

from quorumvault_cli.exits import Exit
from tests.support.backup.phones import PASSWORD
from tests.support.terminal import Terminal

pytestmark = pytest.mark.slow

ENABLE = ("enable", "--account", "alice", "--password-file", "-")
CONSEQUENCE = "no password will open any backup of this account, in any storage"


@pytest.fixture
def phone(vault_shell):
    vault_shell.ok(*ENABLE, typed=PASSWORD)
    vault_shell.ok("create", str(vault_shell.files))
    return vault_shell


def said(phone, *arguments):
    result = phone.run(*arguments, text=True)
    assert result.exception is None, result.output
    return " ".join(result.stderr.split())


def test_yes_leaves_the_key_in_the_vault_and_says_how_to_delete_it(phone):
    told = said(phone, "disable", "--delete-copies", "--yes")
    assert "Deleted: the key on this device, 1 object in the storage" in told
    assert "If no other device uses this storage, delete these folders there: qv2-" in told
    assert "The vault's key was not deleted." in told
    assert "`quorumvault record delete --final` with the vault's options" in told
    assert phone.served.vault.active is not None


def test_one_command_erases_everything(phone):
    told = said(
        phone, "disable", "--delete-copies", "--no-other-device", "--delete-vault-key", "--yes"
    )
    assert CONSEQUENCE in told
    assert "the key on this device, the key in the vault, 4 objects in the storage" in told
    assert (phone.served.vault.active, [*phone.storage.glob("qv*")]) == (None, [])


@pytest.mark.parametrize("answer", ["", "y"])
def test_a_terminal_has_a_question_of_its_own(phone, answer):
    with Terminal("backup", "disable", "--keep-copies", columns=200) as screen:
        screen.expect(CONSEQUENCE)
        screen.expect("Delete the key in the vault too? [y/N]")
        screen.type(answer)
        screen.expect("delete the key from this device? [y/N]")
        screen.type("y")
        assert screen.end() == 0
    assert (phone.served.vault.active is None) is (answer == "y")


@pytest.mark.parametrize("answer", ["", "y"])
def test_a_terminal_asks_before_the_last_copy_of_the_key_is_deleted(phone, answer):
    phone.served.vault.serve(1, "DELETE", f"/v1/record?era={phone.served.vault.era}", None)
    with Terminal("backup", "disable", "--keep-copies", columns=200) as screen:
        screen.expect("The vault no longer has the key")
        screen.expect("may have the last copy")
        screen.expect("Give up the key all the same? [y/N]")
        screen.type(answer)
        if answer:
            screen.expect("delete the key from this device? [y/N]")
            screen.type("y")
        assert screen.end() == (0 if answer else Exit.CANCELLED)
    assert phone.ok("status")["mode"] == ("off" if answer else "password")


@pytest.mark.parametrize("answer", ["", "y"])
def test_a_terminal_asks_before_data_is_deleted_that_another_device_could_use(shell, answer):
    shell.with_digits()
    shell.ok("create", str(shell.files))
    with Terminal("backup", "disable", "--delete-copies", columns=200) as screen:
        screen.expect("the only device that backs up to this storage? [y/N]")
        screen.type(answer)
        screen.expect("delete the key from this device? [y/N]")
        screen.type("y")
        assert screen.end() == 0
    assert any(shell.storage.glob("qv*/chunks/*/*")) is (answer == "")


@pytest.mark.parametrize(("way_on", "backups"), [(("recover",), 2), (("enable", "--replace"), 1)])
def test_enable_names_both_ways_on_from_a_key_that_stayed(phone, way_on, backups):
    phone.ok("disable", "--keep-copies", "--yes")
    code, told = phone.fails(*ENABLE, typed=PASSWORD)
    assert (code, told["code"]) == (Exit.CONFLICT, "key-in-vault")
    assert way_on[-1] in told["message"]
    phone.ok(*way_on, "--password-file", "-", typed=PASSWORD)
    assert phone.ok("create")["lock"]["code"] == "held"
    assert len(phone.ok("list")["backups"]) == backups


def test_digits_have_no_key_in_the_vault_to_delete(shell):
    shell.with_digits()
    code, told = shell.fails("disable", "--keep-copies", "--delete-vault-key", "--yes")
    assert (code, "would have no effect" in told["message"]) == (Exit.USAGE, True)
    assert shell.ok("status")["mode"] == "digits"
