"""Helpers for the tests of a recovery, in which some nodes of `HonestVault` misbehave."""

from __future__ import annotations

import copy
import os

import msgspec
import pytest

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import Reply
from chaos.sealing import open_proof_seed
from cluster.state_machine.commands import Charge
from quorumvault import errors
from quorumvault_engines._engines import opaque_login_finish, opaque_login_start
from quorumvault_engines.api import AttemptAnswer, decode
from quorumvault_engines.encoding import b64u_encode
from tests.support.sdk.client import Client

KEY = b"k" * 32


def registered(key=KEY, **options):
    vault = HonestVault(**options)
    Client(vault, None).register(b"right", key)
    vault.calls.clear()
    return vault


def serve(vault, /, nodes=SEATS, **steps):
    """Make these nodes answer the named steps with the given functions.

    Each function gets one argument, which it can call to get the honest answer.
    """
    vault.interfere = lambda call, answer: (
        steps[call.step](answer) if call.node in nodes and call.step in steps else answer()
    )


def lost(_answer):
    return None


def unopenable(answer):
    return answer().but(ke2=bytes(320))


def elsewhere(vault, action):
    """Make a call from another device. All nodes answer it honestly, and it is not recorded."""
    interfere, count, vault.interfere = vault.interfere, len(vault.calls), None
    action(Client(vault, None))
    vault.interfere = interfere
    del vault.calls[count:]


def guess(vault, count):
    for _ in range(count):
        vault.commit(Charge(vault.record_id, vault.era, os.urandom(32)))


def distinct(vault, step, name):
    return len({call.body[name] for call in vault.calls if call.step == step})


def signatures(vault):
    return distinct(vault, "proof", "signature")


def attempted_at(vault):
    return [call.node for call in vault.calls if call.step == "attempt"]


def fail(error, call, *arguments):
    with pytest.raises(error) as caught:
        call(*arguments)
    return caught.value


def save_a_proof(phone):
    serve(phone.vault, proof=lost)
    fail(errors.Unavailable, phone.recover)
    serve(phone.vault)


def name_a_future_era(vault, liars):
    serve(vault, liars, attempt=lambda answer: answer().but(era=vault.era + 1))


def error_for(status, body, step="record"):
    """The error of a login in which the only node gives this response to that step."""
    phone = Client(HonestVault(), None, nodes=(1,), is_volatile=step == "record")
    serve(phone.vault, **{step: lambda _: Reply(status, body)})
    return fail(errors.VaultError, phone.recover)


def secrets_of(vault, password):
    """The export key and the proof key's seed of the active registration. It costs no guess."""
    other = copy.copy(vault)
    other.calls, other.interfere = [], None
    state, ke1 = opaque_login_start(password)
    body = msgspec.json.encode({"ke1": b64u_encode(ke1)})
    answer = decode(AttemptAnswer, other.serve(1, "POST", "/v1/attempts", body).body)
    export_key, _ = opaque_login_finish(state, password, answer.ke2, hazmat_identity_ksf=True)
    return export_key, open_proof_seed(export_key, answer.registration_id, answer.proof_box)
