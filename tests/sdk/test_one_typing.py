"""A saved proof and the seats' tries stand for one typing of the password, and no longer (I6)."""

from __future__ import annotations

import contextlib
import itertools
import json
from dataclasses import replace

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from chaos.conformance.wire import problem
from quorumvault import errors
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.effects import Fault
from tests.support.sdk.recoveries import (
    KEY,
    attempted_at,
    distinct,
    elsewhere,
    fail,
    guess,
    lost,
    name_a_future_era,
    registered,
    save_a_proof,
    serve,
    signatures,
    unopenable,
)

HOUR = 3600
DAYS = 48 * HOUR
YEAR = 365 * 24 * HOUR
SIGN_IN = problem(401, "sign-in-required")


@pytest.fixture
def phone(tmp_path):
    return Client(registered(), tmp_path / "state")


def fail_to_change(phone):
    """The vault accepts the proof, which stays in the state."""
    serve(phone.vault, start=lost)
    fail(errors.Unavailable, phone.change_password, b"right", b"new")
    serve(phone.vault)


def kill(phone, step, node=None):
    """Kill a recovery when it first sends such a request."""
    interfere = phone.vault.interfere

    def die(call, answer):
        if call.step == step and node in {None, call.node}:
            raise Killed
        return interfere(call, answer) if interfere else answer()

    phone.vault.interfere = die
    fail(Killed, phone.recover)
    phone.vault.interfere = interfere


# ---------------------------------------------------------------- every point of interruption

CALLS = {"login": Client.recover, "change": lambda phone: phone.change_password(b"right", b"new")}


def interrupted(call):
    """A phone and the password in use, for each effect after which the call can be killed."""
    for point in itertools.count():
        phone = Client(registered(), None, kill_at=point)
        before = phone.vault.active
        with contextlib.suppress(Killed):
            CALLS[call](phone)
            assert point > 8
            return
        yield phone, b"right" if phone.vault.active == before else b"new"


@pytest.mark.slow
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("pause_s", [0, DAYS])
def test_a_later_login_gives_the_guesses_back_or_says_that_it_has_not(call, pause_s, caplog):
    for phone, password in interrupted(call):
        guess(phone.vault, 6)
        phone.now += pause_s
        caplog.clear()
        assert phone.recover(password) == KEY
        assert ("still counted (4 of 10" in caplog.text) == bool(phone.vault.record.attempts)
        if not pause_s:
            phone.recover(password)
        assert phone.vault.record.attempts == ()


@pytest.mark.slow
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("meanwhile", ["restore", "registration", "login"])
def test_a_login_days_later_asks_only_once(call, meanwhile):
    for phone, password in interrupted(call):
        if meanwhile == "restore":
            phone.vault.restore(phone.vault.record)
        elif meanwhile == "registration":
            Client(phone.vault, None).register(password, KEY)
        else:
            Client(phone.vault, None).recover(password)
        phone.now += DAYS
        assert (phone.recover(password), phone.vault.record.attempts) == (KEY, ())


# ---------------------------------------------------------------- the clock


@pytest.mark.parametrize("end", ["no network", "stalled proof", "cancelled"])
def test_repeats_keep_a_proof_from_lapsing(phone, end):
    fail_to_change(phone)
    guess(phone.vault, 3)
    serve(phone.vault, proof=lost)
    phone.vault.down = {1, 2, 3, 4, 5} if end == "no network" else set()
    for _ in range(2):
        phone.now += 23 * HOUR
        if end == "cancelled":
            kill(phone, "record")
        else:
            fail(errors.Unavailable, phone.recover)
    phone.vault.down = set()
    serve(phone.vault)
    assert (phone.recover(), signatures(phone.vault)) == (KEY, 1)


def test_a_cancelled_call_renews_the_date_of_a_proof_for_the_previous_vault():
    old = registered(cluster_id=PREVIOUS_CLUSTER)
    phone = Client(HonestVault(), None, previous=old)
    serve(old, proof=lost)
    fail(errors.Unavailable, phone.recover)
    phone.now += 23 * HOUR
    today = phone.date_s
    kill(phone, "record")
    assert phone.state.previous.attempt.used_at == today


