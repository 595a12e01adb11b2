"""Stops all workers from giving shares while peers contradict the state of one of them (I9).

A worker is *in doubt* while a peer contradicts its state hash or one of its committed entries.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.host.host import Host
from node.workers.group import MANAGER

if TYPE_CHECKING:
    from node.workers.group import WorkerGroup


class SharedDoubt:
    """Tells every worker's Raft host, through worker 0, whether another worker is in doubt."""

    def __init__(self, group: WorkerGroup) -> None:
        self._group = group
        self._doubting: set[int] = set()
        group.provide(SharedDoubt, self)

    def report(self, doubt: bool) -> None:  # noqa: FBT001 - the host's callback
        """Report whether peers now contradict the state of this worker's Raft host."""
        self._group.tell(MANAGER, SharedDoubt._spread, self._group.index, doubt=doubt)

    def _spread(self, source: int, *, doubt: bool) -> None:
        self._doubting = self._doubting | {source} if doubt else self._doubting - {source}
        for index in set(range(self._group.count)) - {source}:
            self._group.tell(index, Host.set_sibling_doubt, doubt=bool(self._doubting - {index}))
