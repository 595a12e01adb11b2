"""The store writes whole batches, durable once acknowledged, and refuses damaged bytes."""

from __future__ import annotations

import hmac
import json
import os
import random
import signal
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb
import pytest

from chaos.sim.disk import SimStore
from cluster.ports import TABLES, Batch
from cluster.schema import WHOLE_TABLE
from cluster.storage.format import (
    CommitFailedError,
    Macs,
    StoreDamagedError,
    StoreError,
    StoreForeignError,
    StoreInUseError,
    StoreWrongKeyError,
)
from cluster.storage.store import DATA_FILE, LmdbStore
from quorumvault_engines.encoding import enc, u32, u64
from tests.support import ROOT
from tests.support.abilities import mount

if TYPE_CHECKING:
    from collections.abc import Iterator

KEY = bytes(range(32))


@pytest.fixture
def store(tmp_path: Path) -> Iterator[LmdbStore]:
    opened = LmdbStore.open(tmp_path / "store", KEY)
    yield opened
    opened.close()


def rows(store: LmdbStore) -> dict[str, int]:
    return {table: len(list(store.items(table, *WHOLE_TABLE))) for table in TABLES}


def batch(*ops: tuple) -> Batch:
    made = Batch()
    for name, *arguments in ops:
        getattr(made, name)(*arguments)
    return made


def test_the_mac_is_that_of_the_golden_vector() -> None:
    vector = json.loads((ROOT / "tests" / "vectors.json").read_text())["state_mac"]
    node_key = bytes.fromhex(vector["node_key"])
    state_key = hmac.digest(node_key, enc("state-key"), "sha512")[:32]
    macs = Macs(state_key)
    value = bytes.fromhex(vector["value"])
    assert macs.mac(vector["table"], bytes.fromhex(vector["key"]), value).hex() == vector["mac"]
    assert KEY.hex() not in repr(Macs(KEY))


def test_what_was_committed_is_read_back_also_after_reopening(tmp_path: Path) -> None:
    path = tmp_path / "store"
    store = LmdbStore.open(path, KEY)
    store.commit(batch(("put", "log", b"\1", b"one"), ("put", "meta", b"\1", b"")))
    assert store.get("log", b"\1") == b"one"
    assert store.get("meta", b"\1") == b""
    assert store.get("records", b"\1") is None
    store.close()
    store.close()
    again = LmdbStore.open(path, KEY)
    assert again.get("log", b"\1") == b"one"
    assert rows(again) == dict.fromkeys(TABLES, 0) | {"log": 1, "meta": 1}
    again.close()


def test_a_batch_is_applied_in_order(store: LmdbStore) -> None:
    store.commit(
        batch(
            ("put", "log", b"\1", b"a"),
            ("put", "log", b"\1", b"b"),
            ("put", "log", b"\2", b"c"),
            ("delete_range", "log", b"\2", b"\3"),
            ("put", "log", b"\2", b"d"),
            ("delete", "log", b"\1"),
            ("delete", "log", b"\7"),
        )
    )
    assert list(store.items("log", b"", b"\xff")) == [(b"\2", b"d")]
    assert rows(store)["log"] == 1


def test_ranges_are_half_open(store: LmdbStore) -> None:
    keys = [bytes((n,)) for n in range(10)]
    store.commit(batch(*(("put", "log", key, key) for key in keys)))
    assert [key for key, _ in store.items("log", keys[3], keys[6])] == keys[3:6]
    assert list(store.items("log", keys[6], keys[3])) == []
    store.commit(batch(("delete_range", "log", keys[3], keys[6])))
    assert [key for key, _ in store.items("log", b"", b"\xff")] == keys[:3] + keys[6:]
    store.commit(
        batch(("delete_range", "log", b"\5", b"\5"), ("delete_range", "log", b"\x09", b""))
    )
    assert rows(store)["log"] == 7
    store.commit(batch(("delete_range", "log", b"", b"\xff")))
    assert rows(store)["log"] == 0


