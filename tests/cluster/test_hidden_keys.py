"""What a hidden key keeps, in the record, in a ledger and across a restore (deletion.md)."""

from itertools import permutations

import pytest
from msgspec.structs import replace

from cluster.state_machine import ledger
from cluster.state_machine.commands import Attributed, SignIn
from cluster.state_machine.endings import ENTRY, Journal, count_entries
from cluster.state_machine.record import (
    HiddenRecord,
    Rules,
    apply,
    decode_record,
    encode_record,
    shown,
    state_of,
)
from cluster.state_machine.restore import (
    Ending,
    Hiding,
    derived_row,
    ended,
    restored,
    successor_error,
)
from cluster.vault_backup.ended_list import unpack, vote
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
    hidden,
    hidden_with_pending,
    hide,
    proven,
    run,
    undone,
)

C = Registrant("c", era=3)
WEEK_MS = 7 * 86_400_000
LIFE = Rules(CLUSTER, LIMIT, epoch=7, restored_at=1000)


def guess(era, number, auth_time):
    return Attributed(charge(era, number), 0, None, SignIn(auth_time, 2))


def test_a_deletion_and_its_undo_do_not_unblock_a_sign_in():
    record = run(guess(1, 1, 100), guess(1, 2, 100), hide(1), A.undo(2), record=active())
    assert apply(RULES, record, guess(3, 3, 100))[1].status is S.SIGN_IN_REQUIRED
    record = run(guess(3, 3, 200), A.prove(3, att(3)), hide(4), A.undo(5), record=record)
    assert apply(RULES, record, guess(6, 4, 100))[1].status is S.SIGN_IN_REQUIRED
    assert apply(RULES, record, guess(6, 4, 200))[1].guesses_remaining == LIMIT - 1


def test_a_later_deletion_leaves_the_time_of_a_hidden_key_alone():
    after, outcome = apply(RULES, hidden_with_pending(), hide(3, time_ms=9000))
    assert (after.hidden, after.pending) == (hidden().hidden, None)
    assert outcome.undo_until_ms == 5000 + WEEK_MS


def test_a_purge_keeps_a_pending_registration_that_the_ledger_then_accepts():
    record, row = hidden_with_pending(), derived_row(hidden())
    for command in (A.purge(3), C.activate()):
        record, outcome = apply(RULES, record, command)
        row, alarm = ledger.apply_outcome(RULES, ID, row, outcome)
        assert (outcome.status, alarm) == (S.DONE, None)
    assert row.current == current(C)


@pytest.mark.parametrize(
    ("before", "command"),
    [(hidden(), A.purge(3)), (hidden(), delete(3)), (active(*FULL), hide(1))],
    ids=["purged", "deleted finally", "exhausted"],
)
@pytest.mark.parametrize("forged", [hidden(), undone()], ids=["hidden", "undone"])
def test_no_snapshot_brings_an_erased_key_back_into_a_ledger(before, command, forged):
    row, _ = ledger.apply_outcome(RULES, ID, derived_row(before), apply(RULES, before, command)[1])
    row, alarm = ledger.on_snapshot(RULES, ID, row, forged)
    assert (row.current, alarm) == (None, ledger.LedgerAlarm.ACTIVATE_BELOW_FLOOR)


# ------------------------------------------------------------------ restores


def listed(*commands):
    """The entries of a node that applies these commands to `proven()`."""
    journal, record = Journal(), proven()
    for index, command in enumerate(commands, start=1):
        after, _ = apply(RULES, record, command)
        if after is record:
            journal.note_deleted_again(index, ID, record)
        else:
            journal.note(index, ID, record, after, moved=False)
        record = after
    return [entry for _, entry in unpack(journal.since(0), moves=True)]


@pytest.mark.parametrize(
    ("commands", "entry"),
    [
        ([], Hiding(3, A.id, 5000)),
        ([hide(3)], Hiding(3, A.id, 5000)),
        ([C.register(), hide(3, 9000)], Hiding(3, A.id, 5000)),
        ([A.undo(3)], Hiding(3, A.id, 5000)),
        ([A.undo(3), hide(4, 9000)], Hiding(5, A.id, 9000)),
        ([A.purge(3)], Ending(4, locked=False)),
        ([delete(3)], Ending(4, locked=False)),
        ([C.register(), C.activate()], Ending(4, locked=False)),
        ([A.undo(3), *(charge(4, n + 1) for n in FULL), expire(4)], Ending(5, locked=True)),
    ],
)
def test_a_node_lists_the_last_ending_of_a_key_that_was_hidden(commands, entry):
    assert listed(hide(2), *commands) == [entry]


def test_a_list_that_ends_within_an_entry_is_refused():
    journal = Journal()
    journal.note(1, ID, proven(), hidden(), moved=False)
    entries = journal.since(0)
    assert count_entries(entries * 2) == 2
    for size in (1, ENTRY.size, len(entries) - 1):
        with pytest.raises(ValueError, match="incomplete"):
            count_entries(entries[:size])


