"""`verify` and `restore` detect every change of stored objects; nothing is restored then."""

from __future__ import annotations

import os
import shutil
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import (
    AnotherWriter,
    Cancelled,
    Damaged,
    FutureVersion,
    NoBackup,
)
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.verify import Verified
from quorumvault.storage.client import Storage
from quorumvault_cli.backup.advice import with_advice
from tests.support.backup.backup_builder import (
    COPY,
    Tree,
    chunk_name,
    put_backup,
)
from tests.support.backup.calls import contents, restore, select, summaries, verify

if TYPE_CHECKING:
    from collections.abc import Iterator

KEYS = Keys.of(bytes(range(32)))
TREE = Tree({"Photos/a.jpg": os.urandom(100_000), "index": b"small", "notes": b"other"})
BIG = Tree(
    {
        "Photos/1.jpg": os.urandom(150_000),
        "Photos/2.jpg": os.urandom(150_000),
        "a": b"small",
        "b": b"other",
        "c": b"",
    }
)


@pytest.fixture
def storage(workdir: Path) -> Iterator[Storage]:
    with Storage(str(workdir / "storage")) as storage:
        yield storage


def objects(storage: Storage) -> dict[str, Path]:
    return {one.name: Path(storage.safe_url) / one.name for one in storage.list("")}


def refuse(storage: Storage, target: Path) -> Damaged:
    """Check that `verify` and `restore` refuse, and that `restore` leaves no file; returns the
    error of `verify`.
    """
    with pytest.raises(Damaged) as restoring:
        restore(storage, KEYS, target)
    assert not target.exists()
    with pytest.raises(Damaged) as verifying:
        verify(storage, KEYS)
    assert set(restoring.value.objects) <= set(verifying.value.objects)
    return verifying.value


# ---------------------------------------------------------------- lengths


@pytest.mark.parametrize("length", [0, 4, 5, 44, 45, 60, -1, -16, -17])
def test_an_object_cut_off_anywhere_is_found(storage: Storage, workdir: Path, length: int) -> None:
    put_backup(storage, KEYS, TREE)
    for name, path in objects(storage).items():
        whole = path.read_bytes()
        path.write_bytes(whole[:length])
        assert refuse(storage, workdir / "target").objects == (name,)
        path.write_bytes(whole)


def test_bytes_added_to_an_object_are_found(storage: Storage, workdir: Path) -> None:
    put_backup(storage, KEYS, TREE)
    for name, path in objects(storage).items():
        whole = path.read_bytes()
        for more in (b"\0", whole, bytes(5_000)):
            path.write_bytes(whole + more)
            assert refuse(storage, workdir / "target").objects == (name,)
        path.write_bytes(whole)


# ---------------------------------------------------------------- whole objects


def test_an_object_that_is_missing_is_named_with_the_files_in_it(
    storage: Storage, workdir: Path
) -> None:
    put_backup(storage, KEYS, BIG)
    name = chunk_name(KEYS, b"smallother")
    storage.delete([name])
    damage = refuse(storage, workdir / "target")
    assert damage.objects == (name,)
    assert damage.files == ("a", "b")
    assert "1 of 4 objects, needed for a, b" in str(damage)


def test_all_damage_is_reported_at_once(storage: Storage, workdir: Path) -> None:
    put_backup(storage, KEYS, BIG)
    bad = {chunk_name(KEYS, BIG.files["Photos/1.jpg"]), chunk_name(KEYS, BIG.files["Photos/2.jpg"])}
    for name in bad:
        (Path(storage.safe_url) / name).write_bytes(b"QVB")
    with pytest.raises(Damaged, match="2 of 4 objects") as caught:
        verify(storage, KEYS)
    assert set(caught.value.objects) == bad
    assert caught.value.files == ("Photos/1.jpg", "Photos/2.jpg")


