"""`cluster finalize` against admin listeners that keep real cluster files."""

from __future__ import annotations

import asyncio
import json
import shutil

import pytest
from typer.testing import CliRunner

from cluster.levels import HIGHEST_LEVEL, LEVELS
from cluster.membership.cluster_file import ClusterFile, at_level, encode, load, replaced, save
from node.config.cluster_updates import RunningClusterFile
from quorumvault_admin import directory as cluster_directory
from quorumvault_admin import finalize
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app
from tests.support.admin.admin_servers import CLUSTER, AdminServers, problem
from tests.support.cluster.table_cluster import FOUNDING, place, restored
from tests.support.node.five_reports import changed

pytestmark = pytest.mark.slow

NODES = [1, 2, 3, 4, 5]


class Nodes(AdminServers):
    """Five upgraded nodes at level 1; `folder` is the operator's directory."""

    def __init__(self, folder) -> None:
        super().__init__(folder)
        (folder / "operator").mkdir()
        shutil.copy(folder / "operator.pem", folder / "operator" / "cert.pem")
        shutil.copy(folder / "operator.key", folder / "operator" / "key.pem")
        entries = tuple(self.entry(node, node) for node in NODES)
        self.first = changed(FOUNDING, cluster_id=CLUSTER, nodes=entries)
        self.final = at_level(self.first, HIGHEST_LEVEL)
        self.files: dict[int, RunningClusterFile] = {}
        self.give(self.first, *NODES)
        save(folder / "cluster.json", self.first)

    def entry(self, node: int, seat: int):
        return changed(place(node, seat), admin=self.urls[node].removeprefix("https://"))

    def give(self, cluster: ClusterFile, *nodes: int) -> None:
        for node in nodes:
            self.files[node] = RunningClusterFile(cluster, self.folder / f"{node}.json", id)
            self.reports[node] = changed(
                self.reports[node], level=cluster.level, levels=list(LEVELS)
            )

    def downgrade(self, node: int) -> None:
        self.reports[node] = changed(self.reports[node], levels=[1])

    def answer(self, node, call, body):
        if call in self.answers[node] or not call.endswith("/v1/cluster"):
            return super().answer(node, call, body)
        if body:
            asyncio.run(self.files[node].store(body))
            self.give(self.files[node].current, node)
        return 200, encode(self.files[node].current)

    def state(self) -> list[ClusterFile]:
        return [load(self.folder / "cluster.json"), *(f.current for f in self.files.values())]

    def run(self, words: str = "cluster finalize") -> str:
        argv = [*words.split(), "--cluster", str(self.folder)]
        return CliRunner().invoke(app, argv, catch_exceptions=False).stdout

    def refuses(self, code: Exit, line: str, words: str = "cluster finalize") -> None:
        before = self.state()
        with pytest.raises(Failure, match=line) as failed:
            self.run(words)
        assert failed.value.exit_code == code
        assert self.state() == before


@pytest.fixture
def nodes(tmp_path):
    made = Nodes(tmp_path)
    yield made
    made.close()


def test_a_dry_run_and_a_second_run_change_nothing(nodes):
    said = nodes.run("cluster finalize --dry-run")
    assert "nodes 1, 2, 3, 4, 5 would take it" in said
    assert "deletions are final" in said
    assert nodes.state() == [nodes.first] * 6
    assert f"is at level {HIGHEST_LEVEL}" in nodes.run()
    assert f"already at level {HIGHEST_LEVEL}" in nodes.run()
    assert nodes.state() == [nodes.final] * 6


@pytest.mark.sample(3)
@pytest.mark.parametrize("reached", range(6))
def test_an_interrupted_run_is_completed_by_the_next_run(nodes, monkeypatch, reached):
    hand_out = finalize.hand_out

    def dying(client, cluster, to, news, report):
        hand_out(client, cluster, to[:reached], news, report)
        raise SystemExit

    with monkeypatch.context() as patch:
        patch.setattr(finalize, "hand_out", dying)
        nodes.run()
    told = json.loads(nodes.run("cluster finalize -o json"))
    assert told == {
        "level": HIGHEST_LEVEL,
        "dry_run": False,
        "changed": NODES[reached:],
        "away": [],
    }
    assert nodes.state() == [nodes.final] * 6


@pytest.mark.parametrize("interrupted", [False, True])
def test_nodes_that_are_away_or_too_old_are_named(nodes, interrupted):
    if interrupted:
        save(nodes.folder / "cluster.json", nodes.final)
    nodes.stop(2)
    nodes.refuses(Exit.DEGRADED, r"node 2 \(dc2\) does not answer")
    nodes.start(2)
    nodes.downgrade(4)
    nodes.refuses(Exit.DEGRADED, rf"node 4 \(dc4\) runs a release without level {HIGHEST_LEVEL}")


def test_finalize_fails_if_no_node_answers(nodes):
    nodes.close()
    nodes.refuses(Exit.CONNECTION, "no node answers")


def test_a_node_that_falsely_claims_the_level_does_not_force_the_finalize(nodes):
    nodes.reports[1] = changed(nodes.reports[1], level=HIGHEST_LEVEL)
    nodes.downgrade(4)
    nodes.refuses(Exit.DEGRADED, "nothing was changed")


def test_once_one_node_has_the_new_level_all_capable_nodes_get_it(nodes):
    save(nodes.folder / "cluster.json", nodes.final)
    nodes.give(nodes.final, 1)
    nodes.stop(5)
    nodes.set("PUT /v1/cluster", problem(503, "disk", "cannot be written"), 4)
    with pytest.raises(Failure, match="not confirmed by nodes 4, 5"):
        nodes.run()
    assert [each.level for each in nodes.state()] == [HIGHEST_LEVEL] * 4 + [1, 1]


def test_an_outdated_directory_is_refused(nodes):
    for newer, line in (
        (nodes.final, "finalized from another copy"),
        (replaced(nodes.first, 5, place(6, 5)), "replaced from another copy"),
        (restored(nodes.first), "another life"),
    ):
        nodes.give(newer, 3)
        nodes.refuses(Exit.CONFLICT, line)


def test_finalize_does_not_run_during_a_replacement(nodes):
    with cluster_directory.exclusive(nodes.folder):
        nodes.refuses(Exit.CONFLICT, "another quorumvault command")


@pytest.mark.parametrize("words", ["member sync", "member replace 5"])
def test_member_commands_do_not_send_a_finalized_file_while_a_node_is_downgraded(nodes, words):
    save(nodes.folder / "cluster.json", nodes.final)
    nodes.downgrade(4)
    nodes.refuses(Exit.DEGRADED, "the release of node 4 does not know", words)


@pytest.mark.parametrize("words", ["cluster finalize", "member sync"])
def test_the_newest_replacement_gets_the_level_too(nodes, words):
    nodes.add(6)
    after = replaced(nodes.first, 5, nodes.entry(6, 5))
    nodes.give(after, 1, 2, 3, 4, 6)
    save(nodes.folder / "cluster.json", at_level(after, HIGHEST_LEVEL))
    nodes.run(words)
    assert nodes.files[6].current == at_level(after, HIGHEST_LEVEL)
