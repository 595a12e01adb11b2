"""The calls of the admin listener: status, drain, leadership transfers, events."""

from __future__ import annotations

import subprocess
import sys
from typing import TYPE_CHECKING

import pytest
import requests

from stackctl.health import problem_at
from tests.support.system.admin_session import AdminSession
from tests.support.system.harness import Vault5
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = pytest.mark.system

POSTS = ["drain", "undrain", "leader/transfer", "leader/balance", "reload"]


@pytest.fixture(scope="module")
def admin(shared_vault: Vault5) -> Iterator[AdminSession]:
    made = AdminSession(shared_vault)
    yield made
    for node in shared_vault.ids:
        assert made.post(node, "undrain") == (200, {"draining": False})
    shared_vault.until_ready()
    made.session.close()


def client_sees(vault: Vault5, node: int) -> tuple[int, str]:
    answer = requests.get(
        f"{vault.url(node)}/v1/record",
        headers={"Authorization": f"Bearer {vault.token('somebody')}"},
        verify=vault.ca_file,
        timeout=10,
    )
    return answer.status_code, answer.json().get("code", "ok")


def readiness(vault: Vault5, node: int) -> tuple[int, str]:
    answer = requests.get(f"{vault.ops_url(node)}/readyz?verbose", timeout=10)
    return answer.status_code, answer.text


def test_the_status_has_what_an_operator_needs(admin: AdminSession):
    for node in admin.vault.ids:
        status = wait_until(
            lambda n=node: (s := admin.status(n))["fsync_p99_ms"] is not None and s, "a batch"
        )
        own, authority = status["certificates"]
        assert (own["name"], authority["name"]) == ("node", "authority")
        assert own["days_left"] > 0
        assert authority["not_after"].endswith("Z")
        assert 0 < status["fsync_p99_ms"] < 60_000
        assert 0 <= status["loop_lag_ms"] < 60_000
        assert (status["log_level"], status["room"]) == ("info", "enough")
        assert status["limits"]["body_bytes"] == 8192
        assert len({peer["dc"] for peer in status["peers"]} - {""}) == 4
        wait_until(lambda n=node: not any(p["last_error"] for p in admin.status(n)["peers"]), "up")
        for group in status["groups"]:
            assert set(group["lags"]) <= {str(other) for other in admin.vault.ids}
            assert bool(group["lags"]) == (group["role"] == "leader")


def test_a_shard_is_transferred_to_the_given_node(admin: AdminSession):
    """Repeated, because the leader can change meanwhile."""

    def handed_over() -> bool:
        shard, leader = next(iter(admin.leaders().items()))
        wish = {"shard": shard, "to": next(node for node in admin.vault.ids if node != leader)}
        code, answer = admin.post(leader, "leader/transfer", json=wish)
        if code != 200:
            return False
        assert answer == {"shard": shard, "leader": wish["to"]}
        return True

    wait_until(handed_over, "a shard is handed over")


def test_a_follower_names_the_leader(admin: AdminSession):
    def told() -> bool:
        shard, leader = next(iter(admin.leaders().items()))
        heir, third = [node for node in admin.vault.ids if node != leader][:2]
        code, problem = admin.post(third, "leader/transfer", json={"shard": shard, "to": heir})
        return (code, problem.get("code"), problem.get("leader")) == (409, "not-leader", leader)

    wait_until(told, "the leader is named")


@pytest.mark.parametrize(
    ("body", "status", "code"),
    [
        (b'{"shard": 999, "to": 1}', 400, "malformed"),
        (b'{"shard": -1, "to": 1}', 400, "malformed"),
        (b'{"shard": 0, "to": 6}', 400, "malformed"),
        (b'{"shard": 0, "to": "2"}', 400, "malformed"),
        (b'{"shard": 0, "to": 2, "force": true}', 400, "malformed"),
        (b'{"shard": 0}', 400, "malformed"),
        (b'{"shard": 1e999, "to": 1}', 400, "malformed"),
        (b"[" * 1000, 400, "malformed"),
        (b"\xff\x00", 400, "malformed"),
        (b"", 400, "malformed"),
        (b'{"shard": 0, "to": 1}' + b" " * 1024, 413, "too-large"),
    ],
)
def test_an_invalid_transfer_is_refused(admin: AdminSession, body, status, code):
    got, problem = admin.post(1, "leader/transfer", data=body)
    assert (got, problem["code"]) == (status, code)


