"""Phones whose vault is replaced by another one, or restored from a backup."""

from __future__ import annotations

import itertools
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault.backup import errors
from tests.support.backup.calls import advises
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, KillSwitch, whole
from tests.support.sdk.client import Client, Killed, restore


def enabled(root, **options) -> BackupUser:
    user = BackupUser(root, **options)
    user.phone().enable_with_password(PASSWORD, check_strength=False)
    user.phone().create([user.data])
    return user


def add_new_vault(user: BackupUser) -> None:
    user.previous, user.vault = user.vault, HonestVault(cluster_id=uuid4())


def nightly(user: BackupUser, name: str = "phone") -> str:
    return user.phone(name).create([user.data]).lock.code


@pytest.fixture
def user(workdir):
    return enabled(workdir)


@pytest.mark.slow
@pytest.mark.gate
def test_a_phone_killed_at_any_step_of_the_move_ends_with_its_key_in_one_vault(
    workdir, monkeypatch
):
    kill_switch = KillSwitch()
    kill_switch.watch(monkeypatch)
    for step in itertools.count():
        user = enabled(workdir / str(step), kill_switch=kill_switch)
        add_new_vault(user)
        kill_switch.steps, kill_switch.at = [], step
        try:
            user.phone().recover_with_password(PASSWORD)
            break
        except Killed:
            in_old = user.previous.active is not None
        code = user.phone().status(ask_vault=True).lock.code
        assert code == "move-due" or (code == "held" and not in_old)
        user.phone().recover_with_password(PASSWORD)
        assert user.previous.active is None
        assert Client(user.vault, None).recover(PASSWORD.encode()) == user.key()
        assert user.phone().status(ask_vault=True).lock.code == "held"
    assert step > 30


def test_nightly_backups_ask_for_the_password_until_the_key_has_moved(user):
    user.phone("tablet").recover_with_password(PASSWORD)
    add_new_vault(user)
    assert nightly(user) == "move-due"
    user.phone().recover_with_password(PASSWORD)
    assert (nightly(user), nightly(user, "tablet")) == ("held", "held")
    assert user.phone().check_password(PASSWORD)


def test_a_new_password_moves_the_key_too(user):
    add_new_vault(user)
    user.phone().change_password(OTHER_PASSWORD)
    assert user.previous.active is None
    user.phone("new").recover_with_password(OTHER_PASSWORD)
    assert whole(user.phone("new"))


def test_switching_to_digits_deletes_the_key_in_the_previous_vault(user):
    add_new_vault(user)
    user.phone().confirm_digits(user.phone().switch_to_digits())
    assert (user.previous.active, user.vault.active) == (None, None)


@pytest.mark.parametrize("code", ["held", "gone", "reverted"])
def test_the_owner_learns_what_a_restore_has_lost_and_can_repair_it(user, code):
    first = user.vault.record
    user.phone().change_password(OTHER_PASSWORD)
    restore(user.vault, {"held": user.vault.record, "gone": None, "reverted": first}[code])
    assert (nightly(user), nightly(user)) == (code, code)
    user.phone().change_password(OTHER_PASSWORD)
    assert nightly(user) == "held"
    user.phone("new").recover_with_password(OTHER_PASSWORD)


def test_a_leaked_key_that_a_restore_brought_back_can_be_replaced(user):
    backup = user.vault.record
    user.phone().new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    restore(user.vault, backup)
    assert nightly(user) == "reverted"
    with pytest.raises(errors.AlreadyEnabled, check=advises("--replace")):
        user.phone().change_password(OTHER_PASSWORD)
    user.phone().change_password(OTHER_PASSWORD, replace=True)
    user.phone("new").recover_with_password(OTHER_PASSWORD)
    assert whole(user.phone("new"))


def test_a_registration_that_a_restore_brought_back_is_not_mistaken_for_the_interrupted_one(user):
    def die_at_put(call, answer):
        if call.step == "put":
            raise Killed
        return answer()

    backup = user.vault.record
    Client(user.vault, None).delete()
    user.vault.interfere = die_at_put
    with pytest.raises(Killed):
        user.phone().new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    user.vault.interfere = None
    restore(user.vault, backup)
    user.phone().finish()
    assert Client(user.vault, None).recover(PASSWORD.encode()) == user.key()


def test_a_phone_that_has_moved_another_key_does_not_treat_it_as_its_own(user):
    Client(user.vault, None).register(OTHER_PASSWORD.encode())
    add_new_vault(user)
    with pytest.raises(errors.AlreadyEnabled, match="another key"):
        user.phone().recover_with_password(OTHER_PASSWORD)
    assert nightly(user) == "replaced"
    with pytest.raises(errors.AlreadyEnabled):
        user.phone().change_password(PASSWORD, check_strength=False)


def test_a_tablet_knows_its_key_after_a_move_that_was_killed(user):
    def die_at_delete(call, answer):
        if call.step == "delete":
            raise Killed
        return answer()

    user.phone("tablet").recover_with_password(PASSWORD)
    add_new_vault(user)
    user.previous.interfere = die_at_delete
    with pytest.raises(Killed):
        user.phone("tablet").recover_with_password(PASSWORD)
    assert nightly(user, "tablet") == "move-due"
