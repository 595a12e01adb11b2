"""Which attempts the state keeps, and when it can be removed (rule I13)."""

from __future__ import annotations

import json

import pytest

from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import ok, problem
from quorumvault import errors
from quorumvault._io.state_file import MAX_STATE_BYTES
from quorumvault_cli.backup import errors as backup_errors
from quorumvault_engines.api import decode
from tests.support.sdk import state
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.effects import EffectError, Fault

KEY = b"k" * 32


@pytest.fixture
def vault():
    made = HonestVault(limit=3)
    Client(made, None).register()
    return made


@pytest.fixture
def phone(vault, tmp_path):
    return Client(vault, tmp_path / "state.json")


def kill_at(phone, step, call, *, arrives=True):
    def interfere(request, answer):
        if request.step != step:
            return answer()
        if arrives:
            answer()
        raise Killed

    phone.vault.interfere = interfere
    with pytest.raises(Killed):
        call()
    phone.vault.interfere = None
    phone.vault.calls.clear()


def use_guesses(vault, count):
    for _ in range(count):
        with pytest.raises(errors.WrongPassword):
            Client(vault, None).recover(b"wrong")


def sent(vault, step):
    return [call for call in vault.calls if call.step == step]


# ---------------------------------------------------------------- a saved proof


def test_a_typo_first_sends_the_saved_proof_which_gives_all_guesses_back(vault, phone):
    use_guesses(vault, 2)
    kill_at(phone, "proof", phone.recover, arrives=False)
    saved = json.loads(phone.state.attempt.opened.proof_body)
    with pytest.raises(errors.WrongPassword) as caught:
        phone.recover(b"rigth")
    assert caught.value.remaining == 2
    assert [call.body for call in sent(vault, "proof")] == [saved, saved]
    assert not phone.state.has_open_attempt
    assert phone.recover() == KEY


def test_a_node_that_pretends_to_accept_the_saved_proof_does_not_cost_the_key(vault, phone):
    def pretend(call, answer):
        if call.node != 1 or call.step != "proof":
            return answer()
        registration_id, receipt = vault.active.registration_id, vault.receipt()
        return ok(wrapped_key=bytes(61), registration_id=registration_id, receipt=receipt)

    use_guesses(vault, 2)
    kill_at(phone, "proof", phone.recover, arrives=False)
    vault.interfere = pretend
    with pytest.raises(errors.WrongPassword):
        phone.recover(b"rigth")
    vault.interfere = None
    assert phone.recover() == KEY


@pytest.mark.parametrize("reply", [None, problem(503, "no-quorum"), problem(401, "token")])
def test_while_the_saved_proof_cannot_be_delivered_no_other_password_is_tried(vault, phone, reply):
    kill_at(phone, "proof", phone.recover, arrives=False)
    vault.interfere = lambda call, answer: reply if call.step == "proof" else answer()
    with pytest.raises((errors.Unavailable, errors.Denied)) as caught:
        phone.recover(b"rigth")
    assert (caught.value.charged, sent(vault, "attempt")) == ("no", [])
    vault.interfere = None
    assert phone.recover() == KEY
    assert sent(vault, "attempt") == []


@pytest.mark.parametrize("used_since", [2, 3])
def test_a_proof_that_the_vault_only_repeats_outlasts_a_typo(vault, phone, used_since):
    kill_at(phone, "proof", phone.recover)
    use_guesses(vault, used_since)
    with pytest.raises((errors.WrongPassword, errors.Exhausted), match="earlier guess"):
        phone.recover(b"rigth")
    assert phone.recover() == KEY
    assert not phone.state.has_open_attempt


@pytest.mark.parametrize("typed", [b"right", b"rigth"])
@pytest.mark.parametrize("step", ["attempt", "proof"])
@pytest.mark.parametrize(
    "lie", [(423, "locked"), (423, "exhausted"), (404, "not-registered"), (409, "superseded")]
)
def test_a_refusal_that_no_second_node_confirms_costs_no_attempt(vault, phone, typed, step, lie):
    def only_the_liar(call, answer):
        if call.step not in {"attempt", "proof"}:
            return answer()
        return problem(*lie) if call.node == 1 else None

    use_guesses(vault, 2)
    kill_at(phone, step, phone.recover, arrives=step == "attempt")
    vault.interfere = only_the_liar
    with pytest.raises(errors.VaultError):
        phone.recover(typed)
    vault.interfere = None
    assert phone.recover() == KEY


def test_a_saved_proof_of_a_replaced_password_does_not_block_the_new_one(vault, phone):
    kill_at(phone, "proof", phone.recover, arrives=False)
    Client(vault, None).register(b"new")
    assert phone.recover(b"new") == KEY
    assert not phone.state.has_open_attempt


def test_a_saved_proof_is_sent_even_if_argon2id_cannot_run(vault, phone):
    use_guesses(vault, 2)
    kill_at(phone, "proof", phone.recover, arrives=False)
    trial = Client(vault, None)
    trial.store.save(phone.state)
    record = vault.record
    trial.recover()
    vault.record, phone.fault = (
        record,
        Fault(trial.performed.index("stretch"), "fail", lasting=True),
    )
    with pytest.raises(errors.DeviceError):
        phone.recover()
    assert vault.record.attempts == ()


# ---------------------------------------------------------------- attempts that are not signed


def test_each_interrupted_password_is_continued_without_a_second_guess(vault, phone):
    for password in (b"one", b"right", b"three"):
        kill_at(phone, "attempt", lambda password=password: phone.recover(password))
    with pytest.raises(
        errors.Exhausted, match="earlier guess of this device is unfinished"
    ) as told:
        phone.recover(b"four")
    assert "start anew" not in str(told.value)
    with pytest.raises(errors.WrongPassword, match="type that again before the grace period"):
        phone.recover(b"one")
    assert len(phone.state.attempts) == 2
    assert phone.recover(b"right") == KEY
    assert phone.state.attempts == ()


