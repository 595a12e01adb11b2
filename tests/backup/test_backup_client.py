"""`Backup` and `AsyncBackup`: the same tests for both."""

from __future__ import annotations

import asyncio
import inspect
import shutil
from typing import Any
from uuid import uuid4

import pytest

import quorumvault.backup
import quorumvault.vault
from chaos.conformance.wire import problem
from quorumvault import errors as vault_errors
from quorumvault.backup import AsyncBackup, Backup, MemoryKeyStore, errors
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.similar_keys import _CORRECTIONS
from tests.support.backup.phones import (
    MESSAGES,
    OTHER_PASSWORD,
    PASSWORD,
    BackupUser,
    FlowVault,
    lose_vault_during_new_key,
    restored,
    whole,
)
from tests.support.backup.storage_servers import PASSWORD as WEBDAV_PASSWORD
from tests.support.backup.storage_servers import USER, s3_options
from tests.support.sdk.client import Client, Killed


class Blocking:
    """`AsyncBackup` with blocking methods: each call runs in an event loop."""

    def __init__(self, twin: AsyncBackup, loop: asyncio.AbstractEventLoop) -> None:
        self._twin = twin
        self._loop = loop

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._twin, name)

        def call(*args: Any, **options: Any) -> Any:
            made = method(*args, **options)
            return self._loop.run_until_complete(collected(made) if name == "files" else made)

        return call


async def collected(items):
    return [item async for item in items]


class AsyncBackupUser(BackupUser):
    """Phones whose app is written for an event loop."""

    loop: asyncio.AbstractEventLoop

    def phone(self, name: str = "phone", **options: Any) -> Any:
        options.setdefault("vault", lambda path: FlowVault(self.vault, path, self.kill_switch))
        storage = options.pop("storage", str(self.storage))
        return Blocking(AsyncBackup(storage, self.root / name, **options), self.loop)


@pytest.fixture(params=["blocking", "async"])
def user(request, workdir):
    if request.param == "blocking":
        yield BackupUser(workdir)
        return
    user = AsyncBackupUser(workdir)
    with asyncio.Runner() as runner:
        user.loop = runner.get_loop()
        yield user


OPPOSITE = {letter: f"{15 - int(letter, 16):x}" for letter in "0123456789abcdef"}


def without_a_digit(shown: str) -> str:
    """Not in groups, where a missing zero at the start is forgiven."""
    digits = "".join(shown.split())
    return digits[:30] + digits[31:]


def unwanted(path):
    raise AssertionError("the vault was opened")


def enabled(user: BackupUser) -> Any:
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    return phone


def with_digits(user: BackupUser) -> Any:
    phone = user.phone(vault=unwanted)
    phone.enable_with_digits(phone.make_digits())
    phone.create([user.data])
    return phone


def objects(user: BackupUser) -> dict[str, tuple[int, int]]:
    """The storage's objects, with size and time."""
    return {
        str(path): (path.stat().st_size, path.stat().st_mtime_ns)
        for path in user.storage.rglob("*")
        if path.is_file()
    }


# ---------------------------------------------------------------- a life by password


def test_backups_are_off_until_enabled_and_no_server_is_contacted(user):
    phone = user.phone(vault=unwanted)
    status = phone.status()
    assert (status.mode, status.generation, status.key_present) == ("off", 0, False)
    assert (status.unfinished, status.last_created_s) == (None, None)
    for call in (
        lambda: phone.create([user.data]),
        phone.list,
        phone.verify,
        lambda: phone.restore(user.fresh("back")),
        lambda: phone.disable(delete_copies=True, no_other_device=True),
    ):
        with pytest.raises(errors.NotEnabled, match="off on this device"):
            call()
    assert not user.storage.exists()


def test_a_lost_phone_comes_back_with_the_password_alone(user):
    phone = user.phone()
    secured = phone.enable_with_password(PASSWORD)
    assert (secured.mode, secured.doubts) == ("password", ())
    assert "lost the backup" in secured.warning
    made = phone.create([user.data])
    assert (made.files, made.generation) == (2, 1)
    assert phone.verify().files == 2
    assert [one.generation for one in phone.list()] == [1]
    assert {item.path for item in phone.files()} >= {"data/messages.db", "data/photos/one.jpg"}
    assert phone.status().last_created_s == made.created_s
    shutil.rmtree(user.root / "phone")  # the phone is lost

    new = user.phone("new")
    assert new.guesses() == 10
    status = new.recover_with_password(PASSWORD)
    assert (status.mode, status.generation, status.key_present) == ("password", 1, True)
    assert restored(new, user.fresh("back")) == MESSAGES
    assert new.create([user.data]).generation == 2


