"""A vault that has lost its nodes, and a machine with SoftHSM on which to restore node 1."""

from __future__ import annotations

import json
import shutil
import socket

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from typer.testing import CliRunner

from cluster.membership import cluster_file
from cluster.state_machine.record import Rules, encode_record
from hsm.ceremony import join_seat_key
from hsm.package import open_package
from hsm.prf import backup_key
from quorumvault.storage.client import Storage
from quorumvault_admin.create import create_cluster, write_private
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app
from tests.support.admin.vault_backup_kit import NOON, Writer
from tests.support.cluster import record_kit
from tests.support.node.node_toml import SOFTHSM, node_toml

ADA, BOB = (record_kit.h(name) for name in ("ada", "bob"))


def dead_address(stack):
    """Return an address that refuses connections. It stays bound, so no other test can take it."""
    bound = stack.enter_context(socket.socket())
    bound.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{bound.getsockname()[1]}"


def create(root, stack):
    nodes = [
        cluster_file.NodeEntry(n, n, f"dc{n}", *(dead_address(stack) for _ in range(4)))
        for n in range(1, 6)
    ]
    shares = create_cluster(root / "cluster", name="demo", nodes=nodes, shards=2).shares
    for seat in (1, 2):
        for custodian in range(3):
            (root / f"words-{seat}-{custodian}").write_text(shares[seat][custodian])
    package = (root / "cluster/seats/seat-1.package").read_bytes()
    keys = open_package(package, join_seat_key(shares[1][:3]))
    (root / "backup.key").write_bytes(backup_key(keys["identity"]))
    tenant = Ed25519PrivateKey.generate().public_key()
    pem = tenant.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (root / "tenant.pem").write_bytes(pem)
    (root / "node.toml").write_text(node_toml())
    write_private(root / "pin", b"123456")
    (root / "storage").mkdir()
    return root


class LostVault:
    def __init__(self, template, root, monkeypatch):
        shutil.copytree(template, root)
        self.root, self.directory, self.storage = root, root / "cluster", root / "storage"
        self.repository = Repository(Storage(str(self.storage)), self.cluster.cluster_id)
        self.restore = ["cluster", "restore", self.directory, "--from", self.storage]
        self.load = ["node", "restore", "--config", root / "node.toml", "--from", self.storage]
        (root / "softhsm2.conf").write_text(f"directories.tokendir = {root / 'tokens'}\n")
        monkeypatch.setenv("SOFTHSM2_CONF", str(root / "softhsm2.conf"))
        self.remove_token()
        self.hand_out()

    @property
    def cluster(self):
        return cluster_file.load(self.directory / "cluster.json")

    @property
    def writer(self):
        return Writer(self.directory, self.cluster, (self.root / "backup.key").read_bytes())

    def backup(self, node=1, hour=0, index=10, accounts=(ADA, BOB), writer=None, **more):
        """Write a backup of the vault, and return the backup's id."""
        records = {name: self._record(name) for name in accounts}
        at, writer = NOON + 3600 * hour, writer or self.writer
        return writer.backup(self.repository, node, at, index, records, **more).summary.id

    def deleted(self, account, nodes=(1, 2), hour=1, **more):
        for node in nodes:
            entries = [(account, 5, False)]
            self.writer.ended(self.repository, node, NOON + 3600 * hour, entries=entries, **more)

    def _record(self, name):
        phone, cluster_id = (
            record_kit.Registrant("phone", record_id=name),
            self.repository.cluster_id,
        )
        commands = phone.register(), phone.activate(cluster_id)
        return encode_record(record_kit.run(*commands, rules=Rules(cluster_id, 10)))

    def shard_file(self, backup_id):
        return self.storage / self.repository.shard_name(backup_id, 1)

    def remove_token(self):
        shutil.rmtree(self.root / "tokens", ignore_errors=True)
        (self.root / "tokens").mkdir()

    def hand_out(self):
        for name in ("cluster.json", "ca.pem", "nodes/1/cert.pem", "nodes/1/key.pem"):
            shutil.copy(self.directory / name, self.root)

    def edit(self, restore=(), **fields):
        """Change the node's cluster.json."""
        path = self.root / "cluster.json"
        content = json.loads(path.read_text()) | fields
        content["restore"].update(restore)
        path.write_text(json.dumps(content))

    def custodians(self, seat=1):
        return [
            "hsm", "provision", "--cluster-file", self.root / "cluster.json", "--node", 1,
            "--package", self.directory / "seats/seat-1.package",
            *(f"--words-file={self.root}/words-{seat}-{n}" for n in range(3)),
        ]  # fmt: skip

    def provision(self, seat=1):
        return [
            *self.custodians(seat), "--module", SOFTHSM, "--token-label", "seat-1", "--pin-file",
            self.root / "pin", "--so-pin-file", self.root / "pin", "--init-token",
        ]  # fmt: skip

    def prepare(self, *options):
        plan = self.json(*self.restore, *options)
        self.hand_out()
        return plan

    def enrol(self):
        return self.run(*self.provision(), "--yes")

    def run(self, *words, typed=None):
        return CliRunner().invoke(app, list(map(str, words)), typed, catch_exceptions=False)

    def json(self, *words):
        return json.loads(self.run(*words, "-o", "json").stdout)

    def files(self):
        """Read all files, except those that change whenever a token or a store is opened."""
        ignored = ("token.object", "generation", ".lock", "lock.mdb", "identity.json")
        paths = (each for each in self.root.rglob("*") if not each.name.endswith(ignored))
        return {each: each.read_bytes() for each in paths if each.is_file()}

    def refuses(self, code, text, *words, typed=None):
        """Check that the command fails with this code and a one-line error, and changes no file."""
        before = self.files()
        done = CliRunner().invoke(app, list(map(str, words)), typed)
        assert isinstance(done.exception, Failure), (done.exception, done.output)
        line = str(done.exception)
        assert (done.exception.exit_code, text in line, "\n" in line) == (code, True, False), line
        assert self.files() == before
        return done


def flip(path):
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)


def cut(path):
    path.write_bytes(path.read_bytes()[:-5])
