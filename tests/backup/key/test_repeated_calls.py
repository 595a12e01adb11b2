"""An app's repeats register one typed password only once, because each time adds guesses (I6)."""

from __future__ import annotations

import contextlib
import time

import pytest

from quorumvault import AlreadyRegistered, Superseded, Unavailable, WrongPassword
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser
from tests.support.sdk.client import Client

pytestmark = pytest.mark.slow

CALLS = {
    "enable": lambda user, password: user.phone().enable_with_password(password),
    "change": lambda user, password: user.phone().change_password(password),
    "switch": lambda user, password: user.phone().switch_to_password(password),
    "new-key": lambda user, password: user.phone().new_key(
        [user.data], password=password, no_other_storage=True
    ),
    "leak": lambda user, password: user.phone().new_key(
        [user.data], password=password, leaked=True
    ),
}


def after_lost_answers(root, name: str, step: str = "put") -> BackupUser:
    """The call has failed, because the answers to this step were lost."""
    user = BackupUser(root)
    if name == "switch":
        user.phone().enable_with_digits(user.phone().make_digits())
    elif name != "enable":
        user.phone().enable_with_password(PASSWORD)
    user.vault.calls.clear()
    user.vault.two_step = {1, 2, 3, 4, 5}

    def lose(call, answer):
        reply = answer()
        return None if call.step == step else reply

    user.vault.interfere = lose
    with pytest.raises(Unavailable):
        CALLS[name](user, OTHER_PASSWORD)
    user.vault.interfere = None
    return user


def registrations(user: BackupUser) -> int:
    return len({call.path_id for call in user.vault.calls if call.step == "put"})


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.parametrize("step", ["put", "activation"])
@pytest.mark.parametrize(("password", "expected"), [(OTHER_PASSWORD, 1), (PASSWORD, 2)])
@pytest.mark.sample(4)
def test_a_repeat_registers_again_only_with_another_password(
    workdir, name, step, password, expected
):
    user = after_lost_answers(workdir, name, step)
    assert CALLS[name](user, password).doubts == ()
    assert registrations(user) == expected
    assert user.phone().check_password(password)
    assert Client(user.vault, None).recover(password) == user.key()
    user.phone().change_password(password)
    assert registrations(user) == expected + 1


@pytest.mark.parametrize("name", ["change", "new-key", "leak"])
@pytest.mark.sample(1)
def test_a_repeat_registers_nothing_after_a_backup_has_finished_the_change(workdir, name):
    user = after_lost_answers(workdir, name)
    user.phone().create([user.data])
    CALLS[name](user, OTHER_PASSWORD)
    assert registrations(user) == 1


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.parametrize("fate", ["deleted", "exhausted"])
@pytest.mark.sample(2)
def test_only_the_user_can_start_again_after_the_registration_is_spent(workdir, name, fate):
    user = after_lost_answers(workdir, name, "activation")
    if fate == "deleted":
        Client(user.vault, None).delete()
    for _ in range(10 if fate == "exhausted" else 0):
        with contextlib.suppress(WrongPassword):
            Client(user.vault, None).recover(b"wrong")
    with pytest.raises(Superseded):
        CALLS[name](user, OTHER_PASSWORD)
    assert registrations(user) == 1
    CALLS[name if fate == "deleted" else "change"](user, OTHER_PASSWORD)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key()


def test_a_call_after_finish_is_no_repeat(workdir):
    user = after_lost_answers(workdir, "leak")
    user.phone().finish()
    key = user.key()
    CALLS["leak"](user, OTHER_PASSWORD)
    assert user.key() != key


def test_a_call_days_later_is_no_repeat(workdir, monkeypatch):
    user = after_lost_answers(workdir, "change")
    Client(user.vault, None).delete()
    later = time.time() + 2 * 86_400
    monkeypatch.setattr(time, "time", lambda: later)
    CALLS["change"](user, OTHER_PASSWORD)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key()


@pytest.mark.parametrize(("first", "second"), [("change", "new-key"), ("new-key", "leak")])
def test_a_call_that_asks_for_more_is_no_repeat(workdir, first, second):
    user = after_lost_answers(workdir, first)
    user.phone().create([user.data])
    key = user.key()
    CALLS[second](user, OTHER_PASSWORD)
    assert user.key() != key


def test_a_change_of_password_spares_a_key_that_another_device_has_just_registered(tmp_path):
    user = BackupUser(tmp_path)
    user.phone().enable_with_password(PASSWORD)

    def overtake(call, answer):
        if call.step == "start":
            user.vault.interfere = None
            Client(user.vault, None).register(b"other", b"another key")
        return answer()

    user.vault.interfere = overtake
    with pytest.raises(AlreadyRegistered):
        user.phone().change_password(OTHER_PASSWORD)
    assert Client(user.vault, None).recover(b"other") == b"another key"
