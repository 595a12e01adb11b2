"""What each step of a recovery leaves in the state, and what it tells the app."""

from __future__ import annotations

from collections import OrderedDict, deque

import pytest
from msgspec import UNSET, structs

from quorumvault import errors
from quorumvault._protocol import open_attempts, operations, saved_attempts
from quorumvault._protocol.effect import Answer
from quorumvault._protocol.password import Guess
from quorumvault._protocol.session import Session
from quorumvault._protocol.state import OpenAttempt, State
from quorumvault.conformance.vault import SEATS, HonestVault
from quorumvault.conformance.wire import ok, problem
from quorumvault_engines._engines import opaque_login_start
from quorumvault_engines.api import Binary, Ke1
from tests.support.sdk import python_flows
from tests.support.sdk.client import Client
from tests.support.sdk.effects import Fault
from tests.support.sdk.recoveries import (
    KEY,
    attempted_at,
    fail,
    guess,
    lost,
    name_a_future_era,
    registered,
    save_a_proof,
    serve,
)

NFC, NFD = "caf\u00e9", "cafe\u0301"

without_a_file = pytest.mark.only_python("the core always has a storage")


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(open_attempts, "_attempts", OrderedDict())
    monkeypatch.setattr(open_attempts, "_used_up", deque())


@pytest.fixture
def phone():
    return Client(registered(), None, timeout_s=10)


def refuse(status, code, charged="no"):
    return lambda _: problem(status, code, charged)


def says(**fields):
    return lambda answer: answer().but(**fields)


def recover_in_python(phone, guess, **settings):
    """The session after a recovery with these settings, and the key or the error."""

    def call(session):
        vars(session).update(settings)
        sessions.append(session)
        return operations.recover(session, guess)

    sessions = []
    try:
        end = python_flows.PythonFlows(phone).run(call)
    except errors.VaultError as error:
        end = error
    return sessions[0], end


# ---------------------------------------------------------------- the proof


@pytest.mark.parametrize(
    ("step", "lie", "message"),
    [
        ("attempt", {"attempt_id": bytes(32)}, "attempt id"),
        ("attempt", {"proof_box": b"\1" + bytes(60)}, "proof box"),
        ("proof", {"wrapped_key": b"\1" + bytes(60)}, "wrapped key"),
        ("proof", {"registration_id": bytes(32)}, "another registration"),
    ],
)
def test_a_false_answer_is_named_and_its_attempt_stays_counted(phone, step, lie, message):
    serve(phone.vault, **{step: says(**lie)})
    error = fail(errors.Tampered, phone.recover)
    assert message in str(error)
    assert error.charged == phone.state.attempt.charged == "yes"


def test_a_recovery_pins_the_record_and_doubts_only_the_key_of_another_device(phone):
    phone.recover()
    assert phone.state.pins.record_id == phone.vault.record_id
    assert phone.state.is_unconfirmed_key(KEY)
    phone.register()
    phone.recover()
    assert phone.state.recovered_from is UNSET


def test_a_node_whose_answers_were_signed_twice_is_noted_once(phone):
    phone.nodes = (1,)
    name_a_future_era(phone.vault, SEATS)
    for _ in range(2):
        fail(errors.Superseded, phone.recover)
    assert phone.state.attempt.opened.endpoints == (0,)


def test_a_saved_proof_is_sent_although_the_app_has_fewer_endpoints_now(phone):
    phone.vault.down = {1}
    save_a_proof(phone)
    phone.nodes = (2,)
    assert phone.recover() == KEY


def test_a_saved_proof_goes_to_another_node_than_the_one_whose_answer_it_signs(phone):
    save_a_proof(phone)
    phone.vault.calls.clear()
    assert (phone.recover(), {each.node for each in phone.vault.calls}) == (KEY, {2})


def test_a_saved_proof_is_not_turned_away(phone):
    save_a_proof(phone)
    serve(phone.vault, {2, 3, 4}, proof=lambda _: problem(429, "busy").but(overloaded=True))
    assert phone.recover() == KEY


def test_the_key_of_a_saved_proof_erases_all_other_attempts(phone):
    save_a_proof(phone)
    serve(phone.vault, attempt=lost)
    for typo in (b"one", b"two"):
        fail(errors.Unavailable, phone.recover, typo)
    assert (len(phone.state.attempts), phone.recover(), phone.state.attempts) == (3, KEY, ())


def test_a_damaged_proof_is_dropped_and_its_guess_is_not_reported_again(phone):
    save_a_proof(phone)
    signed = phone.state.attempt
    damaged = structs.replace(
        signed, opened=structs.replace(signed.opened, ke2=type(signed.opened.ke2)(bytes(320)))
    )
    phone.store.save(structs.replace(phone.state, attempt=damaged))
    serve(phone.vault, attempt=refuse(503, "no-quorum"))
    assert fail(errors.Unavailable, phone.recover).charged == "no"
    assert not any(each.opened for each in phone.state.attempts)


