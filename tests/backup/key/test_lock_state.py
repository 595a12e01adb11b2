"""Whether the vault still has the key is asked, saved and reported with the next step."""

from __future__ import annotations

import time

import pytest

from quorumvault import errors as vault_errors
from quorumvault.backup import errors
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser


@pytest.fixture
def user(workdir):
    return BackupUser(workdir)


def enabled(user: BackupUser):
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    return phone


def deleted_elsewhere(user: BackupUser) -> None:
    tablet = user.phone("tablet")
    tablet.recover_with_password(PASSWORD)
    tablet.confirm_digits(tablet.switch_to_digits())


def guessed_ten_times(user: BackupUser) -> None:
    thief = user.phone("thief")
    for _ in range(10):
        with pytest.raises(vault_errors.WrongPassword):
            thief.recover_with_password(OTHER_PASSWORD)


def guessed_and_destroyed(user: BackupUser) -> None:
    guessed_ten_times(user)
    user.vault.expire()


def changed_elsewhere(user: BackupUser) -> None:
    tablet = user.phone("tablet", storage=str(user.root / "other"))
    tablet.recover_with_password(PASSWORD)
    tablet.change_password(OTHER_PASSWORD)


LOST = {
    "gone": deleted_elsewhere,
    "exhausted": guessed_ten_times,
    "destroyed": guessed_and_destroyed,
    "replaced": changed_elsewhere,
}


@pytest.mark.parametrize("how", LOST)
def test_a_key_that_the_vault_no_longer_has_is_reported_with_the_next_step(user, how):
    phone = enabled(user)
    assert phone.status(ask_vault=True).lock.code == "held"
    LOST[how](user)
    code = "exhausted" if how == "destroyed" else how
    lock = phone.status(ask_vault=True).lock
    assert lock.code == code
    assert "hange the password on this device" in lock.warning
    made = phone.create([user.data])
    assert (made.generation, made.lock.code, made.lock.warning) == (2, code, lock.warning)
    assert phone.verify().files == 2
    # It is not forgotten while the vault is away.
    user.vault.down = {1, 2, 3, 4, 5}
    assert user.phone().status().lock.code == code
    assert user.phone().status(ask_vault=True).lock.warning.startswith(lock.warning)


@pytest.mark.parametrize("how", ["gone", "exhausted", "destroyed"])
def test_changing_the_password_locks_the_key_again(user, how):
    phone = enabled(user)
    LOST[how](user)
    phone.change_password(OTHER_PASSWORD)
    assert phone.status(ask_vault=True).lock.code == "held"
    assert phone.create([user.data]).lock.warning is None
    assert user.phone("new").recover_with_password(OTHER_PASSWORD).generation == 2


def test_an_unreachable_vault_keeps_the_time_of_its_last_answer(user, monkeypatch):
    phone = enabled(user)
    known_s = phone.create([user.data]).lock.known_s
    assert abs(known_s - time.time()) < 60
    user.vault.down = {1, 2, 3, 4, 5}
    with monkeypatch.context() as patch:
        patch.setattr(time, "time", lambda: known_s + 90_000.0)
        lock = phone.create([user.data]).lock
    assert (lock.code, lock.known_s, lock.safety) == ("unknown", known_s, "unconfirmed")
    assert "cannot be reached" in lock.no_answer
    assert phone.status(ask_vault=True).lock == lock


@pytest.mark.parametrize("broken", ["no vault", "a token that cannot be renewed"])
def test_a_complete_backup_is_reported_even_if_the_vault_query_fails(user, broken):
    enabled(user)

    def fail(path):
        raise RuntimeError("canary")

    phone = user.phone(vault=None if broken == "no vault" else fail)
    made = phone.create([user.data])
    assert (made.generation, made.lock.code) == (2, "unknown")
    assert made.lock.no_answer == (None if broken == "no vault" else "RuntimeError")
    cause = "the app has not passed `vault` to `Backup`" if broken == "no vault" else "RuntimeError"
    assert f"({cause})" in made.lock.warning


def test_the_vault_is_asked_only_about_a_key_with_a_password(user):
    def unwanted(path):
        raise AssertionError("the vault was opened")

    phone = user.phone(vault=unwanted)
    assert phone.status(ask_vault=True).lock is None
    phone.enable_with_digits(phone.make_digits())
    assert phone.create([user.data]).lock is None
    assert phone.status(ask_vault=True).lock is None


def test_asking_costs_no_guess_and_one_request(user):
    phone = enabled(user)
    with pytest.raises(vault_errors.WrongPassword):
        user.phone("new").recover_with_password(OTHER_PASSWORD)
    before = len(user.requests())
    phone.status(ask_vault=True)
    assert user.requests()[before:] == ["GET /v1/record"]
    assert phone.guesses() == 9


def test_a_new_key_is_known_to_be_locked(user):
    phone = enabled(user)
    assert (
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True).lock.code
        == "held"
    )
    phone.confirm_digits(phone.switch_to_digits())
    assert phone.status().lock is None
    phone.switch_to_password(PASSWORD)
    status = user.phone().status()
    assert (status.lock.code, status.lock.known_s is None) == ("unknown", False)
    with pytest.raises(errors.NotEnabled):
        user.phone("off").create([user.data])
