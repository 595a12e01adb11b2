"""A tenant's sign-in limits, from the token to the answer."""

import asyncio
import time
from dataclasses import replace

import pytest
from msgspec import structs

from cluster.state_machine.commands import Attributed, Charge, decode_command, encode_command
from node.api.sign_in import why_not_recent
from node.api.tokens import Scope, Tokens
from node.config.schema import Limits
from node.config.tenants import SignInLimits
from node.problems import Problem
from tests.support.node.memory_vault import LIMIT, NAME
from tests.support.node.phone import KEY, DirectPhone
from tests.support.waiting import until

AGE, GUESSES = SignInLimits(max_auth_age_s=600), SignInLimits(guesses_per_sign_in=3)


def with_claim(vault, limits, auth_time):
    phone = DirectPhone(vault)
    tenant = replace(vault.config(1, Limits()).tenants[0], limits=limits)
    tokens = Tokens([tenant], NAME, lambda *_: phone.record_id)
    token = vault.token(time.time(), auth_time=auth_time)
    phone.caller = tokens.caller(f"Bearer {token}", frozenset(Scope))
    return phone


def signed_in(vault, limits, age_s):
    return with_claim(vault, limits, None if age_s is None else time.time() - age_s)


async def refused(call, code="sign-in-required"):
    with pytest.raises(Problem) as raised:
        await call
    assert (raised.value.code, raised.value.charged) == (code, "no")
    return raised.value


async def test_a_stolen_token_gets_three_guesses_and_a_new_sign_in_can_continue(vault, phone):
    await phone.register()
    thief = signed_in(vault, GUESSES, 100)
    for node in (1, 2, 3):
        await thief.attempt(thief.guess(b"wrong")[1], node)
    problem = await refused(thief.recover(4))
    assert (problem.status, problem.guesses_remaining) == (401, LIMIT - 3)
    assert "guesses_per_sign_in is 3" in problem.detail
    assert problem.headers()["WWW-Authenticate"] == (
        'Bearer realm="quorumvault", error="insufficient_user_authentication", max_age="0"'
    )
    given = [each for each in vault.all_witnessed() if each["result"] == "given"]
    assert len({each["attempt_id"] for each in given if each["kind"] == "attempt"}) == 3
    assert await signed_in(vault, GUESSES, 0).recover() == KEY
    await refused(thief.recover(4))
    assert (
        phone.parts(4).metrics.tenant_sign_in_refusals.labels("demo", "guesses")._value.get() == 2
    )


@pytest.mark.parametrize(("limits", "age_s"), [(AGE, 602), (AGE, None), (GUESSES, None)])
async def test_an_old_or_unknown_sign_in_can_only_read_and_finish(vault, phone, limits, age_s):
    old = signed_in(vault, limits, age_s)
    await refused(old.recover(), "not-registered")
    await phone.register()
    made, before = await phone.prepare(), await old.look()
    for call in (old.recover(), old.prepare(), old.put(made), old.delete(before.era)):
        await refused(call)
    assert (await old.look()).receipt.version == before.receipt.version
    for _ in range(LIMIT):
        state, ke1 = phone.guess()
        await phone.attempt(ke1)
        answer = await old.attempt(ke1, 2)
    await refused(old.recover(), "exhausted")
    await old.prove(old.proof(answer, old.opened(state, answer)[1], ke1))
    assert await signed_in(vault, limits, 300).recover() == KEY


@pytest.mark.parametrize(("limits", "age_s"), [(AGE, 602), (AGE, None), (GUESSES, None)])
async def test_a_late_proof_needs_a_recent_sign_in_unless_it_is_the_last_proof(
    vault, phone, limits, age_s
):
    await phone.register()
    bodies = []
    for state, ke1 in (phone.guess(), phone.guess()):
        answer = await phone.attempt(ke1)
        bodies.append(phone.proof(answer, phone.opened(state, answer)[1], ke1))
    old, (last, late) = signed_in(vault, limits, age_s), bodies
    assert (await old.prove(last)).wrapped_key == (key := (await old.prove(last)).wrapped_key)
    await refused(old.prove(late), "sign-in-required")
    assert (await signed_in(vault, limits, 0).prove(late)).wrapped_key == key


async def test_an_old_sign_in_is_not_charged_when_a_proof_overtakes_its_replay(vault, phone):
    await phone.register()
    ke1 = phone.guess(b"wrong")[1]
    await phone.attempt(ke1)
    replica, waiting, proven = phone.parts(5).replica, [], asyncio.Event()
    propose = replica.propose

    async def delayed(command, shard=None):
        if isinstance(command, Attributed):
            waiting.append(command)
            await proven.wait()
        return await propose(command, shard)

    replica.propose = delayed
    replay = asyncio.create_task(signed_in(vault, AGE, 700).attempt(ke1, 5))
    await until(lambda: waiting)
    await phone.recover()
    proven.set()
    assert (await refused(replay)).guesses_remaining == LIMIT


async def test_a_wrong_auth_time_invalidates_a_token_only_if_limits_use_it(vault):
    for value in (time.time() + 50, time.time() * 1000, "1700000000", True, -1, [], float("nan")):
        with pytest.raises(Problem, match=r"auth_time: must be .*in seconds") as raised:
            with_claim(vault, GUESSES, value)
        assert 'error="invalid_token"' in raised.value.headers()["WWW-Authenticate"]
        assert with_claim(vault, SignInLimits(), value).caller.auth_time is None


async def test_an_old_sign_in_can_repeat_its_attempt_at_a_node_that_lags(vault, phone):
    await phone.register()
    lagging = vault.nodes[5].host
    lagging.catch_up()
    lagging.held = True
    _, ke1 = phone.guess()
    await phone.attempt(ke1)
    repeated = asyncio.create_task(signed_in(vault, AGE, 602).attempt(ke1, 5))
    await until(lambda: lagging.waiting or repeated.done())
    lagging.held = False
    lagging.catch_up()
    assert (await repeated).replayed


async def test_a_new_guess_of_an_old_sign_in_costs_the_peers_nothing(vault, phone):
    await phone.register()
    frames = vault.nodes[5].frames
    await refused(signed_in(vault, AGE, 602).attempt(phone.guess()[1], 5))
    assert vault.nodes[5].frames == frames


@pytest.mark.parametrize(("age_s", "reason"), [(600, None), (601, "age")])
async def test_a_sign_in_may_be_exactly_as_old_as_the_limit(vault, age_s, reason):
    assert why_not_recent(with_claim(vault, AGE, 1000).caller, 1000 + age_s) == reason


async def test_a_sign_in_at_time_zero_gets_no_guess_and_leaves_a_readable_log(vault, phone):
    await phone.register()
    await refused(with_claim(vault, GUESSES, 0).recover())
    command, _ = vault.log.sent[-1]
    assert isinstance(command.command, Charge)
    assert decode_command(encode_command(command)) == command


async def test_a_refused_sign_in_is_told_if_a_snapshot_may_hide_its_charge(vault, phone):
    await phone.register()
    thief = signed_in(vault, SignInLimits(guesses_per_sign_in=1), 0)
    await thief.attempt(thief.guess()[1])
    replica = phone.parts(1).replica
    propose = replica.propose

    async def across_a_snapshot(command):
        return structs.replace(await propose(command), jumped=True)

    replica.propose = across_a_snapshot
    with pytest.raises(Problem) as raised:
        await thief.recover()
    assert (raised.value.code, raised.value.charged) == ("sign-in-required", "unknown")
    assert raised.value.claim == "auth_time"
