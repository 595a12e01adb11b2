"""The envelope of `backup.json` and of the lists of ended registrations (vault-backup.md).

A document has a plain summary and sealed contents. The seal covers the summary and shows that a
node of the vault wrote both parts, because operators and storage providers do not have the sealing
key. All nodes share that key, so the author also signs the document with the key of its own
certificate.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated, Final, Generic, TypeVar
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations at run time

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec import Meta, Struct

from cluster.transport.certificates import CLOCK_SKEW, CertificateError, NodeIdentity, peer_identity
from cluster.transport.chains import MAX_INTERMEDIATES, authorities_of, intermediates_of
from quorumvault_engines.encoding import enc
from quorumvault_engines.stream import Opener, Sealer

if TYPE_CHECKING:
    from collections.abc import Iterable

FORMAT: Final = 1
ID_PATTERN: Final = r"[0-9]{8}T[0-9]{6}\.[0-9]{3}Z-n[1-9][0-9]{0,15}"
"""An id consists of the time at which the backup command asked for the document, and the id of the
node that wrote it. So ids sort by age."""

DocumentId = Annotated[str, Meta(pattern=rf"\A{ID_PATTERN}\Z")]
Number = Annotated[int, Meta(ge=0, le=2**63 - 1)]
UnixTime = Annotated[int, Meta(ge=0, le=2**37)]
"""Seconds since 1970. The upper limit keeps the value printable as a date."""

_SIGNATURE: Final = ec.ECDSA(hashes.SHA256())
CERTIFICATE_ERRORS: Final = (
    ValueError,
    TypeError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


class BackupDamagedError(Exception):
    """A backup file is truncated, modified or swapped. The caller adds advice to the message."""


class BackupFormatError(BackupDamagedError):
    """A later release wrote the file."""


class Summary(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True, tag_field="kind"):
    """The unencrypted fields that both `backup.json` and a list of ended registrations have.

    `time` comes from the clock of the node that wrote the document.
    """

    id: DocumentId
    cluster_id: UUID
    epoch: Number
    node: Number
    time: UnixTime

    @property
    def is_postdated(self) -> bool:
        """Whether the time in the document's id is later than `time` by more than CLOCK_SKEW.

        The id comes from the clock of the command that requested the document, and `time` from the
        node's clock.
        """
        return time_of(self.id) > self.time + CLOCK_SKEW.total_seconds()

    @property
    def not_before(self) -> float:
        """The earliest time at which the document can have been made.

        That is the time in its id, or the node's `time` if the id is postdated. So a node with a
        wrong clock cannot make it later.
        """
        return self.time if self.is_postdated else time_of(self.id)

    @property
    def earlier_time(self) -> int:
        """The earlier of the time in the id and the node's `time`, in case one clock is ahead."""
        return min(self.time, int(time_of(self.id)))


S = TypeVar("S", bound=Summary)


class _Format(Struct):
    format: Number


class _Envelope(_Format, Generic[S], forbid_unknown_fields=True, omit_defaults=True):
    summary: S
    sealed: bytes
    certificate: bytes
    signature: bytes
    intermediates: Annotated[tuple[bytes, ...], Meta(max_length=MAX_INTERMEDIATES)] = ()


@dataclass(frozen=True, slots=True)
class Document(Generic[S]):
    """A document whose signature matches the certificate that it contains.

    Anybody can make such a document, so trust `summary` only after `issued_by` or `unseal` has
    succeeded.
    """

    summary: S
    data: bytes = field(repr=False)
    """The stored bytes."""
    sealed: bytes = field(repr=False)
    sha256: str
    """The SHA-256 hash of the stored bytes, in hexadecimal."""
    certificate: x509.Certificate
    intermediates: tuple[bytes, ...] = field(default=(), repr=False)
    """The intermediate certificates of an external authority, in DER."""

    def issued_by(self, authorities: Iterable[x509.Certificate]) -> bool:
        """Whether one of the authorities issued the signer's certificate.

        Expiry is ignored, because backups outlive certificates.
        """
        try:
            between = [x509.load_der_x509_certificate(each) for each in self.intermediates]
            return bool(authorities_of(self.certificate, between, list(authorities)))
        except CERTIFICATE_ERRORS:
            return False

    def unseal(self, key: bytes) -> bytes:
        """Decrypt and return the contents; raises BackupDamagedError."""
        opener = Opener(key, _associated(self.summary))
        try:
            return opener.feed(self.sealed) + opener.finish()
        except ValueError as error:
            raise BackupDamagedError(
                f"{self.summary.id} was not sealed with the keys of this vault"
            ) from error


