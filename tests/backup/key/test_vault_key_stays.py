"""One record serves every storage of an account, so only an explicit request deletes it."""

from __future__ import annotations

import asyncio
import copy
import dataclasses
import json

import pytest

from chaos.conformance.vault import SEATS
from quorumvault import Exhausted, Unavailable, WrongPassword
from quorumvault.backup import AlreadyEnabled, AsyncBackup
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
    ended = prepare(user).disable(delete_copies=delete_copies, no_other_device=True, **request)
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
    ended = laptop.disable(delete_copies=True, no_other_device=True)
    assert (ended.removed_objects, codes(ended)[0]) == (0, "other-devices")
    for path, place in late.items():
        place.rename(path)
    assert whole(joined(user, "new"))


def test_a_backup_that_has_not_been_synchronised_yet_keeps_the_data_that_it_shares(user):
    known = {*user.storage.glob("*/[ms]*s/*")}
    joined(user, "laptop").create([user.data])
    late = {path: user.fresh("late") for path in {*user.storage.glob("*/[ms]*s/*")} - known}
    for path, place in late.items():
        path.rename(place)
    ended = user.phone().disable(delete_copies=True)
    assert (ended.others, codes(ended)[0]) == ((), "other-devices")
    assert ended.kept[0] in ended.notices[0].message
    for path, place in late.items():
        path.parent.mkdir(exist_ok=True)
        place.rename(path)
    assert whole(user.phone("laptop"))
    assert [each.device for each in user.phone("laptop").list()] == ["laptop"]
    assert user.phone("laptop").create([user.data]).notices == ()


def test_a_new_device_erases_everything_once_it_has_forgotten_the_lost_one(user):
    laptop = joined(user, "laptop")
    laptop.forget("phone")
    assert (
        laptop.disable(delete_copies=True, no_other_device=True, delete_vault_key=True).notices
        == ()
    )
    assert (user.key_folders(), user.vault.active) == ([], None)


def test_the_request_is_met_while_the_disk_is_away(user):
    user.storage.rename(user.root / "drawer")
    assert user.phone().disable(delete_copies=False, delete_vault_key=True).record_deleted


def test_the_owner_is_told_if_the_vault_has_the_key_of_another_device(user):
    user.phone("other").enable_with_password(OTHER_PASSWORD, replace=True)
    [notice] = (
        user.phone()
        .disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
        .notices
    )
    assert "another device has changed it" in notice.message
    assert [each.code for each in notice.remedies] == ["delete-record"]
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key("other")


def test_backups_are_turned_off_without_the_vault(user):
    user.vault.down = set(SEATS)
    ended = user.phone().disable(delete_copies=True, no_other_device=True, give_up_key=True)
    assert codes(ended) == ["record-kept"]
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
    assert asyncio.run(
        phone.disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    ).record_deleted


# ---------------------------------------------------------------- the last copy of the key


def gone(user):
    Client(user.vault, None).delete()


def exhausted(user):
    for number in range(Client(user.vault, None).status().limit):
        with pytest.raises((WrongPassword, Exhausted)):
            Client(user.vault, None).recover(f"wrong {number}")


def reverted(user):
    earlier = copy.deepcopy(user.vault.record)
    user.phone().new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    user.vault.restore(earlier)


def gone_and_then_down(user):
    gone(user)
    user.phone().create([user.data])
    user.vault.down = set(SEATS)


def gone_after_digits_were_shown(user):
    """Nothing says that the owner has kept them."""
    user.phone().show_digits()
    gone(user)


def deleted_by_an_interrupted_call(user):
    """Earlier releases left the same profile without any request."""
    user.vault.down = set(SEATS)
    with pytest.raises(Unavailable):
        user.phone().disable(delete_copies=False, delete_vault_key=True)
    user.vault.down = set()
    gone(user)


LOSSES = [
    gone,
    exhausted,
    reverted,
    gone_and_then_down,
    gone_after_digits_were_shown,
    deleted_by_an_interrupted_call,
]


@pytest.mark.slow
@pytest.mark.parametrize("delete_copies", [False, True])
@pytest.mark.parametrize("lose", LOSSES)
def test_the_last_copy_of_the_key_stays_so_that_the_owner_can_repair_the_lock(
    user, lose, delete_copies
):
    lose(user)

    def state():
        status = dataclasses.replace(user.phone().status(), lock=None)  # A refusal updates it.
        return status, user.key(), sorted(user.storage.rglob("*"))

    before, answer = state(), user.phone().status(ask_vault=True).lock.code
    with pytest.raises(AlreadyEnabled, match="last copy") as refused:
        user.phone().disable(delete_copies=delete_copies, no_other_device=True)
    assert {"lock-key-again", "give-up-key"} <= {each.code for each in refused.value.remedies}
    assert state() == before
    assert user.phone().status().lock.code == answer
    user.vault.down = set()
    if user.phone().status().disabling:
        user.phone().abandon()
    user.phone().change_password(PASSWORD)
    user.phone().disable(delete_copies=False)
    assert whole(joined(user, "new"))


