"""The ledger: each node's own count of guesses, which even a forged log cannot reset (I1).

The record limits the guesses only if the log is honest. But Raft believes its leader. A compromised
leader can send each follower another log, or a snapshot in which the list of attempts is empty
again, and so on for ever. So each node also keeps one row per account that is never replicated and
never replaced by a snapshot. The node adds an attempt to the row only while the row has fewer than
`limit`, and gives a share only for an attempt in the row.

**What a forged log gains.** An honest node gives shares for at most `limit` attempts between two
proofs, whatever it is told. An evaluation takes three shares, so an attacker can at best spread
different guesses over the nodes. With a limit of 10, five honest nodes give 50 shares, which is 16
guesses. With one compromised seat, four nodes give 40 shares and a guess needs two of them: 20
guesses. With two seats it is 30. Three seats need no honest share, and can guess without limit.

These numbers assume that the honest nodes keep their rows. The replacement of an honest node
(`ledger_merge.py`), a restore of the vault and an old disk all add guesses (crypto.md, Bound).

A forged log can also end a registration, which destroys the key but gives no guess. The bound holds
because the log cannot empty the row of a registration that stays current:

- A proof empties it, but the node verifies the signature itself, with the proof key in the row.
  Only the right password opens the private half of that key.
- An old proof could be replayed. So a proof signs its era, and counts only if that era is greater
  than that of `proved`.
- A new registration starts with an empty row. But its shares are computed with another key, so
  guesses at it say nothing about the old password. The log cannot put its own proof key beside the
  old registration's id, because the id is a hash that covers the key.
- The log could end a registration and bring it back. So the row has a `floor`, which never
  decreases, and a registration that was started in an era below it never becomes current again.
  A deletion that can be undone does not end it: the row stays as it is until the purge.
- A restore from a backup forgets floors and proofs. So each restore begins a new range of eras, an
  *epoch*, and registrations and proofs of other epochs do not count. The restored registration is
  current from the start (restore.md, Ledgers).

When the log asks for something that these rules forbid, the node leaves that change out of the row
and raises an alarm. An honest log never causes an alarm on a node with a complete ledger.
crypto.md, Ledger, has the transitions as a table.

Only outcomes that had an effect (DONE) change a row, and REPLAYED for a charge. All functions are
pure; an unchanged row is returned as the same object.
"""

import hmac
from enum import StrEnum
from typing import Annotated, Final, Self, assert_never

import msgspec
from msgspec import Meta, Struct

from cluster.decoding import Decoder
from cluster.state_machine.commands import (
    ActivateOutcome,
    ChargeOutcome,
    Counter,
    DeleteOutcome,
    ExpireOutcome,
    Id32,
    OutcomeStatus,
    ProveOutcome,
    PurgeOutcome,
    RecordOutcome,
    RegisterOutcome,
    Sig64,
    UndoOutcome,
)
from cluster.state_machine.record import MAX_LIMIT, Record, Registration, Rules, shown
from cluster.state_machine.signatures import verified
from cluster.types import MAX_COUNTER
from quorumvault_engines.identifiers import prove_message, registration_id

MERGED_ROWS: Final = 4
"""A replacement node merges its own row with those of three others, which may exceed `limit`."""
MAX_ROW_IDS: Final = MERGED_ROWS * MAX_LIMIT
MAX_ROW_BYTES: Final = 512 + 34 * MAX_ROW_IDS


