"""Callbacks that run after each apply to a record, and after its ledger row became durable."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from cluster.state_machine.ledger import LedgerRow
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

    def any_watched(
        self, records: Iterable[RecordId], changed: Mapping[RecordId, LedgerRow]
    ) -> bool:
        """Whether a share may wait for the row in `changed` of one of these records.

        Shares wait only for rows that list an attempt, which that of an activation does not.
        """
        return any(x in self._callbacks and x in changed and changed[x].ids for x in records)
