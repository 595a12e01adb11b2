"""Callbacks that run after each apply to a record, and after its ledger row became durable."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable

    from cluster.types import RecordId


class Watchers:
    """Callbacks by record. `run_later` must not call them before `notify` returns."""

    def __init__(self, run_later: Callable[[Callable[[], None]], None]) -> None:
        self._run_later = run_later
        self._callbacks: dict[RecordId, list[Callable[[], None]]] = {}

    def watch(self, record_id: RecordId, callback: Callable[[], None]) -> Callable[[], None]:
        """Register a callback; call the returned function to remove it."""
        self._callbacks.setdefault(record_id, []).append(callback)

        def unwatch() -> None:
            callbacks = self._callbacks.get(record_id, [])
            if callback in callbacks:
                callbacks.remove(callback)
            if not callbacks:
                self._callbacks.pop(record_id, None)

        return unwatch

    def notify(self, records: Iterable[RecordId] | None) -> None:
        """Run the callbacks of these records; None runs all."""
        if self._callbacks:
            for record_id in self._callbacks if records is None else dict.fromkeys(records):
                for callback in self._callbacks.get(record_id, ()):
                    self._run_later(callback)

    def any_watched(self, records: Iterable[RecordId], changed: Container[RecordId]) -> bool:
        """Whether one of these records has both a callback and a ledger row in `changed`."""
        return any(record in self._callbacks and record in changed for record in records)
