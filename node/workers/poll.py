"""Asks all workers the same question again and again, without depending on one that hangs."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from node.workers.group import MANAGER

if TYPE_CHECKING:
    from collections.abc import Callable

    from node.workers.group import WorkerGroup

T = TypeVar("T")

ANSWER_S: Final = 0.5
"""After this time a worker's previous answer is used; probes often allow one second."""


class Poll(Generic[T]):
    """The latest results of one method in all workers; `own` is its object in the manager."""

    def __init__(self, group: WorkerGroup, method: Callable[[Any], T], own: object) -> None:
        self._group = group
        self._method = method
        self._own = own
        self._answers: dict[int, T] = {}
        self._asking: dict[int, asyncio.Task[None]] = {}
        self._asked_at: dict[int, float] = {}
        """For each worker that owes an answer: since when."""
        self._missed: dict[int, int] = {}
        """For each worker whose answer is late: the rounds that this question has been open."""

    async def start(self) -> None:
        """Wait for the first answers, however long they take."""
        for index in range(MANAGER + 1, self._group.count):
            await self._ask(index)

    def close(self) -> None:
        """Give up the open questions."""
        for task in self._asking.values():
            task.cancel()

    def latest(self) -> list[T]:
        """The manager's result now, and the last answers of the others."""
        return [self._method(self._own), *self._answers.values()]

    def overdue(self, seconds: float) -> list[int]:
        """The workers that have owed an answer for this long."""
        now = time.monotonic()
        return sorted(index for index, at in self._asked_at.items() if now - at >= seconds)

    def count_round(self) -> dict[int, int]:
        """Count a round for each late answer; returns the rounds since these workers answered."""
        self._missed = {index: self._missed.get(index, 0) + 1 for index in self.overdue(ANSWER_S)}
        return dict(self._missed)

    async def refresh(self) -> None:
        """Ask again; a worker has at most one open question."""
        for index in self._answers:
            if index not in self._asking or self._asking[index].done():
                self._asked_at.setdefault(index, time.monotonic())
                self._asking[index] = asyncio.create_task(self._ask(index))
        if awaited := self._asking.keys() - self.overdue(ANSWER_S):
            await asyncio.wait([self._asking[index] for index in awaited], timeout=ANSWER_S)

    async def _ask(self, index: int) -> None:
        self._answers[index] = await self._group.call(index, self._method)
        self._asked_at.pop(index, None)
        self._missed.pop(index, None)
