"""Starts a node of the demo again when it exits because its files are back, as systemd would.

A node that ends for any other reason stays down: people kill the demo's nodes to see what happens.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from cluster.fatal import EXIT_FATAL
from node.open_files import FILES_ARE_BACK
from quorumvault.cli.output import print_message
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from quorumvault.local.cluster import ProcessCluster, ProcessNode


def copy_connection(cluster: ProcessCluster, path: Path | None) -> None:
    """Write the connection file, with the current process ids, to `--connection-file`."""
    if path is not None:
        replace_file(path, cluster.connection_file.read_bytes(), mode=None)


@asynccontextmanager
async def supervising(cluster: ProcessCluster, connection_file: Path | None) -> AsyncIterator[None]:
    """Supervise the running nodes until the block ends."""
    tasks = [
        asyncio.create_task(_supervise(cluster, node, connection_file))
        for node in cluster.nodes.values()
    ]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def _supervise(
    cluster: ProcessCluster, node: ProcessNode, connection_file: Path | None
) -> None:
    try:
        while await _exits_for_restart(node):
            print_message(f"  the files of node {node.id} are back; starting it again")
            await cluster.spawn(node.id)
            copy_connection(cluster, connection_file)
    except OSError as error:
        print_message(f"  node {node.id} is no longer supervised ({error}): restart the demo")


async def _exits_for_restart(node: ProcessNode) -> bool:
    await node.until_ended()
    code = None if node.process is None else node.process.returncode
    return code == EXIT_FATAL and FILES_ARE_BACK in node.last_line()