def after_restore(record, *entries):
    """The account's state after a restore, if each seat has listed one of these entries."""
    results = set()
    for order in permutations(entries):
        agreed = vote((seat, ID, entry) for seat, entry in enumerate(order)).get(ID)
        old = record if agreed is None else ended(record, agreed, LIMIT)
        results.add(encode_record(restored(LIFE, 3, old)))
    (stored,) = results  # Every founder must compute the same bytes.
    new = decode_record(stored)
    if isinstance(new, HiddenRecord):
        return f"hidden since {new.hidden.deleted_ms}"
    return state_of(new, LIMIT).state


HID, HID_AGAIN, HID_OTHER = Hiding(3, A.id, 5000), Hiding(5, A.id, 9000), Hiding(9, B.id, 9000)
FINAL, LOCK = Ending(4, locked=False), Ending(4, locked=True)
FORGED = replace(undone(), era=1000, version=2000)
LIES = [
    *(Ending(era, locked) for era in (1, 3, 4, 999) for locked in (False, True)),
    *(Hiding(era, key, at) for era in (1, 3, 999) for key in (A.id, B.id) for at in (0, 2**46)),
]


@pytest.mark.parametrize(
    ("record", "entries", "state"),
    [
        (proven(), [HID], "active"),
        (proven(), [HID, HID], "hidden since 5000"),
        (proven(), [HID, HID_AGAIN, HID_AGAIN], "hidden since 9000"),
        (proven(), [HID, HID, FINAL], "hidden since 5000"),
        (proven(), [HID, HID, FINAL, FINAL], "none"),
        (proven(), [HID, FINAL], "none"),
        (proven(), [HID_OTHER, HID_OTHER], "none"),
        (proven(), [HID, HID, LOCK, HID_OTHER], "locked"),
        (active(*FULL), [HID, HID], "none"),
        (None, [HID, HID], "none"),
        (hidden(), [], "hidden since 5000"),
        (hidden(), [HID, FINAL], "hidden since 5000"),
        (hidden(), [FINAL, FINAL], "none"),
        (hidden(), [HID_AGAIN, HID_AGAIN], "hidden since 9000"),
        (undone(), [HID, HID], "active"),
        (undone(), [HID, Ending(999, locked=True)], "active"),
        (undone(), [HID_AGAIN, HID_AGAIN], "hidden since 9000"),
        (FORGED, [LOCK, LOCK], "locked"),
        (FORGED, [HID_OTHER, HID_OTHER], "none"),
    ],
)
def test_a_restore_hides_only_the_key_that_two_seats_name(record, entries, state):
    assert after_restore(record, *entries) == state


@pytest.mark.parametrize(
    ("record", "honest", "states"),
    [
        (proven(), [HID, HID], {"hidden since 5000"}),
        (undone(), [HID, HID], {"active"}),
        (proven(), [HID, FINAL, FINAL], {"none"}),
        (FORGED, [LOCK, LOCK, HID_OTHER], {"locked", "none"}),
    ],
)
def test_one_lying_seat_changes_nothing_that_two_seats_have_listed(record, honest, states):
    assert {after_restore(record, *honest, lie) for lie in LIES} <= states


@pytest.mark.parametrize("record", [hidden(), hidden_with_pending(), undone()])
def test_a_restore_leaves_a_hidden_or_undone_key_three_guesses(record):
    new = decode_record(encode_record(restored(LIFE, 3, record)))
    assert type(new) is type(record)
    back = run(A.undo(new.era), record=new, rules=LIFE)
    assert state_of(back, LIMIT).guesses_remaining == 3
    assert derived_row(new) == ledger.LedgerRow(1, current(A), None, back.attempts)


def test_a_restore_gives_a_hidden_key_a_new_week():
    assert LIFE.undo_until_ms(5000) == 1_000_000 + WEEK_MS
    assert LIFE.undo_until_ms(2_000_000) == 2_000_000 + WEEK_MS


def test_honest_deletions_and_undos_contradict_no_earlier_backup():
    history = [proven()]
    commands = hide(2), C.register(), hide(3), A.undo(4), charge(5, 2), A.prove(5, att(2))
    for command in (*commands, hide(6), A.undo(7), hide(8), A.purge(9)):
        history.append(run(command, record=history[-1]))
        assert history[-1] != history[-2]
        assert not any(successor_error(CLUSTER, older, history[-1]) for older in history)


def later(record, **changes):
    return replace(record, version=99, **changes)


@pytest.mark.parametrize(
    ("older", "newer", "why"),
    [
        (proven(), later(undone(), attempts=()), "lost attempts"),
        (hidden(), later(undone(), attempts=()), "lost attempts"),
        (hidden(), later(shown(hidden())), "within an era"),
        (proven(), later(undone(), list_era=4, last_proof=None), "without a valid proof"),
        (run(A.prove(4, att(1)), record=undone()), later(undone(), era=9), "without a valid proof"),
        (run(A.purge(3), record=hidden()), later(hidden(), era=9), "had ended"),
        (run(delete(3), record=hidden()), later(undone(), era=9), "had ended"),
    ],
)
def test_a_forged_deletion_or_undo_contradicts_an_earlier_backup(older, newer, why):
    assert why in successor_error(CLUSTER, older, decode_record(encode_record(newer)))
