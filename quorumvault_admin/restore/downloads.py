"""Limits how many shards a restore downloads at the same time.

A server may admit only a few connections, and its refusal looks like an outage or like wrong
credentials. So a download that fails while others are running is repeated alone, and all later
downloads also run one at a time.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, TypeVar

from quorumvault.storage.errors import StorageDenied, StorageUnreachable

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")


class Downloads:
    """Lets several threads download, at first up to `at_once` at a time."""

    def __init__(self, at_once: int) -> None:
        self._limit = at_once
        self._running = 0
        self._changed = threading.Condition()

    def run(self, download: Callable[[], T]) -> T:
        """Return the result of `download`, which may be called twice."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._running < self._limit)
                self._running += 1
                is_alone = self._limit == 1
            try:
                return download()
            except (StorageUnreachable, StorageDenied):
                if is_alone:
                    raise
                with self._changed:
                    self._limit = 1
            finally:
                with self._changed:
                    self._running -= 1
                    self._changed.notify_all()
