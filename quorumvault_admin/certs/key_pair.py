"""Reads and replaces a certificate and its key on disk.

Two files cannot be replaced atomically. So both new files are durable on disk before either
replaces an old one, and the old pair is kept as `.old`. After a crash between the two renames, the
certificate of the new key is in `cert.pem.new`, where readers find it (`certificate_file`).
"""

from __future__ import annotations

import contextlib
import datetime as dt
import os
import stat
from typing import TYPE_CHECKING

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.transport.certificates import (
    CLOCK_SKEW,
    Authority,
    OperatorIdentity,
    in_use_from,
    issued_at,
    peer_identity,
)
from quorumvault_admin.clock import GUIDE, STRICT, ClockCheck, invalid_dates
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import (
    certificate_file,
    private_pem,
    read_certificates,
    read_private_key,
)

if TYPE_CHECKING:
    from pathlib import Path
    from uuid import UUID

    from cluster.transport.certificates import Issued

CERT_NAME = "cert.pem"
KEY_NAME = "key.pem"


def certificate(path: Path) -> x509.Certificate:
    """Read the first certificate in a PEM file."""
    return read_certificates(path, "certificate")[0]


def files(folder: Path) -> tuple[Path, Path]:
    """Return the paths of the certificate and the key in a folder."""
    return folder / CERT_NAME, folder / KEY_NAME


def uris(found: x509.Certificate) -> list[str]:
    """Return the URIs among a certificate's alternative names."""
    try:
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    return names.get_values_for_type(x509.UniformResourceIdentifier)


def authority(
    directory: Path, key_file: Path | None = None, clock: ClockCheck = STRICT
) -> Authority:
    """Load the authority in the directory of 'cluster create', and check the clock for issuing."""
    found = read_authority(directory / "ca.pem", key_file or directory / "offline" / "ca.key")
    check_clock(clock, *issued_in(directory))
    return found


def issued_in(directory: Path) -> list[Path]:
    """Return the paths at which a cluster's directory has the certificates of their holders."""
    return [directory / "operator" / CERT_NAME, *sorted(directory.glob(f"nodes/*/{CERT_NAME}"))]


def check_clock(clock: ClockCheck, *paths: Path) -> None:
    """Check the clock against the issue times of these certificates, skipping unreadable ones."""
    issued = {}
    for path in paths:
        with contextlib.suppress(InputError):
            issued[str(path)] = issued_at(certificate(path))
    clock.against_certificates(issued)


def read_authority(path: Path, key_file: Path) -> Authority:
    """Load the CA's key, and the certificate in `path` that belongs to that key."""
    found = read_certificates(path, "CA certificate")
    key = read_private_key(key_file, "CA key")
    own = [each for each in found if each.public_key() == key.public_key()]
    if not own:
        raise InputError(
            f"CA key {key_file} is not the key of its certificate {path}; use the files of one"
            " 'cluster create'"
        )
    newest = max(own, key=lambda each: each.not_valid_after_utc)
    if newest.not_valid_after_utc <= (now := dt.datetime.now(dt.UTC)):
        raise InputError(
            f"the CA certificate {path} expired {newest.not_valid_after_utc:%Y-%m-%d}, so it can"
            f" issue nothing valid; the clock here says {now:%Y-%m-%d}: if that is right, replace"
            " the authority with 'quorumvault certs authority' (docs/operate/rotation.md)"
        )
    if problem := invalid_dates(f"the CA in {path}", newest):
        raise InvalidInputError(
            f"{problem}, so nothing was changed: set the clock, or if it is right, discard that CA,"
            f" because the clock of the machine that made it was ahead ({GUIDE})"
        )
    return Authority(newest.public_bytes(Encoding.PEM), private_pem(key))


def operator_of(path: Path, cluster_id: UUID, wanted: str | None = None) -> OperatorIdentity:
    """Return the operator in a certificate. If `wanted` is given, it must be the name."""
    der = certificate(path).public_bytes(Encoding.DER)
    identity = peer_identity(der, cluster_id)
    if not isinstance(identity, OperatorIdentity) or wanted not in (None, identity.name):
        who = f"operator {wanted}" if wanted else "an operator"
        raise InvalidInputError(
            f"{path} is not the certificate of {who}: create one for another operator "
            "with 'quorumvault certs issue --operator'"
        )
    return identity


def exchange(folder: Path, issued: Issued) -> None:
    """Replace the certificate and the key in a folder, which is created if needed."""
    exchange_files(*files(folder), issued)


def exchange_files(cert: Path, key: Path, issued: Issued) -> None:
    """Replace a certificate and its key. If the old ones are a valid pair, keep them as `.old`.

    Raises:
        OSError: the folder cannot be written; the old files are still there.

    """
    if cert == key:
        raise InputError(f"{cert} has both certificate and key; keep them in two files")
    cert.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    complete(cert, key)
    new_cert = _write_new(cert, issued.cert_pem, 0o644)
    new_key = _write_new(key, issued.key_pem, 0o600)
    if match(cert, key):
        for path in (cert, key):
            old = path.with_name(f"{path.name}.old")
            old.unlink(missing_ok=True)
            old.hardlink_to(path)
    sync_directory(cert.parent)
    new_key.replace(key)
    sync_directory(key.parent)
    new_cert.replace(cert)
    sync_directory(cert.parent)


def complete(cert: Path, key: Path) -> None:
    """Finish an interrupted `exchange_files` by renaming the new certificate into place."""
    if (found := certificate_file(cert, key)) != cert:
        found.replace(cert)
        sync_directory(cert.parent)


def _write_new(path: Path, data: bytes, mode: int) -> Path:
    """Write `data` durably to PATH.new, and return that path.

    The new file gets the owner and group of the old one, so that the node can still read it after
    root has renewed it.
    """
    new = path.with_name(f"{path.name}.new")
    new.unlink(missing_ok=True)
    with open(new, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        before = (path if path.exists() else path.parent).stat()
        with contextlib.suppress(PermissionError):
            os.fchown(file.fileno(), before.st_uid, before.st_gid)
            if stat.S_ISREG(before.st_mode):
                mode |= before.st_mode & stat.S_IRGRP
        os.fchmod(file.fileno(), mode)
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    return new


def match(cert: Path, key: Path) -> bool:
    """Whether both files can be read, and the key belongs to the certificate."""
    try:
        return read_private_key(key, "key").public_key() == certificate(cert).public_key()
    except InputError:
        return False


def is_current(offered: x509.Certificate, present: x509.Certificate, written: float) -> bool:
    """Whether the certificate `offered` is at least as new as the certificate `present`.

    `written` is the Unix time at which the file of `present` was written.
    """
    ours, theirs = in_use_from(offered), in_use_from(present)
    # The vault's own authority sets that time back by CLOCK_SKEW, and an external one may not.
    # So the offered certificate can look older than the present one although it was issued later.
    return ours >= theirs or (ours + CLOCK_SKEW).timestamp() > written
