"""A power cut discards what was not synced, and only on a node's own disk."""

from __future__ import annotations

import os
import subprocess

import pytest

from chaos.process.disk import NodeDisk, why_no_power_cut
from quorumvault_engines.durable_file import replace_file

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(why_no_power_cut() is not None, reason=str(why_no_power_cut())),
]


@pytest.fixture
def disk(tmp_path):
    (tmp_path / "tokens").mkdir()
    (tmp_path / "tokens/key").write_bytes(b"key")
    made = NodeDisk(tmp_path / "data", tmp_path / "aside")
    yield made
    made.unmount()
    assert str(tmp_path) not in subprocess.check_output(["/sbin/losetup"], text=True)


def test_synced_files_survive_and_others_are_lost_although_somebody_has_the_disk_open(
    disk, tmp_path
):
    disk.mount_with_token(tmp_path / "tokens", for_power_cuts=True)
    for folder in (disk.path, tmp_path / "tokens") * 2:
        replace_file(folder / "synced", content := os.urandom(8))
        (folder / "unsynced").write_bytes(b"lost")
        with (folder / "synced").open("rb"):
            disk.cut_power()
        assert (folder / "synced").read_bytes() == content
        assert not (folder / "unsynced").exists()
    disk.unmount()
    assert (tmp_path / "tokens/key").read_bytes() == b"key"


def test_no_other_file_system_is_ever_shut_down(disk, tmp_path):
    """The other file system is a second loop device, so a wrong call would stop only that."""
    disk.mount_with_token(tmp_path / "tokens", for_power_cuts=True)
    (tmp_path / "other").mkdir()
    (tmp_path / "other/ext4").touch()
    with pytest.raises(OSError, match="is not on the node's own loop device"):
        NodeDisk(disk.path, tmp_path / "other").cut_power()
    replace_file(disk.path / "still", b"writable")


@pytest.mark.parametrize("for_power_cuts", [False, True])
def test_a_full_disk_includes_the_token_and_a_copy_of_the_disk_does_not(
    disk, tmp_path, monkeypatch, for_power_cuts
):
    monkeypatch.setattr("chaos.process.disk.FILL_PAUSE_S", 0)
    monkeypatch.setattr("chaos.process.disk.RESERVE_PAUSE_S", 0)
    disk.mount_with_token(tmp_path / "tokens", for_power_cuts=for_power_cuts)
    disk.copy()
    (tmp_path / "tokens/key").write_bytes(b"newer")
    disk.use_copy()
    assert (tmp_path / "tokens/key").read_bytes() == b"newer"
    disk.fill()
    with pytest.raises(OSError, match="No space left"):
        replace_file(tmp_path / "tokens/stamp", bytes(100))
