"""One record serves every storage of an account, so only an explicit request deletes it."""

from __future__ import annotations

import asyncio
import json

import pytest

from quorumvault import Unavailable
from quorumvault.backup import AlreadyEnabled, AsyncBackup
from quorumvault.conformance.vault import SEATS
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, FlowVault, whole
from tests.support.sdk.client import Client


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    return user


def joined(user, name, storage="storage"):
    device = user.phone(name, storage=str(user.root / storage))
    device.recover_with_password(PASSWORD)
    return device


def codes(result):
    return [notice.code for notice in result.notices]


def in_an_empty_folder(user):
    return joined(user, "laptop", "empty")


def beside_another_device(user):
    laptop = joined(user, "laptop")
    laptop.create([user.data])
    return laptop


def as_the_maker_of_the_key(user):
    joined(user, "laptop", "other").create([user.data])
    return user.phone()


def after_a_change_of_storage(user):
    moved = user.phone(storage=str(user.root / "other"))
    moved.create([user.data])
    return moved


def on_a_second_disk(user):
    user.storage.rename(user.root / "drawer")
    user.phone().create([user.data], new_disk=True)
    return user.phone()


@pytest.mark.slow
@pytest.mark.parametrize("is_requested", [False, True])
@pytest.mark.parametrize("delete_copies", [False, True])
@pytest.mark.parametrize(
    ("prepare", "needed_in"),
    [
        (in_an_empty_folder, "storage"),
        (beside_another_device, "storage"),
        (as_the_maker_of_the_key, "other"),
        (after_a_change_of_storage, "storage"),
        (on_a_second_disk, "drawer"),
    ],
)
def test_the_request_alone_decides_whether_the_vault_keeps_the_key(
    user, prepare, needed_in, delete_copies, is_requested
):
    request = {"delete_vault_key": True} if is_requested else {}
    ended = prepare(user).disable(delete_copies=delete_copies, **request)
    assert ended.record_deleted is is_requested
    assert ("record-kept" in codes(ended)) is not is_requested
    assert user.vault.active is None if is_requested else whole(joined(user, "new", needed_in))


@pytest.mark.parametrize("lock", ["password", "digits"])
def test_a_folder_whose_manifests_have_not_been_synchronised_yet_keeps_its_data(user, lock):
    late = {path: user.fresh("late") for path in user.storage.glob("*/[ms]*s")}
    for path, place in late.items():
        path.rename(place)
    laptop = user.phone("laptop")
    if lock == "password":
        laptop.recover_with_password(PASSWORD)
    else:
        laptop.recover_with_digits(user.key().hex())
    ended = laptop.disable(delete_copies=True)
    assert (ended.removed_objects, codes(ended)[0]) == (0, "other-devices")
    for path, place in late.items():
        place.rename(path)
    assert whole(joined(user, "new"))


def test_a_new_device_erases_everything_once_it_has_forgotten_the_lost_one(user):
    laptop = joined(user, "laptop")
    laptop.forget("phone")
    assert laptop.disable(delete_copies=True, delete_vault_key=True).notices == ()
    assert (user.key_folders(), user.vault.active) == ([], None)


def test_the_request_is_met_while_the_disk_is_away(user):
    user.storage.rename(user.root / "drawer")
    assert user.phone().disable(delete_copies=False, delete_vault_key=True).record_deleted


def test_the_owner_is_told_if_the_vault_has_the_key_of_another_device(user):
    user.phone("other").enable_with_password(OTHER_PASSWORD, replace=True)
    [notice] = user.phone().disable(delete_copies=True, delete_vault_key=True).notices
    assert "another device has changed it" in notice.message
    assert [each.code for each in notice.remedies] == ["delete-record"]
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key("other")


def test_a_key_that_the_vault_no_longer_has_is_not_reported_as_kept(user):
    Client(user.vault, None).delete()
    assert codes(user.phone().disable(delete_copies=True)) == []


def test_backups_are_turned_off_without_the_vault(user):
    user.vault.down = set(SEATS)
    assert codes(user.phone().disable(delete_copies=True)) == ["record-kept"]
    assert (user.key(), user.key_folders()) == (None, [])


def test_a_repeated_call_does_not_inherit_the_request(user):
    """Earlier releases saved the same change without any request."""
    user.vault.down = set(SEATS)
    with pytest.raises(Unavailable):
        user.phone().disable(delete_copies=False, delete_vault_key=True)
    user.vault.down = set()
    assert json.loads((user.root / "phone/profile.json").read_text())["work"]["shared"] is False
    assert user.phone().finish().disabling
    assert codes(user.phone().disable(delete_copies=False)) == ["record-kept"]
    assert whole(joined(user, "new"))


def test_backups_are_turned_on_again_with_the_key_that_stayed(user):
    phone = user.phone()
    phone.disable(delete_copies=False)
    with pytest.raises(AlreadyEnabled, match="recover it with its password"):
        phone.enable_with_password(OTHER_PASSWORD)
    phone.recover_with_password(PASSWORD)
    assert phone.create([user.data]).lock.code == "held"
    assert [each.generation for each in phone.list()] == [2, 1]


def test_the_asynchronous_call_takes_the_request(user):
    phone = AsyncBackup(
        None, user.root / "phone", vault=lambda path: FlowVault(user.vault, path, user.kill_switch)
    )
    assert asyncio.run(phone.disable(delete_copies=True, delete_vault_key=True)).record_deleted
