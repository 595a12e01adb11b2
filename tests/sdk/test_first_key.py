"""The PUT of an account's first key includes the activation, and Argon2id begins early."""

from __future__ import annotations

import contextlib
import itertools
import json
from dataclasses import replace
from uuid import uuid4

import pytest

from chaos.conformance.other_device import OtherDevice
from chaos.conformance.vault import HonestVault, random_element
from chaos.conformance.wire import ok, problem
from quorumvault import errors
from quorumvault_engines import identifiers
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.effects import EffectError, Fault
from tests.support.sdk.rust_core import RustCore
from tests.support.sdk.served_vault import open_vault

KEY = b"k" * 32


@pytest.fixture
def vault():
    return HonestVault()


@pytest.fixture
def phone(vault):
    return Client(vault, None)


def steps(vault):
    return [call.step for call in vault.calls if call.step != "vault"]


def puts(vault):
    """The role of each PUT."""
    return [
        "confirm" if "confirm" in call.body else "propose" if "signature" in call.body else "plain"
        for call in vault.calls
        if call.step == "put"
    ]


def at(vault, step, fault, nodes=(1,)):
    vault.interfere = lambda call, answer: (
        fault(call, answer) if call.step == step and call.node in nodes else answer()
    )


def recovers(vault):
    vault.interfere = None
    return Client(vault, None).recover() == KEY


@pytest.mark.parametrize("replaces", [False, True])
@pytest.mark.parametrize("has_receipt", [False, True])
def test_the_record_is_read_only_to_check_a_saved_receipt(vault, phone, has_receipt, replaces):
    if has_receipt:
        phone.status()
        vault.calls.clear()
    assert phone.register(replace=replaces).confirmed
    assert steps(vault) == ["start"] * 3 + ["record"] * has_receipt + ["put"] * 3
    assert puts(vault) == ["propose", "confirm", "confirm"]
    assert phone.performed.count("stretch") == 1
    assert recovers(vault)


def test_the_first_node_to_answer_the_start_proposes(vault, phone):
    at(vault, "start", lambda _, answer: replace(answer(), delay_s=0.5))
    phone.register()
    nodes = [call.node for call in vault.calls if call.step == "put"]
    assert dict(zip(nodes, puts(vault), strict=True)) == {1: "confirm", 2: "propose", 3: "confirm"}


@pytest.mark.parametrize("state", ["active", "exhausted", "locked", "deleted"])
def test_an_account_that_ever_had_a_key_takes_two_steps(vault, phone, state):
    other = OtherDevice(vault, hazmat_identity_ksf=True)
    other.register(b"old", bytes(32))
    if state == "deleted":
        phone.delete()
    elif state != "active":
        other.guess(vault.limit)
    if state == "locked":
        vault.expire()
    assert phone.register().confirmed
    assert puts(vault) == ["plain"] * 3


@pytest.mark.parametrize("moves", [False, True])
def test_a_client_with_a_previous_vault_takes_two_steps(vault, phone, moves):
    phone.previous = HonestVault(cluster_id=uuid4())
    if moves:
        Client(phone.previous, None).register()
    (phone.recover if moves else phone.register)()
    assert set(puts(vault)) == {"plain"}


@pytest.mark.parametrize("old_node", [1, 2, 3])
def test_one_old_node_among_the_three_means_two_steps(vault, phone, old_node):
    vault.two_step = {old_node}
    assert phone.register().confirmed
    assert puts(vault) == ["plain"] * 3


@pytest.mark.parametrize("old_nodes", [{1}, {2}, {1, 4, 5}, {1, 2, 3, 4, 5}], ids=str)
def test_nodes_may_return_to_an_old_release_after_the_start(vault, phone, old_nodes):
    def downgrade(_, answer):
        reply, vault.two_step = answer(), old_nodes
        return reply

    at(vault, "start", downgrade, nodes=(3,))
    assert phone.register().confirmed
    assert any(call.mistake for call in vault.calls)
    assert recovers(vault)


