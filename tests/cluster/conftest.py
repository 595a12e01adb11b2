"""Fixtures for tests of the Raft host and of the links between nodes."""

import pytest

from tests.support.cluster.link_mesh import Mesh


@pytest.fixture
def short_logs(monkeypatch):
    """Cut logs after 20 entries, so that a node that was away needs a snapshot."""
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 20)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 5)


@pytest.fixture
async def mesh(tmp_path):
    """Links of several nodes in this process."""
    made = Mesh(tmp_path)
    yield made
    await made.stop()