def test_get_sees_each_new_batch_and_a_read_transaction_keeps_its_view(store: LmdbStore) -> None:
    store.commit(batch(("put", "log", b"\1", b"old")))
    assert store.get("log", b"\1") == b"old"
    with store.reading() as view:
        walk = view.items("log", b"", b"\xff")
        disk = threading.Thread(target=store.commit, args=(batch(("put", "log", b"\1", b"new")),))
        disk.start()
        disk.join()
        assert list(walk) == [(b"\1", b"old")]
        assert view.get("log", b"\1") == b"old"
        assert store.get("log", b"\1") == b"new"
    assert store.get("log", b"\1") == b"new"


def test_random_batches_give_the_same_contents_as_in_the_simulator(store, tmp_path: Path) -> None:
    dice, model = random.Random(1), SimStore()
    ids = sorted(dice.randbytes(32) for _ in range(2000))
    for _ in range(20):
        at, prefix = dice.randrange(1900), dice.choice((b"a", b"b"))
        pairs = [(each, bytes(dice.randrange(3000))) for each in dice.sample(ids, 200)]
        made = batch(
            ("put", "records", prefix + pairs[0][0], b"replaced"),
            ("put_packed", "records", prefix, b"".join(k + u32(len(v)) + v for k, v in pairs)),
            ("put_packed", "records", prefix, b""),
            ("delete_range", "records", prefix + ids[at], prefix + ids[at + 99]),
            ("delete", "records", prefix + pairs[1][0]),
            ("put", "records", prefix + pairs[2][0], pairs[2][1]),
        )
        store.commit(made)
        model.apply(made)
    store.close()
    with closing(LmdbStore.open(tmp_path / "store", KEY)) as again:
        assert list(again.items("records", *WHOLE_TABLE)) == sorted(model.tables["records"].items())
        assert len(list(again.packed("records", b"a"))) > 1
        assert list(again.packed("records", b"c")) == []
        for part in (("records", b"a"), ("records", b"b", 2, 3)):
            assert b"".join(again.packed(*part)) == b"".join(model.packed(*part))


def test_a_long_value_that_shrinks_within_a_batch_is_not_reported_as_damage(
    store, tmp_path: Path
) -> None:
    store.commit(batch(("put", "log", b"1", bytes(20_000)), ("put", "log", b"1", bytes(5000))))
    store.close()
    with closing(LmdbStore.open(tmp_path / "store", KEY)) as again:
        assert again.get("log", b"1") == bytes(5000)


def test_a_read_detects_a_meta_page_that_points_to_the_previous_batch(
    store, tmp_path: Path
) -> None:
    store.commit(batch(("put", "ledger", b"1", b"charged")))
    assert store.get("ledger", b"1") == b"charged"
    with (tmp_path / "store" / DATA_FILE).open("r+b") as file:
        file.write(file.read(4096))
    with pytest.raises(StoreDamagedError, match="shows transaction 2 in place of 3"):
        store.get("ledger", b"1")


def test_incomplete_packed_rows_fail_the_whole_batch(store: LmdbStore) -> None:
    with pytest.raises(CommitFailedError, match="incomplete"):
        store.commit(batch(("put", "log", b"1", b""), ("put_packed", "ledger", b"", bytes(71))))
    assert rows(store) == dict.fromkeys(TABLES, 0)


def test_closing_ends_running_reads(store: LmdbStore, tmp_path: Path) -> None:
    with store.reading() as view:
        store.close()
        LmdbStore.open(tmp_path / "store", KEY).close()
        for reader in (view, store):
            with pytest.raises(StoreError, match="it is closed"):
                reader.get("log", b"1")


def test_released_pages_are_used_again(store: LmdbStore) -> None:
    for _ in range(200):
        store.commit(batch(("put", "log", b"\1", os.urandom(20_000))))
        assert len(store.get("log", b"\1")) == 20_000
    assert store.space().map_used < 200_000
    assert (Path(store._path) / DATA_FILE).stat().st_size < 1_000_000