def claim_active(vault, call):
    parts = map(call.binary, ("record", "proof_box", "wrapped_key"))
    shown = {"registration_id": call.path_id, "content": identifiers.content(call.path_id, *parts)}
    return ok(state="active", receipt=vault.receipt(), **shown)


FAULTS = {
    "silent": lambda *_: replace(problem(500, "internal"), delay_s=3600),
    "busy": lambda *_: problem(429, "busy"),
    "refuses": lambda *_: problem(409, "stale"),
    "claims active": claim_active,
    "claims pending": lambda vault, call: claim_active(vault, call).but(state="pending"),
}


@pytest.mark.parametrize("down", [set(), {4, 5}], ids=["all up", "two down"])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_proposer_causes_only_a_delay_and_plain_copies(vault, phone, fault, down):
    vault.down = down
    at(vault, "put", lambda call, _: FAULTS[fault](vault, call))
    assert phone.register().confirmed == (not down)
    assert puts(vault)[0] == "propose"
    assert set(puts(vault)[3:]) <= {"plain"}
    assert recovers(vault)


def test_the_word_of_the_proposer_alone_is_no_success(vault, phone):
    def interfere(call, answer):
        if (call.node, call.step) == (1, "put"):
            return claim_active(vault, call)
        return None if call.step in {"put", "record"} else answer()

    vault.interfere = interfere
    for call in (phone.register, phone.resume):
        with pytest.raises(errors.Unavailable, match="may be active already"):
            call()
    vault.interfere = None
    assert phone.resume().confirmed


def test_slow_commits_are_awaited(vault, phone):
    at(vault, "put", lambda _, answer: replace(answer(), delay_s=4), nodes=range(6))
    assert phone.register().confirmed


def refuse_first_puts(vault):
    def refuse(call, answer):
        return problem(401, "token") if "signature" in call.body else answer()

    at(vault, "put", refuse, nodes=range(6))


def test_the_copies_with_a_renewed_token_are_plain(served):
    refuse_first_puts(served.vault)
    with open_vault(served, token=lambda: "a.b.c") as client:
        assert client.register("right").confirmed
    assert len(puts(served.vault)) - puts(served.vault).count("plain") == 3


def test_the_copies_with_a_renewed_token_are_plain_in_the_core(vault, phone):
    refuse_first_puts(vault)
    assert RustCore(phone).register(b"right", KEY, "own").confirmed
    assert puts(vault)[3:] == ["plain"] * 3


def test_a_resume_on_the_same_object_sends_plain_copies(served):
    at(served.vault, "put", lambda *_: problem(403, "forbidden"), nodes=range(6))
    with open_vault(served) as client:
        with pytest.raises(errors.Denied):
            client.register("right")
        served.vault.interfere = None
        served.vault.calls.clear()
        assert client.resume_registration().confirmed
    assert set(puts(served.vault)) == {"plain"}


@pytest.mark.parametrize("claimed", ["active", "pending"])
def test_a_proposer_that_activates_other_data_is_detected(vault, phone, claimed):
    def substitute(call, answer):
        reply = claim_active(vault, call).but(state=claimed)
        call.body["wrapped_key"] = call.body["proof_box"]
        answer()
        return reply

    at(vault, "put", substitute)
    with pytest.raises(errors.Tampered, match=r"other data.*must not be relied on"):
        phone.register()
    assert phone.state.registration is not None
    assert steps(vault) == ["start"] * 3 + ["put"] * 3


def test_a_first_answer_that_hides_the_key_does_not_skip_the_read(vault, phone):
    def as_if_empty(_, answer):
        record, vault.record = vault.record, None
        reply, vault.record = answer(), record
        return reply

    OtherDevice(vault, hazmat_identity_ksf=True).register(b"right", KEY)
    at(vault, "start", as_if_empty)
    with pytest.raises(errors.AlreadyRegistered):
        phone.register(b"other", replace=False)
    assert puts(vault) == []