@pytest.mark.only_python("the core returns the id with the key")
def test_the_session_knows_the_registration_of_a_saved_proof(phone):
    save_a_proof(phone)
    session, _ = recover_in_python(phone, Guess(b"right"))
    assert session.registration_id == phone.vault.active.registration_id


@pytest.mark.only_python("every endpoint of the core names its node and its seat")
@pytest.mark.parametrize("named_by", ["the app", "the certificate", "the node"])
@pytest.mark.parametrize("node", [1, 4])
def test_only_a_login_at_a_proven_further_seat_confirms_a_registration(monkeypatch, node, named_by):
    phone = Client(HonestVault(down={4, 5}), None)
    phone.register()
    phone.vault.down, phone.nodes, phone.pinned = set(), (node,), named_by == "the app"
    if named_by == "the certificate":
        monkeypatch.setattr(python_flows, "Answer", lambda *facts: Answer(*facts, seat=node))
    assert phone.recover() == KEY
    assert (phone.state.unconfirmed is None) == (node == 4 and named_by != "the node")


# ---------------------------------------------------------------- the attempt


def test_an_unconfirmed_registration_is_verified_in_the_first_attempt():
    phone = Client(HonestVault(down={4, 5}), None)
    phone.register()
    phone.recover()
    assert [each.body["verify"] for each in phone.vault.calls if each.step == "attempt"] == [True]


def test_another_password_needs_only_the_read_that_checks_the_state(phone):
    phone.status()
    serve(phone.vault, attempt=lost)
    fail(errors.Unavailable, phone.recover, b"typo")
    serve(phone.vault)
    phone.vault.calls.clear()
    phone.recover()
    assert [each.step for each in phone.vault.calls] == ["record", "attempt", "proof"]


@pytest.mark.parametrize(("timeout_s", "tries"), [(30, 8), (0.6, 2)])
def test_an_exhausted_account_is_tried_again_while_other_devices_may_prove(phone, timeout_s, tries):
    guess(phone.vault, 10)
    phone.timeout_s = timeout_s
    fail(errors.Exhausted, phone.recover)
    assert attempted_at(phone.vault) == [1, 2] * tries


@pytest.mark.only_python("the core remembers nothing between calls")
@pytest.mark.parametrize(("refusal", "tries"), [((423, "exhausted"), 1), ((409, "superseded"), 8)])
def test_a_process_that_has_used_the_last_guess_expects_none_back(phone, refusal, tries):
    guess(phone.vault, 9)
    session, _ = recover_in_python(phone, Guess(b"typo"))
    phone.vault.calls.clear()
    serve(phone.vault, attempt=refuse(*refusal))
    recover_in_python(phone, Guess(b"right"), registration_id=session.registration_id)
    assert attempted_at(phone.vault) == [1, 2] * tries


@without_a_file
@pytest.mark.parametrize(
    ("durable", "read_id", "known_id"),
    [(True, b"r" * 32, b"a" * 32), (False, b"r" * 32, b"r" * 32), (False, None, b"a" * 32)],
)
def test_an_answer_does_not_rename_the_attempts_of_a_process(phone, durable, read_id, known_id):
    def read(answer):
        fields = answer().json() | {"registration_id": read_id}
        return ok(**{name: value for name, value in fields.items() if value or name == "pending"})

    serve(phone.vault, record=read, attempt=says(registration_id=b"a" * 32))
    session, _ = recover_in_python(phone, Guess(b"typo"), durable=durable, registration_id=b"old")
    assert session.registration_id == known_id


def test_a_device_that_cannot_run_argon2id_sends_no_attempt(phone):
    trial = Client(phone.vault, None)
    trial.recover()
    phone.vault.calls.clear()
    phone.fault = Fault(trial.performed.index("stretch"), "fail", lasting=True)
    fail(errors.DeviceError, phone.recover)
    assert attempted_at(phone.vault) == []


# ---------------------------------------------------------------- the two forms of a password


@pytest.mark.parametrize(
    ("typed", "nfd_guess", "left", "counted"),
    [(NFC, True, 4, 2), (NFC, True, 3, 1), (NFC, False, 4, 1), (NFD, False, 4, 2)],
)
def test_the_other_form_is_tried_if_it_may_be_registered_and_three_guesses_remain(
    phone, typed, nfd_guess, left, counted
):
    guess(phone.vault, 10 - left)
    phone.nfd_guess = nfd_guess
    error = fail(errors.WrongPassword, phone.recover, typed)
    assert (error.counted, error.remaining, error.verified) == (counted, left - counted, True)


def test_an_interrupted_second_form_is_continued_without_the_first(phone):
    vault = phone.vault
    serve(vault, attempt=lambda answer: None if len(attempted_at(vault)) > 2 else answer())
    fail(errors.Unavailable, phone.recover, NFC)
    serve(vault)
    assert fail(errors.WrongPassword, phone.recover, NFC).remaining == 8


# ---------------------------------------------------------------- saved attempts


