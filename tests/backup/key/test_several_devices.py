"""What one device does to the key or the storage costs no other device its backups."""

from __future__ import annotations

import shutil
import threading
import time

import pytest

from quorumvault import errors as vault_errors
from quorumvault.backup import errors
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.operations import back_up
from tests.support.backup.calls import advises
from tests.support.backup.phones import (
    MESSAGES,
    OTHER_PASSWORD,
    PASSWORD,
    BackupUser,
    restored,
    whole,
)
from tests.support.backup.storage_servers import s3_options


@pytest.fixture
def user(workdir):
    return BackupUser(workdir)


@pytest.fixture
def phone(user):
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    return phone


@pytest.fixture
def tablet(user, phone):
    tablet = joined(user, "tablet")
    tablet.create([user.data])
    return tablet


def joined(user, name="new", password=PASSWORD):
    device = user.phone(name)
    device.recover_with_password(password)
    return device


def codes(result):
    return [notice.code for notice in result.notices]


def counts(device):
    return {each.name: each.backups for each in device.devices()}


def swap_sticks(user):
    drawer = user.root / "drawer"
    drawer.mkdir(exist_ok=True)
    hand = user.storage.rename(user.root / "hand")
    drawer.rename(user.storage)
    hand.rename(drawer)


# ---------------------------------------------------------------- forget and disable


def test_a_forgotten_device_loses_its_backups_and_can_back_up_again(user, phone, tablet):
    phone.verify(device="tablet")
    with pytest.raises(ValueError, match="phone is this device"):
        phone.forget("phone")
    with pytest.raises(errors.NoBackup, match="tablet, phone"):
        phone.forget("laptop")
    assert phone.forget("Tablet").backups == 1
    assert (counts(phone), whole(phone)) == ({"phone": 1}, True)
    assert codes(tablet.create([user.data])) == ["last-backup-missing"]
    assert whole(tablet)


@pytest.mark.parametrize("delete", [False, True])
def test_disable_leaves_other_devices_their_backups_and_the_password(user, phone, tablet, delete):
    ended = tablet.disable(delete_copies=delete, no_other_device=True)
    assert (ended.record_deleted, ended.others, user.key("tablet")) == (False, ("phone",), None)
    assert set(counts(phone)) == ({"phone"} if delete else {"phone", "tablet"})
    assert whole(joined(user))
    phone.disable(delete_copies=True, no_other_device=True)
    assert (user.key_folders() == []) is delete


def test_disable_without_the_key_still_notices_other_devices(user, phone, tablet):
    (user.root / "phone" / "key.current").unlink()
    assert not phone.disable(delete_copies=True, no_other_device=True).record_deleted
    assert (counts(tablet), whole(tablet)) == ({"tablet": 1}, True)


def test_an_older_copy_of_a_profile_deletes_nothing_of_the_device(user, phone):
    shutil.copytree(user.root / "phone", user.root / "copy")
    phone.create([user.data])
    ended = user.phone("copy").disable(delete_copies=True, no_other_device=True)
    assert (ended.record_deleted, counts(phone)) == (False, {"phone": 2})


@pytest.mark.parametrize("how", ["stick away", "another storage"])
def test_the_record_stays_if_the_storage_cannot_be_asked(user, phone, how, caplog):
    if how == "stick away":
        swap_sticks(user)
    else:
        phone = user.phone(storage=str(user.root / "elsewhere"))
    with pytest.raises(errors.StorageUnreachable):
        phone.disable(delete_copies=True, no_other_device=True)
    assert codes(phone.disable(delete_copies=False)) == ["record-kept"]
    assert "The vault's key was not deleted" in caplog.text
    assert (user.key(), user.vault.record.active is None) == (None, False)


def test_no_copy_is_deleted_while_the_vault_is_unreachable(user, phone):
    user.vault.down = {1, 2, 3, 4, 5}
    with pytest.raises(vault_errors.Unavailable):
        phone.disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    assert whole(phone)


