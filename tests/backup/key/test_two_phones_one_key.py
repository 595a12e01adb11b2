"""Two phones with one account or storage: neither silently loses its backup."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorumvault.backup.errors import AlreadyEnabled, DeviceStateError, RolledBack
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, whole


@pytest.fixture
def user(workdir: Path) -> BackupUser:
    made = BackupUser(workdir)
    with made.phone() as phone:
        phone.enable_with_password(PASSWORD)
        phone.create([made.data])
    return made


def test_a_key_that_still_has_a_backup_is_not_replaced_by_the_key_in_the_vault(
    user: BackupUser,
) -> None:
    with user.phone("other") as other:
        other.enable_with_password(OTHER_PASSWORD, replace=True)
        other.create([user.data])
    before = user.key()
    with user.phone() as phone:
        with pytest.raises(AlreadyEnabled, match="perhaps the only copy"):
            phone.recover_with_password(OTHER_PASSWORD)
        assert whole(phone)
    assert user.key() == before
    with user.phone("another-profile") as again:
        again.recover_with_password(OTHER_PASSWORD)
        assert whole(again)


def test_a_key_without_its_profile_is_not_forgotten_while_its_backup_is_there(
    user: BackupUser,
) -> None:
    with user.phone("other") as other:
        digits = other.make_digits()
        other.enable_with_digits(digits)
        other.create([user.data])
    (user.root / "phone" / "profile.json").unlink()
    before = user.key()
    with user.phone() as phone:
        with pytest.raises(AlreadyEnabled, match="perhaps the only copy"):
            phone.recover_with_digits(digits)
        assert user.key() == before
        phone.recover_with_password(PASSWORD)  # the password of the same key
        assert whole(phone)


@pytest.mark.slow
def test_the_new_key_of_another_phone_takes_the_place_of_the_old_one(user: BackupUser) -> None:
    with user.phone("other") as other:
        other.recover_with_password(PASSWORD)
        other.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    with user.phone() as phone:
        phone.recover_with_password(OTHER_PASSWORD)
        assert whole(phone)
    assert user.key() == user.key("other")


def test_switching_to_digits_warns_if_the_password_of_another_phone_still_works(
    user: BackupUser,
) -> None:
    with user.phone("other", storage=str(user.root / "own")) as other:
        other.recover_with_password(PASSWORD)
        other.change_password(OTHER_PASSWORD)
    with user.phone() as phone:
        assert phone.confirm_digits(phone.switch_to_digits()).others
    with user.phone("third") as third:
        third.recover_with_password(OTHER_PASSWORD)
        assert whole(third)


def test_switching_to_digits_deletes_the_password_of_this_device(user: BackupUser) -> None:
    with user.phone() as phone:
        assert not phone.confirm_digits(phone.switch_to_digits()).others
    with user.phone("third") as third:
        assert third.guesses() is None


@pytest.mark.parametrize("mode", [0o770, 0o707, 0o722])
def test_a_profile_that_others_can_write_to_is_not_used(user: BackupUser, mode: int) -> None:
    (user.root / "phone").chmod(mode)
    with user.phone() as phone:
        for call in (phone.status, phone.list, lambda: phone.create([user.data])):
            with pytest.raises(DeviceStateError, match="others may write to"):
                call()
    (user.root / "phone").chmod(0o700)
    with user.phone() as phone:
        assert whole(phone)


def test_a_new_key_reports_what_the_vault_could_not_confirm(user: BackupUser) -> None:
    user.vault.down = {2, 4}
    with user.phone() as phone:
        made = phone.new_key([user.data], password=OTHER_PASSWORD, no_other_storage=True)
    assert "fewer than four" in made.doubts[0]
    user.vault.down = set()
    with user.phone() as phone:
        assert phone.create([user.data]).doubts == ()


def test_a_storage_named_by_a_relative_path_is_the_same_from_everywhere(
    user: BackupUser, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(user.root)
    with user.phone("mine", storage="mine-copies") as phone:
        digits = phone.make_digits()
        phone.enable_with_digits(digits)
        assert phone.create([user.data]).generation == 1
    kept = {path: path.read_bytes() for path in Path("mine-copies").rglob("*") if path.is_file()}
    with user.phone("mine", storage="./mine-copies/") as phone:
        assert phone.create([user.data]).generation == 2
    for path in (user.root / "mine-copies").glob("qv*/*/000000000000000?-*"):
        path.unlink()
    for path, content in kept.items():
        path.write_bytes(content)
    with (
        user.phone("mine", storage=f"../{user.root.name}/mine-copies") as p,
        pytest.raises(RolledBack),
    ):
        p.verify()
    monkeypatch.chdir(user.data)
    with user.phone("mine", storage=None) as phone, pytest.raises(RolledBack):
        phone.verify()


@pytest.mark.parametrize("reads", ["verify", "restore"])
def test_a_new_phone_detects_a_rollback_after_it_has_read_a_newer_backup(
    user: BackupUser, reads: str
) -> None:
    old = {path: path.read_bytes() for path in user.storage.rglob("*") if path.is_file()}
    with user.phone("new") as phone:
        phone.recover_with_password(PASSWORD)
        with user.phone() as other:
            other.create([user.data])
        if reads == "verify":
            phone.verify()
        else:
            phone.restore(user.fresh("target"))
        assert phone.status().generation == 2
        for path in user.storage.glob("qv*/*/000000000000000?-*"):
            path.unlink()
        for path, content in old.items():
            path.write_bytes(content)
        with pytest.raises(RolledBack):
            phone.verify()
