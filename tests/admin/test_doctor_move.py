"""`quorumvault doctor` applies the conditions of a move that the next start would make."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest

from cluster.storage import layout
from cluster.storage.format import DATA_FILE
from quorumvault_admin.doctor import examine, gather
from quorumvault_admin.doctor.facts import Level, SyncFacts

MIB = 1 << 20


@pytest.mark.parametrize(
    ("on_disk", "workers", "free", "map_bytes", "step"),
    [
        ([2], 1, 1200 * MIB, 2000 * MIB, "free space, or set workers = 2"),
        ([2], 1, 1400 * MIB, 900 * MIB, "raise it, or set workers = 2"),
        ([2], 1, 1400 * MIB, 2000 * MIB, ""),
        ([2], 4, 1400 * MIB, 900 * MIB, ""),
        ([2], 2, 1200 * MIB, 900 * MIB, ""),
        ([], 2, 1200 * MIB, 900 * MIB, ""),
        ([2, 4], 4, 1200 * MIB, 900 * MIB, ""),
    ],
)
def test_a_move_without_room_fails(tmp_path, monkeypatch, on_disk, workers, free, map_bytes, step):
    for count in on_disk:
        for path in layout.store_paths(tmp_path, count):
            path.mkdir(parents=True)
            (path / DATA_FILE).touch()
            os.truncate(path / DATA_FILE, 400 * MIB)  # sparse
    disk = SimpleNamespace(f_frsize=1, f_bavail=free, f_blocks=1 << 40, f_flag=0)
    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    monkeypatch.setattr(gather, "sync", lambda _: SyncFacts())
    config = SimpleNamespace(
        data_dir=tmp_path, workers=workers, store=SimpleNamespace(map_bytes=map_bytes)
    )
    findings = examine._examine_disk(config, SimpleNamespace(shards=8))
    failed = [each for each in findings if each.level is Level.FAIL]
    assert [(each.check, each.next_step) for each in failed] == ([("move", step)] if step else [])
