"""The cluster file of a running node, and its replacement by newer revisions and levels.

An operator sends each new revision to every node. A node accepts a file that continues the history
of its own, however many revisions later it is. It refuses the file of another vault or life, an
older revision or level, and one whose history diverges. The new file is fsynced before the node
follows it, so that a restart never returns to former members (I8). Nothing in it changes a count
(I6).
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from cluster.membership.cluster_file import address_conflict, extends, parse, same_cluster, save

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile


class ClusterFileConflict(Exception):  # noqa: N818 - a refusal, not a fault
    """The offered file does not continue the current one; the message has the next step."""


def refusal(current: ClusterFile, offered: ClusterFile) -> str:
    """Why `offered` cannot replace `current`; empty if it can."""
    if offered.cluster_id == current.cluster_id and offered.restore != current.restore:
        return (
            f"this file is of another life of the vault (restore epoch {offered.epoch}; this node "
            f"has {current.epoch}): use the directory of the last 'quorumvault cluster restore', "
            "and shut down the nodes from before it"
        )
    if not same_cluster(current, offered):
        return (
            "this is another vault's cluster file (a new revision changes only the members): use "
            "the directory that 'quorumvault cluster create' wrote for this vault"
        )
    if extends(offered, current):
        return ""
    if offered.level < current.level:
        return (
            f"this node is at level {current.level}, and this file has the older level "
            f"{offered.level}: use the directory in which 'quorumvault cluster finalize' ran"
        )
    if node := address_conflict(offered, current):
        return (
            f"this file lacks the last addresses of node {node}: use the directory in which "
            "'quorumvault member update' ran"
        )
    if extends(current, offered):
        return (
            f"this node has revision {current.revision}, and this is the older revision "
            f"{offered.revision}: update the operator's directory"
        )
    return (
        f"revision {offered.revision} does not continue revision {current.revision} of this node: "
        "nodes were replaced from two copies of the operator's directory; use the copy that the "
        "nodes follow"
    )


class RunningClusterFile:
    """Holds the cluster file of a running node, and replaces it when a newer one is offered.

    `on_change` is called on the event loop with the new file.
    """

    def __init__(
        self, cluster: ClusterFile, path: Path, on_change: Callable[[ClusterFile], None]
    ) -> None:
        self.current = cluster
        self._path = path
        self._on_change = on_change
        self._lock = asyncio.Lock()
        self._writes: set[asyncio.Task[bool]] = set()

    async def store(self, data: bytes) -> bool:
        """Write an offered cluster file to disk; False when it is the current one.

        The caller calls `follow` afterwards. If the caller is cancelled, the write still completes
        before the next one begins (an older file must not overwrite a newer one), and the node
        follows the new file.

        Raises:
            ClusterFileError: it is not a cluster file, or cannot be written.
            ClusterFileConflict: it does not continue the current one.

        """
        write = asyncio.create_task(self._store(parse(data, "offered")), name="cluster file")
        self._writes.add(write)
        write.add_done_callback(self._writes.discard)
        try:
            return await asyncio.shield(write)
        except asyncio.CancelledError:
            write.add_done_callback(self._follow_written)
            raise

    def _follow_written(self, write: asyncio.Task[bool]) -> None:
        if not write.cancelled() and write.exception() is None and write.result():
            self.follow()

    async def _store(self, offered: ClusterFile) -> bool:
        async with self._lock:
            if offered == self.current:
                return False
            if why := refusal(self.current, offered):
                raise ClusterFileConflict(why)
            await asyncio.get_running_loop().run_in_executor(None, save, self._path, offered)
            self.current = offered
            return True

    def follow(self) -> None:
        """Apply the current file to the node; the process ends here if the node was replaced."""
        self._on_change(self.current)