@dataclass(frozen=True, slots=True)
class Author:
    """The keys with which a node seals and signs `backup.json` and the lists of endings.

    It seals with K_backup, which all nodes share, and signs with the key of its TLS certificate.
    """

    key: bytes = field(repr=False)
    cert_pem: bytes
    key_pem: bytes = field(repr=False)

    def write(self, summary: Summary, contents: bytes) -> bytes:
        """Seal and sign a document; raises CertificateError."""
        private = serialization.load_pem_private_key(self.key_pem, password=None)
        if not isinstance(private, ec.EllipticCurvePrivateKey):
            raise CertificateError(
                "backups are signed with an ECDSA key, and the node's certificate has another one:"
                " issue it with 'quorumvault certs'"
            )
        chain = x509.load_pem_x509_certificates(self.cert_pem)
        der, *between = (
            each.public_bytes(serialization.Encoding.DER)
            for each in (chain[0], *intermediates_of(chain))
        )
        sealer = Sealer(self.key, _associated(summary))
        sealed = sealer.feed(contents) + sealer.finish()
        signature = private.sign(_signed(summary, sealed, der), _SIGNATURE)
        return msgspec.json.encode(
            _Envelope(FORMAT, summary, sealed, der, signature, tuple(between))
        )


def read_document(data: bytes, kind: type[S], name: str) -> Document[S]:
    """Decode the file `name` and check its signature; needs no key.

    Raises:
        BackupDamagedError: the file is damaged, or has a newer format (BackupFormatError).

    """
    try:
        found = msgspec.json.decode(data, type=_Format).format
        if found != FORMAT:
            raise BackupFormatError(f"{name} has format {found}, and this release reads {FORMAT}")
        envelope = msgspec.json.decode(data, type=_Envelope[kind])  # type: ignore[valid-type]
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BackupDamagedError(f"{name} is truncated or damaged") from error
    try:
        signer, sha256 = _signer(envelope), hashlib.sha256(data).hexdigest()
    except (InvalidSignature, CertificateError, *CERTIFICATE_ERRORS) as error:
        raise BackupDamagedError(f"{name} is not signed by the node that it names") from error
    return Document(envelope.summary, data, envelope.sealed, sha256, signer, envelope.intermediates)


def _signer(envelope: _Envelope[S]) -> x509.Certificate:
    summary, der = envelope.summary, envelope.certificate
    certificate = x509.load_der_x509_certificate(der)
    public = certificate.public_key()
    if not isinstance(public, ec.EllipticCurvePublicKey):
        raise InvalidSignature
    public.verify(envelope.signature, _signed(summary, envelope.sealed, der), _SIGNATURE)
    owner = peer_identity(der, summary.cluster_id)
    if not (
        isinstance(owner, NodeIdentity) and owner.node_id == summary.node == node_of(summary.id)
    ):
        raise InvalidSignature
    return certificate


def _associated(summary: Summary) -> bytes:
    canonical = msgspec.json.encode(summary, order="sorted")
    return enc("backup-summary", hashlib.sha256(canonical).digest())


def _signed(summary: Summary, sealed: bytes, certificate: bytes) -> bytes:
    digest = hashlib.sha256(sealed).digest()
    return enc("backup-signature", _associated(summary), digest, certificate)


def new_id(now: float, node: int) -> str:
    """The id for a document requested from `node` at Unix time `now`."""
    return f"{datetime.fromtimestamp(now, UTC):%Y%m%dT%H%M%S.%f}"[:-3] + f"Z-n{node}"


def time_of(document_id: str) -> float:
    """The Unix time in an id; raises ValueError for a date that does not exist."""
    return datetime.fromisoformat(document_id.partition("-n")[0]).timestamp()


def node_of(document_id: str) -> int:
    """Return the id of the node from which the document with this id was requested."""
    return int(document_id.partition("-n")[2])
