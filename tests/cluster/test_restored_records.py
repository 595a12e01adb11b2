"""A restore leaves few guesses, and nothing of an earlier life gives more (restore.md)."""

from itertools import permutations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.state_machine import ledger
from cluster.state_machine.ledger import NO_ROW, LedgerAlarm, LedgerRow
from cluster.state_machine.ledger_merge import merge, row_error
from cluster.state_machine.record import Rules, apply, decode_record, encode_record, state_of
from cluster.state_machine.restore import (
    Ending,
    derived_row,
    ended,
    guesses_after_restore,
    restored,
    successor_error,
)
from cluster.types import EPOCH_SPAN, MAX_EPOCH
from tests.support.cluster.record_kit import (
    CLUSTER,
    FULL,
    ID,
    LIMIT,
    RULES,
    A,
    B,
    Registrant,
    S,
    active,
    att,
    charge,
    current,
    delete,
    expire,
    locked,
    pending_b,
    proof,
    proven,
    registration,
    run,
    tombstone,
)

LIFE = Rules(CLUSTER, LIMIT, 7)
FIRST = LIFE.first_era
ROW = derived_row(restored(LIFE, 3, active()))
STEPS = st.lists(
    st.sampled_from(["register", "activate", "prove", "expire", "delete", 1, 2, 8, 99]), max_size=8
)


def states(rules, record, steps, phones):
    """The record after each step; a number is that many guesses."""
    for step in steps:
        era, version = (record.era, record.version) if record else (rules.first_era,) * 2
        commands = []
        if step == "register":
            phone = Registrant(str(version), era)
            commands = [phones.setdefault(phone.id, phone).register()]
        elif step == "activate" and record.pending:
            commands = [phones[record.pending.registration_id].activate()]
        elif step == "prove" and record.attempts:
            commands = [phones[record.active.registration_id].prove(era, record.attempts[-1])]
        elif step in ("expire", "delete"):
            commands = [expire(era) if step == "expire" else delete(era)]
        elif isinstance(step, int):
            commands = [charge(era, (version, n)) for n in range(min(step, rules.limit))]
        record = run(*commands, record=record, rules=rules)
        yield record