def test_the_signature_erases_the_attempts_of_other_passwords(phone):
    kill_at(phone, "attempt", lambda: phone.recover(b"one"))
    kill_at(phone, "proof", phone.recover, arrives=False)
    assert [each.opened is not None for each in phone.state.attempts] == [True]


@pytest.mark.parametrize("end", ["register", "delete", "lock", "deleted elsewhere"])
def test_all_attempts_are_erased_when_none_can_be_proven(vault, phone, end):
    for password in (b"one", b"two", b"three"):
        kill_at(phone, "attempt", lambda password=password: phone.recover(password))
    if end in {"register", "delete"}:
        getattr(phone, end)()
    else:
        vault.expire() if end == "lock" else Client(vault, None).delete()
        with pytest.raises((errors.Locked, errors.NotRegistered)):
            phone.recover()
    assert "ke1" not in phone.path.read_text()


def test_only_the_newest_attempts_are_kept_and_they_fit_into_a_state(phone):
    count = state.MAX_EARLIER_ATTEMPTS + 3
    ke1s = []
    for number in range(count):
        kill_at(phone, "attempt", lambda n=number: phone.recover(b"%d" % n), arrives=False)
        ke1s.append(phone.state.attempt.ke1)
    assert [each.ke1 for each in phone.state.attempts] == ke1s[2:]
    assert phone.path.stat().st_size < MAX_STATE_BYTES / 4


def test_earlier_attempts_add_no_field_that_an_earlier_release_refuses(phone):
    for password in (b"one", b"two"):
        kill_at(phone, "attempt", lambda password=password: phone.recover(password))
    assert len(phone.state.attempts) == 2
    assert len(decode(state.State, phone.path.read_bytes()).attempts) == 1


def test_a_last_guess_that_a_faulty_node_has_spoiled_is_repeated_when_more_are_up(vault, phone):
    use_guesses(vault, 2)
    vault.down, vault.bad_shares = {4, 5}, {3}
    with pytest.raises(errors.WrongPassword) as caught:
        phone.recover()
    assert (caught.value.remaining, caught.value.verified) == (0, False)
    vault.down = set()
    assert phone.recover() == KEY


# ---------------------------------------------------------------- the token function


def test_a_token_function_that_fails_late_still_warns_that_the_password_may_be_active(phone):
    kill_at(phone, "activation", lambda: phone.register(b"new"))
    assert phone.status().unfinished_registration
    trial = Client(phone.vault, None)
    trial.store.save(phone.state)
    trial.resume()
    phone.fault = Fault(trial.performed.index("token"), "fail")
    with pytest.raises(EffectError, match="new password may be active already"):
        phone.resume()
    phone.resume()
    assert not phone.status().unfinished_registration


def test_an_attempt_that_was_not_sent_for_lack_of_a_token_is_not_kept(vault, phone):
    trial = Client(vault, None)
    trial.recover()
    phone.fault = Fault(trial.performed.index("token"), "fail")
    with pytest.raises(EffectError):
        phone.recover()
    assert not phone.state.has_open_attempt


# ---------------------------------------------------------------- the command line


def test_the_backup_command_does_not_call_a_key_lost_that_an_earlier_guess_may_return(vault):
    phone = Client(vault, None)
    use_guesses(vault, 2)
    kill_at(phone, "attempt", phone.recover)
    with pytest.raises(errors.Exhausted) as caught:
        phone.recover(b"rigth")
    assert "repeat the command with that password" in backup_errors.message(caught.value)
    assert backup_errors.facts(errors.OtherAccount("text"))["code"] == "vault-tampered"


# ---------------------------------------------------------------- removing the state


def test_a_removed_state_is_gone_and_the_key_stays_in_the_vault(vault, phone):
    phone.recover()
    vault.calls.clear()
    phone.remove_state()
    phone.remove_state()
    assert (phone.path.exists(), vault.calls) == (False, [])
    assert phone.recover() == KEY


@pytest.mark.parametrize("step", ["attempt", "proof", "put", "activation"])
def test_only_force_removes_a_state_with_unfinished_work(phone, step):
    kill_at(phone, step, phone.recover if step in {"attempt", "proof"} else phone.register)
    saved = phone.path.read_bytes()
    with pytest.raises(errors.Unfinished, match="nothing was removed"):
        phone.remove_state()
    assert phone.path.read_bytes() == saved
    phone.remove_state(force=True)
    assert not phone.path.exists()


@pytest.mark.parametrize(
    "text", ["", "{", "[]", '{"format":1,"earlier_attempts":[]}', " " * 65_537], ids=len
)
def test_a_damaged_state_blocks_every_call_until_it_is_removed(phone, text):
    phone.path.write_text(text)
    with pytest.raises(errors.StateFileError, match=r"remove it|too large") as caught:
        phone.recover()
    assert (caught.value.reason, caught.value.charged) == ("damaged", "no")
    assert phone.path.read_text() == text
    phone.remove_state()
    assert phone.recover() == KEY


def test_a_state_that_is_too_new_or_inaccessible_is_not_taken_for_a_damaged_one(phone):
    phone.path.write_text('{"format":2}')
    for fault, reason in [(None, "too-new"), (Fault(0, "fail"), "inaccessible")]:
        phone.fault = fault
        with pytest.raises(errors.StateFileError) as caught:
            phone.remove_state()
        assert (caught.value.reason, phone.path.exists()) == (reason, True)
    phone.remove_state(force=True)
    assert not phone.path.exists()
