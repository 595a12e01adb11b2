"""An operator's commands on a healthy cluster, and with two nodes unavailable."""

from __future__ import annotations

import json
import socket
import subprocess
from typing import TYPE_CHECKING, Any

import httpx
import pytest

from tests.support import forked
from tests.support.system.harness import Vault5
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.system

DEAD, DRAINED = 2, 4
WELL = [1, 3, 5]


class Operator:
    """Runs commands."""

    def __init__(self, vault: Vault5) -> None:
        self.vault = vault
        self.connection = vault.connection_file

    def types(self, line: str) -> subprocess.CompletedProcess[str]:
        words = [*line.split(), "--connection", str(self.connection)]
        done = forked.run(words)
        assert "Traceback" not in done.stderr, done.stderr
        return done

    def gets(self, line: str, code: int = 0) -> str:
        """Run a command that must end with this code; returns its stdout."""
        done = self.types(line)
        assert done.returncode == code, (line, done.returncode, done.stdout, done.stderr)
        return done.stdout

    def is_told(self, line: str, code: int) -> str:
        """Run a command that must end with this code; returns its one line on stderr."""
        done = self.types(line)
        assert done.returncode == code, (line, done.returncode, done.stdout, done.stderr)
        assert done.stderr.count("\n") == 1, done.stderr
        return done.stderr

    def sees(self, line: str, code: int = 0) -> Any:
        return json.loads(self.gets(f"{line} -o json", code))

    def until_healthy(self, options: str = "") -> str:
        """The first status that is healthy; none is while a shard changes its leader."""
        line = f"cluster status {options}"
        return wait_until(
            lambda: (done := self.types(line)).returncode == 0 and done.stdout, "all is well", 60
        )


@pytest.fixture(scope="module")
def operator(shared_vault: Vault5) -> Iterator[Operator]:
    made = Operator(shared_vault)
    made.until_healthy()
    yield made
    made.types(f"node undrain {DRAINED}")


def test_the_status_succeeds_on_a_machine_that_reaches_no_client_port(shared_vault):
    connection = json.loads(shared_vault.connection_file.read_text())
    path = shared_vault.connection_file.with_name("behind-a-firewall.json")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for each in connection["endpoints"]:
            each["url"] = f"https://127.0.0.1:{silent.getsockname()[1]}"
        path.write_text(json.dumps(connection))
        outside = Operator(shared_vault)
        outside.connection = path
        shown = outside.until_healthy()
    assert shown.splitlines()[1].startswith("Not checked: whether clients reach node 1-5")


def test_only_the_operators_port_shows_where_guesses_come_from(operator, shared_vault):
    operator.gets("probe --node 1")
    sources = operator.sees("cluster guesses")["sources"]  # Other tests add tenants of their own.
    (source,) = (each for each in sources if each["tenant"] == "demo")
    assert source["address"] == "127.0.0.1"
    assert source["guesses"] > source["proofs"] > 0
    assert httpx.get(f"{shared_vault.ops_url(1)}/v1/guesses").status_code == 404
    assert "127.0.0.1" not in httpx.get(f"{shared_vault.ops_url(1)}/metrics").text


def test_operator_commands_work_on_a_healthy_cluster(operator: Operator):
    shown = operator.until_healthy()
    assert shown.startswith("healthy: 2 more nodes may fail\n")
    assert max(map(len, shown.splitlines())) <= 80
    status = json.loads(operator.until_healthy("-o json"))
    assert [node["state"] for node in status["nodes"]] == ["ready"] * 5
    shards = len(status["shards"])
    members = operator.sees("cluster members")
    assert [(m["seat"], m["node"]) for m in members["members"]] == [(n, n) for n in range(1, 6)]
    assert all(len(m["voter"]) == m["ledger"] == shards for m in members["members"])
    assert operator.sees("node reload 1") == {"node": 1, "changed": [], "needs_restart": []}
    probed = operator.sees("probe")
    assert (probed["well"], len(probed["nodes"])) == (5, 5)
    kinds = {json.loads(row)["kind"] for row in operator.gets("events -o json").splitlines()}
    assert kinds & {"ready", "leader", "reload"}


