"""What is lost by mishap stays in the newest backup, and a backup that shrinks says so."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from quorumvault.backup.errors import SourceError, SourceUnreadable, UnfinishedRestore
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.restorer.staging import PREFIX
from quorumvault.storage.client import Storage
from quorumvault_cli.backup.advice import with_advice
from tests.support.abilities import mount
from tests.support.backup.faulty_storage import FaultyStorage
from tests.support.backup.mishaps import Owner, Watch, mounted, permissions_enforced, unplug
from tests.support.backup.stored_backup import KEYS, names, on_disk, read_backup, remaining

BOTH = ("card", "home")
NEW_KEYS = Keys.of(bytes(32))


@pytest.fixture
def owner(workdir):
    owner = Owner(workdir)
    owner.add("home", 3)
    owner.add("card", 2)
    owner.add("card/photos", 10)
    return owner


@pytest.fixture
def before(owner):
    """The files of the first backup."""
    owner.night(*BOTH)
    return owner.files()


def kept(made):
    return [(Path(each.path).name, each.reason, each.files) for each in made.kept]


def codes(made):
    return [notice.code for notice in made.notices]


def exchange(folder: Path) -> Path:
    """Put an empty folder in its place; returns where the former one is."""
    away = folder.rename(folder.with_name("away"))
    folder.mkdir()
    return away


# ---------------------------------------------------------------- carried over


@pytest.mark.slow
@pytest.mark.parametrize(
    "reason", ["missing", "empty", "other-disk", "not-named", "unreadable", "unsupported"]
)
def test_a_lost_source_is_carried_over_across_backups_and_keys_until_it_is_dropped(
    owner, before, reason
):
    card, sources = owner.root / "card", ("home",) if reason == "not-named" else BOTH
    exchange(card)
    if reason in {"missing", "unsupported"}:
        card.rmdir()
    if reason == "unsupported":
        os.mkfifo(card)
    elif reason == "other-disk":
        owner.add("card", 1, "stray")
    elif reason == "unreadable":
        card.chmod(0)
    for number, keys in enumerate([KEYS, KEYS, NEW_KEYS, NEW_KEYS]):
        owner.keys = keys
        home = owner.add("home", number, "new {}")
        with permissions_enforced():
            made = owner.night(*sources, former=[KEYS])
        assert kept(made) == [("card", reason, 12)]
        assert "12 files stay as of backup 1 " in made.kept[0].message
        assert (made.partial, made.notices) == (reason != "not-named", ())
        assert owner.files() == before | on_disk(home) | on_disk(card)
    for drop in ([card], []):
        made = owner.night("home", drop=drop)
        assert (made.kept, made.notices, owner.files()) == ((), (), on_disk(home))


def test_a_source_that_returns_is_backed_up_as_it_is_then(owner, before):
    card = owner.root / "card"
    away = exchange(card)
    assert owner.night(*BOTH).partial
    away.rename(card)
    (card / "000").unlink()
    assert not owner.night(*BOTH).kept
    assert before.keys() - owner.files().keys() == {"card/000"}


def test_a_wrong_disk_with_more_files_does_not_displace_carried_over_files(owner, before):
    exchange(owner.root / "card")
    card = owner.add("card", 100, "other {}")
    for _ in range(3):
        assert kept(owner.night(*BOTH)) == [("card", "other-disk", 12)]
    assert owner.files() == before | on_disk(card)


def test_a_copy_on_a_new_disk_is_the_same_source(owner, before):
    card = owner.root / "card"
    shutil.copytree(exchange(card), card, dirs_exist_ok=True)
    (card / "000").unlink()
    made = owner.night(*BOTH)
    assert (made.kept, made.files) == ((), len(before) - 1)


@pytest.mark.parametrize("removed", [False, True])
def test_a_disk_inside_a_source_is_carried_over_however_few_files_it_has(owner, removed):
    with mounted(owner.root / "home/media/stick") as stick:
        owner.add("home/media/stick", 1)
        owner.night("home")
    before = owner.files()
    if removed:
        shutil.rmtree(stick.parent)
    for _ in range(2):
        assert kept(owner.night("home")) == [("stick", "missing" if removed else "empty", 1)]
        assert owner.files() == before


def test_a_bind_mount_of_the_same_disk_is_carried_over(owner):
    target = owner.add("home/my photos", 0)
    mount("--bind", owner.root / "card/photos", target)
    try:
        owner.night("home")
    finally:
        subprocess.run(["/bin/umount", target], check=True)
    before = owner.files()
    for _ in range(2):
        assert kept(owner.night("home")) == [("my photos", "empty", 10)]
        assert owner.files() == before


@pytest.mark.slow
@pytest.mark.parametrize("count", [10, 99, 100])
def test_the_files_of_an_emptied_folder_are_deleted_with_a_notice_if_they_were_many(owner, count):
    home = owner.add("home", 500)
    outbox = owner.add("home/mail/outbox", count)
    owner.night("home")
    for file in outbox.iterdir():
        file.unlink()
    made = owner.night("home")
    assert (made.kept, codes(made)) == ((), ["files-deleted"] * (count == 100))
    assert all("home/mail no longer has 100 of" in each.message for each in made.notices)
    assert owner.files() == on_disk(home)


@pytest.mark.parametrize("skip", [False, True])
@pytest.mark.parametrize(("path", "mode"), [("photos", 0), ("photos", 0o400), ("000", 0)])
def test_a_file_that_became_unreadable_keeps_its_previous_version(owner, before, path, mode, skip):
    (owner.root / "card" / path).chmod(mode)
    with permissions_enforced():
        # The pattern is for folders, so it does not excuse the file.
        assert owner.night(*BOTH, skip_unreadable=skip, exclude=["card/000/"]).partial
    assert owner.files() == before


@pytest.mark.parametrize("skip", [False, True])
def test_a_new_unreadable_file_does_not_stop_a_later_backup(owner, before, skip):
    (closed := owner.root / "home/closed").touch(0)
    with permissions_enforced():
        made = owner.night(*BOTH, skip_unreadable=skip)
    assert (made.skipped, made.partial, owner.files()) == ((str(closed),), not skip, before)


def test_symlinks_are_backed_up_and_carried_over(owner):
    (owner.root / "card/link").symlink_to("nowhere")
    for sources in (BOTH, ["home"]):
        assert not owner.night(*sources).skipped
        assert read_backup(owner.storage).symlinks == {"card/link": b"nowhere"}


def test_after_a_disk_error_the_advice_is_to_restore_the_file(owner, before, monkeypatch):
    bad, read, failures = owner.root / "card/001", os.preadv, []
    bad.write_bytes(b"changed")

    def fail(descriptor, *arguments):
        if os.path.samestat(os.fstat(descriptor), bad.stat()):
            failures.append(descriptor)
            (owner.root / "card/cause of a second pass").mkdir(exist_ok=True)
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return read(descriptor, *arguments)

    monkeypatch.setattr(os, "preadv", fail)
    (told,) = owner.night(*BOTH).kept
    assert "restore FOLDER --only 'card/001'" in with_advice(told)
    assert "exclude" not in with_advice(told)
    assert (len(failures), owner.files()) == (1, before)


@pytest.mark.usefixtures("before")
def test_files_that_a_new_storage_lacks_are_counted(owner):
    owner.storage = Storage(str(owner.root / "second"))
    made = owner.night("home")
    assert (made.partial, made.kept[0].files, made.kept[0].unavailable) == (True, 0, 12)
    assert owner.files() == on_disk(owner.root / "home")


@pytest.mark.parametrize("mishap", [None, "excluded", "other disk", "closed"])
def test_a_source_moves_into_the_folder_above_it_only_if_its_files_do(owner, mishap):
    photos = owner.root / "card/photos"
    owner.night("card/photos")
    if mishap == "other disk":
        shutil.rmtree(exchange(photos))
        owner.add("card/photos", 1, "stray")
    elif mishap == "closed":
        (photos / "000").chmod(0)
    with permissions_enforced():
        made = owner.night(
            "card", exclude=["photos"] * (mishap == "excluded"), skip_unreadable=True
        )
    assert kept(made) == ([("photos", "not-named", 10)] if mishap else [])


@pytest.mark.usefixtures("before")
def test_a_drop_removes_only_what_it_names(owner, monkeypatch):
    made = owner.night("home", drop=[Path("card/photos"), owner.root / "typo"])
    assert (kept(made), codes(made)) == ([("card", "not-named", 2)], ["nothing-dropped"])
    monkeypatch.chdir(owner.add("home/card", 0).parent)
    assert kept(owner.night("home", drop=[Path("card")])) == [("card", "not-named", 2)]


# ---------------------------------------------------------------- told


@pytest.mark.usefixtures("before")
@pytest.mark.parametrize(("count", "told"), [(2, False), (3, True)])
def test_deleted_files_leave_the_backup_and_losing_a_fifth_of_a_source_is_reported(
    owner, count, told
):
    for number in range(count):
        (owner.root / f"card/photos/00{number}").unlink()
    made = owner.night(*BOTH, keep_days=7)
    assert (made.files, made.kept, codes(made)) == (15 - count, (), ["files-deleted"] * told)
    for notice in made.notices:
        assert "card no longer has 3 of its 12 files" in notice.message
        assert "--at 1 --missing" in with_advice(notice)


@pytest.mark.usefixtures("before")
def test_one_file_with_a_new_name_is_no_loss(owner):
    (owner.root / "home/000").rename(owner.root / "home/today")
    assert not owner.night(*BOTH).notices


@pytest.mark.usefixtures("before")
def test_a_new_pattern_is_reported_once_if_it_excludes_files_or_matches_nothing(owner):
    patterns = ["photos", "card/photos", "*.tmp,*.jpg"]
    made = owner.night(*BOTH, exclude=patterns)
    assert codes(made) == ["files-excluded", "pattern-unmatched"]
    assert "exclude 10 files" in made.notices[0].message
    assert "'*.tmp,*.jpg'" in made.notices[1].message
    assert not owner.night(*BOTH, exclude=patterns).notices


# ---------------------------------------------------------------- refused


@pytest.mark.usefixtures("before")
@pytest.mark.parametrize("also", ["missing", "a new key", "late listings", "a new storage"])
def test_sources_without_any_file_are_refused(owner, also):
    exchange(owner.root / "card")
    if also == "missing":
        (owner.root / "card").rmdir()
    elif also == "a new key":
        owner.keys = NEW_KEYS
    elif also == "late listings":
        owner.storage = FaultyStorage(str(owner.storage.folder), lambda *_: "")
        owner.storage.listed = lambda *_: []
    else:
        owner.storage = Storage(str(owner.root / "second"))
    everything = on_disk(owner.root)
    with pytest.raises(SourceError, match="Nothing was changed"):
        owner.night("card", former=[KEYS])
    assert on_disk(owner.root) == everything


def test_a_first_backup_without_any_file_is_refused_only_if_files_are_required(owner):
    owner.add("nothing/inside", 0)
    with pytest.raises(SourceError, match=r"there is no file in .*nothing, so no backup was made"):
        owner.night("nothing", require_files=True)
    assert not names(owner.storage)
    assert [owner.night("nothing").files for _ in range(2)] == [0, 0]


@pytest.mark.parametrize("staging", [f"card/photos/{PREFIX}1", f"{PREFIX}1"])
def test_an_unfinished_restore_is_refused(owner, staging):
    owner.add(staging, 1, "moves")
    with pytest.raises(UnfinishedRestore, match="run the same restore again"):
        owner.night(*BOTH, skip_unreadable=True, exclude=[".*"])
    assert not names(owner.storage)


def test_a_new_phone_with_a_part_of_the_files_replaces_nothing(owner, before):
    first = read_backup(owner.storage).names
    shutil.rmtree(owner.root / "card/photos")
    for _ in range(2):
        assert owner.night("card", profile=owner.root / "new phone").files < len(before)
    assert first <= remaining(owner.storage)


# ---------------------------------------------------------------- during the run


def test_a_file_moved_to_a_folder_that_was_read_already_is_found(owner):
    home, card = owner.root / "home", owner.root / "card"
    moving = Watch("upload advances", lambda: (home / "001").rename(card / "moved"))
    owner.night(*BOTH, progress=moving)
    assert owner.files() == on_disk(home) | on_disk(card)


def test_folders_that_keep_changing_lose_no_file_and_the_backup_finishes(owner):
    home, card = owner.root / "home", owner.root / "card"
    contents = {*on_disk(home).values(), *on_disk(card).values()}
    owner.add("card", 1, "!first", size=600_000)  # the walk is in this folder when it is done

    class Moving(Watch):
        def advance(self, count):
            if count == 600_000:
                file = min(home.iterdir())
                file.rename(card / f"moved {file.name}")

    owner.night(*BOTH, progress=Moving())
    assert not any(home.iterdir())
    assert contents < set(owner.files().values())


@pytest.mark.parametrize("disk", ["a disk", "card/a disk"])
@pytest.mark.parametrize("history", ["none", "without the disk", "with the disk"])
def test_a_disk_that_is_unplugged_during_the_run_is_noticed(owner, disk, history):
    sources = (disk.partition("/")[0], "home")
    with mounted(owner.root / disk) as folder:
        owner.add(f"{disk}/1", 2)
        owner.add(f"{disk}/2", 2)
        pull = Watch("upload advances", lambda: unplug(folder))
        if history == "none":
            with pytest.raises(SourceUnreadable, match="a disk is no longer there"):
                owner.night(*sources, progress=pull)
            return
        owner.night(*(sources if history == "with the disk" else ["home"]))
        before = owner.files()
        made = owner.night(*sources, progress=pull, skip_unreadable=True)
    assert kept(made) == [("a disk", "missing", 4 * (history == "with the disk"))]
    owner.night(*sources)
    assert before.items() <= owner.files().items()