def test_a_single_file_can_be_restored(user):
    phone = enabled(user)
    phone.restore(target := user.fresh("back"), only=["data/photos/one.jpg"])
    found = [path.name for path in target.rglob("*") if path.is_file()]
    assert found == ["one.jpg"]


def test_what_the_profile_remembers_need_not_be_given_again(user):
    enabled(user)
    again = Backup(None, user.root / "phone")
    assert again.status().storage == str(user.storage)
    assert again.create([user.data]).generation == 2
    with pytest.raises(ValueError, match="no storage"):
        Backup(None, user.root / "elsewhere", vault=unwanted).recover_with_digits("0" * 64)


def test_a_weak_password_is_refused_before_any_server_is_contacted(user):
    phone = user.phone(vault=unwanted)
    for call in (phone.enable_with_password, phone.change_password, phone.switch_to_password):
        with pytest.raises(errors.WeakPassword):
            call("password1")
    with pytest.raises(errors.WeakPassword):
        phone.enable_with_password("Yourcenar-1903", hints=["Marguerite", "Yourcenar"])
    with pytest.raises(errors.WeakPassword):
        phone.new_key([user.data], password="iloveyou")
    assert not (user.root / "phone").exists()


def test_the_strength_check_can_be_switched_off(user):
    assert user.phone().enable_with_password("1234", check_strength=False).mode == "password"


@pytest.mark.parametrize("password", ["half \ud83d canary", b"", "x" * 5000])
def test_an_impossible_password_changes_nothing(user, password):
    phone = user.phone()
    with pytest.raises(ValueError, match="password") as caught:
        phone.enable_with_password(password, check_strength=False)
    chain = [caught.value, caught.value.__cause__, caught.value.__context__]
    assert not any("canary" in repr(each) + repr(vars(each)) for each in chain if each)
    assert not any(isinstance(each, UnicodeError) for each in chain)
    assert phone.status().unfinished is None
    assert (user.key(), user.next_key()) == (None, None)


def test_backups_are_not_turned_on_twice(user):
    phone = enabled(user)
    key = user.key()
    for call in (
        lambda: phone.enable_with_password(OTHER_PASSWORD),
        phone.make_digits,
        lambda: phone.enable_with_digits("0" * 64),
        lambda: phone.switch_to_password(OTHER_PASSWORD),
        lambda: phone.recover_with_digits("0" * 64),
    ):
        with pytest.raises(errors.AlreadyEnabled):
            call()
    assert user.key() == key


def test_a_key_that_is_already_in_the_vault_is_not_replaced_without_consent(user):
    enabled(user)
    new = user.phone("new")
    with pytest.raises(errors.AlreadyEnabled, match="recover it with its password"):
        new.enable_with_password(OTHER_PASSWORD)
    assert new.status().unfinished is None
    assert new.recover_with_password(PASSWORD).generation == 1
    other = user.phone("other")
    other.enable_with_password(OTHER_PASSWORD, replace=True)
    with pytest.raises(vault_errors.WrongPassword):
        user.phone("third").recover_with_password(PASSWORD)


# ---------------------------------------------------------------- guesses


def test_a_wrong_password_says_how_many_guesses_remain(user):
    enabled(user)
    new = user.phone("new")
    with pytest.raises(vault_errors.WrongPassword) as caught:
        new.recover_with_password(OTHER_PASSWORD)
    assert (caught.value.remaining, new.guesses()) == (9, 9)
    assert new.status().mode == "off"
    new.recover_with_password(PASSWORD)
    assert new.guesses() == 10


