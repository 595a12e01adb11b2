"""A user who gives up the password cannot get it back by an undo, but any other user can."""

from __future__ import annotations

from functools import partial
from unittest.mock import Mock

import pytest

from quorumvault.backup.key.manager import KeyManager
from quorumvault.errors import Denied, SignInRequired, Unavailable
from tests.support.backup.phones import PASSWORD, BackupUser, FlowVault, whole
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.recoveries import elsewhere, lost, serve


def switch_to_digits(phone):
    phone.confirm_digits(phone.switch_to_digits())


def disable(phone):
    phone.disable(delete_copies=False, delete_vault_key=True)


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD, check_strength=False)
    user.phone().create([user.data])
    return user


@pytest.mark.parametrize("was_hidden", [False, True])
@pytest.mark.parametrize("give_up", [switch_to_digits, disable])
def test_giving_up_the_password_leaves_no_hidden_key(user, give_up, was_hidden):
    if was_hidden:
        user.vault.hide()
    give_up(user.phone())
    assert (user.vault.active, user.vault.hidden) == (None, None)


@pytest.mark.parametrize("give_up", [switch_to_digits, disable])
def test_a_repeated_call_erases_a_key_that_was_hidden_meanwhile(user, give_up):
    serve(user.vault, delete=lost)
    with pytest.raises(Unavailable):
        give_up(user.phone())
    serve(user.vault)
    user.vault.hide()
    give_up(user.phone())
    assert user.vault.hidden is None


def nightly(phone, user):
    phone.create([user.data])


def at_startup(phone, _user):
    phone.finish()


@pytest.mark.parametrize("clean_up", [nightly, at_startup])
def test_the_clean_up_after_an_interrupted_switch_erases_a_hidden_key(user, clean_up):
    serve(user.vault, delete=lost)
    with pytest.raises(Unavailable):
        switch_to_digits(user.phone())
    user.vault.hide()
    clean_up(user.phone(), user)
    assert user.phone().status().unfinished
    serve(user.vault)
    clean_up(user.phone(), user)
    assert (user.vault.hidden, user.phone().status().unfinished) == (None, None)


@pytest.mark.parametrize("is_requested", [False, True])
def test_the_clean_up_after_an_interrupted_disable_erases_only_on_request(workdir, is_requested):
    user = BackupUser(workdir)
    serve(user.vault, put=lambda answer: answer() and None)
    with pytest.raises(Unavailable):
        user.phone().enable_with_password(PASSWORD)
    serve(user.vault)
    Client(user.vault, user.root / "phone/vault.json").resume()
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(KeyManager, "end_disable", Mock(side_effect=Killed))
        user.phone().disable(delete_copies=False, delete_vault_key=is_requested)
    user.vault.hide()
    assert user.phone().finish().unfinished is None
    assert (user.vault.hidden is None) is is_requested


@pytest.mark.parametrize("give_up", [switch_to_digits, disable])
def test_a_key_stays_that_is_registered_after_the_vault_looked_empty(user, give_up):
    class Overtaken(FlowVault):
        def delete(self, **options):
            elsewhere(user.vault, Client.register)
            super().delete(**options)

    user.vault.hide()
    give_up(user.phone(vault=partial(Overtaken, user.vault, kill_switch=user.kill_switch)))
    assert user.vault.active


@pytest.mark.parametrize("was_hidden", [False, True])
def test_a_vault_whose_delete_lacks_the_argument_deletes_with_a_warning(user, was_hidden, caplog):
    class Older(FlowVault):
        def delete(self, *, only=None):
            super().delete(only=only)

    if was_hidden:
        user.vault.hide()
    disable(user.phone(vault=partial(Older, user.vault, kill_switch=user.kill_switch)))
    assert user.vault.active is None
    assert "the deletion can be undone" in caplog.text


def test_a_phone_that_has_seen_the_deletion_holds_its_key_again_after_the_undo(user, caplog):
    user.vault.hide()
    assert user.phone().status(ask_vault=True).lock.code != "held"
    user.phone().create([user.data])
    user.vault.undo()
    assert user.phone().status(ask_vault=True).lock.code == "held"
    assert user.phone().create([user.data]).lock.code == "held"
    user.phone("new").recover_with_password(PASSWORD)
    assert whole(user.phone("new"))
    assert "rollback" not in caplog.text


def test_the_nightly_backup_notices_the_undo(user):
    user.vault.hide()
    lost_code = user.phone().status(ask_vault=True).lock.code
    user.vault.undo()
    assert user.phone().create([user.data]).lock.code == "held" != lost_code


def test_a_phone_that_has_deleted_its_key_recovers_it_after_the_undo(user):
    key = user.key()
    Client(user.vault, user.root / "phone" / "vault.json").delete()
    user.vault.undo()
    user.phone().recover_with_password(PASSWORD)
    assert (user.key(), user.phone().status(ask_vault=True).lock.code) == (key, "held")


@pytest.mark.parametrize("refusal", [SignInRequired, Denied])
@pytest.mark.parametrize("give_up", [switch_to_digits, disable])
def test_an_account_without_a_key_needs_no_right_to_delete(user, give_up, refusal, caplog):
    class Closed(FlowVault):
        def delete(self, **options):
            raise refusal("this token may not delete")

    phone = user.phone(vault=partial(Closed, user.vault, kill_switch=user.kill_switch))
    user.vault.hide()
    give_up(phone)
    assert phone.status().mode != "password"
    assert "may still be undone" in caplog.text
