"""A valid cluster.json, and the files that follow from it when nodes are replaced."""

from __future__ import annotations

import json

from cluster.membership.cluster_file import ClusterFile, NodeEntry, parse, replaced

VALID_DOCUMENT: dict = {
    "version": 1,
    "cluster_id": "00112233-4455-6677-8899-aabbccddeeff",
    "name": "demo",
    "shards": 16,
    "limit": 10,
    "grace_s": 120,
    "threshold": 3,
    "nodes": [
        {
            "id": seat,
            "seat": seat,
            "dc": f"dc{seat}",
            "peer": f"127.0.0.1:7{seat}43",
            "client": f"127.0.0.1:8{seat}43",
            "admin": f"127.0.0.1:9{seat}43",
            "ops": f"[::1]:9{seat}90",
        }
        for seat in range(1, 6)
    ],
    "check_values": {"identity": "0011223344556677", "oprf/123": "8899aabbccddeeff"},
    "opaque_public_key": "A" * 43,
}


FOUNDING = parse(json.dumps(VALID_DOCUMENT).encode())


def newcomer(node_id: int, seat: int) -> NodeEntry:
    ports = [f"127.0.0.1:{1024 + 8 * node_id + offset}" for offset in range(4)]
    return NodeEntry(node_id, seat, f"dc{seat}", *ports)


def after_replacements(*replacements: tuple[int, int]) -> ClusterFile:
    """The cluster file after these replacements, pairs of old id and new id."""
    cluster = FOUNDING
    for old, new in replacements:
        cluster = replaced(cluster, old, newcomer(new, cluster.node(old).seat))
    return cluster
