"""When a phone that gets no service counts as a violation."""

import asyncio
import math
import random
import socket
import time
import uuid
from contextlib import nullcontext
from types import SimpleNamespace

import aiohttp
import jwt
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.active_faults import Injected
from chaos.clients.client import PATIENCE_S, Client, Endpoints, OutOfPatienceError
from chaos.clients.crowd import Crowd
from chaos.clients.phone import LOCK_PATIENCE_S, Phone
from chaos.faults import Kill
from quorumvault_engines.inputs.keys import private_pem

KEY = private_pem(Ed25519PrivateKey.generate()).decode()
NEXT_TURN = asyncio.sleep


async def no_quorum(_request):
    return web.json_response({"code": "no-quorum", "retryable": True}, status=503)


@pytest.mark.parametrize(
    ("down", "outcome"), [(2, pytest.raises(OutOfPatienceError)), (3, nullcontext())]
)
async def test_a_phone_gives_up_only_if_a_quorum_was_running(tmp_path, down, outcome):
    began = time.monotonic() - PATIENCE_S - 1
    crowd = Crowd(tmp_path, count=0, seed=0, shards=1, limit=10)
    async with RawTestServer(no_quorum) as server, aiohttp.ClientSession() as session:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            ports = [closed.getsockname()[1]] * down + [server.port] * (5 - down)
            urls = {node: f"http://127.0.0.1:{port}" for node, port in enumerate(ports, 1)}
            vault = Endpoints("vault", uuid.uuid4(), 10, urls, "app", "EdDSA", KEY, session)
            phone = Client(vault, 0, crowd.history, random.Random(0), "phone")
            crowd._vaults, crowd._probed = [vault, vault], {0: phone}
            crowd.use_nodes(urls)
            await asyncio.sleep(0)  # each probe begins its first request
            await crowd.stop()
        refusal = await phone.send(5, "observe", "GET", "/v1/record")
        with outcome:
            await phone._may_go_on("observe", refusal, began)


@pytest.mark.parametrize(
    ("trouble", "knows_final"), [("refused", True), ("retryable", True), ("garbage", False)]
)
async def test_accounts_are_deleted_finally_or_named_in_time(
    tmp_path, monkeypatch, trouble, knows_final
):
    deleted = []

    async def serve(request):
        token = request.headers["Authorization"].split()[1]
        account = jwt.decode(token, options={"verify_signature": False})["sub"]
        if account == "stuck":
            problem = {"code": "no-quorum", "retryable": trouble == "retryable"}
            return web.json_response([] if trouble == "garbage" else problem, status=503)
        if "final" in request.query and not knows_final:
            return web.json_response({"code": "malformed", "retryable": False}, status=400)
        if request.method == "DELETE":
            deleted.append((account, request.query_string))
        return web.json_response({"era": 7, "pending": None})

    crowd = Crowd(tmp_path, count=0, seed=0, shards=1, limit=10)
    crowd.records = {"stuck": b"", "plain": b""}
    monkeypatch.setattr("chaos.clients.crowd.DELETE_S", 1.0)
    async with RawTestServer(serve) as server, aiohttp.ClientSession() as session:
        urls = {1: f"http://127.0.0.1:{server.port}"}
        vault = Endpoints("vault", uuid.uuid4(), 10, urls, "app", "EdDSA", KEY, session)
        monkeypatch.setattr(Endpoints, "connect", lambda _: asyncio.sleep(0, vault))
        assert await crowd.delete_accounts() == ["stuck"]
    query = "era=7&final=true" if knows_final else "era=7"
    assert (deleted, crowd.history.events) == ([("plain", query)], [])


class Waiting(Phone):
    """A phone whose polls for its lock take 10 s each on a clock of the test."""

    now = locked_at = 0.0
    silent_from = math.inf

    async def observe(self):
        while True:
            self.now += 10
            await NEXT_TURN(0)
            if self.now < self.silent_from:
                return {"state": "locked" if self.now >= self.locked_at else "exhausted"}


@pytest.fixture
def phone(monkeypatch):
    vault = Endpoints("vault", uuid.uuid4(), 10, {}, "app", "EdDSA", KEY, None)
    made = Waiting(vault, 0, None, random.Random(0), "phone")
    for module in ("client", "crowd", "phone"):
        clock = SimpleNamespace(monotonic=lambda: made.now)
        monkeypatch.setattr(f"chaos.clients.{module}.time", clock)
    monkeypatch.setattr(asyncio, "sleep", lambda _: NEXT_TURN(0))
    return made


@pytest.mark.parametrize("grace_s", [5, 61, 600])
@pytest.mark.parametrize("fault_at", [0, 100])
@pytest.mark.parametrize("is_late", [False, True])
async def test_a_lock_is_due_one_grace_after_the_last_guess_or_fault(
    tmp_path, phone, grace_s, fault_at, is_late
):
    faults = SimpleNamespace(injected=[Injected(Kill(1), began_ns=0, ended_ns=fault_at * 10**9)])
    crowd = Crowd(tmp_path, count=0, seed=0, shards=1, limit=10, faults=faults)
    phone.grace_s, phone.calm_since = grace_s, crowd._calm_since
    phone.locked_at = fault_at + grace_s + (LOCK_PATIENCE_S + 20 if is_late else 0)
    with pytest.raises(OutOfPatienceError) if is_late else nullcontext():
        await phone._until_locked()


@pytest.mark.parametrize("silent_from", [math.inf, 0, 30, 100])
async def test_a_wait_for_a_lock_excuses_a_phone_only_while_the_vault_answers(
    tmp_path, phone, silent_from
):
    async def two_locks():
        for _ in range(2):
            phone.locked_at = phone.now + phone.grace_s
            await phone._until_locked()
            phone.done += 1

    phone.grace_s, phone.silent_from = 61, silent_from
    crowd = Crowd(tmp_path, count=0, seed=0, shards=1, limit=10)
    crowd.phones, crowd._phone_tasks = [phone], [asyncio.create_task(two_locks())]
    served = asyncio.create_task(crowd.everybody(90))
    while not served.done() and phone.now < 1000:
        await NEXT_TURN(0)
    for task in (served, *crowd._phone_tasks):
        task.cancel()
    assert served.done()
    assert isinstance(served.exception(), TimeoutError) == (silent_from < math.inf)
