"""No call presents a replaced key as valid, and none deletes a record that another device needs."""

from __future__ import annotations

import shutil

import pytest

from quorumvault.backup import errors
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, whole


@pytest.fixture
def user(workdir):
    return BackupUser(workdir)


@pytest.fixture
def phone(user):
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    return phone


def joined(user, name, password=PASSWORD):
    device = user.phone(name)
    device.recover_with_password(password)
    return device


# ---------------------------------------------------------------- a key that was replaced


@pytest.mark.parametrize("leaked", [False, True])
def test_a_device_that_has_not_heard_of_the_new_key_does_not_lock_or_show_the_old_one(
    user, phone, leaked
):
    tablet = joined(user, "tablet")
    digits = tablet.show_digits()
    tablet.switch_to_digits()
    phone.new_key([user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True)
    for call in (
        lambda: tablet.confirm_digits(digits),
        tablet.switch_to_digits,
        tablet.show_digits,
        lambda: tablet.change_password(PASSWORD, replace=True),
    ):
        with pytest.raises(errors.KeyReplaced):
            call()
    with pytest.raises(errors.NoVerifier):
        tablet.check_password(PASSWORD)
    assert tablet.status(ask_storage=True).spare_digits == "outdated"
    (user.root / "tablet/key.current").unlink()
    assert tablet.recover_with_digits(digits).key_replaced
    assert whole(joined(user, "new", OTHER_PASSWORD))


def test_another_storage_does_not_make_a_replaced_key_valid_again(user, phone):
    joined(user, "tablet").new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    phone.create([user.data])
    moved = user.phone(storage=str(user.root / "other"))
    assert "key-replaced" in [notice.code for notice in moved.create([user.data]).notices]


def test_the_key_can_be_shown_and_locked_while_the_storage_fails(user, phone):
    shutil.rmtree(user.storage)
    user.storage.touch()
    assert phone.show_digits()
    phone.change_password(OTHER_PASSWORD)
    assert phone.check_password(OTHER_PASSWORD)


@pytest.mark.slow
@pytest.mark.parametrize("leaked", [(), ("--leaked",)])
def test_every_command_says_that_the_key_was_replaced(shell, monkeypatch, leaked):
    monkeypatch.chdir(shell.folder)
    shell.with_digits()
    shell.ok("create", "Photos", "--device-name", "phone")
    shell.device("laptop")
    shell.ok("recover", "--digits-file", "digits")
    shell.ok("new-key", "Photos", "--yes", "--digits-file", "second", *leaked)
    shell.device("phone-1")
    assert shell.ok("status")["key_replaced"]
    silent = [
        command
        for command in (
            "status",
            "list",
            "list --files",
            "verify",
            "restore Back",
            "forget tablet --yes",
            "show-digits --digits-file shown",
            "new-key --yes --digits-file third",
            "new-key --abandon",
            "create",
        )
        if "quorumvault backup recover" not in said(shell.run(*command.split(), text=True))
    ]
    assert silent == []
    assert "still valid" not in said(shell.run("new-key", "--abandon", text=True))
    assert not [name for name in ("shown", "third") if (shell.folder / name).exists()]


def said(result):
    return " ".join(f"{result.output} {result.exception}".split())