@pytest.mark.slow
@pytest.mark.parametrize("password", [PASSWORD, OTHER_PASSWORD])
def test_a_guess_of_unknown_outcome_is_repeated_not_counted_twice(user, password):
    enabled(user)
    lost = {"on": True}

    def lose(call, answer):
        if call.path == "/v1/attempts" and lost["on"]:
            answer()  # the guess is counted, but the answer is lost
            return None
        return answer()

    user.vault.interfere = lose
    new = user.phone("new")
    with pytest.raises(vault_errors.Unavailable) as caught:
        new.recover_with_password(password)
    assert caught.value.charged == "unknown"
    lost["on"] = False
    if password == PASSWORD:
        assert user.phone("new").recover_with_password(password).key_present
    else:
        with pytest.raises(vault_errors.WrongPassword) as wrong:
            user.phone("new").recover_with_password(password)
        assert wrong.value.remaining == 9
    assert len({attempt for attempt, _, _ in user.vault.evaluated}) == 1


def test_no_guess_is_spent_while_the_storage_cannot_be_reached(user):
    enabled(user)
    moved = user.storage.rename(user.root / "away")
    user.storage.write_text("not a folder")
    new = user.phone("new")
    with pytest.raises(errors.StorageError):
        new.recover_with_password(OTHER_PASSWORD)
    assert new.guesses() == 10
    user.storage.unlink()
    moved.rename(user.storage)
    new.recover_with_password(PASSWORD)


def test_ten_wrong_guesses_destroy_the_key_but_the_phone_can_register_it_again(user):
    phone = enabled(user)
    thief = user.phone("thief")
    for left in range(9, -1, -1):
        with pytest.raises(vault_errors.WrongPassword) as caught:
            thief.recover_with_password(f"a wrong guess {left}")
        assert caught.value.remaining == left
    with pytest.raises(vault_errors.Exhausted):
        thief.recover_with_password(PASSWORD)
    user.vault.expire()
    with pytest.raises(vault_errors.Locked):
        thief.recover_with_password(PASSWORD)
    assert phone.create([user.data]).generation == 2
    phone.change_password(OTHER_PASSWORD)
    assert user.phone("new").recover_with_password(OTHER_PASSWORD).generation == 2


def test_the_right_password_for_a_foreign_storage_is_reported_and_nothing_is_adopted(user):
    enabled(user)
    stranger = BackupUser(user.root / "stranger")
    with_digits(stranger)
    new = user.phone("new")
    shutil.rmtree(user.storage)
    shutil.copytree(stranger.storage, user.storage)
    with pytest.raises(errors.WrongKey):
        new.recover_with_password(PASSWORD)
    assert (new.status().mode, user.key("new")) == ("off", None)


def test_a_phone_lost_before_its_first_backup_can_be_recovered_and_resume(user):
    user.phone().enable_with_password(PASSWORD)
    new = user.phone("new")
    assert new.recover_with_password(PASSWORD).generation == 0
    assert new.create([user.data]).generation == 1


# ---------------------------------------------------------------- the vault is away


def test_an_unreachable_vault_is_reported_and_nothing_is_started(user):
    user.vault.down = {1, 2, 3, 4, 5}
    phone = user.phone()
    with pytest.raises(vault_errors.Unavailable):
        phone.enable_with_password(PASSWORD)
    assert phone.status() == user.phone("another").status()
    assert user.next_key() is None


def test_a_call_interrupted_by_a_vault_outage_is_finished_by_the_next_call(user):
    down = {"at": "put"}

    def fail(call, answer):
        return None if call.step == down["at"] else answer()

    user.vault.interfere = fail
    phone = user.phone()
    with pytest.raises(vault_errors.Unavailable):
        phone.enable_with_password(PASSWORD)
    status = phone.status()
    assert status.mode == "off"
    assert "interrupted" in status.unfinished
    with pytest.raises(vault_errors.Unavailable):
        phone.create([user.data])
    with pytest.raises(errors.NotEnabled, match="interrupted"):
        phone.verify()
    down["at"] = "nothing"
    assert phone.create([user.data]).generation == 1
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_a_refused_token_leaves_the_old_password_and_no_unfinished_work(user):
    phone = enabled(user)
    user.vault.interfere = lambda call, answer: (
        problem(401, "token") if call.method == "POST" else answer()
    )
    with pytest.raises(vault_errors.Denied):
        phone.change_password(OTHER_PASSWORD)
    assert phone.status().unfinished is None
    user.vault.interfere = None
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_an_operation_with_a_lying_vault_can_be_abandoned(user):
    phone = enabled(user)

    def lie(call, answer):
        reply = answer()
        return reply.but(content="A" * 43) if call.step == "put" else reply

    user.vault.interfere = lie
    with pytest.raises(vault_errors.Tampered):
        phone.change_password(OTHER_PASSWORD)
    with pytest.raises(vault_errors.Tampered):
        phone.finish()
    assert phone.abandon().unfinished is None
    user.vault.interfere = None
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_a_new_key_that_the_vault_already_has_cannot_be_abandoned(user):
    phone = enabled(user)

    def lie(call, answer):
        reply = answer()
        if call.node == 2 and reply.json().get("state") == "active":
            return reply.but(content="A" * 43)
        return reply

    user.vault.interfere = lie
    with pytest.raises(vault_errors.Tampered):
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    with pytest.raises(vault_errors.Tampered):  # the old registration no longer exists there
        phone.abandon()
    phone.create([user.data])
    new = user.phone("new")
    new.recover_with_password(OTHER_PASSWORD)
    assert restored(new, user.fresh("back")) == MESSAGES
    user.vault.interfere = None
    assert phone.finish().unfinished is None
    assert restored(phone, user.fresh("back")) == MESSAGES


