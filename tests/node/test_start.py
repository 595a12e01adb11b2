"""A node that cannot start says why in one line, and exits with the right code."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.membership.cluster_file import NodeEntry, replaced, save
from cluster.storage.data_dir import DataDir
from node.exits import EXIT_CONFIGURATION, EXIT_CONFLICT, EXIT_TRY_AGAIN, StartRefused
from node.startup.start import claim_node, open_worker, prepare_node
from node.workers.processes import Children
from quorumvault_admin.create import create_cluster
from tests.support.cluster.link_mesh import free_ports
from tests.support.name_server import name_server
from tests.support.node.node_toml import node_toml


class NodeFiles:
    """A created cluster and node 1's files, with no token provisioned."""

    def __init__(self, root: Path) -> None:
        self.root = root
        ports = iter(free_ports(20))
        self.nodes = [
            NodeEntry(n, n, f"dc-{n}", *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
            for n in range(1, 6)
        ]
        self.created = create_cluster(root / "cluster", name="demo", nodes=self.nodes)
        public = Ed25519PrivateKey.generate().public_key()
        (root / "tenant.pem").write_bytes(
            public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        )
        (root / "pin").write_text("1234\n")
        tokens = root / "tokens"
        tokens.mkdir()
        (root / "softhsm2.conf").write_text(f"directories.tokendir = {tokens}\n")
        self.config = root / "node.toml"
        self.write()

    def write(self, tables: str = "", **changes: object) -> None:
        entry = self.nodes[0]
        made = {
            "cluster_file": "cluster/cluster.json",
            "ca_file": "cluster/ca.pem",
            "cert_file": "cluster/nodes/1/cert.pem",
            "key_file": "cluster/nodes/1/key.pem",
            **{name: getattr(entry, name) for name in ("client", "peer", "admin", "ops")},
        }
        self.config.write_text(node_toml(tables, **made | changes))

    def run(self) -> subprocess.CompletedProcess[str]:
        """The real command, in its own process."""
        return subprocess.run(
            [sys.executable, "-m", "quorumvault_cli", "node", "run", "--config", self.config],
            env={**os.environ, "SOFTHSM2_CONF": str(self.root / "softhsm2.conf")},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )


@pytest.fixture(scope="module")
def _made(tmp_path_factory):
    return NodeFiles(tmp_path_factory.mktemp("start"))


@pytest.fixture
def node_files(_made):
    _made.write()
    # Left by a test whose node started further.
    shutil.rmtree(_made.root / "data", ignore_errors=True)
    return _made


def open_node(config):
    claimed = claim_node(config)
    return open_worker(claimed, 0, prepare_node(claimed))


def refused(node_files: NodeFiles) -> tuple[str, int]:
    with pytest.raises(StartRefused) as raised:
        open_node(node_files.config)
    line = str(raised.value)
    assert "\n" not in line
    assert "Traceback" not in line
    return line, raised.value.exit_code


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"tables": "[speed]"}, "speed"),
        ({"cluster_file": "none.json"}, "none.json"),
        ({"node_id": 9}, "node 9 is not in the cluster file"),
        ({"cert_file": "none.pem"}, "none.pem"),
        ({"ca_file": "pin"}, "pin"),
        ({"key_file": "cluster/nodes/2/key.pem"}, "do not load together"),
        ({"cert_file": "cluster/nodes/2/cert.pem"}, "belongs to node 2, but this is node 1"),
        ({"cert_file": "cluster/operator/cert.pem"}, "belongs to an operator"),
        ({"pin_file": "nopin"}, "hsm.pin_file cannot be read (No such file"),
        ({"module": "none.so"}, "none.so cannot be loaded"),
        ({"client": "no.such.host.invalid:1"}, "listen.client"),
    ],
)
def test_a_wrong_or_missing_file_is_a_configuration_error(node_files, changes, said):
    node_files.write(**changes)
    line, code = refused(node_files)
    assert said in line
    assert code == EXIT_CONFIGURATION
    assert not (node_files.root / "data").exists()


def test_a_damaged_list_of_withdrawals_is_a_configuration_error(node_files):
    (path := node_files.root / "cluster/withdrawn.json").write_text('{"ada": ')
    try:
        line, code = refused(node_files)
    finally:
        path.unlink()
    assert ("copy that file from a node" in line, code) == (True, EXIT_CONFIGURATION)


@pytest.mark.parametrize("name", ["client", "peer", "admin", "ops"])
def test_a_port_in_use_is_a_conflict_that_names_the_port(node_files, name):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        node_files.write(**{name: address})
        line, code = refused(node_files)
    assert f"listen.{name} = {address}" in line
    assert "in use" in line
    assert code == EXIT_CONFLICT
    assert not (node_files.root / "data").exists()


def test_a_foreign_data_directory_is_a_conflict(node_files, tmp_path):
    other = DataDir.claim(tmp_path / "theirs", node_files.created.cluster.cluster_id, 2)
    other.release()
    node_files.write(data_dir=str(tmp_path / "theirs"))
    line, code = refused(node_files)
    assert "belongs to node 2" in line
    assert code == EXIT_CONFLICT
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "cat.jpg").write_bytes(b"")
    node_files.write(data_dir=str(tmp_path / "photos"))
    line, code = refused(node_files)
    assert "cat.jpg" in line
    assert code == EXIT_CONFLICT


def test_a_directory_in_use_is_a_conflict(node_files, tmp_path):
    held = DataDir.claim(tmp_path / "held", node_files.created.cluster.cluster_id, 1)
    node_files.write(data_dir=str(tmp_path / "held"))
    line, code = refused(node_files)
    held.release()
    assert "in use by process" in line
    assert code == EXIT_CONFLICT


