"""Checkpoints: lines in which a node signs its chain with the key of its certificate.

Anybody can compute the hashes of an altered chain again, but not these signatures.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations at run time

import msgspec
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from msgspec import Struct
from msgspec.structs import replace

from cluster.transport.certificates import CertificateError, NodeIdentity, peer_identity, to_pem
from cluster.transport.chains import authorities_of, intermediates_of
from cluster.vault_backup.document import CERTIFICATE_ERRORS
from node.audit.lines import encode_line
from quorumvault_engines.encoding import enc

if TYPE_CHECKING:
    from collections.abc import Sequence

    from node.audit.lines import Line

_SIGNATURE: Final = ec.ECDSA(hashes.SHA256())


class Checkpoint(Struct, frozen=True):
    """The details of a checkpoint, the line in which a node signs its audit trail so far."""

    cluster_id: UUID
    through: list[int]
    """For each shard, a log index. All events up to that index are in earlier lines of the trail,
    except those that a gap line reports as missing."""
    certificates: str
    """The node's certificate and any intermediate ones, in PEM."""
    signature: bytes


def sign(line: Line, cert_pem: bytes, key_pem: bytes) -> Line:
    """Add certificates and signature to a line that is complete otherwise."""
    key = serialization.load_pem_private_key(key_pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise CertificateError(
            "the audit trail is signed with an ECDSA key, and the node's certificate has another"
            " one: issue it with 'quorumvault certs'"
        )
    chain = x509.load_pem_x509_certificates(cert_pem)  # the file may contain the key as well
    chain[1:] = intermediates_of(chain)
    details = {**(line.details or {}), "certificates": to_pem(chain).decode()}
    signature = key.sign(_signed(replace(line, details=details)), _SIGNATURE)
    return replace(line, details=details | {"signature": base64.b64encode(signature).decode()})


def verified(line: Line, authorities: Sequence[x509.Certificate]) -> Checkpoint:
    """Check that the line's node signed it. Expiry is ignored: a trail outlives certificates.

    Raises:
        CertificateError: says what is wrong.

    """
    try:
        found = msgspec.convert(line.details, Checkpoint)
        chain = x509.load_pem_x509_certificates(found.certificates.encode())
        key, der = chain[0].public_key(), chain[0].public_bytes(serialization.Encoding.DER)
        if not isinstance(key, ec.EllipticCurvePublicKey):
            raise CertificateError("its certificate has no ECDSA key")
        key.verify(found.signature, _signed(line), _SIGNATURE)
        owner = peer_identity(der, found.cluster_id)
        trusted = authorities_of(chain[0], chain[1:], authorities)
    except (InvalidSignature, msgspec.ValidationError, *CERTIFICATE_ERRORS) as error:
        raise CertificateError("its signature does not match the lines before it") from error
    if not (isinstance(owner, NodeIdentity) and owner.node_id == line.node):
        raise CertificateError(f"its certificate is not that of node {line.node}")
    if not trusted:
        raise CertificateError(
            "no trusted authority issued its certificate (after a rotation, add former-ca.pem)"
        )
    return found


def _signed(line: Line) -> bytes:
    details = {name: value for name, value in (line.details or {}).items() if name != "signature"}
    _, digest = encode_line(replace(line, details=details))
    return enc("audit-checkpoint", bytes.fromhex(digest))