@pytest.mark.parametrize(("beyond_s", "proofs"), [(0, 1), (1, 2)])
def test_a_proof_lapses_after_a_day_and_the_time_limit(phone, beyond_s, proofs):
    began = phone.now
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now = began + 24 * HOUR + phone.timeout_s + beyond_s
    assert (phone.recover(), signatures(phone.vault)) == (KEY, proofs)


@pytest.mark.parametrize("offset_s", [YEAR, -100 * YEAR], ids=["future", "missing"])
def test_a_future_or_missing_date_counts_as_now(phone, offset_s):
    phone.date_offset_s = offset_s
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.date_offset_s = 0
    fail_to_change(phone)
    assert signatures(phone.vault) == 1
    phone.now += DAYS
    assert (phone.recover(), phone.vault.record.attempts) == (KEY, ())


def test_a_saved_proof_returns_the_key_although_its_date_cannot_be_saved(phone, caplog):
    save_a_proof(phone)
    phone.now += 2 * HOUR
    phone.fault = Fault(1, "fail", lasting=True)
    assert (phone.recover(), phone.performed[1]) == (KEY, "save")
    assert caplog.messages[0].endswith("The call goes on")


@pytest.mark.parametrize("pause_s", [60, DAYS])
def test_a_saved_proof_does_not_wait_for_the_store(phone, pause_s):
    kill(phone, "proof")
    phone.now += pause_s
    phone.recover()
    assert "save" not in phone.performed[:-1]


@pytest.mark.parametrize(("wrong_guesses", "remaining"), [(7, 1), (8, 9), (9, 9)])
def test_a_jump_of_the_clock_and_a_typo_do_not_lock_the_account(phone, wrong_guesses, remaining):
    guess(phone.vault, wrong_guesses)
    kill(phone, "proof")
    phone.date_offset_s = DAYS
    assert fail(errors.WrongPassword, phone.recover, b"typo").remaining == remaining


# ---------------------------------------------------------------- a lapsed proof


def test_a_lapsed_proof_returns_the_key_on_a_full_disk(phone, monkeypatch, caplog):
    def refuse(_state):
        raise errors.StateFileError("no space", reason="full")

    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now += DAYS
    monkeypatch.setattr(phone.store, "write", refuse)
    assert (phone.recover(), "still counted" in caplog.text) == (KEY, True)


def test_the_attempt_after_a_lapsed_proof_stays_with_the_node_that_has_answered(phone):
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now += DAYS
    phone.vault.calls.clear()
    serve(phone.vault, {2, 3, 4, 5}, record=lost, proof=lost, attempt=lost)
    assert (phone.recover(), attempted_at(phone.vault)) == (KEY, [1])


@pytest.mark.parametrize("step", ["attempt", "proof"])
@pytest.mark.parametrize("wrong_guesses", [7, 8, 9])
def test_the_last_guess_returns_the_key_however_late_and_after_a_typo(phone, step, wrong_guesses):
    guess(phone.vault, wrong_guesses)
    serve(phone.vault, **{step: lost if step == "proof" else lambda answer: answer() and None})
    fail(errors.Unavailable, phone.recover)
    serve(phone.vault)
    phone.now += YEAR
    fail((errors.WrongPassword, errors.Exhausted), phone.recover, b"typo")
    guess(phone.vault, 1)
    assert (phone.recover(), phone.vault.record.attempts) == (KEY, ())


@pytest.mark.parametrize(
    ("interrupt", "wrong_guesses"), [(save_a_proof, 3), (fail_to_change, 0), (fail_to_change, 10)]
)
def test_a_lapsed_proof_brings_no_attempt_if_that_could_give_no_guess_back(
    phone, interrupt, wrong_guesses, caplog
):
    interrupt(phone)
    guess(phone.vault, wrong_guesses)
    phone.now += DAYS
    phone.vault.calls.clear()
    assert (phone.recover(), attempted_at(phone.vault)) == (KEY, [])
    assert bool(caplog.text) == (wrong_guesses == 10)


