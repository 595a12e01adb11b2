"""Each bound of state-machine.md and restore.md that a history shows, from both of its sides.

A test makes histories that differ in one value, and names the values that the checkers accept.
"""

from __future__ import annotations

import pytest

from chaos.checkers import FinalState, judge
from chaos.checkers.model import ModelState
from chaos.history import Seen
from chaos.sim.sign_ins import SignInModel
from cluster.state_machine.commands import Attributed, Charge, ChargeOutcome, OutcomeStatus, SignIn
from tests.support.chaos.checker_kit import LIMIT, ScriptedHistory, name, seen

FIRST = 7 * 2**40
"""The first era after a restore."""
RESTORED = ModelState(FIRST + 9, FIRST + 2, name("key"), attempts=frozenset(map(name, "xy")))
ANSWERS = ("key", "superseded", "sign-in-required", "proof-rejected")


def accepted(values, history, first=None, limit=LIMIT, **options):
    def passes(story):
        restored = first and {"alice": first}
        return not judge(story.events, story.testimony, FinalState(), limit, restored, **options)

    return [each for each in values if passes(history(each))]


def guessed(count, limit=LIMIT):
    """Era 1, version 2 + count, with the attempts "0", "1" and so on."""
    story = ScriptedHistory().enrolled()
    for number in range(count):
        story.guessed(str(number), max(0, limit - 1 - number), 3 + number)
    return story


def logged_in(story, era, version, registration="key"):
    named = {"era": era, "registration": registration}
    story.guessed(f"login {era}", LIMIT - 1, version + 1, **named)
    return story.proved(f"login {era}", version + 2, **named)


def second_key():
    """The key "new" was born in era 2. The record has era 5, version 10 and the attempt "open"."""
    story = ScriptedHistory().enrolled().deleted(1, 3).enrolled("new", era=2, version=3)
    story = logged_in(logged_in(story, 3, 5, "new"), 4, 7, "new")
    return story.guessed("open", LIMIT - 1, 10, era=5, registration="new")


def put(story, era, version, registration="new", **asked):
    asked |= {"registration_id": name(registration), "era": era}
    state = "active" if asked.get("activates") else "pending"
    return story.did("register", asked, {"state": state, "receipt": seen(version)})


def activated(story, era, version):
    asked = {"registration_id": name("new"), "era": era}
    return story.did("activate", asked, {"receipt": seen(version)})


def proof(story, answer, attempt, era, registration="new", **asked):
    asked |= {"attempt_id": name(attempt), "era": era, "registration_id": name(registration)}
    if answer == "key":
        return story.did("prove", asked, {})
    return story.did("prove", asked, {"code": answer}, phase="fail")


# ---------------------------------------------------------------- Record


@pytest.mark.parametrize(
    ("history", "state", "remaining", "keys", "counters"),
    [
        (ScriptedHistory, "none", None, ("",), (0, 0)),
        (lambda: put(ScriptedHistory(), 0, 1), "none", None, ("", "new"), (0, 1)),
        (lambda: guessed(0), "active", 3, (), (1, 2)),
        (lambda: guessed(1), "active", 2, (), (1, 3)),
        (lambda: guessed(1).proved("0", 4), "active", 3, (), (2, 4)),
        (lambda: guessed(3), "locked", 0, ("",), (2, 6)),
        (lambda: guessed(0).deleted(1, 3, final=True), "none", None, ("",), (2, 3)),
    ],
    ids=["absent", "Register", "Activate", "Charge", "Prove", "Expire", "Delete"],
)
def test_era_and_version_rise_by_exactly_one(history, state, remaining, keys, counters):
    near = [(counters[0] + a, counters[1] + b) for a in (-1, 0, 1) for b in (-1, 0, 1)]
    found = accepted(near, lambda said: history().looked(state, remaining, *said, *keys))
    assert found == [counters]


