"""Proof keys that are refused, the limits of counting, and records that must stop a node."""

from __future__ import annotations

import msgspec
import pytest

from cluster.state_machine.commands import Activate, Prove
from cluster.state_machine.record import (
    MAX_LIMIT,
    Rules,
    apply,
    era_has_passed,
    ids_match,
    is_last_proof,
    no_records,
    state_of,
)
from cluster.types import MAX_COUNTER, InvariantError
from tests.support.cluster.record_kit import (
    CLUSTER,
    FULL,
    ID,
    LIMIT,
    OTHER_ID,
    RULES,
    WEAK_KEY,
    A,
    B,
    Registrant,
    S,
    active,
    att,
    charge,
    delete,
    expire,
    h,
    locked,
    locked_with_pending,
    pending_b,
    proven,
    run,
    tombstone,
)

# ------------------------------------------------------------------ proof keys


@pytest.mark.parametrize(
    "key",
    [
        bytes(32),
        b"\x01" + bytes(31),
        b"\xec" + b"\xff" * 30 + b"\x7f",
        b"\xed" + b"\xff" * 30 + b"\x7f",
        b"\xff" * 32,
        b"\x02" + bytes(31),
    ],
    ids=["order 4", "identity", "order 2", "not canonical", "all ones", "no point"],
)
def test_a_weak_or_invalid_proof_key_is_rejected(key):
    command = msgspec.structs.replace(A.register(), proof_key=key)
    assert apply(RULES, None, command)[1].status is S.REJECTED


# ------------------------------------------------------------------ limits and broken states


@pytest.mark.parametrize("limit", [1, 2, MAX_LIMIT])
def test_the_limit_is_the_number_of_guesses(limit):
    rules = Rules(CLUSTER, limit)
    record = run(A.register(), A.activate(), rules=rules)
    statuses = []
    for n in range(limit + 2):
        record, outcome = apply(rules, record, charge(1, n))
        statuses.append((outcome.status, outcome.guesses_remaining))
    assert statuses == [
        *((S.DONE, limit - 1 - n) for n in range(limit)),
        (S.EXHAUSTED, 0),
        (S.EXHAUSTED, 0),
    ]


@pytest.mark.parametrize("limit", [-1, 0, MAX_LIMIT + 1])
def test_a_limit_out_of_range_is_refused(limit):
    with pytest.raises(ValueError, match=r"limit in cluster\.json"):
        Rules(CLUSTER, limit)


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (None, ("none", None)),
        (run(A.register()), ("none", None)),
        (tombstone(), ("none", None)),
        (active(), ("active", LIMIT)),
        (active(1, 2, 3), ("active", LIMIT - 3)),
        (active(*FULL), ("exhausted", 0)),
        (locked(), ("locked", 0)),
        (locked_with_pending(), ("locked", 0)),
        (run(B.activate(), record=locked_with_pending()), ("active", LIMIT)),
    ],
)
def test_state_of_returns_the_state_of_the_account(record, expected):
    assert tuple(state_of(record, LIMIT)) == expected


def test_only_the_attempt_and_the_era_of_the_last_proof_match_it():
    record = proven()
    last = record.last_proof
    assert is_last_proof(record, last.attempt_id, last.era)
    assert not is_last_proof(record, bytes(32), last.era)
    assert not is_last_proof(record, last.attempt_id, last.era + 1)
    assert not is_last_proof(active(), last.attempt_id, last.era)


def test_no_proof_is_late_without_an_active_registration():
    records = proven(), tombstone(), locked()
    assert [era_has_passed(RULES, each, 1) for each in records] == [True, False, False]


LAST = MAX_COUNTER - 1


@pytest.mark.parametrize(
    "command",
    [Registrant("z", era=3).register(), charge(3, 2), A.prove(3, att(1)), delete(3)],
    ids=lambda c: type(c).__name__,
)
def test_a_version_that_would_reach_2_to_53_stops_the_node(command):
    record = msgspec.structs.replace(active(1), version=LAST, era=3)
    with pytest.raises(InvariantError, match="version of a record"):
        apply(RULES, record, command)


def test_an_era_that_would_reach_2_to_53_stops_the_node():
    for command in (A.prove(LAST, att(1)), delete(LAST), expire(LAST)):
        record = msgspec.structs.replace(active(*FULL), version=LAST - 1, era=LAST)
        with pytest.raises(InvariantError, match="era of a record"):
            apply(RULES, record, command)
    record = msgspec.structs.replace(run(A.register()), version=LAST - 1, era=LAST)
    with pytest.raises(InvariantError, match="era of a record"):
        apply(RULES, record, A.activate())


@pytest.mark.parametrize(
    "change",
    [{"birth_era": 1}, {"request": h("x")}, {"proof_key": B.key}, {"registration_id": h("y")}],
    ids=lambda c: next(iter(c)),
)
def test_a_stored_registration_with_a_mismatched_id_is_never_used(change):
    def spoil(registration):
        return msgspec.structs.replace(registration, **change)

    rid = change.get("registration_id", A.id)
    key_holder = B if "proof_key" in change else A
    pending = msgspec.structs.replace(run(A.register()), era=1, version=2)
    pending = msgspec.structs.replace(pending, pending=spoil(pending.pending))
    record = msgspec.structs.replace(active(1), era=5, version=9)
    record = msgspec.structs.replace(record, active=spoil(record.active))
    assert not ids_match(ID, pending)
    assert not ids_match(ID, record)
    for state, command in (
        (pending, Activate(ID, rid, key_holder.activate().signature)),
        (record, charge(5, 2)),
        (record, charge(5, 1)),
        (record, Prove(ID, rid, 5, att(1), key_holder.prove(5, att(1)).signature)),
    ):
        with pytest.raises(InvariantError, match="does not match"):
            apply(RULES, state, command)


def test_a_record_under_another_record_id_is_not_bound():
    assert ids_match(ID, pending_b())
    assert not ids_match(OTHER_ID, pending_b())
    assert ids_match(OTHER_ID, tombstone())


def test_a_command_that_leads_to_an_unreachable_record_stops_the_node():
    record = msgspec.structs.replace(active(), version=LAST - 1, era=LAST - 1)
    with pytest.raises(InvariantError, match="no more versions than eras"):
        apply(RULES, record, delete(LAST - 1))


@pytest.mark.parametrize(
    ("record", "command", "state"),
    [
        (None, A.register(), "pending"),
        (run(A.register()), A.register(), "pending"),
        (active(), A.register(), "active"),
        (None, B.register(), ""),
        (None, msgspec.structs.replace(A.register(), proof_key=WEAK_KEY), ""),
        (active(), msgspec.structs.replace(A.register(), sealed=bytes(340)), ""),
    ],
)
def test_a_register_names_the_state_of_its_registration_unless_it_is_refused(
    record, command, state
):
    assert apply(RULES, record, command)[1].state == state


def test_a_command_without_effect_names_no_registration():
    refused, early = (apply(RULES, active(), each)[1] for each in (B.activate(), expire(1)))
    assert (refused.birth_era, refused.request, refused.proof_key) == (0, b"", b"")
    assert early.registration_id == b""


def test_an_account_without_a_key_has_no_guesses():
    assert apply(RULES, locked(), charge(2, 1))[1].guesses_remaining == 0


def test_a_key_that_was_proven_earlier_can_be_locked():
    record = run(*(charge(2, n) for n in range(1, LIMIT + 1)), expire(2), record=proven())
    assert state_of(record, LIMIT).state == "locked"


def test_the_count_of_each_state_begins_at_zero():
    assert set(no_records().values()) == {0}