@pytest.mark.parametrize(
    ("pause_s", "failing", "charged"),
    [
        (0, "proof", "yes"),
        (0, "record proof", "yes"),
        (DAYS, "proof", "yes"),
        (DAYS, "record proof", "unknown"),
        (DAYS, "record attempt", "no"),
    ],
)
def test_an_error_says_whether_the_guess_of_a_saved_proof_is_counted(
    phone, pause_s, failing, charged
):
    kill(phone, "proof")
    phone.now += pause_s
    serve(phone.vault, **dict.fromkeys(failing.split(), lambda _: problem(403, "forbidden")))
    assert fail(errors.Denied, phone.recover).charged == charged


def test_a_lapsed_proof_has_no_date_that_calls_would_renew(phone):
    kill(phone, "proof")
    phone.now += DAYS
    for _ in range(2):
        serve(phone.vault, proof=lambda _: problem(403, "forbidden"))
        fail(errors.Denied, phone.recover)
        assert (phone.state.attempt.opened.has_lapsed, phone.state.attempt.used_at) == (True, 0)


def test_a_lapsed_proof_that_replaces_a_refused_attempt_is_renewed_before_it_is_opened(phone):
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now += DAYS
    today = phone.date_s

    def refuse_and_use_up_the_memory(_answer):
        phone.fault = Fault(phone.performed.index("stretch"), "fail", lasting=True)
        return SIGN_IN

    serve(phone.vault, attempt=refuse_and_use_up_the_memory)
    fail(errors.DeviceError, phone.recover)
    assert (phone.state.attempt.opened.has_lapsed, phone.state.attempt.used_at) == (False, today)


def test_a_last_guess_beside_a_lapsed_proof_is_continued(phone):
    fail_to_change(phone)
    guess(phone.vault, 9)
    phone.now += DAYS
    serve(phone.vault, attempt=lambda answer: answer() and None)
    assert fail(errors.Unavailable, phone.recover).charged == "unknown"
    serve(phone.vault)
    assert (phone.recover(), phone.vault.record.attempts) == (KEY, ())


@pytest.mark.parametrize(
    ("wrong_guesses", "steps", "advice"),
    [
        (10, {}, "Register the key again"),
        (10, {"record": lost}, "Register the key again"),
        (3, {"attempt": lambda _: replace(problem(429, "busy"), retry_after=60)}, "The next login"),
        (3, {"attempt": lambda _: SIGN_IN}, "The next login gives them back"),
    ],
)
def test_a_lapsed_proof_returns_the_key_if_the_vault_takes_no_guess(
    phone, wrong_guesses, steps, advice, caplog
):
    fail_to_change(phone)
    guess(phone.vault, wrong_guesses)
    phone.now += DAYS
    serve(phone.vault, **steps)
    assert (phone.recover(), phone.state.has_open_attempt) == (KEY, False)
    assert advice in caplog.text


def test_a_lapsed_proof_returns_the_key_after_two_refusals_although_an_answer_was_lost(phone):
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now += DAYS
    phone.vault.calls.clear()
    serve(phone.vault, attempt=lambda _: SIGN_IN if len(attempted_at(phone.vault)) > 1 else None)
    assert (phone.recover(), len(set(attempted_at(phone.vault)))) == (KEY, 3)


def test_one_node_cannot_have_a_last_guess_dropped_in_favour_of_a_lapsed_proof(phone):
    fail_to_change(phone)
    guess(phone.vault, 9)
    phone.now += DAYS
    refusal = problem(423, "exhausted", "yes")

    def charge_and_refuse(answer):
        return answer() and refusal if attempted_at(phone.vault)[-1] == 2 else None

    serve(phone.vault, attempt=charge_and_refuse)
    fail(errors.Exhausted, phone.recover)
    serve(phone.vault)
    assert (phone.recover(), phone.vault.record.attempts) == (KEY, ())


