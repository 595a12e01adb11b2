"""Private files are replaced atomically and durably, and a failed write leaves nothing."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from quorumvault._files import read_file
from quorumvault_engines.durable_file import remove_file, replace_file, write_new

KEY = bytes(range(32))


def test_leftovers_of_a_killed_write_are_deleted_by_the_next_write_or_removal(tmp_path):
    path = tmp_path / "key.next"
    (tmp_path / ".key.next.new").write_bytes(b"half a key")
    replace_file(path, KEY)
    assert [each.name for each in tmp_path.iterdir()] == ["key.next"]
    (tmp_path / ".key.next.new").write_bytes(b"half a key")
    remove_file(path)
    remove_file(path)
    assert list(tmp_path.iterdir()) == []


def test_a_file_is_synced_before_it_replaces_the_old_one(tmp_path, monkeypatch):
    seen = []
    fsync, replace = os.fsync, Path.replace

    def sync(descriptor: int) -> None:
        seen.append("folder" if stat.S_ISDIR(os.fstat(descriptor).st_mode) else "file")
        fsync(descriptor)

    def rename(path: Path, target: Path) -> Path:
        seen.append("rename")
        return replace(path, target)

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(Path, "replace", rename)
    replace_file(tmp_path / "x", b"new")
    assert seen == ["file", "rename", "folder"]


def test_a_killed_write_keeps_the_old_file_and_the_next_write_cleans_up(tmp_path):
    path = tmp_path / "x"
    replace_file(path, b"old")
    child = os.fork()
    if child == 0:
        os.fsync = lambda _: os._exit(0)
        try:
            replace_file(path, b"new")
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert read_file(path, 99) == b"old"
    # The old file, and the temporary file of the killed write.
    assert len(list(tmp_path.iterdir())) == 2
    replace_file(path, b"newer")
    assert [(each.name, each.read_bytes()) for each in tmp_path.iterdir()] == [("x", b"newer")]


def test_creating_a_new_file_never_replaces_an_existing_one(tmp_path):
    path = tmp_path / "digits"
    path.write_bytes(b"old")
    with pytest.raises(FileExistsError):
        write_new(path, b"new")
    assert path.read_bytes() == b"old"


def test_a_new_file_that_does_not_fit_on_the_disk_leaves_nothing_behind(tmp_path, monkeypatch):
    def full(_: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space left"):
        write_new(tmp_path / "digits", b"new")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("mode", "expected"), [(0o600, 0o600), (0o644, 0o644), (None, 0o640)])
def test_the_umask_decides_only_if_no_mode_is_given(tmp_path, mode, expected):
    before = os.umask(0o027)
    try:
        replace_file(tmp_path / "x", b"new", mode)
    finally:
        os.umask(before)
    assert stat.S_IMODE((tmp_path / "x").stat().st_mode) == expected


def test_concurrent_writers_do_not_share_a_temporary_file(tmp_path, monkeypatch):
    path, fsync = tmp_path / "x", os.fsync

    def write_in_between(descriptor: int) -> None:
        monkeypatch.setattr(os, "fsync", fsync)
        replace_file(path, b"second", concurrent=True)
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", write_in_between)
    replace_file(path, b"first", concurrent=True)
    assert [(each.name, each.read_bytes()) for each in tmp_path.iterdir()] == [("x", b"first")]