def test_two_objects_exchanged_are_found(storage: Storage, workdir: Path) -> None:
    put_backup(storage, KEYS, BIG)
    one, other = (
        Path(storage.safe_url) / chunk_name(KEYS, BIG.files[name])
        for name in ("Photos/1.jpg", "Photos/2.jpg")
    )
    one.rename(workdir / "aside")
    other.rename(one)
    (workdir / "aside").rename(other)
    assert len(refuse(storage, workdir / "target").objects) == 2


def test_an_old_manifest_under_a_new_name_is_found(storage: Storage, workdir: Path) -> None:
    backup_id = put_backup(storage, KEYS, TREE, generation=1)
    old = storage.get(KEYS.manifest_name(1, backup_id), 1 << 20)
    put_backup(storage, KEYS, Tree({"new": b"x"}), generation=2)
    for generation, name_id in ((3, backup_id), (3, bytes(16))):
        name = KEYS.manifest_name(generation, name_id)
        storage.put(name, old)
        assert refuse(storage, workdir / "target").objects == (name,)
        storage.delete([name])


def test_an_object_of_another_key_is_found(storage: Storage, workdir: Path) -> None:
    other = Keys.of(bytes(32))
    put_backup(storage, other, TREE, backup_id=bytes(16))
    put_backup(storage, KEYS, TREE, backup_id=bytes(16))
    for name in [name for name in objects(storage) if name.startswith(KEYS.folder)]:
        path = Path(storage.safe_url) / name
        whole = path.read_bytes()
        (foreign,) = (
            each.read_bytes()
            for its_name, each in objects(storage).items()
            if its_name.startswith(other.folder)
            and (its_name[-17:], each.stat().st_size) == (name[-17:], len(whole))
        )
        path.write_bytes(foreign)
        assert refuse(storage, workdir / "target").objects == (name,)
        path.write_bytes(whole)


def test_a_later_version_is_damage_in_a_chunk_and_asks_for_an_update_in_a_manifest(
    storage: Storage, workdir: Path
) -> None:
    put_backup(storage, KEYS, TREE)
    for name, path in objects(storage).items():
        whole = path.read_bytes()
        path.write_bytes(whole[:3] + b"\3" + whole[4:5] + whole[:4:-1])  # sealed differently
        if "manifests" in name:
            with pytest.raises(FutureVersion, match="update"):
                restore(storage, KEYS, workdir / "target")
            assert not (workdir / "target").exists()
            with pytest.raises(FutureVersion, match="update"):
                verify(storage, KEYS)
        else:
            assert "version" in str(refuse(storage, workdir / "target"))
        path.write_bytes(whole)


# ---------------------------------------------------------------- what an owner is told


def test_an_older_backup_that_is_there_is_offered_but_only_restored_when_asked(
    storage: Storage, workdir: Path
) -> None:
    put_backup(storage, KEYS, Tree({"old": b"old"}), generation=7)
    backup_id = put_backup(storage, KEYS, TREE, generation=8)
    storage.put(KEYS.manifest_name(8, backup_id), b"QVB\2\2")
    damage = refuse(storage, workdir / "target")
    assert "--at 7" in with_advice(damage)
    newest, older = summaries(storage, KEYS)
    assert newest.damage
    assert (older.generation, older.files, older.damage) == (7, 1, "")
    restore(storage, KEYS, workdir / "target", generation=7)
    assert (workdir / "target" / "old").read_bytes() == b"old"
    assert verify(storage, KEYS, generation=7).files == 1


def test_a_backup_that_is_replaced_while_it_is_read_asks_for_a_retry(workdir: Path) -> None:
    class Replacing(Storage):
        def get(self, name: str, limit: int) -> bytes:
            if not self.replaced and name.endswith(COPY.hex()):
                self.replaced = True
                put_backup(self, KEYS, Tree({"new": b"new"}), generation=2)
                self.delete(
                    [KEYS.manifest_name(1, bytes(16)), chunk_name(KEYS, TREE.files["Photos/a.jpg"])]
                )
            return super().get(name, limit)

        replaced = True

    with Replacing(str(workdir / "storage")) as storage:
        put_backup(storage, KEYS, TREE, backup_id=bytes(16))
        storage.replaced = False
        with pytest.raises(AnotherWriter, match="backup 1 was replaced by backup 2"):
            restore(storage, KEYS, workdir / "target")
        assert restore(storage, KEYS, workdir / "target").generation == 2


