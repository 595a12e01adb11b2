"""A model of each account's key, which judges the deletions, undos and purges of the agreed log.

It follows deletion.md, and shares no code with the state machine (I1, I3, I4).
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.state_machine import commands as c
from cluster.state_machine import ledger
from cluster.state_machine.commands import OutcomeStatus
from cluster.state_machine.record import HiddenRecord
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from chaos.sim.node import SimNode
    from chaos.sim.world import World
    from cluster.state_machine.record import Record
    from cluster.types import RecordId

DATE_ERROR_MS = 2
"""The most by which rounding can make two readings of a correct clock differ."""


@dataclass(slots=True)
class Key:
    """An active or hidden registration."""

    id: bytes = field(repr=False)
    list_era: int
    """The era in which the key's list of attempts began, at the last activation, proof or
    restore."""
    attempts: list[bytes] = field(default_factory=list, repr=False)
    due_ms: int | None = None
    """When it is due for its purge; None while it is active."""


def rows(world: World, record_id: RecordId) -> Iterator[tuple[SimNode, ledger.LedgerRow]]:
    """Yield the record's ledger row at each running node whose ledger is complete."""
    for node in world.alive:
        core = node.worker_for(record_id).running._core  # noqa: SLF001
        if core.groups[shard_of(record_id, world.shards)].ledger:
            yield node, core.overlay.row(record_id) or ledger.NO_ROW