@settings(max_examples=100, deadline=None)
@given(limit=st.sampled_from([1, 2, 3, 6, 10, 100]), lives=st.tuples(STEPS, STEPS, STEPS))
def test_every_reachable_record_restores_to_a_valid_one_with_at_most_three_guesses(limit, lives):
    rules, record, phones = Rules(CLUSTER, limit), active(), {A.id: A}
    for epoch, steps in zip((1, 358, MAX_EPOCH), lives, strict=True):
        history = [record, *states(rules, record, steps, phones)]
        old, rules = history[-1], Rules(CLUSTER, limit, epoch)
        assert not any(successor_error(CLUSTER, earlier, old) for earlier in history)

        record = restored(rules, guesses_after_restore(limit), old)

        row = derived_row(record)
        assert decode_record(encode_record(record)) == record
        assert ledger.decode_row(ledger.encode_row(row)) == row
        assert ledger.on_snapshot(rules, ID, row, record) == (row, None)
        assert (record.active, record.pending, record.last_proof) == (old.active, None, None)
        assert old.version < rules.first_era <= record.era
        (state, had), (now, left) = state_of(old, limit), state_of(record, limit)
        assert now is state
        if old.active:
            assert left == min(had, 3, max(1, limit // 3))
            assert left + sum(any(each[:31]) for each in record.attempts) <= 3


@pytest.mark.parametrize(("used", "kept"), [(7, []), (9, [7, 8]), (10, [7, 8, 9])])
def test_forged_attempts_in_a_backup_allow_no_extra_guesses(used, kept):
    record = restored(LIFE, 3, active(*range(used)))
    row = derived_row(record)
    assert [n for n in FULL if not ledger.share_refusal(LIFE, row, record, A.id, att(n))] == kept


@pytest.mark.parametrize(
    "forged",
    [
        active(*range(7), bytes(32)),
        replace(active(), attempts=tuple(map(att, range(50)))),
        replace(active(), era=EPOCH_SPAN - 1, version=EPOCH_SPAN),
    ],
    ids=["a made-up id", "too long a list", "a version beyond its epoch"],
)
def test_a_record_from_a_forged_log_does_not_prevent_the_restore(forged):
    record = restored(LIFE, 3, forged)
    assert decode_record(encode_record(record)) == record
    assert 7 <= len(record.attempts) <= LIMIT
    assert record.version < FIRST + EPOCH_SPAN // 2


@pytest.mark.parametrize(
    "command", [B.register(), B.activate(), charge(1, 0), A.prove(1, att(9)), expire(1), delete(1)]
)
def test_no_command_of_the_earlier_life_has_an_effect(command):
    record = restored(LIFE, 3, pending_b(*FULL))
    assert run(command, record=record, rules=LIFE) is record


def test_only_a_late_proof_of_the_new_life_gets_the_key():
    record = restored(LIFE, 3, proven())
    record = run(charge(FIRST, "x"), A.prove(FIRST, att("x")), record=record, rules=LIFE)
    for era in (1, 2, FIRST - 1, FIRST, FIRST + 2):
        outcome = apply(LIFE, record, A.prove(era, att(0)))[1]
        assert outcome.status is (S.SAME if era == FIRST else S.SUPERSEDED)


def test_an_absent_account_is_in_the_first_era():
    assert apply(LIFE, None, A.register())[1].status is S.STALE
    assert run(Registrant("new", FIRST).register(), rules=LIFE).version == FIRST + 1


@pytest.mark.parametrize(
    ("record", "ending", "state"),
    [
        (active(), Ending(2, locked=True), "locked"),
        (active(), Ending(2, locked=False), "none"),
        (locked(), Ending(3, locked=False), "none"),
        (None, Ending(2, locked=True), "locked"),
        (proven(), Ending(2, locked=True), "active"),
    ],
)
def test_a_lock_or_deletion_after_the_backup_applies_to_the_restored_record(record, ending, state):
    after = decode_record(encode_record(restored(LIFE, 3, ended(record, ending, LIMIT))))
    assert state_of(after, LIMIT).state == state


@pytest.mark.parametrize("era", [5, FIRST - 1, FIRST + EPOCH_SPAN])
def test_a_proof_or_registration_of_another_life_changes_no_ledger(era):
    refused = (ROW, LedgerAlarm.OTHER_EPOCH)
    assert ledger.on_prove(LIFE, ROW, A.id, proof(A, era, 0)) == refused
    assert ledger.on_activate(LIFE, ID, ROW, current(Registrant("other", era))) == refused
    assert row_error(LIFE, ID, replace(ROW, proved=proof(A, era, 0), ids=()))


def test_a_proof_of_the_new_life_resets_its_ledgers_and_not_those_of_the_old_one():
    new = proof(A, FIRST + 1, 0)
    assert ledger.on_prove(LIFE, ROW, A.id, new)[0].ids == ()
    assert ledger.on_prove(RULES, ROW, A.id, new)[0] is ROW


def test_only_an_incomplete_ledger_takes_an_old_registration_from_a_snapshot():
    record = restored(LIFE, 3, active())
    assert ledger.on_snapshot(LIFE, ID, None, record) == (None, LedgerAlarm.OTHER_EPOCH)
    assert ledger.on_snapshot(LIFE, ID, None, record, complete=False) == (ROW, None)


def test_a_merge_keeps_an_old_registration_only_if_every_other_seat_names_it():
    emptied, left_behind = replace(ROW, ids=()), LedgerRow(2, current(B), None, ())
    assert merge(LIFE, emptied, [emptied, emptied, ROW]) == ROW
    for honest in (ROW, NO_ROW, None):
        for others in permutations([left_behind, left_behind, honest]):
            assert merge(LIFE, left_behind, others).current is None


def later(record, **changes):
    return replace(record, version=99, **changes)


@pytest.mark.parametrize(
    ("older", "newer", "why"),
    [
        (active(1, 2), active(1), "went back"),
        (active(1), active(2), "went back"),
        (active(*FULL), later(active()), "lost attempts"),
        (active(*FULL), later(active(), era=2), "without a valid proof"),
        (active(), later(proven(), era=3, last_proof=replace(proven().last_proof, era=2)), "proof"),
        (locked(), later(active(), era=9), "had ended"),
        (tombstone(), later(active(), era=9), "had ended"),
        (active(), later(proven(), active=replace(registration(A), sealed=bytes(340))), "altered"),
    ],
)
def test_a_forged_record_is_detected_by_comparison_with_an_older_backup(older, newer, why):
    assert why in successor_error(CLUSTER, older, newer)