def test_verify_counts_objects_of_others_beside_a_complete_backup(
    storage: Storage,
) -> None:
    put_backup(storage, KEYS, BIG, generation=3)
    size = sum(one.size for one in storage.list(""))
    total = sum(map(len, BIG.files.values()))
    whole = Verified(
        generation=3, files=5, bytes=total, objects=5, stored_bytes=size, device="phone"
    )
    assert verify(storage, KEYS, known_generation=3) == whole
    storage.put(KEYS.chunk_name(bytes(32), COPY), b"x")
    storage.put(f"{KEYS.folder}/chunks/zz/{'z' * 64}", b"x")
    storage.put(f"{KEYS.folder}/notes", b"x")
    storage.put("elsewhere/notes", b"x")
    put_backup(storage, KEYS, TREE, generation=2, series=b"l" * 16, device="laptop")
    assert verify(storage, KEYS).strangers == 3


def test_verify_changes_nothing_in_the_storage(storage: Storage) -> None:
    put_backup(storage, KEYS, BIG)
    before = {name: path.read_bytes() for name, path in objects(storage).items()}
    verify(storage, KEYS)
    assert {name: path.read_bytes() for name, path in objects(storage).items()} == before


def test_verify_can_be_stopped(storage: Storage) -> None:
    put_backup(storage, KEYS, BIG)
    stop = threading.Event()
    stop.set()
    with pytest.raises(Cancelled):
        verify(storage, KEYS, stop=stop)


# ---------------------------------------------------------------- looking at it


def test_the_listed_contents_match_what_restore_uses(storage: Storage, workdir: Path) -> None:
    tree = Tree({"caf\udce9": b"1", "new\nline": b"22", "a\\b": b"", "Ordner/ü": b"333"})
    put_backup(storage, KEYS, tree)
    items = list(contents(storage, KEYS))
    assert [(item.path, item.kind, item.size) for item in items] == [
        ("Ordner", "folder", 0),
        ("Ordner/ü", "file", 3),
        (r"a\\b", "file", 0),
        (r"caf\xe9", "file", 1),
        (r"new\x0aline", "file", 2),
    ]
    for item in items:
        restore(storage, KEYS, workdir / "target", only=[item.path])
        shutil.rmtree(workdir / "target")


def test_a_summary_adds_up_what_is_stored(storage: Storage) -> None:
    backup_id = put_backup(storage, KEYS, BIG, generation=9)
    (summary,) = summaries(storage, KEYS)
    assert (summary.generation, summary.backup_id) == (9, backup_id)
    assert (summary.files, summary.folders) == (5, 1)
    assert summary.bytes == sum(map(len, BIG.files.values()))
    assert summary.stored_bytes == sum(one.size for one in storage.list(""))
    assert summary.created_s == 1_700_000_000


def test_an_empty_result_is_reported_as_an_error(storage: Storage) -> None:
    for work in (
        lambda: summaries(storage, KEYS),
        lambda: list(contents(storage, KEYS)),
        lambda: verify(storage, KEYS),
    ):
        with pytest.raises(NoBackup):
            work()


def test_a_truncated_file_list_is_reported_as_damage_when_it_is_read_to_the_end(
    storage: Storage,
) -> None:
    put_backup(storage, KEYS, Tree({f"{number:05}": b"" for number in range(3_000)}))
    page = select(Catalog(storage, KEYS)).manifest.pages[-1]
    path = objects(storage)[KEYS.chunk_name(page.id, page.copy)]
    path.write_bytes(path.read_bytes()[:-100])
    with pytest.raises(Damaged):
        list(contents(storage, KEYS))
