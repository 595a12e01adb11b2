"""A new key reaches one storage at first. The others stay open by digits, or get a link."""

from __future__ import annotations

import asyncio
import copy
import shutil

import pytest

from quorumvault.backup import (
    AlreadyEnabled,
    AsyncBackup,
    KeyReplaced,
    KeyUnknown,
    MistypedDigits,
    StorageUnreachable,
    WrongKey,
)
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, FlowVault, whole
from tests.support.sdk.client import Client, Killed


@pytest.fixture
def user(workdir):
    """Has a phone and a desktop with one key, and each of them has a storage of its own."""
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    at_disk(user).recover_with_password(PASSWORD)
    at_disk(user).create([user.data])
    return user


def at_disk(user, name="desktop"):
    return user.phone(name, storage=str(user.root / "disk"))


def replace_key(user, **options):
    options = options or {"no_other_storage": True}
    return user.phone().new_key([user.data], password=OTHER_PASSWORD, **options)


def opens_disk(user):
    new = at_disk(user, user.fresh("new").name)
    new.recover_with_password(OTHER_PASSWORD)
    return whole(new)


# ---------------------------------------------------------------- new_key


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"no_other_storage": False}, ValueError),
        ({"old_digits": "0" * 64}, MistypedDigits),
        ({"old_digits": "0" * 64, "no_other_storage": True}, MistypedDigits),
    ],
)
def test_without_the_owners_answer_nothing_changes(user, options, error):
    with pytest.raises(error, match="digits"):
        replace_key(user, **options)
    assert (user.next_key(), len(user.key_folders())) == (None, 1)
    assert Client(user.vault, None).recover(PASSWORD) == user.key()


def test_the_confirmed_digits_open_the_other_storage_and_the_password_points_to_them(user):
    digits = user.phone().show_digits()
    replace_key(user, old_digits=digits)
    with pytest.raises(WrongKey, match="old key's 64 digits"):
        opens_disk(user)
    new = at_disk(user, "new")
    new.recover_with_digits(digits)
    assert whole(new)


def test_a_passwords_key_is_not_replaced_by_a_device_that_has_lost_it(user):
    (user.root / "phone/key.current").unlink()
    with pytest.raises(KeyUnknown, match="recover the key"):
        replace_key(user)
    assert Client(user.vault, None).recover(PASSWORD) == user.key("desktop")


def test_a_killed_call_is_repeated_with_the_same_digits_and_makes_no_third_key(user):
    def kill(call, answer):
        reply = answer()
        if call.step == "activation":
            raise Killed(call.step)
        return reply

    digits, user.vault.interfere = user.phone().show_digits(), kill
    with pytest.raises(Killed):
        user.phone().new_key([user.data], password=PASSWORD, old_digits=digits)
    made, user.vault.interfere = user.next_key(), None
    replace_key(user, old_digits=digits)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key() == made


# ---------------------------------------------------------------- recover


@pytest.mark.slow
@pytest.mark.parametrize("changes", [1, 2])
def test_a_device_with_a_storage_of_its_own_links_the_keys_only_on_request(user, changes):
    for _ in range(changes):
        replace_key(user)
    old = user.key("desktop")
    with pytest.raises(AlreadyEnabled) as refused:
        at_disk(user).recover_with_password(OTHER_PASSWORD)
    assert [each.code for each in refused.value.remedies] == ["link-keys"]
    assert user.key("desktop") == old
    at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert user.key("desktop") == user.key()
    assert opens_disk(user)
    made = at_disk(user).create([user.data])
    assert (made.lock.code, made.notices, opens_disk(user)) == ("held", (), True)
    assert [(each.name, each.backups) for each in at_disk(user).devices()] == [("desktop", 2)]


@pytest.mark.parametrize("leaves_mount_point", [False, True])
@pytest.mark.parametrize("link_keys", [False, True])
def test_the_keys_are_not_linked_while_the_disk_is_away(user, link_keys, leaves_mount_point):
    replace_key(user)
    old, disk = user.key("desktop"), user.root / "disk"
    disk.rename(user.root / "drawer")
    if leaves_mount_point:
        disk.mkdir()
    with pytest.raises(StorageUnreachable, match=r"connect their disk.*new storage"):
        at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=link_keys)
    assert user.key("desktop") == old
    (user.root / "drawer").rename(disk)
    at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert opens_disk(user)


