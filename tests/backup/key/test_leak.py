"""`new_key` checks before it uploads, always has a way out, and takes no key from before a leak."""

from __future__ import annotations

import contextlib

import pytest

from chaos.conformance.vault import SEATS
from quorumvault.backup import AlreadyEnabled, KeyReplaced, StorageUnreachable
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key.manager import KeyManager
from quorumvault.errors import Unavailable
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, whole
from tests.support.sdk.client import Client, Killed

THIEFS_PASSWORD = "walnut tram beside eleven"


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    return user


def joined(user, name, password=PASSWORD):
    device = user.phone(name)
    device.recover_with_password(password)
    return device


def report_leak(user, **options):
    return user.phone().new_key([user.data], password=OTHER_PASSWORD, leaked=True, **options)


def assert_only_the_new_key_has_backups(user):
    assert user.folders_in_use() == [Keys.of(user.key()).folder]
    assert whole(user.phone())


@contextlib.contextmanager
def killed_after_the_upload():
    def kill(*_, **__):
        raise Killed

    with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
        patch.setattr(KeyManager, "lock_new_key", kill)
        yield


def unplug(user):
    user.storage.rename(user.root / "drawer")


def stop_vault(user):
    user.vault.down = set(SEATS)


def replace_key(user):
    Client(user.vault, None).register(THIEFS_PASSWORD.encode(), replace=True)


@pytest.mark.parametrize("leaked", [False, True])
@pytest.mark.parametrize(
    ("mishap", "error"),
    [(unplug, StorageUnreachable), (stop_vault, Unavailable), (replace_key, AlreadyEnabled)],
)
def test_a_refused_call_makes_no_key_and_uploads_nothing(user, mishap, error, leaked):
    mishap(user)
    folders = user.key_folders()
    with pytest.raises(error):
        user.phone().new_key([user.data], password=PASSWORD, leaked=leaked, no_other_storage=True)
    assert (user.next_key(), user.phone().status().unfinished) == (None, None)
    assert user.key_folders() == folders


def test_a_password_that_a_thief_has_changed_does_not_stop_the_owner(user):
    joined(user, "thief").change_password(THIEFS_PASSWORD)
    report_leak(user)
    assert_only_the_new_key_has_backups(user)
    assert whole(joined(user, "new", OTHER_PASSWORD))


@pytest.mark.parametrize("leaked", [False, True])
def test_the_messages_lead_past_a_new_key_that_a_thief_has_made(user, leaked):
    thief = joined(user, "thief")
    thief.new_key([user.data], password=THIEFS_PASSWORD, leaked=leaked, no_other_storage=True)
    with pytest.raises(KeyReplaced) as refused:
        user.phone().change_password(OTHER_PASSWORD, replace=True)
    assert "replace-leaked-key" in {each.code for each in refused.value.remedies}
    with pytest.raises(AlreadyEnabled) as refused:
        report_leak(user)
    way_out = refused.value.remedies[-1]
    assert (way_out.code, way_out.fields) == ("replace-with-new-key", {"leaked": True})
    assert report_leak(user, replace=True).lock.safety == "safe"
    assert whole(joined(user, "new", OTHER_PASSWORD))


def test_a_key_that_is_replaced_during_the_upload_leaves_a_way_out(user):
    with killed_after_the_upload():
        report_leak(user)
    replace_key(user)
    with pytest.raises(AlreadyEnabled) as refused:
        report_leak(user)
    assert refused.value.remedies[-1].code == "replace-with-new-key"
    report_leak(user, replace=True)
    assert whole(joined(user, "new", OTHER_PASSWORD))


@pytest.mark.parametrize("was_for_leak", [False, True])
def test_a_leak_takes_only_an_unfinished_key_that_was_made_for_a_leak(user, was_for_leak):
    with killed_after_the_upload():
        user.phone().new_key(
            [user.data], password=PASSWORD, leaked=was_for_leak, no_other_storage=True
        )
    unfinished = user.next_key()
    report_leak(user)
    assert (user.key() == unfinished) is was_for_leak
    assert_only_the_new_key_has_backups(user)


@pytest.fixture
def with_digits(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_digits(user.phone().make_digits())
    user.phone().create([user.data])
    return user


@pytest.mark.parametrize("was_uploaded", [False, True])
def test_digits_from_before_a_leak_are_refused_and_replaced(with_digits, was_uploaded):
    user = with_digits
    earlier = user.phone().make_digits()
    if was_uploaded:
        with killed_after_the_upload():
            user.phone().new_key([user.data], digits=earlier)
    with pytest.raises(AlreadyEnabled) as refused:
        user.phone().new_key([user.data], digits=user.phone().make_digits(), leaked=True)
    assert [each.code for each in refused.value.remedies] == ["make-new-digits"]
    digits = user.phone().make_digits(leaked=True)
    assert earlier != digits == user.phone().make_digits(leaked=True)
    user.phone().new_key([user.data], digits=digits, leaked=True)
    assert_only_the_new_key_has_backups(user)


def test_a_program_that_does_not_announce_the_leak_can_report_it_and_resume(with_digits):
    user = with_digits
    digits = user.phone().make_digits()
    with killed_after_the_upload():
        user.phone().new_key([user.data], digits=digits, leaked=True)
    assert user.phone().make_digits() == digits
    user.phone().new_key([user.data], digits=digits, leaked=True)
    assert_only_the_new_key_has_backups(user)