# ---------------------------------------------------------------- a life by digits


@pytest.mark.slow
def test_with_digits_no_call_ever_contacts_the_vault(user, monkeypatch):
    phone = user.phone(vault=unwanted)
    shown = phone.make_digits()
    assert phone.status().mode == "off"
    assert phone.make_digits() == shown
    wrong = shown.replace(shown[0], "f" if shown[0] != "f" else "e", 1)
    with pytest.raises(errors.MistypedDigits, match="group 1, digit 1 is wrong") as caught:
        phone.enable_with_digits(wrong)
    assert caught.value.positions == (1,)
    secured = phone.enable_with_digits(shown.upper().replace("\n", "-"))
    assert (secured.mode, "64 digits" in secured.warning) == ("digits", True)
    phone.create([user.data])
    assert phone.guesses() is None
    assert whole(phone) if isinstance(phone, Backup) else phone.verify().files == 2
    phone.finish()
    with pytest.raises(errors.NotEnabled, match="switch to a password"):
        phone.change_password(PASSWORD)

    new = user.phone("new", vault=unwanted)
    with pytest.raises(errors.MistypedDigits, match="group 1, digit 1 is wrong"):
        new.recover_with_digits(wrong)
    with pytest.raises(errors.MistypedDigits, match="is missing"):
        new.recover_with_digits(without_a_digit(shown))
    # Trying all pairs of wrong digits takes seconds; test_digits.py does it.
    monkeypatch.setitem(_CORRECTIONS, (0, 0), _CORRECTIONS[0, 0][:-1])
    with pytest.raises(errors.WrongKey, match="or similar ones"):
        new.recover_with_digits("".join(OPPOSITE.get(letter, letter) for letter in shown))
    assert new.status().mode == "off"
    assert new.recover_with_digits(shown).generation == 1
    assert restored(new, user.fresh("back")) == MESSAGES

    fresh = new.make_digits()
    assert fresh != shown
    with pytest.raises(errors.MistypedDigits):
        new.new_key([user.data], digits=shown)
    new.new_key([user.data], digits=fresh, leaked=True)
    assert len(user.folders_in_use()) == 1
    assert user.phone("third", vault=unwanted).recover_with_digits(fresh).generation == 2
    gone = new.disable(delete_copies=True, no_other_device=True)
    assert (gone.record_deleted, gone.kept) == (False, ())
    assert user.folders_in_use() == []
    assert user.requests() == []


def test_digits_are_refused_unless_they_were_shown_first_or_match_a_backup(user):
    phone = user.phone(vault=unwanted)
    with pytest.raises(errors.NotEnabled, match="make and show them first"):
        phone.enable_with_digits("0" * 64)
    with pytest.raises(errors.NotEnabled, match="were not shown"):
        phone.confirm_digits("0" * 64)
    with pytest.raises(errors.NoBackup, match="check the address"):
        phone.recover_with_digits("0" * 64)


def test_digits_for_a_backup_of_a_later_format_ask_for_an_update(user):
    (user.storage / f"qv3-{'a' * 32}" / "manifests").mkdir(parents=True)
    with pytest.raises(errors.FutureVersion, match="update quorumvault"):
        user.phone().recover_with_digits("0" * 64)


