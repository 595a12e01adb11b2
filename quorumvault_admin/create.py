"""Creates a cluster, once, on an air-gapped machine (crypto.md, Ceremony).

It returns the custodians' SLIP-39 shares without writing them, and writes these files for the data
centers::

    DIR/cluster.json              the same file for every node
    DIR/ca.pem                    the authority's certificate, for nodes and clients
    DIR/offline/ca.key            the authority's key: keep it offline
    DIR/nodes/<id>/cert.pem, key.pem
    DIR/operator/cert.pem, key.pem, connection.json (for `cluster status` and clients)
    DIR/seats/seat-<j>.package    the keys of a seat, encrypted: three custodians can open it
"""

from __future__ import annotations

import unicodedata
import uuid
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.levels import HIGHEST_LEVEL
from cluster.limits import UNDO_S
from cluster.membership.cluster_file import (
    DAY_S,
    MAX_DC_CHARS,
    NAME,
    NAME_RULE,
    ClusterFile,
    NodeEntry,
    check_new_grace,
    parse,
    save,
    split_address,
)
from cluster.transport import certificates
from cluster.transport.certificates import SERVICES_OPERATOR, OperatorIdentity
from cluster.types import NodeId, Seat
from hsm import ceremony
from quorumvault_admin import connection_file
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_engines.durable_file import replace_file, sync_directory, write_new
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import check_destination, join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey

    from cluster.transport.certificates import Authority, Issued

CERTIFICATE_DAYS: Final = 398
STAGGER_DAYS: Final = 7
"""The certificates of the seats expire this many days apart.

So a forgotten renewal stops only one node at first. The shortest certificate still lasts more than
a year.
"""
DEFAULT_SHARDS: Final = 16
DEFAULT_LIMIT: Final = 10
DEFAULT_GRACE_S: Final = DAY_S
LOCAL_HOSTS: Final = ("127.0.0.1", "::1", "localhost")
PEER_PORT: Final = 7443
CLIENT_PORT: Final = 8443
ADMIN_PORT: Final = 9443
OPS_PORT: Final = 9090
SEATS: Final = 5
THRESHOLD: Final = 3
COORDINATOR: Final = OperatorIdentity("operator", "admin")
BACKUP_SERVICE: Final = OperatorIdentity(SERVICES_OPERATOR, "backup")


@dataclass(frozen=True)
class Created:
    """A new cluster: its cluster file, and the custodians' mnemonics by seat, five for each."""

    cluster: ClusterFile
    shares: Mapping[int, Sequence[str]]


def parse_nodes(name: str, nodes: list[str]) -> list[NodeEntry]:
    """Check the name of a new cluster and parse its nodes (`DC@HOST`); report all mistakes."""
    mistakes = [] if NAME.fullmatch(name) else [f"--name {name!r}: use {NAME_RULE}"]
    if len(nodes) != SEATS:
        mistakes.append(
            f"--node is given {len(nodes)} times: give it once for each of the five data centers"
        )
    entries: list[NodeEntry] = []
    for number, text in enumerate(nodes, start=1):
        try:
            entry = _entry(number, text)
        except InputError as error:
            mistakes.append(str(error))
            continue
        peer = split_address(entry.peer)
        if same := [each.id for each in entries if split_address(each.peer) == peer]:
            mistakes.append(f"--node {text!r}: this host is already that of node {same[0]}")
        entries.append(entry)
    if mistakes:
        raise InvalidInputError(f"no vault was created: {'; '.join(mistakes)}")
    return entries


def _entry(number: int, text: str) -> NodeEntry:
    what = f"--node {text!r}"
    dc, _, host = (part.strip() for part in unicodedata.normalize("NFC", text).partition("@"))
    if not (dc and host):
        raise InputError(f"{what}: write it as DC@HOST")
    if len(dc) > MAX_DC_CHARS or not dc.isprintable():
        raise InputError(
            f"{what}: a data center has up to {MAX_DC_CHARS} printable characters, in the"
            " encoding of the locale"
        )
    host = parse_host(host, what, keep_dot=True)
    check_destination(host, what)
    return NodeEntry(
        id=NodeId(number),
        seat=Seat(number),
        dc=dc,
        peer=join_address(host, PEER_PORT),
        client=join_address(host, CLIENT_PORT),
        admin=join_address(host, ADMIN_PORT),
        ops=join_address(host, OPS_PORT),
    )


def write_private(path: Path, data: bytes) -> None:
    """Create a file that only its owner can read (0600); fails if it exists."""
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_new(path, data)


def words_file(folder: Path, seat: int, custodian: int) -> Path:
    """The file for one custodian's words."""
    return folder / f"seat-{seat}-custodian-{custodian}.words"


