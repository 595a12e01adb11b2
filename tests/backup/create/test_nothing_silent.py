"""One source's problem does not stop the others, and nothing is mixed or left out silently."""

from __future__ import annotations

import os
import shlex
import shutil

import pytest

from quorumvault.backup import create
from quorumvault.backup.errors import SourceRefused
from quorumvault_cli.backup.advice import with_advice
from tests.support.backup.calls import advises
from tests.support.backup.devices import make_device
from tests.support.backup.mishaps import Owner
from tests.support.backup.stored_backup import on_disk


@pytest.fixture
def owner(workdir):
    return Owner(workdir)


def codes(made):
    return [notice.code for notice in made.notices]


# ---------------------------------------------------------------- two sources of one name


@pytest.mark.parametrize("unplugged", [False, True])
def test_another_folder_of_the_same_name_is_refused_until_the_first_is_dropped(owner, unplugged):
    first, second = owner.add("phone/DCIM", 12), owner.add("card/DCIM", 14, size=60)
    owner.night("phone/DCIM")
    before = owner.files()
    if unplugged:
        shutil.rmtree(first)
    with pytest.raises(SourceRefused, check=advises(f"{second} .* same name.*--drop '{second}'")):
        owner.night("card/DCIM")
    assert owner.files() == before
    made = owner.night("card/DCIM", drop=[first])
    assert (made.kept, made.notices, owner.files()) == ((), (), on_disk(second))


def test_another_folder_whose_files_have_the_same_names_and_sizes_is_refused(owner):
    for place in ("phone", "card"):
        for number, file in enumerate(owner.add(f"{place}/DCIM", 3).iterdir()):
            file.write_bytes(os.urandom(100))
            os.utime(file, (0, len(place) * 1000 + number))
    owner.night("phone/DCIM")
    with pytest.raises(SourceRefused, match="same name"):
        owner.night("card/DCIM")


@pytest.mark.slow
def test_a_job_with_dated_snapshots_goes_on_with_the_advised_command(shell):
    snapshots = [str(Owner(shell.folder).add(f"snap-{day}/data", 1, size=day)) for day in (5, 6, 7)]
    shell.with_digits()
    shell.ok("create", snapshots[0], "--exclude", "*.tmp")
    for snapshot in snapshots[1:]:
        _, error = shell.fails("create", snapshot)
        advised = error["message"].partition("quorumvault backup ")[2]
        assert shlex.split(advised) == ["create", snapshot, "--drop", snapshot]
        assert not shell.ok(*shlex.split(advised))["notices"]
        status = shell.ok("status")
        assert (status["paths"], status["exclude"]) == ([snapshot], ["*.tmp"])
    assert shell.ok("verify")["bytes"] == 7


def test_another_file_of_the_same_name_is_refused(owner):
    owner.add("work", 1, "notes")
    owner.add("home", 1, "notes", size=60)
    owner.night("work/notes")
    with pytest.raises(SourceRefused, match="same name"):
        owner.night("home/notes")


@pytest.mark.parametrize("move", [shutil.move, shutil.copytree])
def test_a_source_that_was_moved_or_copied_continues(owner, move):
    first = owner.add("old/Photos", 12)
    owner.night("old/Photos")
    second = move(first, owner.root / "new/Photos")
    (second / "000").unlink()
    made = owner.night("new/Photos")
    assert (codes(made), made.kept, owner.files()) == ([], (), on_disk(second))


def test_a_copy_with_new_modification_times_is_not_refused(owner):
    first = owner.add("old/Photos", 12)
    owner.night("old/Photos")
    shutil.copytree(first, owner.root / "new/Photos", copy_function=shutil.copy)
    made = owner.night("new/Photos")
    assert (made.files, made.kept) == (12, ())


def test_a_snapshot_may_be_in_a_new_temporary_folder_each_night(owner):
    for night in range(2):
        folder = owner.add(f"tmp{night}", 1, "messages.db", size=50 + night)
        owner.night(f"tmp{night}/messages.db")
        assert owner.files() == {"messages.db": (folder / "messages.db").read_bytes()}
        shutil.rmtree(folder)


# ---------------------------------------------------------------- symlinks


@pytest.mark.parametrize(
    ("target", "told"),
    [
        ("../disk/Photos", True),
        ("../disk/Photos/000", True),
        ("../unplugged/Photos", True),
        ("000", False),
        ("nowhere", False),
        ("../card", False),
    ],
)
def test_a_symlink_that_leads_out_of_the_backup_is_named_once(owner, target, told):
    for folder in ("home", "card", "disk/Photos"):
        owner.add(folder, 1)
    (link := owner.root / "home/link").symlink_to(target)
    made = owner.night("home", "card")
    assert codes(made) == ["link-not-followed"] * told
    assert all(str(link) in notice.message for notice in made.notices)
    assert not owner.night("home", "card").notices


