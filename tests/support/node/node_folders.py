"""The folder of a node with a real SoftHSM token, and copies of it that tests can damage."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.membership.cluster_file import NodeEntry
from quorumvault_admin.create import create_cluster, write_private
from tests.support import forked
from tests.support.cluster.link_mesh import free_ports
from tests.support.node.node_toml import SOFTHSM, node_toml


@dataclass
class NodeFolder:
    """A folder with one node's files; `environment` overrides the variables of the test."""

    root: Path
    entry: NodeEntry
    environment: dict[str, str] = field(default_factory=dict)

    @property
    def config(self) -> Path:
        return self.root / "node.toml"

    @property
    def data(self) -> Path:
        return self.root / "data"

    @property
    def authority(self) -> Path:
        """The directory of `cluster create`."""
        return self.root / "cluster"

    def write(self) -> None:
        listen = {name: getattr(self.entry, name) for name in ("client", "peer", "admin", "ops")}
        self.config.write_text(node_toml("[limits]\nconcurrent_requests = 64", **listen))
        tokens = self.root / "tokens"
        tokens.mkdir(exist_ok=True)
        (self.root / "softhsm2.conf").write_text(f"directories.tokendir = {tokens}\n")

    def edit(self, old: str, new: str) -> None:
        text = self.config.read_text()
        assert old in text
        self.config.write_text(text.replace(old, new))

    def _variables(self) -> dict[str, str]:
        own = {key: value for key, value in os.environ.items() if "QUORUMVAULT" not in key}
        return {**own, "SOFTHSM2_CONF": str(self.root / "softhsm2.conf"), **self.environment}

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """Start the real command in its own process."""
        return subprocess.Popen(
            [sys.executable, "-m", "quorumvault_cli", *arguments],
            env=self._variables(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str) -> tuple[int, str, str]:
        """Run a command; returns exit code, stdout and stderr."""
        if "LD_PRELOAD" not in self.environment:
            done = forked.run(arguments, self._variables())
            return done.returncode, done.stdout, done.stderr
        with self.start(*arguments) as process:
            out, err = process.communicate(timeout=60)
        return process.returncode, out, err

    def copy(self, root: Path) -> NodeFolder:
        """Copy the node's files to another folder, where a test can damage them."""
        shutil.copytree(self.root, root, copy_function=shutil.copy2)
        made = NodeFolder(root, self.entry)
        made.write()
        return made


def make(root: Path) -> NodeFolder:
    """Create a cluster, provision node 1's token with its custodians' words."""
    ports = iter(free_ports(20))
    nodes = [
        NodeEntry(n, n, f"dc-{n}", *(f"127.0.0.1:{next(ports)}" for _ in range(4)))
        for n in range(1, 6)
    ]
    node_folder = NodeFolder(root, nodes[0])
    created = create_cluster(node_folder.authority, name="demo", nodes=nodes)
    public = Ed25519PrivateKey.generate().public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (root / "tenant.pem").write_bytes(pem)
    for name in ("cluster.json", "ca.pem", "nodes/1/cert.pem", "nodes/1/key.pem"):
        shutil.copy2(node_folder.authority / name, root / Path(name).name)
    for name in ("pin", "so-pin"):
        write_private(root / name, b"1234-" + name.encode() + b"\n")
    words = []
    for custodian, mnemonic in enumerate(created.shares[1][:3]):
        path = root / f"words-{custodian}"
        write_private(path, mnemonic.encode())
        words += ["--words-file", str(path)]
    node_folder.write()
    code, _, err = node_folder.run(
        "hsm", "provision", "--init-token",
        "--cluster-file", str(root / "cluster.json"), "--node", "1",
        "--package", str(node_folder.authority / "seats/seat-1.package"),
        "--module", SOFTHSM, "--token-label", "seat-1",
        "--pin-file", str(root / "pin"), "--so-pin-file", str(root / "so-pin"), *words,
    )  # fmt: skip
    assert code == 0, err
    return node_folder
