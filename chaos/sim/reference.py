"""The log that the cluster agreed on, and the state that follows from it.

An entry is added when the first node treats it as committed; it must then be fsynced on a majority
of that node's voters (I4, I8). The real state machine applies it here once more, and every node's
state, every answer to a client and every share is compared with the result. Other checks (the
clients' history, the number of shares) judge whether the state machine itself is right.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import TYPE_CHECKING, NamedTuple

from chaos.sim.keys import Keys
from chaos.sim.sign_ins import SignInModel
from cluster import state_hash
from cluster.schema import (
    FIRST_INDEX,
    RECORD_KEY_PREFIX_BYTES,
    log_key,
    slot_range,
    split_log_value,
)
from cluster.state_hash import EMPTY_HASH, StateHash
from cluster.state_machine import record
from cluster.state_machine.commands import (
    Barrier,
    ChargeOutcome,
    DeleteOutcome,
    ExpireOutcome,
    Outcome,
    OutcomeStatus,
    RecordOutcome,
    UndoOutcome,
    decode_command,
)
from cluster.state_machine.log_entry import NORMAL_ENTRY, decode_entry
from cluster.state_machine.record import Record, Rules, decode_record, encode_record
from cluster.types import AttemptId, RecordId, RegistrationId, ShardId

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from chaos.sim.world import World
    from cluster.ports import ReadView

Proposal = tuple[int, int, int, int]
"""(node, incarnation, sequence number, shard). The shard tells a node's workers apart."""


class LoggedCharge(NamedTuple):
    """A charge in the agreed log."""

    record_id: RecordId
    attempt_id: AttemptId
    registration_id: RegistrationId
    era: int


class Reset(NamedTuple):
    """An activation or a proof in the agreed log, and the record after it."""

    record_id: RecordId
    outcome: RecordOutcome
    record: Record


