"""The 64 digits are a way out if the vault goes away before it has locked a new key."""

from __future__ import annotations

import contextlib
import itertools
import shutil

import pytest

from chaos.conformance.vault import SEATS
from quorumvault.backup import AlreadyEnabled, DeviceStateError, KeyReplaced, NotEnabled
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key.digits import show_digits
from quorumvault.backup.key.manager import KeyManager
from quorumvault.errors import Unavailable
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, whole
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.recoveries import lost, serve


def answer_lost(answer):
    answer()


def interrupted(folder, put=lost, *, leaked=False):
    user = BackupUser(folder)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    serve(user.vault, put=put)
    with pytest.raises(Unavailable):
        user.phone().new_key(
            [user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True
        )
    serve(user.vault)
    user.vault.down = set(SEATS)
    return user


def uploaded(folder, killed_in="register", *, leaked=False, has_old_backup=True):
    """The new key has a backup, but the vault was never asked to register it."""

    def kill(*_, **__):
        raise Killed

    user = BackupUser(folder)
    user.phone().enable_with_password(PASSWORD)
    if has_old_backup:
        user.phone().create([user.data])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(KeyManager, killed_in, kill)
        with pytest.raises(Killed):
            user.phone().new_key(
                [user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True
            )
    return user


def replace_and_lose_vault(user):
    Client(user.vault, None).register(b"walnut tram beside eleven", replace=True)
    assert user.phone().create([user.data]).lock.code == "replaced"
    user.vault.down = set(SEATS)
    return user


def unregistered(folder):
    return replace_and_lose_vault(uploaded(folder, "lock_new_key"))


def switch(user):
    digits = user.phone().switch_to_digits()
    with pytest.raises(Unavailable):
        user.phone().confirm_digits(digits)
    return digits


@pytest.mark.parametrize("leaked", [False, True])
@pytest.mark.parametrize("put", [lost, answer_lost])
def test_the_digits_are_those_of_the_new_key(workdir, put, leaked):
    user = interrupted(workdir, put, leaked=leaked)
    old, new = user.key(), user.next_key()
    digits = switch(user)
    made = user.phone().create([user.data])
    assert (made.lock, user.key()) == (None, new)
    assert "password-remains" in {each.code for each in made.notices}
    assert (Keys.of(old).folder in user.folders_in_use()) is not leaked
    user.phone("new").recover_with_digits(digits)
    assert whole(user.phone("new"))

    user.vault.down = set()
    assert not user.phone().confirm_digits(digits).others
    assert user.vault.active is None


def test_giving_the_switch_up_does_not_return_to_the_password_of_the_old_key(workdir):
    user = interrupted(workdir)
    switch(user)
    user.vault.down = set()
    assert user.phone().abandon().mode == "digits"


@pytest.mark.parametrize("begin", [interrupted, unregistered])
def test_the_switch_can_be_repeated_after_a_kill_at_any_write(workdir, monkeypatch, begin):
    for at in itertools.count():
        user = begin(workdir / str(at))
        digits = user.phone().switch_to_digits()
        phone = user.phone()
        with monkeypatch.context() as patch, contextlib.suppress(Killed, Unavailable):
            user.kill_switch.watch(patch)
            patch.setattr(user.kill_switch, "step", kill_at_write(at, killed := []))
            phone.confirm_digits(digits)
        assert switch(user) == digits
        assert "password still works" in user.phone().status().unfinished
        assert whole(user.phone())
        if not killed:
            break
    assert at > 3


def kill_at_write(at, killed):
    writes = itertools.count()

    def step(name):
        if name in {"write", "remove"} and next(writes) == at:
            killed.append(name)
            raise Killed(name)

    return step


def test_another_device_takes_those_digits_although_its_own_change_was_interrupted(workdir):
    user = interrupted(workdir)
    user.vault.down = set()
    user.phone("tablet").recover_with_password(PASSWORD)
    serve(user.vault, put=lost)
    with pytest.raises(Unavailable):
        user.phone("tablet").change_password(OTHER_PASSWORD)
    user.vault.down = set(SEATS)
    digits = switch(user)
    user.phone().create([user.data])
    user.phone("tablet").recover_with_digits(digits)
    assert user.phone("tablet").create([user.data]).lock is None


def test_a_switch_that_can_never_be_finished_does_not_prevent_a_new_key(workdir):
    user = interrupted(workdir)
    digits = switch(user)
    with pytest.raises(AlreadyEnabled, match="gone for good") as refused:
        user.phone().make_digits(leaked=True)
    assert refused.value.remedies[-1].code == "keep-copies"
    user.phone().disable(delete_copies=False)
    user.phone().recover_with_digits(digits)
    user.phone().new_key([user.data], digits=user.phone().make_digits(leaked=True), leaked=True)
    assert user.folders_in_use() == [Keys.of(user.key()).folder]


@pytest.mark.parametrize("leaked", [False, True])
@pytest.mark.parametrize("killed_in", ["lock_new_key", "register"])
def test_digits_finish_a_new_key_that_cannot_be_abandoned(workdir, killed_in, leaked):
    user = replace_and_lose_vault(uploaded(workdir, killed_in, leaked=leaked))
    old, new = user.key(), user.next_key()
    with pytest.raises(DeviceStateError, match="may be in use") as refused:
        user.phone().abandon()
    digits = switch(user)
    assert digits == show_digits(new)
    assert refused.value.remedies[-1].code == "switch-to-digits"
    user.phone("new").recover_with_digits(digits)
    assert whole(user.phone("new"))
    made = user.phone().create([user.data])
    assert made.lock is None
    assert {each.code for each in made.notices} - {"leaked-key-erased"} == {"password-remains"}
    assert (Keys.of(old).folder in user.folders_in_use()) is not leaked

    user.vault.down = set()
    assert user.phone().confirm_digits(digits).others
    assert user.vault.active is not None


def test_digits_finish_a_new_key_that_has_the_only_backup(workdir):
    user = uploaded(workdir, has_old_backup=False)
    user.vault.down = set(SEATS)
    with pytest.raises(DeviceStateError, match="opens no backup"):
        user.phone().abandon()
    digits = switch(user)
    user.phone("new").recover_with_digits(digits)
    assert whole(user.phone("new"))

    user.vault.down = set()
    assert user.phone().confirm_digits(digits).others  # the former key's password remains


def assert_no_digits(user):
    keys = user.key(), user.next_key()
    with pytest.raises(AlreadyEnabled, match="finish or abandon") as refused:
        user.phone().switch_to_digits()
    assert refused.value.remedies[-1].code == "new-profile"
    with pytest.raises(NotEnabled):
        user.phone().confirm_digits(show_digits(user.next_key()))
    assert (user.key(), user.next_key()) == keys


def test_no_digits_are_given_while_the_new_key_can_be_abandoned(workdir):
    user = uploaded(workdir)
    user.vault.down = set(SEATS)
    assert_no_digits(user)
    assert user.phone().abandon().unfinished is None


def test_no_digits_are_given_while_the_vault_answers(workdir):
    user = unregistered(workdir)
    user.vault.down = set()
    assert_no_digits(user)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_no_digits_are_given_for_a_new_key_that_has_lost_its_backup(workdir, is_damaged):
    user = replace_and_lose_vault(uploaded(workdir))
    folder = user.storage / Keys.of(user.next_key()).folder
    if is_damaged:
        for path in filter(lambda each: each.is_file(), folder.rglob("*")):
            path.write_bytes(b"damaged")
    else:
        shutil.rmtree(folder)
    assert_no_digits(user)

    digits = user.phone("second").make_digits()
    user.phone("second").enable_with_digits(digits)
    user.phone("second").create([user.data])
    user.phone("new").recover_with_digits(digits)
    assert whole(user.phone("new"))


@pytest.mark.parametrize("has_recovered", [False, True])
def test_no_digits_are_given_for_a_new_key_from_before_a_leak(workdir, has_recovered):
    user = uploaded(workdir)
    user.phone("tablet").recover_with_password(PASSWORD)
    replace_and_lose_vault(user).vault.down = set()
    user.phone("tablet").new_key([user.data], password=OTHER_PASSWORD, leaked=True, replace=True)
    if has_recovered:
        user.phone().recover_with_password(OTHER_PASSWORD)
        assert_no_digits(replace_and_lose_vault(user))
    else:
        user.vault.down = set(SEATS)
        with pytest.raises(KeyReplaced):
            user.phone().switch_to_digits()