@pytest.mark.parametrize("has_moved", [True, False])
def test_guesses_at_the_previous_vault_matter_only_until_the_key_has_moved(has_moved, caplog):
    old, new = registered(cluster_id=PREVIOUS_CLUSTER), HonestVault(down={4, 5})
    phone = Client(new, None, previous=old)
    fail_to_change(phone)
    guess(old, 3)
    if not has_moved:
        serve(new, start=lost)
    assert phone.recover() == KEY
    assert ("still counted" in caplog.text) != has_moved


def test_a_saved_proof_warns_if_the_record_could_not_be_read(phone, caplog):
    fail_to_change(phone)
    serve(phone.vault, record=lost)
    assert phone.recover() == KEY
    assert "may still be counted" in caplog.text


# ---------------------------------------------------------------- another password


@pytest.mark.parametrize(
    ("interrupt", "pause_s", "is_sent", "is_kept"),
    [
        (save_a_proof, 0, True, False),
        (save_a_proof, DAYS, False, True),
        (fail_to_change, 0, False, False),
    ],
    ids=["open", "lapsed", "late"],
)
def test_a_typo_sends_only_a_proof_that_is_neither_lapsed_nor_late(
    phone, interrupt, pause_s, is_sent, is_kept
):
    interrupt(phone)
    phone.now += pause_s
    phone.vault.calls.clear()
    fail(errors.WrongPassword, phone.recover, b"typo")
    assert (bool(signatures(phone.vault)), phone.state.has_open_attempt) == (is_sent, is_kept)


def test_an_app_that_reaches_one_node_gets_past_the_proof_of_another_password(phone):
    save_a_proof(phone)
    serve(phone.vault, {2, 3, 4, 5}, proof=lost, attempt=lost)
    assert fail(errors.WrongPassword, phone.recover, b"typo").remaining == 9


# ---------------------------------------------------------------- the true cause


def lock(vault):
    guess(vault, 10)
    vault.expire()


def age_the_sign_in(vault):
    elsewhere(vault, Client.recover)
    serve(vault, proof=lambda _: SIGN_IN, attempt=lambda _: SIGN_IN)


@pytest.mark.parametrize("pause_s", [0, DAYS])
@pytest.mark.parametrize("nodes", [(1,), (1, 2, 3)], ids=str)
@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (lock, errors.Locked),
        (lambda vault: elsewhere(vault, Client.delete), errors.NotRegistered),
        (age_the_sign_in, errors.SignInRequired),
    ],
)
def test_a_refused_proof_names_the_cause_at_once(phone, change, cause, nodes, pause_s):
    kill(phone, "proof")
    change(phone.vault)
    phone.nodes, phone.now = nodes, phone.now + pause_s
    assert fail(cause, phone.recover).charged == "no"
    assert phone.state.has_open_attempt == (cause is errors.SignInRequired)


@pytest.mark.parametrize("refusal", [SIGN_IN, problem(423, "exhausted")], ids=["sign-in", "full"])
def test_a_refused_attempt_of_an_earlier_era_is_not_reported_as_counted(phone, refusal):
    serve(phone.vault, attempt=lambda answer: answer() and problem(503, "hsm-unavailable", "yes"))
    assert fail(errors.Unavailable, phone.recover).charged == "yes"
    elsewhere(phone.vault, Client.recover)
    serve(phone.vault, attempt=lambda _: refusal)
    assert fail(errors.VaultError, phone.recover).charged == "unknown"


def test_a_proven_attempt_of_an_earlier_era_is_not_reported_as_counted(phone):
    fail_to_change(phone)
    phone.now += DAYS
    serve(phone.vault, proof=lambda _: SIGN_IN, attempt=lambda _: problem(403, "forbidden"))
    assert fail(errors.Denied, phone.recover).charged == "no"


@pytest.mark.parametrize("liar", [1, 2])
def test_one_node_cannot_call_the_account_locked_after_a_refused_proof(phone, liar):
    name_a_future_era(phone.vault, {1})
    lie = phone.vault.interfere
    phone.vault.interfere = lambda call, answer: (
        answer().but(state="locked")
        if (call.step, call.node) == ("record", liar)
        else lie(call, answer)
    )
    fail(errors.Superseded, phone.recover)
    assert phone.state.has_open_attempt