def test_digits_that_were_shown_can_be_abandoned(user):
    phone = user.phone(vault=unwanted)
    shown = phone.make_digits()
    assert "typed back" in phone.status().unfinished
    assert phone.abandon().unfinished is None
    assert user.next_key() is None
    assert phone.make_digits() != shown


# ---------------------------------------------------------------- another lock


def test_a_password_change_uploads_only_a_note_and_invalidates_the_old_password(user):
    phone = enabled(user)
    key, before = user.key(), objects(user)
    phone.change_password(OTHER_PASSWORD)
    after = objects(user)
    del after[str(user.storage / Keys.of(key).folder / "registration")]
    assert (user.key(), after) == (key, before)
    new = user.phone("new")
    with pytest.raises(vault_errors.WrongPassword):
        new.recover_with_password(PASSWORD)
    assert new.recover_with_password(OTHER_PASSWORD).generation == 1


def test_switching_to_digits_deletes_the_vaults_record(user):
    phone = enabled(user)
    key, before = user.key(), objects(user)
    shown = phone.switch_to_digits()
    assert phone.switch_to_digits() == shown
    # The lock has not changed yet.
    assert user.phone("new").recover_with_password(PASSWORD).mode == "password"
    with pytest.raises(errors.MistypedDigits):
        phone.confirm_digits(shown[::-1])
    assert phone.confirm_digits(shown).mode == "digits"
    assert phone.status().mode == "digits"
    assert (user.key(), objects(user)) == (key, before)
    with pytest.raises(vault_errors.NotRegistered):
        user.phone("third").recover_with_password(PASSWORD)
    quiet = len(user.requests())
    assert user.phone("fourth").recover_with_digits(shown).generation == 1
    phone.create([user.data])
    assert len(user.requests()) == quiet


def test_switching_to_a_password_leaves_a_vault_record_and_the_same_key(user):
    phone = with_digits(user)
    key = user.key()
    phone = user.phone()
    assert phone.switch_to_password(PASSWORD).mode == "password"
    assert user.key() == key
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_shown_digits_that_are_not_confirmed_change_nothing(user):
    phone = enabled(user)
    phone.switch_to_digits()
    assert phone.create([user.data]).generation == 2
    phone.change_password(OTHER_PASSWORD)
    assert phone.status().unfinished is None
    with pytest.raises(errors.NotEnabled, match="were not shown"):
        phone.confirm_digits(user.key().hex())


def test_a_new_key_for_a_leaked_one_replaces_copies_password_and_old_key(user):
    phone = enabled(user)
    old, old_folders = user.key(), user.key_folders()
    phone.create([user.data])
    made = phone.new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    assert made.generation == 3
    assert user.key() != old
    assert user.folders_in_use() == [Keys.of(user.key()).folder] != old_folders
    assert phone.status().generation == 3
    new = user.phone("new")
    with pytest.raises(vault_errors.WrongPassword):
        new.recover_with_password(PASSWORD)
    new.recover_with_password(OTHER_PASSWORD)
    assert restored(new, user.fresh("back")) == MESSAGES


def test_a_new_key_that_fails_leaves_the_old_one_and_resumes_later(user):
    phone = enabled(user)
    old = user.key()
    lose_vault_during_new_key(user, phone)
    assert user.key() == old
    assert "old one is still valid" in phone.status().unfinished
    assert phone.create([user.data]).generation == 3
    with pytest.raises(errors.AlreadyEnabled, match="finish or abandon"):
        user.phone(vault=unwanted).switch_to_digits()
    user.vault.down = set()
    again = phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert again.uploaded_objects == 4  # a page, the manifest and their spares, but no data
    assert user.key() != old


@pytest.mark.parametrize("given", [{}, {"digits": "0" * 64}, {"password": PASSWORD, "digits": ""}])
def test_a_new_key_must_be_protected_in_the_same_way_as_the_old_one(user, given):
    phone = enabled(user)
    with pytest.raises(ValueError, match="password"):
        phone.new_key([user.data], **given)
    assert phone.status().unfinished is None


# ---------------------------------------------------------------- other devices, other storage


def test_the_password_of_another_device_is_not_overwritten(user):
    phone = enabled(user)
    tablet = user.phone("tablet", storage=str(user.fresh("storage")))
    tablet.recover_with_password(PASSWORD)
    tablet.change_password(OTHER_PASSWORD)
    with pytest.raises(errors.AlreadyEnabled, match="another device"):
        phone.change_password(PASSWORD)
    gone = user.phone().disable(delete_copies=False, delete_vault_key=True)
    assert not gone.record_deleted  # the record now belongs to the tablet
    assert user.phone("new").recover_with_password(OTHER_PASSWORD).generation == 1


