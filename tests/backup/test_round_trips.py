"""How many requests the commands make, and how many of them wait for one another.

At a distant provider, the round trips in a row decide how long a small command takes.
"""

from __future__ import annotations

import os
from collections import Counter
from itertools import pairwise

import pytest

from quorumvault.backup.format.keys import Keys
from quorumvault.storage.client import Storage
from tests.support.backup.backup_builder import Tree, content_of, put_backup
from tests.support.backup.calls import restore
from tests.support.backup.round_trips import counted

KEYS = Keys.of(bytes(range(32)))

pytestmark = pytest.mark.slow


def take_photos(shell):
    for number in range(3):
        (shell.files / f"{number}.jpg").write_bytes(os.urandom(600_000))


@pytest.fixture
def week(shell):
    """A device with seven backups."""
    shell.with_digits()
    for _ in range(7):
        take_photos(shell)
        shell.ok("create", str(shell.files))
    return shell


def cost(trips):
    return len(trips.requests), trips.in_a_row


def test_a_days_backup(week):
    take_photos(week)
    with counted() as trips:
        week.ok("create", str(week.files))
    assert cost(trips) == (45, 18)


def test_a_backup_keeps_the_order_on_which_its_safety_rests(week):
    """See backup-format.md, Writing a backup, and backup-format.md, Removing chunks."""
    take_photos(week)
    with counted() as trips:
        week.ok("create", str(week.files), "--keep", "0")
    rounds = trips.rounds
    _, confirming, removing = rounds("list", "/removals/")
    steps = [
        rounds("get", "moved")[:2],
        rounds("put", "/chunks/"),
        rounds("get", "/chunks/"),
        rounds("put", "/manifests/"),
        rounds("put", "/spares/"),
        [confirming],
        rounds("size", "/chunks/"),
        rounds("size", "/manifests/"),
        rounds("get", f"/{8:016x}-"),
        rounds("delete", "/manifests/"),
        [removing],
        [rounds("list", "/manifests/")[-1], rounds("list", "/spares/")[-1]],
        rounds("put", "/removals/"),
        rounds("get", "moved")[2:],
    ]
    for earlier, later in pairwise(steps):
        assert max(earlier) < min(later), steps


def test_a_list_of_backups(week):
    with counted() as trips:
        week.ok("list")
    assert cost(trips) == (21, 5)


def test_a_verification(week):
    with counted() as trips:
        week.ok("verify")
    assert cost(trips) == (30, 9)


def test_eight_large_chunks_are_transferred_at_once(shell):
    shell.with_digits()
    for small in shell.files.iterdir():
        small.unlink()
    for number in range(16):
        (shell.files / f"{number}.jpg").write_bytes(os.urandom(600_000))
    with counted() as uploads:
        shell.ok("create", str(shell.files))
    with counted() as trips:
        shell.ok("restore", str(shell.folder / "target"))
    for rounds in (uploads.rounds("put", "/chunks/"), trips.rounds("get", "/chunks/")):
        assert max(Counter(rounds).values()) == 8


def test_a_restore_of_one_file_among_many_reads_few_pages(tmp_path):
    files = {f"data/{n // 500}/{n // 10}/{n:0>1000}": b"" for n in range(9_000)}
    wanted = "data/11/567/note"
    with Storage(str(tmp_path / "storage")) as storage:
        put_backup(storage, KEYS, Tree(files | {wanted: b"found"}))
        pages = len([*storage.list(f"{KEYS.folder}/chunks/")]) - 1
    with counted() as trips, Storage(str(tmp_path / "storage")) as storage:
        restore(storage, KEYS, tmp_path / "target", only=[wanted])
    assert content_of(tmp_path / "target")[wanted] == b"found"
    assert pages > 150  # as many as 100,000 ordinary files take
    assert len(trips.requests) <= 45
    assert trips.in_a_row <= 8
