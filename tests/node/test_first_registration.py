"""A put that also activates: one node proposes, and the others confirm."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from cluster.api import NotAppended, Unknown
from cluster.state_machine.commands import Activate, Attributed, Expire, Register
from node.api import registrations, replica
from node.config.tenants import SignInLimits
from node.problems import Code, Problem
from quorumvault_engines import _engines, identifiers
from tests.support.node.memory_vault import CLUSTER_ID, LIMIT, MemoryProposal
from tests.support.node.phone import KEY, refused
from tests.support.waiting import until

BUSY = NotAppended(replica.BUSY)
LOST = Unknown("no outcome in time", sends=1)


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(registrations, "CONFIRM_S", 0.01)


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(registrations, "CONFIRM_S", 60)


@pytest.fixture
async def made(phone, vault):
    prepared = await phone.prepare()
    vault.nodes[1].host.proposed.clear()
    return prepared


async def put(phone, made, node=1, **changes):
    message = identifiers.activation_message(CLUSTER_ID, made.registration_id)
    body = replace(made.body, **{"signature": _engines.ed25519_sign(made.seed, message)} | changes)
    return await registrations.put(phone.parts(node), phone.caller, made.registration_id, body)


async def result_of(request):
    try:
        return (await request).state
    except Problem as problem:
        return problem.code


def content(made):
    body = made.body
    return identifiers.content(made.registration_id, body.record, body.proof_box, body.wrapped_key)


def proposed(vault):
    return [(n, type(each)) for n, node in vault.nodes.items() for each in node.host.proposed]


def record(phone):
    return phone.vault.nodes[1].host.records.get(phone.record_id)


def hold_proposals(host):
    """Returns a list that gets each proposal, and the function that passes it on."""
    held, propose = [], host.propose

    def hold(command, **options):
        held.append((MemoryProposal(), lambda: propose(command, **options)))
        return held[-1][0]

    host.propose = hold
    return held


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("order", [(1, 2, 3), (3, 2, 1)])
async def test_three_nodes_answer_and_only_one_proposes(phone, vault, made, order):
    answers = await asyncio.gather(*(put(phone, made, n, confirm=n != 1) for n in order))
    assert {(each.state, each.content) for each in answers} == {("active", content(made))}
    assert len({each.receipt for each in answers}) == 1
    assert proposed(vault) == [(1, Register), (1, Activate)]
    assert isinstance(vault.log.sent[-1][0], Attributed)
    assert await phone.recover(4) == KEY


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"signature": bytes(64)}, Code.PROOF_REJECTED),
        ({"signature": bytes(64), "confirm": True}, Code.PROOF_REJECTED),
        ({"signature": UNSET, "confirm": True}, Code.MALFORMED),
    ],
)
async def test_a_bad_request_proposes_nothing(phone, vault, made, changes, code):
    assert await result_of(put(phone, made, **changes)) == code
    assert proposed(vault) == []


async def test_an_old_sign_in_proposes_nothing(phone, vault, made):
    limits = SignInLimits(max_auth_age_s=60)
    phone.caller = dataclasses.replace(phone.caller, limits=limits, auth_time=1)
    assert await result_of(put(phone, made)) == Code.SIGN_IN_REQUIRED
    assert proposed(vault) == []


async def guess(phone):
    await phone.attempt(phone.guess(b"wrong")[1])


async def lock(phone):
    for _ in range(LIMIT):
        await guess(phone)
    await phone.parts(1).replica.applied(Expire(phone.record_id, 1))


LATER = {
    "wrong guess": guess,
    "replacement": lambda phone: phone.register(),
    "lock": lock,
    "deletion": lambda phone: phone.delete(1),
}


@pytest.mark.parametrize("event", LATER)
async def test_once_there_was_a_key_no_put_with_a_signature_changes_anything(phone, made, event):
    rival = await phone.prepare()
    await put(phone, made)
    await LATER[event](phone)
    before, newer = record(phone), await phone.prepare()
    for confirm in (False, True):
        repeated = await result_of(put(phone, made, confirm=confirm))
        assert repeated == ("active" if event == "wrong guess" else Code.STALE)
        assert await result_of(put(phone, rival, confirm=confirm)) == Code.STALE
        assert await result_of(put(phone, newer, confirm=confirm)) == Code.MALFORMED
    assert record(phone) == before


async def test_a_signature_that_is_missing_or_not_allowed_is_refused_by_the_fields_name(
    phone, made
):
    missing = await refused(put(phone, made, signature=UNSET, confirm=True))
    await put(phone, made)
    needless = await refused(put(phone, await phone.prepare()))
    assert [each.detail.split(":")[0] for each in (missing, needless)] == ["confirm", "signature"]


async def test_no_activation_is_proposed_while_a_key_is_active(phone, vault, made):
    await put(phone, made)
    await put(phone, made, 2)
    assert [type(each) for each in vault.nodes[2].host.proposed] == [Register]


async def test_another_pending_registration_does_not_delay_the_activation(phone, made):
    await phone.put(await phone.prepare(password=b"other"))
    assert await result_of(put(phone, made)) == "active"


async def test_a_put_from_before_a_restore_is_stale(phone, vault, made):
    for node in vault.nodes.values():
        node.host.rules = dataclasses.replace(node.host.rules, epoch=7)
        node.host.records[phone.record_id] = node.host.rules.absent()
    assert await result_of(put(phone, made)) == Code.STALE
    assert (record(phone).active, record(phone).pending) == (None, None)
    assert await result_of(put(phone, await phone.prepare())) == "active"


@pytest.mark.parametrize(
    ("was_pending", "register", "activate", "expected"),
    [
        (False, None, BUSY, "pending"),
        (False, None, LOST, Code.NO_QUORUM),
        (False, BUSY, None, Code.BUSY),
        (False, BUSY, BUSY, Code.BUSY),
        (False, BUSY, LOST, Code.NO_QUORUM),
        (False, LOST, None, Code.NO_QUORUM),
        (False, LOST, BUSY, Code.NO_QUORUM),
        (True, BUSY, None, "active"),
        (True, LOST, None, "active"),
    ],
)
async def test_either_command_may_fail_alone(
    phone, made, was_pending, register, activate, expected
):
    if was_pending:
        await phone.put(made)
    phone.vault.nodes[1].host.scripted = [register, activate]
    assert await result_of(put(phone, made)) == expected


@pytest.mark.parametrize(("sends", "expected"), [(1, "pending"), (2, Code.NO_QUORUM)])
async def test_the_activation_may_overtake_the_registration(phone, vault, made, sends, expected):
    vault.nodes[1].host.sends = sends
    held = hold_proposals(vault.nodes[1].host)
    request = asyncio.create_task(result_of(put(phone, made)))
    await until(lambda: held)
    for _, release in reversed(held):
        release()
    assert await request == expected


@pytest.mark.parametrize("order", list(itertools.permutations(range(4))), ids=str)
async def test_at_most_one_of_two_devices_is_told_active(phone, vault, made, order):
    both = {b"right": made, b"other": await phone.prepare(password=b"other")}
    held = hold_proposals(vault.nodes[2].host)
    requests = asyncio.gather(*(result_of(put(phone, each, 2)) for each in both.values()))
    await until(lambda: len(held) == 4)
    for position in order:
        held[position][1]()
    winners = [each for each, said in zip(both, await requests, strict=True) if said == "active"]
    assert len(winners) == (record(phone).active is not None)
    for password in winners:
        assert await phone.recover(password=password) == KEY


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("stores", [False, True])
async def test_a_confirmer_takes_over_from_a_proposer_that_fails(phone, made, stores):
    if stores:
        await phone.put(made)
    answers = await asyncio.gather(*(put(phone, made, n, confirm=True) for n in (2, 3)))
    assert {(each.state, each.content) for each in answers} == {("active", content(made))}
    assert await phone.recover() == KEY


async def test_a_confirmer_reports_what_is_stored_and_not_what_it_was_sent(phone, made):
    false = await put(phone, made, wrapped_key=b"other data")
    assert (await put(phone, made, 2, confirm=True)).content == false.content != content(made)


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("confirm", [False, True])
async def test_other_data_that_is_pending_under_the_same_id_is_not_activated(phone, made, confirm):
    await put(phone, made, 5, wrapped_key=b"other data", signature=UNSET)
    assert await result_of(put(phone, made, confirm=confirm)) == Code.CONFLICT
    assert record(phone).active is None


@pytest.mark.parametrize("fault", ["cut off", "no share server", "no HSM"])
async def test_a_node_that_cannot_vouch_for_its_state_confirms_nothing(phone, vault, made, fault):
    await put(phone, made)
    node, vault.quorum = vault.nodes[2], False
    assert await result_of(put(phone, made, 2, confirm=True)) == "active"
    node.host.cut_off = fault == "cut off"
    node.host.gives_shares = fault != "no share server"
    node.device.healthy = fault != "no HSM"
    assert (await refused(put(phone, made, 2, confirm=True))).status == 503


async def test_without_confirm_a_lagging_node_does_not_report_a_deleted_key(phone, vault, made):
    await put(phone, made)
    lagging = vault.nodes[2].host
    lagging.held = True
    await phone.delete(1)
    request = asyncio.create_task(result_of(put(phone, made, 2)))
    await until(lambda: lagging.proposed)
    lagging.held = False
    lagging.catch_up()
    assert await request == Code.STALE


@pytest.mark.usefixtures("impatient")
async def test_the_waits_count_once_each_as_waits_for_the_log(phone, made, monkeypatch):
    waits = []
    monkeypatch.setattr(replica, "waited_for_log", waits.append)
    await put(phone, made, confirm=True)
    assert len(waits) == 2
    assert waits[0] > registrations.CONFIRM_S / 2


@pytest.mark.usefixtures("patient")
async def test_a_cancelled_request_leaves_no_watcher_and_no_proposal(phone, vault, made):
    host = vault.nodes[1].host
    held = hold_proposals(host)
    requests = [asyncio.create_task(put(phone, made, confirm=each)) for each in (False, True)]
    await until(lambda: held and host.watchers.get(phone.record_id))
    for each in requests:
        each.cancel()
    await asyncio.wait(requests)
    assert [proposal.cancelled for proposal, _ in held] == [True, True]
    assert not host.watchers[phone.record_id]