def test_a_device_learns_of_anothers_new_password_by_recovering_with_it(user):
    phone = enabled(user)
    tablet = user.phone("tablet")
    tablet.recover_with_password(PASSWORD)
    tablet.change_password(OTHER_PASSWORD)
    assert phone.recover_with_password(OTHER_PASSWORD).key_present
    phone.change_password(PASSWORD)
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_a_storage_that_was_rolled_back_is_reported(user):
    phone = enabled(user)
    old = user.fresh("old-storage")
    shutil.copytree(user.storage, old)
    phone.create([user.data])
    shutil.rmtree(user.storage)
    shutil.copytree(old, user.storage)
    for call in (
        phone.verify,
        lambda: phone.restore(user.fresh("back")),
        lambda: list(phone.files()),
    ):
        with pytest.raises(errors.RolledBack):
            call()
    assert user.phone("new").recover_with_password(PASSWORD).generation == 1


def test_a_missing_storage_folder_is_not_created_again_under_an_empty_mount_point(user):
    phone = enabled(user)
    away = user.storage.rename(user.fresh("unplugged"))
    with pytest.raises(errors.StorageUnreachable, match="connected"):
        phone.create([user.data])
    with pytest.raises(errors.StorageUnreachable, match="connected"):
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert not user.storage.exists()
    user.storage.mkdir()  # the mount point itself is the storage
    with pytest.raises(errors.StorageUnreachable, match="connected"):
        phone.create([user.data])
    assert not list(user.storage.iterdir())
    user.storage.rmdir()
    away.rename(user.storage)
    assert (
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True).generation == 2
    )
    shutil.rmtree(user.storage)
    # The owner creates the folder, to start again there.
    (user.storage / Keys.of(user.key()).folder).mkdir(parents=True)
    assert phone.create([user.data]).generation == 3


def test_another_storage_begins_anew_and_is_remembered(user):
    enabled(user)
    other = user.fresh("other-storage")
    moved = Backup(str(other), user.root / "phone")
    assert moved.create([user.data]).generation == 2
    assert Backup(None, user.root / "phone").create([user.data]).generation == 3
    assert whole(Backup(None, user.root / "phone"))


def test_the_profile_itself_is_never_backed_up(user):
    phone = enabled(user)
    phone.create([user.root])
    names = {each.path.rpartition("/")[2] for each in phone.files()}
    assert user.data.name in names
    assert not names & {"phone", "profile.json", "key.current"}
    with pytest.raises(errors.SourceRefused):
        phone.create([user.root / "phone"])


# ---------------------------------------------------------------- keys and locks of the device


def test_a_lost_key_store_is_reported_and_recovering_fills_it(user):
    phone = enabled(user)
    (user.root / "phone" / "key.current").unlink()
    assert not phone.status().key_present
    for call in (lambda: phone.create([user.data]), phone.verify, phone.switch_to_digits):
        with pytest.raises(errors.KeyUnknown, match="recover"):
            call()
    assert phone.recover_with_password(PASSWORD).key_present
    assert phone.create([user.data]).generation == 2


def test_a_key_whose_profile_is_gone_is_not_written_over(user):
    enabled(user)
    (user.root / "phone" / "profile.json").unlink()
    key = user.key()
    for call in (user.phone().enable_with_password, lambda _: user.phone().make_digits()):
        with pytest.raises(errors.DeviceStateError, match="its profile is gone"):
            call(OTHER_PASSWORD)
    assert user.key() == key
    assert user.phone().recover_with_password(PASSWORD).generation == 1


def test_an_app_plugs_in_its_own_key_store(user):
    store = MemoryKeyStore()
    phone = user.phone(key_store=store)
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    assert len(store.load("current")) == 32
    assert not list((user.root / "phone").glob("key*"))
    with pytest.raises(errors.KeyUnknown):
        user.phone(key_store=MemoryKeyStore()).verify()
    phone.disable(delete_copies=False)
    assert store.load("current") is None


