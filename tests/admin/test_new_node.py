"""The folder for a new node has everything that it needs and no other secret."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from typer.testing import CliRunner

from cluster.membership.cluster_file import ClusterFile, load, replaced
from cluster.transport.certificates import Authority, CertificateError, NodeIdentity, peer_identity
from node.config import node_toml
from quorumvault_admin.create import create_cluster
from quorumvault_admin.directory import save_directory
from quorumvault_admin.errors import ConflictError
from quorumvault_admin.members import new_node
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app
from tests.support.cluster.table_cluster import place

if TYPE_CHECKING:
    from pathlib import Path


class Coordinator:
    """A directory of `cluster create`, and the mnemonics of the custodians."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.created = create_cluster(
            directory, name="table", nodes=[place(number, number) for number in range(1, 6)]
        )
        self.cluster = self.created.cluster

    @property
    def authority(self) -> Authority:
        return Authority(
            (self.directory / "ca.pem").read_bytes(),
            (self.directory / "offline" / "ca.key").read_bytes(),
        )

    def replace(self, old: int, new: int) -> tuple[ClusterFile, Path]:
        after = replaced(self.cluster, old, place(new, self.cluster.node(old).seat))
        folder = new_node.write_folder(self.directory, after, old, self.authority)
        return after, folder


@pytest.fixture
def coordinator(tmp_path: Path) -> Coordinator:
    return Coordinator(tmp_path / "cluster")


def test_one_folder_has_everything_that_the_new_node_needs(coordinator: Coordinator) -> None:
    after, folder = coordinator.replace(4, 6)
    assert folder == coordinator.directory / "nodes" / "6"
    assert sorted(each.name for each in folder.iterdir()) == [
        "STEPS.txt", "ca.pem", "cert.pem", "cluster.json", "key.pem", "node.toml", "seat-4.package"
    ]  # fmt: skip
    assert load(folder / "cluster.json") == after
    der = x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes())
    identity = peer_identity(der.public_bytes(Encoding.DER), after.cluster_id)
    assert identity == NodeIdentity(6)
    assert (folder / "key.pem").stat().st_mode & 0o777 == 0o600
    assert (folder / "seat-4.package").stat().st_mode & 0o777 == 0o600
    assert folder.stat().st_mode & 0o777 == 0o700


def test_nothing_else_changes_before_the_file_is_saved(coordinator: Coordinator) -> None:
    before = (coordinator.directory / "cluster.json").read_bytes()
    after, _ = coordinator.replace(4, 6)
    assert (coordinator.directory / "cluster.json").read_bytes() == before
    save_directory(coordinator.directory, after, pytest.fail)
    assert load(coordinator.directory / "cluster.json") == after
    connection = json.loads((coordinator.directory / "operator" / "connection.json").read_text())
    assert [each["node"] for each in connection["endpoints"]] == [1, 2, 3, 6, 5]
    assert connection["admin"]["urls"][3] == f"https://{place(6, 4).admin}"


def test_the_new_folder_and_the_connection_file_are_synced_to_disk(coordinator, synced):
    after, folder = coordinator.replace(4, 6)
    save_directory(coordinator.directory, after, pytest.fail)
    connection = coordinator.directory / "operator" / "connection.json"
    written = [connection, connection.parent, folder.parent, folder, *folder.iterdir()]
    assert [path.name for path in written if path.stat().st_ino not in synced] == []


def test_a_second_run_keeps_the_folder_of_the_first_run(coordinator: Coordinator) -> None:
    _, folder = coordinator.replace(4, 6)
    key = (folder / "key.pem").read_bytes()
    coordinator.replace(4, 6)
    assert (folder / "key.pem").read_bytes() == key


def test_an_unfinished_folder_is_written_again(coordinator: Coordinator) -> None:
    half = coordinator.directory / "nodes" / ".6.new"
    half.mkdir()
    (half / "key.pem").write_text("half")
    _, folder = coordinator.replace(4, 6)
    assert b"PRIVATE KEY" in (folder / "key.pem").read_bytes()
    assert not half.exists()


