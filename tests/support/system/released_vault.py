"""The vaults that released programs made, unpacked so that they run here and today.

Each folder `released_*` has one. Only paths, ports and the dates of certificates change.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import os
import re
import sys
import tarfile
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import lmdb
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from typer.testing import CliRunner

from chaos.local.cluster import (
    PORT_BLOCK,
    PortBlock,
    ProcessCluster,
    ProcessNode,
    softhsm_module,
)
from cluster.membership.cluster_file import load
from cluster.storage.layout import data_files
from node.startup.conversion import needs_conversion
from quorumvault_cli.program import app
from tests.support.releases import folder_name

HERE = Path(__file__).parent


def facts_of(release: str) -> dict:
    return json.loads((HERE / folder_name(release) / "facts.json").read_text())


def killed_at(step: str) -> Sequence[str]:
    return (sys.executable, str(HERE / "killed_finalize.py"), step)


def command(*words: object, **environment: str) -> str:
    done = CliRunner().invoke(app, list(map(str, words)), env=environment, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.stdout


class Node(ProcessNode):
    def converted(self) -> bool:
        files = list(self.data_dir.rglob("data.mdb"))
        assert sorted(files) == data_files(self.data_dir), "no other copy is kept"
        return not any(needs_conversion(file.parent) for file in files)

    def stored(self) -> tuple[int, int]:
        """Return the level in the node's cluster file, and the format of its store."""
        with lmdb.open(str(self.data_dir / "store"), readonly=True, lock=False, max_dbs=1) as env:
            table = env.open_db(b"store", create=False)
            with env.begin(table) as txn:
                return load(self.cluster_file).level, txn.get(b"format")[-1]


def _unpack(root: Path, base_port: int, release: str = "0.1.0") -> None:
    with tarfile.open(HERE / folder_name(release) / "vault.tar.xz") as archive:
        archive.extraction_filter = lambda member, _: member  # keeps the modes in every Python
        archive.extractall(root)  # noqa: S202 - our own archive
    for path in root.rglob("*"):
        if (
            path.suffix in {".json", ".toml", ".conf"}
            and root / "vault-backups" not in path.parents
        ):
            text = path.read_text().replace(facts_of(release)["root"], str(root))
            text = text.replace("/usr/lib/softhsm/libsofthsm2.so", str(softhsm_module()))
            port = r"(?<=127\.0\.0\.1:)\d+"
            path.write_text(re.sub(port, lambda m: str(base_port + int(m[0]) % PORT_BLOCK), text))


def _renew(directory: Path) -> None:
    """Sign the authority's certificate again with today's date, then renew all others."""
    old = x509.load_pem_x509_certificate((directory / "ca.pem").read_bytes())
    key = load_pem_private_key((directory / "offline" / "ca.key").read_bytes(), None)
    since = dt.datetime.now(dt.UTC) - dt.timedelta(days=1)
    until = since + dt.timedelta(days=3650)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), old.serial_number, extensions=[*old.extensions]
    )
    new = builder.not_valid_before(since).not_valid_after(until).sign(key, hashes.SHA256())
    (directory / "ca.pem").write_bytes(new.public_bytes(Encoding.PEM))
    command("certs", "renew", directory, "--all")


class ReleasedVault(ProcessCluster):
    def write_connection(self) -> None:
        """Do nothing, so that clients keep the connection file that the release wrote."""


@contextlib.asynccontextmanager
async def released_vault(root: Path, release: str = "0.1.0") -> AsyncIterator[ReleasedVault]:
    """Unpack a release's vault. Its nodes have the ids 1, 2, 3, 4 and 6, and are not started."""
    ports = PortBlock.reserve()
    with ports.guard:
        _unpack(root, ports.base, release)
        _renew(root / "cluster")
        vault = ReleasedVault(root, "demo", "none")
        for entry in load(root / "cluster" / "cluster.json").nodes:
            folder = root / f"node-{entry.id}"
            environment = os.environ | {"SOFTHSM2_CONF": str(folder / "softhsm2.conf")}
            vault.nodes[entry.id] = Node(entry, folder, environment=environment)
        try:
            yield vault
        finally:
            await vault.stop()
