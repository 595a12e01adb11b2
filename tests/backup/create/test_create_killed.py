"""`create` is killed at random moments: the previous backup stays, the next call cleans up."""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from quorumvault.backup.catalog import Catalog
from quorumvault.backup.format.keys import Keys
from quorumvault.storage.client import Storage
from tests.support.backup.calls import restore, select, verify
from tests.support.backup.stored_backup import read_backup, remaining
from tools.bench.phone_data import MIB, a_day_later, fingerprint, make_phone

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

pytestmark = pytest.mark.slow


KEY = bytes(range(32))


@pytest.fixture
def dying() -> Iterator[Callable[..., dict]]:
    program = [sys.executable, "-m", "tests.support.backup.killed_create"]
    with subprocess.Popen(
        program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as server:

        def order(storage: Path, source: Path, after_s: float | None) -> dict:
            wanted = {
                "folder": str(storage),
                "source": str(source),
                "key": KEY.hex(),
                "after_s": after_s,
            }
            assert server.stdin is not None
            assert server.stdout is not None
            server.stdin.write(json.dumps(wanted) + "\n")
            server.stdin.flush()
            return json.loads(server.stdout.readline())

        yield order
        assert server.stdin is not None
        server.stdin.close()


@pytest.mark.parametrize(
    ("deaths", "struck"), [(5, 3), pytest.param(20, 6, marks=pytest.mark.search)]
)
def test_the_first_backup_stays_complete_whenever_the_second_is_killed(
    dying: Callable[..., dict], tmp_path: Path, deaths: int, struck: int
):
    """At least `struck` of the kills come before the backup is complete."""
    seed = int(os.environ.get("QUORUMVAULT_TEST_SEED") or random.getrandbits(32))
    sys.stdout.write(f"QUORUMVAULT_TEST_SEED={seed}\n")
    rng = random.Random(seed)
    phone, first = tmp_path / "phone", tmp_path / "first"
    first.mkdir()
    make_phone(phone, 4 * MIB, seed=5)
    assert dying(first, phone, None)["how"] == "done"
    before = fingerprint(phone)
    a_day_later(phone, seed=6)
    (phone / "Videos" / "new.mp4").write_bytes(rng.randbytes(3 * MIB))
    after = fingerprint(phone)

    storage = tmp_path / "storage"
    shutil.copytree(first, storage)
    whole_run_s = dying(storage, phone, None)["seconds"]
    ends = []
    while len(ends) < deaths or ends.count(("killed", 1)) < struck:
        shutil.rmtree(storage)
        shutil.copytree(first, storage)
        ended = dying(storage, phone, rng.uniform(0, whole_run_s * 1.05))
        assert ended["code"] in {0, -9}
        place = Storage(str(storage / "storage"))
        keys = Keys.of(KEY)
        generation = select(Catalog(place, keys)).generation
        verify(place, keys)
        target = tmp_path / "restored"
        restore(place, keys, target)
        assert fingerprint(target / "phone") == {1: before, 2: after}[generation]
        shutil.rmtree(target)
        place.close()
        ends.append((ended["how"], generation))
        if ended["how"] == "done":
            assert generation == 2
            whole_run_s = ended["seconds"]  # the first run may have waited for a processor
    # The next run deletes the remains of the last killed one.
    assert dying(storage, phone, None)["how"] == "done"
    with Storage(str(storage / "storage")) as place:
        assert remaining(place) == read_backup(place).names
    assert not list((storage / "storage").rglob(".qv-*"))
