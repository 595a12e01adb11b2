"""The certificates of a cluster, and the TLS contexts that use them.

A certificate names its owner with one URI: `quorumvault://<cluster>/node/<id>` for a node,
and one with the role and the name for an operator (crypto.md, Operators). Raft messages and share
requests are accepted by this identity (I2, I9). A certificate without such a URI, with two, or with
that of another cluster is refused. All listeners speak TLS 1.3 only (I11).

The subject of a node has `OU=seat <n>`, which clients pin. In a restored vault it also has
`OU=restore <epoch>`, which tells the restored nodes from the earlier ones.
"""

from __future__ import annotations

import contextlib
import ctypes
import datetime as dt
import hashlib
import ipaddress
import os
import re
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster.types import NodeId
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import private_pem, read_certificates_pem, read_private_key
from quorumvault_engines.node_uri import parse_node_uri
from quorumvault_engines.tls import new_context

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from uuid import UUID

MFD_CLOEXEC: Final = 1
"""This value is from linux/memfd.h."""
AUTHORITY_DAYS: Final = 3650
AUTHORITY_NOTICE_DAYS: Final = 730
"""How many days before a CA expires the warnings begin. They begin so early because every installed
app must get the next CA in time."""
MAX_LEAF_DAYS: Final = 3650
CLOCK_SKEW: Final = dt.timedelta(minutes=10)
"""How much the clocks of data centers and operators may differ."""
BACKDATING: Final = dt.timedelta(days=2)
"""New certificates are valid from this long ago, because a phone's clock may be far behind."""
APPLE_MAX_DAYS: Final = 825
"""Apple's limit for a server certificate under a private CA (support article 103769)."""

OPERATOR_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")
SERVICES_OPERATOR: Final = "services"
"""The operator's name in the backup service's certificate."""

Role = Literal["viewer", "support", "backup", "admin"]
_ROLES: Final[dict[str, Role]] = {
    "viewer": "viewer",
    "support": "support",
    "backup": "backup",
    "operator": "admin",
}
"""Maps the word in an operator certificate's URI to a role. Nodes of 0.10.0 accept only the word
`operator`, and give it all rights."""
_OPERATOR_URI = re.compile(
    rf"quorumvault://([0-9a-f-]{{36}})/({'|'.join(_ROLES)})/({OPERATOR_NAME.pattern})"
)


class CertificateError(Exception):
    """A certificate or key is missing, invalid, or of another owner."""


@dataclass(frozen=True, slots=True)
class Authority:
    """The cluster's certificate authority (PEM). Only the operator has the key, not the nodes."""

    cert_pem: bytes
    key_pem: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate and its key (PEM)."""

    cert_pem: bytes
    key_pem: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class NodeIdentity:
    """A node of this cluster."""

    node_id: NodeId


@dataclass(frozen=True, slots=True)
class OperatorIdentity:
    """A person or service with access to the admin listeners."""

    name: str
    role: Role


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the authority's certificate, and of this program's certificate and key."""

    ca: Path
    cert: Path
    key: Path


def node_uri(cluster_id: UUID, node_id: int) -> str:
    """Return the URI in a node's certificate."""
    return f"quorumvault://{cluster_id}/node/{node_id}"


def operator_uri(cluster_id: UUID, name: str, role: Role = "admin") -> str:
    """Return the URI in an operator's certificate."""
    word = "operator" if role == "admin" or (name, role) == (SERVICES_OPERATOR, "backup") else role
    return f"quorumvault://{cluster_id}/{word}/{name}"


