"""The file that carries everything from the coordinator to one machine (crypto.md, Site files).

It has data only: no image, path, HSM module or command. The checksum detects damage. A forged file
is detected only by its fingerprint, which people compare. The fingerprint cannot cover fields that
differ between machines or between renewals. Those fields are signed instead, and the fingerprint
covers the public key that verifies the signature.

The file is text. Its first line is `MAGIC FORMAT CHECKSUM`, and the rest is a `SiteFile` in JSON.
The checksum is the SHA-256 of that JSON with LF as line end, in hex. Unknown formats and fields are
refused. The format is 2 if the cluster directory has tenants/tenants.toml, and otherwise 1.
"""

from __future__ import annotations

import hashlib
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_pem_public_key
from msgspec import UNSET, Meta, Struct, UnsetType

from cluster.membership import cluster_file
from cluster.membership.cluster_file import ClusterFile, ClusterFileError, NodeEntry
from node.withdrawals import Withdrawals  # noqa: TC001 - msgspec reads the annotations
from quorumvault_admin import connection_file
from quorumvault_admin.site import tenant_tables
from quorumvault_admin.site.tenant_tables import PROBE, Table
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import parse_json, read_text
from quorumvault_engines.inputs.keys import parse_certificates
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from pathlib import Path

    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

MAGIC: Final = "quorumvault-site-file"
FORMATS: Final = ("1", "2")
MAX_BYTES: Final = 2 * cluster_file.MAX_FILE_BYTES
MAX_TENANTS: Final = 100
SERVICES: Final = 0
"""The seat number that stands for the services' machine, which runs the backup service, the probe
and monitoring."""

_Time = Annotated[int, Meta(ge=0, lt=2**53)]
_TenantName = Annotated[str, Meta(pattern=rf"\A{cluster_file.NAME.pattern}\Z")]


class ConnectionFields(Struct, frozen=True, forbid_unknown_fields=True):
    """The fields of a connection file that a site file carries.

    Other fields are not accepted, because they could name files or hosts.
    """

    nfd_guess: bool
    signing_keys: Any


class SiteFile(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, dict=True):
    """The content of a site file. Keys and certificates are PEM, and empty if they are absent."""

    seat: Annotated[int, Meta(ge=SERVICES)]
    written: _Time
    """The Unix time of writing. It is higher in each later file of a vault."""
    cluster_json: str
    """The text of cluster.json, which names the vault, the seat's node and the revision."""
    ca: str
    tenants: Annotated[dict[_TenantName, str], Meta(max_length=MAX_TENANTS)]
    """The tenants' public keys, from the files tenants/NAME.pem. A key that no `[[tenants]]` table
    mentions must be an Ed25519 key."""
    connection: ConnectionFields
    """The fields of the connection file that cannot be derived from the cluster file."""
    certificate: str = ""
    """The machine's newest certificate."""
    certified: _Time = 0
    """The value of `written` in the first site file that contained this certificate."""
    key: str = ""
    """The certificate's key, only in the first file after the coordinator has made that key."""
    package: bytes = b""
    """The seat package, only for a new node, and only if the cluster directory has it."""
    probe_key: str = ""
    """The probe's key, only together with the `key` of the services' machine."""
    tables: list[Table] = []
    """The `[[tenants]]` of every node. If there are none, each site writes its own. They name no
    file except NAME.pem for a name in `tenants`."""
    withdrawn: Withdrawals | UnsetType = UNSET
    """The withdrawn operators, only for a new or restored node, and only if there are any."""
    signer: bytes = b""
    """The coordinator's Ed25519 public key. It is present if and only if the file has `tables`."""
    signature: bytes = b""
    """The signer's signature of all fields except `key`, `package` and `probe_key`."""

    def __repr__(self) -> str:
        return f"<site file of {machine_name(self.seat)}>"

    @cached_property
    def cluster(self) -> ClusterFile:
        """The vault's cluster file."""
        return cluster_file.parse(self.cluster_json.encode(), "in it")

    @property
    def entry(self) -> NodeEntry | None:
        """The node that this file is for; None for the services' machine."""
        return next((each for each in self.cluster.nodes if each.seat == self.seat), None)

    @property
    def is_for_founder(self) -> bool:
        """Whether its node is one of the five with which the vault was created."""
        entry, cluster = self.entry, self.cluster
        return entry is not None and not cluster.epoch and entry.id in cluster.founders()

    @property
    def fingerprint(self) -> str:
        """A hash of the fields that all machines share, so it is equal in their site files."""
        shared = [self.cluster_json, self.ca, self.tenants, self.connection]
        shared += [self.tables, self.signer] if self.tables else []
        return fingerprint(msgspec.json.encode(shared, order="sorted"))

    @property
    def digest(self) -> str:
        """A hash of the whole file, including the fields that the fingerprint does not cover."""
        return hashlib.sha256(encode(self)).hexdigest()

    def connection_content(self) -> dict[str, Any]:
        """The content of an operator's connection file."""
        own = connection_file.OwnFields(self.connection.nfd_guess, self.connection.signing_keys)
        return connection_file.content(self.cluster, own)

    def without_secrets(self) -> SiteFile:
        """The same file without private keys and without the seat package."""
        return msgspec.structs.replace(self, key="", package=b"", probe_key="")

    def signed_with(self, key: Ed25519PrivateKey) -> SiteFile:
        """The same file with this signer and its signature."""
        file = msgspec.structs.replace(self, signer=key.public_key().public_bytes_raw())
        return msgspec.structs.replace(file, signature=key.sign(_signed_part(file)))