def write_words(folder: Path, words: Mapping[int, Sequence[str]]) -> None:
    """Write the mnemonics of each seat into one private file for each custodian."""
    for seat, mnemonics in sorted(words.items()):
        for custodian, mnemonic in enumerate(mnemonics, start=1):
            write_private(words_file(folder, seat, custodian), mnemonic.encode() + b"\n")
    _sync_folders(folder)


def _sync_folders(root: Path, *inside: Path) -> None:
    """Fsync each folder in `inside`, then `root` and its parent.

    This makes new entries in these folders survive a crash.
    """
    for folder in (*inside, root, root.absolute().parent):
        with suppress(PermissionError):  # We may lack read permission for the parent.
            sync_directory(folder)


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
    key: EllipticCurvePublicKey | None = None,
) -> Issued:
    """Issue a certificate and a key for a node, or only a certificate for `key`.

    The certificate names the node's seat and the vault's restore epoch. `also` adds host names.
    """
    return certificates.issue(
        authority,
        uri=certificates.node_uri(cluster.cluster_id, entry.id),
        hosts=sorted({*hosts_of(entry), *also}),
        days=staggered_days(entry) if days is None else days,
        server=True,
        client=True,
        seat=entry.seat,
        restore_epoch=cluster.epoch,
        key=key,
    )


def issue_for_operator(
    authority: Authority,
    cluster_id: uuid.UUID,
    operator: OperatorIdentity,
    days: int = CERTIFICATE_DAYS,
    *,
    key: EllipticCurvePublicKey | None = None,
) -> Issued:
    """A new certificate and key for an operator, or only a certificate for `key`."""
    uri = certificates.operator_uri(cluster_id, operator.name, operator.role)
    return certificates.issue(
        authority, uri=uri, hosts=(), days=days, server=False, client=True, key=key
    )


def write_pair(folder: Path, issued: Issued) -> None:
    """Write key.pem, which must not exist yet, and then cert.pem."""
    write_private(folder / "key.pem", issued.key_pem)
    replace_file(folder / "cert.pem", issued.cert_pem, mode=None)


def create_cluster(
    directory: Path,
    *,
    name: str,
    nodes: Sequence[NodeEntry],
    shards: int = DEFAULT_SHARDS,
    limit: int = DEFAULT_LIMIT,
    grace_s: int = DEFAULT_GRACE_S,
    undo_s: int = UNDO_S,
    hand_out: Callable[[Mapping[int, Sequence[str]]], None] = lambda _words: None,
) -> Created:
    """Generate all keys, hand out the mnemonics, issue certificates, and write the directory.

    `hand_out` gets the mnemonics by seat before anything is written, because no HSM can be
    provisioned without them. If `hand_out` raises, no file is created.

    Raises:
        ConflictError: `directory` already holds a cluster.json.
        ClusterFileError: the nodes or numbers are not a valid cluster.

    """
    if (directory / "cluster.json").exists():
        raise ConflictError(
            f"{directory} already holds a cluster.json: a vault is created once; "
            "choose an empty directory for another one"
        )
    check_new_grace(grace_s)
    cluster_id = uuid.uuid4()
    ceremony_result = ceremony.run_ceremony(cluster_id, seats=len(nodes), threshold=THRESHOLD)
    cluster = ClusterFile(
        version=1,
        cluster_id=cluster_id,
        name=name,
        shards=shards,
        limit=limit,
        stated_grace_s=grace_s,
        threshold=THRESHOLD,
        nodes=tuple(nodes),
        check_values={key: value.hex() for key, value in ceremony_result.check_values.items()},
        opaque_public_key=b64u_encode(ceremony_result.opaque_public_key),
        stated_level=HIGHEST_LEVEL,
        stated_undo_s=msgspec.UNSET if undo_s == UNDO_S else undo_s,
    )
    parse(msgspec.json.encode(cluster))  # refuse mistakes before anything is written
    hand_out(ceremony_result.shares)
    authority = certificates.create_authority(name)
    directory.mkdir(parents=True, exist_ok=True)
    write_private(directory / "offline" / "ca.key", authority.key_pem)
    replace_file(directory / "ca.pem", authority.cert_pem, mode=None)
    for entry in nodes:
        write_pair(directory / "nodes" / str(entry.id), issue_for_node(authority, cluster, entry))
        package = directory / "seats" / f"seat-{entry.seat}.package"
        write_private(package, ceremony_result.packages[entry.seat])
    write_pair(directory / "operator", issue_for_operator(authority, cluster_id, COORDINATOR))
    signing_keys = [b64u_encode(key) for key in ceremony_result.signing_keys]
    own = connection_file.OwnFields(nfd_guess=False, signing_keys=signing_keys)
    connection_file.write(directory, cluster, own)
    folders = ("offline", "seats", "nodes", *(f"nodes/{entry.id}" for entry in nodes))
    _sync_folders(directory, *(directory / name for name in folders))
    save(directory / "cluster.json", cluster)  # This last file marks the directory as complete.
    return Created(cluster, ceremony_result.shares)