def test_space_reports_the_usage_of_the_map_and_the_disk(store: LmdbStore) -> None:
    space = store.space()
    assert 0 < space.map_used < space.map_total == 64 << 30
    assert 0 < space.disk_free <= space.disk_total


def test_sync_cannot_be_switched_off(store: LmdbStore) -> None:
    assert store._env.flags() == 0x200000 | 0x800000  # only MDB_NOTLS and MDB_NORDAHEAD


@pytest.mark.usefixtures("store")
def test_a_second_opener_is_refused_in_one_line(tmp_path: Path) -> None:
    with pytest.raises(StoreInUseError, match="open in another process: stop that node first"):
        LmdbStore.open(tmp_path / "store", KEY)


def test_a_wrong_key_is_distinguished_from_damage(tmp_path: Path) -> None:
    LmdbStore.open(tmp_path / "store", KEY).close()
    with pytest.raises(StoreWrongKeyError, match="another node's state key"):
        LmdbStore.open(tmp_path / "store", bytes(32))
    with pytest.raises(StoreError, match="has 31 bytes"):
        LmdbStore.open(tmp_path / "store", bytes(31))


def edit(path: Path, table: str, change) -> None:
    """Change the raw contents of the file, without the store."""
    with lmdb.open(str(path), max_dbs=len(TABLES) + 1, map_size=1 << 26) as env:
        db = env.open_db(table.encode())
        with env.begin(write=True, db=db) as txn:
            change(txn)


def test_a_newer_format_and_foreign_data_are_refused(tmp_path: Path) -> None:
    path = tmp_path / "store"
    LmdbStore.open(path, KEY).close()
    row = b"quorumvault-store\0\x09"
    newer = Macs(KEY).mac("store", b"format", row) + row
    edit(path, "store", lambda txn: txn.put(b"format", newer))
    with pytest.raises(StoreForeignError, match="has format 9: the vault was finalized at level 7"):
        LmdbStore.open(path, KEY)
    foreign = tmp_path / "foreign"
    foreign.mkdir()
    edit(foreign, "things", lambda txn: txn.put(b"a", b"b"))
    with pytest.raises(StoreForeignError, match="not a Quorumvault store"):
        LmdbStore.open(foreign, KEY)
    text = tmp_path / "text"
    text.mkdir()
    (text / DATA_FILE).write_bytes(b"hello" * 5000)
    with pytest.raises(StoreDamagedError, match="page 0: it is no meta page of this version"):
        LmdbStore.open(text, KEY)


def test_the_level_rises_with_an_empty_batch_and_never_falls(store, tmp_path: Path) -> None:
    rising = Batch()
    rising.level = 2
    store.commit(rising)
    store.commit(batch(("put", "meta", b"key", b"value")))
    store.close()
    rows = []
    edit(tmp_path / "store", "store", lambda txn: rows.append(txn.get(b"format")))
    assert rows[0].endswith(b"quorumvault-store\0\4")


def test_a_directory_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(StoreError, match=r"file cannot be used .*: check path"):
        LmdbStore.open(tmp_path / "file", KEY)
    with pytest.raises(StoreError, match="map_bytes 1 is under"):
        LmdbStore.open(tmp_path / "store", KEY, map_bytes=1)


@pytest.fixture
def filled(tmp_path: Path) -> Path:
    path = tmp_path / "store"
    store = LmdbStore.open(path, KEY, map_bytes=1 << 26)
    store.commit(
        batch(*(("put", table, u64(n), bytes((n,)) * 60) for table in TABLES for n in range(40)))
    )
    store.close()
    return path


def swapped(txn) -> None:
    one, two = txn.get(u64(1)), txn.get(u64(2))
    txn.put(u64(1), two)
    txn.put(u64(2), one)


