"""What is stored is what the file holds, or the owner is told."""

from __future__ import annotations

import errno
import os
import random
import tempfile
from pathlib import Path

import pytest

from quorumvault import _platform
from quorumvault.backup.archiver import chunker
from quorumvault_cli.backup.advice import with_advice
from tests.support.abilities import TMPFS
from tests.support.backup.calls import restore
from tests.support.backup.mishaps import Owner
from tests.support.backup.stored_backup import KEYS, on_disk

MIB = 1 << 20


@pytest.fixture
def owner(workdir, monkeypatch):
    monkeypatch.setattr(chunker, "RETRY_AFTER_S", 0)
    owner = Owner(workdir)
    owner.add("home", 2)
    return owner


@pytest.fixture
def owner_on_tmpfs():
    """Disks such as ext4 cannot hold a time before 1901."""
    with tempfile.TemporaryDirectory(dir=TMPFS) as folder:
        yield Owner(Path(folder))


def codes(made):
    return [notice.code for notice in made.notices]


def after_each_read(monkeypatch, act):
    read = os.preadv

    def read_and_act(descriptor, *arguments):
        count = read(descriptor, *arguments)
        act(descriptor)
        return count

    monkeypatch.setattr(os, "preadv", read_and_act)


def test_holes_are_found_by_their_zeros_where_the_system_is_not_trusted(owner, monkeypatch):
    image = owner.root / "home/disk.img"
    image.write_bytes(random.Random(1).randbytes(5 * MIB))
    os.truncate(image, 16 * MIB)

    def only_a_hole(*_):
        raise OSError(errno.ENXIO, os.strerror(errno.ENXIO))

    monkeypatch.setattr(_platform, "FINDS_HOLES", False, raising=False)
    monkeypatch.setattr(os, "lseek", only_a_hole)
    owner.night("home")
    restore(owner.storage, KEYS, owner.root / "back")
    assert on_disk(owner.root / "back/home") == on_disk(image.parent)
    assert (owner.root / "back/home/disk.img").stat().st_blocks * 512 < 9 * MIB


@pytest.mark.parametrize("name", ["000", "folder", "link"])
@pytest.mark.parametrize("seconds", [15_032_385_535, -12_000_000_000])
def test_a_time_that_a_backup_cannot_hold_is_reported_once(owner_on_tmpfs, name, seconds):
    owner = owner_on_tmpfs
    owner.add("home", 2)
    (owner.root / "home/folder").mkdir()
    (owner.root / "home/link").symlink_to("001")
    os.utime(owner.root / "home" / name, (seconds, seconds), follow_symlinks=False)
    [notice] = owner.night("home").notices
    assert (notice.code, f"home/{name}" in notice.message) == ("time-not-kept", True)
    os.chown(owner.root / "home" / name, os.getuid(), -1, follow_symlinks=False)  # a new ctime
    assert not owner.night("home").notices


@pytest.mark.parametrize("size", [1_000, 600_000])
def test_a_file_that_keeps_growing_is_saved_as_far_as_it_was_read(owner, monkeypatch, size):
    log = owner.add("home", 1, "log", size) / "log"
    with log.open("ab", buffering=0) as writer:
        after_each_read(monkeypatch, lambda _: writer.write(b"line\n"))
        made = owner.night("home")
        monkeypatch.undo()
    stored = owner.files()["home/log"]
    assert size <= len(stored) < log.stat().st_size
    assert log.read_bytes().startswith(stored)
    assert (made.partial, codes(made)) == (False, ["file-growing"])
    assert str(log) in made.notices[0].message
    assert not owner.night("home").notices
    assert owner.files() == on_disk(log.parent)


def test_a_file_that_grows_and_is_also_overwritten_keeps_its_previous_version(owner, monkeypatch):
    image = owner.add("home", 1, "image", 600_000) / "image"
    owner.night("home")
    before = owner.files()
    with image.open("r+b", buffering=0) as writer:

        def write(_):
            for offset in (300_000, image.stat().st_size):
                os.pwrite(writer.fileno(), os.urandom(8), offset)

        write(None)
        after_each_read(monkeypatch, write)
        made = owner.night("home")
        monkeypatch.undo()
    assert (made.partial, made.notices, owner.files()) == (True, (), before)


def test_a_file_that_macos_has_moved_to_the_cloud_is_carried_over(owner, monkeypatch):
    owner.night("home")
    before, file = owner.files(), owner.root / "home/001"

    def refuse(descriptor):
        if os.path.samestat(os.fstat(descriptor), file.stat()):
            raise OSError(errno.EDEADLK, os.strerror(errno.EDEADLK))

    file.touch()
    after_each_read(monkeypatch, refuse)
    [kept] = owner.night("home").kept
    assert f"{file} is only in the cloud" in kept.message
    assert "failing" not in with_advice(kept)
    assert owner.files() == before
