"""The app is killed at every durable step of each change of the key, and no complete backup is
lost.

For each operation, the app is killed between any two steps in turn. Afterwards the device has
either the old state or the new one. The app finishes the change or reports what is left, and no key
is deleted while a complete backup needs it.
"""

from __future__ import annotations

import contextlib
import itertools
import shutil
from collections.abc import Callable, Iterator
from copy import deepcopy
from pathlib import Path

import pytest

from quorumvault import errors as vault_errors
from quorumvault.backup.client import Backup
from quorumvault.backup.errors import AlreadyEnabled, DeviceStateError, NotEnabled
from tests.support.backup.phones import (
    MESSAGES,
    OTHER_PASSWORD,
    PASSWORD,
    BackupUser,
    KillSwitch,
    lose_vault_during_new_key,
    restored,
    whole,
)
from tests.support.sampling import strides
from tests.support.sdk.client import Killed

pytestmark = pytest.mark.slow

THIRD_PASSWORD = "lantern quartz eleven meadows"


def put_back(user: BackupUser, saved: Path) -> None:
    """Folders and the user's files keep their inodes: the client would notice copies."""
    for path in sorted(user.root.rglob("*"), reverse=True):
        if path.is_relative_to(user.data):
            continue
        if not path.is_dir():
            path.unlink()
        elif not (saved / path.relative_to(user.root)).exists():
            path.rmdir()
    shutil.copytree(saved, user.root, dirs_exist_ok=True)