def create_authority(
    cluster_name: str, *, days: int = AUTHORITY_DAYS, after: x509.Certificate | None = None
) -> Authority:
    """Create an ECDSA P-256 authority that cannot sign other authorities (path length 0).

    If it replaces the authority `after`, its subject includes its `authority_number` and the
    cluster's `origin`. The two subjects must differ, because some TLS libraries try only the first
    authority with a matching name.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    units = [] if after is None else [f"authority {authority_number(after) + 1}", origin(after)]
    name = _name(f"Quorumvault {cluster_name}"[:64], units)
    not_before, not_after = _validity(days)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(authority=True), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return Authority(certificate.public_bytes(serialization.Encoding.PEM), private_pem(key))


def issue(
    authority: Authority,
    *,
    uri: str,
    hosts: Sequence[str],
    days: int,
    server: bool,
    client: bool,
    seat: int | None = None,
    restore_epoch: int = 0,
    key: ec.EllipticCurvePublicKey | None = None,
) -> Issued:
    """Issue a certificate for `uri`; a server also needs `hosts`, its addresses or names.

    A new key is generated unless `key` is given, in which case the result's `key_pem` is empty.

    Raises:
        CertificateError: `uri` or `days` is invalid, neither `server` nor `client` is set, or the
            authority cannot be read.

    """
    if not (parse_node_uri(uri) or _OPERATOR_URI.fullmatch(uri)):
        raise CertificateError(f"{uri!r} names neither a node nor an operator")
    if not 1 <= days <= MAX_LEAF_DAYS:
        raise CertificateError(f"certificate for {uri}: days must be 1 to {MAX_LEAF_DAYS}")
    purposes = [
        *([ExtendedKeyUsageOID.SERVER_AUTH] if server else []),
        *([ExtendedKeyUsageOID.CLIENT_AUTH] if client else []),
    ]
    if not purposes:
        raise CertificateError(f"certificate for {uri}: it must serve as server, client or both")
    marks = {"seat": seat, "restore": restore_epoch}
    units = [f"{word} {number}" for word, number in marks.items() if number]
    ca_cert, ca_key = _read_authority(authority)
    key_pem = b""
    if key is None:
        private = ec.generate_private_key(ec.SECP256R1())
        key, key_pem = private.public_key(), private_pem(private)
    not_before, not_after = _validity(days, server=server)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(_name(uri.rpartition("/")[2], units))
        .issuer_name(ca_cert.subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(min(not_after, ca_cert.not_valid_after_utc))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(authority=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.PrivateKeyUsagePeriod(_now() - CLOCK_SKEW, None), critical=False)
        .add_extension(
            x509.SubjectAlternativeName(
                [x509.UniformResourceIdentifier(uri), *(_alternative_name(host) for host in hosts)],
            ),
            critical=False,
        )
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()),
            critical=False,
        )
        .sign(ca_key, hashes.SHA256())
    )
    return Issued(certificate.public_bytes(serialization.Encoding.PEM), key_pem)


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    """Whether `authority` signed the certificate; dates are not checked."""
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def in_use_from(certificate: x509.Certificate) -> dt.datetime:
    """Return the time from which a certificate's age counts.

    Its validity begins earlier, because it is backdated for phones with wrong clocks. So `issue`
    records the true time as the start of the private key's usage period. A certificate from an
    external authority or from a release before 0.5.0 has no such record, so the start of its
    validity is returned.
    """
    begins = certificate.not_valid_before_utc
    try:
        period = certificate.extensions.get_extension_for_class(x509.PrivateKeyUsagePeriod).value
    except (x509.ExtensionNotFound, ValueError):
        return begins
    recorded = (period.not_before or begins).replace(tzinfo=dt.UTC)
    return recorded if begins <= recorded <= begins + BACKDATING else begins


def issued_at(certificate: x509.Certificate) -> dt.datetime:
    """Return when a certificate was issued. The vault's own authority records that time exactly."""
    begins = in_use_from(certificate)
    return begins + CLOCK_SKEW if begins > certificate.not_valid_before_utc else begins


def to_pem(certificates: Iterable[x509.Certificate]) -> bytes:
    """Return the content of a file with these certificates."""
    return b"".join(each.public_bytes(serialization.Encoding.PEM) for each in certificates)