@pytest.mark.slow
@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda txn: txn.put(u64(7), txn.get(u64(7))[:-1] + b"\xff"), "key 0000000000000007"),
        (lambda txn: txn.put(u64(7), b"short"), "key 0000000000000007"),
        (lambda txn: txn.put(u64(7), b""), "key 0000000000000007"),
        (swapped, "key 0000000000000001"),
        (lambda txn: txn.put(u64(99), txn.get(u64(7))), "key 0000000000000063"),
        (lambda txn: txn.delete(u64(7)), "39 rows where 40 were written"),
    ],
)
def test_a_changed_moved_copied_or_lost_row_is_reported_at_startup(
    filled: Path, table: str, change, message: str
) -> None:
    edit(filled, table, change)
    with pytest.raises(StoreDamagedError, match=message) as refused:
        LmdbStore.open(filled, KEY)
    assert repr(table) in str(refused.value)
    assert "replace the node" in str(refused.value)
    assert "\n" not in str(refused.value)


def test_a_rolled_back_value_is_detected(filled: Path) -> None:
    kept: list[bytes] = []
    edit(filled, "ledger", lambda txn: kept.append(txn.get(u64(3))))
    store = LmdbStore.open(filled, KEY)
    store.commit(batch(("put", "ledger", u64(3), b"later")))
    store.close()
    edit(filled, "ledger", lambda txn: txn.put(u64(3), kept[0]))
    with pytest.raises(StoreDamagedError, match="'ledger' has 40 rows where 40 were written, or"):
        LmdbStore.open(filled, KEY)


def test_a_value_damaged_while_running_raises_at_the_read(filled: Path) -> None:
    store = LmdbStore.open(filled, KEY, map_bytes=1 << 26)
    data = (filled / DATA_FILE).read_bytes()
    stored = Macs(KEY).mac("records", u64(7), b"\7" * 60) + b"\7" * 60
    with (filled / DATA_FILE).open("r+b") as file:
        while (at := data.find(stored, file.tell())) >= 0:  # in every page that has a copy of it
            file.seek(at)
            file.write(b"\0" + stored[1:])
    for read in (
        lambda: store.get("records", u64(7)),
        lambda: list(store.items("records", b"", b"\xff")),
    ):
        with pytest.raises(StoreDamagedError, match="'records', key 0000000000000007"):
            read()
    store.close()


