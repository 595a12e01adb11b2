"""`quorumvault cluster create`: files, their permissions, and refusals that write nothing."""

from __future__ import annotations

import base64
import json
import subprocess
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorumvault.connection import read
from quorumvault_cli.program import app
from tests.support import forked

pytestmark = pytest.mark.slow

NODES = [f"dc-{number}@127.0.0.{number}" for number in range(1, 6)]


def create(*arguments: str, nodes=NODES, name="prod") -> subprocess.CompletedProcess:
    options = [option for node in nodes for option in ("--node", node)]
    return forked.run(["cluster", "create", *arguments, "--name", name, *options])


def test_private_keys_are_readable_only_by_their_owner_and_no_mnemonics_are_stored(tmp_path: Path):
    done = create(str(tmp_path / "c"))
    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    assert len(lines) == 25
    assert all(len(line.split(": ")[1].split()) == 33 for line in lines)
    written = {str(path.relative_to(tmp_path / "c")) for path in (tmp_path / "c").rglob("*")}
    for path in ("cluster.json", "ca.pem", "offline/ca.key", "operator/connection.json"):
        assert path in written
    for secret in (tmp_path / "c").rglob("*.key"):
        assert secret.stat().st_mode & 0o077 == 0
    for secret in (tmp_path / "c").rglob("key.pem"):
        assert secret.stat().st_mode & 0o077 == 0
    connection = json.loads((tmp_path / "c" / "operator" / "connection.json").read_text())
    assert connection["endpoints"][4]["url"] == "https://127.0.0.5:8443"
    words = {word for line in lines for word in line.split(": ")[1].split()}
    for path in (tmp_path / "c").rglob("*"):
        if path.is_file():
            assert len(words & set(path.read_text(errors="replace").split())) < 3, path


def test_the_connection_file_pins_the_public_key_of_the_vault(tmp_path: Path):
    assert create(str(tmp_path / "c")).returncode == 0
    cluster = json.loads((tmp_path / "c/cluster.json").read_text())
    pinned = read(tmp_path / "c/operator/connection.json").opaque_public_key
    assert pinned == base64.urlsafe_b64decode(cluster["opaque_public_key"] + "=")


def test_a_cluster_is_created_once(tmp_path: Path):
    assert create(str(tmp_path / "c")).returncode == 0
    before = (tmp_path / "c" / "cluster.json").read_bytes()
    again = create(str(tmp_path / "c"))
    assert again.returncode == 8
    assert "created once" in again.stderr
    assert again.stderr.count("\n") == 1
    assert (tmp_path / "c" / "cluster.json").read_bytes() == before


def test_nothing_is_created_without_a_destination_for_the_mnemonics(tmp_path: Path):
    shares = tmp_path / "shares"
    assert create(str(tmp_path / "one"), "--shares-dir", str(shares)).returncode == 0
    refused = create(str(tmp_path / "two"), "--shares-dir", str(shares))
    assert refused.returncode == 8
    assert "no vault was created" in refused.stderr
    assert refused.stderr.count("\n") == 1
    assert not (tmp_path / "two").exists()
    assert len(list(shares.iterdir())) == 25


@pytest.mark.parametrize(
    ("nodes", "name", "says"),
    [
        (NODES[:4], "prod", "--node is given 4 times"),
        ([*NODES, "dc-6@h"], "prod", "--node is given 6 times"),
        ([*NODES[:4], "dc@127.0.0.1:17101"], "prod", "without a port"),
        ([*NODES[:4], "nowhere"], "prod", "write it as DC@HOST"),
        ([*NODES[:4], "dc@127.0.0.1"], "prod", "is already"),
        (NODES, "a name!", "--name 'a name!'"),
    ],
)
def test_a_mistake_is_one_line_and_creates_nothing(tmp_path: Path, nodes, name, says):
    done = create(str(tmp_path / "c"), nodes=nodes, name=name)
    assert done.returncode == 2
    assert says in done.stderr
    assert done.stderr.count("\n") == 1
    assert not (tmp_path / "c").exists()


def test_every_file_and_folder_is_on_the_disk_when_the_cluster_is_created(tmp_path, synced):
    options = [option for node in NODES for option in ("--node", node)]
    words = ["--shares-dir", str(tmp_path / "words")]
    done = CliRunner().invoke(
        app, ["cluster", "create", str(tmp_path / "c"), "--name", "prod", *options, *words]
    )
    assert done.exit_code == 0, done.output
    written = [tmp_path, *tmp_path.rglob("*")]
    assert [path.name for path in written if path.stat().st_ino not in synced] == []
