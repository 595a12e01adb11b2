"""A cluster directory for the tests that need no running nodes."""

from __future__ import annotations

import os
import shutil

import pytest

from cluster.membership.cluster_file import NodeEntry
from quorumvault_admin.create import create_cluster
from tests.support.cluster.link_mesh import free_ports


@pytest.fixture(scope="module")
def created(tmp_path_factory):
    ports = iter(free_ports(20))
    nodes = [
        NodeEntry(n, n, f"dc-{n}", *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
        for n in range(1, 6)
    ]
    root = tmp_path_factory.mktemp("rotation") / "cluster"
    return root, create_cluster(root, name="demo", nodes=nodes)


@pytest.fixture
def directory(created, tmp_path):
    return shutil.copytree(created[0], tmp_path / "cluster")


@pytest.fixture
def synced(monkeypatch):
    """The inodes of the files and folders that the test has synced to disk."""
    inodes, fsync = set(), os.fsync

    def recording(descriptor):
        inodes.add(os.fstat(descriptor).st_ino)
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", recording)
    return inodes
