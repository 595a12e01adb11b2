"""While peers contradict the state of one worker, no worker of the node gives shares (I9)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.host.host import Host
from node.workers.group import MANAGER

if TYPE_CHECKING:
    from node.workers.group import WorkerGroup


class SharedDoubt:
    """Passes the doubt of each host to the others, through the manager."""

    def __init__(self, group: WorkerGroup) -> None:
        self._group = group
        self._doubting: set[int] = set()
        group.provide(SharedDoubt, self)

    def report(self, doubt: bool) -> None:  # noqa: FBT001 - the host's callback
        """The doubt of this worker's host has begun or ended."""
        self._group.tell(MANAGER, SharedDoubt._spread, self._group.index, doubt=doubt)

    def _spread(self, source: int, *, doubt: bool) -> None:
        self._doubting = self._doubting | {source} if doubt else self._doubting - {source}
        for index in set(range(self._group.count)) - {source}:
            self._group.tell(index, Host.set_sibling_doubt, doubt=bool(self._doubting - {index}))
