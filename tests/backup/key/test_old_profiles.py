"""Profiles and backups of format 1 go on, also from the middle of a change of the key."""

from __future__ import annotations

import json

import pytest

from quorumvault.backup import errors
from quorumvault.backup.format.keys import Keys
from tests.support.backup import second_writer
from tests.support.backup.calls import advises
from tests.support.backup.phones import MESSAGES, PASSWORD, BackupUser, restored

OLD, NEW = bytes(range(32)), bytes(range(1, 33))
CREATED_S = 1_700_000_000
NEW_KEY = {"type": "new-key", "key_id": Keys.of(NEW).key_id.hex(), "how": "digits"}


@pytest.fixture
def user(workdir):
    return BackupUser(workdir)


def write_v1(storage, key, top, created_s):
    keys, backup_id = second_writer.Keys(key), key[:16]
    frames, contents = second_writer.frames(keys, top, 1 << 20, (1, backup_id, created_s, "old"))
    for content in contents:
        name = keys.chunk_name(keys.chunk_id(content))
        second_writer.put(storage / name, second_writer.seal_chunk(keys, content))
    plain = second_writer.pad(second_writer.framed(frames))
    manifest = second_writer.seal_manifest(keys, 1, backup_id, plain)
    second_writer.put(storage / keys.manifest_name(1, backup_id), manifest)


def old_phone(user, *keys, **fields):
    """Has a backup under each of these keys, which are in its two slots."""
    profile, top = user.root / "phone", user.root / "top"
    profile.mkdir(mode=0o700)
    top.mkdir()
    user.data = user.data.rename(top / "data")
    for slot, key in zip(("current", "next"), keys, strict=False):
        write_v1(user.storage, key, top, CREATED_S + (key == NEW))
        (profile / f"key.{slot}").write_bytes(key)
    saved = {"format": 1, "mode": "digits", "key_id": Keys.of(OLD).key_id.hex()}
    saved |= {"storage": str(user.storage), "generation": 1, "last_created_s": CREATED_S}
    (profile / "profile.json").write_text(json.dumps(saved | fields))
    return user.phone()


def test_a_password_cannot_be_checked_against_an_old_profile(user):
    with pytest.raises(errors.NoVerifier, check=advises("backup recover")):
        old_phone(user, OLD, mode="password").check_password("any")


@pytest.mark.parametrize("leaked", [False, True])
def test_an_unfinished_new_key_is_resumed(user, leaked):
    work = NEW_KEY | {"how": "password", "generation": 1, "created_s": CREATED_S + 1}
    phone = old_phone(user, OLD, NEW, mode="password", work=work)
    phone.new_key([user.data], password=PASSWORD, leaked=leaked, old_digits=OLD.hex())
    assert restored(phone, user.fresh("back")) == MESSAGES
    assert (user.storage / Keys.of(OLD).folder_v1 / "chunks").exists() is not leaked
    assert [each.name for each in phone.devices()] == ["phone"]


def test_an_unfinished_new_key_can_be_abandoned(user):
    assert old_phone(user, OLD, NEW, work=NEW_KEY).abandon().unfinished is None
    assert user.key_folders() == [Keys.of(OLD).folder_v1]


def test_a_new_key_that_was_locked_deletes_the_old_backup_as_its_owner_was_told(user):
    locked = NEW_KEY | {"confirmed": True, "generation": 1, "created_s": CREATED_S + 1}
    phone = old_phone(user, OLD, NEW, work=locked)
    phone.create([user.data])
    assert user.key_folders() == [Keys.of(NEW).folder_v1, Keys.of(NEW).folder]
    assert [(each.name, each.backups) for each in phone.devices()] == [("phone", 2)]


@pytest.mark.parametrize("deleted", [False, True])
def test_an_interrupted_disable_is_finished(user, deleted):
    folder = Keys.of(OLD).folder_v1
    work = {"type": "disabling", "delete_copies": True, "vault": False, "registration": None}
    phone = old_phone(user, OLD, work=work | {"folders": [folder]})
    if deleted:
        (user.storage / folder).rename(user.root / "gone")
        with pytest.raises(errors.StorageUnreachable, match="keep the copies"):
            phone.disable(delete_copies=True, no_other_device=True)  # or is its disk away?
    assert phone.disable(delete_copies=not deleted, no_other_device=True).others == ()
    assert (user.key_folders(), user.key()) == ([], None)
