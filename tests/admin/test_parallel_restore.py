"""A restore writes several stores at once, and stops all of them together (restore.md, Loading)."""

import signal
import subprocess
import sys
import threading
import tracemalloc
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.limits import MIB
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.endings import ENTRY
from cluster.storage.format import StoreError
from cluster.storage.store import MIN_MAP_BYTES
from cluster.vault_backup.ended_list import unpack, vote
from cluster.workers import WorkerSlot
from quorumvault import _cores
from quorumvault_admin.memory import available_memory
from quorumvault_admin.restore import parallel
from quorumvault_admin.restore.founder_store import load_stores
from quorumvault_admin.restore.records import RestoreSource
from tests.support.cluster.backed_up import packed, some_vault
from tests.support.cluster.record_kit import h
from tests.support.cluster.restored_node import RESTORED_CONFIG
from tests.support.waiting import wait_until
from tools import ROOT

WORKERS, HANG_S, GIB = 3, 60, 1024 * MIB
CONFIG = replace(RESTORED_CONFIG, shards=WORKERS, worker=WorkerSlot(0, 1, WORKERS))
RECORDS, _ = some_vault(1, 30, WORKERS, 10)


def load(folder, pairs_of, at_once, **options):
    """Each worker has one shard."""
    paths = [folder / str(worker) for worker in range(WORKERS)]
    source = RestoreSource(pairs_of, lambda _: {}, 3)
    return load_stores(paths, bytes(32), CONFIG, source, at_once=at_once, **options)


def assert_nothing_is_loaded(folder):
    assert [each for each in folder.rglob("*") if each.parent != folder] == []
    assert "restore-write" not in {each.name for each in threading.enumerate()}


def assert_a_second_load_succeeds(folder):
    states = load(folder, lambda shard: packed(RECORDS[shard]), WORKERS)
    assert states.total() == sum(map(len, RECORDS))


@pytest.fixture
def storage_answers():
    """A storage that waits for this event is silent until the test has ended."""
    event = threading.Event()
    yield event
    event.set()


def test_all_stores_are_written_at_the_same_time(tmp_path):
    all_read = threading.Barrier(WORKERS, timeout=HANG_S)

    def pairs_of(shard):
        all_read.wait()
        return packed(RECORDS[shard])

    assert load(tmp_path, pairs_of, WORKERS).total() == sum(map(len, RECORDS))


@pytest.mark.parametrize("at_once", [1, 2])
def test_no_more_stores_are_written_at_once_than_allowed(tmp_path, at_once):
    writers = []

    def pairs_of(shard):
        writers.append([each.name for each in threading.enumerate()].count("restore-write"))
        return packed(RECORDS[shard])

    load(tmp_path, pairs_of, at_once)
    assert max(writers) <= at_once


@pytest.mark.parametrize("failing", range(WORKERS))
def test_one_failed_load_stops_the_others_even_while_they_wait_for_the_storage(
    tmp_path, storage_answers, failing
):
    all_read = threading.Barrier(WORKERS, timeout=HANG_S)

    def pairs_of(shard):
        all_read.wait()
        if shard != failing:
            storage_answers.wait()
        return packed(dict.fromkeys(RECORDS[shard], b"no record"))

    with pytest.raises(SnapshotDamagedError, match=f"shard {failing}: "):
        load(tmp_path, pairs_of, WORKERS)
    assert_nothing_is_loaded(tmp_path)
    assert_a_second_load_succeeds(tmp_path)


def test_no_further_store_begins_after_a_failure(tmp_path):
    read = []

    def pairs_of(shard):
        read.append(shard)
        return packed(dict.fromkeys(RECORDS[shard], b"no record"))

    with pytest.raises(SnapshotDamagedError):
        load(tmp_path, pairs_of, 1)
    wait_until(lambda: "restore-read" not in {each.name for each in threading.enumerate()})
    assert read == [0]


@pytest.mark.parametrize("at_once", [1, WORKERS])
def test_ctrl_c_ends_a_load_whose_storage_is_silent(tmp_path, storage_answers, at_once):
    def press_ctrl_c():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    all_read = threading.Barrier(at_once, press_ctrl_c, HANG_S)

    def pairs_of(shard):
        all_read.wait()
        storage_answers.wait()
        return packed(RECORDS[shard])

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            load(tmp_path, pairs_of, at_once)
    finally:
        signal.signal(signal.SIGINT, before)
    assert_nothing_is_loaded(tmp_path)
    assert_a_second_load_succeeds(tmp_path)


