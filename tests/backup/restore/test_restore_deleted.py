"""A restore names the older backup that has a deleted file."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import NotInBackup
from quorumvault.backup.stored import spare_page
from tests.support.backup.calls import create
from tests.support.backup.restore_kit import RestoreFolders, notices


@pytest.fixture
def phone(workdir: Path) -> RestoreFolders:
    """Backup 1 is the last with `Voice`, and backup 2 the last with `Photos/old.jpg`."""
    phone = RestoreFolders(workdir)
    phone.write("note", "Photos/new.png", "Photos/old.jpg", "Voice/1")
    phone.back_up()
    shutil.rmtree(phone.source / "Voice")
    phone.write("note-journal")
    phone.back_up()
    (phone.source / "Photos/old.jpg").unlink()
    phone.back_up()
    (phone.source / "note-journal").unlink()
    phone.back_up()
    return phone


def advised(phone: RestoreFolders, *only: str, **options) -> dict[str, int]:
    """The paths for which the error of a restore names a backup, with its number."""
    with pytest.raises(NotInBackup) as caught:
        phone.restore(only=only, **options)
    assert not phone.target.exists()
    found = [each.fields for each in caught.value.remedies if each.code == "restore-deleted"]
    assert all(each["target"] == str(phone.target) for each in found)
    return {each["path"]: each["generation"] for each in found}


@pytest.mark.parametrize(
    "expected",
    [
        {"phone/Photos/old.jpg": 2},
        {"phone/Voice": 1},
        {"phone/Voice/1": 1},
        {"*.jpg": 2},
        {"phone/Voice": 1, "*.jpg": 2},
        {},
    ],
    ids=str,
)
@pytest.mark.parametrize("more", [(), ("phone/note", "phone/never")])
def test_the_error_names_the_newest_backup_with_each_path(phone, expected, more):
    assert advised(phone, *(*expected, *more) or ["phone/never"]) == expected


def test_the_backups_of_another_device_are_not_searched(phone):
    profile = phone.source.parent / "tablet"
    create(phone.storage, phone.keys, [phone.source], profile=profile, device="tablet")
    assert advised(phone, "phone/Voice", device="tablet") == {}


def test_a_backup_whose_list_is_lost_is_passed_over(phone):
    [second] = (each for each in Catalog(phone.storage, phone.keys).backups if each.generation == 2)
    pages = (*second.manifest.pages, *map(spare_page, second.manifest.pages))
    phone.storage.delete([phone.keys.chunk_name(each.id, each.copy) for each in pages])
    assert advised(phone, "phone/Photos/old.jpg") == {"phone/Photos/old.jpg": 1}


@pytest.mark.parametrize(
    ("options", "told"),
    [
        ({}, "Backup 2 has files that the target lacks: phone/Photos/old.jpg."),
        ({"only": ["phone/Photos"]}, "Backup 2 has files that the target lacks: phone/Photos/old"),
        ({"exclude": ["*.jpg"]}, "Backup 1 has files that the target lacks: phone/Voice/1."),
        ({"only": ["phone/Photos"], "exclude": ["*.jpg"]}, None),
        ({"only": ["phone/note"]}, None),
    ],
    ids=str,
)
def test_a_restore_that_finds_nothing_missing_names_a_backup_with_more(phone, options, told):
    assert notices(phone.restore(missing=True)) == {}
    message = notices(phone.restore(missing=True, **options)).get("older-backup")
    assert message is None if told is None else told in message


def test_the_notices_lead_to_all_deleted_files_and_then_end(phone):
    phone.restore()
    for generation in (2, 1):
        [notice] = phone.restore(missing=True).notices
        [remedy] = notice.remedies
        assert remedy.fields == {"generation": generation, "device": None}
        phone.restore(missing=True, generation=generation)
    assert phone.restore(missing=True).notices == ()
    assert (phone.restored / "Voice/1").exists()
