"""Creates a cluster, once, on an air-gapped machine (crypto.md, Ceremony). No node runs this code.

It writes the files for the data centers and returns the SLIP-39 shares for the custodians, which
it never writes::

    DIR/cluster.json              the same file for every node
    DIR/ca.pem                    the authority's certificate, for nodes and clients
    DIR/offline/ca.key            the authority's key: keep it offline
    DIR/nodes/<id>/cert.pem, key.pem
    DIR/operator/cert.pem, key.pem, connection.json (for `cluster status` and clients)
    DIR/seats/seat-<j>.package    the keys of a seat, encrypted: three custodians can open it
"""

from __future__ import annotations

import json
import os
import uuid
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import msgspec

from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import ClusterFile, NodeEntry, parse, save, split_address
from cluster.transport import certificates
from hsm import ceremony
from quorumvault_engines.encoding import b64u_encode

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from cluster.transport.certificates import Authority, Issued

CERTIFICATE_DAYS: Final = 398
STAGGER_DAYS: Final = 7
"""Between the ends of two seats' certificates, so that a missed renewal stops one node at first.
The shortest one still lasts more than a year."""
DEFAULT_SHARDS: Final = 16
DEFAULT_LIMIT: Final = 10
DEFAULT_GRACE_S: Final = 120
LOCAL_HOSTS: Final = ("127.0.0.1", "::1", "localhost")


class CreationRefused(Exception):  # noqa: N818 - a refusal, not a fault
    """The directory already holds a cluster; nothing was written."""


@dataclass(frozen=True)
class Created:
    """A new cluster: its cluster file, and the custodians' mnemonics by seat, five for each."""

    cluster: ClusterFile
    shares: Mapping[int, Sequence[str]]


def write_private(path: Path, data: bytes) -> None:
    """Create a file that only its owner can read (0600); fails if it exists."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)


def words_file(folder: Path, seat: int, custodian: int) -> Path:
    """The file for one custodian's words."""
    return folder / f"seat-{seat}-custodian-{custodian}.words"


def hosts_of(entry: NodeEntry) -> list[str]:
    """The host names in a node's certificate: those of its TLS listeners, and of loopback."""
    addresses = (entry.peer, entry.client, entry.admin)
    return sorted({split_address(address)[0] for address in addresses} | set(LOCAL_HOSTS))


def staggered_days(entry: NodeEntry) -> int:
    """The default validity of a node's certificate."""
    return CERTIFICATE_DAYS - STAGGER_DAYS * (entry.seat - 1)


def issue_for_node(
    authority: Authority,
    cluster: ClusterFile,
    entry: NodeEntry,
    days: int | None = None,
    *,
    also: Sequence[str] = (),
) -> Issued:
    """A new pair for a node, with its seat, the mark of a restore, and `also` as further hosts."""
    issued = certificates.issue(
        authority,
        uri=certificates.node_uri(cluster.cluster_id, entry.id),
        hosts=sorted({*hosts_of(entry), *also}),
        days=staggered_days(entry) if days is None else days,
        server=True,
        client=True,
        seat=entry.seat,
        restore_epoch=cluster.epoch,
    )
    if entry.public_id == entry.id:
        return issued
    alias = certificates.node_uri(cluster.cluster_id, entry.public_id)
    return certificates.with_alias(authority, issued, alias)


def issue_for_operator(
    authority: Authority, cluster_id: uuid.UUID, name: str, days: int = CERTIFICATE_DAYS
) -> Issued:
    """A new certificate and key for an operator."""
    uri = certificates.operator_uri(cluster_id, name)
    return certificates.issue(authority, uri=uri, hosts=(), days=days, server=False, client=True)


def write_pair(folder: Path, issued: Issued) -> None:
    """Write cert.pem and key.pem."""
    write_private(folder / "key.pem", issued.key_pem)
    (folder / "cert.pem").write_bytes(issued.cert_pem)


def create_cluster(
    directory: Path,
    *,
    name: str,
    nodes: Sequence[NodeEntry],
    shards: int = DEFAULT_SHARDS,
    limit: int = DEFAULT_LIMIT,
    grace_s: int = DEFAULT_GRACE_S,
    threshold: int = 3,
    hand_out: Callable[[Mapping[int, Sequence[str]]], None] = lambda _words: None,
) -> Created:
    """Generate all keys, hand out the mnemonics, issue certificates, and write the directory.

    `hand_out` gets the mnemonics by seat before anything is written, because a cluster without
    them can never be provisioned. If it raises, nothing was created.

    Raises:
        CreationRefused: `directory` already holds a cluster.json.
        ClusterFileError: the nodes or numbers are not a valid cluster.

    """
    if (directory / "cluster.json").exists():
        raise CreationRefused(
            f"{directory} already holds a cluster.json: a cluster is created once; "
            "choose an empty directory for another one"
        )
    cluster_id = uuid.uuid4()
    ceremony_result = ceremony.run_ceremony(cluster_id, seats=len(nodes), threshold=threshold)
    cluster = ClusterFile(
        version=1,
        cluster_id=cluster_id,
        name=name,
        shards=shards,
        limit=limit,
        grace_s=grace_s,
        threshold=threshold,
        nodes=tuple(nodes),
        check_values={key: value.hex() for key, value in ceremony_result.check_values.items()},
        opaque_public_key=b64u_encode(ceremony_result.opaque_public_key),
        stated_level=HIGHEST_LEVEL,
    )
    parse(msgspec.json.encode(cluster))  # refuse mistakes before anything is written
    hand_out(ceremony_result.shares)
    authority = certificates.create_authority(name)
    directory.mkdir(parents=True, exist_ok=True)
    write_private(directory / "offline" / "ca.key", authority.key_pem)
    (directory / "ca.pem").write_bytes(authority.cert_pem)
    for entry in nodes:
        write_pair(directory / "nodes" / str(entry.id), issue_for_node(authority, cluster, entry))
        package = directory / "seats" / f"seat-{entry.seat}.package"
        write_private(package, ceremony_result.packages[entry.seat])
    write_pair(directory / "operator", issue_for_operator(authority, cluster_id, "operator"))
    content = json.dumps(connection(cluster), indent=2) + "\n"
    (directory / "operator" / "connection.json").write_text(content)
    save(directory / "cluster.json", cluster)  # last: it marks the directory as complete
    return Created(cluster, ceremony_result.shares)


def connection(cluster: ClusterFile) -> dict[str, Any]:
    """The content of a connection file (connection-file.md); unknown values are null."""
    nodes = cluster.nodes
    return {
        "cluster_id": str(cluster.cluster_id),
        "name": cluster.name,
        "endpoints": [
            {
                "node": entry.id,
                "seat": entry.seat,
                "dc": entry.dc,
                "url": f"https://{entry.client}",
                "ops_url": f"http://{entry.ops}",
            }
            for entry in nodes
        ],
        "ca_file": "../ca.pem",
        "tenant": None,
        "nodes": [
            {
                "id": entry.id,
                "dc": entry.dc,
                "pid": None,
                "data_dir": None,
                "token_dir": None,
                "restart": None,
            }
            for entry in nodes
        ],
        "admin": {
            "urls": [f"https://{entry.admin}" for entry in nodes],
            "cert_file": "cert.pem",
            "key_file": "key.pem",
        },
    }