@pytest.mark.parametrize(
    ("ends", "charged"),
    [
        ([lost], "unknown"),
        ([refuse(503, "hsm-unavailable", "yes")], "yes"),
        ([lost, refuse(401, "sign-in-required")], "unknown"),
        ([lost, refuse(409, "conflict")], None),
    ],
    ids=["lost", "counted", "sign-in", "refused for good"],
)
def test_an_attempt_is_kept_with_its_cost_until_it_is_refused_for_good(phone, ends, charged):
    for each in ends:
        serve(phone.vault, attempt=each)
        fail(errors.VaultError, phone.recover)
    assert getattr(phone.state.attempt, "charged", None) == charged


@pytest.mark.parametrize(("has_earlier", "left"), [(True, 1), (True, 2), (False, 1)])
def test_an_earlier_guess_is_mentioned_only_when_no_guess_remains(phone, has_earlier, left):
    if has_earlier:
        serve(phone.vault, attempt=lost)
        fail(errors.Unavailable, phone.recover)
        serve(phone.vault)
    guess(phone.vault, 10 - left)
    error = fail(errors.WrongPassword, phone.recover, b"typo")
    assert ("earlier guess" in str(error)) == (has_earlier and left == 1)


def test_a_damaged_attempt_blocks_no_password(phone):
    serve(phone.vault, attempt=lost)
    fail(errors.Unavailable, phone.recover)
    serve(phone.vault)
    saved = phone.state.attempt
    damaged = structs.replace(saved, client_state=type(saved.client_state)(b"damaged"))
    phone.store.save(structs.replace(phone.state, attempt=damaged))
    assert phone.recover() == KEY


def attempt_of(password):
    client_state, ke1 = opaque_login_start(password)
    return OpenAttempt(Ke1(ke1), Binary(client_state), "yes")


@without_a_file
def test_a_call_takes_one_attempt_of_its_password_from_the_process_and_all_others(phone):
    save_a_proof(phone)
    signed, unsigned, other = phone.state.attempt, attempt_of(b"right"), attempt_of(b"other")
    session = Session(tuple(map(phone.endpoint, SEATS)), State())
    session.registration_id, session.date_s = b"former", signed.used_at
    open_attempts.put(b"former", signed)
    for each in (unsigned, other, again := attempt_of(b"right")):
        open_attempts.put(b"present", each)
    saved_attempts.take_from_process(session, Guess(b"right"), b"present")
    assert (session.state.attempts, session.registration_id) == ((other, signed), b"present")
    assert open_attempts.take(b"present") == [unsigned, again]
    assert session.nodes.trusted() == [1, 2, 3, 4, 0]


@without_a_file
def test_a_call_takes_only_the_newest_unsigned_attempt_of_its_password_from_the_process(phone):
    session = Session(tuple(map(phone.endpoint, SEATS)), State())
    older, newer = attempt_of(b"right"), attempt_of(b"right")
    for each in (older, newer):
        open_attempts.put(b"present", each)
    saved_attempts.take_from_process(session, Guess(b"right"), b"present")
    assert (session.state.attempts, open_attempts.take(b"present")) == ((newer,), [older])


@without_a_file
def test_a_call_without_a_state_file_sends_the_proof_of_its_process(phone):
    save_a_proof(phone)
    open_attempts.put(phone.vault.active.registration_id, phone.state.attempt)
    phone.vault.calls.clear()
    _, key = recover_in_python(Client(phone.vault, None), Guess(b"right"), durable=False)
    assert (key, attempted_at(phone.vault)) == (KEY, [])


def leave_a_lapsed_proof(phone, wrong_guesses):
    """The process keeps a proof that the vault has accepted before these guesses."""
    serve(phone.vault, start=lost)
    fail(errors.Unavailable, phone.change_password, b"right", b"new")
    serve(phone.vault)
    guess(phone.vault, wrong_guesses)
    open_attempts.put(phone.vault.active.registration_id, phone.state.attempt)
    phone.vault.calls.clear()
    return Client(phone.vault, None, date_offset_s=2 * 86_400)


@without_a_file
@pytest.mark.parametrize(("wrong_guesses", "counted"), [(6, 0), (7, 7)])
def test_a_hurried_call_uses_a_lapsed_proof_instead_of_its_last_guesses(
    phone, wrong_guesses, counted
):
    later = leave_a_lapsed_proof(phone, wrong_guesses)
    _, key = recover_in_python(later, Guess(b"right", has_short_limit=True), durable=False)
    assert (key, len(phone.vault.record.attempts)) == (KEY, counted)


@without_a_file
def test_a_call_takes_one_newer_attempt_from_the_process_beside_a_lapsed_proof(phone):
    later = leave_a_lapsed_proof(phone, 3)
    for each in (attempt_of(b"right"), newer := attempt_of(b"right")):
        open_attempts.put(phone.vault.active.registration_id, each)
    recover_in_python(later, Guess(b"right"), durable=False)
    assert [each.binary("ke1") for each in phone.vault.calls if each.step == "attempt"] == [
        newer.ke1
    ]