def peer_identity(der: bytes, cluster_id: UUID) -> NodeIdentity | OperatorIdentity:
    """Return the owner of a certificate that TLS has already verified.

    Raises:
        CertificateError: the certificate does not have exactly one URI, or its URI names no node
            or operator of this cluster.

    """
    try:
        certificate = x509.load_der_x509_certificate(der)
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (ValueError, x509.ExtensionNotFound) as error:
        raise CertificateError("the certificate has no readable alternative names") from error
    uris = names.value.get_values_for_type(x509.UniformResourceIdentifier)
    if len(uris) != 1:
        raise CertificateError(f"the certificate has {len(uris)} URIs; exactly one names its role")
    identity: NodeIdentity | OperatorIdentity
    if node := parse_node_uri(uris[0]):
        named, identity = str(node.cluster_id), NodeIdentity(NodeId(node.node_id))
    elif operator := _OPERATOR_URI.fullmatch(uris[0]):
        named, word, name = operator.groups()
        is_service = (word, name) == ("operator", SERVICES_OPERATOR)
        identity = OperatorIdentity(name, "backup" if is_service else _ROLES[word])
    else:
        raise CertificateError(f"the certificate's URI {uris[0][:128]!r} names no role")
    if named != str(cluster_id):
        raise CertificateError(f"the certificate belongs to vault {named}, not {cluster_id}")
    return identity


def restore_mark(der: bytes) -> int:
    """Return the restore epoch in a node's certificate, or 0 if the certificate has none."""
    return _unit_number(x509.load_der_x509_certificate(der), "restore")


def is_own_authority(authority: x509.Certificate) -> bool:
    """Whether `create_authority` made this CA, as opposed to an external root in ca.pem."""
    names = authority.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    limits = x509.BasicConstraints(ca=True, path_length=0)
    return any(str(each.value).startswith("Quorumvault ") for each in names) and any(
        each.value == limits for each in authority.extensions
    )


def authority_number(authority: x509.Certificate) -> int:
    """Return 1 for the first authority of a cluster, and one more for each rotation."""
    return _unit_number(authority, "authority") or 1


def origin(authority: x509.Certificate) -> str:
    """Return the SHA-256 of the cluster's first ca.pem in hex, which no rotation changes."""
    return (
        _find_unit(authority, "([0-9a-f]{64})") or hashlib.sha256(to_pem([authority])).hexdigest()
    )


def _unit_number(certificate: x509.Certificate, word: str) -> int:
    return int(_find_unit(certificate, word + " ([1-9][0-9]{0,15})") or 0)


def _find_unit(certificate: x509.Certificate, pattern: str) -> str | None:
    """Find the subject's first OU that matches `pattern`, and return the captured group."""
    units = certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATIONAL_UNIT_NAME)
    matches = (re.fullmatch(pattern, str(unit.value)) for unit in units)
    return next((match[1] for match in matches if match), None)


def server_context(files: TlsFiles, *, require_client: bool) -> ssl.SSLContext:
    """Create the context of a listener; `require_client` refuses clients without certificate.

    Raises:
        CertificateError: a file is missing, malformed, or key and certificate do not match.

    """
    context = new_context(server=True)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # A resumed session would not show the certificate that identifies the peer.
    context.num_tickets = 0
    if require_client:
        context.verify_mode = ssl.CERT_REQUIRED
        _load_authority(context, files.ca)
    _load_chain(context, files.cert, files.key)
    return context


def client_context(
    ca: Path,
    cert: Path | None = None,
    key: Path | None = None,
    *,
    check_hostname: bool = True,
) -> ssl.SSLContext:
    """Create the context of a client that trusts only this authority.

    Peer links do not check the host name but the node id in the URI. That is stricter, and also
    works through proxies.

    Raises:
        CertificateError: a file is missing, malformed, or key and certificate do not match.

    """
    context = new_context()
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = check_hostname
    context.verify_mode = ssl.CERT_REQUIRED
    _load_authority(context, ca)
    if cert is not None and key is not None:
        _load_chain(context, cert, key)
    elif cert is not None or key is not None:
        raise CertificateError("a client certificate needs both its certificate and its key file")
    return context


