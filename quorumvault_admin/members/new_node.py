"""Writes the folder for a node that replaces another one.

Like the creation of a cluster, this runs on the machine that has the key of the certificate
authority. The operator then takes the folder to the new node's machine. The folder holds no account
data and no readable key of the vault, because only three custodians can open the seat package (I6,
I11).
"""

from __future__ import annotations

import json
import shutil
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.membership.cluster_file import encode, split_address
from cluster.transport.certificates import (
    CertificateError,
    NodeIdentity,
    is_issued_by,
    peer_identity,
)
from cluster.transport.listening import ALL_ADDRESSES
from cluster.transport.names import is_address
from node import withdrawals
from quorumvault_admin.create import issue_for_node, write_pair, write_private
from quorumvault_admin.errors import ConflictError
from quorumvault_engines.durable_file import sync_directory, write_new
from quorumvault_engines.inputs.values import is_loopback, join_address

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import Authority

STEPS_FILE: Final = "STEPS.txt"
PUBLIC_MODE: Final = 0o666
"""The permissions of a file without secrets, before the umask is applied."""


def write_folder(directory: Path, cluster: ClusterFile, old_id: int, authority: Authority) -> Path:
    """Write `nodes/<id>` for the node that replaces `old_id`, completely or not at all.

    A folder that an earlier run wrote for the same node is kept.

    Raises:
        ConflictError: the folder exists, but does not have this node's certificate.
        CertificateError: the authority's files do not fit together.
        OSError: the folder cannot be written.

    """
    entry = cluster.node(cluster.successor(old_id) or 0)
    folder = directory / "nodes" / str(entry.id)
    if folder.exists():
        _check_folder(folder, cluster, entry, authority)
        return folder
    unfinished = folder.with_name(f".{entry.id}.new")
    shutil.rmtree(unfinished, ignore_errors=True)
    unfinished.mkdir(mode=0o700, parents=True)
    write_pair(unfinished, issue_for_node(authority, cluster, entry))
    package = directory / "seats" / f"seat-{entry.seat}.package"
    if package.exists():  # The operator may keep the package somewhere else.
        write_private(unfinished / package.name, package.read_bytes())
    numbered = (f"{n}. {step}\n" for n, step in enumerate(steps(entry, old_id), start=1))
    files = {
        "ca.pem": (directory / "ca.pem").read_bytes(),
        "cluster.json": encode(cluster),
        "node.toml": node_toml(entry, old_id).encode(),
        STEPS_FILE: "".join(numbered).encode(),
    }
    for name, data in files.items():
        write_new(unfinished / name, data, PUBLIC_MODE)
    withdrawals.add(unfinished, withdrawals.read(directory))
    sync_directory(unfinished)
    unfinished.rename(folder)
    sync_directory(folder.parent)
    return folder


def _check_folder(
    folder: Path, cluster: ClusterFile, entry: NodeEntry, authority: Authority
) -> None:
    try:
        found = x509.load_pem_x509_certificate((folder / "cert.pem").read_bytes())
        identity = peer_identity(found.public_bytes(Encoding.DER), cluster.cluster_id)
        (folder / "key.pem").read_bytes()
        written = (folder / "cluster.json").read_bytes()
    except (OSError, ValueError, CertificateError) as error:
        raise ConflictError(
            f"{folder} exists and does not hold node {entry.id}'s certificate and key ({error}): "
            "move it away and run this again"
        ) from error
    current = is_issued_by(found, x509.load_pem_x509_certificate(authority.cert_pem))
    if not current or identity != NodeIdentity(entry.id) or written != encode(cluster):
        raise ConflictError(
            f"{folder} was written for another replacement: move it away and run this again"
        )


def _listen_address(published: str) -> str:
    """Return the address on which a node should listen, given its published address.

    A host name is replaced by the wildcard address, because a listener that is bound to a name
    would serve only the name's first address.
    """
    host, port = split_address(published)
    return published if is_address(host) or is_loopback(host) else join_address(ALL_ADDRESSES, port)


def node_toml(entry: NodeEntry, old_id: int) -> str:
    """The new node's configuration, without the HSM and the tenants, which the operator adds."""
    return f"""\
# Node {entry.id}, seat {entry.seat}, in place of node {old_id}. Relative paths are relative to \
this file.
node_id = {entry.id}
cluster_file = "cluster.json"     # the node writes here when members change
data_dir = "data"                 # a new one; never node {old_id}'s

[tls]
ca_file = "ca.pem"
cert_file = "cert.pem"
key_file = "key.pem"

[listen]                          # [::] means all addresses, so set up the firewall first
client = {json.dumps(_listen_address(entry.client))}
peer = {json.dumps(_listen_address(entry.peer))}
admin = {json.dumps(_listen_address(entry.admin))}
ops = {json.dumps(_listen_address(entry.ops))}

# Fill in this site's HSM, and copy all [[tenants]] from another node, without a change.
#[hsm]
#module = "/opt/vendor/libpkcs11.so"
#token_label = "seat-{entry.seat}"
#pin_file = "pin"
"""


def steps(entry: NodeEntry, old_id: int) -> list[str]:
    """The remaining steps for operators, one line each."""
    return [
        (
            f"If node {old_id}'s machine and token still exist: stop the node, and run "
            f"'quorumvault-local destroy' there, before node {entry.id} is installed. "
            "Delete its key.pem: clients do not check revocation."
        ),
        (
            f"Install node {entry.id} on the machine of seat {entry.seat} ({entry.dc}), with the "
            f"files of nodes/{entry.id} and an empty data directory; key.pem is secret "
            "(docs/operate/replace.md)."
        ),
        (
            "There, with three custodians: 'quorumvault-local provision --init-token'. "
            "Leave out --init-token if the token exists."
        ),
        "Start the node.",
        (
            f"Here: 'quorumvault member replace {old_id} --cluster DIR --wait' shows when node "
            f"{entry.id} is a voter of every shard with a complete ledger."
        ),
    ]