def test_an_export_has_the_operator_actions_and_truncating_it_is_detected(
    operator: Operator, tmp_path
):
    earlier = operator.gets("audit export --node 1")
    operator.gets("node undrain 1")
    assert "POST /v1/undrain" in operator.gets("audit show --node 1 --kind request --last 1")
    assert operator.sees("audit verify")["verdict"] == "intact"
    export = tmp_path / "trail.jsonl"
    export.write_text(earlier)
    told = operator.gets(f"audit verify {export}", 9)
    assert "node 1: the copy ends at line" in told
    assert "node 2: the files have none of its lines" in told


def test_a_certificate_without_the_operator_role_is_refused(operator: Operator, tmp_path: Path):
    folder = operator.vault.root / "cluster"
    told = operator.vault.connection
    told["admin"] |= {
        "cert_file": str(folder / "nodes" / "2" / "cert.pem"),
        "key_file": str(folder / "nodes" / "2" / "key.pem"),
    }
    path = tmp_path / "connection.json"
    path.write_text(json.dumps(told))
    peer = Operator(operator.vault)
    peer.connection = path
    assert "does not accept this operator certificate" in peer.is_told("node drain 1", 6)


def test_operator_commands_work_with_one_node_dead_and_one_drained(
    operator: Operator, killable_vault: Vault5
):
    killable_vault.kill(DEAD)
    assert "leads nothing after" in operator.is_told(f"node drain {DRAINED} --wait 30", 0)

    def settled() -> Any:
        done = operator.types("cluster status -o json")
        told = json.loads(done.stdout)
        led = {shard["leader"] for shard in told["shards"]}
        ready = [node["node"] for node in told["nodes"] if node["ready"]]
        spare = told["failures_tolerated"]
        return done.returncode == 4 and led <= set(WELL) and ready == WELL and spare and told

    status = wait_until(settled, "the three others lead every shard", 60)
    assert status["verdict"] == "degraded"
    assert status["failures_tolerated"] == 1
    states = {node["node"]: node["state"] for node in status["nodes"]}
    assert states == {1: "ready", DEAD: "no answer", 3: "ready", DRAINED: "drained", 5: "ready"}
    assert any(f"node {DEAD} " in why and "does not answer" in why for why in status["why"])
    assert any(f"node {DRAINED} " in why and "drained" in why for why in status["why"])

    assert f"node {DEAD} (amsterdam) does not answer" in operator.gets("cluster members", 4)
    assert "does not answer at https://" in operator.is_told(f"node undrain {DEAD}", 3)
    assert "is drained" in operator.is_told(f"leader transfer --shard 0 --to {DRAINED}", 8)
    assert "is not connected" in operator.is_told(f"leader transfer --shard 0 --to {DEAD}", 8)
    assert "no node 6" in operator.is_told("leader transfer --shard 0 --to 6", 7)

    # A leader hands over once it knows how much of the log its successor has.
    def gathered() -> bool:
        return operator.types("leader transfer --shard all --to 3").returncode == 0

    wait_until(gathered, "node 3 leads every shard", 60)
    balanced = operator.sees("leader balance", 4)
    assert [each["node"] for each in balanced["nodes"]] == [1, 3, 4, 5]
    assert [each["node"] for each in balanced["not_asked"]] == [DEAD]

    probed = operator.sees("probe --timeout 3", 4)["nodes"]
    assert [line["node"] for line in probed if line["well"]] == WELL
    assert [line["why"] for line in probed if not line["well"]] == ["does not answer", "is drained"]

    told = [json.loads(row) for row in operator.gets("events --last 0 -o json", 4).splitlines()]
    assert any((each["node"], each["kind"]) == (DRAINED, "drain") for each in told)
    assert any((each["kind"], each.get("peer")) == ("peer-down", DEAD) for each in told)
    assert told == sorted(told, key=lambda each: each["t"])

    assert "in service again" in operator.is_told(f"node undrain {DRAINED}", 0)
    killable_vault.restart(DEAD)
    operator.until_healthy()
    assert "started" in operator.gets(f"events --node {DEAD} --last 0")
