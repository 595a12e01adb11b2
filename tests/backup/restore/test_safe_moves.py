"""File system operations that follow no symlinks and replace no files."""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from quorumvault.backup.errors import TargetRefused
from quorumvault.backup.restorer import safe_moves
from quorumvault.backup.restorer.safe_moves import (
    move_no_replace,
    open_folder,
    open_target,
    remove_created,
    remove_tree,
)
from tests.support.abilities import needs_root, skip_on_an_overlay

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


def descriptors() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


@contextlib.contextmanager
def opened(path: Path) -> Iterator[int]:
    descriptor = os.open(path, safe_moves.FOLDER_FLAGS)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


# ---------------------------------------------------------------- the way to the target


def test_a_target_and_its_parents_are_created_accessible_only_to_their_owner(
    tmp_path: Path,
) -> None:
    target = tmp_path / "a" / "b" / "c"
    descriptor, made = open_target(target)
    os.close(descriptor)
    assert made == 3
    assert target.stat().st_mode & 0o777 == 0o700
    remove_created(target, made)
    assert list(tmp_path.iterdir()) == []


def test_an_existing_target_is_opened_and_kept(tmp_path: Path) -> None:
    descriptor, made = open_target(tmp_path)
    os.close(descriptor)
    assert made == 0


def test_a_relative_target_starts_in_the_working_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "here").mkdir()
    monkeypatch.chdir(tmp_path / "here")
    for target in (Path(), Path("../there/x"), Path("new")):
        (tmp_path / "there" / "x").mkdir(parents=True, exist_ok=True)
        descriptor, made = open_target(target)
        assert os.path.samestat(os.fstat(descriptor), target.stat())
        assert made == (target == Path("new"))
        os.close(descriptor)


def test_removing_a_target_removes_only_the_empty_folders_created_for_it(tmp_path: Path) -> None:
    target = tmp_path / "mine" / "new"
    target.parent.mkdir()
    descriptor, made = open_target(target)
    os.close(descriptor)
    (target / "file").touch()
    remove_created(target, made)
    assert (target / "file").exists()
    (target / "file").unlink()
    remove_created(target, made)
    assert list(tmp_path.rglob("*")) == [target.parent]


@pytest.mark.parametrize("place_of_link", ["last", "middle", "dangling"])
@needs_root
def test_a_symlink_of_a_user_in_the_path_is_refused_and_the_real_path_is_named(
    tmp_path: Path, place_of_link: str
) -> None:
    real = tmp_path / "real"
    if place_of_link != "dangling":
        real.mkdir()
    (tmp_path / "link").symlink_to(real)
    os.lchown(tmp_path / "link", 65_534, 65_534)
    target = tmp_path / "link" / "new" if place_of_link == "middle" else tmp_path / "link"
    with pytest.raises(TargetRefused, match=r"link in .* is a symlink.*real"):
        open_target(target)
    assert not real.exists() or list(real.iterdir()) == []


@needs_root
def test_symlinks_owned_by_root_in_the_path_are_followed(tmp_path: Path) -> None:
    (tmp_path / "private" / "var").mkdir(parents=True)
    (tmp_path / "var").symlink_to("private/var")
    (tmp_path / "home").symlink_to(tmp_path / "var")
    before = descriptors()
    descriptor, made = open_target(tmp_path / "home" / "new")
    assert os.path.samestat(os.fstat(descriptor), (tmp_path / "private/var/new").stat())
    os.close(descriptor)
    assert (made, descriptors()) == (1, before)


@pytest.mark.parametrize("link", ["to-a-users", "loop", "dangling", "shared/link"])
@needs_root
def test_a_symlink_owned_by_root_with_an_uncertain_destination_is_refused(
    tmp_path: Path, link: str
) -> None:
    for name in ("real", "shared"):
        (tmp_path / name).mkdir()
    (tmp_path / "shared").chmod(0o777)
    links = {"users": "real", "to-a-users": "users", "loop": "loop", "dangling": "real/away"}
    for name, goal in (links | {"shared/link": "../real"}).items():
        (tmp_path / name).symlink_to(goal)
    os.lchown(tmp_path / "users", 65_534, 65_534)
    with pytest.raises(TargetRefused, match=link):
        open_target(tmp_path / link / "new")
    assert list((tmp_path / "real").iterdir()) == []


