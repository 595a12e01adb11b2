"""`quorumvault demo`: --stay, --exec, --root, and that it ends its nodes.

Its story is checked in test_quickstart.py.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import urllib.error
import urllib.request
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
from typer.testing import CliRunner

from cluster.transport.certificates import node_uri
from quorumvault import Vault, connection, errors
from quorumvault_admin.certs import key_pair
from quorumvault_cli.demo import _exec, folder
from quorumvault_cli.program import app
from tests.support import forked
from tests.support.cluster.reissue import DAY, reissue
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

DEMO = [sys.executable, "-m", "quorumvault_cli", "demo"]


def running_nodes() -> list[str]:
    lines = [
        " ".join(process.info["cmdline"] or ()) for process in psutil.process_iter(["cmdline"])
    ]
    return [line for line in lines if "node run --config" in line]


CHECK_CONNECTION = """
import json, os, pathlib, signal, subprocess, sys, time, urllib.request
c = json.loads(pathlib.Path(os.environ["QUORUMVAULT_CONNECTION"]).read_text())
assert list(c)[:5] == ["cluster_id","name","endpoints","ca_file","opaque_public_key"]
assert list(c)[5:] == ["signing_keys","tenant","nfd_guess","nodes","admin","control"]
assert c["nfd_guess"] is False
assert [sorted(e) for e in c["endpoints"]] == [["dc","node","ops_url","seat","url"]] * 5
assert [e["node"] for e in c["endpoints"]] == [n["id"] for n in c["nodes"]]
assert sorted(c["tenant"]) == ["alg","iss","kid","private_key_file"]
for n in c["nodes"]:
    assert sorted(n) == ["data_dir","dc","id","pid","restart","token_dir"]
    os.kill(n["pid"], 0)
    assert pathlib.Path(n["data_dir"]).is_dir() and pathlib.Path(n["token_dir"]).is_dir()
for path in (c["ca_file"], c["tenant"]["private_key_file"], c["admin"]["cert_file"]):
    assert "BEGIN" in pathlib.Path(path).read_text()
assert len(c["admin"]["urls"]) == 5

os.kill(c["nodes"][4]["pid"], signal.SIGKILL)
with subprocess.Popen(c["nodes"][4]["restart"], stdout=subprocess.DEVNULL) as node:
    for _ in range(600):
        try:
            urllib.request.urlopen(c["endpoints"][4]["ops_url"] + "/readyz", timeout=2).close()
            break
        except OSError:
            assert node.poll() is None
            time.sleep(0.1)
    else:
        sys.exit("not ready after its restart")
    node.terminate()