class Keys:
    """Models each account's key during one life of the vault, and checks the vault against it."""

    def __init__(self, world: World, broken: Callable[[str], None]) -> None:
        self._world, self._report_violation = world, broken
        self.by_record: dict[RecordId, Key] = {}
        self.gone: set[bytes] = set()
        """The registrations that were replaced, locked, deleted finally or purged."""
        self.list_eras: dict[tuple[bytes, int], int] = {}
        """For each (registration, era) that began with an undo, the era in which its list of
        attempts began."""
        self.events: Counter[str] = Counter()
        self._ever_hidden: dict[RecordId, None] = {}

    def begin_with(self, record_id: RecordId, record: Record) -> None:
        """Begin the model of an account with the active or hidden key of its restored record."""
        if isinstance(record, HiddenRecord):
            hidden = record.hidden
            key = Key(hidden.registration.registration_id, record.era, list(hidden.attempts))
            self._hide(record_id, key, hidden.deleted_ms, "restored as hidden")
        elif record.active is not None:
            key = Key(record.active.registration_id, record.era, list(record.attempts))
            self.by_record[record_id] = key

    def is_hidden(self, record_id: RecordId) -> bool:
        """Whether the account has a hidden key."""
        return record_id in self.by_record and self.by_record[record_id].due_ms is not None

    def any_due_within(self, seconds: float) -> bool:
        """Whether a hidden key is due for its purge, or will be that soon."""
        limit_ms = (self._world.median_time_s() + seconds) * 1000
        return any(k.due_ms is not None and k.due_ms < limit_ms for k in self.by_record.values())

    def apply(self, record_id: RecordId, logged: c.RecordCommand, outcome: c.RecordOutcome) -> None:
        """Apply a command of the agreed log to the model, and judge the vault's outcome."""
        command = c.unwrapped(logged)
        key, is_hidden = self.by_record.get(record_id), self.is_hidden(record_id)
        if is_hidden and isinstance(outcome, c.ChargeOutcome | c.ProveOutcome) and outcome.grant:
            self._report_violation(f"hidden-key-used: {command} is {outcome.status}")
        if isinstance(command, c.Undo) and isinstance(outcome, c.UndoOutcome):
            self._undo(key, command, outcome)
        if outcome.status is OutcomeStatus.DONE:
            self._change(record_id, logged, outcome)

    def _change(
        self, record_id: RecordId, logged: c.RecordCommand, outcome: c.RecordOutcome
    ) -> None:
        command = c.unwrapped(logged)
        key, is_hidden = self.by_record.get(record_id), self.is_hidden(record_id)
        match command:
            case c.Activate():
                self._end(record_id, "replaced while hidden" if is_hidden else "")
                self.by_record[record_id] = Key(command.registration_id, outcome.era)
            case c.Charge() if key:
                key.attempts.append(command.attempt_id)
            case c.Prove() if key:
                key.attempts, key.list_era = [], outcome.era
            case c.Hide() if key and not is_hidden and len(key.attempts) < self._world.limit:
                self._check_date(logged, command)
                self._hide(record_id, key, command.time_ms, "hidden")
            case c.Hide() if not is_hidden:
                self._end(record_id, "deleted without a guess left")
            case c.Delete():
                self._end(record_id, f"deleted finally{' while hidden' * is_hidden}")
            case c.Expire():
                self._end(record_id, "")
            case c.Purge():
                self._purge(record_id, key)

    def _hide(self, record_id: RecordId, key: Key, deleted_ms: int, event: str) -> None:
        members = self._world.members
        key.due_ms = max(deleted_ms, members.restored_at * 1000) + members.undo_s * 1000
        self.by_record[record_id], self._ever_hidden[record_id] = key, None
        self.events[event] += 1

    def _check_date(self, logged: c.RecordCommand, command: c.Hide) -> None:
        """Check that a deletion's time, from the nodes' median clock, matches its proposer's.

        The check applies only while all clocks are right.
        """
        are_right = all(node.clock.is_exact for node in self._world.machines.values())
        proposed_ms = logged.time_ms if isinstance(logged, c.Attributed) else command.time_ms
        if are_right and abs(command.time_ms - proposed_ms) > DATE_ERROR_MS:
            self._report_violation(f"deletion-misdated: {command} was proposed at {proposed_ms}")

    def _end(self, record_id: RecordId, event: str) -> None:
        if (key := self.by_record.pop(record_id, None)) is not None:
            self.gone.add(key.id)
            if event:
                self.events[event] += 1

    def _undo(self, key: Key | None, command: c.Undo, outcome: c.UndoOutcome) -> None:
        name = f"registration {command.registration_id.hex()[:8]}"
        if key is None or key.id != command.registration_id:
            if outcome.status is not OutcomeStatus.CONFLICT:
                self._report_violation(f"ended-key-back: the undo of {name} is {outcome.status}")
        elif outcome.status is OutcomeStatus.CONFLICT:
            self._report_violation(f"key-lost: {name} has not ended, but its undo is refused")
        elif outcome.status is OutcomeStatus.DONE:
            if outcome.guesses_remaining != (left := self._world.limit - len(key.attempts)):
                self._report_violation(
                    f"undo-changed-guesses: {name} had {left} guesses left, and has"
                    f" {outcome.guesses_remaining} after its undo"
                )
            key.due_ms, self.list_eras[key.id, outcome.era] = None, key.list_era
            self.events["undone"] += 1

    def _purge(self, record_id: RecordId, key: Key | None) -> None:
        now_ms = self._world.highest_median_s * 1000 + DATE_ERROR_MS
        if key is None or key.due_ms is None or key.due_ms > now_ms:
            self._report_violation(
                f"purged-early: record {record_id.hex()[:8]} has {key} at {now_ms:.0f} ms"
            )
        self._end(record_id, "purged")

    def check_ledgers(self, last: Sequence[int]) -> None:
        """Check that the nodes' ledgers match the model, for each account that ever hid a key.

        Only nodes that have applied their shard's log up to its index in `last` are checked.
        """
        for record_id in self._ever_hidden:
            key, shard = self.by_record.get(record_id), shard_of(record_id, self._world.shards)
            for node, row in rows(self._world, record_id):
                applied = node.worker_of(shard).running._core.groups[shard].applied  # noqa: SLF001
                kept = row.current and (row.current.registration_id, set(row.ids))
                if applied == last[shard] and kept != (key and (key.id, set(key.attempts))):
                    self._report_violation(
                        f"ledger-differs: node {node.id} has {row} for record {record_id.hex()[:8]}"
                    )
