"""What a client sees after the vault was restored from a backup."""

from __future__ import annotations

import copy
import json

import pytest

from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import ok
from cluster.types import EPOCH_SPAN
from quorumvault import errors
from quorumvault._values import record
from tests.support.sdk.client import Client, Killed, restore


@pytest.fixture
def phone():
    client = Client(HonestVault(), None)
    client.register()
    return client


def interrupt(phone, step, call):
    def interfere(request, answer):
        reply = answer()
        if request.step == step:
            phone.vault.interfere = None
            raise Killed
        return reply

    phone.vault.interfere = interfere
    with pytest.raises(Killed):
        call()


def test_client_and_vault_count_the_same_eras_in_an_epoch():
    assert record.ERAS_PER_EPOCH == EPOCH_SPAN


def test_a_restore_is_reported_until_the_next_registration(phone, caplog):
    backup = phone.vault.record
    phone.register(b"new")
    assert not phone.status().restored
    restore(phone.vault, backup)
    for status in (phone.status(), phone.status()):
        assert (status.restored, status.mine, status.guesses_remaining) == (True, False, 3)
    assert caplog.text.count("was restored") == 1
    assert not Client(phone.vault, None).status().restored
    phone.register(b"new")
    assert not phone.status().restored


@pytest.mark.parametrize("call", [Client.status, Client.recover, Client.register, Client.delete])
def test_after_contact_with_the_restored_vault_an_old_node_is_reported_as_a_rollback(phone, call):
    old_life = copy.copy(phone.vault)
    restore(phone.vault, phone.vault.record)
    call(phone)
    phone.vault = old_life
    with pytest.raises(errors.RollbackDetected, match="restore_epoch"):
        phone.status()


def test_two_nodes_cannot_invent_a_restore(phone):
    def interfere(call, answer):
        body = json.loads(answer().body)
        if call.node <= 2 and "receipt" in body:
            body["receipt"]["restore_epoch"] = 9
        return ok(**body)

    phone.vault.interfere = interfere
    assert not phone.status().restored
    phone.vault.interfere = None
    assert phone.recover()


@pytest.mark.parametrize("liar", [1, 2, 3])
def test_one_node_cannot_choose_the_registration_that_a_restore_brought_back(phone, liar):
    def interfere(call, answer):
        body = json.loads(answer().body)
        if call.node == liar and "registration_id" in body:
            body["registration_id"] = "A" * 43
        return ok(**body)

    restore(phone.vault, phone.vault.record)
    phone.vault.interfere = interfere
    phone.status()
    phone.vault.interfere = None
    assert phone.status().restored


@pytest.mark.parametrize("step", ["attempt", "proof"])
def test_an_attempt_interrupted_before_a_restore_recovers_the_key_and_all_guesses(phone, step):
    backup = phone.vault.record
    interrupt(phone, step, phone.recover)
    restore(phone.vault, backup)
    if step == "proof":
        with pytest.raises(errors.Superseded):
            phone.recover()
    assert phone.recover() == b"k" * 32
    assert (phone.status().guesses_remaining, phone.state.attempt) == (10, None)


@pytest.mark.parametrize("step", ["put", "activation"])
def test_an_open_registration_is_dropped_and_can_be_made_again(phone, step):
    backup = phone.vault.record
    interrupt(phone, step, lambda: phone.register(b"new"))
    restore(phone.vault, backup)
    with pytest.raises(errors.Conflict):
        phone.resume()
    assert phone.register(b"new", replace=False).confirmed


def test_a_registration_made_after_the_restore_is_not_reported_as_restored(phone):
    restore(phone.vault, phone.vault.record)
    phone.register(b"new")
    assert not phone.status().restored
