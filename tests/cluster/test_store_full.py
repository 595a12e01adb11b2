"""A store on a full disk: no signal ends the process, no batch is torn, and no acknowledged data is
lost.
"""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from chaos.process.disk import NodeDisk, why_no_mount
from cluster.storage.store import LmdbStore
from tests.support import ROOT

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.skipif(why_no_mount() is not None, reason=str(why_no_mount()))

KEY = bytes(range(32))
WRITER = """
import json, sys
from pathlib import Path
from cluster.ports import Batch
from cluster.storage.store import LmdbStore
from cluster.storage.format import CommitFailedError
from quorumvault_engines.encoding import u64

store = LmdbStore.open(Path(sys.argv[1]), bytes(range(32)))
written, error = 0, ""
while not error:
    batch = Batch()
    for row in range(40):  # over many pages, some of them new
        batch.put("records", u64(40 * written + row), bytes(3000))
        batch.put("log", u64(row), u64(written) * 100)
    try:
        store.commit(batch)
        written += 1
    except CommitFailedError as failed:
        error = str(failed)
# What is acknowledged is still read, all of it, in the process that met the full disk.
rows = list(store.items("records", b"", b"\\xff" * 9))
log = {value[:8] for _, value in store.items("log", b"", b"\\xff" * 9)}
print(json.dumps({"written": written, "error": error, "rows": len(rows),
                  "log": [int.from_bytes(value, "big") for value in log]}))
"""


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[NodeDisk]:
    disk = NodeDisk(tmp_path / "disk", tmp_path / "aside")
    disk.mount()
    yield disk
    disk.unmount()


@pytest.mark.slow
def test_a_batch_refused_by_a_full_disk_is_absent_and_earlier_batches_are_intact(
    small_disk: NodeDisk,
) -> None:
    path = small_disk.path / "store"
    LmdbStore.open(path, KEY).close()
    with (small_disk.path / "neighbour").open("wb") as neighbour:
        neighbour.write(bytes(120 << 20))
    wrote = subprocess.run(
        [sys.executable, "-c", WRITER, str(path)], cwd=ROOT, capture_output=True, check=False
    )
    assert wrote.returncode == 0, wrote
    told = json.loads(wrote.stdout)
    assert told["written"] > 10
    assert "a batch of 80 writes failed" in told["error"]
    assert "free space on the disk" in told["error"]
    # The disk is still full, but the store can be opened, checked and read.
    small_disk.fill()
    again = LmdbStore.open(path, KEY)
    rows = len(list(again.items("records", b"", b"\xff" * 9)))
    log = {int.from_bytes(value[:8], "big") for _, value in again.items("log", b"", b"\xff" * 9)}
    again.close()
    assert (rows, log) == (40 * told["written"], {told["written"] - 1})
    assert (told["rows"], told["log"]) == (rows, [told["written"] - 1])


OPENER = """
import os, resource, sys
from pathlib import Path
from cluster.storage.format import StoreError
from cluster.storage.store import LmdbStore

if sys.argv[2:]:
    resource.setrlimit(resource.RLIMIT_AS, (int(sys.argv[2]),) * 2)
try:
    LmdbStore.open(Path(sys.argv[1]), bytes(range(32))).close()
except StoreError as error:
    sys.exit(str(error))
"""


def open_elsewhere(*arguments):
    command = [sys.executable, "-c", OPENER, *map(str, arguments)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize("missing", ["lock.mdb", "*.mdb", "nothing"])
def test_a_full_disk_refuses_only_a_store_that_lacks_a_file(small_disk, tmp_path, missing):
    store = tmp_path / "disk/store"
    LmdbStore.open(store, KEY).close()
    for file in store.glob(missing):
        file.unlink()
    with pytest.raises(OSError, match="No space"), (tmp_path / "disk/other").open("wb", 0) as other:
        any(other.write(bytes(4096)) < 0 for _ in itertools.count())
    done = open_elsewhere(store)
    assert (done.returncode, "space" in done.stderr) == (missing != "nothing",) * 2, done


@pytest.mark.slow
def test_a_limit_on_address_space_is_named_with_the_size_of_the_map(tmp_path):
    LmdbStore.open(tmp_path / "old", KEY).close()
    for store in ("old", "new"):
        assert "store.map_bytes" in open_elsewhere(tmp_path / store, 2 << 30).stderr