INTERRUPTED_WRITING = """
import time
from quorumvault_admin.restore.parallel import NewStore, write_stores
from tests.support.interrupts import interrupt_at_each_point

open_stores = set()

class Store:
    def __init__(self):
        open_stores.add(self)

    def commit(self, _):
        time.sleep(0.002)  # A commit takes time, so that one is under way at the interruption.

    def close(self):
        open_stores.remove(self)

def write():
    write_stores([NewStore(Store, iter([1, 2])) for _ in range(3)], {at_once})

for point in interrupt_at_each_point(write):
    assert not open_stores, point
    time.sleep(0.001)  # A writer that was left behind would now open its store.
    assert not open_stores, point
print(point)
"""


@pytest.mark.slow
@pytest.mark.parametrize("at_once", [1, WORKERS])
def test_ctrl_c_at_any_point_ends_the_writing_and_leaves_no_store_open(at_once):
    program = [sys.executable, "-c", INTERRUPTED_WRITING.format(at_once=at_once)]
    ended = subprocess.run(program, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    assert int(ended.stdout) > 50


@pytest.mark.slow
def test_a_store_that_cannot_be_written_leaves_no_other_store(tmp_path):
    large, _ = some_vault(2, 6000, WORKERS, 10)

    def pairs_of(shard):
        return packed((large if shard == WORKERS - 1 else RECORDS)[shard])

    with pytest.raises(StoreError, match=r"a store cannot be loaded .*MDB_MAP_FULL"):
        load(tmp_path, pairs_of, WORKERS, map_bytes=MIN_MAP_BYTES)
    assert_nothing_is_loaded(tmp_path)
    assert_a_second_load_succeeds(tmp_path)


@pytest.mark.parametrize(
    ("cores", "memory", "shard_bytes", "limit", "at_once"),
    [
        (2, 4 * GIB, 40 * MIB, 10, 2),
        (16, 72 * GIB, GIB, 10, 16),
        (16, 16 * GIB, GIB, 10, 3),
        (16, 5 * GIB, GIB, 10, 1),
        (16, 512 * MIB, 20 * MIB, 10, 2),
        (16, GIB, 4 * MIB, 10, 9),
        (16, GIB, 4 * MIB, 100, 3),
        (16, 200 * MIB, MIB, 10, 1),
        (16, 100 * MIB, MIB, 10, 1),
    ],
)
def test_cores_and_memory_limit_the_stores_that_are_written_at_once(
    cores, memory, shard_bytes, limit, at_once
):
    files = [SimpleNamespace(size=size) for size in (shard_bytes, 0)]
    backup = SimpleNamespace(summary=SimpleNamespace(shards=files))
    backups = SimpleNamespace(backups=[backup], cluster=SimpleNamespace(shards=2, limit=limit))
    needed = parallel.memory_for_one_store(backups, [])
    assert parallel.stores_at_once(cores, memory, needed, 64 * GIB) == at_once


@pytest.mark.parametrize(("limit_gib", "at_once"), [(100, 1), (128, 1), (140, 2), (1000, 4)])
def test_the_maps_of_the_open_stores_fit_into_the_address_space(monkeypatch, limit_gib, at_once):
    monkeypatch.setattr(parallel.resource, "getrlimit", lambda _: (limit_gib * GIB, -1))
    assert parallel.stores_at_once(4, 16 * GIB, 100 * MIB, 64 * GIB) == at_once


@pytest.mark.parametrize("seats", [1, 2, 5])
def test_the_allowance_for_an_ending_covers_its_memory(seats):
    entries = [ENTRY.pack(h(number), 2**41, 1) for number in range(1400)]
    tracemalloc.start()
    try:
        vote((n, *each) for n in range(seats) for x in entries for each in unpack(x, moves=True))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < seats * len(entries) * parallel.ENDING_BYTES


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": 300, "memory.current": 300}, 300),
        ("0::/a/b", {"a/memory.max": 200, "a/b/memory.max": "max"}, 200),
        ("4:memory:/docker/1", {"memory/memory.limit_in_bytes": 100}, 100),
        ("4:memory:/", {"memory/memory.limit_in_bytes": 2**63 - 4096}, None),
        ("0::/", {"memory.max": "max"}, None),
    ],
)
def test_the_available_memory_is_within_the_limit_of_the_control_group(
    tmp_path, monkeypatch, groups, files, limit
):
    """A page cache that fills the group is no lack of memory."""
    for name, text in (files | {"own": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    monkeypatch.setattr(_cores, "OWN_GROUPS", tmp_path / "own")
    monkeypatch.setattr(_cores, "GROUPS", tmp_path)
    assert available_memory() == limit if limit else MIB < available_memory() < 2**50