def test_a_device_whose_disk_is_gone_for_good_links_the_keys_with_a_new_storage(user):
    replace_key(user)
    (user.root / "disk").rename(user.root / "lost")
    desktop = user.phone("desktop", storage=str(user.root / "stick"))
    desktop.recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert desktop.create([user.data]).lock.code == "held"


def erase_everything(user):
    user.phone().forget("laptop")
    user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    user.phone().enable_with_password(OTHER_PASSWORD)


def delete_the_folders_by_hand(user):
    for folder in user.storage.iterdir():
        shutil.rmtree(folder)
    user.phone().disable(delete_copies=False, delete_vault_key=True)
    user.phone().enable_with_password(OTHER_PASSWORD)


@pytest.fixture
def laptop(user):
    """Shares the phone's storage."""
    laptop = user.phone("laptop", storage=str(user.storage))
    laptop.recover_with_password(PASSWORD)
    laptop.create([user.data])
    return laptop


@pytest.mark.parametrize("start_anew", [erase_everything, delete_the_folders_by_hand])
def test_a_storage_with_only_the_new_keys_backups_is_not_taken_for_an_absent_disk(
    user, laptop, start_anew
):
    start_anew(user)
    user.phone().create([user.data])
    with pytest.raises(AlreadyEnabled) as refused:
        laptop.recover_with_password(OTHER_PASSWORD)
    assert [each.code for each in refused.value.remedies] == ["link-keys"]
    laptop.recover_with_password(OTHER_PASSWORD, link_keys=True)
    made = laptop.create([user.data])
    assert [each.code for each in made.notices] == ["last-backup-missing"]
    assert (made.lock.code, whole(laptop)) == ("held", True)
    assert sorted(each.name for each in user.phone().devices()) == ["laptop", "phone"]


@pytest.mark.parametrize("start_anew", [erase_everything, delete_the_folders_by_hand])
def test_an_emptied_storage_is_linked_once_the_other_device_has_a_backup_there(
    user, laptop, start_anew
):
    start_anew(user)
    with pytest.raises(StorageUnreachable, match="make a backup in this one on the other"):
        laptop.recover_with_password(OTHER_PASSWORD, link_keys=True)
    user.phone().create([user.data])
    laptop.recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert user.key("laptop") == user.key()


@pytest.mark.parametrize("storage", ["disk", "stick"])
def test_a_link_outlives_its_device_although_the_disk_with_the_old_key_was_away(user, storage):
    replace_key(user, leaked=True)
    disk, url = user.root / "disk", str(user.root / storage)
    disk.rename(user.root / "drawer")
    tablet = user.phone("tablet", storage=url)
    tablet.recover_with_password(OTHER_PASSWORD)
    tablet.create([user.data])
    desktop = user.phone("desktop", storage=url)
    desktop.recover_with_password(OTHER_PASSWORD, link_keys=True)
    desktop.disable(delete_copies=False)
    tablet.create([user.data])
    (user.root / storage).rename(user.root / "second")
    (user.root / "drawer").rename(disk)
    at_disk(user, "tablet").create([user.data])
    assert opens_disk(user)
    assert "desktop" in {each.name for each in at_disk(user, "tablet").devices()}


@pytest.mark.slow
def test_a_killed_linking_is_finished_by_the_same_call(workdir, monkeypatch):
    for step in range(100):
        user = BackupUser(workdir / str(step))
        at_disk(user).enable_with_password(PASSWORD)
        at_disk(user).create([user.data])
        user.phone().recover_with_password(PASSWORD)
        replace_key(user)
        user.kill_switch.at = len(user.kill_switch.steps) + step
        with monkeypatch.context() as patch:
            user.kill_switch.watch(patch)
            try:
                at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
                break
            except Killed:
                pass
        at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
        assert (opens_disk(user), whole(at_disk(user))) == (True, True), step
    assert 5 < step < 99


