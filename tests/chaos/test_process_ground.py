"""The faults of the process driver for a node's wall clock and disk."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from itertools import product
from types import SimpleNamespace

import aiohttp
import pytest

from chaos.local.cluster import ProcessCluster
from chaos.process import slow_lookup
from chaos.process.clock import SOURCE, WallClock
from chaos.process.disk import (
    HEADER,
    LEAF,
    PAGE_BYTES,
    SIZE_BYTES,
    STORE_FILE,
    NodeDisk,
    why_no_mount,
)
from chaos.process.disk_shim import build
from chaos.process.new_nodes import NewNodes
from chaos.process.replacement import still_joining
from cluster.ports import Batch
from cluster.storage.format import StoreDamagedError
from cluster.storage.store import LmdbStore
from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient
from quorumvault_engines.encoding import u64
from tests.support.cluster.cluster_files import after_replacements

LOOK = """
import sys, sysconfig, threading, time
mono = time.monotonic()
def look():
    print(time.time(), flush=True)
look()
for line in sys.stdin:
    look()
began = time.monotonic()
time.sleep(0.05)
# Without sem_clockwait, as in conda's builds, Python's locks do wait by the wall clock.
(threading.Event().wait if sysconfig.get_config_var("HAVE_SEM_CLOCKWAIT") else time.sleep)(0.05)
print(time.monotonic() - began, time.monotonic() - mono)
"""


def test_only_the_wall_clock_of_a_running_process_is_shifted(tmp_path):
    import time

    clock = WallClock(build(tmp_path, SOURCE), tmp_path / "clock")
    env = {**os.environ, **clock.environment, "LD_PRELOAD": str(clock.library)}
    began = time.monotonic()
    with subprocess.Popen(
        [sys.executable, "-c", LOOK],
        env=env,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:

        def ahead() -> float:
            return float(process.stdout.readline()) - time.time()

        assert abs(ahead()) < 5
        for ms, offset_s in ((3_600_000, 3600), (-3_600_000, 0), (-90_000_500, -90_000.5)):
            clock.jump(ms)
            process.stdin.write("\n")
            process.stdin.flush()
            assert abs(ahead() - offset_s) < 5
        process.stdin.close()
        waited, lived = map(float, process.stdout.readline().split())
        assert 0.1 <= waited < 5  # the steps of the wall clock affected neither `sleep` nor `wait`
        assert lived <= time.monotonic() - began
    clock.close()
    assert process.returncode == 0


@pytest.fixture
def disk(tmp_path) -> NodeDisk:
    made = NodeDisk(tmp_path / "data", tmp_path / "aside")
    (made.path / STORE_FILE).parent.mkdir(parents=True)
    (made.path / STORE_FILE).write_bytes(bytes(range(256)) * 64)
    return made


def test_an_old_disk_image_can_be_swapped_in_and_out(disk):
    file = disk.path / STORE_FILE
    old = file.read_bytes()
    disk.copy()
    file.write_bytes(b"newer")
    (disk.path / "later").touch()
    disk.use_copy()
    assert file.read_bytes() == old
    assert not (disk.path / "later").exists()
    assert disk.exchanged
    disk.restore_original()
    assert file.read_bytes() == b"newer"
    assert (disk.path / "later").exists()
    assert not disk.exchanged


@pytest.mark.parametrize("where", [0.0, 0.5, 1.0])
def test_a_flip_changes_one_bit_and_can_be_undone(disk, where: float):
    file = disk.path / STORE_FILE
    right = file.read_bytes()
    assert disk.flip(where).startswith("byte ")
    wrong = file.read_bytes()
    changed = [one ^ other for one, other in zip(right, wrong, strict=True) if one != other]
    assert [each.bit_count() for each in changed] == [1]
    disk.restore_original()
    assert file.read_bytes() == right


@pytest.mark.parametrize("changes", list(product(["use_copy", "flip"], repeat=2)), ids=" ".join)
def test_a_second_change_of_a_refused_disk_keeps_the_right_contents(disk, changes):
    file = disk.path / STORE_FILE
    disk.copy()
    file.write_bytes(right := b"newer" * 1000)
    for change in changes:
        disk.flip(0.5) if change == "flip" else disk.use_copy()
        assert file.read_bytes() != right
    disk.restore_original()
    assert file.read_bytes() == right


@pytest.mark.slow
def test_a_flip_aimed_at_a_page_with_rows_is_usually_detected_at_startup(tmp_path):
    """An appended log leaves its pages half full, and a changed bit in a gap has no effect."""
    disk = NodeDisk(tmp_path / "data", tmp_path / "aside")
    disk.path.mkdir()
    opened = LmdbStore.open(disk.path / "store", bytes(32), map_bytes=1 << 26)
    for number in range(400):
        batch = Batch()
        batch.put("log", u64(number), bytes(200))
        opened.commit(batch)
    opened.close()
    right = (disk.path / STORE_FILE).read_bytes()
    headers = {at: HEADER.unpack_from(right, at) for at in range(0, len(right), PAGE_BYTES)}
    gaps = [at for at, (kind, lower, upper) in headers.items() if kind == LEAF and upper > lower]
    found = 0
    for at in gaps[::5]:
        _, lower, upper = headers[at]
        what = disk.flip((at + (lower + upper) // 2 + 0.5) / len(right))
        assert what.startswith(f"byte {upper} of page {at // PAGE_BYTES} of")
        try:
            LmdbStore.open(disk.path / "store", bytes(32)).close()
        except StoreDamagedError:
            found += 1
        disk.restore_original()
    assert found > len(gaps[::5]) / 2  # the other pages are free ones with old contents


@pytest.mark.slow
@pytest.mark.skipif(why_no_mount() is not None, reason=str(why_no_mount()))
def test_a_separately_mounted_disk_is_full_until_it_is_freed(tmp_path, monkeypatch):
    monkeypatch.setattr("chaos.process.disk.FILL_PAUSE_S", 0)
    disk = NodeDisk(tmp_path / "data", tmp_path / "aside")
    disk.mount()
    try:
        assert SIZE_BYTES * 0.9 < disk.fill() <= SIZE_BYTES
        with pytest.raises(OSError, match="No space left"):
            (disk.path / "more").write_bytes(bytes(8192))
        (disk.path / "more").unlink(missing_ok=True)
        disk.free()
        (disk.path / "more").write_bytes(bytes(8192))
    finally:
        disk.unmount()
    disk.unmount()
    assert list(disk.path.iterdir()) == []


def test_a_new_node_counts_as_down_until_it_votes_in_every_shard(tmp_path, monkeypatch):
    """Otherwise a third node could be taken away, in addition to this one and another."""
    answers = {}

    class Told:
        statuses = staticmethod(lambda: answers)

    monkeypatch.setattr(AdminClient, "from_connection", lambda _path: Told)
    nodes = SimpleNamespace(cluster=ProcessCluster(tmp_path, "demo", "none"))
    new_nodes = NewNodes(nodes, print, print)
    new_nodes.joining = {6}
    for voters, joining in (([1, 2, 3, 5], {6}), ([1, 2, 3, 5, 6], set())):
        groups = [SimpleNamespace(voters=each) for each in ([1, 2, 3, 5, 6], voters)]
        answers[1] = SimpleNamespace(groups=groups)
        answers[2] = Silent("dead")
        new_nodes.update_joining()
        assert new_nodes.joining == joining


def test_the_end_of_a_run_waits_only_for_successors_that_are_still_members():
    cluster_file = after_replacements((3, 6), (6, 7), (1, 8))
    assert still_joining(cluster_file) == [6, 1]
    assert cluster_file.successor(3) == 6
    assert still_joining(after_replacements()) == []


async def test_the_wait_for_ready_nodes_may_close_its_connections_after_its_time_limit(
    tmp_path, monkeypatch
):
    close, closed = aiohttp.ClientSession.close, []

    async def close_late(session):
        await close(session)
        await asyncio.sleep(0)  # A time limit of 0 ends at the first pause.
        closed.append(session)

    monkeypatch.setattr(aiohttp.ClientSession, "close", close_late)
    await ProcessCluster(tmp_path, "demo", "none").until_ready([], timeout_s=0)
    assert closed


def test_a_slow_lookup_delays_the_name_and_still_finds_its_address(tmp_path):
    lookup = slow_lookup.SlowLookup(tmp_path / "ms")
    lookup.set(0.2)
    program = (
        "import socket, time; began = time.monotonic();"
        f"found = socket.getaddrinfo({slow_lookup.HOST!r}, 0, socket.AF_INET);"
        "print(found[0][4][0], time.monotonic() - began >= 0.2)"
    )
    environment = lookup.environment | {"LD_PRELOAD": str(build(tmp_path, slow_lookup.SOURCE))}
    said = subprocess.check_output([sys.executable, "-S", "-c", program], env=environment)
    assert said.split() == [b"127.0.0.1", b"True"]
