"""Computes each share once, although several nodes ask for it.

A client sends the start of a registration to three nodes, and repeats an attempt that is slow or
looks wrong. Each of those nodes asks for the same share, which costs the HSM six HMACs.

This decides nothing about who gets a share: `share_service` makes all its checks before each
look-up. It keeps only shares, which peers have seen anyway, and never what the HSM has derived.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

KEEP_S: Final = 30.0
"""The default time limit of a client's call."""
MAX_SHARES: Final = 4096
"""The most shares that are cached. They take about 5 MB."""

T = TypeVar("T")


@dataclass(slots=True)
class _Entry:
    computation: asyncio.Task[Any]
    until: float
    askers: int = 0


class RecentShares:
    """The shares that one worker is computing or has computed lately; used on the event loop."""

    def __init__(self, on_new: Callable[[bytes], None] = lambda _record_id: None) -> None:
        """`on_new` is told the record id whenever a computation has begun."""
        self._on_new = on_new
        self._entries: OrderedDict[tuple[bytes, bytes], _Entry] = OrderedDict()
        self._records: Counter[bytes] = Counter()

    def has(self, record_id: bytes, name: bytes) -> bool:
        """Whether this share is known or under way."""
        self._forget_old()
        return (record_id, name) in self._entries

    def has_any(self, record_id: bytes) -> bool:
        """Whether any share for the record is known or under way."""
        self._forget_old()
        return record_id in self._records

    async def get(
        self, record_id: bytes, name: bytes, compute: Callable[[], Coroutine[Any, Any, T]]
    ) -> T:
        """The result of `compute`, which must be the same whenever `name` is.

        A failure is not kept. The computation is cancelled when nobody waits for it any more.

        It runs in its own task, so that it keeps its place in the HSM's queue when the first
        request times out. Otherwise a sudden overload would make many more charged calls fail.
        """
        key, loop = (record_id, name), asyncio.get_running_loop()
        is_new = not self.has(record_id, name)
        if is_new:
            self._entries[key] = _Entry(loop.create_task(compute()), loop.time() + KEEP_S)
            self._records[record_id] += 1
        entry = self._entries[key]
        entry.askers += 1
        try:
            if is_new:
                self._on_new(record_id)
            share: T = await asyncio.shield(entry.computation)
            return share
        finally:
            entry.askers -= 1
            if not entry.askers and not _has_succeeded(entry.computation):
                entry.computation.cancel()
                if self._entries.get(key) is entry:
                    self._forget(key)

    def _forget_old(self) -> None:
        now = asyncio.get_running_loop().time()
        while self._entries:
            key, oldest = next(iter(self._entries.items()))
            if oldest.until > now and len(self._entries) <= MAX_SHARES:
                return
            self._forget(key)

    def _forget(self, key: tuple[bytes, bytes]) -> None:
        del self._entries[key]
        self._records[key[0]] -= 1
        if not self._records[key[0]]:
            del self._records[key[0]]


def _has_succeeded(task: asyncio.Task[Any]) -> bool:
    return task.done() and not task.cancelled() and task.exception() is None
