"""A storage that hides backups for a while, or is addressed one level off, loses nothing."""

from __future__ import annotations

import contextlib
import errno
import os
import plistlib
import time

import pytest

from quorumvault.backup import Backup, NoBackup, StorageUnreachable
from quorumvault.backup.series import DAY_S
from quorumvault.storage.client import Storage
from quorumvault_cli.backup.advice import with_advice


class TwoDevices:
    """Two devices with one storage; `old` has made the first two backups."""

    def __init__(self, workdir, stack, monkeypatch):
        self.workdir, self.store, self._stack = workdir, workdir / "disk/My backups", stack
        self.store.mkdir(parents=True)
        self.profiles = {}
        self._days, now = 0, time.time
        monkeypatch.setattr(time, "time", lambda: now() + self._days * DAY_S)
        self.old, self.new = self.device("old"), self.device("new")
        self.digits = self.old.make_digits()
        self.old.enable_with_digits(self.digits)
        self.back_up_old()
        first = self.manifests()
        self.back_up_old()
        self.of_old, self.newest_of_old = self.manifests(), self.manifests() - first
        self.new.recover_with_digits(self.digits)
        self.nights(1)

    def device(self, name, store=None):
        (self.workdir / name).mkdir(exist_ok=True)
        (self.workdir / name / "file").write_bytes(os.urandom(1000))
        profile = self.profiles[name] = self.workdir / f"profile {os.urandom(4).hex()}"
        return self._stack.enter_context(
            Backup(str(store or self.store), profile, device_name=name)
        )

    def back_up_old(self):
        (self.workdir / "old/file").write_bytes(os.urandom(1000))
        self.old.create([self.workdir / "old"])

    def manifests(self):
        return {*self.store.glob("*/manifests/*"), *self.store.glob("*/spares/*")}

    def chunks(self):
        return set(self.store.glob("*/chunks/*/*"))

    def nights(self, count):
        """Back up `new` every other night; returns why the last backup removed nothing, or ""."""
        for _ in range(count):
            self._days += 2
            made = self.new.create([self.workdir / "new"], keep_days=1)
        return "".join(with_advice(each) for each in made.notices if each.code == "removal-blocked")


@pytest.fixture
def home(workdir, monkeypatch):
    with contextlib.ExitStack() as stack:
        yield TwoDevices(workdir, stack, monkeypatch)


@contextlib.contextmanager
def away(paths, *, placeholders=False):
    contents = {path: path.read_bytes() for path in paths}
    for path, content in contents.items():
        path.unlink()
        if placeholders:
            fields = {"NSURLNameKey": path.name, "NSURLFileSizeKey": len(content)}
            stub = plistlib.dumps(fields, fmt=plistlib.FMT_BINARY)
            path.with_name(f".{path.name}.icloud").write_bytes(stub)
    yield
    for path, content in contents.items():
        if placeholders:
            path.with_name(f".{path.name}.icloud").unlink()
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(content)


def test_nothing_is_removed_while_a_device_is_missing_also_after_older_backups_expired(home):
    with away(home.of_old):
        notice = home.nights(6)
        assert "no longer shows backup 2 of old" in notice
        assert notice.endswith("quorumvault backup forget old.")
    assert home.new.verify(device="old").generation == 2
    assert not home.nights(1)


def test_nothing_is_removed_while_only_the_newest_backup_of_a_device_is_missing(home):
    with away(home.newest_of_old):
        assert "no longer shows backup 2 of old" in home.nights(6)
    assert home.new.verify(device="old").generation == 2


@pytest.mark.parametrize("how", ["forget", "forget when missing", "disable"])
def test_backups_that_were_removed_on_purpose_free_their_chunks(home, how):
    before = home.chunks()
    third = home.device("third")
    third.recover_with_digits(home.digits)
    if how == "forget when missing":
        for path in home.of_old:
            path.unlink()
    if how == "disable":
        home.old.disable(delete_copies=True, no_other_device=True)
    else:
        assert third.forget("OLD").backups == (2 if how == "forget" else 0)
    assert not home.nights(4)
    assert before - home.chunks()
    assert [each.name for each in home.new.devices()] == ["new"]


def test_a_forgotten_device_that_backs_up_again_is_protected_again(home):
    home.new.forget("old")
    before = home.manifests()
    home.back_up_old()
    again = home.manifests() - before
    home.nights(1)
    with away(again):
        assert "of old" in home.nights(1)


def test_a_missing_device_is_not_confused_with_a_new_one_of_its_name(home):
    with away(home.of_old):
        namesake = home.device("old")
        namesake.recover_with_digits(home.digits)
        namesake.create([home.workdir / "old"])
        name = home.nights(1).removesuffix(".").split()[-1]
        assert name.startswith("old-")
        assert home.new.forget(name).backups == 0
        assert not home.nights(1)


def test_the_last_visible_device_does_not_delete_the_chunks_of_a_missing_one(home):
    with away(home.of_old):
        assert home.new.disable(delete_copies=True, no_other_device=True).others == ("old",)
    assert home.old.verify(device="old").generation == 2


def test_backups_that_were_erased_with_a_leaked_key_are_not_missed(home):
    home.new.new_key([home.workdir / "new"], digits=home.new.make_digits(), leaked=True)
    assert not home.nights(1)


@pytest.mark.parametrize("evicted", ["manifests", "chunks"])
def test_backups_go_on_beside_placeholders_and_remove_nothing_that_is_needed(home, evicted):
    with away(home.of_old if evicted == "manifests" else home.chunks(), placeholders=True):
        notice = home.nights(1 if evicted == "chunks" else 6)
        assert evicted == "chunks" or "is not downloaded" in notice
        with pytest.raises(StorageUnreachable, match="is not downloaded"):
            home.new.verify(device="old")
    assert home.new.verify(device="old").generation == 2


def test_a_placeholder_without_a_size_is_listed_and_can_be_deleted(workdir):
    (workdir / "a").mkdir()
    (workdir / "a/.object.icloud").write_bytes(b"unknown")
    with Storage(str(workdir)) as storage:
        assert [(each.name, each.size) for each in storage.list("")] == [("a/object", -1)]
        with pytest.raises(StorageUnreachable, match="is not downloaded"):
            storage.size("a/object")
        storage.delete(["a/object"])
    assert not any(workdir.iterdir())


def test_a_file_that_macos_refuses_to_download_is_reported_as_such(workdir, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EDEADLK, os.strerror(errno.EDEADLK))

    with Storage(str(workdir)) as storage, monkeypatch.context() as patch:
        storage.put("object", b"1")
        patch.setattr(os, "read", refuse)
        with pytest.raises(StorageUnreachable, match="is not downloaded"):
            storage.get("object", 1)


@pytest.mark.parametrize("level", ["too high", "too low"])
def test_an_address_that_is_one_level_off_gets_the_right_one_as_a_hint(home, level):
    wrong = home.store.parent if level == "too high" else next(home.store.iterdir())
    with pytest.raises(NoBackup, match=f"but {home.store} does: use that address"):
        home.device("third", wrong).recover_with_digits(home.digits)
    with (
        Backup(str(wrong), home.profiles["new"]) as known,
        pytest.raises(NoBackup, match=f"but {home.store} does"),
    ):
        known.verify()
