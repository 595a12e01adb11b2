"""A call that a release's Python SDK or Rust core left unfinished is finished by today's clients.

tests/support/sdk/released_states/make_unfinished.py shows how each state came about. The key is
always `KEY`, and an unfinished registration has the password "new".
"""

from __future__ import annotations

import json

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import errors
from quorumvault._internal import LAPSE_AFTER_S
from tests.support.releases import since
from tests.support.sdk import released_states
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import attempted_at, guess
from tests.support.sdk.state_format import decode_state, encode_state

KEY = b"k" * 32


@pytest.fixture(params=since("0.5.0"))
def release(request):
    return request.param


@pytest.fixture(params=["python", "core"])
def phone_with(request, release, tmp_path):
    writer = request.param
    return lambda case: released_states.unfinished(release, f"{writer}-{case}", tmp_path / "state")


def steps(vault: HonestVault) -> set[str]:
    return {call.step for call in vault.calls}


@pytest.mark.parametrize("case", ["signed", "signed-and-applied"])
def test_the_saved_proof_of_a_last_guess_returns_the_key(phone_with, case):
    phone = phone_with(case)
    assert phone.recover() == KEY
    assert "attempt" not in steps(phone.vault)
    assert phone.status().guesses_remaining == 10
    assert not phone.state.has_open_attempt


@pytest.mark.parametrize("release", since("0.6.0"))
def test_no_field_of_a_state_is_lost_when_it_is_read_and_saved(release):
    texts = released_states.unfinished_texts(release)
    for field in (
        "endpoints",
        "was_superseded",
        "abandoned_content",
        "recovered_from",
        "source_era",
    ):
        assert any(field in text for text in texts)
    for field in ("typings", "tries", "used_at"):
        assert any(f'"{field}"' in text for text in texts) == (release in since("0.7.0"))
    assert any('"sealed"' in text for text in texts) == (release in since("0.10.0"))
    for text in texts:
        assert json.loads(encode_state(decode_state(text.encode()))) == json.loads(text)


@pytest.mark.parametrize("release", since("0.6.0"))
def test_a_refused_proof_is_not_signed_anew_before_the_app_has_been_told(phone_with):
    phone = phone_with("signed-falsely")
    with pytest.raises(errors.Superseded):
        phone.recover()
    assert "attempt" not in steps(phone.vault)
    assert phone.recover() == KEY


@pytest.mark.parametrize("release", since("0.6.0"))
@pytest.mark.parametrize(
    ("case", "liars"),
    [
        ("superseded", {1}),
        ("superseded-twice", {1, 2}),
        ("superseded-earlier", {1}),
        ("superseded-at-previous", {1}),
    ],
)
def test_a_last_guess_that_ended_as_superseded_is_signed_anew_at_another_node(
    phone_with, case, liars
):
    phone = phone_with(case)
    vault = phone.previous or phone.vault
    assert len(vault.record.attempts) == vault.limit
    assert phone.recover() == KEY
    assert liars.isdisjoint(call.node for call in vault.calls if call.step == "attempt")
    assert phone.status().guesses_remaining == 10
    assert not phone.state.has_open_attempt


@pytest.mark.parametrize("release", since("0.6.0"))
def test_a_recovered_key_may_replace_the_registration_that_it_came_from(phone_with):
    phone = phone_with("recovered")
    phone.register(b"new", KEY, replace=False)
    assert Client(phone.vault, None).recover(b"new") == KEY


@pytest.mark.parametrize("release", since("0.10.0"))
@pytest.mark.parametrize("case", ["registration-sent", "change-stored", "change-activated"])
def test_a_state_knows_the_key_of_its_own_registration_by_the_digest(phone_with, case):
    phone = phone_with(case)
    phone.resume()
    with pytest.raises(errors.AlreadyRegistered):
        phone.register(b"third", b"another key", replace=False)
    phone.register(b"third", KEY, replace=False)
    assert Client(phone.vault, None).recover(b"third") == KEY


