"""An object that the storage refuses is unknown, not damaged, and costs only the files in it."""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from datetime import UTC, datetime

import pytest

from quorumvault.backup import (
    Damaged,
    KeyReplaced,
    Lost,
    StorageDenied,
    StorageError,
    StorageUnreachable,
)
from quorumvault.backup.archiver import chunker
from tests.support.backup.damage_kit import BackedUpFolder, files_in, harm
from tests.support.backup.refusing import Refusing
from tests.support.backup.restore_kit import notices

THREE = dict.fromkeys("abc", 6_000)


@pytest.fixture
def server(monkeypatch):
    return Refusing(monkeypatch)


@pytest.fixture
def home(workdir, server, monkeypatch):
    monkeypatch.setattr(chunker, "SMALL_BYTES", 5_000)
    home = BackedUpFolder(workdir)
    home.back_up(THREE)
    return home


@pytest.fixture
def no_wait(monkeypatch):
    monkeypatch.setattr("quorumvault.backup.removal.WAIT_S", 0)


def manifest(home, generation):
    return [*home.storage.glob(f"*/*/{generation:016x}-*")]


@pytest.mark.parametrize(("answer", "error"), [(403, StorageDenied), (500, StorageUnreachable)])
def test_a_refused_chunk_costs_its_file_until_the_storage_delivers_it(home, server, answer, error):
    server.refuse_objects(chunk := home.chunk_of("data/b"), answer=answer)
    with pytest.raises(error, match="needed for data/b"):
        home.phone.restore(home.target)
    assert not (home.target / "data").exists()
    with pytest.raises(error, match=r"refused 1 of \d+ objects, needed for data/b"):
        home.phone.verify()
    restored = home.phone.restore(home.target, partial=True)
    assert (restored.lost, restored.files, restored.damaged) == ((Lost("data/b"),), 2, ())
    assert notices(restored).keys() == {"files-refused", "objects-refused"}
    assert chunk.name in notices(restored)["objects-refused"]
    assert home.phone.status().damaged_objects == 0
    server.end()
    assert not home.phone.restore(home.target, partial=True).partial
    assert files_in(home.target) == home.files()


def test_verify_reports_damage_beside_a_refused_object(home, server):
    harm(damaged := home.chunk_of("data/a"))
    server.refuse_objects(home.chunk_of("data/b"))
    with pytest.raises(Damaged, match="refused 1 more") as caught:
        home.phone.verify()
    assert caught.value.objects == (str(damaged.relative_to(home.storage)),)
    assert caught.value.files == ("data/a", "data/b")


@pytest.mark.parametrize("lasts", [True, False])
def test_the_next_backup_stores_another_copy_only_while_the_refusal_lasts(home, server, lasts):
    server.refuse_objects(chunk := home.chunk_of("data/b"))
    with pytest.raises(StorageUnreachable):
        home.phone.verify()
    if not lasts:
        server.end()
        home.phone.verify()
    home.back_up()
    assert chunk.exists()
    assert (home.chunk_of("data/b", 2) != chunk) == lasts
    home.new_device().restore(home.target, generation=1)
    assert files_in(home.target) == home.files()


@pytest.mark.parametrize("check", ["all", "new"])
@pytest.mark.usefixtures("no_wait")
def test_a_carried_over_file_stays_in_the_backups_while_its_chunk_is_refused(home, server, check):
    files = home.files()
    server.refuse_objects(home.chunk_of("data/b"))
    with contextlib.suppress(StorageUnreachable):
        home.phone.verify() if check == "new" else None
    shutil.rmtree(home.data)
    (other := home.root / "other").mkdir()
    (other / "file").write_text("text")
    for _ in range(3):
        made = home.phone.create([home.data, other], keep_days=0, check=check)
        assert "objects-refused" in notices(made)
    server.end()
    home.phone.restore(home.target, only=["data"])
    assert files_in(home.target) == files


@pytest.mark.usefixtures("no_wait")
def test_a_refused_manifest_stops_no_command_and_nothing_is_removed(home, server):
    first = home.files()
    home.back_up(THREE)
    server.refuse_objects(*manifest(home, 1), kinds=("get", "size"))
    chunks = set(home.storage.glob("*/chunks/*/*"))
    device = home.new_device()
    assert [(each.generation, each.refused) for each in device.list()] == [(2, False), (1, True)]
    assert device.restore(home.root / "second").generation == device.verify().generation == 2
    with pytest.raises(StorageUnreachable, match="HTTP 500"):
        device.restore(home.target, generation=1)
    for _ in range(3):
        assert "HTTP 500" in notices(home.back_up(keep_days=0))["removal-blocked"]
    assert chunks <= set(home.storage.glob("*/chunks/*/*"))
    with pytest.raises(StorageUnreachable):
        home.phone.disable(delete_copies=True, no_other_device=True)
    server.end()
    device.restore(home.target, generation=1)
    assert files_in(home.target) == first


