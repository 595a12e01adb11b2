"""Reads the names and expiry dates of certificates. It needs no key and changes nothing."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cryptography import x509

from cluster.membership.cluster_file import ClusterFileError, load
from cluster.transport.certificates import AUTHORITY_NOTICE_DAYS, authority_number
from quorumvault_admin.certs import key_pair
from quorumvault_admin.errors import InvalidInputError, translating
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from pathlib import Path


@dataclass(frozen=True)
class Expiry:
    """When a certificate expires. `not_after` and `days_left` are None if `file` is missing."""

    name: str
    file: Path
    not_after: dt.datetime | None = None
    days_left: int | None = None


@dataclass(frozen=True)
class Description:
    """The subject, the alternative names and the expiry of a certificate."""

    subject: str
    names: list[str]
    not_after: dt.datetime
    days_left: int


@translating({ClusterFileError: InvalidInputError})
def expiries(directory: Path) -> list[Expiry]:
    """List the certificates of the authority, the operator and the nodes in a cluster's directory.

    A missing file is no error, because 'cluster create' advises moving the files away. During a
    rotation, the new authority in ca.pem gets an entry of its own.
    """
    files = {"authority": directory / "ca.pem", "operator": directory / "operator" / "cert.pem"}
    for entry in load(directory / "cluster.json").nodes:
        files[f"node {entry.id}"] = directory / "nodes" / str(entry.id) / "cert.pem"
    found = []
    for name, path in files.items():
        if not path.exists():
            found.append(Expiry(name, path))
            continue
        first, *others = read_certificates(path, "certificate")
        found.append(Expiry(name, path, first.not_valid_after_utc, _days_left(first)))
        found += [
            Expiry(f"new {name}", path, each.not_valid_after_utc, _days_left(each))
            for each in others
            if authority_number(each) > authority_number(first)
        ]
    return found


def authority_warning(directory: Path) -> str:
    """Return a warning if a CA in the directory expires within AUTHORITY_NOTICE_DAYS, or ""."""
    path = directory / "ca.pem"
    trusted = read_certificates(path, "CA certificate") if path.exists() else []
    first = min(trusted, key=lambda each: each.not_valid_after_utc, default=None)
    if first is None or _days_left(first) >= AUTHORITY_NOTICE_DAYS:
        return ""
    return (
        f"the CA expires on {first.not_valid_after_utc:%Y-%m-%d}, and so do all its certificates "
        "at the latest. Every app needs the next CA before that day, so rotate it now "
        "(docs/operate/rotation.md)"
    )


def describe(path: Path) -> Description:
    """Describe the first certificate in a PEM file."""
    certificate = key_pair.certificate(path)
    try:
        extension = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        names = [str(name.value) for name in extension.value]
    except x509.ExtensionNotFound:
        names = []
    subject = certificate.subject.rfc4514_string()
    return Description(subject, names, certificate.not_valid_after_utc, _days_left(certificate))


def _days_left(certificate: x509.Certificate) -> int:
    return (certificate.not_valid_after_utc - dt.datetime.now(dt.UTC)).days