@pytest.mark.parametrize("release", since("0.6.0"))
def test_the_replacement_of_a_key_in_the_previous_vault_is_resumed(phone_with):
    phone = phone_with("replacement-of-previous")
    phone.resume()
    assert Client(phone.vault, None).recover(b"new") == KEY


@pytest.mark.parametrize("release", since("0.6.0"))
def test_that_replacement_ends_if_the_user_has_logged_in_there_since(phone_with):
    phone = phone_with("replacement-of-previous")
    Client(phone.previous, None).recover()
    with pytest.raises(errors.Superseded):
        phone.resume()


@pytest.mark.parametrize("release", since("0.7.0"))
@pytest.mark.parametrize("has_lapsed", [False, True])
def test_a_node_that_has_had_its_try_gets_no_other_until_the_typing_ends(phone_with, has_lapsed):
    phone = phone_with("tried")
    phone.now += 2 * LAPSE_AFTER_S * has_lapsed
    assert phone.recover() == KEY
    assert (1 in attempted_at(phone.vault)) == has_lapsed


@pytest.mark.parametrize("release", since("0.7.0"))
@pytest.mark.parametrize(("has_lapsed", "remaining"), [(False, 7), (True, 10)])
def test_a_saved_proof_lapses_by_its_saved_date(phone_with, has_lapsed, remaining):
    """Only a new proof gives back the guesses that were made after the saved one."""
    phone = phone_with("signed-and-applied")
    guess(phone.vault, 3)
    phone.now += 2 * LAPSE_AFTER_S * has_lapsed
    assert phone.recover() == KEY
    assert phone.status().guesses_remaining == remaining


@pytest.mark.parametrize("release", ["0.5.0"])
@pytest.mark.parametrize("case", ["disputed", "disputed-earlier", "disputed-at-previous"])
def test_a_disputed_attempt_returns_the_key_when_no_guess_is_left(phone_with, case):
    phone = phone_with(case)
    vault = phone.previous or phone.vault
    assert "disputed" in phone.path.read_text()
    assert len(vault.record.attempts) == vault.limit
    assert phone.recover() == KEY
    assert "disputed" not in phone.path.read_text()
    assert not phone.state.has_open_attempt


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", ["registration-unsent", "registration-sent", "change-stored", "change-activated"]
)
def test_an_interrupted_registration_is_resumed(phone_with, case):
    phone = phone_with(case)
    assert phone.status().unfinished_registration
    assert phone.resume().registration_id == phone.status().registration_id
    assert "start" not in steps(phone.vault)
    assert not phone.state.has_open_registration
    assert Client(phone.vault, None).recover(b"new") == KEY


@pytest.mark.slow
@pytest.mark.parametrize("case", ["abandoned-without-receipt", "abandoned-with-receipt"])
def test_an_abandoned_registration_that_took_effect_is_reported_and_may_be_replaced(
    phone_with, case, each_client
):
    phone = phone_with(case)
    assert (phone.state.receipt is None) == ("without" in case)
    assert phone.resume() is None
    assert phone.status().abandoned_is_active
    if each_client == "python":  # The core's mode `own` allows more than Python's default.
        with pytest.raises(errors.AlreadyRegistered):
            phone.register(b"third", b"another key", replace=False)
    phone.register(b"third", b"another key", replace=each_client == "python")
    assert Client(phone.vault, None).recover(b"third") == b"another key"


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", ["move-before-put", "move-before-activation", "move-before-deletion"]
)
def test_an_interrupted_move_ends_with_the_key_in_the_new_vault_only(phone_with, case):
    phone = phone_with(case)
    copy = phone.state.move.copy
    assert phone.recover() == KEY
    assert phone.status().registration_id == copy
    assert Client(phone.vault, None).recover() == KEY
    with pytest.raises(errors.NotRegistered):
        Client(phone.previous, None).recover()