def replace_certificate(
    contexts: Sequence[ssl.SSLContext], cert_pem: bytes, key_pem: bytes
) -> None:
    """Use a renewed certificate and key for all new handshakes; open connections continue.

    The caller passes the bytes that it has checked, because the files may have changed since. A
    pair that does not load leaves the contexts unchanged.

    Raises:
        CertificateError: certificate and key do not load together.
        OSError: the process is out of memory or file descriptors.

    """
    with _in_memory(cert_pem) as cert, _in_memory(key_pem) as key:
        for context in (new_context(server=True), *contexts):
            _load_chain(context, cert, key)


@contextlib.contextmanager
def files_in_memory(ca_pem: bytes, cert_pem: bytes, key_pem: bytes) -> Iterator[TlsFiles]:
    """Provide these bytes as files from which contexts can be created."""
    with _in_memory(ca_pem) as ca, _in_memory(cert_pem) as cert, _in_memory(key_pem) as key:
        yield TlsFiles(ca, cert, key)


@contextlib.contextmanager
def _in_memory(data: bytes) -> Iterator[Path]:
    """Provide `data` as a file in memory, because the `ssl` module only accepts paths."""
    # conda's Python is built for an old C library, and has no os.memfd_create.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"pair", MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        with os.fdopen(descriptor, "wb", closefd=False) as file:
            file.write(data)
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def _load_authority(context: ssl.SSLContext, ca: Path) -> None:
    try:
        context.load_verify_locations(cadata=read_certificates_pem(ca, "authority file"))
    except InputError as error:
        raise CertificateError(str(error)) from error
    except ssl.SSLError as error:
        raise CertificateError(
            f"authority file {ca} contains no readable certificate ({error.reason}): "
            "use the ca.pem that 'quorumvault cluster create' wrote",
        ) from error


def _load_chain(context: ssl.SSLContext, cert: Path, key: Path) -> None:
    try:
        with (
            _in_memory(read_certificates_pem(cert, "certificate file").encode()) as plain_cert,
            _in_memory(private_pem(read_private_key(key, "key file"))) as plain_key,
        ):
            context.load_cert_chain(certfile=plain_cert, keyfile=plain_key)
    except InputError as error:
        raise CertificateError(str(error)) from error
    except (ssl.SSLError, OSError) as error:
        raise CertificateError(
            f"certificate {cert} and key {key} do not load together "
            f"({getattr(error, 'reason', None) or error}): issue them again with "
            "'quorumvault certs'",
        ) from error


def _read_authority(
    authority: Authority,
) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    try:
        certificate = x509.load_pem_x509_certificate(authority.cert_pem)
        key = serialization.load_pem_private_key(authority.key_pem, password=None)
    except (ValueError, TypeError) as error:
        raise CertificateError("the authority's certificate or key is not readable PEM") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CertificateError("the authority's key is not an elliptic-curve key")
    if key.public_key() != certificate.public_key():
        raise CertificateError("the authority's key is not the key of its certificate")
    return certificate, key


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _name(common_name: str, units: Sequence[str] = ()) -> x509.Name:
    attributes = [x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, unit) for unit in units]
    return x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _now() -> dt.datetime:
    return dt.datetime.now(dt.UTC).replace(microsecond=0)


def _validity(days: int, *, server: bool = True) -> tuple[dt.datetime, dt.datetime]:
    now, backdating = _now(), BACKDATING
    # Apple's limit includes the backdating, and may be exceeded by at most an hour.
    if server and days <= APPLE_MAX_DAYS:
        backdating = min(backdating, dt.timedelta(days=APPLE_MAX_DAYS - days) + CLOCK_SKEW)
    return now - backdating, now + dt.timedelta(days=days)


def _key_usage(*, authority: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=authority,
        crl_sign=authority,
        encipher_only=False,
        decipher_only=False,
    )
