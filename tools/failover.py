"""Measures how long an account has no service when the node that leads its shard dies.

Run `python -m tools.failover --wan world --rounds 10 --dead 1`. Each round kills the leader (and
other nodes up to `--dead`), reads the record at a running node until it answers, and starts the
dead nodes again. The result is one line of JSON with times in seconds.
"""

from __future__ import annotations

import asyncio
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer

from chaos.local.cluster import ProcessCluster, run
from cluster.membership import cluster_file
from node.monitoring.verdict import Silent
from quorumvault import AsyncVault, Unavailable
from quorumvault.connection import load
from quorumvault_admin.client import AdminClient
from tools.bench.builds import Build

if TYPE_CHECKING:
    from node.monitoring.status_report import StatusReport

SETTLE_S: Final = 5.0
"""After the dead nodes are back: leaders, links and snapshots settle."""
GIVE_UP_S: Final = 60.0


def _leader(statuses: dict[int, StatusReport | Silent], shard: int) -> int:
    """The node that claims to lead a shard in the highest term; 0 for none."""
    claims = [
        (group.term, node)
        for node, status in statuses.items()
        if not isinstance(status, Silent)
        for group in status.groups
        if group.shard == shard and group.role == "leader"
    ]
    return max(claims)[1] if claims else 0


async def _outage_s(cluster: ProcessCluster, account: str, dead: list[int]) -> float:
    """Kill nodes and ask the nearest running one until it answers; returns the seconds."""
    connection = load(cluster.connection_file)
    alive = [e for e in connection.endpoints if e.node is not None and e.node not in dead]
    async with AsyncVault(
        **connection.arguments | {"endpoints": alive[:1]},
        token=lambda: connection.token(account),
        state_file=None,
        timeout_s=1.0,
    ) as phone:
        await phone.status()  # Connect before the leader dies.
        await cluster.kill(*dead)
        began = time.monotonic()
        while time.monotonic() - began < GIVE_UP_S:
            try:
                await phone.status()
            except Unavailable:
                continue
            return time.monotonic() - began
    raise TimeoutError(f"no answer within {GIVE_UP_S:g} s of losing nodes {dead}")


async def _install(build: Build, cluster: ProcessCluster) -> None:
    """Have the nodes run the build, at the highest level that it knows."""
    program = "from cluster.levels import HIGHEST_LEVEL; print(HIGHEST_LEVEL)"
    level = await run([str(build.python), "-c", program], build.environment(), "reading the level")
    path = cluster.root / "cluster/cluster.json"
    file = msgspec.structs.replace(cluster_file.load(path), stated_level=int(level))
    cluster.cluster_file = file
    cluster.write_configs()
    for node in cluster.nodes.values():
        cluster_file.save(node.cluster_file, file)
        build.install_on(node)


async def measure(wan: str, rounds: int, dead: int, build: Build) -> dict[str, Any]:
    """Measure several rounds, with nodes that run this build."""
    outages = []
    with tempfile.TemporaryDirectory(prefix="quorumvault-failover-") as folder:
        cluster = await ProcessCluster.create(Path(folder), wan=wan, shards=1)
        try:
            await _install(build, cluster)
            await cluster.start()
            client = AdminClient.from_connection(cluster.connection_file)
            for number in range(rounds):
                await asyncio.sleep(SETTLE_S)
                leader = _leader(await asyncio.to_thread(client.statuses), 0)
                if not leader:
                    raise TimeoutError("the cluster has no leader before the round")
                others = [node for node in cluster.nodes if node != leader]
                lost = [leader, *others[number % 4 : number % 4 + dead - 1]]
                lost += others[: dead - len(lost)]
                outages.append(await _outage_s(cluster, "failover", lost))
                sys.stderr.write(f"  round {number + 1}: {outages[-1]:.2f} s without {lost}\n")
                await cluster.start(lost)
        finally:
            await cluster.stop()
    outages.sort()
    return {
        "wan": wan,
        "dead": dead,
        "rounds": rounds,
        "min_s": round(outages[0], 2),
        "median_s": round(statistics.median(outages), 2),
        "p95_s": round(outages[min(rounds - 1, int(rounds * 0.95))], 2),
        "max_s": round(outages[-1], 2),
    }


def main(
    wan: Annotated[str, typer.Option(description="lan, europe, world or none.")] = "world",
    rounds: Annotated[int, typer.Option(ge=1, le=100)] = 10,
    dead: Annotated[int, typer.Option(ge=1, le=2, description="How many nodes die at once.")] = 1,
) -> None:
    """Measure failover."""
    sys.stdout.write(json.dumps(asyncio.run(measure(wan, rounds, dead, Build()))) + "\n")


if __name__ == "__main__":
    typer.run(main)
