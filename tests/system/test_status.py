"""`quorumvault cluster status`: its table, its JSON and its exit codes."""

from __future__ import annotations

import json
import subprocess
from typing import TYPE_CHECKING, Any

import pytest

from tests.support import forked
from tests.support.system.membership import until_linked
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from tests.support.system.harness import Vault5

pytestmark = pytest.mark.system


def status(vault: Vault5, *options: str) -> subprocess.CompletedProcess:
    return forked.run(["cluster", "status", "--connection", vault.connection_file, *options])


def overview(vault: Vault5) -> dict[str, Any]:
    return json.loads(status(vault, "-o", "json").stdout)


def test_status_of_a_healthy_cluster_shows_leaders_hashes_and_two_tolerated_failures(
    shared_vault: Vault5,
) -> None:
    # Nodes exchange hashes every 10 s; until then the agreement is "unknown".
    found = wait_until(
        lambda: (
            (o := overview(shared_vault))["verdict"] == "healthy"
            and all(s["state_hash"] == "agrees" for s in o["shards"])
            and o
        ),
        "healthy with agreeing hashes",
    )
    shards = shared_vault.cluster.cluster_file.shards
    assert found["failures_tolerated"] == 2
    assert [line["shard"] for line in found["shards"]] == list(range(shards))
    for line in found["shards"]:
        assert line["leader"] in {1, 2, 3, 4, 5}
        assert line["term"] >= 1
        assert 0 < line["applied"] <= line["commit"]
    assert [line["node"] for line in found["nodes"]] == [1, 2, 3, 4, 5]
    assert [line["seat"] for line in found["nodes"]] == [1, 2, 3, 4, 5]
    assert found["nodes"][0]["dc"] == "frankfurt"
    for line in found["nodes"]:
        assert line["reachable"]
        assert line["ready"]
        assert line["hsm"] == "working"
        assert line["lag"] is not None
        assert line["state_hash"] == "agrees"
    assert sum(line["leads"] for line in found["nodes"]) == shards
    wait_until(lambda: status(shared_vault).returncode == 0, "the table ends with exit code 0")


def test_status_counts_a_dead_node_and_a_lost_hsm_and_then_shows_the_lost_quorum(
    killable_vault: Vault5,
) -> None:
    vault = killable_vault
    vault.kill(2)
    until_linked(vault)
    tokens = vault.cluster.nodes[4].token_dir
    away = tokens.with_name("tokens-away")
    tokens.rename(away)
    try:
        found = wait_until(
            lambda: (
                (o := overview(vault))["nodes"][3]["hsm"] == "away"
                and all(shard["served"] for shard in o["shards"])
                and o
            ),
            "node 4's HSM is reported away, and the others serve",
        )
        assert found["verdict"] == "degraded"
        assert found["failures_tolerated"] == 0
        assert not found["nodes"][1]["reachable"]
        assert any("node 2" in reason and "does not answer" in reason for reason in found["why"])
        assert any("node 4" in reason and "HSM away" in reason for reason in found["why"])
        shown = status(vault)
        assert shown.returncode == 4
        assert "degraded: 0 more nodes may fail" in shown.stdout
        vault.kill(1, 3)
        shown = status(vault)
        assert shown.returncode == 5
        assert "no-quorum: the vault is down" in shown.stdout
        # A node counts as running for two seconds after its last frame.
        wait_until(
            lambda: not any(line["running"] for line in overview(vault)["nodes"][:3]),
            "the dead nodes are no longer heard",
        )
        assert "start only those whose process has ended" in status(vault).stdout
    finally:
        away.rename(tokens)
        vault.restart(*(n for n in (1, 2, 3) if not vault.cluster.nodes[n].running))
    wait_until(lambda: overview(vault)["failures_tolerated"] == 2, "all nodes are counted again")


def test_a_missing_or_foreign_connection_file_is_reported_in_one_line(tmp_path):
    for content, what in ((None, "No such file"), ("{}", "not a connection file")):
        path = tmp_path / "connection.json"
        if content is not None:
            path.write_text(content)
        shown = forked.run(["cluster", "status", "--connection", path])
        assert shown.returncode == 2
        assert what in shown.stderr
        assert shown.stderr.count("\n") == 1