def test_a_file_in_the_path_is_refused_and_the_created_folders_are_removed(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(TargetRefused, match=r"file in .* is not a folder"):
        open_target(tmp_path / "file" / "new")
    assert list(tmp_path.iterdir()) == [tmp_path / "file"]


# ---------------------------------------------------------------- folders


def test_a_symlink_is_not_entered_at_any_level(tmp_path: Path) -> None:
    (tmp_path / "victim" / "inner").mkdir(parents=True)
    (tmp_path / "root").mkdir()
    (tmp_path / "root" / "swapped").symlink_to(tmp_path / "victim")
    with opened(tmp_path / "root") as root:
        for path in ((b"swapped",), (b"swapped", b"inner")):
            with pytest.raises(OSError) as caught, open_folder(root, path):
                pass
            assert caught.value.errno in {errno.ELOOP, errno.ENOTDIR}


def test_an_open_folder_stays_the_same_when_its_name_is_given_to_a_symlink(tmp_path: Path) -> None:
    (tmp_path / "root" / "inner").mkdir(parents=True)
    (tmp_path / "victim").mkdir()
    with opened(tmp_path / "root") as root, open_folder(root, (b"inner",)) as inner:
        (tmp_path / "root" / "inner").rename(tmp_path / "moved")
        (tmp_path / "root" / "inner").symlink_to(tmp_path / "victim")
        os.mkdir("made", dir_fd=inner)
    assert (tmp_path / "moved" / "made").is_dir()
    assert list((tmp_path / "victim").iterdir()) == []


def test_a_folder_far_beyond_path_max_is_opened_and_removed(tmp_path: Path) -> None:
    skip_on_an_overlay(tmp_path)
    deep = (b"d" * 60,) * 300
    with opened(tmp_path) as root:
        before = descriptors()
        for length in range(len(deep)):
            with open_folder(root, deep[:length]) as parent:
                os.mkdir(deep[length], dir_fd=parent)
                assert descriptors() <= before + 1
        assert descriptors() == before
        remove_tree(root, deep[0])
    assert list(tmp_path.iterdir()) == []


def test_a_tree_is_removed_but_not_what_its_symlinks_lead_to(tmp_path: Path) -> None:
    (tmp_path / "kept").mkdir()
    (tmp_path / "kept" / "file").touch()
    (tmp_path / "tree" / "a" / "b").mkdir(parents=True)
    (tmp_path / "tree" / "a" / "link").symlink_to(tmp_path / "kept")
    (tmp_path / "tree" / "a" / "b" / "file").touch()
    with opened(tmp_path) as parent:
        remove_tree(parent, b"tree")
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["file", "kept"]


# ---------------------------------------------------------------- moves

WAYS: dict[str, Callable[[int, bytes, int, bytes], None]] = {
    "exclusive rename": move_no_replace,
    "link and unlink": safe_moves.move_file_portably,
    "look up and rename": safe_moves.move_file_if_free,
}


@pytest.mark.parametrize("way", WAYS)
def test_a_file_is_moved_to_a_free_name_and_never_over_another(tmp_path: Path, way: str) -> None:
    (tmp_path / "from").mkdir()
    (tmp_path / "to").mkdir()
    (tmp_path / "from" / "file").write_bytes(b"new")
    with opened(tmp_path / "from") as source, opened(tmp_path / "to") as goal:
        for other in ("owners", "dangling"):
            if other == "owners":
                (tmp_path / "to" / other).write_bytes(b"precious")
            else:
                (tmp_path / "to" / other).symlink_to("nowhere")
            with pytest.raises(FileExistsError):
                WAYS[way](source, b"file", goal, other.encode())
        WAYS[way](source, b"file", goal, b"file")
    assert (tmp_path / "to" / "file").read_bytes() == b"new"
    assert (tmp_path / "to" / "owners").read_bytes() == b"precious"
    assert list((tmp_path / "from").iterdir()) == []


def test_a_file_has_its_content_from_the_moment_that_it_has_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "staged").write_bytes(b"new")
    seen: list[Path] = []
    monkeypatch.setattr(os, "rename", lambda *_, **__: seen.extend(tmp_path.iterdir()))
    with opened(tmp_path) as folder:
        safe_moves.move_file_if_free(folder, b"staged", folder, b"file")
    assert seen == [tmp_path / "staged"]


@pytest.mark.parametrize("way", [move_no_replace, safe_moves.move_folder_portably])
def test_a_folder_is_moved_to_a_free_name_and_never_over_another(
    tmp_path: Path, way: Callable[[int, bytes, int, bytes], None]
) -> None:
    (tmp_path / "from" / "folder").mkdir(parents=True)
    (tmp_path / "from" / "folder" / "file").write_bytes(b"new")
    (tmp_path / "to" / "owners").mkdir(parents=True)
    (tmp_path / "to" / "empty").mkdir()
    (tmp_path / "to" / "file").write_bytes(b"precious")
    (tmp_path / "to" / "owners" / "file").write_bytes(b"precious")
    with opened(tmp_path / "from") as source, opened(tmp_path / "to") as goal:
        for there in (b"owners", b"file", b"empty"):
            with pytest.raises(FileExistsError):
                way(source, b"folder", goal, there)
        way(source, b"folder", goal, b"folder")
    assert (tmp_path / "to" / "folder" / "file").read_bytes() == b"new"
    assert (tmp_path / "to" / "owners" / "file").read_bytes() == b"precious"


def test_moves_work_on_a_disk_without_exclusive_rename(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(*_: object) -> int:
        safe_moves.ctypes.set_errno(errno.EINVAL)
        return -1

    libc = type("OldLibrary", (), {"renameat2": staticmethod(unknown)})
    monkeypatch.setattr(safe_moves, "_libc", libc)
    (tmp_path / "from" / "folder" / "deep").mkdir(parents=True)
    (tmp_path / "from" / "file").write_bytes(b"new")
    (tmp_path / "to").mkdir()
    with opened(tmp_path / "from") as source, opened(tmp_path / "to") as goal:
        move_no_replace(source, b"folder", goal, b"folder")
        move_no_replace(source, b"file", goal, b"file")
        with pytest.raises(FileNotFoundError):
            move_no_replace(source, b"file", goal, b"other")
    assert (tmp_path / "to" / "folder" / "deep").is_dir()
    assert (tmp_path / "to" / "file").read_bytes() == b"new"