@pytest.mark.parametrize("replaces", [False, True])
def test_a_vault_that_was_rolled_back_to_empty_gets_no_put(vault, phone, replaces):
    phone.register()
    vault.record, vault.index = None, 0
    vault.calls.clear()
    with pytest.raises(errors.RollbackDetected):
        phone.register(replace=replaces)
    assert puts(vault) == []


def test_a_restore_that_lost_the_account_is_confirmed_before_the_put(vault, phone, caplog):
    phone.register()
    vault.restore(None)
    vault.calls.clear()
    assert phone.register().confirmed
    assert "restored from a backup" in caplog.text
    assert steps(vault)[-4:] == ["record", "put", "put", "put"]
    assert not phone.status().restored


@pytest.mark.slow
@pytest.mark.parametrize("arrive", [False, True], ids=["held up", "answers lost"])
def test_no_late_put_brings_back_a_key_that_was_deleted_after_a_kill(arrive):
    def lose(_, answer):
        if arrive:
            answer()

    for moment in itertools.count():
        vault = HonestVault()
        phone = Client(vault, None, kill_at=moment)
        at(vault, "put", lose, nodes=range(6))
        with contextlib.suppress(Killed):
            phone.register()
        late, vault.interfere = [call for call in vault.calls if call.step == "put"], None
        if saved := phone.state.registration:
            assert not {"signature", "confirm"} & json.loads(saved.put_body).keys()
        phone.delete()
        for call in late:
            vault.serve(call.node, call.method, call.path, json.dumps(call.body).encode())
        assert vault.active is None, moment
        if len(late) > 3:
            break


def test_a_deletion_fails_while_it_cannot_stop_a_late_put(vault, phone):
    at(vault, "put", lambda *_: problem(503, "hsm-unavailable", retry_after=60), nodes=range(6))
    for call in (phone.register, phone.delete):
        with pytest.raises(errors.Unavailable):
            call()
    assert phone.state.registration is not None
    vault.restore(None)
    vault.interfere = None
    phone.delete()
    assert phone.state.registration is None


class ShortOfMemory(Client):
    """Its first run of Argon2id fails."""

    def perform(self, kind, work=lambda: None):
        result = super().perform(kind, work)
        if kind == "stretch" and self.performed.count(kind) == 1:
            raise EffectError("fail")
        return result


@pytest.mark.parametrize("device", [Client, ShortOfMemory])
def test_an_early_run_on_a_false_answer_is_discarded_with_its_error(vault, device):
    at(vault, "start", lambda _, answer: answer().but(response=random_element() + vault.ake_public))
    phone = device(vault, None)
    assert phone.register().confirmed
    assert phone.performed.count("stretch") == 2
    assert recovers(vault)


def test_a_first_answer_that_is_no_group_element_does_no_harm(vault, phone):
    at(vault, "start", lambda _, answer: answer().but(response=b"\xff" * 32 + vault.ake_public))
    assert phone.register().confirmed
    assert recovers(vault)


def test_an_early_run_on_an_outdated_answer_is_discarded(vault, phone):
    def overtake(_, answer):
        vault.interfere, reply = None, answer()
        OtherDevice(vault, hazmat_identity_ksf=True).register(b"other", bytes(32))
        return reply

    at(vault, "start", overtake)
    assert phone.register().confirmed
    assert set(puts(vault)) == {"plain"}
    assert recovers(vault)


def test_a_second_run_waits_for_the_end_of_the_first(vault):
    class Stuck(Client):
        def perform(self, kind, work=lambda: None):
            if kind == "stretch":
                self.fault = self.fault or Fault(self.effects, "hang")
            return super().perform(kind, work)

    at(vault, "start", lambda _, answer: answer().but(response=random_element() + vault.ake_public))
    phone = Stuck(vault, None)
    with pytest.raises(errors.Unavailable, match="time limit"):
        phone.register()
    assert phone.performed.count("stretch") == 1


def test_lack_of_memory_in_the_run_that_counts_is_a_device_error(vault):
    with pytest.raises(errors.DeviceError):
        ShortOfMemory(vault, None).register()
    assert puts(vault) == []
