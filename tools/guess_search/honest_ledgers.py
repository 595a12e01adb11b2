"""An honest log: can a ledger ever raise an alarm, or keep the owner from the key (I13)?

One node stands for all that follow the log, and a second node for any other. A node that lags or
crashes, and then replays the log, gets the same row. So the second node differs only if it stops
and later installs a snapshot, or if it is replaced and merges the rows of other seats.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster.state_machine.commands import OutcomeStatus
from tools.guess_search import honest_log
from tools.guess_search.bounds import THRESHOLD
from tools.guess_search.explorer import CounterexampleError, ShortestPathSearch
from tools.guess_search.values import Charge, Prove, Record, Registration, Row, Value, is_made_up

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterator

    from tools.guess_search.explorer import Step
    from tools.guess_search.model import Model
    from tools.guess_search.values import Attempt, Command, Proof

NO_ALARM: Final = "an honest log causes no alarm"
SNAPSHOT: Final = "The second node installs a snapshot"

MISSED_PROOF: Final = "a snapshot brings a proof that the node has missed"
STALE_SEAT: Final = "a new node asks a seat that lists attempts from before a proof"
LOGIN_AFTER_RESTORE: Final = "the owner logs in after a restore"
HIDDEN_KEY: Final = "a snapshot brings a hidden key"
LOGIN_AFTER_UNDO: Final = "the owner logs in after an undo"


class Node(Value, frozen=True):
    """The account at one node."""

    record: Record = Record()
    row: Row = Row()


class State(Value, frozen=True):
    """The account at both nodes."""

    epoch: int = 0
    made: tuple[Registration, ...] = ()
    first: Node = Node()
    second: Node = Node()
    second_follows: bool = True


class HonestLedgers(ShortestPathSearch[State]):
    """Lets the owner log in from every state, at every node that has caught up."""

    def __init__(self, model: Model) -> None:
        attacks = (MISSED_PROOF, STALE_SEAT, LOGIN_AFTER_RESTORE, HIDDEN_KEY, LOGIN_AFTER_UNDO)
        super().__init__(f"the owner's login, L={model.limit}", model, reachable=0, attacks=attacks)
        self.model = model

    def starts(self) -> Iterator[tuple[Step, State]]:
        """The account does not exist yet."""
        yield None, State()

    def gained(self, state: State) -> int:  # noqa: ARG002 - this search counts no guesses
        """Return 0."""
        return 0

    def steps(self, state: State) -> Iterator[tuple[Step, State]]:
        """The log applies a command, the second node falls behind or returns, or all is lost."""
        record = state.first.record
        shown = record.shown
        proven = [shown.last_proof.attempt] if shown.last_proof else []
        new = honest_log.new_guess(*shown.attempts, *proven, *state.second.row.ids)
        self._log_in(state.epoch, state.first, new)
        if state.second_follows:
            self._log_in(state.epoch, state.second, new)
        for command in honest_log.commands(record, state.made, [new, *proven], _proofs(shown)):
            first, second = self._apply(state.epoch, state.first, command), state.second
            if state.second_follows:
                second = self._apply(state.epoch, second, command)
            if honest_log.is_in_scope(first.record):
                yield command, replace(state, first=first, second=second)
        for step, made in honest_log.new_registrations(state.made, record):
            yield step, replace(state, made=made)
        if state.second_follows:
            yield "The second node stops", replace(state, second_follows=False)
        else:
            yield SNAPSHOT, self._install(state)
        yield from self._replace(state)
        if not state.epoch:
            restored = Node(*self.model.restore(1, record))
            yield honest_log.RESTORE, State(1, state.made, restored, restored)

    def _apply(self, epoch: int, node: Node, command: Command) -> Node:
        record, row, _, alarm = self.model.apply(epoch, node.record, node.row, command)
        if alarm:
            raise CounterexampleError(NO_ALARM, command)
        return Node(record, row)

    def _install(self, state: State) -> State:
        record, before = state.first.record, state.second.row
        row, alarm = self.model.install(state.epoch, before, record, complete=True)
        if alarm:
            raise CounterexampleError(NO_ALARM, SNAPSHOT)
        if row.proved and row.proved != before.proved:
            self.meet(MISSED_PROOF)
        if record.hidden:
            self.meet(HIDDEN_KEY)
        return replace(state, second=Node(record, row), second_follows=True)

    def _replace(self, state: State) -> Iterator[tuple[Step, State]]:
        """A new node asks three seats, of which any number are in the second node's state."""
        record, fresh, stale = state.first.record, state.first.row, state.second.row
        own, _ = self.model.install(state.epoch, Row(), record, complete=False)
        if stale.ids and stale.current == fresh.current and stale.proved != fresh.proved:
            self.meet(STALE_SEAT)
        for behind in range(THRESHOLD + 1):
            step = f"A new node asks {behind} seats like the second node, and takes its place"
            rows = (stale,) * behind + (fresh,) * (THRESHOLD - behind)
            if (row := self.model.merge(state.epoch, own, rows)) is None:
                raise CounterexampleError(NO_ALARM, step)
            yield step, replace(state, second=Node(record, row), second_follows=True)

    def _log_in(self, epoch: int, node: Node, new: Attempt) -> None:
        """The owner makes a new attempt, or repeats the last one if the list is full."""
        record, model = node.record, self.model
        if not record.active:
            return
        attempt = new if len(record.attempts) < model.limit else record.attempts[-1]
        charged = model.apply(epoch, record, node.row, Charge(record.era, attempt))
        prove = Prove(record.active.id, record.active.proof(record.era, attempt))
        proved = model.apply(epoch, charged.record, charged.row, prove)
        if (
            not model.allows_share(epoch, charged.record, charged.row, attempt)
            or proved.status is not OutcomeStatus.DONE
            or proved.record.attempts
            or proved.row.ids
        ):
            promise = "the right password gets a share at every node, and resets the count"
            raise CounterexampleError(promise, f"The owner logs in at a node that has {node.row}")
        if epoch:
            self.meet(LOGIN_AFTER_RESTORE)
        if record.list_era is not None:
            self.meet(LOGIN_AFTER_UNDO)

    def shape(self, state: State) -> Hashable:
        """Attempts are alike, so they are numbered in the order in which they appear."""
        numbers: dict[Attempt, int] = {}

        def number(attempt: Attempt) -> Hashable:
            return attempt if is_made_up(attempt) else numbers.setdefault(attempt, len(numbers))

        def of_node(node: Node) -> Hashable:
            record, row = node.record.shown, node.row
            return (
                (bool(node.record.hidden), record.list_era),
                (record.era, record.active, record.pending, record.locked, row.floor, row.current),
                *(tuple(map(number, listed)) for listed in (record.attempts, row.ids)),
                *(p and (p.era, number(p.attempt)) for p in (record.last_proof, row.proved)),
            )

        nodes = of_node(state.first), of_node(state.second)
        return state.epoch, state.made, state.second_follows, nodes


def _proofs(record: Record) -> Iterator[Proof]:
    """Any listed attempt may be the owner's, with a proof for this era or the one before."""
    for attempt in record.attempts:
        if record.active and not is_made_up(attempt):
            yield from (record.active.proof(era, attempt) for era in (record.era, record.era - 1))
