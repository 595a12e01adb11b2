"""The TLS certificate, key and authorities of a node.

The node keeps what it read at the start: a changed file has no effect until a reload, or until the
certificate is due for renewal. A new certificate must work wherever the old one did, so the node
first tries it at both ends of a TLS handshake in memory.
"""

from __future__ import annotations

import os
import ssl
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import (
    APPLE_MAX_DAYS,
    CertificateError,
    Issued,
    NodeIdentity,
    in_use_from,
    is_issued_by,
    peer_identity,
    replace_certificate,
    restore_mark,
    to_pem,
)
from cluster.transport.chains import authorities_of, intermediates_of
from node.config.files import ConfigError, read_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import (
    certificate_file,
    private_pem,
    read_certificates,
    read_private_key,
)
from quorumvault_engines.tls import new_context

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import TlsFiles
    from node.config.node_toml import NodeConfig

APPLE_TOLERANCE_S: Final = 3600
SHORTEN: Final = f"renew it for at most {APPLE_MAX_DAYS} days"
MAX_FLIGHTS: Final = 8
"""Rounds of messages; a TLS 1.3 handshake takes three, so after more it is stuck."""


@dataclass(frozen=True, slots=True)
class TlsPair:
    """A certificate with its chain and key, and the authorities that peers are checked against."""

    files: TlsFiles
    cert_pem: bytes
    key_pem: bytes = field(repr=False)
    chain: tuple[x509.Certificate, ...]
    """The node's own certificate first."""
    authorities: tuple[x509.Certificate, ...]

    @property
    def own(self) -> x509.Certificate:
        """The node's own certificate."""
        return self.chain[0]

    @property
    def first_to_expire(self) -> x509.Certificate:
        """The node's own certificate, or an intermediate one that ends before it."""
        chain = (self.own, *intermediates_of(self.chain))
        return min(chain, key=lambda each: each.not_valid_after_utc)

    def trusts(self, der: bytes) -> bool:
        """Whether a trusted authority has signed the certificate `der`.

        It may have done so directly, or through an intermediate certificate of this node's chain.
        """
        certificate = x509.load_der_x509_certificate(der)
        return bool(authorities_of(certificate, self.chain, self.authorities))


def read(files: TlsFiles) -> TlsPair:
    """Read the three files, without checking that they fit together.

    Raises:
        ConfigError: a file cannot be read, or has no certificate or key.

    """
    files = replace(files, cert=certificate_file(files.cert, files.key))
    chain, cert_pem, key_pem = read_chain("tls", files.cert, files.key)
    authorities = tuple(read_file(read_certificates, files.ca, "tls.ca_file"))
    return TlsPair(files, cert_pem, key_pem, chain, authorities)


def read_chain(
    section: str, cert: Path, key: Path
) -> tuple[tuple[x509.Certificate, ...], bytes, bytes]:
    """Read the certificate file and the key file that a section of node.toml names.

    Returns the certificates, the same certificates in PEM, and the key in PEM. Raises ConfigError.
    """
    chain = tuple(read_file(read_certificates, cert, f"{section}.cert_file"))
    key_pem = private_pem(read_file(read_private_key, key, f"{section}.key_file"))
    return chain, to_pem(chain), key_pem


def check_identity(pair: TlsPair, cluster: ClusterFile, entry: NodeEntry) -> None:
    """Check that the certificate is this node's.

    With another one, only the logs of the peers would say why they refuse it.

    Raises:
        ConfigError: it belongs to another node, to an operator, or to another life of the vault.

    """
    path, der = pair.files.cert, pair.own.public_bytes(Encoding.DER)
    try:
        identity = peer_identity(der, cluster.cluster_id)
    except CertificateError as error:
        raise ConfigError(
            f"tls.cert_file {path}: {error}; take the files of nodes/{entry.id}"
        ) from None
    if identity != NodeIdentity(entry.id):
        named = f"node {identity.node_id}" if isinstance(identity, NodeIdentity) else "an operator"
        raise ConfigError(
            f"tls.cert_file {path} belongs to {named}, but this is node {entry.id}: "
            f"take the files of nodes/{entry.id}"
        )
    mark = restore_mark(der)
    if mark < cluster.epoch:
        raise ConfigError(
            f"tls.cert_file {path} lacks the mark 'restore {cluster.epoch}' of the restored vault: "
            f"take the files of nodes/{entry.id} from the directory of 'cluster restore'"
        )
    if mark > cluster.epoch:
        raise ConfigError(
            f"tls.cert_file {path} has the mark 'restore {mark}', but this node's cluster file is "
            "from before that restore: restore the node with the new one"
            " (docs/operate/disaster-recovery.md)"
        )