def test_a_symlink_that_an_earlier_version_stored_is_named(owner, monkeypatch):
    (owner.add("home", 1) / "link").symlink_to("../disk")
    with monkeypatch.context() as earlier:
        earlier.setattr(create, "TOOL", "quorumvault 0.1.0")
        owner.night("home")
    assert [codes(owner.night("home")) for _ in range(2)] == [["link-not-followed"], []]


def test_a_source_that_became_a_symlink_does_not_stop_the_others(owner):
    home, photos = owner.add("home", 1), owner.add("Photos", 2)
    owner.night("home", "Photos")
    moved = shutil.move(photos, owner.root / "disk/Photos")
    photos.symlink_to(moved)
    owner.add("home", 2)
    [kept] = owner.night("home", "Photos").kept
    assert (kept.files, "is a symlink" in kept.message) == (2, True)
    assert owner.files() == on_disk(home) | on_disk(moved)
    assert not owner.night("home", "disk/Photos").kept


# ---------------------------------------------------------------- overwritten files


@pytest.mark.parametrize("keeps_times", [False, True])
def test_overwriting_many_files_is_reported_with_the_backup_that_has_them(owner, keeps_times):
    folder = owner.add("home/letters", 12)
    owner.night("home")
    for file in folder.iterdir():
        before = file.stat()
        file.write_bytes(os.urandom(before.st_size))
        if keeps_times:
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    [notice] = owner.night("home", keep_days=30).notices
    assert notice.code == "files-overwritten"
    assert "12 of the 12 files" in notice.message
    assert "restore NEW-FOLDER --at 1" in with_advice(notice)
    assert not owner.night("home").notices


@pytest.mark.parametrize("copied", [False, True])
def test_new_times_and_a_shifted_pack_are_not_taken_for_new_contents(owner, copied):
    folder = owner.add("home", 30)
    owner.night("home")
    if copied:
        shutil.copytree(folder.rename(owner.root / "old"), folder, copy_function=shutil.copy)
    for file in folder.iterdir():
        os.utime(file, (1, 1))
    (folder / "000").unlink()
    assert not owner.night("home").notices


@pytest.mark.parametrize(("files", "edited"), [(3, 3), (12, 1), (60, 11), (12, 0)])
def test_everyday_changes_are_not_reported(owner, files, edited):
    folder = owner.add("home", files)
    owner.night("home")
    owner.add("home", edited, size=60)
    for file in () if edited else folder.iterdir():
        file.touch()
    assert not owner.night("home").notices


# ---------------------------------------------------------------- remembered exclusions


@pytest.fixture
def documents(shell, monkeypatch):
    for path in ("home/Docs/2026/private/diary", "home/Docs/2026/letter"):
        (shell.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (shell.folder / path).write_text(path)
    monkeypatch.chdir(shell.folder)
    shell.with_digits()
    return shell


def has_diary(shell):
    return any(each["path"].endswith("diary") for each in shell.ok("list", "--files")["files"])


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["private", "Docs/2026/private/", "*/2026/private"])
@pytest.mark.parametrize("named", [["home/Docs"], ["home/Docs/2026"], ["home", "Photos"]])
def test_remembered_exclusions_apply_to_the_paths_that_are_named(documents, pattern, named):
    documents.ok("create", "home/Docs", "Photos", "--exclude", pattern)
    for paths in (named, []):
        documents.ok("create", *paths)
        assert not has_diary(documents)
    assert pattern in documents.ok("status")["exclude"]


def test_naming_all_paths_ends_the_exclusions_and_says_so(documents):
    documents.ok("create", "home/Docs", "Photos", "--exclude", "private")
    said = documents.run("create", "Photos", "home/Docs").stderr
    assert "exclusions no longer apply: private" in said
    assert (has_diary(documents), documents.ok("status")["exclude"]) == (True, [])


def test_a_remembered_skip_applies_to_the_paths_that_are_named(documents):
    make_device("home/Docs/device")
    documents.ok("create", "home/Docs", "Photos", "--skip-unreadable")
    assert not documents.ok("create", "home/Docs")["partial"]


@pytest.mark.parametrize("typed", ["caf\u00e9", "home/caf\u00e9"])
def test_a_dropped_source_is_forgotten_in_either_unicode_form(documents, typed):
    shutil.copytree("home/Docs", "home/cafe\u0301")
    documents.ok("create", "home/cafe\u0301", "Photos")
    documents.ok("create", "--drop", typed)
    assert documents.ok("status")["paths"] == [str(documents.files)]
    assert not has_diary(documents)
