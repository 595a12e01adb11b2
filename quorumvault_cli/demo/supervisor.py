"""Watches the nodes of a running demo, and updates the process ids in its connection file.

A node exits on purpose when its missing files have been put back, and is then restarted, as systemd
would do. A node that ends for any other reason stays down, because people kill the demo's nodes to
see what happens.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

from chaos.driver import DriverError
from chaos.faults import Start
from cluster.fatal import EXIT_FATAL
from node.open_files import FILES_ARE_BACK
from quorumvault_cli.output import print_message

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from chaos.local.cluster import ProcessNode
    from chaos.process.driver import ProcessDriver

POLL_S: Final = 0.25


@asynccontextmanager
async def supervising(driver: ProcessDriver) -> AsyncIterator[None]:
    """Supervise the nodes until the `with` block ends."""
    task = asyncio.create_task(_supervise(driver))
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _supervise(driver: ProcessDriver) -> None:
    examined: dict[int, object] = {}
    """The last ended process of each node."""
    while True:
        await asyncio.sleep(POLL_S)
        await driver.notice_changes()
        for node in list(driver.cluster.nodes.values()):
            if not node.running and examined.get(node.id) is not node.process:
                examined[node.id] = node.process
                await _restart_if_asked(driver, node)


async def _restart_if_asked(driver: ProcessDriver, node: ProcessNode) -> None:
    try:
        code = None if node.process is None else node.process.returncode
        if code == EXIT_FATAL and FILES_ARE_BACK in node.last_line():
            print_message(f"  the files of node {node.id} are back; starting it again")
            await driver.apply(Start(node.entry.id))
    except (DriverError, OSError) as error:
        print_message(f"  node {node.id} stays down ({error}): restart the demo")
