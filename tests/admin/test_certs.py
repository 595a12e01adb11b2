"""`quorumvault certs`: renewed certificates keep their identity and always match their key."""

from __future__ import annotations

import datetime as dt
import json
import shutil
import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from typer.testing import CliRunner

from cluster.membership.cluster_file import NodeEntry
from cluster.transport import certificates
from cluster.transport.certificates import NodeIdentity, OperatorIdentity, peer_identity
from quorumvault_admin.create import create_cluster
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app
from tests.support.cluster.link_mesh import free_ports


@pytest.fixture(scope="module")
def created(tmp_path_factory):
    ports = iter(free_ports(20))
    nodes = [
        NodeEntry(n, n, f"dc-{n}", *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
        for n in range(1, 6)
    ]
    root = tmp_path_factory.mktemp("certs") / "cluster"
    return root, create_cluster(root, name="demo", nodes=nodes).cluster


@pytest.fixture
def directory(created, tmp_path):
    return shutil.copytree(created[0], tmp_path / "cluster")


def run(*arguments, said=""):
    result = CliRunner().invoke(app, ["certs", *map(str, arguments)])
    if said:
        assert isinstance(result.exception, Failure)
        assert said in str(result.exception)
    return result


def identity(folder, cluster):
    certificate = x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes())
    return peer_identity(certificate.public_bytes(Encoding.DER), cluster.cluster_id)


def fits(folder, suffix="") -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(folder / f"cert.pem{suffix}", folder / f"key.pem{suffix}")
    except ssl.SSLError:
        return False
    return True


def test_a_renewed_certificate_keeps_the_node_identity_and_has_a_new_key(created, directory):
    folder = directory / "nodes" / "2"
    before = {name: (folder / name).read_bytes() for name in ("cert.pem", "key.pem")}
    assert run("renew", directory, "--node", 2).exit_code == 0
    assert identity(folder, created[1]) == NodeIdentity(2)
    assert (folder / "key.pem").read_bytes() != before["key.pem"]
    assert (folder / "key.pem").stat().st_mode & 0o777 == 0o600
    assert {name: (folder / f"{name}.old").read_bytes() for name in before} == before
    assert fits(folder)
    assert fits(folder, ".old")
    assert len(list(folder.iterdir())) == 4
    other = directory / "nodes" / "1"
    assert not (other / "key.pem.old").exists()


def test_the_all_option_renews_every_node_and_the_operator(created, directory):
    assert run("renew", directory, "--all", "--days", 50).exit_code == 0
    assert identity(directory / "operator", created[1]) == OperatorIdentity("operator", "admin")
    listed = json.loads(run("list", directory, "-o", "json").stdout)["certificates"]
    days = {row["name"]: row["days_left"] for row in listed}
    assert days.pop("authority") > 3000
    assert days == dict.fromkeys(["operator", *(f"node {n}" for n in range(1, 6))], 49)


@pytest.mark.parametrize("cut_at", ["key.pem", "cert.pem"])
def test_an_interrupted_renewal_keeps_a_matching_pair(directory, monkeypatch, cut_at):
    folder = directory / "nodes" / "1"
    original = (folder / "key.pem").read_bytes()
    real = Path.replace

    def cut(path, target):
        if target.name == cut_at:
            raise OSError(5, "cut here")
        return real(path, target)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "replace", cut)
        assert run("renew", directory, "--node", 1).exit_code != 0
    assert fits(folder) or fits(folder, ".old")
    assert original in [(folder / name).read_bytes() for name in ("key.pem", "key.pem.old")]
    assert run("renew", directory, "--node", 1).exit_code == 0
    assert fits(folder)
    assert fits(folder, ".old")


def test_list_shows_the_days_left_and_missing_files(directory):
    assert run("list", directory).exit_code == 0
    run("renew", directory, "--node", 3, "--days", 20)
    shutil.rmtree(directory / "nodes" / "4")
    listed = run("list", directory)
    assert listed.exit_code == 4
    days = {line.split()[1]: line.split()[2] for line in listed.stdout.splitlines()}
    assert (days["3"], days["4"]) == ("19", "-")


@pytest.mark.parametrize(("days", "warnings"), [(825, 0), (826, 1)])
def test_every_command_warns_of_a_node_certificate_that_apple_refuses(
    directory, tmp_path, days, warnings
):
    for command in (
        ("renew", directory, "--node", 2, "--days", days),
        ("renew", directory, "--all", "--if-due"),
        ("list", directory),
        ("show", directory / "nodes/2/cert.pem", directory / "ca.pem"),
        ("issue", directory, "--node", 1, "--out", tmp_path / "out", "--days", days),
    ):
        result = run(*command)
        assert result.exit_code == 0
        assert result.stderr.count(f"is valid for {days + 2} days, but iOS and macOS") == warnings
        assert result.stderr.count("warning: ") == warnings


def test_a_long_certificate_of_an_operator_gets_no_warning(directory, tmp_path):
    result = run("issue", directory, "--operator", "ada", "--out", tmp_path / "ada", "--days", 999)
    assert result.stderr.endswith("valid for 999 days\n")


def test_renewing_unknown_nodes_or_without_the_ca_key_fails(created, directory):
    run("renew", directory, said="--node, --operator and --all")
    run("renew", directory, "--node", 1, "--all", said="give one of")
    run("renew", directory, "--node", 0, said="node 0 is not in the cluster file")
    run("renew", directory, "--node", 9, said="node 9 is not in the cluster file")
    run("renew", directory, "--operator", "eve", said="not the certificate of operator eve")
    (directory / "offline" / "ca.key").unlink()
    run("renew", directory, "--all", said="CA key")
    assert not list(directory.rglob("*.old"))


def test_an_expired_ca_issues_no_certificates(directory, monkeypatch):
    later = dt.datetime.now(dt.UTC) + dt.timedelta(days=certificates.AUTHORITY_DAYS + 1)

    class Later(dt.datetime):
        @classmethod
        def now(cls, tz=None):
            return later

    clock = SimpleNamespace(datetime=Later, UTC=dt.UTC)
    monkeypatch.setattr("quorumvault_admin.certs.key_pair.dt", clock)
    run("renew", directory, "--all", said="can issue nothing valid")