def check_key(pair: TlsPair) -> None:
    """Check that the key belongs to the certificate.

    Raises:
        ConfigError: the key does not belong to the certificate.

    """
    path = pair.files.key
    key = load_pem_private_key(pair.key_pem, password=None)
    if key.public_key() != pair.own.public_key():
        raise ConfigError(
            f"tls.key_file {path} is not the key of tls.cert_file {pair.files.cert}: "
            "use cert.pem and key.pem of the same folder"
        )


def check_replacement(
    new: TlsPair, current: TlsPair, cluster: ClusterFile, entry: NodeEntry, now: dt.datetime
) -> None:
    """Check that `new` can replace `current` in the running node, at `now` (with a time zone).

    Raises:
        ConfigError: peers or clients would refuse it, or the node must restart for it.

    """
    path, own = new.files.cert, new.own
    check_identity(new, cluster, entry)
    check_key(new)
    check_dates(f"tls.cert_file {path}", own, now)
    if type(own.public_key()) is not type(current.own.public_key()):
        # OpenSSL keeps one certificate for each type of key and would still offer the old one.
        raise ConfigError(
            f"tls.cert_file {path} has another type of key than the one in use: "
            "restart the node to use it, or issue it with 'quorumvault certs renew'"
        )
    missing = sorted(missing_hosts(own, entry) - missing_hosts(current.own, entry))
    if missing:
        raise ConfigError(
            f"tls.cert_file {path} lacks {', '.join(missing)}, the address of this node: "
            "issue it with 'quorumvault certs renew'"
        )
    # With an expired certificate there is no link to protect, and the authority may be expired too.
    trusted = (new if now >= current.own.not_valid_after_utc else current).authorities
    try:
        try_handshake(Issued(new.cert_pem, new.key_pem), trusted)
    except CertificateError as reason:
        raise ConfigError(
            f"tls.cert_file {path} would be refused by the other nodes ({reason}): "
            f"take the files of nodes/{entry.id} of this vault; if they are from a new "
            "authority, first reload every node with the ca.pem that has both"
        ) from None


def check_authorities(pair: TlsPair) -> None:
    """Check that new authorities include the node's own, which is also that of its peers.

    Raises:
        ConfigError: the node would lose its links.

    """
    if not any(is_issued_by(each, ca) for each in pair.chain for ca in pair.authorities):
        raise ConfigError(
            f"tls.ca_file {pair.files.ca} lacks the authority of tls.cert_file {pair.files.cert}: "
            "keep the old authority until every node has a certificate of the new one"
        )


def check_dates(name: str, certificate: x509.Certificate, now: dt.datetime) -> None:
    """Raise a ConfigError about `name` unless the certificate is valid at `now`."""
    if problem := dates_problem(name, certificate, now):
        raise ConfigError(problem)


def dates_problem(name: str, certificate: x509.Certificate, now: dt.datetime) -> str:
    """Return why the certificate is not valid at `now`, or an empty string if it is."""
    begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if now < begins:
        return f"{name} is not valid before {begins:%Y-%m-%d %H:%M} UTC; check the clock"
    if now >= ends:
        return f"{name} expired {ends:%Y-%m-%d %H:%M} UTC; renew it"
    return ""


def validity(certificate: x509.Certificate) -> dt.timedelta:
    """For how long a certificate is valid, from its first day to its last."""
    return certificate.not_valid_after_utc - certificate.not_valid_before_utc


def validity_problem(name: str, period: dt.timedelta) -> str:
    """Return why Apple's systems refuse a server certificate of this validity, or an empty string.

    Nodes, the probe and all other clients accept it, so nothing else would show the problem.
    """
    if period.total_seconds() <= APPLE_MAX_DAYS * 86_400 + APPLE_TOLERANCE_S:
        return ""
    return (
        f"{name} is valid for {period.days} days, but iOS and macOS refuse a server certificate "
        f"of more than {APPLE_MAX_DAYS} days"
    )


