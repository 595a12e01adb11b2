"""An old phone neither deletes nor replaces a password because of an interrupted call."""

from __future__ import annotations

import contextlib

import pytest

from chaos.conformance.vault import SEATS
from quorumvault import StateFileError, Unavailable
from quorumvault.backup import BackupError
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser
from tests.support.sdk.client import Client

pytestmark = pytest.mark.slow

INTENTIONS = {
    "switch": lambda phone, _: phone.confirm_digits(phone.switch_to_digits()),
    "disable": lambda phone, _: phone.disable(delete_copies=False, delete_vault_key=True),
    "change": lambda phone, _: phone.change_password(OTHER_PASSWORD),
    "new-key": lambda phone, user: phone.new_key(
        [user.data], password=OTHER_PASSWORD, no_other_storage=True
    ),
}
OTHER_CALLS = {
    "create": lambda phone, user: phone.create([user.data]),
    "finish": lambda phone, _: phone.finish(),
    "abandon": lambda phone, _: phone.abandon(),
    "show-digits": lambda phone, _: phone.show_digits(),
    "make-digits": lambda phone, _: phone.make_digits(),
    "recover": lambda phone, _: phone.recover_with_password(PASSWORD),
    "recover-digits": lambda phone, user: phone.recover_with_digits(user.key("new").hex()),
}


def interrupt(user: BackupUser, intention: str, lost=("activation", "delete")) -> None:
    user.vault.interfere = lambda call, answer: None if call.step in lost else answer()
    with pytest.raises(Unavailable):
        INTENTIONS[intention](user.phone(), user)
    user.vault.interfere = None


def warns(user: BackupUser) -> bool:
    return "password-remains" in {each.code for each in user.phone().create([user.data]).notices}


def survives(user: BackupUser, call: str) -> bool:
    """Whether the password, which a new phone uses, outlives this call of the old phone."""
    user.phone("new").recover_with_password(PASSWORD)
    with contextlib.suppress(BackupError):
        OTHER_CALLS[call](user.phone(), user)
    return Client(user.vault, None).recover(PASSWORD) == user.key("new")


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    return user


@pytest.mark.parametrize("call", OTHER_CALLS)
@pytest.mark.parametrize("intention", INTENTIONS)
@pytest.mark.sample(4)
def test_a_password_in_use_outlives_an_interrupted_change(user, intention, call):
    interrupt(user, intention)
    assert survives(user, call)
    assert warns(user) == (intention == "switch" and call != "abandon")


@pytest.mark.parametrize("call", OTHER_CALLS)
@pytest.mark.sample(2)
def test_a_password_in_use_outlives_the_disabling_of_an_interrupted_enabling(workdir, call):
    def lose_answer(request, answer):
        reply = answer()
        return None if request.step == "put" else reply

    user = BackupUser(workdir)
    user.vault.interfere = lose_answer
    with pytest.raises(Unavailable):
        user.phone().enable_with_password(PASSWORD)
    interrupt(user, "disable")
    assert survives(user, call)
    if user.phone().status().disabling:
        assert user.phone().disable(delete_copies=False, delete_vault_key=True).record_deleted


@pytest.mark.parametrize("intention", ["switch", "disable"])
def test_the_user_can_finish_an_interrupted_switch(user, intention, caplog):
    interrupt(user, "switch")
    interrupt(user, intention)
    assert warns(user)
    assert "password still works" in caplog.text
    INTENTIONS[intention](user.phone(), user)
    assert (user.vault.active, user.phone().status().unfinished) == (None, None)


@pytest.mark.parametrize("mode", ["password", "digits"])
def test_abandoning_a_switch_returns_to_the_password_only_if_the_vault_has_it(user, mode):
    interrupt(user, "switch")
    if mode == "digits":
        Client(user.vault, None).delete()
    after = user.phone().abandon()
    assert (after.mode, after.unfinished) == (mode, None)


def test_a_new_password_ends_an_interrupted_switch_once_it_is_registered(user):
    interrupt(user, "switch")
    user.vault.hsm_unavailable = set(SEATS)
    with pytest.raises(Unavailable):
        user.phone().switch_to_password(OTHER_PASSWORD)
    assert warns(user)
    user.vault.hsm_unavailable = set()
    user.phone().switch_to_password(OTHER_PASSWORD)
    assert not warns(user)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key()


def test_a_backup_notices_that_only_the_answer_to_the_deletion_was_lost(user):
    def lose_answer(request, answer):
        reply = answer()
        return None if request.step == "delete" else reply

    user.vault.interfere = lose_answer
    with pytest.raises(Unavailable):
        INTENTIONS["switch"](user.phone(), user)
    user.vault.interfere = lambda call, answer: answer() if call.node == 1 else None
    assert warns(user)  # one node could hide the password
    user.vault.interfere = None
    assert not warns(user)
    assert user.phone().status().unfinished is None


def asks_the_vault(user: BackupUser) -> bool:
    before = len(user.vault.calls)
    assert warns(user)
    return len(user.vault.calls) > before


def test_backups_ask_only_until_they_see_that_the_deletion_has_failed(user):
    for _ in range(2):
        interrupt(user, "switch")
        assert [asks_the_vault(user), asks_the_vault(user)] == [True, False]


def test_backups_do_not_ask_about_a_deletion_that_was_never_sent(user):
    user.vault.interfere = lambda *_: None
    with pytest.raises(Unavailable):
        INTENTIONS["switch"](user.phone(), user)
    user.vault.interfere = None
    assert not asks_the_vault(user)


@pytest.mark.parametrize("error", [RuntimeError("signed out"), StateFileError("damaged")])
def test_a_vault_that_cannot_be_opened_stops_no_backup_after_an_interrupted_switch(user, error):
    def fail(_):
        raise error

    interrupt(user, "switch")
    assert user.phone(vault=fail).create([user.data]).notices[-1].code == "password-remains"


@pytest.mark.parametrize("call", ["finish", "confirm"])
def test_a_switch_with_nothing_left_to_delete_ends_with_the_next_call(user, call):
    digits = user.key().hex()
    interrupt(user, "switch")
    Client(user.vault, None).delete()
    phone = user.phone()
    assert (phone.finish() if call == "finish" else phone.confirm_digits(digits)).mode == "digits"
    assert not warns(user)
