"""What the client can find out by a read costs no guess."""

from __future__ import annotations

import pytest

from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import problem
from quorumvault import errors
from quorumvault_engines._engines import CoreMemory
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, fail, guess, registered, save_a_proof, serve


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


def volatile_phone():
    return Client(registered(), None, nodes=(1,), memory=CoreMemory(), is_volatile=True)


def recover(phone, password, *, is_short=True, has_file=False):
    phone.is_volatile, phone.timeout_s = not has_file, 9.999 if is_short else 10
    return phone.recover(password)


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
    vault = HonestVault(limit=limit)
    Client(vault, None).register()
    guess(vault, limit - left)
    with pytest.raises(end):
        recover(Client(vault, None), b"typo", is_short=is_short, has_file=has_file)
    assert len(vault.record.attempts) == limit - left + (end is errors.WrongPassword)


@pytest.mark.parametrize(("has_proof", "reads"), [(False, 1), (True, 2)])
def test_a_short_call_reads_the_count_again_only_after_a_saved_proof(has_proof, reads):
    phone = volatile_phone()
    if has_proof:
        guess(phone.vault, 7)
        save_a_proof(phone)
    phone.vault.calls.clear()
    assert fail(errors.WrongPassword, recover, phone, b"typo").remaining == 9
    assert [each.step for each in phone.vault.calls].count("record") == reads


def test_a_short_call_may_continue_a_last_guess_whose_lapsed_proof_is_refused():
    phone = volatile_phone()
    guess(phone.vault, 7)
    save_a_proof(phone)
    phone.now += 48 * 3600
    refusals = [problem(409, "superseded")]
    serve(phone.vault, proof=lambda answer: refusals.pop() if refusals else answer())
    assert (recover(phone, b"right"), refusals) == (KEY, [])
