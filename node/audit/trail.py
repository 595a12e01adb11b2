"""A node's audit trail as the event loop sees it: one thread makes all calls of the database."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

from cluster.threads import start_threads
from node.audit.database import Database, TrailError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from pathlib import Path

    from cluster.state_machine.outbox import Position
    from node.audit.database import State
    from node.audit.lines import Line

__all__ = ["Trail", "TrailError"]

T = TypeVar("T")


class Trail:
    """Gives the event loop access to the audit trail, whose database runs on its own thread.

    Every coroutine may raise TrailError. `Database` describes the methods of the same name.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self.loss = database.loss
        self._thread = start_threads("audit")
        self._changed = asyncio.Event()
        self.through: dict[int, int] = {}
        """For each shard, the log index up to which no further event can come."""

    @classmethod
    def open(cls, directory: Path, *, life: str, node: int, key: bytes) -> Trail:
        """Open or create the trail in `directory`."""
        return cls(Database(directory, life, node, key))

    @property
    def state(self) -> State:
        """The state as of the last commit."""
        return self._database.state

    @property
    def head(self) -> int:
        """The number of the last line."""
        return self.state.seq

    @property
    def positions(self) -> Mapping[int, Position]:
        """For each shard, the newest event or gap."""
        return self.state.positions

    @property
    def pruned(self) -> Mapping[int, Position]:
        """For each shard, the newest event that retention removed."""
        return self.state.pruned

    @property
    def consumers(self) -> Mapping[str, int]:
        """For each sink, the number of the last line that it has acknowledged."""
        return self.state.consumers

    async def run(self, call: Callable[[Database], T]) -> T:
        """Call the database on the trail's thread."""
        loop = asyncio.get_running_loop()
        try:
            return await loop.run_in_executor(self._thread, call, self._database)
        finally:
            self._changed.set()

    async def wait(self, after: int) -> None:
        """Return when there is a line after number `after`."""
        while self.head <= after:
            self._changed.clear()
            await self._changed.wait()

    async def append(
        self, lines: Sequence[Line], sign: Callable[[Line], Line] | None = None
    ) -> int:
        """Add lines durably."""
        return await self.run(lambda db: db.append(lines, sign))

    async def read(self, after: int, limit: int) -> list[tuple[int, bytes]]:
        """Numbers and lines after number `after`."""
        return await self.run(lambda db: db.read(after, limit))

    async def events(self, tenant: str, shard: int, after: Position, limit: int) -> list[Line]:
        """The tenant's events and the gaps of one shard."""
        return await self.run(lambda db: db.events(tenant, shard, after, limit))

    async def changes(self, after: int) -> tuple[State, list[tuple[str, int]]]:
        """Return the trail's state, and each (tenant, shard) with a line after number `after`."""
        return await self.run(lambda db: db.changes(after))

    async def set_consumers(self, names: Iterable[str]) -> None:
        """Keep delivery positions for these sinks only; a new sink starts at the oldest line."""
        wanted = tuple(names)
        await self.run(lambda db: db.set_consumers(wanted))

    async def acknowledge(self, name: str, seq: int) -> None:
        """Store a consumer's position."""
        await self.run(lambda db: db.acknowledge(name, seq))

    def close(self) -> None:
        """Finish the calls under way and close the file; blocks."""
        self._thread.shutdown()
        self._database.close()
