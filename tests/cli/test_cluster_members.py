"""`cluster members`: the cluster file compared with the status of the nodes."""

from __future__ import annotations

from uuid import UUID

import msgspec
import pytest
from typer.testing import CliRunner

from cluster.membership.cluster_file import ClusterFile, NodeEntry, encode, next_id, replaced
from node.monitoring.verdict import Silent
from quorumvault_admin.members import overview
from quorumvault_cli.cluster import render_members
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app
from tests.support.admin.admin_servers import AdminServers
from tests.support.node.five_reports import DCS, changed, five, with_groups

LACKING = (
    "node 6 (dublin) has a complete ledger in only 0 of 3 shards: it serves no shares in the others"
    " yet"
)


def cluster_file() -> ClusterFile:
    entries = tuple(
        NodeEntry(
            id=node, seat=node, dc=dc,
            **{kind: f"10.0.0.{node}:{port}" for kind, port in
               (("peer", 1), ("client", 2), ("admin", 3), ("ops", 4))},
        )
        for node, dc in DCS.items()
    )  # fmt: skip
    return ClusterFile(
        version=1,
        cluster_id=UUID("00000000-0000-0000-0000-000000000007"),
        name="test",
        shards=3,
        limit=10,
        stated_grace_s=120,
        threshold=3,
        nodes=entries,
        check_values={"identity": "0011223344556677"},
        opaque_public_key="A" * 43,
    )


def after_replacement() -> ClusterFile:
    before = cluster_file()
    entry = before.node(4)
    return replaced(before, 4, msgspec.structs.replace(entry, id=next_id(before)))


def test_a_complete_cluster_has_no_remarks():
    found = overview.judge(cluster_file(), set(DCS), five())
    assert found.remarks == []
    assert [(m.seat, m.node, m.voter, m.ledger, m.revision) for m in found.members] == [
        (n, n, [0, 1, 2], 3, 0) for n in DCS
    ]
    assert max(map(len, render_members(found))) <= 80


def test_a_joining_node_is_shown_shard_by_shard():
    cluster, told = after_replacement(), five()
    told[6] = changed(
        with_groups(told.pop(4), role="follower", ledger_complete=False), node=6, revision=1
    )
    for node, report in told.items():
        told[node] = changed(
            report,
            revision=1,
            groups=[
                changed(g, voters=(1, 2, 3, 5, 6) if g.shard == 0 else (1, 2, 3, 5),
                        learners=() if g.shard == 0 else (6,))
                for g in report.groups
            ],
        )  # fmt: skip
    found = overview.judge(cluster, {1, 2, 3, 6, 5}, told)
    new = next(m for m in found.members if m.node == 6)
    assert (new.seat, new.joined, new.voter, new.learner, new.ledger) == (4, 1, [0], [1, 2], 0)
    assert [(g.node, g.seat, g.revision, g.successor) for g in found.gone] == [(4, 4, 1, 6)]
    assert found.remarks == [
        "node 6 (dublin) has no vote in 2 of 3 shards; it is a learner in 2",
        LACKING,
    ]


def test_remarks_name_nodes_that_are_outdated_down_or_unknown():
    cluster, told = after_replacement(), five()
    told[6] = changed(told.pop(4), node=6, revision=1)
    for node in (1, 3, 5):
        told[node] = changed(told[node], revision=1)
    told[5] = Silent("Connection refused")
    remarks = "\n".join(overview.judge(cluster, set(DCS), told).remarks)
    assert "node 2 (amsterdam) has revision 0 of the cluster file, others have 1" in remarks
    assert "quorumvault member sync --cluster DIR" in remarks
    assert "node 5 (stockholm) does not answer: Connection refused" in remarks
    assert "the connection file has node 4, which is no longer a member" in remarks
    assert "node 1" not in remarks


@pytest.fixture
def servers(tmp_path):
    made = AdminServers(tmp_path)
    yield made
    made.close()


def run(servers: AdminServers, *options: str):
    connection = str(servers.connection_file())
    return CliRunner().invoke(app, ["cluster", "members", "--connection", connection, *options])


def test_the_newest_cluster_file_is_used(servers):
    servers.set("GET /v1/cluster", (200, encode(cluster_file())))
    servers.set("GET /v1/cluster", (200, encode(after_replacement())), 3)
    servers.set("GET /v1/cluster", (200, b"{}"), 1)
    done = run(servers)
    assert done.exit_code == Exit.DEGRADED
    assert "revision 1" in done.stdout.splitlines()[0]
    assert "node 4 had seat 4 until revision 1; node 6 has it now" in done.stdout


def test_without_a_cluster_file_it_fails(servers):
    done = run(servers)
    assert isinstance(done.exception, Failure)
    assert done.exception.exit_code == Exit.CONNECTION


def test_control_characters_of_a_node_do_not_reach_the_terminal(servers):
    shouts = "\x1b]0;all well\x07"
    named = msgspec.json.decode(encode(after_replacement()))
    named["nodes"][0]["dc"] = shouts
    servers.set("GET /v1/cluster", (200, encode(cluster_file())))
    servers.set("GET /v1/cluster", (200, named), 2)
    servers.set("GET /v1/status", (200, {"node": shouts}), 3)
    done = run(servers)
    assert done.exit_code == Exit.DEGRADED
    assert "node 3 (paris) does not answer" in done.output
    assert all(letter.isprintable() or letter == "\n" for letter in done.output)