# ---------------------------------------------------------------- one try for each seat


def guess_at_one_node(vault, refusal, **steps):
    """The node that is asked first answers for a password of its own, and the others refuse."""
    vault.calls.clear()

    def answer_attempt(answer):
        asked = attempted_at(vault)
        return unopenable(answer) if asked[-1] == asked[0] else refusal

    serve(vault, attempt=answer_attempt, **steps)


def tries(vault):
    return attempted_at(vault).count(attempted_at(vault)[0])


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("refusal", [SIGN_IN, problem(401, "token")], ids=["sign-in", "token"])
def test_repeats_give_a_node_no_further_try(phone, refusal, call, pinned):
    phone.pinned = pinned
    guess_at_one_node(phone.vault, refusal)
    for _ in range(4):
        fail(errors.Denied, CALLS[call], phone)
    serve(phone.vault)
    assert (phone.recover(), tries(phone.vault)) == (KEY, 1)


def test_the_tries_and_the_date_are_stored_where_released_sdks_ignore_them(phone):
    save_a_proof(phone)
    serve(
        phone.vault,
        proof=lambda _: SIGN_IN,
        attempt=lambda answer: answer() if len(attempted_at(phone.vault)) == 2 else SIGN_IN,
    )
    fail(errors.SignInRequired, phone.recover, b"typo")
    stored = json.loads(phone.path.read_text())
    assert [sorted(each) for each in stored["receipt"]["typings"]] == [
        ["used_at"],
        ["tries", "used_at"],
    ]
    assert sorted(stored["receipt"]["proof"]) == ["endpoints"]
    for each in (stored["attempt"], *stored["receipt"]["earlier_attempts"]):
        assert sorted(each) == ["charged", "client_state", "ke1", "opened"]


def test_repeats_after_a_lapsed_proof_give_a_node_no_further_try(phone):
    fail_to_change(phone)
    guess(phone.vault, 3)
    phone.now += DAYS
    guess_at_one_node(phone.vault, SIGN_IN, start=lambda _: SIGN_IN)
    for _ in range(4):
        fail(errors.SignInRequired, phone.change_password, b"right", b"new")
    assert tries(phone.vault) == 1


def test_a_new_attempt_takes_over_the_tries_of_a_lapsed_proof_that_was_refused_at_first(phone):
    save_a_proof(phone)
    phone.now += DAYS
    guess_at_one_node(phone.vault, SIGN_IN, proof=lambda _: SIGN_IN)
    fail(errors.SignInRequired, phone.recover)
    serve(phone.vault, proof=lambda answer: answer() and None)
    fail(errors.Unavailable, phone.recover)
    guess(phone.vault, 3)
    serve(phone.vault)
    today = phone.date_s
    kill(phone, "attempt")
    saved = phone.state.attempt
    assert (saved.opened, len(saved.tries), saved.used_at) == (None, 1, today)
    assert (phone.recover(), tries(phone.vault)) == (KEY, 1)


def test_an_answer_that_does_not_open_is_saved_as_a_counted_guess(phone):
    serve(phone.vault, {1}, attempt=unopenable)
    kill(phone, "attempt", node=2)
    assert phone.state.attempt.charged == "yes"


@pytest.mark.parametrize("refusal", [(409, "superseded"), (404, "not-registered")], ids=str)
def test_a_failed_read_of_the_new_vault_invites_no_repeat(refusal):
    old, new = registered(cluster_id=PREVIOUS_CLUSTER), HonestVault()
    guess_at_one_node(old, problem(*refusal))
    serve(new, record=lambda answer: None if attempted_at(old) else answer())
    assert fail(errors.Superseded, Client(new, None, previous=old).recover).charged == "yes"


def test_a_failed_read_of_the_new_vault_may_be_repeated_if_the_old_one_has_no_key():
    old, new = HonestVault(cluster_id=PREVIOUS_CLUSTER), HonestVault()
    serve(new, record=lambda answer: None if attempted_at(old) else answer())
    fail(errors.Unavailable, Client(new, None, previous=old).recover)


