"""What release 0.1.0 stored in format 1 still opens and goes on.

That program wrote released_format_1/; never write it again with a later one. Its commands were
`enable --key`, `create Phone --exclude '*.tmp'` and `create`. `$ROOT` replaces the folder in which
they ran. The key protects only `FILES`. `chunk_ids` lists that program's chunks for `plant_many`.
"""

import hashlib
import json
import os
import shutil
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorumvault_cli import backup
from tests.support.backup.second_objects import Keys

RELEASED = Path(__file__).with_name("released_format_1")
KEYS = Keys((RELEASED / "profile/key.current").read_bytes())
MTIME_NS = 1_700_000_000_123_456_789
FILES = {
    "messages.db": b"hello " * 500,
    "photos/café.jpg": bytes(range(256)) * 8,
    "photos/empty": b"",
    "photos/not-utf8-\udcff": b"raw",
}


def plant(top, files):
    for name, data in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(data)
        os.utime(top / name, ns=(0, MTIME_NS))


def plant_many(top):
    """Several packs, and files at the limits of packs and chunks."""
    sizes = [*range(0, 150_000, 1_500), 524_288, 524_289, 4_194_301]
    plant(top, {f"{n % 7}/{n}": hashlib.shake_128(b"%d" % n).digest(n) for n in sizes})


def files_in(top):
    return {
        str(path.relative_to(top)): path.read_bytes() for path in top.rglob("*") if path.is_file()
    }


STORED = files_in(RELEASED / "storage")
OLD_CHUNK, OLD_MANIFEST = sorted(STORED)


def run(*arguments):
    result = CliRunner().invoke(backup.app, [*map(str, arguments), "-o", "json"])
    assert result.exception is None, result.output
    return json.loads(result.stdout)


def restored(target, *options):
    run("restore", target, *options)
    return files_in(target / "Phone")


@pytest.fixture
def root(workdir, monkeypatch):
    """The device as that program left it."""
    shutil.copytree(RELEASED / "storage", workdir / "storage")
    profile = workdir / "state/quorumvault/backup/default"
    profile.mkdir(mode=0o700, parents=True)
    for name, data in files_in(RELEASED / "profile").items():
        (profile / name).touch(mode=0o600)
        (profile / name).write_bytes(data.replace(b"$ROOT", bytes(workdir)))
    plant(workdir / "Phone", FILES | {"x.tmp": b"excluded"})
    monkeypatch.setenv("XDG_STATE_HOME", str(workdir / "state"))
    return workdir


@pytest.fixture
def night(root, monkeypatch):
    """Makes a backup a day after the last one; returns the stored objects."""
    now_s = json.loads((RELEASED / "profile/profile.json").read_text())["last_created_s"]
    monkeypatch.setattr(time, "time", lambda: now_s)

    def create(*options):
        nonlocal now_s
        now_s += 86_400
        run("create", *options)
        return files_in(root / "storage")

    return create


def test_the_old_backup_is_listed_verified_and_restored_without_a_change(root):
    (listed,) = run("list")["backups"]
    assert (listed["generation"], listed["files"], listed["bytes"]) == (2, 4, 5_051)
    assert run("status")["mode"] == "digits"
    assert run("verify")["files"] == 4
    assert restored(root / "target") == FILES
    status = (root / "target/Phone/messages.db").stat()
    assert (status.st_mtime_ns, status.st_mode & 0o777) == (MTIME_NS, 0o640)
    assert files_in(root / "storage") == STORED


def test_the_next_backup_stores_only_the_gate_a_page_and_a_manifest(root, night):
    stored = night()
    assert stored.items() > STORED.items()
    gate, page, spare_page, manifest, spare = sorted(stored.keys() - STORED.keys())
    assert (gate, stored[gate]) == (KEYS.gate, b"QVB\2\2")
    assert len(stored[page]) == 65_597
    assert (stored[spare_page], stored[spare]) == (stored[page], stored[manifest])
    assert manifest.startswith(f"{KEYS.folder_v2}/manifests/0000000000000003-")
    new, old = run("list")["backups"]
    assert (old["generation"], old["device"], old["own"]) == (2, new["device"], True)
    assert restored(root / "new") == restored(root / "old", "--backup", 2) == FILES


@pytest.mark.slow
def test_the_old_manifest_expires_and_its_chunk_is_deleted_three_days_after_its_last_use(
    root, night
):
    nights = [night("--keep", 2) for _ in range(7)]
    assert [OLD_MANIFEST in each for each in nights] == [True] * 2 + [False] * 5
    assert restored(root / "unchanged") == FILES
    plant(root / "Phone", {"messages.db": b"changed"})
    nights = [night() for _ in range(6)]
    assert [OLD_CHUNK in each for each in nights] == [True] * 5 + [False]
    assert [name for name in nights[-1] if name.startswith("qv1-")] == [KEYS.gate]
    assert restored(root / "changed") == FILES | {"messages.db": b"changed"}


@pytest.mark.slow
def test_a_new_device_restores_the_old_backup_with_the_digits_and_never_expires_it(
    root, night, monkeypatch
):
    monkeypatch.setenv("XDG_STATE_HOME", str(root / "another state"))
    options = ("--key", "--digits-file", RELEASED / "digits", "--storage", root / "storage")
    assert restored(root / "target", *options) == FILES
    plant(root / "target/Phone", {"messages.db": b"changed"})
    for _ in range(5):
        assert night(root / "target/Phone", "--keep", 0).items() > STORED.items()


def test_a_source_that_is_not_named_is_carried_over_from_the_old_backup(root, night):
    shutil.rmtree(root / "Phone")
    plant(root / "Other", {"file": b"new"})
    assert OLD_MANIFEST not in night(root / "Other", "--keep", 0)
    assert restored(root / "target") == FILES


def test_files_are_cut_into_the_same_chunks_so_none_is_uploaded_again(root):
    plant_many(root / "Many")
    run("create", root / "Many")
    ids = {path.name[:64] for path in root.glob("storage/qv2-*/chunks/*/*")}
    assert ids > set((RELEASED / "chunk_ids").read_text().split())
