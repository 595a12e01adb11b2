"""`member replace` retires no working node by mistake, and issues the new node's key once."""

from __future__ import annotations

import shutil

import pytest
from typer.testing import CliRunner

from quorumvault_admin.client import AdminClient
from quorumvault_admin.directory import load
from quorumvault_cli import terminal
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from tests.support.admin.directory_commands import file_contents, read_tls_files, run
from tests.support.node.five_reports import changed, five, group


def replace(directory) -> str:
    """What the command printed. No node runs, so it ends by saying that none got the new file."""
    arguments = ["member", "replace", "4", "--cluster", str(directory), "--no-wait"]
    result = CliRunner().invoke(app, arguments)
    assert "did not receive the cluster file" in str(result.exception)
    return " ".join(result.stderr.split())


@pytest.fixture(autouse=True)
def healthy_statuses(created, monkeypatch):
    cluster = created[1].cluster
    reports = {
        node: changed(
            report,
            groups=[group(node, shard, 1) for shard in range(cluster.shards)],
            level=cluster.level,
        )
        for node, report in five().items()
    }
    monkeypatch.setattr(AdminClient, "statuses", lambda _: reports)


@pytest.mark.slow
@pytest.mark.parametrize("gone", [[], ["nodes/6"], ["offline"], ["nodes", "offline", "seats"]])
def test_a_repetition_writes_nothing_and_needs_no_secret(directory, gone):
    replace(directory)
    for name in gone:
        shutil.rmtree(directory / name)
    before = file_contents(directory)
    printed = replace(directory)
    assert file_contents(directory) == before
    assert ("its files are in" in printed) == (directory / "nodes/6").exists()


def test_only_the_first_run_lists_the_steps(directory, monkeypatch):
    assert "'quorumvault-local destroy'" in replace(directory)
    waiting = replace(directory)
    assert ("destroy" in waiting, "STEPS.txt" in waiting) == (False, True)
    reports = AdminClient.statuses(None)
    monkeypatch.setattr(AdminClient, "statuses", lambda _: reports | {6: reports[4]})
    assert "takes the seat" not in replace(directory)


def test_a_lost_key_is_issued_again_by_the_command_that_is_advised(directory):
    replace(directory)
    shutil.rmtree(directory / "nodes/6")
    assert f"'quorumvault certs renew {directory} --node 6'" in replace(directory)
    assert run("certs", "renew", directory, "--node", 6)[0] == 0
    assert read_tls_files(directory, "nodes/6").own


@pytest.mark.parametrize("missing", [False, True])
def test_a_connection_file_that_is_written_anew_gets_a_warning(directory, missing):
    if missing:
        (directory / "operator/connection.json").unlink()
    assert ("has no signing_keys" in replace(directory)) == missing


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down", "typed", "options", "refusal"),
    [
        pytest.param(4, "", [], None, id="a lost node needs no question"),
        pytest.param(4, None, [], None, id="a script replaces a lost node"),
        pytest.param(None, None, [], None, id="a script replaces a node of a healthy vault"),
        pytest.param(5, None, [], Exit.CONFLICT, id="a script names the wrong node"),
        pytest.param(5, None, ["--yes"], None, id="a script insists"),
        pytest.param(None, "\n", [], Exit.CANCELLED, id="Return alone means no"),
        pytest.param(5, "n\n", [], Exit.CANCELLED, id="the operator notices the slip"),
        pytest.param(5, "y\n", [], None, id="the operator insists"),
    ],
)
def test_a_node_that_answers_is_retired_only_on_purpose(
    directory, monkeypatch, down, typed, options, refusal
):
    AdminClient.statuses(None).pop(down, None)
    monkeypatch.setattr(terminal, "can_ask", lambda: typed is not None)
    before = load(directory)
    arguments = ["member", "replace", "4", "--cluster", str(directory), "--no-wait", *options]
    result = CliRunner().invoke(app, arguments, typed)
    said = " ".join(f"{result.stderr} {result.exception}".split())
    assert f"node 4 ({before.node(4).dc}, seat 4) of vault {before.name}" in said
    assert ("node 5 is down" in said) == (down == 5 and not options)
    assert result.exception.exit_code == (refusal or Exit.DEGRADED)
    assert (load(directory) != before) == (directory / "nodes/6").exists() == (refusal is None)