class Reference:
    """The agreed log of every shard, and its state."""

    def __init__(self, world: World, rules: Rules, broken: Callable[[str], None]) -> None:
        self._world = world
        self._rules = rules
        self._report_violation = broken
        shards = range(world.shards)
        first = rules.first_era + FIRST_INDEX
        self.last = [first for _ in shards]
        self.values: list[dict[int, bytes]] = [{} for _ in shards]
        self.hashes: list[dict[int, StateHash]] = [{first: EMPTY_HASH} for _ in shards]
        self.records: list[dict[RecordId, tuple[Record, bytes]]] = [{} for _ in shards]
        self.outcomes: dict[tuple[int, int], list[tuple[bytes, Outcome]]] = {}
        self.charged: dict[LoggedCharge, tuple[int, int]] = {}
        """The shard and log index of each charge."""
        self.inherited = 0
        """How many of the charges in `charged` are not new, but were carried into a new era by a
        restore or an undo."""
        self.expired: dict[RegistrationId, tuple[int, int]] = {}
        """The shard and log index at which each registration was locked."""
        self.appended: set[Proposal] = set()
        self.refused: set[Proposal] = set()
        """Proposals that their node reported as `NotAppended`."""
        self._sign_ins: defaultdict[RecordId, SignInModel] = defaultdict(SignInModel)
        self.keys = Keys(world, broken)
        self.resets: list[Reset] = []
        self.ended: dict[RecordId, int] = {}
        """For each record, the latest era that began without an active key, or that began with the
        destruction of a hidden key."""
        self._sent_at: dict[bytes, int] = {}
        self._unlisted_at: dict[bytes, int] = {}
        """For each attempt, the time at which the last era that counted it ended."""

    def begin_with(self, store: ReadView) -> dict[RecordId, Record]:
        """Take the records of a restored store as the first state, and return them."""
        records = {}
        for shard, index in enumerate(self.last):
            hashes = self.hashes[shard]
            for key, value in store.items("records", *slot_range(ShardId(shard), 0)):
                record_id = RecordId(key[RECORD_KEY_PREFIX_BYTES:])
                first = records[record_id] = decode_record(value)
                self.records[shard][record_id] = (first, value)
                hashes[index] = state_hash.add(hashes[index], record_id, value)
                self._sign_ins[record_id] = SignInModel.restored(first)
                self.keys.begin_with(record_id, first)
                if first.active is None:
                    self.ended[record_id] = first.era
                else:
                    self._inherit_charges(record_id, first.era, shard, index)
        return records

    def _inherit_charges(self, record_id: RecordId, era: int, shard: int, index: int) -> None:
        """Count the listed attempts as charged in an era that a restore or an undo has begun."""
        if (key := self.keys.by_record.get(record_id)) is not None:
            self.inherited += len(key.attempts)
            for attempt in key.attempts:
                charge = LoggedCharge(record_id, AttemptId(attempt), RegistrationId(key.id), era)
                self.charged[charge] = (shard, index)

    def commit(self, node: int, shard: ShardId, index: int, voters: Sequence[int]) -> None:
        """Extend the agreed log up to `index`, because `node` treats these entries as committed."""
        while self.last[shard] < index:
            at = self.last[shard] + 1
            value = self._find_agreed_entry(node, shard, at, voters)
            if value is None:
                return
            self.last[shard] = at
            self.values[shard][at] = value
            self._apply(shard, at, value)

    def _find_agreed_entry(
        self, node: int, shard: ShardId, index: int, voters: Sequence[int]
    ) -> bytes | None:
        key = log_key(shard, index)
        held: Counter[bytes] = Counter()
        for voter in voters:
            stores = self._world.disks(voter)
            for value in {store.tables["log"].get(key) for store in stores}:
                if value is not None:
                    held[value] += 1
        durable = [value for value, count in held.items() if count > len(voters) // 2]
        if durable:
            # Replaced disks are counted too, so an entry that was never committed can also have a
            # majority. The committed entry is the one with the highest term.
            return max(durable, key=lambda value: split_log_value(value)[0])
        self._report_violation(
            f"commit-not-durable: node {node} treats entry {index} of shard {shard} as committed;"
            f" it is on the disks of {max(held.values(), default=0)} of {len(voters)} voters"
        )
        return None

    def _apply(self, shard: ShardId, index: int, value: bytes) -> None:
        _, kind, data = split_log_value(value)
        state = self.hashes[shard][index - 1]
        results: list[tuple[bytes, Outcome]] = []
        for origin, incarnation, seq, encoded in decode_entry(data) if kind == NORMAL_ENTRY else ():
            proposal = (origin, incarnation, seq, shard)
            if proposal in self.refused:
                self._report_violation(
                    f"no-was-a-lie: node {origin} said that its command {seq} is in no log;"
                    f" it is entry {index} of shard {shard}"
                )
            self.appended.add(proposal)
            command = decode_command(encoded)
            if isinstance(command, Barrier):
                continue
            record_id = RecordId(command.record_id)
            before = self.records[shard].get(record_id)
            after, outcome = record.apply(self._rules, before[0] if before else None, command)
            was_hidden = self.keys.is_hidden(record_id)
            self.keys.apply(record_id, command, outcome)
            if after is not None and (before is None or after is not before[0]):
                encoded_after = encode_record(after)
                old = before[1] if before else None
                state = state_hash.replace(state, record_id, old, encoded_after)
                self.records[shard][record_id] = (after, encoded_after)
                if before is not None and after.era > before[0].era:
                    self._begin_era(record_id, outcome, after, was_hidden=was_hidden)
                    self._unlisted_at |= dict.fromkeys(before[0].attempts, self._world.now)
            elif isinstance(outcome, DeleteOutcome) and outcome.status is OutcomeStatus.SAME:
                # Nodes also report a repeated deletion as an ending, unless a key is hidden.
                self.ended[record_id] = outcome.era + (not was_hidden)
            model = self._sign_ins[record_id]
            if isinstance(outcome, ChargeOutcome) and not model.charge(command, outcome):
                self._report_violation(
                    f"sign-in: entry {index} of shard {shard} is {outcome.status}; {model}"
                )
            results.append((encoded, outcome))
            self._record_outcome(shard, index, record_id, outcome)
        self.hashes[shard][index] = state
        if results:
            self.outcomes[shard, index] = results

    def _begin_era(
        self, record_id: RecordId, outcome: RecordOutcome, after: Record, *, was_hidden: bool
    ) -> None:
        if isinstance(outcome, UndoOutcome):
            if not (model := self._sign_ins[record_id]).fits(after):
                self._report_violation(f"sign-in: the undo that began era {after.era} lost {model}")
            return
        keeps_a_key = after.active is not None and not was_hidden
        if not self.keys.is_hidden(record_id):
            self._sign_ins[record_id].begin_era(has_key=keeps_a_key)
        if not keeps_a_key:
            self.ended[record_id] = after.era
        if after.active is not None:
            self.resets.append(Reset(record_id, outcome, after))

    def _record_outcome(
        self, shard: int, index: int, record_id: RecordId, outcome: Outcome
    ) -> None:
        if isinstance(outcome, ChargeOutcome) and outcome.grant is not None:
            if outcome.status is OutcomeStatus.DONE:
                charged = LoggedCharge(
                    record_id,
                    AttemptId(outcome.attempt_id),
                    RegistrationId(outcome.grant.registration_id),
                    outcome.grant.era,
                )
                self.charged.setdefault(charged, (shard, index))
                self._check_sent_again(shard, index, outcome.attempt_id)
        elif isinstance(outcome, ExpireOutcome) and outcome.status is OutcomeStatus.DONE:
            self.expired[RegistrationId(outcome.registration_id)] = (shard, index)
        elif isinstance(outcome, UndoOutcome) and outcome.status is OutcomeStatus.DONE:
            self._inherit_charges(record_id, outcome.era, shard, index)

    def record_sent(self, attempt_id: bytes) -> None:
        """Record that a client sends the attempt now."""
        self._sent_at[attempt_id] = self._world.now

    def _check_sent_again(self, shard: int, index: int, attempt_id: bytes) -> None:
        """Check that an attempt is charged again only if a client has really sent it again (I5)."""
        sent_at = self._sent_at.get(attempt_id)
        if sent_at is not None and sent_at < self._unlisted_at.get(attempt_id, 0):
            self._report_violation(
                f"late-copy: entry {index} of shard {shard} counts attempt {attempt_id.hex()[:8]}"
                " again, which no client has sent since the end of the era that counted it"
            )

    def forget_refusals(self, node: int, incarnation: int) -> None:
        """Forget the `NotAppended` reports of an incarnation that a new process uses again."""
        self.refused = {each for each in self.refused if each[:2] != (node, incarnation)}

    def check_not_appended(self, proposal: Proposal) -> None:
        """Check a node's report that this proposal is in no log and never will be."""
        self.refused.add(proposal)
        if proposal in self.appended:
            self._report_violation(
                f"no-was-a-lie: node {proposal[0]} says that its command {proposal[2]} is in no"
                " log; it has been committed"
            )

    def check_answer(
        self, node: int, shard: int, index: int, command: bytes, outcome: Outcome
    ) -> None:
        """Check that the outcome which a node reported for a command matches the agreed log."""
        if index > self.last[shard]:
            self._report_violation(
                f"acknowledged-not-committed: node {node} answered from entry {index} of shard"
                f" {shard}, which nobody has committed"
            )
            return
        results = self.outcomes.get((shard, index), [])
        if not any(each == (command, outcome) for each in results):
            self._report_violation(
                f"wrong-answer: node {node} answered {outcome} from entry {index} of shard"
                f" {shard}; the agreed log says {[each for _, each in results]}"
            )

    def check_state(self, node: int, shard: int, index: int, state: StateHash, where: str) -> None:
        """Check that a node's state hash at an applied index matches that of the agreed log."""
        known = self.hashes[shard].get(index)
        if known is not None and known != state:
            self._report_violation(
                f"state-differs: node {node}'s {where} at index {index} of shard {shard} is not"
                " the state of the agreed log"
            )
