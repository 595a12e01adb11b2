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
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

KEEP_S: Final = 30.0
"""The default time limit of a client's call."""
MAX_SHARES: Final = 4096
"""They take about 2 MB."""

T = TypeVar("T")


@dataclass(slots=True)
class _Entry:
    until: float
    share: Any = None
    """None while it is being computed."""
    ended: asyncio.Event | None = None
    """Made by the first request that waits for the computation."""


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
        """The result of `compute`, which is never None, and the same whenever `name` is.

        The first request computes it, because a task for each share would slow every login down. If
        that request fails or is cancelled, nothing is kept, and the next one takes over.
        """
        key = record_id, name
        self._forget_old()
        while (entry := self._entries.get(key)) is not None:
            if entry.share is None:
                entry.ended = entry.ended or asyncio.Event()
                await entry.ended.wait()
            if entry.share is not None:
                return cast("T", entry.share)
        entry = self._entries[key] = _Entry(asyncio.get_running_loop().time() + KEEP_S)
        self._records[record_id] += 1
        try:
            self._on_new(record_id)
            share = entry.share = await compute()
            return share
        finally:
            if entry.share is None and self._entries.get(key) is entry:
                self._forget(key)
            if entry.ended is not None:
                entry.ended.set()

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
