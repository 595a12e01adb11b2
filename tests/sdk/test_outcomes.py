"""What a call tells the app is true, and lets it choose between waiting, asking and updating."""

from __future__ import annotations

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import errors
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.story import KEY, NEW, RIGHT, Story


def only_node_1_answers(call, answer):
    return answer() if call.node == 1 else None


def test_typos_at_a_single_node_name_the_remaining_guesses_and_keep_their_attempts():
    story = Story.with_guesses(10, new_phone=True)
    story.vault.interfere = only_node_1_answers
    for typo, remaining in [("one", 9), ("one", 9), ("caf\u00e9", 8), ("one", 8)]:
        with pytest.raises(errors.WrongPassword, match="probably") as raised:
            story.phone.recover(typo)
        error = raised.value
        assert (error.remaining, error.verified, error.counted) == (remaining, False, 1)
    assert story.guesses_left == 8


def test_a_guess_that_a_single_faulty_node_has_spoiled_returns_the_key_later():
    story = Story.with_guesses(2, new_phone=True)
    story.vault.interfere, story.vault.bad_shares = only_node_1_answers, {1}
    with pytest.raises(errors.WrongPassword):
        story.phone.recover(RIGHT)
    story.vault.interfere = None
    story.type_a_typo()
    assert story.guesses_left == 0
    assert story.phone.recover(RIGHT) == KEY


@pytest.mark.parametrize("left", [10, 4, 0])
def test_a_repeated_proof_returns_the_key_and_leaves_newer_guesses_counted(left):
    story = Story.with_applied_proof(left)
    assert (story.run(Client.recover), story.guesses_left) == (KEY, left)
    assert "attempt" not in {call.step for call in story.vault.calls}
    assert not story.phone.state.has_open_attempt


@pytest.mark.parametrize("has_key", [True, False])
def test_an_abandoned_registration_that_took_effect_is_reported_and_may_be_replaced(
    has_key, tmp_path, caplog, each_client
):
    def kill_when_active(_, answer):
        reply = answer()
        if vault.active != before:
            raise Killed
        return reply

    vault = HonestVault()
    phone = Client(vault, tmp_path / "state")
    if has_key:
        phone.register(RIGHT, KEY)
    before, vault.interfere = vault.active, kill_when_active
    with pytest.raises(Killed):
        phone.register(NEW, KEY)
    vault.interfere = None

    assert phone.abandon() is True
    assert "send" not in phone.performed
    assert "may be active" in caplog.text
    assert phone.status().abandoned_is_active
    if each_client == "python":  # The core's mode `own` allows more than Python's default.
        with pytest.raises(errors.AlreadyRegistered):
            phone.register(b"third", b"another key", replace=False)
    phone.register(b"third", b"another key", replace=each_client == "python")
    assert not phone.status().abandoned_is_active
