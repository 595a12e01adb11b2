"""What the client can find out by a read costs no guess."""

from __future__ import annotations

import pytest

from quorumvault import errors
from quorumvault.conformance.vault import HonestVault
from tests.support.sdk.client import Client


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
