"""What the client can find out by a read costs no guess."""

from __future__ import annotations

import os

import pytest

from cluster.state_machine.commands import Charge
from quorumvault import errors
from quorumvault._protocol import operations
from quorumvault._protocol.password import Guess
from quorumvault.conformance.vault import HonestVault
from tests.support.sdk.client import Client
from tests.support.sdk.python_flows import PythonFlows


@pytest.mark.parametrize("call", ["recover", "change_password"])
def test_the_state_of_another_account_in_the_same_shard_costs_no_guess(call):
    phone = Client(HonestVault(), None)
    phone.register()
    other = HonestVault(key_seed=phone.vault.key_seed)
    for _ in range(3):  # its receipts are later than the phone's
        Client(other, None).register()
    phone.vault = other
    with pytest.raises(errors.Tampered, match="another account") as caught:
        phone.recover() if call == "recover" else phone.change_password(b"right", b"new")
    assert (caught.value.charged, other.record.attempts) == ("no", ())


@pytest.mark.parametrize("used_for", ["recover", "status"])
def test_a_vault_that_was_rolled_back_costs_no_guess(used_for):
    vault = HonestVault()
    Client(vault, None).register()
    earlier, phone = (vault.record, vault.index), Client(vault, None)
    for _ in range(3):
        Client(vault, None).recover()
    getattr(phone, used_for)()
    vault.record, vault.index = earlier
    with pytest.raises(errors.RollbackDetected) as caught:
        phone.recover()
    assert (caught.value.charged, vault.record.attempts) == ("no", ())


@pytest.mark.only_python("the core always has a storage")
@pytest.mark.parametrize(
    ("limit", "left", "is_short", "has_file", "end"),
    [
        (10, 4, True, False, errors.WrongPassword),
        (10, 3, True, False, errors.LastGuesses),
        (10, 1, True, False, errors.LastGuesses),
        (10, 0, True, False, errors.Exhausted),
        (10, 3, False, False, errors.WrongPassword),
        (10, 3, True, True, errors.WrongPassword),
        (3, 3, True, False, errors.WrongPassword),
        (3, 2, True, False, errors.LastGuesses),
    ],
)
def test_only_a_short_call_without_a_state_file_is_refused_the_last_guesses(
    limit, left, is_short, has_file, end
):
    def call(session):
        session.durable = has_file
        return operations.recover(session, Guess(b"typo", has_short_limit=is_short))

    vault = HonestVault(limit=limit)
    Client(vault, None).register()
    for _ in range(limit - left):
        vault.commit(Charge(vault.record_id, vault.era, os.urandom(32)))
    with pytest.raises(end):
        PythonFlows(Client(vault, None)).run(call)
    assert len(vault.record.attempts) == limit - left + (end is errors.WrongPassword)