class KillSweep:
    """Repeats the same operation from the same state, and kills it one step later each time."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch, stride: int = 1) -> None:
        self._root = root
        self._stride = stride
        self._monkeypatch = monkeypatch

    def each(
        self,
        begin: Callable[[BackupUser], object],
        work: Callable[[Backup], object],
        *,
        least: int = 10,
    ) -> Iterator[tuple[BackupUser, str]]:
        """Yield the user after each kill, with the step of the kill; `begin` is not killed."""
        first, saved = BackupUser(self._root / "user"), self._root / "saved"
        begin(first)
        shutil.copytree(first.root, saved)
        shutil.rmtree(saved / first.data.name)
        for at in itertools.count(step=self._stride):
            user = deepcopy(first)
            user.kill_switch = KillSwitch(at)
            with self._monkeypatch.context() as patch:
                user.kill_switch.watch(patch)
                with contextlib.suppress(Killed):
                    work(user.phone())
                    break
                yield user, user.kill_switch.steps[-1]
            put_back(user, saved)
        assert at >= least, "hardly a step was seen"


@pytest.fixture
def sweep(workdir, monkeypatch):
    return KillSweep(workdir, monkeypatch)


@pytest.fixture(params=strides(3))
def sampled_sweep(request, workdir, monkeypatch):
    """For tests whose ends need no particular step: only a release kills at every step."""
    return KillSweep(workdir, monkeypatch, request.param)


def nothing(user: BackupUser) -> None:
    """Prepare nothing: the phone is new."""


def by_password(user: BackupUser) -> None:
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])


def by_digits(user: BackupUser) -> None:
    phone = user.phone()
    phone.enable_with_digits(phone.make_digits())
    phone.create([user.data])


def opens(user: BackupUser, *passwords: str) -> list[str]:
    """The passwords among these with which a new phone can restore the complete backup."""
    good = []
    for password in passwords:
        new = user.phone(user.fresh("new").name)
        with contextlib.suppress(vault_errors.WrongPassword, vault_errors.NotRegistered):
            new.recover_with_password(password)
            assert whole(new)
            good.append(password)
    return good


def digits_open(user: BackupUser, digits: str) -> bool:
    new = user.phone(user.fresh("by-digits").name, vault=unwanted)
    new.recover_with_digits(digits)
    return whole(new)


def unwanted(path: Path):
    raise AssertionError("the vault was opened")


def registrations(user: BackupUser) -> int:
    """The number of different registrations sent to the vault."""
    return len({c.body["record"] for c in user.vault.calls if c.method == "PUT"})


# ---------------------------------------------------------------- enabling


def test_an_interrupted_enabling_by_password_is_complete_or_has_no_effect(sweep):
    ends = set()
    for user, step in sweep.each(nothing, lambda phone: phone.enable_with_password(PASSWORD)):
        told = user.phone().status()
        after = user.phone().finish()
        assert after.unfinished is None, step
        assert registrations(user) <= 1, step
        ends.add((told.unfinished is not None, after.mode))
        if after.mode == "off":
            assert (user.key(), user.next_key()) == (None, None), step
            assert user.vault.record is None or user.vault.record.active is None, step
            user.phone().enable_with_password(PASSWORD)
        assert user.next_key() is None
        user.phone().create([user.data])
        assert opens(user, PASSWORD) == [PASSWORD], step
    assert ends == {(False, "off"), (True, "off"), (True, "password"), (False, "password")}


def test_after_an_interrupted_enabling_the_password_typed_last_counts(sampled_sweep):
    for user, step in sampled_sweep.each(
        nothing, lambda phone: phone.enable_with_password(PASSWORD)
    ):
        if user.phone().status().mode == "password":  # only the last answer was lost
            continue
        user.phone().enable_with_password(OTHER_PASSWORD)
        user.phone().create([user.data])
        assert opens(user, PASSWORD, OTHER_PASSWORD) == [OTHER_PASSWORD], step


def test_a_backup_first_finishes_an_interrupted_enabling_that_reached_the_vault(sampled_sweep):
    for user, step in sampled_sweep.each(
        nothing, lambda phone: phone.enable_with_password(PASSWORD)
    ):
        with contextlib.suppress(NotEnabled):
            user.phone().create([user.data])
        status = user.phone().status()
        assert (status.mode, status.generation) in {("off", 0), ("password", 1)}, step
        if status.generation:
            assert opens(user, PASSWORD) == [PASSWORD], step


def test_enabling_by_digits_resumes_with_the_same_digits(sweep):
    shown = []

    def enable(phone: Backup) -> None:
        shown.append(phone.make_digits())
        phone.enable_with_digits(shown[-1])

    for user, step in sweep.each(nothing, enable, least=5):
        phone = user.phone(vault=unwanted)
        phone.finish()
        if phone.status().mode == "off":
            if shown:  # the user has already written down these digits
                assert phone.make_digits() == shown[-1], step
            phone.enable_with_digits(phone.make_digits())
        assert user.next_key() is None
        phone.create([user.data])
        assert digits_open(user, user.key().hex()), step
        assert user.requests() == []
        shown.clear()


# ---------------------------------------------------------------- the lock


def test_of_two_passwords_exactly_one_opens_the_backup(sweep):
    found = set()
    for user, step in sweep.each(by_password, lambda phone: phone.change_password(OTHER_PASSWORD)):
        key = user.key()
        assert user.phone().finish().unfinished is None
        assert user.key() == key
        good = opens(user, PASSWORD, OTHER_PASSWORD)
        assert len(good) == 1, step
        found.add(good[0])
        assert registrations(user) <= 2, step
        user.phone().create([user.data])
        user.phone().change_password(THIRD_PASSWORD)
        assert opens(user, *good, THIRD_PASSWORD) == [THIRD_PASSWORD], step
    assert found == {PASSWORD, OTHER_PASSWORD}


def test_a_nightly_backup_needs_no_vault_though_a_change_of_password_is_unfinished(sampled_sweep):
    for user, step in sampled_sweep.each(
        by_password, lambda phone: phone.change_password(OTHER_PASSWORD)
    ):
        user.vault.down = {1, 2, 3, 4, 5}
        assert user.phone(vault=None).create([user.data]).generation == 2, step
        assert user.phone().create([user.data]).generation == 3, step


def test_switching_to_digits_leaves_password_or_digits_and_no_orphaned_vault_record(sweep):
    def switch(phone: Backup) -> None:
        phone.confirm_digits(phone.switch_to_digits())

    ends = set()
    for user, step in sweep.each(by_password, switch):
        key = user.key()
        after = user.phone().finish()
        ends.add(after.mode)
        assert user.key() == key
        if after.mode == "digits":
            if after.unfinished is not None:
                switch(user.phone())
            assert user.phone().status().unfinished is None
            assert user.vault.record.active is None, step
        else:
            assert opens(user, PASSWORD) == [PASSWORD], step
        assert digits_open(user, key.hex()), step
        user.phone().create([user.data])
    assert ends == {"password", "digits"}


def test_switching_to_a_password_leaves_digits_or_a_password(sweep):
    ends = set()
    for user, step in sweep.each(by_digits, lambda phone: phone.switch_to_password(PASSWORD)):
        key = user.key()
        after = user.phone().finish()
        ends.add(after.mode)
        assert after.unfinished is None
        assert user.key() == key
        if after.mode == "digits":
            assert user.vault.record is None or user.vault.record.active is None, step
            user.phone().switch_to_password(PASSWORD)
        assert opens(user, PASSWORD) == [PASSWORD], step
        assert digits_open(user, key.hex()), step
    assert ends == {"password", "digits"}


# ---------------------------------------------------------------- a new key


@pytest.mark.parametrize("leaked", [False, True])
@pytest.mark.sample(1)
def test_a_new_key_by_password_never_leaves_a_backup_inaccessible(sampled_sweep, leaked):
    keys, ends = set(), set()
    for user, step in sampled_sweep.each(
        by_password,
        lambda phone: phone.new_key(
            [phone_data(phone)], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True
        ),
    ):
        assert whole(user.phone()), step  # this phone can read the backup
        user.phone().finish()
        assert opens(user, PASSWORD, OTHER_PASSWORD), step  # and so can a new phone
        assert whole(user.phone()), step
        status = user.phone().status()
        ends.add(status.unfinished is None)
        if status.unfinished is not None:
            assert opens(user, PASSWORD, OTHER_PASSWORD) == [PASSWORD], step
            user.phone().create([user.data])  # the backup still uses the old key
            user.phone().new_key(
                [user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True
            )
            assert opens(user, PASSWORD, OTHER_PASSWORD) == [OTHER_PASSWORD], step
        assert user.phone().status().unfinished is None
        backups = [each.generation for each in user.phone().list()]
        if backups != [1]:  # otherwise it was killed before it began
            assert (1 in backups, len(user.folders_in_use())) == (
                (False, 1) if leaked else (True, 2)
            ), step
            assert len([*user.storage.glob("*/moved")]) == 1, step
        assert user.next_key() is None
        keys.add(user.key())
    assert ends == {True, False}


def phone_data(phone: Backup) -> Path:
    return phone._parts.device.folder.parent / "data"


def test_a_new_key_can_be_abandoned_until_it_is_locked(sampled_sweep):
    for user, step in sampled_sweep.each(
        by_password,
        lambda phone: phone.new_key(
            [phone_data(phone)], password=OTHER_PASSWORD, no_other_storage=True
        ),
    ):
        user.phone().abandon()
        assert user.phone().status().unfinished is None
        [password] = opens(user, PASSWORD, OTHER_PASSWORD)
        user.phone().finish()
        assert len(user.key_folders()) == (1 if password == PASSWORD else 2), step
        assert user.next_key() is None


@pytest.mark.parametrize("lock", ["password", "digits"])
def test_an_older_copy_of_the_profile_does_not_abandon_the_valid_key(workdir, lock):
    user = BackupUser(workdir)
    phone, copy = user.phone(), workdir / "copy"
    if lock == "password":
        by_password(user)
        lose_vault_during_new_key(user, phone)
        user.vault.down = set()
    else:
        by_digits(user)
        phone.make_digits()
    shutil.copytree(workdir / "phone", copy)
    if lock == "password":
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    else:
        phone.new_key([user.data], digits=phone.make_digits())
    digits = user.key().hex()
    stored = sorted(user.storage.rglob("*"))
    shutil.rmtree(workdir / "phone")
    copy.rename(workdir / "phone")
    with pytest.raises(DeviceStateError, match="nothing was removed"):
        user.phone().abandon()
    assert sorted(user.storage.rglob("*")) == stored
    if lock == "password":
        user.phone().recover_with_password(OTHER_PASSWORD)
    else:
        user.phone().recover_with_digits(digits)
    assert whole(user.phone())
    assert user.phone().status().unfinished is None


def test_a_new_key_can_be_abandoned_before_there_is_any_backup(workdir):
    user = BackupUser(workdir)
    phone = user.phone()
    phone.enable_with_digits(phone.make_digits())
    phone.make_digits()
    assert phone.abandon().unfinished is None


def test_a_new_key_by_digits_never_leaves_a_backup_inaccessible(sampled_sweep):
    def work(phone: Backup) -> None:
        phone.new_key([phone_data(phone)], digits=phone.make_digits())

    for user, step in sampled_sweep.each(by_digits, work):
        before = user.key()
        phone = user.phone(vault=unwanted)
        assert whole(phone), step
        phone.finish()
        assert digits_open(user, user.key().hex()), step
        if user.key() == before:
            phone.new_key([user.data], digits=phone.make_digits())
        assert phone.verify(generation=1).files == len(MESSAGES), step
        assert digits_open(user, user.key().hex()), step
        assert (user.next_key(), user.requests()) == (None, [])


# ---------------------------------------------------------------- turning off


@pytest.mark.parametrize("delete_copies", [True, False])
def test_an_interrupted_disable_is_finished_only_by_another_disable(sweep, delete_copies):
    ends = set()
    for user, step in sweep.each(
        by_password,
        lambda phone: phone.disable(
            delete_copies=delete_copies, no_other_device=True, delete_vault_key=True
        ),
    ):
        after = user.phone().finish()
        ends.add((after.mode, after.disabling))
        if after.mode == "password":
            user.phone().disable(
                delete_copies=delete_copies, no_other_device=True, delete_vault_key=True
            )
        assert user.phone().status().unfinished is None, step
        assert (user.key(), user.next_key()) == (None, None), step
        assert user.vault.record.active is None, step
        assert len(user.key_folders()) == (0 if delete_copies else 1), step
    assert ends == {("password", True), ("password", False)}


@pytest.mark.sample(1)
@pytest.mark.parametrize("delete_copies", [True, False])
def test_backups_continue_after_an_interrupted_disable_which_can_be_abandoned(sweep, delete_copies):
    kept = 0
    for user, step in sweep.each(
        by_password,
        lambda phone: phone.disable(
            delete_copies=delete_copies, no_other_device=True, delete_vault_key=True
        ),
    ):
        if not user.phone().status().disabling or user.key() is None:
            continue
        kept += 1
        assert user.phone().create([user.data]).files == len(MESSAGES), step
        assert user.phone().abandon().unfinished is None, step
        if user.phone().status(ask_vault=True).lock.code != "held":
            user.phone().change_password(PASSWORD)
        assert opens(user, PASSWORD) == [PASSWORD], step
        assert user.phone().create([user.data]).lock.code == "held", step
    assert kept > 5


def with_a_tablet(user: BackupUser) -> Backup:
    by_password(user)
    tablet = user.phone("tablet")
    tablet.recover_with_password(PASSWORD)
    tablet.create([user.data])
    return tablet


def test_disable_never_costs_another_device_its_backup_or_its_password(sampled_sweep):
    for user, step in sampled_sweep.each(
        with_a_tablet,
        lambda phone: phone.disable(delete_copies=True, no_other_device=True),
        least=5,
    ):
        user.phone().disable(delete_copies=True, no_other_device=True)
        assert [each.name for each in user.phone("tablet").devices()] == ["tablet"], step
        assert (user.key(), opens(user, PASSWORD)) == (None, [PASSWORD]), step


def test_abandoning_a_disable_brings_back_the_unfinished_new_key(workdir):
    user = BackupUser(workdir)
    by_password(user)
    lose_vault_during_new_key(user, user.phone())
    with pytest.raises(vault_errors.Unavailable):
        user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    phone = user.phone()
    assert phone.status().disabling
    for call in (
        lambda: phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True),
        lambda: phone.change_password(OTHER_PASSWORD),
    ):
        with pytest.raises(AlreadyEnabled, match="turning backups off was interrupted"):
            call()
    assert phone.create([user.data]).generation == 3
    assert "new key" in phone.abandon().unfinished
    user.vault.down = set()
    phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert opens(user, OTHER_PASSWORD) == [OTHER_PASSWORD]


def test_an_interrupted_enabling_can_be_disabled_and_leaves_nothing(sampled_sweep):
    for user, step in sampled_sweep.each(
        nothing, lambda phone: phone.enable_with_password(PASSWORD)
    ):
        status = user.phone().status()
        if status.mode == "off" and status.unfinished is None:
            user.phone().finish()
        else:
            user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
        assert (user.key(), user.next_key()) == (None, None), step
        assert user.vault.record is None or user.vault.record.active is None, step


# ---------------------------------------------------------------- recovering


def test_recovering_may_be_repeated_and_costs_no_guess(sampled_sweep):
    def begin(user: BackupUser) -> None:
        old = user.phone("old")
        old.enable_with_password(PASSWORD)
        old.create([user.data])

    for user, step in sampled_sweep.each(
        begin, lambda phone: phone.recover_with_password(PASSWORD)
    ):
        phone = user.phone()
        assert phone.recover_with_password(PASSWORD).key_present, step
        assert phone.guesses() == 10, step
        assert restored(phone, user.fresh("back")) == MESSAGES
        assert phone.create([user.data]).generation == 2


def test_recovering_by_digits_may_be_repeated(sweep):
    def begin(user: BackupUser) -> None:
        old = user.phone("old")
        old.enable_with_digits(old.make_digits())
        old.create([user.data])

    def recover(phone: Backup) -> None:
        digits = (phone._parts.device.folder.parent / "old" / "key.current").read_bytes().hex()
        phone.recover_with_digits(digits)

    for user, step in sweep.each(begin, recover, least=2):
        recover(user.phone(vault=unwanted))
        assert restored(user.phone(), user.fresh("back")) == MESSAGES, step


@pytest.mark.parametrize("leaked", [False, True])
def test_taking_the_new_key_of_another_device_may_be_repeated(sampled_sweep, leaked):
    def begin(user: BackupUser) -> None:
        by_digits(user)
        tablet = user.phone("tablet")
        tablet.recover_with_digits(user.key().hex())
        tablet.new_key([user.data], digits=tablet.make_digits(), leaked=leaked)

    def recover(phone: Backup) -> None:
        phone.recover_with_digits(
            (phone_data(phone).parent / "tablet/key.current").read_bytes().hex()
        )

    for user, step in sampled_sweep.each(begin, recover, least=3):
        recover(user.phone())
        assert user.phone().create([user.data]).device == "phone", step
        assert len(user.phone().list()) == (2 if leaked else 3), step