class Meanwhile(threading.Event):
    def __init__(self, happen):
        super().__init__()
        self.wait = lambda _: happen()


def test_disable_does_not_wait_for_late_listings_of_a_local_folder(phone):
    assert phone.disable(
        delete_copies=True, no_other_device=True, stop=Meanwhile(pytest.fail)
    ).removed_objects


@pytest.mark.slow
def test_a_device_that_a_provider_lists_late_keeps_its_backup(user, s3_server):
    options = s3_options(s3_server)
    where = {"storage": "s3://phones/late", "storage_options": options}
    with user.phone(**where) as phone, user.phone("tablet", **where) as tablet:
        phone.enable_with_password(PASSWORD)
        phone.create([user.data])
        tablet.recover_with_password(PASSWORD)
        ended = phone.disable(
            delete_copies=True,
            no_other_device=True,
            stop=Meanwhile(lambda: tablet.create([user.data])),
        )
        assert (ended.others, ended.record_deleted, whole(tablet)) == (("tablet",), False, True)


# ---------------------------------------------------------------- the password


def test_a_new_password_is_recognised_by_the_other_devices(user, phone, tablet):
    tablet.change_password(OTHER_PASSWORD)
    assert phone.status(ask_vault=True).lock.code == "held"
    assert codes(phone.create([user.data])) == ["password-changed"]
    assert codes(phone.create([user.data])) == []
    with pytest.raises(errors.NoVerifier, match="was changed"):
        phone.check_password(PASSWORD)
    phone.change_password(PASSWORD)


def test_a_password_of_the_old_key_does_not_count_for_the_new_one(user, phone, tablet):
    phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    user.vault.serve(1, "DELETE", f"/v1/record?era={user.vault.era}", None)
    for path in [*user.storage.rglob("moved")]:  # or the tablet would not lock the old key
        path.unlink()
    tablet.change_password(PASSWORD)
    tablet.create([user.data])
    assert phone.create([user.data]).lock.code == "replaced"
    phone.change_password(OTHER_PASSWORD)  # nothing is lost: the new key opens the old one
    assert counts(joined(user, password=OTHER_PASSWORD)) == {"phone": 3, "tablet": 2}


def test_the_password_is_tested_without_the_vault(user, phone, tablet):
    phone.change_password(OTHER_PASSWORD)
    alone = user.phone(vault=None)
    tried = (OTHER_PASSWORD, PASSWORD, f"{OTHER_PASSWORD}\0")
    assert [alone.check_password(each) for each in tried] == [True, False, False]
    assert tablet.check_password(PASSWORD)  # it has not heard of the change yet
    assert not phone._parts.device.load().verifier.accepts(bytes(32), OTHER_PASSWORD.encode())
    phone.confirm_digits(phone.switch_to_digits())
    assert phone._parts.device.load().verifier is None


def test_spare_digits_open_the_backup_until_there_is_a_new_key(user, phone):
    spare = phone.show_digits()
    (user.root / "phone" / "key.current").unlink()
    assert phone.recover_with_digits(spare).mode == "password"
    assert "spare-digits-outdated" in codes(
        phone.new_key([user.data], password=PASSWORD, no_other_storage=True)
    )
    new = user.phone("new", vault=None)
    assert new.recover_with_digits(spare).key_replaced
    assert codes(new.restore(user.fresh("back"))) == ["key-replaced"]
    assert not new.recover_with_digits(phone.show_digits()).key_replaced
    assert (phone.status().spare_digits, new.verify().generation) == ("valid", 2)


# ---------------------------------------------------------------- a new key


def test_other_devices_continue_and_keep_their_series_when_they_adopt_a_new_key(
    user, phone, tablet
):
    for _ in range(2):
        assert codes(
            phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
        ) == ["old-backups-stay"]
    assert codes(tablet.create([user.data])) == ["key-replaced"]
    assert joined(user, password=OTHER_PASSWORD).verify(device="tablet").files == 2
    with pytest.raises(errors.KeyReplaced, check=advises("backup recover")):
        tablet.new_key([user.data], password=PASSWORD, no_other_storage=True)
    assert not tablet.recover_with_password(OTHER_PASSWORD).key_replaced
    assert codes(tablet.create([user.data])) == []
    assert counts(phone) == {"phone": 3, "tablet": 3}


