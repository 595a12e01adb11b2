"""Replaces a node of a process cluster with the operator commands, as in replace.md.

It runs `member replace` in the operator's directory, and `hsm provision` with three custodians'
words. Then it starts the node with a new data directory. The new node's folder is copied, as an
operator would copy it to another machine.
"""

from __future__ import annotations

import json
import os
import shutil
from typing import TYPE_CHECKING, Final

from chaos.local.cluster import ProcessNode, run, softhsm_module
from chaos.local.python_process import QUORUMVAULT
from cluster.membership.cluster_file import load
from node import withdrawals

if TYPE_CHECKING:
    from chaos.local.cluster import ProcessCluster
    from cluster.membership.cluster_file import ClusterFile

DEGRADED: Final = 4
"""Exit code of `member replace` if a node was unavailable and must get the file later."""


async def replace(
    cluster: ProcessCluster, number: int, *, lost: bool = True, wait_s: float | None = 120.0
) -> int:
    """Give the seat of node `number` to a new node; returns its id.

    Args:
        cluster: the cluster; three other nodes must run.
        number: a member, which then moves to `cluster.replaced`.
        lost: kill it first and delete its data and token. Otherwise it runs until it learns that it
            was replaced, and then its token's keys are destroyed.
        wait_s: how long the new node may take until it votes in every shard; None does not wait.

    Raises:
        ClusterError: a command failed.
    """
    old = cluster.nodes[number]
    if lost:
        await old.end()
        shutil.rmtree(old.data_dir, ignore_errors=True)
        shutil.rmtree(old.token_dir, ignore_errors=True)
    new_id = await write_cluster_file(cluster, number)
    node = add_member(cluster, number, new_id)
    if not lost:
        await _destroy_keys(old)
    await provision(cluster, node)
    await cluster.spawn(new_id)
    if wait_s is not None:
        await until_voter(cluster, number, wait_s)
        await cluster.until_ready([new_id])
    return new_id


async def write_cluster_file(cluster: ProcessCluster, number: int, *options: str) -> int:
    """Run `quorumvault member replace`; returns the new node's id."""
    said = await _member(
        cluster, "replace", str(number), "--yes", "--no-wait", "-o", "json", *options
    )
    return int(json.loads(said)["new"])


async def sync(cluster: ProcessCluster) -> None:
    """Run `quorumvault member sync`, for nodes that were unavailable."""
    await _member(cluster, "sync")


async def until_voter(cluster: ProcessCluster, number: int, wait_s: float) -> None:
    """Run `quorumvault member replace --wait`: until the new node votes in every shard."""
    await _member(cluster, "replace", str(number), "--wait", "--timeout", f"{wait_s:g}")


def still_joining(cluster_file: ClusterFile) -> list[int]:
    """Return the ids of the replaced nodes whose successors are still members.

    `member replace --wait` accepts only these ids.
    """
    members = {entry.id for entry in cluster_file.nodes}
    return [gone.id for gone in cluster_file.retired if cluster_file.successor(gone.id) in members]


def add_member(cluster: ProcessCluster, number: int, new_id: int) -> ProcessNode:
    """Add the new node to the process cluster, in the place of the old one.

    It has the old address, so the proxies of the simulated WAN stay.
    """
    directory = cluster.root / "cluster"
    cluster.cluster_file = load(directory / "cluster.json")
    entry = cluster.cluster_file.node(new_id)
    node = ProcessNode(entry, cluster.root / f"node-{new_id}")
    node.folder.mkdir(mode=0o700)
    shutil.copyfile(directory / "nodes" / str(new_id) / "cluster.json", node.cluster_file)
    withdrawals.add(node.folder, withdrawals.read(directory))
    cluster.replaced[number] = cluster.nodes[number]
    members = (node if old.id == number else old for old in cluster.nodes.values())
    cluster.nodes = {each.id: each for each in members}
    if cluster.wan is not None:
        cluster.wan.succeed(number, new_id)
    return node


async def provision(cluster: ProcessCluster, node: ProcessNode) -> None:
    """Provision a new token and update all configuration files."""
    await cluster.provision(node, softhsm_module(), node.cluster_file)
    cluster.write_configs()
    cluster.write_connection()


async def _destroy_keys(old: ProcessNode) -> None:
    """Wait until the old node has ended, and destroy the keys on its token."""
    if old.process is not None:
        await old.process.wait()
    argv = [
        *QUORUMVAULT, "hsm", "destroy", "--yes",
        "--module", str(softhsm_module()), "--token-label", f"seat-{old.entry.seat}",
        "--pin-file", str(old.folder / "pin"),
    ]  # fmt: skip
    await run(argv, old.environment, f"destroying the keys of node {old.id}")


async def _member(cluster: ProcessCluster, *arguments: str) -> str:
    argv = [*QUORUMVAULT, "member", *arguments, "--cluster", str(cluster.root / "cluster")]
    return await run(argv, dict(os.environ), f"member {arguments[0]}", (0, DEGRADED))
