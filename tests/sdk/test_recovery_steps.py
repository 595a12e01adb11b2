"""What each step of a recovery leaves in the state, and what it tells the app."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec import UNSET, structs

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import problem
from quorumvault import errors
from quorumvault_engines._engines import CoreMemory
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


@pytest.fixture
def phone():
    return Client(registered(), None, timeout_s=10)


def refuse(status, code, charged="no"):
    return lambda _: problem(status, code, charged)


def says(**fields):
    return lambda answer: answer().but(**fields)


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


@pytest.mark.parametrize("named_by", ["the app", "the certificate", "the node"])
@pytest.mark.parametrize("node", [1, 4])
def test_only_a_login_at_a_proven_further_seat_confirms_a_registration(node, named_by):
    phone = Client(HonestVault(down={4, 5}), None)
    phone.register()
    phone.vault.down, phone.nodes, phone.pinned = set(), (node,), named_by == "the app"
    phone.certifies_seats = named_by == "the certificate"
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


@pytest.mark.parametrize(("refusal", "tries"), [((423, "exhausted"), 1), ((409, "superseded"), 8)])
def test_a_process_that_has_used_the_last_guess_expects_none_back(phone, refusal, tries):
    guess(phone.vault, 9)
    phone.memory, phone.timeout_s = CoreMemory(), 30
    fail(errors.WrongPassword, phone.recover, b"typo")
    phone.vault.calls.clear()
    serve(phone.vault, attempt=refuse(*refusal))
    fail(errors.VaultError, phone.recover)
    assert attempted_at(phone.vault) == [1, 2] * tries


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


@pytest.mark.parametrize(
    ("may_be_repeated", "charged", "is_kept"),
    [(False, "no", False), (None, "no", True), (True, "unknown", True)],
)
@pytest.mark.parametrize(
    "refusal", [(503, "no-quorum"), (429, "busy"), (401, "token"), (401, "sign-in-required")]
)
def test_a_host_that_may_repeat_an_attempt_unseen_cannot_say_that_it_was_not_counted(
    phone, monkeypatch, refusal, may_be_repeated, charged, is_kept
):
    monkeypatch.setattr(phone.implementation, "may_be_repeated", may_be_repeated)
    serve(phone.vault, vault=refuse(*refusal), record=refuse(*refusal))
    assert fail(errors.VaultError, phone.status).charged == "no"
    serve(phone.vault, attempt=refuse(*refusal))
    error = fail(errors.VaultError, phone.recover)
    assert (error.charged, phone.state.has_open_attempt) == (charged, is_kept)
    assert charged == "no" or "No guess was counted" not in str(error)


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


# ---------------------------------------------------------------- without a state file


@pytest.fixture
def new_client(phone):
    """Makes clients of one process, which have no state file."""
    process = CoreMemory()
    return lambda **options: Client(
        phone.vault, None, memory=process.for_connection(), is_volatile=True, **options
    )


def ke1s(vault):
    """The attempts that the vault has got since the last look."""
    sent = [each.body["ke1"] for each in vault.calls if each.step == "attempt"]
    vault.calls.clear()
    return list(dict.fromkeys(sent))


def interrupt_two_calls(vault, new_client, outer_step):
    """One call runs inside another. The inner one loses its attempt, the outer one this step."""

    def run_another_call(answer):
        serve(vault, attempt=lost)
        fail(errors.Unavailable, new_client().recover)
        serve(vault, **{outer_step: lost})
        return None if outer_step == "attempt" else answer()

    serve(vault, attempt=run_another_call)
    fail(errors.Unavailable, new_client().recover)
    serve(vault)
    return ke1s(vault)


def test_a_call_takes_only_the_newest_attempt_of_its_password_from_the_process(phone, new_client):
    newer, older = interrupt_two_calls(phone.vault, new_client, "attempt")
    sent = interrupt_two_calls(phone.vault, new_client, "attempt")
    assert sent == [newer, older]


def test_a_call_prefers_the_proof_of_its_process_and_then_erases_all_attempts(phone, new_client):
    earlier = interrupt_two_calls(phone.vault, new_client, "proof")
    assert (new_client().recover(), ke1s(phone.vault)) == (KEY, [])
    assert new_client().recover() == KEY
    assert set(ke1s(phone.vault)).isdisjoint(earlier)


def test_an_answer_does_not_rename_the_attempts_of_a_process(phone, new_client):
    serve(phone.vault, attempt=says(registration_id=b"a" * 32))
    fail(errors.Tampered, new_client().recover)
    serve(phone.vault)
    assert (new_client().recover(), len(ke1s(phone.vault))) == (KEY, 1)


def test_the_attempts_of_a_process_are_not_in_the_state_but_keep_it_from_removal(phone, new_client):
    client = new_client()
    serve(phone.vault, attempt=lost)
    fail(errors.Unavailable, client.recover)
    assert not client.state.has_open_attempt
    fail(errors.Unfinished, client.remove_state)
    client.remove_state(force=True)
    serve(phone.vault)
    assert (client.recover(), len(ke1s(phone.vault))) == (KEY, 2)


def leave_a_lapsed_proof(vault, new_client, wrong_guesses):
    """The process keeps a proof that the vault has accepted before these guesses."""
    serve(vault, start=lost)
    fail(errors.Unavailable, new_client().change_password, b"right", b"new")
    serve(vault)
    guess(vault, wrong_guesses)
    vault.calls.clear()
    return partial(new_client, date_offset_s=2 * 86_400)


@pytest.mark.parametrize(("wrong_guesses", "counted"), [(6, 0), (7, 7)])
def test_a_hurried_call_uses_a_lapsed_proof_instead_of_its_last_guesses(
    phone, new_client, wrong_guesses, counted
):
    later = leave_a_lapsed_proof(phone.vault, new_client, wrong_guesses)
    assert (later(timeout_s=9).recover(), len(phone.vault.record.attempts)) == (KEY, counted)


def test_a_call_takes_the_newer_attempt_from_the_process_beside_a_lapsed_proof(phone, new_client):
    later = leave_a_lapsed_proof(phone.vault, new_client, 3)
    serve(phone.vault, attempt=lost)
    fail(errors.Unavailable, later().recover)
    serve(phone.vault)
    assert (later().recover(), len(ke1s(phone.vault))) == (KEY, 1)