def test_a_device_with_a_replaced_key_deletes_only_its_own_backups(user, phone):
    joined(user).new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert not phone.disable(
        delete_copies=True, no_other_device=True, delete_vault_key=True
    ).record_deleted
    assert counts(joined(user, "third", OTHER_PASSWORD)) == {"new": 1}


def test_the_backups_under_an_old_key_expire(user, phone, monkeypatch):
    phone.new_key([user.data], password=PASSWORD, no_other_storage=True)
    start = time.time()
    for day in range(0, 10, 2):
        monkeypatch.setattr(time, "time", lambda day=day: start + day * 86_400)
        phone.create([user.data], keep_days=3)
    assert user.folders_in_use() == [Keys.of(user.key()).folder]


def test_a_leaked_key_and_earlier_keys_open_nothing_and_other_devices_must_recover(
    user, phone, tablet
):
    first = user.key()
    phone.new_key([user.data], password=PASSWORD, no_other_storage=True)
    new = joined(user)  # it knows the first key only from the storage
    [notice] = new.new_key([user.data], password=OTHER_PASSWORD, leaked=True).notices
    assert "snapshots of the disk" in notice.message
    with pytest.raises(errors.KeyReplaced):
        user.phone("third").recover_with_digits(first.hex())
    for device in (phone, tablet):
        with pytest.raises(errors.KeyReplaced, check=advises("backup recover")):
            device.create([user.data])
        with pytest.raises(errors.KeyReplaced):
            device.change_password(PASSWORD)
        device.recover_with_password(OTHER_PASSWORD)
        device.create([user.data])
        assert whole(device)
    assert counts(new) == {"phone": 1, "tablet": 1, "new": 1}
    assert user.folders_in_use() == [Keys.of(user.key()).folder]
    assert not [*user.storage.glob("*/former")]


def test_what_is_stored_under_a_leaked_key_later_is_erased_too(user, phone, tablet, monkeypatch):
    create = back_up.make_backup

    def overtaken(*args, **options):
        monkeypatch.setattr(back_up, "make_backup", create)
        phone.new_key([user.data], password=OTHER_PASSWORD, leaked=True)
        return create(*args, **options)

    monkeypatch.setattr(back_up, "make_backup", overtaken)
    with pytest.raises(errors.KeyReplaced):
        tablet.create([user.data])
    for path in [*user.storage.rglob("moved")]:
        path.unlink()
    with pytest.raises(errors.KeyReplaced):
        tablet.create([user.data])
    assert len(user.folders_in_use()) == 2
    assert codes(phone.create([user.data])) == ["leaked-key-erased"]
    assert len(user.folders_in_use()) == 1
    assert codes(phone.create([user.data])) == []


@pytest.mark.parametrize("leaked", [False, True])
def test_a_new_key_also_reaches_the_second_usb_stick(user, phone, leaked):
    swap_sticks(user)
    phone.create([user.data], new_disk=True)
    phone.new_key([user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True)
    swap_sticks(user)
    assert phone.verify(generation=1).files == 2
    phone.create([user.data])
    new = joined(user, password=OTHER_PASSWORD)
    assert [each.generation for each in new.list()] == ([4] if leaked else [4, 1])
    assert len(user.folders_in_use()) == (1 if leaked else 2)
    assert restored(new, user.fresh("back")) == MESSAGES


def test_a_partial_backup_is_logged_without_its_paths(user, phone, caplog):
    extra = user.root / "canary"
    extra.write_text("text")
    phone.create([user.data, extra])
    assert not caplog.text
    extra.unlink()
    assert phone.create([user.data, extra]).partial
    assert "backup 3 is partial" in caplog.text
    assert "canary" not in caplog.text