def test_a_key_that_is_known_to_have_leaked_gets_no_stored_link(user):
    replace_key(user, leaked=True)
    user.phone("desktop")._parts.manager.update(moved="leaked")
    at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert "leaked-key-erased" in {each.code for each in at_disk(user).create([user.data]).notices}
    assert not [*user.root.glob("disk/*/former/*")]
    assert opens_disk(user)


@pytest.mark.parametrize("leaked", [False, True])
@pytest.mark.parametrize("is_restored", [False, True])
def test_an_earlier_key_in_the_vault_is_not_linked_but_replaced(user, is_restored, leaked):
    earlier = copy.deepcopy(user.vault.record)
    replace_key(user, leaked=leaked, no_other_storage=True)
    if is_restored:
        user.vault.restore(earlier)
    else:  # the desktop repairs a lost record, and knows nothing of the new key
        Client(user.vault, None).delete()
        at_disk(user).change_password(PASSWORD)
    new = user.key()
    with pytest.raises(KeyReplaced if leaked else AlreadyEnabled) as refused:
        user.phone().recover_with_password(PASSWORD, link_keys=True)
    assert [each.code for each in refused.value.remedies] == ["replace-vault-key"]
    user.phone().change_password(OTHER_PASSWORD, replace=True)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == new


@pytest.mark.parametrize("link_keys", [False, True])
def test_a_device_that_never_had_the_earlier_key_of_a_restored_vault_refuses_it(user, link_keys):
    earlier = copy.deepcopy(user.vault.record)
    replace_key(user, leaked=True)
    tablet = user.phone("tablet", storage=str(user.root / "stick"))
    tablet.recover_with_password(OTHER_PASSWORD)
    tablet.create([user.data])
    user.vault.restore(earlier)
    for _ in range(2):  # the first login must not make the device forget the restore
        with pytest.raises(AlreadyEnabled, match="restored") as refused:
            tablet.recover_with_password(PASSWORD, link_keys=link_keys)
        assert [each.code for each in refused.value.remedies] == ["replace-vault-key"]
    assert (user.key("tablet"), [*user.root.glob("stick/*/former/*")]) == (user.key(), [])
    tablet.change_password(OTHER_PASSWORD, replace=True)
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key()


def test_the_newer_key_of_a_restored_vault_is_linked_once_its_password_is_set_again(user):
    replace_key(user)
    user.vault.restore(copy.deepcopy(user.vault.record))
    with pytest.raises(AlreadyEnabled, match="change the password there"):
        at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    user.phone().change_password(OTHER_PASSWORD)
    at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    assert opens_disk(user)


def test_the_asynchronous_calls_take_the_answers(user):
    def device(name):
        return AsyncBackup(
            None, user.root / name, vault=lambda path: FlowVault(user.vault, path, user.kill_switch)
        )

    async def change():
        phone = device("phone")
        digits = await phone.show_digits()
        await phone.new_key([user.data], password=OTHER_PASSWORD, old_digits=digits)
        await device("desktop").recover_with_password(OTHER_PASSWORD, link_keys=True)

    asyncio.run(change())
    assert opens_disk(user)


@pytest.mark.parametrize("leaked", [False, True])
def test_a_refused_report_of_a_leak_does_not_make_a_later_new_key_erase_backups(user, leaked):
    """Both calls use the same pending key, but the desktop's own key changes between them."""
    [first] = at_disk(user).list()
    replace_key(user)
    with pytest.raises(AlreadyEnabled):
        at_disk(user).new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    at_disk(user).recover_with_password(OTHER_PASSWORD, link_keys=True)
    at_disk(user).new_key(
        [user.data], password=OTHER_PASSWORD, leaked=leaked, no_other_storage=True
    )
    new = at_disk(user, "new")
    new.recover_with_password(OTHER_PASSWORD)
    assert (first.backup_id in {each.backup_id for each in new.list()}) != leaked
