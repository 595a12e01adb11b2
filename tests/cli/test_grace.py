"""The grace period is a day by default, also in a vault that stores the former default."""

from __future__ import annotations

import json

import msgspec
import pytest
from typer.testing import CliRunner

from cluster.membership import cluster_file
from cluster.membership.config import ClusterConfig
from quorumvault_admin.create import create_cluster, parse_nodes
from quorumvault_cli.program import app

NODES = [f"dc{n}@127.0.0.{n}" for n in range(1, 6)]
CREATE = ["cluster", "create", "vault", "--name=prod", *(f"--node={each}" for each in NODES)]


@pytest.fixture
def created(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(app, CREATE)
    assert (result.exit_code, "Warning" in result.output) == (0, False)
    return json.loads((tmp_path / "vault/cluster.json").read_text())


def test_only_a_stored_120_changes_its_meaning_and_the_file_stays_as_it_is(created):
    assert created["grace_s"] == 86_400
    for stored, meant in {1: 1, 60: 60, 119: 119, 120: 86_400, 121: 121, 3600: 3600}.items():
        fields = created | {"grace_s": stored}
        file = cluster_file.parse(json.dumps(fields).encode())
        assert file.grace_s == ClusterConfig.from_file(file, 1).grace_s == meant
        assert json.loads(msgspec.json.encode(file)) == fields


@pytest.mark.parametrize(
    "command", [CREATE, ["demo", "--root=vault"], ["chaos", "run", "--random"]]
)
def test_no_command_creates_a_vault_with_120(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    result = CliRunner().invoke(app, [*command, "--grace=120"], env={"COLUMNS": "300"})
    assert result.exit_code == 2
    assert "a grace period of a day. For about two minutes, give 121" in result.output
    assert not any(tmp_path.iterdir())


def test_the_library_refuses_120_too(tmp_path):
    with pytest.raises(cluster_file.ClusterFileError, match="a day"):
        create_cluster(tmp_path, name="prod", nodes=parse_nodes("prod", NODES), grace_s=120)
    assert not any(tmp_path.iterdir())