@pytest.mark.parametrize("limit", [1, 3, 100])
def test_only_a_full_list_refuses_a_guess_and_is_locked(limit):
    def counts(then):
        values = (limit - 1, limit, limit + 1)
        return accepted(values, lambda n: then(guessed(n, limit), n), limit=limit)

    assert counts(lambda story, _: story) == [limit - 1, limit]
    assert counts(lambda story, n: story.looked("active", limit - n, 1, 2 + n)) == [limit - 1]
    assert counts(lambda story, n: story.looked("exhausted", limit - n, 1, 2 + n)) == [limit]
    assert counts(lambda story, _: story.refused("next", "exhausted")) == [limit]
    assert counts(lambda story, _: story.refused("next", "locked")) == [limit]


def test_shares_are_given_for_at_most_the_limit():
    def history(count):
        story = ScriptedHistory().enrolled()
        for attempt in map(str, range(count)):
            story.refused(attempt, "lost", "unknown", "info").gave(attempt)
        return story

    assert accepted((LIMIT, LIMIT + 1), history) == [LIMIT]


# ---------------------------------------------------------------- Register, Charge, Delete


@pytest.mark.parametrize("op", ["register", "delete"])
def test_a_change_is_stale_in_every_era_but_the_records(op):
    def eras(phase, **answer):
        named = {"registration_id": name("third")} if op == "register" else {}
        return accepted(
            (4, 5, 6), lambda era: second_key().did(op, named | {"era": era}, answer, phase=phase)
        )

    assert eras("ok") == [5]
    assert eras("fail", code="stale") == [4, 6]


@pytest.mark.parametrize("first", [0, FIRST])
def test_a_put_includes_the_activation_only_in_the_first_era_of_an_epoch(first):
    def history(era):
        if era == first:
            return put(ScriptedHistory(), era, first + 2, activates=True)
        story = put(ScriptedHistory(), first, first + 1, "key").deleted(first, first + 2)
        return put(story, era, first + 4, activates=True)

    assert accepted((first, first + 1), history, ModelState(first, first)) == [first]


def test_a_guess_is_charged_only_in_the_records_era():
    found = accepted((4, 5, 6), lambda era: second_key().guessed("a", 1, 11, era, False, "new"))
    assert found == [5]


def test_only_the_attempt_of_the_last_proof_is_superseded_even_if_the_list_is_full():
    def charged(attempt):
        return second_key().guessed(attempt, 1, 11, era=5, registration="new")

    def full():
        return charged("a").guessed("b", 0, 12, era=5, registration="new")

    attempts = ("login 3", "login 4")
    assert accepted(attempts, charged) == ["login 3"]
    assert accepted(attempts, lambda each: full().refused(each, "exhausted")) == ["login 3"]
    assert accepted(attempts, lambda each: full().refused(each, "superseded")) == ["login 4"]


# ---------------------------------------------------------------- Prove


@pytest.mark.parametrize(
    ("answer", "eras"),
    [("key", [3, 4]), ("sign-in-required", [3, 4]), ("superseded", [0, 1, 2, 5, 6])],
)
def test_a_proof_is_late_after_the_birth_era_and_before_the_records_era(answer, eras):
    assert accepted(range(7), lambda era: proof(second_key(), answer, "unlisted", era)) == eras


@pytest.mark.parametrize("ending", ["proof", "lock"])
def test_a_registration_keeps_its_birth_era_while_it_is_pending(ending):
    def history(era):
        story = put(guessed(3), 1, 6)
        if ending == "proof":
            story.proved("0", 7)
        return proof(activated(story, 1, 8), "key", "unlisted", era)

    assert accepted(range(4), history) == [2]


def test_a_pending_registration_does_not_move_the_birth_era_of_the_active_one():
    def history(era):
        return proof(put(second_key(), 5, 11, "third"), "key", "unlisted", era)

    assert accepted(range(7), history) == [3, 4]


