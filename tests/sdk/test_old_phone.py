"""A saved registration does not override what the user has done since, nor is a false one valid."""

from __future__ import annotations

import json

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from quorumvault import errors
from tests.support.sdk.client import Client, Killed

KEY = b"k" * 32
INTENTIONS = {
    "password change": lambda phone: phone.change_password(b"right", b"new"),
    "new key": lambda phone: phone.register(b"new", b"another key"),
}
SINCE = {
    "login": Client.recover,
    "password change": lambda phone: phone.change_password(b"right", b"third"),
    "deletion": Client.delete,
}


def kill(phone, call, step, *, after=False):
    """Kill a call at the first request of this step, before or after the vault performs it."""

    def interfere(request, answer):
        if request.step != step:
            return answer()
        if after:
            answer()
        raise Killed

    phone.vault.interfere = interfere
    with pytest.raises(Killed):
        call(phone)
    phone.vault.interfere = None


def old_phone(path, *, is_moving):
    """The phone, and the vault that has its key."""
    vault = HonestVault(cluster_id=PREVIOUS_CLUSTER) if is_moving else HonestVault()
    Client(vault, None).register(b"right", KEY)
    return Client(HonestVault(), path, previous=vault) if is_moving else Client(vault, path), vault


@pytest.mark.parametrize("is_moving", [False, True], ids=["one vault", "two vaults"])
@pytest.mark.parametrize("since", SINCE)
@pytest.mark.parametrize("step", ["put", "activation"])
@pytest.mark.parametrize("intention", INTENTIONS)
def test_resuming_changes_nothing_after_the_account_was_used(
    tmp_path, intention, step, since, is_moving
):
    phone, vault = old_phone(tmp_path / "state", is_moving=is_moving)
    kill(phone, INTENTIONS[intention], step)
    SINCE[since](Client(vault, None))
    before = vault.active, phone.vault.active
    with pytest.raises((errors.Superseded, errors.Conflict)):
        phone.resume()
    assert (vault.active, phone.vault.active) == before
    assert (phone.resume(), phone.status().abandoned_is_active) == (None, False)
    assert phone.register(b"said again", KEY).confirmed


@pytest.mark.parametrize("is_moving", [False, True], ids=["one vault", "two vaults"])
@pytest.mark.parametrize("step", ["put", "activation"])
def test_a_typo_elsewhere_does_not_end_a_saved_registration(tmp_path, step, is_moving):
    phone, vault = old_phone(tmp_path / "state", is_moving=is_moving)
    kill(phone, INTENTIONS["password change"], step)
    with pytest.raises(errors.WrongPassword):
        Client(vault, None).recover(b"new")
    assert phone.resume().confirmed
    assert Client(phone.vault, None).recover(b"new") == KEY


@pytest.mark.parametrize("move_begins", ["never", "before the change", "before the login"])
def test_a_login_on_the_same_phone_counts_too(tmp_path, move_begins):
    phone, vault = old_phone(tmp_path / "state", is_moving=move_begins != "never")
    updated = phone
    if move_begins == "before the login":
        phone = Client(vault, phone.path)
    phone.vault.interfere = lambda call, answer: None if call.step == "activation" else answer()
    with pytest.raises(errors.Unavailable):
        INTENTIONS["password change"](phone)
    phone.vault.interfere = None
    assert updated.recover() == KEY
    assert updated.resume() is None
    assert Client(updated.vault, None, previous=updated.previous).recover() == KEY


@pytest.mark.parametrize("is_moving", [False, True], ids=["one vault", "two vaults"])
@pytest.mark.parametrize("liar", [1, 2])
def test_one_node_cannot_show_a_false_record_as_the_one_that_was_sent(tmp_path, liar, is_moving):
    def falsify(call, answer):
        if call.step == "put":
            call.body["wrapped_key"] = "A" * 82
            call.body["signature"] = json.loads(saved().activation_body)["signature"]
            answer()
            raise Killed
        is_lie = call.node == liar and call.step == "record" and phone.vault.active
        return answer().but(content=content) if is_lie else answer()

    def saved():
        return phone.state.registration

    previous = HonestVault(cluster_id=PREVIOUS_CLUSTER) if is_moving else None
    phone = Client(HonestVault(), tmp_path / "state", previous=previous)
    phone.vault.interfere = falsify
    with pytest.raises(Killed):
        phone.register(b"new", KEY)
    content = saved().content
    assert phone.vault.active
    assert not phone.status().mine
    phone.abandon()
    assert not phone.status().abandoned_is_active


def test_a_registration_that_took_effect_is_finished_after_logins_with_its_password(tmp_path):
    phone, vault = old_phone(tmp_path / "state", is_moving=False)
    kill(phone, INTENTIONS["password change"], "activation", after=True)
    Client(vault, None).recover(b"new")
    assert phone.resume().confirmed


@pytest.mark.parametrize("liars", [{1}, {2}, {1, 2}], ids=str)
def test_two_nodes_cannot_hide_a_login(tmp_path, liars):
    phone, vault = old_phone(tmp_path / "state", is_moving=False)
    kill(phone, INTENTIONS["password change"], "activation")
    era, active = vault.era, vault.active
    Client(vault, None).recover()
    vault.interfere = lambda call, answer: (
        answer().but(era=era) if call.node in liars and call.step == "record" else answer()
    )
    with pytest.raises((errors.Superseded, errors.Tampered)):
        phone.resume()
    assert vault.active == active


def test_a_late_activation_of_a_registration_that_was_not_resumed_is_reported(tmp_path):
    phone, vault = old_phone(tmp_path / "state", is_moving=False)
    kill(phone, INTENTIONS["password change"], "activation")
    delayed = phone.state.registration.activation_body, vault.calls[-1].path
    Client(vault, None).recover()
    with pytest.raises(errors.Superseded, match="has been used"):
        phone.resume()
    vault.serve(1, "POST", delayed[1], delayed[0])
    assert phone.status().abandoned_is_active


@pytest.mark.parametrize("role", ["only", "current", "previous"])
@pytest.mark.parametrize("hsm_unavailable", [set(), {1}, {1, 2}, {1, 2, 3}], ids=str)
@pytest.mark.parametrize("is_true", [True, False], ids=["true record", "false record"])
@pytest.mark.parametrize("has_receipt", [True, False])
def test_a_password_is_valid_only_if_the_vault_holds_what_was_sent(
    tmp_path, has_receipt, is_true, hsm_unavailable, role
):
    def store(call, answer):
        if call.step != "put":
            return answer()
        if not is_true:
            call.body["wrapped_key"] = "A" * 82
        answer()
        raise Killed

    current, previous = HonestVault(), HonestVault(cluster_id=PREVIOUS_CLUSTER)
    vault = previous if role == "previous" else current
    phone = Client(vault, tmp_path / "state")
    if has_receipt:
        phone.status()
    vault.interfere = store
    with pytest.raises(Killed):
        phone.register(b"new", KEY)
    assert vault.active
    vault.interfere, vault.hsm_unavailable = None, hsm_unavailable
    if role != "only":
        phone = Client(current, tmp_path / "state")
        phone.previous = previous
    if has_receipt:
        assert phone.status().mine == is_true
    phone.abandon()
    assert phone.status().abandoned_is_active == is_true
    vault.hsm_unavailable = {1, 2, 3, 4, 5}
    with pytest.raises(errors.Unavailable):
        phone.status()
