"""A request for another worker's shard. Two nodes of the MemoryVault stand for two workers."""

import asyncio
import itertools
import socket
import time
from contextlib import AsyncExitStack
from types import SimpleNamespace

import aiohttp
import msgspec
import pytest

from cluster.api import Unknown
from node.api import forwarding
from node.api.events import TenantEvents
from node.api.tokens import Caller
from node.config.tenants import SignInLimits
from node.listeners import Listeners
from node.workers.mesh import Mesh
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import shard_of
from tests.support.node.api_client import ApiClient
from tests.support.node.memory_vault import LIMIT, SHARDS
from tests.support.node.phone import DirectPhone
from tests.support.waiting import until


@pytest.fixture
async def two(vault):
    """The client talks to worker 1; worker 0 has its account."""
    events = TenantEvents(None, vault.cluster, bytes(32), lambda: True)
    events.adopt([SimpleNamespace(tenant="demo", tokens=["right"])])
    vault.assemble(2, tenant_events=events)
    phones = (DirectPhone(vault, f"user{number}") for number in itertools.count())
    phone = next(each for each in phones if shard_of(each.record_id, SHARDS) == 0)
    await phone.register(3)
    owner, entry, mesh = vault.nodes[2], vault.nodes[1], Mesh(2)
    bound = socket.create_server(("127.0.0.1", 0))
    port = bound.getsockname()[1]
    async with AsyncExitStack() as closing, AsyncExitStack() as owner_runs:
        await owner.api.join(owner_runs, mesh.ends[0])
        await entry.api.join(closing, mesh.ends[1])
        await Listeners({"client": bound}, 8).listen(closing, "client", entry.api.serve, None)
        async with aiohttp.ClientSession(f"http://127.0.0.1:{port}") as session:
            edge = ApiClient(vault, session)
            edge.token = vault.token(time.time(), sub=phone.caller.sub)
            attempt = ("POST", "/v1/attempts", {"ke1": b64u_encode(phone.guess()[1])})
            yield SimpleNamespace(
                owner=owner,
                entry=entry,
                edge=edge,
                phone=phone,
                attempt=attempt,
                end_owner=owner_runs.aclose,
                port=port,
            )
    await until(lambda: all(end.fileno() < 0 for ends in mesh.ends for end in ends.calls.values()))
    for ends in mesh.ends:
        ends.close()


async def held_attempt(two):
    two.owner.host.held = True
    task = asyncio.create_task(two.edge.ask(*two.attempt))
    await until(lambda: two.owner.host.proposed)
    return task


def counted(node, name, **labels):
    samples = (
        each for family in node.assembly.metrics.registry.collect() for each in family.samples
    )
    return sum(
        each.value
        for each in samples
        if each.name == f"quorumvault_{name}_total" and labels.items() <= each.labels.items()
    )


async def test_the_owning_worker_charges_and_the_request_is_counted_once(two):
    two.owner.api._tokens.adopt([])
    status, body, _ = await two.edge.ask(*two.attempt)
    assert (status, body["guesses_remaining"]) == (200, LIMIT - 1)
    workers = (two.entry, two.owner)
    assert [len(each.host.proposed) for each in workers] == [0, 1]
    assert [counted(each, "requests") for each in workers] == [1, 0]
    assert [counted(each, "tenant_guesses") for each in workers] == [0, 1]
    assert [len(each.api.guess_sources.report().sources) for each in workers] == [1, 0]


async def test_the_owning_worker_learns_how_early_the_request_may_have_been_sent(two):
    await two.edge.ask(*two.attempt)
    await two.phone.recover(3)
    assert (await two.edge.problem(*two.attempt))["code"] == "busy"
    status, body, _ = await two.edge.ask(*two.attempt)
    assert (status, body["replayed"]) == (200, False)


@pytest.mark.parametrize(("left_ms", "status"), [(900, 429), (30_000, 200)])
async def test_the_owning_worker_learns_the_remaining_time(two, left_ms, status):
    for caller in range(3):
        two.owner.assembly.queue.refusals.count(caller, "cpu")
    headers = {"X-Request-Id": f"{'a' * 32}.00000001.{left_ms}ms"}
    assert (await two.edge.ask(*two.attempt, headers=headers))[0] == status
    assert len(two.owner.host.proposed) == (status == 200)


def test_the_limits_of_a_sign_in_reach_the_owning_worker():
    caller = Caller("demo", "é", frozenset({"a"}), 1.5, bytes(32), SignInLimits(60, 3), 7)
    sent = msgspec.msgpack.encode(forwarding.Call("GET", b"/", caller, b"", 0, 0))
    assert msgspec.msgpack.decode(sent, type=forwarding.Call).caller == caller


async def test_the_owning_worker_limits_the_rate_of_the_account(two):
    two.owner.api._rate.retune(1)
    await two.edge.ask(*two.attempt)
    status, body, headers = await two.edge.ask(*two.attempt)
    assert (status, body["charged"]) == (429, "no")
    assert int(headers["Retry-After"]) > 30


async def test_the_owning_worker_reports_what_was_charged(two):
    two.owner.host.scripted.append(Unknown("lost", sends=1))
    assert (await two.edge.problem(*two.attempt))["charged"] == "unknown"
    two.owner.device.break_seals = True
    body = await two.edge.problem(*two.attempt)
    assert (body["charged"], body["guesses_remaining"]) == ("yes", LIMIT - 1)


async def test_if_the_owning_worker_ends_only_forwarded_requests_have_an_unknown_charge(two):
    held = await held_attempt(two)
    await two.end_owner()
    assert (await held)[1]["charged"] == "unknown"
    body = await two.edge.problem(*two.attempt)
    assert (body["code"], body["charged"]) == ("busy", "no")


async def test_the_charge_is_unknown_if_the_owning_worker_does_not_answer(two, monkeypatch):
    monkeypatch.setattr(forwarding, "ANSWER_S", 0.05)
    two.owner.host.held = True
    body = await two.edge.problem(*two.attempt)
    assert (body["code"], body["charged"]) == ("draining", "unknown")


async def test_a_client_that_hangs_up_frees_its_slot_and_is_counted(two):
    (await held_attempt(two)).cancel()
    await until(lambda: two.owner.assembly.queue.running == 0)
    assert counted(two.owner, "tenant_guesses", charged="unknown") == 1


async def test_both_workers_wait_for_a_forwarded_request_when_they_drain(two):
    held = await held_attempt(two)
    idle = [asyncio.create_task(x.assembly.queue.until_idle()) for x in (two.entry, two.owner)]
    two.owner.assembly.intake.stopping = True
    body = await two.edge.problem(*two.attempt)
    assert (body["code"], body["charged"]) == ("draining", "no")
    assert not any(each.done() for each in idle)
    two.owner.host.held = False
    two.owner.host.catch_up()
    await asyncio.gather(*idle)
    assert (await held)[0] == 200


@pytest.mark.parametrize(("token", "status"), [(b"right", b"200"), (b"\xff", b"401")])
async def test_worker_0_answers_the_event_requests_of_tenants(two, token, status):
    reader, writer = await asyncio.open_connection("127.0.0.1", two.port)
    writer.write(b"GET /v1/events/account-key HTTP/1.0\r\nAuthorization: Bearer %s\r\n\r\n" % token)
    answer = await reader.read()
    writer.close()
    assert answer.split()[1] == status