@pytest.mark.parametrize(
    ("attempt", "era", "forged", "answers"),
    [
        ("login 3", 3, False, ["key", "sign-in-required"]),
        ("login 4", 3, False, ["key", "sign-in-required"]),
        ("login 4", 4, False, ["key"]),
        ("open", 5, False, ["key"]),
        ("open", 6, False, ["superseded"]),
        ("open", 5, True, ["proof-rejected"]),
        ("open", 6, True, ["superseded"]),
        ("unlisted", 5, True, ["superseded"]),
        # A node that is behind may still see this attempt as listed.
        ("login 4", 4, True, ["superseded", "proof-rejected"]),
    ],
)
def test_each_proof_has_only_the_answers_of_its_row(attempt, era, forged, answers):
    found = accepted(ANSWERS, lambda each: proof(second_key(), each, attempt, era, forged=forged))
    assert found == answers


def test_a_late_proof_resets_nothing():
    def history(read):
        return proof(second_key(), "key", "open", 4).looked("active", *read, "new")

    assert accepted([(2, 5, 10), (2, 5, 11), (3, 5, 10), (3, 6, 11)], history) == [(2, 5, 10)]


def test_only_a_proof_of_the_active_registration_releases_its_key():
    def history(signer):
        asked = {"attempt_id": name("a"), "era": 3, "registration_id": name(signer)}
        return second_key().did("prove", asked, {"registration_id": name("new")})

    assert accepted(("key", "new"), history) == ["new"]


def test_a_deleted_key_is_not_released_but_a_node_that_is_behind_may_ask_for_a_sign_in():
    found = accepted(ANSWERS, lambda each: proof(second_key().deleted(5, 11), each, "a", 3))
    assert found == ["superseded", "sign-in-required"]


# ---------------------------------------------------------------- after a restore


@pytest.mark.parametrize("answer", ["key", "sign-in-required"])
def test_no_era_of_an_earlier_epoch_has_passed(answer):
    found = accepted(
        range(-1, 3), lambda n: proof(ScriptedHistory(), answer, "a", FIRST + n, "key"), RESTORED
    )
    assert found == [0, 1]


def test_the_made_up_attempts_of_a_restored_record_count():
    def history(count):
        story = ScriptedHistory()
        for number in range(count):
            story.guessed(str(number), 0, FIRST + 10 + number, era=FIRST + 2)
        return story

    assert accepted((1, 2), history, RESTORED) == [1]


def test_a_receipt_has_the_present_epoch_and_an_index_above_its_first_era():
    def history(numbers):
        epoch, index = numbers
        return ScriptedHistory().did(
            "observe", {}, {"receipt": Seen("cluster", 0, index, FIRST, epoch)}
        )

    values = [(epoch, index) for epoch in (6, 7, 8) for index in (FIRST, FIRST + 1)]
    assert accepted(values, history, ModelState(FIRST, FIRST)) == [(7, FIRST + 1)]


# ---------------------------------------------------------------- Sign-ins


def is_right(model, auth_time, left, *, done):
    """Judge a charge of a tenant that allows two guesses for each sign-in."""
    command = Attributed(Charge(bytes(32), 1, bytes(32)), 0, sign_in=SignIn(auth_time, 2))
    status = OutcomeStatus.DONE if done else OutcomeStatus.SIGN_IN_REQUIRED
    return model.charge(command, ChargeOutcome(status, bytes(32), 1, 2, left - done, None))


@pytest.mark.parametrize(
    ("before", "auth_time", "left", "may_guess"),
    [
        ([50], 50, 5, True),
        ([50, 50], 50, 5, False),
        ([50, 40], 50, 5, False),
        ([50, 40], 51, 5, True),
        ([50], 50, 2, True),
        ([50], 50, 1, False),
        ([50], 51, 1, True),
        ([], 50, 1, True),
        ([50, 50, "proof"], 50, 5, True),
        ([50, 50, 51, "proof"], 50, 5, False),
        ([50, 50, 51, "proof"], 51, 5, True),
        ([50, 50, 51, "deletion"], 50, 5, True),
    ],
)
def test_the_simulator_judges_the_guesses_of_a_sign_in(before, auth_time, left, may_guess):
    """A history has no tokens, so this model reads the log."""
    for done in (True, False):
        model = SignInModel()
        for step in before:
            if isinstance(step, str):
                model.begin_era(has_key=step == "proof")
            else:
                assert is_right(model, step, 9, done=True)
        assert is_right(model, auth_time, left, done=done) == (done == may_guess)
