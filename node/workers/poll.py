"""Asks all workers the same question again and again, without depending on one that hangs."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from node.workers.group import MANAGER
from quorumvault_engines.running_time import RunningClock

if TYPE_CHECKING:
    from collections.abc import Callable

    from node.workers.group import WorkerGroup

T = TypeVar("T")

ANSWER_S: Final = 0.5
"""After this time a worker's previous answer is used; probes often allow one second."""
SILENT_S: Final = 2.0
"""A node is not ready while one of its workers has not answered for this long. After this time,
other nodes take over the shards that the worker was leading."""
WATCH_S: Final = 1.0
"""Interval of the health checks that keep the intake up to date and record events."""


class Poll(Generic[T]):
    """Keeps the latest result of calling one method in every worker.

    `own` is the object on which worker 0, the manager, calls the method directly.
    """

    def __init__(self, group: WorkerGroup, method: Callable[[Any], T], own: object) -> None:
        self._group = group
        self._method = method
        self._own = own
        self._answers: dict[int, T] = {}
        self._asking: dict[int, asyncio.Task[None]] = {}
        self._clock = RunningClock(time.monotonic, SILENT_S, WATCH_S)
        self._asked_at: dict[int, float] = {}
        """For each worker that owes an answer: since when."""

    async def start(self) -> None:
        """Wait for the first answers, however long they take."""
        for index in range(MANAGER + 1, self._group.count):
            await self._ask(index)

    def close(self) -> None:
        """Cancel the calls that workers have not answered yet."""
        for task in self._asking.values():
            task.cancel()

    def latest(self) -> list[T]:
        """Call the method in worker 0 now, and return its result and the others' last answers."""
        return [self._method(self._own), *self._answers.values()]

    def overdue(self, seconds: float) -> list[int]:
        """Return the workers that have left a question unanswered for `seconds`.

        Pauses of this process do not count as waiting time.
        """
        now = self._clock.now()
        return sorted(index for index, at in self._asked_at.items() if now - at >= seconds)

    async def refresh(self) -> None:
        """Ask again; a worker has at most one open question."""
        for index in self._answers:
            if index not in self._asking or self._asking[index].done():
                self._asked_at.setdefault(index, self._clock.now())
                self._asking[index] = asyncio.create_task(self._ask(index))
        if awaited := self._asking.keys() - self.overdue(ANSWER_S):
            await asyncio.wait([self._asking[index] for index in awaited], timeout=ANSWER_S)

    async def _ask(self, index: int) -> None:
        self._answers[index] = await self._group.call(index, self._method)
        self._asked_at.pop(index, None)
