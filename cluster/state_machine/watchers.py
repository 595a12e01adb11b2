"""Callbacks that run after each apply to a record, and after its ledger row became durable."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from cluster.state_machine.ledger import LedgerRow
    from cluster.types import RecordId


class Watchers:
    """Keeps the callbacks that wait for a change of a record or of its ledger row.

    `run_later` schedules each callback, and must not call it before `notify` returns.
    """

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
        """Whether a request for a share may be waiting for one of these records' ledger rows.

        `changed` has the rows that are not durable yet. A request waits only for a row that lists
        an attempt, so the empty row after an activation does not count.
        """
        return any(x in self._callbacks and x in changed and changed[x].ids for x in records)
