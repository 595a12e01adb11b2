"""A registration that an undone deletion brings back counts only for the key that it locks."""

from __future__ import annotations

import copy
from unittest.mock import Mock

import pytest

from quorumvault.backup.key.manager import KeyManager
from quorumvault.errors import Unavailable
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.recoveries import lost, serve


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    return user


def new_key(user, name="phone"):
    user.phone(name).new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)


def enable(user):
    user.phone().disable(delete_copies=False, give_up_key=True)
    user.phone().enable_with_password(OTHER_PASSWORD)


def switch_to_password(user):
    user.phone().disable(delete_copies=False, give_up_key=True)
    user.phone().enable_with_digits(user.phone().make_digits())
    user.phone().switch_to_password(OTHER_PASSWORD)


@pytest.mark.parametrize("register", [new_key, enable, switch_to_password])
def test_it_does_not_pass_for_an_interrupted_registration_of_another_key(user, register):
    earlier = user.key()
    user.vault.hide()
    serve(user.vault, put=lost)
    with pytest.raises(Unavailable):
        register(user)
    serve(user.vault)
    user.vault.undo()
    status = user.phone().finish()
    assert Client(user.vault, None).recover(PASSWORD) == earlier
    assert (status.mode == "password") is (user.key() == earlier)
    if register is new_key:
        assert user.phone().create([user.data]).lock.safety == "safe"


def test_a_new_key_that_the_device_has_not_taken_does_not_pass_for_its_current_one(user):
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(KeyManager, "_complete", Mock(side_effect=Killed))
        new_key(user)
    user.vault.hide()
    user.phone().finish()
    user.vault.undo()
    assert Client(user.vault, None).recover(OTHER_PASSWORD) != user.key()
    assert user.phone().create([user.data]).lock.safety == "at-risk"


def test_a_former_key_that_a_restore_and_an_undo_bring_back_is_not_the_current_one(user):
    user.phone("tablet").recover_with_password(PASSWORD)
    user.vault.hide()
    backed_up = copy.deepcopy(user.vault.record)
    new_key(user, "tablet")
    user.phone().recover_with_password(OTHER_PASSWORD)
    user.vault.restore(backed_up)
    assert user.phone().create([user.data]).lock.code == "gone"
    user.vault.undo()
    assert Client(user.vault, None).recover(PASSWORD) != user.key()
    assert user.phone().create([user.data]).lock.safety == "at-risk"
