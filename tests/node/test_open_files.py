"""A file that cannot be reached counts as gone, and a halted node exits once its files are back."""

from __future__ import annotations

import errno
import os

import pytest

from cluster.storage.open_file import OpenFile
from cluster.storage.snapshot_dir import SnapshotDirectory
from node.open_files import RestartRule

ERRORS = ["ENOENT", "ENOTDIR", "EACCES", "ELOOP", "EIO", "ESTALE", "ENOMEM", "ENOTCONN"]


def fail(patched, name, *functions):
    def failing(*_arguments, **_options):
        raise OSError(getattr(errno, name), name)

    for function in functions:
        patched.setattr(os, function, failing)


@pytest.mark.parametrize("error", ERRORS)
def test_a_file_is_gone_only_while_stat_fails(tmp_path, error):
    (tmp_path / "file").touch()
    file = OpenFile(tmp_path / "file")
    with pytest.MonkeyPatch.context() as patched:
        fail(patched, error, "stat")
        assert file.is_gone()
    assert not file.is_gone()


def test_a_file_that_is_away_at_the_start_is_not_taken_for_present(tmp_path):
    with pytest.raises(FileNotFoundError):
        OpenFile(tmp_path / "file")


@pytest.mark.parametrize("error", ERRORS)
def test_snapshot_files_that_cannot_be_reached_do_not_end_the_host(tmp_path, error):
    files = SnapshotDirectory(tmp_path)
    files.create("in-1").close()
    with pytest.MonkeyPatch.context() as patched:
        fail(patched, error, "stat", "statvfs", "mkdir", "unlink")
        files.remove("in-1")
        assert files.free_bytes() == 0
    assert files.names() == ["in-1"]


def test_a_deleted_snapshot_folder_is_made_again_but_a_data_directory_is_not(tmp_path):
    assert SnapshotDirectory(tmp_path / "snapshots").free_bytes() > 0
    assert SnapshotDirectory(tmp_path / "data" / "snapshots").free_bytes() == 0
    assert [path.name for path in tmp_path.iterdir()] == ["snapshots"]


@pytest.mark.parametrize(
    ("rounds", "first_due"),
    [
        ("serving serving serving serving", None),
        ("audit-away serving serving serving", None),
        ("away away away away", None),
        ("back back back", 2),
        ("serving serving back back", None),
        ("away back back away back back back", 6),
    ],
)
def test_a_node_exits_only_after_it_halted_and_its_files_stayed_in_place(rounds, first_due):
    rule = RestartRule()
    due = [
        rule.is_due(halted=each in ("away", "back"), files_in_place=each in ("serving", "back"))
        for each in rounds.split()
    ]
    assert next((index for index, each in enumerate(due) if each), None) == first_due
