"""One storage is one storage, however its URL is written, and only while its disk is there."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from quorumvault.backup import Backup, errors
from quorumvault.storage.urls import same_storage
from tests.support.backup.phones import PASSWORD, BackupUser


@pytest.fixture
def user(workdir: Path) -> BackupUser:
    return BackupUser(workdir)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("/mnt/x", "file:///mnt/x"),
        ("/mnt/x", "FILE:///mnt/x/"),
        ("/mnt/x/", "/mnt/../mnt/x"),
        ("/mnt/with space", "file:///mnt/with%20space"),
        (os.path.relpath("/mnt/x"), "/mnt/x"),
        ("~/copies", str(Path.home() / "copies")),
        ("s3://bucket/phone", "S3://bucket/phone/"),
        ("s3://bucket", "s3a://bucket/"),
        ("webdavs://cloud.example/dav/My%20Copies", "davs://Cloud.Example:443/dav/My Copies/"),
        ("sftp://anna:a-password@Host/home/anna", "ssh://host/home/anna/"),
        ("gs://bucket/phone", "gcs://bucket/phone"),
    ],
)
def test_two_spellings_of_one_storage_are_the_same_storage(first: str, second: str) -> None:
    assert same_storage(first, second)
    assert same_storage(second, first)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("/mnt/x", "/mnt/y"),
        ("/mnt/x", "/mnt/X"),
        ("s3://bucket/phone", "s3://bucket/Phone"),
        ("s3://bucket/phone", "s3://bucket/phone/2"),
        ("s3://bucket/phone", "gs://bucket/phone"),
        ("webdavs://cloud.example/dav", "webdavs://cloud.example:8443/dav"),
        ("webdavs://anna:p@cloud.example/dav", "webdavs://berta:p@cloud.example/dav"),
        ("gdrive://phone", "gdrive://Phone"),
        ("nonsense", "http://nonsense"),
    ],
)
def test_different_storages_are_distinguished(first: str, second: str) -> None:
    assert not same_storage(first, second)


def test_options_that_choose_a_server_count_and_credentials_do_not() -> None:
    url, minio = "s3://bucket/phone", {"endpoint_url": "https://minio.example"}
    assert same_storage(url, url, minio, {"endpoint_url": "https://minio.example/", "key": "new"})
    assert same_storage(url, url, minio, {"client_kwargs": minio})
    assert not same_storage(url, url, minio, {})


def test_a_symlink_to_a_storage_is_that_storage(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "stick")
    assert same_storage(str(tmp_path / "link"), str(tmp_path / "stick"))


def test_the_profile_knows_its_storage_by_any_name(user: BackupUser) -> None:
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    shutil.copytree(user.storage, user.root / "old")
    phone.create([user.data])
    shutil.rmtree(user.storage)
    (user.root / "old").rename(user.storage)
    for url in (f"file://{user.storage}", f"{user.storage}/", os.path.relpath(user.storage)):
        with Backup(url, user.root / "phone") as same, pytest.raises(errors.RolledBack):
            same.verify()


def unmounted(storage: Path) -> None:
    storage.rename(storage.with_name("away"))
    storage.mkdir()


def another_stick(storage: Path) -> None:
    unmounted(storage)
    (storage / "Photos").mkdir()


@pytest.mark.parametrize("away", [unmounted, another_stick])
def test_copies_on_a_disconnected_disk_are_not_reported_as_removed(
    user: BackupUser, away: Any
) -> None:
    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    away(user.storage)
    with pytest.raises(errors.StorageUnreachable, match="is the disk connected"):
        phone.disable(delete_copies=True, no_other_device=True)
    assert phone.status().mode == "password"
    shutil.rmtree(user.storage)
    user.storage.with_name("away").rename(user.storage)
    assert phone.disable(delete_copies=True, no_other_device=True).removed_objects > 0
    assert user.key_folders() == []
