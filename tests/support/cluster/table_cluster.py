"""The cluster file of a vault that does not run: five nodes whose ports are closed."""

from __future__ import annotations

from uuid import UUID

from msgspec.structs import replace

from cluster.membership.cluster_file import ClusterFile, NodeEntry, at_level
from cluster.membership.restore_point import Restore

CLUSTER_ID = UUID("00112233-4455-6677-8899-aabbccddeeff")


def place(node: int, seat: int) -> NodeEntry:
    ports = [f"127.0.0.1:{10_000 + 10 * node + offset}" for offset in range(4)]
    return NodeEntry(node, seat, f"dc{seat}", *ports)


FOUNDING = ClusterFile(
    version=1,
    cluster_id=CLUSTER_ID,
    name="table",
    shards=2,
    limit=10,
    stated_grace_s=120,
    threshold=3,
    nodes=tuple(place(number, number) for number in range(1, 6)),
    check_values={"identity": "00" * 8},
    opaque_public_key="A" * 43,
)


def restored(cluster: ClusterFile, epoch: int = 7, nonce: str = "0") -> ClusterFile:
    """Return the cluster file of a restored vault, without any real backup."""
    restore = Restore(
        epoch=epoch,
        revision=cluster.revision,
        guesses=3,
        nonce=nonce * 32,
        files=(),
        backups=(),
        ended=(),
    )
    return replace(at_level(cluster, 2), restore=restore)