@pytest.mark.slow
@pytest.mark.parametrize("lose", [each for each in LOSSES if each is not gone_and_then_down])
def test_the_last_copy_of_the_key_is_deleted_on_request(user, lose):
    lose(user)
    user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    assert (user.key(), user.key_folders()) == (None, [])


def test_a_second_device_needs_the_request_after_the_first_has_erased_everything(user):
    laptop = joined(user, "laptop")
    user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    with pytest.raises(AlreadyEnabled):
        laptop.disable(delete_copies=False)
    assert not laptop.disable(delete_copies=False, delete_vault_key=True).record_deleted
    assert user.key("laptop") is None


def test_confirmed_digits_need_no_request(user):
    laptop = joined(user, "laptop")
    for device in (user.phone(), laptop):
        device.confirm_digits(device.switch_to_digits())
        device.disable(delete_copies=False)
    assert (user.key(), user.key("laptop")) == (None, None)


def test_digits_are_a_way_out_if_a_vault_that_lost_the_key_never_returns(user):
    gone_and_then_down(user)
    with pytest.raises(Unavailable):
        user.phone().confirm_digits(user.phone().switch_to_digits())
    user.phone().disable(delete_copies=False)
    assert user.key() is None


def test_a_device_that_has_lost_the_key_too_needs_no_request(user):
    gone(user)
    (user.root / "phone/key.current").unlink()
    assert codes(user.phone().disable(delete_copies=False)) == []


def with_new_password(device, user):
    device.change_password(OTHER_PASSWORD)
    device.create([user.data])


def with_new_key(device, user):
    device.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)


def with_leak_reported(device, user):
    device.new_key([user.data], password=OTHER_PASSWORD, leaked=True)


CHANGES = [with_new_password, with_new_key, with_leak_reported]


@pytest.mark.parametrize("change", [with_new_password, with_new_key])
def test_a_change_by_another_device_that_the_storage_shows_needs_no_request(user, change):
    change(joined(user, "laptop"), user)
    assert codes(user.phone().disable(delete_copies=False)) == ["other-devices", "record-kept"]


@pytest.mark.parametrize("change", CHANGES)
def test_after_a_change_in_another_storage_the_key_stays_until_it_is_recovered(user, change):
    change(in_an_empty_folder(user), user)
    with pytest.raises(AlreadyEnabled, match="last copy") as refused:
        user.phone().disable(delete_copies=False)
    assert [each.code for each in refused.value.remedies] == [
        "recover-new-key",
        "replace-vault-key",
        "give-up-key",
    ]
    user.phone().recover_with_password(OTHER_PASSWORD, link_keys=True)
    user.phone().disable(delete_copies=False)
    new = user.phone("new", storage=str(user.storage))
    new.recover_with_password(OTHER_PASSWORD)
    assert whole(new)


def changed_elsewhere(user):
    with_new_key(in_an_empty_folder(user), user)


@pytest.mark.parametrize("lose", [*LOSSES, changed_elsewhere])
def test_a_refusal_still_holds_if_the_vault_then_goes_down(user, lose):
    lose(user)
    for down in (user.vault.down, set(SEATS)):
        user.vault.down = down
        with pytest.raises(AlreadyEnabled, match="last copy"):
            user.phone().disable(delete_copies=False)
    assert user.key() is not None


def test_digits_are_a_way_out_if_the_vault_never_returns_after_another_devices_change(user):
    with_new_password(in_an_empty_folder(user), user)
    user.phone().create([user.data])
    user.vault.down = set(SEATS)
    with pytest.raises(AlreadyEnabled, match="64 digits"):
        user.phone().disable(delete_copies=False)
    with pytest.raises(Unavailable):
        user.phone().confirm_digits(user.phone().switch_to_digits())
    user.phone().disable(delete_copies=False)
    assert user.key() is None


def test_a_device_that_has_seen_the_new_key_still_needs_an_answer_of_the_vault(user):
    with_new_key(joined(user, "laptop"), user)
    user.phone().create([user.data])
    user.vault.down = set(SEATS)
    with pytest.raises(AlreadyEnabled, match="last copy"):
        user.phone().disable(delete_copies=False)
    user.vault.down = set()
    user.phone().disable(delete_copies=False)
    assert user.key() is None


@pytest.mark.parametrize("change", CHANGES)
def test_giving_up_a_last_copy_leaves_the_other_devices_key_in_the_vault(user, change):
    change(in_an_empty_folder(user), user)
    assert not user.phone().disable(delete_copies=False, delete_vault_key=True).record_deleted
    assert user.key() is None
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key("laptop")