@pytest.mark.parametrize("call", POSTS)
def test_a_nodes_certificate_does_not_allow_operator_calls(shared_vault: Vault5, call: str):
    peer = AdminSession(shared_vault, "nodes/2")
    code, problem = peer.post(1, call, json={"shard": 0, "to": 1})
    assert (code, problem["code"]) == (403, "forbidden")
    shared_vault.until_ready(1)


def test_a_drained_node_keeps_running_and_the_others_serve(admin: AdminSession):
    vault = admin.vault
    leader = next(iter(admin.leaders().values()))
    other = next(node for node in vault.ids if node != leader)
    said = subprocess.run(
        [
            *(sys.executable, "-m", "quorumvault_cli", "node", "drain", str(leader)),
            *("--connection", str(vault.connection_file)),
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert "stays up" in said.stderr
    drained = {"draining": True, "leads": 0}
    wait_until(lambda: admin.post(leader, "drain") == (200, drained), "it leads nothing")
    wait_until(lambda: leader not in admin.leaders().values(), "others lead")
    code, text = readiness(vault, leader)
    assert code == 503
    assert "[-] serving: drained by an operator" in text
    assert client_sees(vault, leader) == (503, "draining")
    wait_until(lambda: client_sees(vault, other)[0] in (200, 404), "the others serve")
    wait_until(lambda: admin.refuses(leader) == "unwilling", "the drained one is not asked")
    status = admin.status(leader)
    assert status["draining"]
    assert status["hsm"]["healthy"]
    assert admin.post(leader, "undrain") == (200, {"draining": False})
    wait_until(lambda: readiness(vault, leader)[0] == 200, "it is ready again")
    wait_until(lambda: client_sees(vault, leader)[0] in (200, 404), "it serves")
    for node in vault.ids:
        code, answer = admin.post(node, "leader/balance")
        assert code == 200
        assert set(answer) == {"asked"}


def test_with_all_five_drained_every_shard_keeps_a_leader(admin: AdminSession):
    vault = admin.vault
    for node in vault.ids:
        assert admin.post(node, "drain")[0] == 200
    shards = len(admin.status(1)["groups"])
    wait_until(lambda: len(admin.leaders()) == shards, "every shard is led")

    def told(node: int) -> bool:
        code, text = readiness(vault, node)
        leads = node in admin.leaders().values()
        return code == 503 and ("until another node takes over" in text) == leads

    for node in vault.ids:
        wait_until(lambda n=node: told(n), "it says whether it leads still")
        port = int(vault.ops_url(node).rpartition(":")[2])
        wait_until(lambda p=port: problem_at(p).is_drained, "the Compose stack sees the drain")
        assert client_sees(vault, node) == (503, "draining")
    for node in vault.ids:
        assert admin.post(node, "undrain") == (200, {"draining": False})
    wait_until(lambda: all(readiness(vault, node)[0] == 200 for node in vault.ids), "all ready")
    wait_until(lambda: client_sees(vault, 1)[0] in (200, 404), "it serves")


def test_events_are_paged_and_name_the_operator(admin: AdminSession):
    before = admin.status(2)["events"]
    assert admin.post(2, "drain")[0] == 200
    assert admin.post(2, "undrain")[0] == 200
    code, page = admin.ask("GET", 2, f"events?after={before}&limit=1000")
    assert code == 200
    assert page["newest"] == before + len(page["events"])
    texts = {event["kind"]: event["text"] for event in page["events"]}
    assert texts["drain"].startswith("drained by operator ")
    assert texts["undrain"].startswith("undrained by operator ")
    numbers = [event["seq"] for event in page["events"]]
    assert numbers == list(range(before + 1, page["newest"] + 1))
    first = admin.ask("GET", 2, "events?limit=1")[1]
    assert [event["seq"] for event in first["events"]] == [first["oldest"]]
    for query in ("limit=0", "limit=1001", "after=-1", "since=1"):
        code, problem = admin.ask("GET", 2, f"events?{query}")
        assert (code, problem["code"]) == (400, "malformed")
    peer = AdminSession(admin.vault, "nodes/3")
    assert peer.ask("GET", 2, "events")[0] == 403
    peer.session.close()