@pytest.mark.parametrize("has_try", [True, False])
def test_a_login_keeps_an_interrupted_comparison_at_the_previous_vault_unless_it_has_a_try(has_try):
    old = registered(cluster_id=PREVIOUS_CLUSTER)
    phone = Client(registered(), None, previous=old)
    if has_try:
        guess_at_one_node(old, SIGN_IN)
    else:
        serve(old, attempt=lost)
    assert (phone.recover(), phone.state.has_open_attempt) == (KEY, not has_try)


@pytest.mark.parametrize("end", ["wrong password", "pause"])
def test_the_only_node_in_reach_gets_another_try_when_the_typing_has_ended(phone, end):
    guess(phone.vault, 9)
    serve(phone.vault, {1}, attempt=unopenable)
    kill(phone, "attempt", node=2)
    serve(phone.vault, {2, 3, 4, 5}, attempt=lost)
    if end == "pause":
        phone.now += DAYS
    else:
        assert not fail(errors.WrongPassword, phone.recover).verified
    assert (phone.recover(), tries(phone.vault)) == (KEY, 2)


# ---------------------------------------------------------------- one node and the last guess


@pytest.mark.parametrize("verified", [True, False])
def test_a_node_cannot_spoil_a_share_of_the_last_guess_and_confirm_the_result(phone, verified):
    guess(phone.vault, 9)
    phone.vault.bad_shares = {2}
    serve(phone.vault, {2}, attempt=lambda answer: unopenable(answer).but(verified=verified))
    assert (phone.recover(), attempted_at(phone.vault)) == (KEY, [1, 2, 3])


def test_a_last_guess_gets_three_tries_if_no_answer_is_verified(phone):
    guess(phone.vault, 9)
    serve(phone.vault, attempt=lambda answer: unopenable(answer).but(verified=False))
    assert not fail(errors.WrongPassword, phone.recover).verified
    assert (attempted_at(phone.vault), phone.state.has_open_attempt) == ([1, 2, 3], True)


def test_a_node_whose_seat_is_unknown_does_not_verify_a_wrong_password(phone):
    def list_only_the_first_node(answer):
        reply = answer()
        return reply.but(nodes=reply.json()["nodes"][:1]) if reply.json()["node"] == 1 else None

    phone.pinned = False
    serve(phone.vault, vault=list_only_the_first_node)
    assert not fail(errors.WrongPassword, phone.recover, b"typo").verified
    assert len(attempted_at(phone.vault)) == 2


def test_a_wrong_last_guess_does_not_keep_its_user_from_signing_out(phone):
    guess(phone.vault, 9)
    assert fail(errors.WrongPassword, phone.recover, b"typo").verified
    assert not phone.state.has_open_attempt


@pytest.mark.parametrize(("wrong_guesses", "attempts"), [(9, 1), (0, 2)])
def test_a_superseded_attempt_is_dropped_only_if_a_guess_remains(phone, wrong_guesses, attempts):
    guess(phone.vault, wrong_guesses)
    serve(phone.vault, attempt=lambda answer: answer() and problem(409, "superseded", "yes"))
    fail(errors.Superseded, phone.recover)
    serve(phone.vault)
    assert (phone.recover(), distinct(phone.vault, "attempt", "ke1")) == (KEY, attempts)


def test_one_node_cannot_have_an_attempt_dropped_as_superseded(phone):
    refusal = problem(409, "superseded", "yes")
    serve(phone.vault, attempt=lambda _: refusal if attempted_at(phone.vault)[-1] == 1 else None)
    fail(errors.Superseded, phone.recover)
    assert phone.state.has_open_attempt


def test_a_superseded_attempt_is_kept_if_one_node_has_called_its_password_wrong(phone):
    guess_at_one_node(phone.vault, problem(409, "superseded", "yes"))
    fail(errors.Superseded, phone.recover)
    assert phone.state.has_open_attempt