print("ready", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def demo(root, *options, command="echo ready; exec cat"):
    """A demo whose nodes are ready; it ends when its stdin is closed, and leaves no process."""
    argv = [*DEMO, "--root", root, *options, "--exec", command]
    children = []
    try:
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            assert process.stdout.readline() == b"ready\n"
            children = psutil.Process(process.pid).children()
            yield process
    finally:
        for child in children:
            with contextlib.suppress(psutil.NoSuchProcess):
                child.kill()


def refusal(root, *options):
    error = CliRunner().invoke(app, ["demo", "--root", str(root), *options]).exception
    assert error.exit_code == 8
    return str(error)


def phone(file):
    token = file.token("bob")
    return Vault(
        file.endpoints, ca_file=file.ca_file, token=token, state_file=None, hazmat_identity_ksf=True
    )


@pytest.mark.gate
def test_a_killed_demo_continues_with_its_keys_counts_and_settings(tmp_path):
    root = tmp_path / "root"
    (root / "node-1").mkdir(parents=True)
    (root / folder.UNFINISHED).touch()  # an even earlier one was killed while it created its vault
    config = root / "node-1" / "node.toml"
    with demo(root, "--shards", "1", "--name", "second") as first:
        file = connection.load(root / "connection.json")
        assert connection.read(root / "connection.json").name == "second"
        with phone(file) as vault:
            key = vault.register("right").backup_key
            with pytest.raises(errors.WrongPassword):
                vault.recover("wrong")
        assert "another quorumvault command" in refusal(root)
        first.kill()
        first.wait()
        assert "has the value 1" in refusal(root, "--shards", "2")
        assert "has the value second" in refusal(root, "--name", "third")
        config.write_text(config.read_text() + '[log]\nlevel = "warning"\n')
        authority, uri = key_pair.authority(root / "cluster"), node_uri(file.cluster_id, 2)
        expired = reissue(authority, uri, ["127.0.0.1"], begins_in=-2 * DAY, ends_in=-DAY)
        key_pair.exchange(root / "cluster/nodes/2", expired)
        (tmp_path / "check.py").write_text(CHECK_CONNECTION)
        check = f"exec {sys.executable} {tmp_path}/check.py"
        options = ("--shards", "1", "--connection-file", tmp_path / "here.json")
        with demo(root, *options, command=check) as second, phone(file) as vault:
            assert vault.status().guesses_remaining == 9
            assert vault.recover("right") == key
            second.send_signal(signal.SIGTERM)
            assert second.wait(timeout=30) == 128 + signal.SIGTERM
            assert not [line for line in running_nodes() if str(tmp_path) in line]
    assert 'level = "warning"' in config.read_text()
    port = int(file.endpoints[3].url.rpartition(":")[2])
    with socket.create_server(("127.0.0.1", port)):
        assert f"port {port} " in refusal(root)
    check_a_moved_folder_without_a_terminal(root)


def check_a_moved_folder_without_a_terminal(root):
    moved = root.rename(root.with_name("moved"))
    (moved / "cluster/operator/connection.json").unlink()
    done = subprocess.run(
        [*DEMO, "--root", moved], capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr.splitlines()[-1].endswith("--exec 'CMD' runs a command against them.")
    assert "has no signing_keys" in done.stderr
    assert "[peers] # europe" in (moved / "node-1/node.toml").read_text()
    assert not root.exists()
    assert [path.stat().st_mode & 0o777 for path in (moved / "custodians").iterdir()] == [
        0o600
    ] * 25
    with subprocess.Popen([*DEMO, "--root", moved, "--stay"], stdout=subprocess.PIPE) as staying:
        assert any(b"stay up until you press Ctrl-C" in line for line in staying.stdout)
        staying.send_signal(signal.SIGINT)
        assert staying.wait(timeout=30) == 0
    with demo(moved) as in_a_terminal:
        in_a_terminal.send_signal(signal.SIGHUP)
        assert in_a_terminal.wait(timeout=30) == 128 + signal.SIGHUP
        assert not [line for line in running_nodes() if str(moved) in line]


@pytest.mark.gate
def test_the_demo_restarts_nodes_whose_folders_were_away_but_not_a_killed_one(tmp_path):
    root, path = tmp_path / "root", tmp_path / "here.json"

    def pids():
        return [node["pid"] for node in json.loads(path.read_text())["nodes"]]

    options = ("--shards", "1", "--wan", "none", "--connection-file", path)
    with demo(root, *options), phone(connection.load(path)) as vault:
        key, before = vault.register("right").backup_key, pids()
        os.kill(before[4], signal.SIGKILL)
        for node, endpoint in enumerate(json.loads(path.read_text())["endpoints"][:3], start=1):
            away = (root / f"node-{node}/data").rename(root / "away")
            wait_until(partial(is_halted, endpoint["ops_url"]), f"node {node} halts")
            away.rename(root / f"node-{node}/data")
        wait_until(lambda: not set(pids()) & set(before[:3]), "three nodes are started again")
        assert vault.recover("right") == key
        assert pids()[3:] == [before[3], None]
        check_that_a_kept_vault_takes_only_harmless_faults(path)
        stray = subprocess.Popen(json.loads(path.read_text())["nodes"][4]["restart"])
    assert stray.wait(timeout=30) == -signal.SIGKILL  # The demo leaves no node behind.
    assert pids()[:3] != [None] * 3  # A file outside its folder is not written again at the end.


def check_that_a_kept_vault_takes_only_harmless_faults(path):
    def inject(*words):
        return forked.run(["chaos", "inject", *words, "--connection", path])

    for name in ("power-cut", "disk-full", "disk-restored", "hsm-gone", "replace"):
        assert "a vault that --root keeps" in inject(name, "1").stderr
    assert "choose another one, such as lan" in inject("partition", "1").stderr
    assert inject("stop", "4").returncode == 0


def is_halted(ops_url):
    try:
        urllib.request.urlopen(f"{ops_url}/readyz", timeout=5).close()  # noqa: S310
    except urllib.error.HTTPError as error:
        with error:
            return b"halted" in error.read()
    return False


def test_exec_ends_with_the_exit_code_of_the_command(tmp_path: Path):
    cluster = SimpleNamespace(connection_file=tmp_path / "connection.json")
    command = f'test "$QUORUMVAULT_CONNECTION" = "{cluster.connection_file}" && exit 17'
    assert asyncio.run(_exec(command, cluster, None, None)) == 17


def test_a_folder_that_is_not_empty_is_refused_and_left_alone(tmp_path: Path):
    (tmp_path / "mine").write_text("precious")
    assert "not empty" in refusal(tmp_path)
    assert (tmp_path / "mine").read_text() == "precious"


def test_a_demo_that_is_interrupted_at_its_start_says_nothing_of_a_file_it_never_wrote(tmp_path):
    argv = [*DEMO, "--connection-file", tmp_path / "another.json"]
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as starting:
        assert starting.stderr.readline()  # It has begun to create the vault.
        starting.send_signal(signal.SIGINT)
        said = starting.stderr.read()
    assert starting.returncode == 128 + signal.SIGINT
    assert "another.json" not in said