def test_concurrent_calls_on_one_profile_are_refused(user):
    phone, other = enabled(user), Backup(str(user.storage), user.root / "phone")
    with other._parts.device.locked():
        for call in (lambda: phone.create([user.data]), phone.finish, phone.verify):
            with pytest.raises(errors.InUse, match="wait until it ends"):
                call()
        assert phone.status().mode == "password"
        assert len(phone.list()) == 1
    assert phone.create([user.data]).generation == 2


@pytest.mark.parametrize(("delete_copies", "left"), [(True, 0), (False, 1)])
def test_turning_off_deletes_record_and_key_and_the_copies_if_asked(user, delete_copies, left):
    phone = enabled(user)
    folders = user.key_folders()
    gone = phone.disable(delete_copies=delete_copies, no_other_device=True, delete_vault_key=True)
    assert gone.record_deleted
    assert (gone.removed_objects > 0) is delete_copies
    assert gone.kept == (() if delete_copies else tuple(folders))
    assert len(user.key_folders()) == left
    assert phone.status() == user.phone("never-used").status()
    assert (user.key(), user.vault.record.active) == (None, None)
    phone.enable_with_password(PASSWORD)
    assert phone.create([user.data]).generation == 1


def with_new_key_unheard(user):
    """A phone whose new key is active in the vault, but the answer to the activation was lost."""
    phone = enabled(user)

    def fail(call, answer):
        reply = answer()
        # The activation succeeds, but its answer is lost.
        return None if call.path.endswith("activation") else reply

    user.vault.interfere = fail
    with pytest.raises(vault_errors.Unavailable):
        phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    user.vault.interfere = None
    return phone


def test_a_lost_state_file_during_a_key_change_never_loses_the_valid_backup(user):
    phone = with_new_key_unheard(user)
    (user.root / "phone" / "vault.json").unlink()
    phone = user.phone()
    assert "old one is still valid" in phone.finish().unfinished
    with pytest.raises(errors.AlreadyEnabled, match="another device"):
        phone.new_key([user.data], password=PASSWORD, no_other_storage=True)
    assert phone.recover_with_password(OTHER_PASSWORD).unfinished is None
    phone.create([user.data])
    assert [each.generation for each in phone.list()] == [3, 2, 1]
    assert restored(user.phone(), user.fresh("back")) == MESSAGES
    phone.new_key([user.data], password=PASSWORD, no_other_storage=True)
    assert restored(user.phone(), user.fresh("back")) == MESSAGES


def test_a_backup_made_during_an_unconfirmed_key_change_can_be_restored_with_the_new_key(user):
    phone = with_new_key_unheard(user)
    user.vault.down = {1, 2, 3, 4, 5}
    (user.data / "messages.db").write_bytes(b"a new message")
    made = user.phone().create([user.data])
    assert made.generation == 3
    assert user.phone().create([user.data]).generation == 5
    user.vault.down = set()
    new = user.phone("new")  # the phone is lost, and the vault has the new key
    new.recover_with_password(OTHER_PASSWORD)
    now = MESSAGES | {"messages.db": b"a new message"}
    assert restored(new, user.fresh("back")) == now
    assert phone.finish().unfinished is None
    assert restored(phone, user.fresh("back")) == now


def test_copies_under_an_old_key_are_kept_if_that_key_is_recovered_again(user, monkeypatch):
    phone = with_digits(user)
    old = user.key()

    def fail(*_):
        raise errors.StorageUnreachable("no")

    with monkeypatch.context() as patch:
        patch.setattr(replaced_keys, "retire", fail)
        with pytest.raises(errors.StorageUnreachable):
            phone.new_key([user.data], digits=phone.make_digits())
    assert len(user.key_folders()) == 2
    assert phone.recover_with_digits(old.hex()).generation == 1
    assert phone.create([user.data]).generation == 3
    assert restored(user.phone(), user.fresh("back")) == MESSAGES
    assert Keys.of(old).folder in user.key_folders()


def test_copies_under_an_old_key_are_deleted_later_if_the_first_try_fails(user, monkeypatch):
    phone = enabled(user)

    def fail(*_):
        raise errors.StorageUnreachable("no")

    with monkeypatch.context() as patch:
        patch.setattr(replaced_keys, "retire", fail)
        with pytest.raises(errors.StorageUnreachable):
            phone.new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    assert len(user.folders_in_use()) == 2
    assert phone.status().unfinished is None
    phone.finish()
    assert user.folders_in_use() == [Keys.of(user.key()).folder]


