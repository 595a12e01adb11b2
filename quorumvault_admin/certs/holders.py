"""Finds the holders of certificates, which are nodes and operators, and their files."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cryptography.hazmat.primitives.serialization import Encoding

from cluster.membership.cluster_file import load
from cluster.transport import certificates
from node.config import node_toml, tls_files
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import operator_files
from quorumvault_admin.create import (
    CERTIFICATE_DAYS,
    issue_for_node,
    issue_for_operator,
    staggered_days,
)
from quorumvault_admin.errors import ConflictError
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path
    from uuid import UUID

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import Authority, Issued, OperatorIdentity


@dataclass(frozen=True, kw_only=True)
class Holder:
    """A node or an operator, with the files of its certificate and key.

    `name` is like `node-3` or `operator-ada`. `days` is the default validity of a new certificate.
    `entry` (in the cluster file) and `epoch` (of the vault's last restore) are set only for a node.
    """

    name: str
    uri: str
    cert: Path
    key: Path
    issue: Callable[[Authority, int], Issued]
    days: int = CERTIFICATE_DAYS
    entry: NodeEntry | None = None
    epoch: int = 0

    def is_due(self) -> bool:
        """Whether to renew: the certificate is old enough, or it and its key are no valid pair."""
        if not key_pair.match(self.cert, self.key):
            return True
        chain = read_certificates(self.cert, "certificate")
        return tls_files.is_due(chain, self.entry, dt.datetime.now(dt.UTC))

    def check_owner(self) -> None:
        """Refuse to overwrite a certificate of another holder, or from another restore epoch."""
        try:
            present = key_pair.certificate(self.cert)
        except InputError:
            return
        mark = certificates.restore_mark(present.public_bytes(Encoding.DER))
        if key_pair.uris(present) != [self.uri] or mark != self.epoch:
            raise ConflictError(
                f"{self.cert} is not the certificate of {self.name} in this vault, or is from "
                "another restore of it: nothing was changed; correct the path or the id, or move "
                "the file away"
            )


def of_node(cluster: ClusterFile, node: int, cert: Path, key: Path) -> Holder:
    """Return the holder for a node of the cluster."""
    entry = cluster.node(node)
    return Holder(
        name=f"node-{node}",
        uri=certificates.node_uri(cluster.cluster_id, node),
        cert=cert,
        key=key,
        issue=lambda authority, days: issue_for_node(authority, cluster, entry, days),
        days=staggered_days(entry),
        entry=entry,
        epoch=cluster.epoch,
    )


def of_operator(cluster_id: UUID, operator: OperatorIdentity, cert: Path, key: Path) -> Holder:
    """Return the holder for an operator."""
    return Holder(
        name=f"operator-{operator.name}",
        uri=certificates.operator_uri(cluster_id, operator.name, operator.role),
        cert=cert,
        key=key,
        issue=lambda authority, days: issue_for_operator(authority, cluster_id, operator, days),
    )


def in_directory(
    directory: Path, node: int | None, operator: str | None, folder: Path | None
) -> list[Holder]:
    """Return the given node or operator of a cluster's directory, or all holders if none is given.

    If `folder` is given, the certificate and the key are looked for there instead of in
    `directory`.
    """
    cluster = load(directory / "cluster.json")
    ids = [each.id for each in cluster.nodes if operator is None] if node is None else [node]
    found = [
        of_node(cluster, each, *key_pair.files(folder or directory / "nodes" / str(each)))
        for each in ids
    ]
    if node is None:
        cert, key = key_pair.files(folder or directory / "operator")
        identity = key_pair.operator_of(cert, cluster.cluster_id, operator)
        found.append(of_operator(cluster.cluster_id, identity, cert, key))
    return found


def of_config(path: Path) -> tuple[Holder, Path]:
    """Return the node that a node.toml configures, and the path of its CA certificates."""
    config = node_toml.load(path)
    holder = of_node(
        load(config.cluster_file), config.node_id, config.tls.cert_file, config.tls.key_file
    )
    return holder, config.tls.ca_file


def of_connection(path: Path) -> tuple[Holder, Path]:
    """Return the operator of a connection file, and the path of its CA certificates."""
    cluster_id, ca, cert, key = operator_files(path)
    return of_operator(cluster_id, key_pair.operator_of(cert, cluster_id), cert, key), ca