def _signed_part(file: SiteFile) -> bytes:
    """Return the bytes that the signature covers.

    The secrets are left out, because they are removed from the file when it is applied.
    """
    public = msgspec.structs.replace(file.without_secrets(), signature=b"")
    return MAGIC.encode() + msgspec.json.encode(public, order="sorted")


def machine_name(seat: int) -> str:
    """The name of a machine in messages."""
    return "the services' machine" if seat == SERVICES else f"seat {seat}"


def file_stem(vault: str, seat: int) -> str:
    """The beginning of the names of a machine's files."""
    return f"{vault}-services" if seat == SERVICES else f"{vault}-seat{seat}"


def fingerprint(data: bytes) -> str:
    """The first 128 bits of the SHA-256, in groups that can be read out on the telephone."""
    return hashlib.sha256(data).digest()[:16].hex("-", 2)


def same_fingerprint(typed: str, actual: str) -> bool:
    """Compare two fingerprints, whatever their case and separators are."""
    return "".join(filter(str.isalnum, typed.lower())) == actual.replace("-", "")


def encode(file: SiteFile) -> bytes:
    """The bytes of the file: a line with the format and the checksum, and then JSON."""
    body = msgspec.json.format(msgspec.json.encode(file))
    return f"{MAGIC} {FORMATS[-1]} {hashlib.sha256(body).hexdigest()}\n".encode() + body + b"\n"


def read(path: Path) -> SiteFile:
    """Read a site file, and check all that does not depend on the machine; raises InputError."""
    head, _, body = read_text(path, "site file", MAX_BYTES).strip().partition("\n")
    magic, version, checksum, *_ = *head.split(), "", "", ""
    if magic != MAGIC:
        raise InputError(f"{path} is not a site file: give a file *.site from the coordinator")
    if checksum and version not in FORMATS:
        raise InputError(f"{path} has a format that this release does not know: upgrade first")
    if checksum != hashlib.sha256(body.encode()).hexdigest():
        raise InputError(f"{path} is truncated or damaged: get it from the coordinator again")
    try:
        file = msgspec.convert(parse_json(body, "its content"), SiteFile)
        _check(file)
        _check_secrets(file)
        _check_signature(file)
    except (InputError, ClusterFileError, ValueError, TypeError, UnsupportedAlgorithm) as error:
        reason = printable(str(error)[:300])
        raise InputError(f"{path} is invalid ({reason}): ask the coordinator for another") from None
    return file


def _check(file: SiteFile) -> None:
    if file.entry is None and file.seat != SERVICES:
        raise ValueError(f"the vault has no seat {file.seat}")
    parse_certificates(file.ca.encode(), "its CA")
    if file.certificate:
        parse_certificates(file.certificate.encode(), "its certificate")
    tenant_tables.parse(file.tables)
    named = tenant_tables.key_files(file.tables)
    if missing := named.keys() - {f"{name}.pem" for name in file.tenants}:
        raise ValueError(f"a tenant's table names {min(missing)}, which is none of its keys")
    for name, key in file.tenants.items():
        setting = named.get(f"{name}.pem")
        if setting == "jwks_ca_file":
            parse_certificates(key.encode(), f"the CA {name}")
        elif not isinstance(load_pem_public_key(key.encode()), Ed25519PublicKey) and not setting:
            raise TypeError(f"the key of tenant {name} is not an Ed25519 key")


def _check_secrets(file: SiteFile) -> None:
    """Check that the file's secrets match its public fields.

    The content of the seat package is checked later, on the machine.
    """
    if file.key:
        public = load_pem_private_key(file.key.encode(), password=None).public_key()
        chain = parse_certificates(file.certificate.encode(), "its certificate")
        if public != chain[0].public_key():
            raise ValueError("its key does not belong to its certificate")
    if file.package and file.entry is None:
        raise ValueError("the services need no seat package")
    if bool(file.probe_key) != bool(file.key and file.entry is None):
        raise ValueError("the probe's key travels exactly when the services' key does")
    if file.probe_key:
        public = load_pem_private_key(file.probe_key.encode(), password=None).public_key()
        if PROBE in file.tenants and public != load_pem_public_key(file.tenants[PROBE].encode()):
            raise ValueError(f"{PROBE}.key does not belong to tenants/{PROBE}.pem")


def _check_signature(file: SiteFile) -> None:
    if not file.tables:
        if file.signer or file.signature:
            raise ValueError("it is signed, but lacks the tenants' tables")
        return
    try:
        Ed25519PublicKey.from_public_bytes(file.signer).verify(file.signature, _signed_part(file))
    except (InvalidSignature, ValueError):
        raise ValueError("it was changed after the coordinator had signed it") from None