def validity_warning(path: Path) -> str:
    """Return `validity_problem` with its next step, if the file begins with a server's certificate.

    A file that cannot be read gives no warning, because other checks report it.
    """
    try:
        certificate = read_certificates(path, "certificate")[0]
        usages = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except (InputError, x509.ExtensionNotFound, ValueError):
        return ""
    problem = validity_problem(str(path), validity(certificate))
    is_server = ExtendedKeyUsageOID.SERVER_AUTH in usages
    return f"{problem}; {SHORTEN}" if problem and is_server else ""


def certificate_problem(pair: TlsPair, now: dt.datetime) -> str:
    """Return why the node's chain or its authority is not valid at `now`, or an empty string.

    Other authorities in the CA file do not matter.
    """
    issuers = {each.issuer for each in pair.chain}
    authorities = [
        dates_problem("the authority's certificate", each, now)
        for each in pair.authorities
        if each.subject in issuers
    ]
    if authorities and all(authorities):
        return authorities[0]
    own = (dates_problem("the node's certificate", each, now) for each in pair.chain)
    return next(filter(None, own), "")


def hosts(certificate: x509.Certificate) -> set[str]:
    """The host names and addresses in a certificate."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        return set()
    addresses = {str(each) for each in names.get_values_for_type(x509.IPAddress)}
    return addresses | set(names.get_values_for_type(x509.DNSName))


def missing_hosts(certificate: x509.Certificate, entry: NodeEntry) -> set[str]:
    """The hosts that clients and operators expect in a node's certificate, and do not find."""
    return {split_address(each)[0] for each in (entry.client, entry.admin)} - hosts(certificate)


def due_at(chain: Sequence[x509.Certificate]) -> dt.datetime:
    """Return when the certificate is due for renewal: after two thirds of its validity.

    The validity ends earlier if an intermediate certificate expires first.
    """
    ends = min(each.not_valid_after_utc for each in chain)
    return ends - (ends - in_use_from(chain[0])) / 3


def kubelet_links(config: NodeConfig) -> list[Path]:
    """Return the links by which a kubelet switches the node's TLS files to their next version.

    Each volume of a Secret or ConfigMap has one. Outside Kubernetes, the list is empty.
    """
    files = filter(None, (config.tls.ca_file, config.tls.cert_file, config.clients.cert_file))
    return sorted(filter(os.path.islink, {file.with_name("..data") for file in files}))


def is_due(chain: Sequence[x509.Certificate], entry: NodeEntry | None, now: dt.datetime) -> bool:
    """Whether the certificate is due for renewal, by its age or because it lacks a host name.

    While it is due, the renewal timer replaces it, and the node looks for new files.
    """
    return now >= due_at(chain) or (entry is not None and bool(missing_hosts(chain[0], entry)))


def try_handshake(
    pair: Issued, trusted: Sequence[x509.Certificate], *, server: bool = True, client: bool = True
) -> None:
    """Connect `pair` to itself, verified in these roles: checks chain, dates, purposes and key.

    Raises:
        CertificateError: the reason that TLS gives.

    """
    sides = []
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    for is_server, read_from, write_to in (
        (True, to_server, to_client),
        (False, to_client, to_server),
    ):
        context = new_context(server=is_server)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        verifies = client if is_server else server
        context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
        context.load_verify_locations(cadata=to_pem(trusted).decode("ascii"))
        replace_certificate([context], pair.cert_pem, pair.key_pem)
        sides.append(context.wrap_bio(read_from, write_to, server_side=is_server))
    for _ in range(MAX_FLIGHTS):
        done = [_step(side) for side in sides]
        if all(done):
            return
    raise CertificateError("the handshake does not complete")


def _step(side: ssl.SSLObject) -> bool:
    try:
        side.do_handshake()
    except ssl.SSLWantReadError:
        return False
    except ssl.SSLError as error:
        raise CertificateError(getattr(error, "verify_message", "") or error.reason) from None
    return True