def test_a_truncated_file_gives_a_readable_error(filled: Path) -> None:
    data = filled / DATA_FILE
    os.truncate(data, data.stat().st_size // 2 // 4096 * 4096)
    with pytest.raises(StoreDamagedError, match=r"page \d+: the file ends before it"):
        LmdbStore.open(filled, KEY)


def test_nothing_can_be_written_after_a_failed_commit(tmp_path: Path) -> None:
    store = LmdbStore.open(tmp_path / "store", KEY, map_bytes=1 << 20)
    store.commit(batch(("put", "log", b"\1", b"kept")))
    with pytest.raises(CommitFailedError, match=r"MDB_MAP_FULL.*free space"):
        store.commit(batch(*(("put", "log", u64(n), bytes(4000)) for n in range(1000))))
    with pytest.raises(CommitFailedError, match="earlier batch failed"):
        store.commit(batch(("put", "log", b"\2", b"")))
    assert store.get("log", b"\1") == b"kept"
    store.close()
    again = LmdbStore.open(tmp_path / "store", KEY)
    assert list(again.items("log", b"", b"\xff")) == [(b"\1", b"kept")]
    again.close()


WRITER = """
import asyncio, sys
from pathlib import Path
from cluster.storage.disk_thread import DiskThread
from cluster.ports import Batch
from cluster.storage.store import LmdbStore

async def main(path, map_bytes, size):
    store = LmdbStore.open(Path(path), bytes(range(32)), map_bytes=map_bytes)
    last = store.get("meta", b"last")
    n = int.from_bytes(last, "big") if last else 0
    disk = DiskThread(store, asyncio.get_running_loop(), lambda call: call())
    print("open", n, flush=True)
    while True:
        n += 1
        batch = Batch()
        for i in range(5):
            batch.put("log", n.to_bytes(8, "big") + bytes((i,)), n.to_bytes(8, "big") * size)
        batch.put("meta", b"last", n.to_bytes(8, "big"))
        batch.delete_range("log", b"", max(0, n - 50).to_bytes(8, "big")) if size < 100 else None
        durable = asyncio.Event()
        disk.submit(batch, durable.set)
        await durable.wait()
        print(n, flush=True)

asyncio.run(main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
"""


def writer(path: Path, map_bytes: int, size: int) -> subprocess.Popen:
    return subprocess.Popen(
        [sys.executable, "-c", WRITER, str(path), str(map_bytes), str(size)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=ROOT,
    )


@pytest.mark.slow
def test_after_kill_9_nothing_acknowledged_is_lost_or_torn(tmp_path: Path) -> None:
    path = tmp_path / "store"
    dice = random.Random(1)
    acknowledged = 0
    for _ in range(6):
        with writer(path, 1 << 28, 40) as child:
            opened = child.stdout.readline().split()
            assert opened[0] == "open"
            assert int(opened[1]) >= acknowledged
            for _ in range(dice.randrange(5, 60)):
                acknowledged = int(child.stdout.readline())
            child.send_signal(signal.SIGKILL)
            for line in child.stdout:
                if line.endswith("\n"):
                    acknowledged = int(line)
        store = LmdbStore.open(path, KEY)
        last = int.from_bytes(store.get("meta", b"last"), "big")
        assert last >= acknowledged
        rows = list(store.items("log", b"", b"\xff"))
        first = max(1, last - 50)
        assert [key for key, _ in rows] == [
            u64(n) + bytes((i,)) for n in range(first, last + 1) for i in range(5)
        ]
        assert all(value == key[:8] * 40 for key, value in rows)
        store.close()


def ends_with_one_line(path: Path, map_bytes: int) -> None:
    with writer(path, map_bytes, 1000) as child:
        lines = child.stdout.read().splitlines()
        stderr = child.stderr.read()
    assert child.returncode == 70
    assert stderr.count("\n") == 1
    assert stderr.startswith("quorumvault: fatal: store ")
    assert "free space on the disk" in stderr
    acknowledged = int(lines[-1].split()[-1])
    assert acknowledged > 1
    store = LmdbStore.open(path, KEY)
    assert int.from_bytes(store.get("meta", b"last"), "big") == acknowledged
    store.close()


def test_a_full_map_ends_the_process_with_one_line(tmp_path: Path) -> None:
    ends_with_one_line(tmp_path / "store", 1 << 22)


def test_a_full_disk_ends_the_process_with_one_line(tmp_path: Path) -> None:
    small = tmp_path / "small"
    small.mkdir()
    mount("-t", "tmpfs", "-o", "size=3m", "tmpfs", small)
    try:
        with writer(small / "store", 64 << 30, 1000) as child:
            lines = child.stdout.read().splitlines()
            stderr = child.stderr.read()
        assert child.returncode == 70
        assert stderr.count("\n") == 1
        assert "free space on the disk" in stderr
        acknowledged = int(lines[-1].split()[-1])
        store = LmdbStore.open(small / "store", KEY)
        assert int.from_bytes(store.get("meta", b"last"), "big") >= acknowledged > 1
        store.close()
    finally:
        subprocess.run(["umount", str(small)], check=True)  # noqa: S607


def test_a_kill_during_creation_leaves_no_store_or_a_complete_one(tmp_path: Path) -> None:
    making = tmp_path / "store" / "making"
    making.mkdir(parents=True)
    (making / DATA_FILE).write_bytes(b"half")
    store = LmdbStore.open(tmp_path / "store", KEY)
    assert rows(store) == dict.fromkeys(TABLES, 0)
    store.close()
    assert not making.exists()
