"""A call that a release's Python SDK or Rust core left unfinished is finished by today's clients.

tests/support/sdk/released_states/make_unfinished.py shows how each state came about. The key is
always `KEY`, and an unfinished registration has the password "new".
"""

from __future__ import annotations

import itertools

import pytest

from quorumvault import errors
from quorumvault.conformance.vault import HonestVault
from tests.support.releases import since
from tests.support.sdk import released_states
from tests.support.sdk.client import Client

KEY = b"k" * 32


@pytest.fixture(params=list(itertools.product(since("0.5.0"), ("python", "core"))), ids="-".join)
def phone_with(request, tmp_path):
    release, writer = request.param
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


@pytest.mark.parametrize("case", ["disputed", "disputed-earlier", "disputed-at-previous"])
def test_a_disputed_attempt_returns_the_key_when_no_guess_is_left(phone_with, case):
    phone = phone_with(case)
    vault = phone.previous or phone.vault
    assert "disputed" in phone.path.read_text()
    assert len(vault.record.attempts) == vault.limit
    assert phone.recover() == KEY
    assert "disputed" not in phone.path.read_text()
    assert not phone.state.has_open_attempt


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


@pytest.mark.parametrize("case", ["abandoned-without-receipt", "abandoned-with-receipt"])
def test_an_abandoned_registration_that_took_effect_is_reported_and_may_be_replaced(
    phone_with, case
):
    phone = phone_with(case)
    assert (phone.state.receipt is None) == ("without" in case)
    assert phone.resume() is None
    assert phone.status().abandoned_is_active
    phone.register(b"third", b"another key", replace=False)
    assert Client(phone.vault, None).recover(b"third") == b"another key"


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