def test_a_refused_start_leaves_nothing_open(node_files):
    with socket.create_server(("127.0.0.1", 0)) as other:
        node_files.write(ops=f"127.0.0.1:{other.getsockname()[1]}")
        refused(node_files)
    for entry in (node_files.nodes[0].client, node_files.nodes[0].peer, node_files.nodes[0].admin):
        host, _, port = entry.rpartition(":")
        with socket.create_server((host, int(port))):
            pass


@pytest.mark.slow
def test_the_command_prints_one_line_and_the_exit_code(node_files):
    node_files.write(tables="[speed]")
    ended = node_files.run()
    assert (ended.returncode, ended.stdout) == (EXIT_CONFIGURATION, "")
    assert ended.stderr.count("\n") == 1
    assert "speed" in ended.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("under_systemd", "code"), [(False, EXIT_CONFIGURATION), (True, 75)])
@pytest.mark.sample(1)
def test_a_missing_hsm_token_is_reported_in_one_line(node_files, monkeypatch, under_systemd, code):
    monkeypatch.setenv("NOTIFY_SOCKET", str(node_files.root / "notify") if under_systemd else "")
    ended = node_files.run()
    assert (ended.returncode, ended.stdout) == (code, "")
    assert ended.stderr.count("\n") == 1
    assert "seat-1" in ended.stderr
    assert "1234" not in ended.stderr


def test_a_replaced_node_does_not_start_with_the_newer_cluster_file(node_files):
    new = NodeEntry(6, 1, "dc-1", *(f"127.0.0.1:{port}" for port in free_ports(4)))
    save(node_files.root / "newer.json", replaced(node_files.created.cluster, 1, new))
    node_files.write(cluster_file="newer.json")
    line, code = refused(node_files)
    assert line.startswith("node 1 was replaced by node 6")
    assert "shut this one down, or correct its node_id" in line
    assert "destroy" not in line, "the token may be the new node's"
    assert code == EXIT_CONFLICT


class TestUnderSystemd:
    """systemd never restarts a node after exit code 2, so a cause that may pass gives 75."""

    @pytest.fixture(autouse=True)
    def _systemd(self, monkeypatch, tmp_path):
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))

    @pytest.mark.parametrize(
        "setting", ["cluster_file", "ca_file", "cert_file", "key_file", "pin_file", "module"]
    )
    def test_a_file_may_be_mounted_late(self, node_files, setting):
        node_files.write(**{setting: "late/file"})
        assert refused(node_files)[1] == EXIT_TRY_AGAIN

    def test_a_late_log_folder_is_noticed_before_the_data_is_touched(self, node_files):
        node_files.write('[log]\nfile = "late/node.log"')
        assert refused(node_files)[1] == EXIT_TRY_AGAIN
        assert not (node_files.root / "data").exists()

    @pytest.mark.parametrize("address", ["203.0.113.9:8443", "[2001:db8::9]:8443"])
    def test_an_address_may_come_late(self, node_files, address):
        node_files.write(client=address)
        line, code = refused(node_files)
        assert line.startswith(f"listen.client = {address}: cannot listen there (")
        assert code == EXIT_TRY_AGAIN

    @pytest.mark.parametrize("answer", [socket.EAI_AGAIN, socket.EAI_NONAME])
    def test_dns_may_come_late(self, node_files, monkeypatch, answer):
        node_files.write(client="vault.test:8443")
        with name_server(monkeypatch) as server:
            server.answer = answer
            assert refused(node_files)[1] == EXIT_TRY_AGAIN

    @pytest.mark.parametrize(
        ("number", "code"),
        [
            *((each, EXIT_TRY_AGAIN) for each in (errno.ENOSPC, errno.ENOMEM, errno.EAGAIN)),
            *((each, EXIT_CONFIGURATION) for each in (errno.EACCES, errno.EROFS, errno.EMFILE)),
        ],
    )
    def test_a_shortage_may_pass_but_a_denial_stays(self, node_files, monkeypatch, number, code):
        def fail(*_arguments, **_options):
            raise OSError(number, os.strerror(number))

        with monkeypatch.context() as patch:
            patch.setattr(Path, "mkdir", fail)
            patch.setattr("node.workers.processes.Pipe", fail)
            patch.setattr("gc.freeze", lambda: None)
            assert refused(node_files)[1] == code
            with pytest.raises(StartRefused) as raised:
                Children().fork(1, fail)
        assert raised.value.exit_code == code

    @pytest.mark.parametrize(
        "changes",
        [
            {"tables": "[speed]"},
            {"node_id": 9},
            {"ca_file": "pin"},
            {"key_file": "cluster/nodes/2/key.pem"},
            {"cert_file": "cluster/nodes/2/cert.pem"},
            {"data_dir": "pin/data"},
        ],
    )
    def test_a_mistake_needs_an_operator(self, node_files, changes):
        node_files.write(**changes)
        assert refused(node_files)[1] == EXIT_CONFIGURATION


@pytest.mark.parametrize("log", ["{}/data/node.log", "{}/node.log"])
def test_the_log_may_be_in_a_folder_that_the_first_start_creates(node_files, tmp_path, log):
    new = tmp_path / "new"
    node_files.write(f'[log]\nfile = "{log.format(new)}"', data_dir=f"{new}/data")
    with claim_node(node_files.config).closing:
        assert Path(log.format(new)).parent.is_dir()