@pytest.mark.slow
def test_a_new_key_that_the_key_store_lost_is_generated_again(user):
    phone = with_digits(user)
    shown = phone.make_digits()
    (user.root / "phone" / "key.next").unlink()
    again = phone.make_digits()
    assert again != shown
    phone.new_key([user.data], digits=again)
    assert len(user.key_folders()) == 2

    phone = user.phone("second", storage=str(user.fresh("storage")))
    phone.enable_with_password(PASSWORD)
    lose_vault_during_new_key(user, phone)
    (user.root / "second" / "key.next").unlink()
    user.vault.down = set()
    phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert phone.verify().files == 2
    assert phone.finish().unfinished is None


def test_digits_that_were_shown_stay_while_a_password_could_not_be_set(user):
    phone = user.phone()
    shown = phone.make_digits()
    user.vault.down = {1, 2, 3, 4, 5}
    with pytest.raises(vault_errors.Unavailable):
        phone.enable_with_password(PASSWORD)
    assert phone.make_digits() == shown


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["s3", "webdav"])
@pytest.mark.gate
def test_a_full_lifecycle_in_a_real_storage_leaves_nothing_there(request, user, kind):
    server = request.getfixturevalue(f"{kind}_server")
    name = uuid4().hex
    if kind == "s3":
        options = s3_options(server)
        where = {"storage": f"s3://phones/{name}", "storage_options": options}
    else:
        host = server.removeprefix("http://")
        where = {"storage": f"webdav://{USER}:{WEBDAV_PASSWORD}@{host}/{name}"}

    def start(*name, **options):
        phone = user.phone(*name, **options)
        request.addfinalizer(phone.close)
        return phone

    phone = start(**where)
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    again = start(storage=None)  # the profile has address and credentials
    assert again.create([user.data]).uploaded_objects == 4
    again.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    new = start("new", **where)
    new.recover_with_password(OTHER_PASSWORD)
    assert restored(new, user.fresh("back")) == MESSAGES
    shown = new.switch_to_digits()
    new.confirm_digits(shown)
    third = start("third", vault=unwanted, **where)
    with pytest.raises(errors.MistypedDigits, match="is missing"):
        third.recover_with_digits(without_a_digit(shown))
    assert third.recover_with_digits(shown).generation == 3
    assert third.forget(third.devices()[0].name).backups == 3
    assert third.disable(delete_copies=True, no_other_device=True).removed_objects > 0
    fourth = start("fourth", vault=unwanted, **where)
    with pytest.raises(errors.NoBackup):
        fourth.recover_with_digits(shown)


def test_options_that_the_profile_could_not_hold_are_refused_at_once(user):
    with pytest.raises(TypeError):
        user.phone(storage_options={"session": object()})


# ---------------------------------------------------------------- twins, and names


def test_both_clients_have_the_same_calls_with_the_same_arguments():
    calls = {n for n, _ in inspect.getmembers(Backup, callable) if not n.startswith("_")}
    twins = {n for n, _ in inspect.getmembers(AsyncBackup, callable) if not n.startswith("_")}
    assert calls == twins
    for name in (*calls, "__init__"):
        ours, twin = (inspect.signature(getattr(kind, name)) for kind in (Backup, AsyncBackup))
        assert ours.parameters == twin.parameters, name


def test_every_public_name_exists():
    assert all(hasattr(quorumvault.backup, name) for name in quorumvault.backup.__all__)
    every_error = {name for name, one in vars(errors).items() if isinstance(one, type)}
    assert every_error - {"PicklableError"} <= set(quorumvault.backup.__all__)
    with pytest.raises(AttributeError, match="no attribute 'nonsense'"):
        quorumvault.backup.nonsense  # noqa: B018 - the access is the test


def test_a_client_that_was_killed_between_charge_and_proof_needs_no_second_guess(tmp_path):
    user = BackupUser(tmp_path)
    enabled(user)
    folder = user.root / "new"
    folder.mkdir()
    client = Client(user.vault, folder / "vault.json", kill_at=3)
    with pytest.raises(Killed):
        client.recover(PASSWORD.encode())
    assert user.phone("new").recover_with_password(PASSWORD).key_present
    assert user.phone("new").guesses() == 10