class Current(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The one registration of an account for whose guesses this node gives shares."""

    registration_id: Id32
    birth_era: Counter
    request: Id32
    proof_key: Id32

    @classmethod
    def of(cls, active: Registration) -> Self:
        """Return the registration without its sealed bytes."""
        return cls(active.registration_id, active.birth_era, active.request, active.proof_key)


class Proved(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The latest password proof that this node has verified for the current registration.

    `era` is the era that the proof signs.
    """

    era: Counter
    attempt_id: Id32
    signature: Sig64


class LedgerRow(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """One account in the ledger of one node; never deleted. The tag is the format version."""

    floor: Counter
    """The lowest birth era that a registration needs to become current. If there is a current
    registration, this is its birth era plus one."""
    current: Current | None
    """The registration whose attempts this row counts. If it is None, `proved` and `ids` are empty
    too."""
    proved: Proved | None
    ids: Annotated[tuple[Id32, ...], Meta(max_length=MAX_ROW_IDS)]
    """The ids of the attempts since the proof in `proved`. Only a merge of ledgers can put more
    than `limit` here."""


NO_ROW: Final = LedgerRow(0, None, None, ())
"""Stands for an account without a stored row."""

_encoder = msgspec.msgpack.Encoder()
_decoder = Decoder(LedgerRow)


class LedgerAlarm(StrEnum):
    """A refused change. An honest log never causes one on a node with a complete ledger."""

    ACTIVATE_UNBOUND = "activate-unbound"
    ACTIVATE_BELOW_FLOOR = "activate-below-floor"
    CHARGE_OF_ANOTHER = "charge-of-another"
    CHARGE_NOT_NEWER = "charge-not-newer"
    LEDGER_FULL = "ledger-full"
    PROVE_OF_ANOTHER = "prove-of-another"
    PROVE_NOT_NEWER = "prove-not-newer"
    PROVE_UNVERIFIED = "prove-unverified"
    OTHER_EPOCH = "other-epoch"

    @property
    def text(self) -> str:
        """The log line: what was seen, and what this node did about it."""
        return _ALARM_TEXT[self]


_ALARM_TEXT: Final = {
    LedgerAlarm.ACTIVATE_UNBOUND: "an activated registration's id does not match its fields, or its"
    " era is out of range: not made current, no shares for it",
    LedgerAlarm.ACTIVATE_BELOW_FLOOR: "an activated registration was created before this account's"
    " floor: not made current, no shares for it",
    LedgerAlarm.CHARGE_OF_ANOTHER: "an attempt was charged to a registration that is not current in"
    " this node's ledger: not added, no share for it",
    LedgerAlarm.CHARGE_NOT_NEWER: "an attempt was charged in an era that a verified proof has"
    " ended: not added, no share for it",
    LedgerAlarm.LEDGER_FULL: "an attempt was charged beyond the limit since the last proof verified"
    " here: not added, no share for it",
    LedgerAlarm.PROVE_OF_ANOTHER: "a proof was applied for a registration that is not current in"
    " this node's ledger: the attempts stay listed",
    LedgerAlarm.PROVE_NOT_NEWER: "a proof was applied whose era is not greater than that of the"
    " last verified one: the attempts stay listed",
    LedgerAlarm.PROVE_UNVERIFIED: "a proof was applied whose signature does not verify with the"
    " ledger's proof key: the attempts stay listed",
    LedgerAlarm.OTHER_EPOCH: "a registration or proof was applied whose era belongs to another"
    " restore epoch: it gives no guesses here",
}

Updated = tuple[LedgerRow, LedgerAlarm | None]


class ShareRefusal(StrEnum):
    """Why this node gives no share for an attempt, in the order tested."""

    NOT_ACTIVE = "not-active"
    """The record has no active registration, or not the requested one."""
    NOT_CURRENT = "not-current"
    """The active registration is not the current one of the ledger."""
    NOT_CHARGED = "not-charged"
    """The applied record does not list the attempt."""
    LEDGER_FULL = "ledger-full"
    """The record lists the attempt, but the ledger has no room left for it, or holds more than
    `limit`."""
    NOT_IN_LEDGER = "not-in-ledger"
    """The record lists the attempt, but the ledger does not."""


# ------------------------------------------------------------------ stored bytes


def encode_row(row: LedgerRow) -> bytes:
    """Return the canonical bytes: equal rows have equal bytes."""
    return _encoder.encode(row)


def decode_row(data: bytes) -> LedgerRow:
    """Decode stored bytes; refuse any that `encode_row` would not write for a reachable row.

    Raises:
        msgspec.DecodeError: malformed, another format version, out of limits, not canonical, or a
            row that no transition leads to (ValidationError). The node must stop.

    """
    if len(data) > MAX_ROW_BYTES:
        raise msgspec.DecodeError(f"a ledger row has at most {MAX_ROW_BYTES} bytes")
    row = _decoder.decode(data)
    error = _row_error(row)
    if error is not None:
        raise msgspec.ValidationError(f"a stored ledger row {error}")
    if _encoder.encode(row) != data:
        raise msgspec.ValidationError("a stored ledger row is not in its canonical encoding")
    return row


def _row_error(row: LedgerRow) -> str | None:
    if row.current is None:
        if row.proved is not None or row.ids:
            return "keeps a proof or attempts without a current registration"
        return None
    if row.floor != row.current.birth_era + 1:
        return "has a floor other than its current registration's birth era + 1"
    if len(set(row.ids)) != len(row.ids):
        return "lists an attempt twice"
    return None


# ------------------------------------------------------------------ transitions


def apply_outcome(
    rules: Rules, record_id: bytes, row: LedgerRow | None, outcome: RecordOutcome
) -> tuple[LedgerRow | None, LedgerAlarm | None]:
    """Return the row after one applied command; None stands for a row that is not stored."""
    before = row or NO_ROW
    after, alarm = _apply_outcome(rules, record_id, before, outcome)
    return (row if after is before else after), alarm


def _apply_outcome(
    rules: Rules, record_id: bytes, row: LedgerRow, outcome: RecordOutcome
) -> Updated:
    done = outcome.status is OutcomeStatus.DONE
    match outcome:
        case ChargeOutcome():
            grant = outcome.grant
            if grant is None or not (done or outcome.status is OutcomeStatus.REPLAYED):
                return row, None
            return on_charge(rules, row, grant.registration_id, grant.era, outcome.attempt_id)
        case ProveOutcome():
            grant = outcome.grant
            if grant is None or not done:
                return row, None
            proof = Proved(grant.era, outcome.attempt_id, outcome.signature)
            return on_prove(rules, row, grant.registration_id, proof)
        case RegisterOutcome() | UndoOutcome():
            return row, None
        case ActivateOutcome(_, registration, _, _, birth_era, request, proof_key):
            if not done:
                return row, None
            activated = Current(registration, birth_era, request, proof_key)
            return on_activate(rules, record_id, row, activated)
        case ExpireOutcome() | PurgeOutcome():
            return (_without_current(row) if done else row), None
        case DeleteOutcome(_, era):
            is_final = done and outcome.undo_until_ms is None
            return (_without_current(row, era) if is_final else row), None
        case _ as unreachable:
            assert_never(unreachable)


def on_activate(
    rules: Rules, record_id: bytes, row: LedgerRow, activated: Current, *, complete: bool = True
) -> Updated:
    """Make a registration the current one, with no attempts, unless it has been replaced before.

    A ledger that is not `complete` also accepts a registration from before the last restore,
    because it may be the restored one. Such a ledger gives no shares until `ledger_merge.merge` has
    decided that.
    """
    if row.current is not None and row.current.registration_id == activated.registration_id:
        return row, None
    if not id_matches(record_id, activated) or activated.birth_era + 1 >= MAX_COUNTER:
        return row, LedgerAlarm.ACTIVATE_UNBOUND
    if activated.birth_era < row.floor:
        return row, LedgerAlarm.ACTIVATE_BELOW_FLOOR
    if complete and not rules.in_epoch(activated.birth_era):
        return row, LedgerAlarm.OTHER_EPOCH
    return LedgerRow(activated.birth_era + 1, activated, None, ()), None


def on_charge(
    rules: Rules, row: LedgerRow, registration: bytes, era: int, attempt_id: bytes
) -> Updated:
    """Add an attempt charged to `registration` in the record's `era`, within the limit."""
    if row.current is None or row.current.registration_id != registration:
        return row, LedgerAlarm.CHARGE_OF_ANOTHER
    if row.proved is not None and era <= row.proved.era:
        return row, LedgerAlarm.CHARGE_NOT_NEWER
    return _add_attempts(rules, row, (attempt_id,))


def on_prove(rules: Rules, row: LedgerRow, registration: bytes, proof: Proved) -> Updated:
    """Reset the row's attempts if the proof is valid for `current` and newer than the last one."""
    current = row.current
    if current is None or current.registration_id != registration:
        return row, LedgerAlarm.PROVE_OF_ANOTHER
    if row.proved is not None and proof.era <= row.proved.era:
        return row, LedgerAlarm.PROVE_NOT_NEWER
    if not proof_verifies(rules, current, proof):
        return row, LedgerAlarm.PROVE_UNVERIFIED
    if not rules.in_epoch(proof.era):
        return row, LedgerAlarm.OTHER_EPOCH
    return LedgerRow(row.floor, current, proof, ()), None


def on_snapshot(
    rules: Rules,
    record_id: bytes,
    row: LedgerRow | None,
    record: Record | None,
    *,
    complete: bool = True,
) -> tuple[LedgerRow | None, LedgerAlarm | None]:
    """Return the row after a snapshot with this record, and the first alarm.

    Call it for every record of the shard, and with None for every row without a record.
    """
    before = row or NO_ROW
    alarm = None
    record = record and shown(record)
    if record is None:
        after = _without_current(before)
    elif record.active is None:
        pending = record.pending
        after = _without_current(before, record.era if pending is None else pending.birth_era)
    else:
        after, alarm = _apply_active(
            rules, record_id, before, record, record.active, complete=complete
        )
    return (row if after is before else after), alarm


def _apply_active(
    rules: Rules,
    record_id: bytes,
    row: LedgerRow,
    record: Record,
    active: Registration,
    *,
    complete: bool,
) -> Updated:
    last = record.last_proof
    row, alarm = on_activate(rules, record_id, row, Current.of(active), complete=complete)
    alarms = [alarm]
    known = row.proved and (row.proved.era, row.proved.attempt_id)
    if last is not None and known != (last.era, last.attempt_id):
        proof = Proved(last.era, last.attempt_id, last.signature)
        row, alarm = on_prove(rules, row, active.registration_id, proof)
        alarms.append(alarm)
    if row.current is not None and row.current.registration_id == active.registration_id:
        row, alarm = _add_attempts(rules, row, record.attempts)
        alarms.append(alarm)
    return row, next((alarm for alarm in alarms if alarm is not None), None)


def _add_attempts(rules: Rules, row: LedgerRow, attempts: tuple[bytes, ...]) -> Updated:
    new = [attempt for attempt in dict.fromkeys(attempts) if attempt not in row.ids]
    free = max(0, rules.limit - len(row.ids))
    alarm = LedgerAlarm.LEDGER_FULL if len(new) > free else None
    if not new[:free]:
        return row, alarm
    return LedgerRow(row.floor, row.current, row.proved, (*row.ids, *new[:free])), alarm


def _without_current(row: LedgerRow, floor: int = 0) -> LedgerRow:
    """End the current registration, and bar any that began in an era below `floor`."""
    if row.current is None and floor <= row.floor:
        return row
    return LedgerRow(max(row.floor, floor), None, None, ())


# ------------------------------------------------------------------ checks


def id_matches(record_id: bytes, current: Current) -> bool:
    """Whether the registration id is the one computed from the other fields."""
    computed = registration_id(record_id, current.birth_era, current.request, current.proof_key)
    return hmac.compare_digest(computed, current.registration_id)


def proof_verifies(rules: Rules, current: Current, proof: Proved) -> bool:
    """Whether the proof was signed with the proof key of `current`."""
    message = prove_message(rules.cluster_id, current.registration_id, proof.era, proof.attempt_id)
    return verified(current.proof_key, message, proof.signature)


def share_refusal(
    rules: Rules,
    row: LedgerRow | None,
    record: Record | None,
    registration: bytes,
    attempt_id: bytes,
) -> ShareRefusal | None:
    """Return why this node must not give its share for an attempt, or None if it may.

    Args:
        rules: the cluster's settings.
        row: the account's *durable* ledger row.
        record: the account's record as this node has applied it.
        registration: the registration that the request names.
        attempt_id: computed from the OPAQUE message KE1 that will be evaluated.

    """
    if record is None or record.active is None or record.active.registration_id != registration:
        return ShareRefusal.NOT_ACTIVE
    if row is None or row.current is None or row.current.registration_id != registration:
        return ShareRefusal.NOT_CURRENT
    if attempt_id not in record.attempts:
        return ShareRefusal.NOT_CHARGED
    if len(row.ids) > rules.limit:
        return ShareRefusal.LEDGER_FULL
    if attempt_id in row.ids:
        return None
    full = len(row.ids) == rules.limit
    return ShareRefusal.LEDGER_FULL if full else ShareRefusal.NOT_IN_LEDGER
