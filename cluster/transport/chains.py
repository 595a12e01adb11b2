"""Finds the authority of a certificate without TLS, so it also works for an expired certificate."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cryptography import x509

from cluster.transport.certificates import is_issued_by

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_INTERMEDIATES: Final = 4


def authorities_of(
    certificate: x509.Certificate,
    intermediates: Sequence[x509.Certificate],
    authorities: Sequence[x509.Certificate],
) -> list[x509.Certificate]:
    """Return the authorities that issued the certificate, directly or through intermediates.

    Dates are not checked.
    """
    for below in range(MAX_INTERMEDIATES + 1):
        found = [each for each in authorities if is_issued_by(certificate, each)]
        if found:
            return [each for each in found if below == 0 or _may_sign(each, below)]
        parents = [
            each
            for each in intermediates
            if is_issued_by(certificate, each) and _may_sign(each, below)
        ]
        if not parents:
            break
        certificate = parents[0]
    return []


def intermediates_of(chain: Sequence[x509.Certificate]) -> list[x509.Certificate]:
    """Return the intermediate CAs of a certificate chain, without its leaf and any root."""
    return [each for each in chain[1:] if _may_sign(each, 0) and not is_issued_by(each, each)]


def _may_sign(certificate: x509.Certificate, below: int) -> bool:
    """Whether the certificate is a CA that may have `below` CAs under it (RFC 5280, 4.2.1.9)."""
    try:
        limits = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value
    except x509.ExtensionNotFound:
        return False
    return limits.ca and (limits.path_length is None or below <= limits.path_length)
