"""The console's endpoints of five nodes while one is killed and started again."""

from __future__ import annotations

import json
import socket
import threading
import time
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from typing import Any

import pytest
import requests

from tests.support.system.harness import Vault5
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

DRAIN_S = 10
"""How long a stopping node waits for pending requests; event streams do not count."""


@pytest.fixture
def vault(killable_vault: Vault5) -> Vault5:
    killable_vault.until_ready()
    return killable_vault


def get(vault: Vault5, node: int, path: str, **options: Any) -> requests.Response:
    return requests.get(vault.ops_url(node) + path, timeout=10, allow_redirects=False, **options)


def state(vault: Vault5, node: int) -> dict[str, Any]:
    return get(vault, node, "/console/state.json").json()


class Reader:
    """A simple EventSource."""

    def __init__(self, vault: Vault5, node: int, **headers: str) -> None:
        self.connection = HTTPConnection(vault.cluster.nodes[node].entry.ops, timeout=30)
        self.connection.request("GET", "/console/events", headers=headers)
        self.socket = self.connection.sock  # the response object takes over the socket
        self.answer = self.connection.getresponse()
        assert self.answer.status == 200
        self.seen: list[dict[str, Any]] = []
        self.ended = threading.Event()
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()

    def _read(self) -> None:
        fields: dict[str, str] = {}
        try:
            for raw in self.answer:
                line = raw.decode().rstrip("\n")
                if line:
                    name, _, value = line.partition(": ")
                    fields[name] = value
                elif "data" in fields:
                    event = json.loads(fields["data"])
                    assert (int(fields["id"]), fields["event"]) == (event["seq"], event["kind"])
                    self.seen.append(event)
                    fields = {}
        except (OSError, HTTPException):
            pass  # one of the two sides has closed the connection
        finally:
            self.ended.set()

    def wait_for_event(self, kind: str, begin: int = 0, **facts: Any) -> dict[str, Any]:
        """Wait for an event of this kind, from number `begin` on."""
        wanted = (facts | {"kind": kind}).items()
        return wait_until(
            lambda: next((each for each in self.seen[begin:] if wanted <= each.items()), None),
            f"{kind} {facts}",
        )

    def close(self) -> None:
        with suppress(OSError):  # the node has ended the stream
            self.socket.shutdown(socket.SHUT_RDWR)
        assert self.ended.wait(10)
        self.answer.close()
        self.connection.close()


def test_a_killed_node_and_its_return_are_in_the_state_and_the_event_stream(vault: Vault5):
    well = wait_until(
        lambda: (s := state(vault, 1))["verdict"] == "healthy" and s, "all five are well"
    )
    assert (well["failures_tolerated"], well["threshold"], well["asked_by"]) == (2, 3, 1)
    assert well["name"] == vault.cluster.name
    assert [node["node"] for node in well["nodes"]] == [1, 2, 3, 4, 5]
    for node in well["nodes"]:
        assert node["reachable"]
        assert node["view"]["status"]["node"] == node["node"]
        assert set(node["view"]["counts"]) == {
            "attempts",
            "lockouts",
            "requests",
            "errors",
            "exhaustions",
        }
    shards = {line["shard"]: line for line in well["shards"]}
    assert sorted(shards) == list(range(len(shards)))

    victim = shards[0]["leader"]
    asked = next(node for node in vault.ids if node != victim)
    reader = Reader(vault, asked)
    reader.wait_for_event("ready")
    assert reader.seen[0]["seq"] == 1
    before = len(reader.seen)
    vault.kill(victim)
    down = reader.wait_for_event("peer-down", before, peer=victim)
    assert (down["level"], str(victim) in down["text"]) == ("warning", True)
    reader.wait_for_event("leader", before, shard=0)
    ill = wait_until(
        lambda: (s := state(vault, asked))["failures_tolerated"] == 1 and s, "one loss is counted"
    )
    assert ill["verdict"] == "degraded"
    assert any(line.startswith(f"node {victim} ") and "answer" in line for line in ill["why"])
    (dead,) = [node for node in ill["nodes"] if node["node"] == victim]
    assert (dead["reachable"], dead["view"]) == (False, None)
    assert "refused" in dead["reason"]
    assert {line["leader"] for line in ill["shards"]} <= set(vault.ids) - {victim}
    reader.close()

    newest = get(vault, asked, "/console/node.json").json()["status"]["events"]
    vault.restart(victim)
    resumed = Reader(vault, asked, **{"Last-Event-ID": str(newest)})
    resumed.wait_for_event("peer-up", peer=victim)
    numbers = [event["seq"] for event in resumed.seen]
    assert numbers == list(range(newest + 1, newest + 1 + len(numbers)))
    resumed.close()
    again = Reader(vault, victim, **{"Last-Event-ID": "100000"})
    again.wait_for_event("started")
    assert again.seen[0]["seq"] == 1  # the numbers begin again when the node restarts
    again.close()
    wait_until(lambda: state(vault, victim)["failures_tolerated"] == 2, "all five are counted")


def test_an_open_event_stream_does_not_delay_the_shutdown(vault: Vault5):
    reader = Reader(vault, 4)
    reader.wait_for_event("started")
    begin = time.monotonic()
    vault.terminate(4)
    took = time.monotonic() - begin
    assert reader.ended.wait(10)
    reader.close()
    assert took < DRAIN_S