def test_a_refused_newest_manifest_is_not_passed_over_in_silence(home, server):
    home.back_up(THREE)
    server.refuse_objects(*manifest(home, 2), answer=403)
    with pytest.raises(StorageDenied, match="may be the newest backup; to use backup 1"):
        home.new_device().restore(home.target, partial=True)
    made = home.back_up()
    assert (made.generation, notices(made).keys()) == (3, {"objects-refused", "removal-blocked"})


def test_no_unused_chunk_is_taken_up_again_while_a_removal_list_is_refused(home, server):
    chunk, content = home.chunk_of("data/b"), (home.data / "b").read_bytes()
    home.back_up({"b": 6_000}, keep_days=0)
    server.refuse_objects(*home.storage.glob("*/removals/*"))
    (home.data / "b").write_bytes(content)
    home.back_up(keep_days=30)
    assert home.chunk_of("data/b", 3) != chunk
    assert home.chunk_of("data/a", 3) == home.chunk_of("data/a", 2)


@pytest.mark.parametrize("listing", [True, False])
def test_a_storage_that_fails_as_a_whole_is_one_error(home, server, listing):
    chunks, start = [home.chunk_of(f"data/{name}").name for name in THREE], len(server.seen)

    def gone(kind, _):
        began = any(name.endswith(tuple(chunks)) for _, name in server.seen[start:])
        return began and not (listing and kind == "entries")

    server.refuse(gone)
    with pytest.raises(StorageError) as caught:
        home.phone.restore(home.target, partial=True)
    assert type(caught.value) is StorageUnreachable
    assert not (home.target / "data").exists()


def test_a_storage_that_is_away_for_one_request_costs_nothing(home, server):
    chunk = home.chunk_of("data/b")
    server.refuse(lambda _, name: name.endswith(chunk.name) and not server.failed)
    assert home.phone.restore(home.target).notices == ()
    assert server.failed


def test_the_commands_name_the_refused_object_and_keep_their_error_codes(server, shell):
    shell.with_digits()
    (shell.files / "film").write_bytes(os.urandom(600_000))
    shell.ok("create", str(shell.files))
    server.refuse_objects(max(shell.storage.rglob("*"), key=os.path.getsize), answer=403)
    code, told = shell.fails("restore", str(shell.folder / "back"))
    assert (code, told["error"], told["files"]) == (4, "StorageError", ["Photos/film"])
    code, told = shell.fails("verify")
    assert (code, told["error"], told["files"]) == (6, "StorageDenied", ["Photos/film"])


@pytest.mark.parametrize("mishap", ["refused", "damaged"])
def test_a_date_selects_no_older_backup_in_place_of_an_unread_one(
    home, server, monkeypatch, mishap
):
    start_s = time.time()
    for day in (1, 2, 3):
        monkeypatch.setattr(time, "time", lambda day=day: start_s + day * 86_400)
        home.back_up(THREE)
    for path in manifest(home, 2) if mishap == "damaged" else ():
        harm(path)
    server.refuse_objects(*(manifest(home, 2) if mishap == "refused" else ()))
    device, error = home.new_device(), Damaged if mishap == "damaged" else StorageUnreachable
    with pytest.raises(error, match="may be the backup of that time; to use backup 1"):
        device.restore(home.target, at=datetime.fromtimestamp(start_s + 1.5 * 86_400, UTC))
    assert device.verify(at=datetime.fromtimestamp(start_s + 2.5 * 86_400, UTC)).generation == 3


def test_a_date_before_all_readable_backups_names_the_unread_one(home, server):
    home.back_up(THREE)
    server.refuse_objects(*manifest(home, 1))
    with pytest.raises(StorageUnreachable):
        home.phone.verify(at=datetime(2020, 1, 1, tzinfo=UTC))


def replace_leaked_key(home, device):
    return device.new_key([home.data], digits=device.make_digits(), leaked=True)


def test_a_leak_is_not_reported_as_dealt_with_while_an_older_key_is_refused(home, server):
    [oldest] = manifest(home, 1)[:1]
    home.digits = home.phone.make_digits()
    home.phone.new_key([home.data], digits=home.digits)
    links = {each.name for each in home.storage.glob("*/former/*")}
    server.refuse(lambda kind, name: kind == "get" and name.rpartition("/")[2] in links)
    device = home.new_device()
    with pytest.raises(StorageUnreachable):
        replace_leaked_key(home, device)
    server.end()
    replace_leaked_key(home, device)
    assert not oldest.exists()


def test_a_leak_is_not_reported_as_dealt_with_until_other_devices_can_learn_of_it(home, server):
    other, [oldest] = home.new_device(), manifest(home, 1)[:1]
    server.refuse(lambda kind, name: kind == "get" and name.endswith("moved"))
    with pytest.raises(StorageUnreachable, match="folder of a former key could not be updated"):
        replace_leaked_key(home, home.phone)
    assert not oldest.exists()
    server.end()
    home.back_up()
    with pytest.raises(KeyReplaced):
        other.create([home.data])