def test_the_folder_of_another_replacement_is_refused(coordinator: Coordinator) -> None:
    coordinator.replace(4, 6)
    with pytest.raises(ConflictError, match="another replacement: move it away"):
        coordinator.replace(5, 6)
    (coordinator.directory / "nodes" / "7").mkdir()
    with pytest.raises(ConflictError, match="does not hold node 7's certificate"):
        coordinator.replace(4, 7)


@pytest.mark.slow
def test_the_wrong_authority_key_writes_nothing(coordinator: Coordinator, tmp_path: Path) -> None:
    other = Coordinator(tmp_path / "other")
    key = (other.directory / "offline" / "ca.key").read_bytes()
    (coordinator.directory / "offline" / "ca.key").write_bytes(key)
    with pytest.raises(CertificateError, match="not the key of its certificate"):
        coordinator.replace(4, 6)
    assert not (coordinator.directory / "nodes" / "6").exists()


@pytest.mark.slow
def test_the_configuration_is_valid_after_hsm_and_tenants_are_filled_in(
    coordinator: Coordinator,
) -> None:
    _, folder = coordinator.replace(4, 6)
    path = folder / "node.toml"
    with pytest.raises(node_toml.ConfigError, match="hsm"):
        node_toml.load(path, {})
    public = Ed25519PrivateKey.generate().public_key()
    (folder / "my-app.pem").write_bytes(
        public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    )
    head, marker, rest = path.read_text().partition("#[hsm]")
    tenant = '[[tenants]]\niss = "my-app"\nalg = "EdDSA"\npublic_key_file = "my-app.pem"\n'
    path.write_text(head + marker.removeprefix("#") + re.sub(r"(?m)^#", "", rest) + tenant)
    read = node_toml.load(path, {})
    assert (read.node_id, read.cluster_file) == (6, folder / "cluster.json")
    assert read.listen.address("peer") == ("127.0.0.1", 10_060)
    assert read.data_dir == folder / "data"


def test_the_folder_has_no_mnemonic_and_no_other_key(coordinator: Coordinator) -> None:
    _, folder = coordinator.replace(4, 6)
    content = b"\n".join(each.read_bytes() for each in sorted(folder.iterdir()))
    for words in coordinator.created.shares.values():
        for mnemonic in words:
            assert mnemonic.encode() not in content
    assert coordinator.authority.key_pem.strip() not in content
    assert content.count(b"PRIVATE KEY-----") == 2  # begin and end of its own one


@pytest.mark.slow
def test_the_steps_name_the_remaining_commands(coordinator: Coordinator) -> None:
    _, folder = coordinator.replace(4, 6)
    steps = (folder / "STEPS.txt").read_text()
    for command in ("-local destroy", "-local provision", " member replace 4"):
        assert f"quorumvault{command}" in steps


@pytest.mark.slow
def test_nothing_is_issued_or_provisioned_for_a_replaced_node(
    coordinator: Coordinator, tmp_path: Path
) -> None:
    after, _ = coordinator.replace(4, 6)
    save_directory(coordinator.directory, after, pytest.fail)
    file = str(coordinator.directory / "cluster.json")
    tries = [
        ["certs", "issue", str(coordinator.directory), "--out", str(tmp_path / "4"), "--node", "4"],
        [
            *("hsm", "provision", "--cluster-file", file, "--node", "4", "--package", file),
            *("--module", file, "--token-label", "seat-4", "--pin-file", file),
        ],
    ]
    for arguments in tries:
        result = CliRunner().invoke(app, arguments)
        assert isinstance(result.exception, Failure), result.output
        assert "node 4 was replaced by node 6" in str(result.exception)
    assert not (tmp_path / "4").exists()
