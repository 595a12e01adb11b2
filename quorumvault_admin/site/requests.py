"""Renews certificates in such a way that no private key leaves its machine.

A machine makes a key and a PKCS #10 request. The signer takes only the public key and the identity
from the request. Host names, seat and validity come from the cluster file.

Anybody can write any identity into a request, so the person who signs states which machine sent it.
The machine also vouches for its request by signing it with its present key. That is enough if the
person does not state the sender.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import NameOID

from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.clock import STRICT, ClockCheck
from quorumvault_admin.create import BACKUP_SERVICE, issue_for_node, issue_for_operator
from quorumvault_admin.directory import FILE_ERRORS, exclusive, load
from quorumvault_admin.errors import ConflictError, InvalidInputError, translating
from quorumvault_admin.site import hand_out, site_file
from quorumvault_admin.site.installed import Identity
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_text
from quorumvault_engines.inputs.keys import parse_certificates, private_pem, read_private_key

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.site.layout import Layout

_END: Final = "-----END CERTIFICATE REQUEST-----"


class Request(NamedTuple):
    """A machine's request for a certificate."""

    identity: Identity
    key: ec.EllipticCurvePublicKey

    @property
    def fingerprint(self) -> str:
        """The request's fingerprint, which its sender tells the coordinator by a second channel."""
        der = self.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        return site_file.fingerprint(_subject(self.identity).public_bytes() + der)


class Received(NamedTuple):
    """A certificate request that the coordinator has received, with evidence of its sender.

    A machine vouches for its request by also signing it with its present key.
    """

    path: Path
    request: Request
    is_vouched_for: bool
    """Whether the request is also signed with the key of the last certificate that was sent to the
    machine that the request names."""
    needs_voucher: bool
    """Whether such a signature is expected. It is not if the machine's last certificate is
    unknown."""


def _voucher_subject(request: Request) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, request.fingerprint)])


def _signed(subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> bytes:
    signed = x509.CertificateSigningRequestBuilder(subject).sign(key, hashes.SHA256())
    return signed.public_bytes(Encoding.PEM)


def _subject(identity: Identity) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, str(identity.vault)),
            x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, str(identity.life or "services")),
            x509.NameAttribute(NameOID.COMMON_NAME, str(identity.node)),
        ]
    )


def create(layout: Layout, identity: Identity) -> tuple[Request, bytes]:
    """Create a certificate request, and return it together with its PEM encoding.

    Repeated requests use the same new key until its certificate has arrived.
    """
    if not layout.pending_key.exists():
        layout.put(layout.pending_key, private_pem(ec.generate_private_key(ec.SECP256R1())), 0o600)
    key = read_private_key(layout.pending_key, "the pending key")
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise InvalidInputError(f"{layout.pending_key} is not an ECDSA key: delete it")
    request, pem = Request(identity, key.public_key()), _signed(_subject(identity), key)
    with suppress(InputError):  # A machine whose key is damaged needs a new one most of all.
        present = read_private_key(layout.tls / key_pair.KEY_NAME, "key")
        if isinstance(present, ec.EllipticCurvePrivateKey):
            pem += _signed(_voucher_subject(request), present)
    return request, pem


def read(path: Path, cluster: ClusterFile) -> Request:
    """Read a request, which must be that of a current member or of the services' machine."""
    return _parse(read_text(path, "request"), path, cluster)


def _parse(text: str, path: Path, cluster: ClusterFile) -> Request:
    try:
        found = x509.load_pem_x509_csr("".join(text.partition(_END)[:2]).encode())
        key, subject = found.public_key() if found.is_signature_valid else None, found.subject
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        key, subject = None, x509.Name([])
    if not (isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ec.SECP256R1)):
        raise InvalidInputError(
            f"{path} is damaged, or is not from 'quorumvault site request': get it again"
        )
    for seat in (SERVICES, *(each.seat for each in cluster.nodes)):
        if subject == _subject(identity := Identity.of(cluster, seat)):
            return Request(identity, key)
    is_ours = any(each.value == str(cluster.cluster_id) for each in subject)
    sender = "a node that was replaced, or is from another restore" if is_ours else "another vault"
    raise ConflictError(f"{path} is from {sender}, so nothing was signed: leave it out")


def _is_vouched_for(text: str, request: Request, certificate: str) -> bool:
    try:
        known = parse_certificates(certificate.encode(), "certificate")[0].public_key()
        if known == request.key:  # The request has been answered before.
            return True
        voucher = x509.load_pem_x509_csr(text.partition(_END)[2].encode())
        has = (voucher.is_signature_valid, voucher.subject, voucher.public_key())
    except (InputError, ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        return False
    return has == (True, _voucher_subject(request), known)


@translating(FILE_ERRORS)
def sign(
    directory: Path,
    paths: Sequence[Path],
    *,
    authority_key: Path | None,
    approve: Callable[[Sequence[Received]], None],
    clock: ClockCheck = STRICT,
) -> list[hand_out.Written]:
    """Answer the requests with site files, and renew the directory's own operator's certificate.

    `approve` gets all requests before anything is signed, and raises to refuse them.
    """
    with exclusive(directory):
        cluster = load(directory)
        requests: dict[int, Request] = {}
        received = []
        for path in paths:
            text = read_text(path, "request")
            request = _parse(text, path, cluster)
            last = hand_out.last_certificate(directory, request.identity.seat)
            is_vouched_for = _is_vouched_for(text, request, last)
            received.append(Received(path, request, is_vouched_for, bool(last)))
            if requests.setdefault(request.identity.seat, request) != request:
                raise ConflictError(
                    f"{path} is a second request of {request.identity}, so nothing was signed: "
                    "ask that machine's operator which one is current"
                )
        authority = key_pair.authority(directory, authority_key, clock)
        own, vault = directory / "operator", cluster.cluster_id
        operator = key_pair.operator_of(own / key_pair.CERT_NAME, vault)
        approve(received)
        signed = {}
        for seat, request in requests.items():
            holder, key = request
            record_command(directory, "certs sign", holder=str(holder), request=request.fingerprint)
            if seat == SERVICES:
                issued = issue_for_operator(authority, vault, BACKUP_SERVICE, key=key)
            else:
                issued = issue_for_node(authority, cluster, cluster.node(holder.node), key=key)
            signed[seat] = issued.cert_pem.decode()
        record_command(directory, "certs sign", holder=f"operator-{operator.name}")
        key_pair.exchange(own, issue_for_operator(authority, vault, operator))
        return hand_out.write_locked(directory, signed, every=False)
