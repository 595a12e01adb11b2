"""Proofs: decided once in the log, and safe to repeat."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from cluster.state_machine.commands import Prove
from node.api import proofs
from node.api.priority import continues_a_call
from node.problems import Charged, Code
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.api import ProofBody
from tests.support.node.memory_vault import CLUSTER_ID, LIMIT
from tests.support.node.phone import DirectPhone, refused


@pytest.fixture
async def proven(phone):
    """An attempt of the right password, not proven yet: (answer, seed, ke1)."""
    await phone.register()
    state, ke1 = phone.guess()
    answer = await phone.attempt(ke1)
    _, seed = phone.opened(state, answer)
    return answer, seed, ke1


def proposals(vault) -> int:
    return sum(isinstance(c, Prove) for c, _ in vault.log.entries)


async def test_a_proof_whose_answer_was_lost_can_be_repeated_at_any_node(phone, proven):
    answer, seed, ke1 = proven
    body = phone.proof(answer, seed, ke1)
    answers = [await phone.prove(body, n) for n in (1, 2, 3, 4, 5)]
    assert len({a.wrapped_key for a in answers}) == 1
    assert {a.receipt.version for a in answers} == {answers[0].receipt.version}


async def test_a_recorded_proof_resets_nothing_in_a_later_era(phone, proven):
    answer, seed, ke1 = proven
    body = phone.proof(answer, seed, ke1)
    await phone.prove(body)
    for n in range(3):
        await phone.attempt(phone.guess(b"wrong %d" % n)[1])
    # It is still the last proof: the answer is the same, and the guesses are not reset.
    await phone.prove(body, 2)
    assert (await phone.look()).guesses_remaining == LIMIT - 3
    await phone.recover(3)
    await phone.attempt(phone.guess(b"wrong")[1])
    await phone.prove(body, 4)
    assert (await phone.look()).guesses_remaining == LIMIT - 1


async def test_an_overtaken_proof_goes_first_and_gets_the_key_through_the_log(phone, vault, proven):
    body = phone.proof(*proven)
    await phone.recover(2)
    before = await phone.look()
    assert continues_a_call(phone.parts(3), phone.record_id, body, vault.nodes[3].api._shares)
    released = await phone.prove(body, 3)
    assert released.registration_id == before.registration_id
    assert (released.receipt.version, proposals(vault)) == (before.receipt.version, 2)


@pytest.mark.parametrize("why", ["bad", "bad repeat", "replaced", "replaced, then used", "deleted"])
async def test_a_late_proof_without_the_active_signature_is_superseded(phone, vault, proven, why):
    body = phone.proof(*proven)
    await (phone.prove(body) if why == "bad repeat" else phone.recover())
    if why.startswith("bad"):
        body = replace(body, signature=bytes(64))
    elif why == "deleted":
        await phone.delete((await phone.look()).era)
    else:
        await phone.register()
        if why.endswith("used"):
            await phone.recover()
    before = proposals(vault)
    problem = await refused(phone.prove(body, 2))
    assert (problem.code, problem.charged) == (Code.SUPERSEDED, Charged.NO)
    assert proposals(vault) == before


async def test_only_a_signed_proof_for_a_future_era_is_logged(phone, vault, proven):
    answer, seed, ke1 = proven
    body = phone.proof(replace(answer, era=answer.era + 1), seed, ke1)
    with capture_logs() as lines:
        for each in (body, replace(body, signature=bytes(64))):
            assert (await refused(phone.prove(each))).code is Code.SUPERSEDED
    assert [(x["event"], x["signed_era"], x["era"]) for x in lines] == [
        ("proof for a future era", answer.era + 1, answer.era)
    ]
    assert proposals(vault) == 0


async def test_a_wrong_signature_reaches_neither_log_nor_hsm(phone, vault, proven):
    answer, seed, ke1 = proven
    registration_id = (await phone.look()).registration_id
    assert registration_id == answer.registration_id
    attempt_id = identifiers.attempt_id(phone.record_id, ke1)
    good = phone.proof(answer, seed, ke1)
    rid = vault.nodes[1].host.records[phone.record_id].active.registration_id
    wrong_messages = [
        identifiers.prove_message(CLUSTER_ID, rid, answer.era, bytes(32)),
        identifiers.prove_message(CLUSTER_ID, rid, answer.era + 1, attempt_id),
        identifiers.prove_message(CLUSTER_ID, bytes(32), answer.era, attempt_id),
        identifiers.activation_message(CLUSTER_ID, rid),
    ]
    vault.nodes[1].device.calls.clear()
    for message in wrong_messages:
        signature = _engines.ed25519_sign(seed, message)
        problem = await refused(phone.prove(ProofBody(ke1, good.era, signature)))
        assert (problem.code, problem.status, problem.charged) == (
            Code.PROOF_REJECTED,
            403,
            Charged.NO,
        )
        assert problem.detail.startswith("signature: ")
    assert proposals(vault) == 0
    assert vault.nodes[1].device.calls == []


async def test_a_proof_for_another_era_is_superseded(phone, vault, proven):
    answer, seed, ke1 = proven
    good = phone.proof(answer, seed, ke1)
    problem = await refused(phone.prove(ProofBody(ke1, good.era + 1, good.signature)))
    assert problem.code is Code.SUPERSEDED
    assert proposals(vault) == 0


async def test_an_attempt_id_of_another_ke1_or_account_is_named(phone, vault, proven):
    answer, seed, ke1 = proven
    body = phone.proof(answer, seed, ke1)
    problem = await refused(proofs.prove(phone.parts(1), phone.caller, bytes(32), body))
    assert (problem.code, problem.detail[:11]) == (Code.MALFORMED, "attempt_id:")
    bob = DirectPhone(vault, "bob")
    attempt_id = identifiers.attempt_id(phone.record_id, ke1)
    problem = await refused(proofs.prove(bob.parts(1), bob.caller, attempt_id, body))
    assert problem.code is Code.MALFORMED


async def test_a_proof_of_an_uncharged_attempt_costs_one_barrier_and_no_hsm_call(phone, vault):
    made = await phone.register()
    _, ke1 = phone.guess()
    era = (await phone.look()).era
    attempt_id = identifiers.attempt_id(phone.record_id, ke1)
    message = identifiers.prove_message(CLUSTER_ID, made.registration_id, era, attempt_id)
    body = ProofBody(ke1, era, _engines.ed25519_sign(made.seed, message))
    host, device = vault.nodes[1].host, vault.nodes[1].device
    host.proposed.clear()
    device.calls.clear()
    with capture_logs() as lines:
        problem = await refused(phone.prove(body))
    assert (problem.code, problem.charged, lines) == (Code.SUPERSEDED, Charged.NO, [])
    assert [type(c).__name__ for c in host.proposed] == ["Barrier"]
    assert device.calls == []


@pytest.mark.parametrize("is_late", [False, True])
async def test_a_node_that_knows_the_era_of_a_proof_needs_no_barrier(phone, vault, proven, is_late):
    if is_late:
        await phone.recover()
    proposed = vault.nodes[1].host.proposed
    proposed.clear()
    await phone.prove(phone.proof(*proven))
    assert [type(each) for each in proposed] == [Prove]


async def test_a_lagging_node_reads_the_record_again_after_a_barrier(phone, vault):
    await phone.register()
    vault.nodes[5].host.held = True
    state, ke1 = phone.guess()
    answer = await phone.attempt(ke1, 1)
    _, seed = phone.opened(state, answer)
    vault.nodes[5].host.held = False  # the node catches up when the Barrier is proposed
    released = await phone.prove(phone.proof(answer, seed, ke1), 5)
    assert released.registration_id == answer.registration_id


async def test_no_proof_is_proposed_while_the_local_hsm_is_unavailable(phone, vault, proven):
    answer, seed, ke1 = proven
    vault.nodes[2].device.healthy = False
    problem = await refused(phone.prove(phone.proof(answer, seed, ke1), 2))
    assert problem.code is Code.HSM_UNAVAILABLE
    assert proposals(vault) == 0


async def test_if_the_hsm_fails_after_a_proof_another_node_can_release_the_key(
    phone, vault, proven
):
    answer, seed, ke1 = proven
    body = phone.proof(answer, seed, ke1)
    vault.nodes[2].device.break_seals = True
    assert (await refused(phone.prove(body, 2))).code is Code.HSM_UNAVAILABLE
    assert vault.nodes[2].assembly.metrics.broken_seals._value.get() == 1
    assert proposals(vault) == 1
    assert (await phone.prove(body, 3)).registration_id == answer.registration_id


async def test_a_proof_without_quorum_is_refused_and_safe_to_repeat(phone, vault, proven):
    answer, seed, ke1 = proven
    body = phone.proof(answer, seed, ke1)
    vault.quorum = False
    problem = await refused(phone.prove(body))
    assert (problem.code, problem.charged) == (Code.NO_QUORUM, Charged.NO)
    vault.quorum = True
    await phone.prove(body)


@pytest.mark.parametrize("other", ["era", "attempt"])
async def test_the_last_proof_opens_no_other_era_or_attempt(phone, vault, proven, other):
    good = phone.proof(*proven)
    await phone.prove(good)
    change = {"era": good.era + 1} if other == "era" else {"ke1": phone.guess()[1]}
    assert (await refused(phone.prove(replace(good, **change)))).code is Code.SUPERSEDED
    assert proposals(vault) == 1


@pytest.mark.parametrize(
    ("change", "code"),
    [({"signature": bytes(64)}, Code.PROOF_REJECTED), ({"era": 0}, Code.SUPERSEDED)],
)
async def test_a_proof_that_only_the_log_refuses_unseals_nothing(
    phone, vault, proven, change, code
):
    answer, body = proven[0], replace(phone.proof(*proven), **change)
    registration_id, attempt_id = bytes(answer.registration_id), bytes(answer.attempt_id)
    command = Prove(phone.record_id, registration_id, body.era, attempt_id, body.signature)
    vault.nodes[1].device.calls.clear()
    assert (await refused(proofs.release(phone.parts(1), phone.caller, command))).code is code
    assert vault.nodes[1].device.calls == []
