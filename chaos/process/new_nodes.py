"""Applies the fault `replace`, even while other faults are in force.

`chaos.process.replacement` runs the operator's commands for it.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import time
from typing import TYPE_CHECKING, Final

from chaos.driver import DriverError
from chaos.local.cluster import ClusterError
from chaos.process import replacement
from chaos.process.nodes import POLL_S
from chaos.process.preparation import to_its_end
from chaos.process.surroundings import set_links
from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.process.nodes import Nodes

REPLACE_S: Final = 180.0
"""How long a replacement may take while other nodes fail."""
SYNC_AGAIN_S: Final = 3.0
REPLACE_AGAIN_S: Final = 3.0


class NewNodes:
    """The replacements of one vault. `on_listening` gets each new node as soon as it answers."""

    def __init__(
        self, nodes: Nodes, on_listening: Callable[[int], None], say: Callable[[str], None]
    ) -> None:
        self._nodes, self._on_listening, self._say = nodes, on_listening, say
        self._replacements = 0
        """The number of replacements whose new node has no id yet."""
        self._arriving: set[int] = set()
        """New nodes that do not listen yet."""
        self.joining: set[int] = set()
        """Members that do not vote in every shard yet."""

    async def until_arrived(self, number: int) -> None:
        """If this id belongs to a replacement that is still starting, wait until it listens."""
        while number in self._arriving or (  # noqa: ASYNC110 - rare
            self._replacements and number > max(self._nodes.cluster.nodes)
        ):
            await asyncio.sleep(POLL_S)

    def update_joining(self) -> None:
        """Ask the nodes which new members vote in every shard, and remove those from `joining`."""
        client = AdminClient.from_connection(self._nodes.cluster.connection_file)
        for status in client.statuses().values():
            if not isinstance(status, Silent) and status.groups:
                self.joining -= {
                    node
                    for node in self.joining
                    if all(node in group.voters for group in status.groups)
                }

    async def replace(self, old: int) -> str:
        """Delete a node with its disk and token, and give its seat to a new one."""
        cluster = self._nodes.cluster
        began = time.monotonic()
        self._replacements += 1
        try:
            await self._nodes.kill(old)
            await asyncio.to_thread(self._delete_files, old)
            new = await self._write_cluster_file(old)
        finally:
            self._replacements -= 1
        self._arriving.add(new)
        try:
            async with self._nodes.process_locks[new]:
                node = replacement.add_member(cluster, old, new)
                self._nodes.faults.node_replaced(old, cluster.nodes)
                await set_links(self._nodes)
                del self._nodes.lost[old]
                self.joining.discard(old)
                self.joining.add(new)
                await replacement.provision(cluster, node)
                await to_its_end(self._nodes.preparation.prepare, node)
                await self._nodes.spawn(new)
                await cluster.until_listening(new)
                self._on_listening(new)
        finally:
            self._arriving.discard(new)
        await replacement.until_voter(cluster, old, REPLACE_S)
        return f"node {new} has the seat after {time.monotonic() - began:.1f} s"

    async def sync_cluster_files(self, revision: int, timeout_s: float) -> None:
        """Give the cluster file to members that missed a replacement.

        This happens at the end, so that members with an old file take part in the run.
        """
        deadline = time.monotonic() + timeout_s
        while await asyncio.to_thread(self._behind, revision):
            if time.monotonic() > deadline:
                raise DriverError(f"a member did not take the cluster file within {timeout_s:g} s")
            self._say("  Sending the new cluster file to the nodes that missed a replacement.")
            with contextlib.suppress(ClusterError):  # not started yet: retry
                await replacement.sync(self._nodes.cluster)
            await asyncio.sleep(SYNC_AGAIN_S)

    def _behind(self, revision: int) -> bool:
        cluster = self._nodes.cluster
        files = [node.cluster_file for node in cluster.nodes.values() if node.running]
        revisions = [json.loads(file.read_bytes())["revision"] for file in files]
        return any(each < revision for each in revisions)

    def _delete_files(self, number: int) -> None:
        node = self._nodes.cluster.nodes[number]
        self._nodes.lost[number] = "its files are deleted"  # Until its successor has an id.
        self._nodes.preparation.disks[number].unmount()
        shutil.rmtree(node.data_dir, ignore_errors=True)
        shutil.rmtree(node.token_dir, ignore_errors=True)
        shutil.rmtree(node.token_dir.with_name("tokens-away"), ignore_errors=True)

    async def _write_cluster_file(self, old: int) -> int:
        """Retry `member replace` while it is refused because the quorum would be lost."""
        deadline = time.monotonic() + REPLACE_S
        while True:
            try:
                return await replacement.write_cluster_file(self._nodes.cluster, old)
            except ClusterError:
                if time.monotonic() > deadline:
                    raise
            await asyncio.sleep(REPLACE_AGAIN_S)
