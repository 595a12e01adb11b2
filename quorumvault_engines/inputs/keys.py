"""Keys and certificates in the forms that common tools write: PEM, DER and OpenSSH.

A file may have several certificates. An operator's certificate and key must be PEM in UTF-8.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, cast

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import place, read_bytes

if TYPE_CHECKING:
    from pathlib import Path

    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes, PublicKeyTypes

_NOT_IN_PEM: Final = bytes([0, *range(0x80, 0x100)])


def read_private_key(path: Path, what: str) -> PrivateKeyTypes:
    """A private key without a passphrase."""
    raw = read_bytes(path, what, secret=True)
    data = _plain(raw)
    for load, form in (
        (serialization.load_pem_private_key, data),
        (serialization.load_der_private_key, raw),
        (serialization.load_ssh_private_key, data),
    ):
        try:
            with contextlib.suppress(ValueError, UnsupportedAlgorithm):
                key = cast("PrivateKeyTypes", load(form, None))
                private_pem(key)  # This refuses OpenSSH's composite keys, which have no other form.
                return key
        except TypeError:
            tool = "ssh-keygen -p -f" if b"OPENSSH" in data else "openssl pkey -in"
            raise InputError(
                f"{place(path, what)} is encrypted; remove its passphrase ({tool} FILE)"
            ) from None
    raise _wrong_kind(place(path, what), data, "private key")


def private_pem(key: PrivateKeyTypes) -> bytes:
    """A private key in plain PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def read_public_key(path: Path, what: str) -> PublicKeyTypes:
    """A public key."""
    raw = read_bytes(path, what)
    data = _plain(raw)
    for load, form in (
        (serialization.load_pem_public_key, data),
        (serialization.load_der_public_key, raw),
        (serialization.load_ssh_public_key, data),
    ):
        with contextlib.suppress(ValueError, UnsupportedAlgorithm):
            key = cast("PublicKeyTypes", load(form))
            public_pem(key)  # This refuses OpenSSH's composite keys, which have no other form.
            return key
    raise _wrong_kind(place(path, what), data, "public key")


def public_pem(key: PublicKeyTypes) -> bytes:
    """A public key in PEM."""
    return key.public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def read_certificates(path: Path, what: str) -> list[x509.Certificate]:
    """All certificates of a file; at least one."""
    return parse_certificates(read_bytes(path, what), place(path, what))


def parse_certificates(data: bytes, where: str) -> list[x509.Certificate]:
    """All certificates in `data`; at least one."""
    text = _plain(data)
    with contextlib.suppress(ValueError, x509.InvalidVersion):
        return x509.load_pem_x509_certificates(text)
    with contextlib.suppress(ValueError, x509.InvalidVersion):
        return [x509.load_der_x509_certificate(data)]
    raise _wrong_kind(where, text, "certificate")


def certificate_file(cert: Path, key: Path) -> Path:
    """Return the certificate file to use with `key`.

    That is `cert`, or `cert`.new if a renewal was interrupted after it had replaced the key.
    """
    new = cert.parent / f"{cert.name}.new"
    with contextlib.suppress(InputError):
        public = read_certificates(new, "certificate")[0].public_key()
        present = read_certificates(cert, "certificate")[0].public_key()
        if public == read_private_key(key, "key").public_key() != present:
            return new
    return cert


def read_certificates_pem(path: Path, what: str) -> str:
    """All certificates of a file in plain PEM, as `ssl` takes them for `cadata`."""
    return _pem(read_certificates(path, what))


def parse_certificates_pem(text: str, where: str) -> str:
    """All certificates in `text`, as `read_certificates_pem` returns them."""
    return _pem(parse_certificates(text.encode(errors="replace"), where))


def _pem(found: list[x509.Certificate]) -> str:
    return "".join(each.public_bytes(serialization.Encoding.PEM).decode() for each in found)


def _plain(data: bytes) -> bytes:
    """Remove the bytes that PEM cannot contain, and the white space around each line.

    PEM is ASCII, so this also works for a file that was joined from files of different encodings.
    """
    lines = data.translate(None, _NOT_IN_PEM).strip().splitlines()
    return b"\n".join(line.strip() for line in lines) + b"\n"


def _wrong_kind(where: str, data: bytes, wanted: str) -> InputError:
    kinds = ("private key", "public key", "certificate request", "certificate")
    found = next((kind for kind in kinds if f"{kind.upper()}-----".encode() in data), wanted)
    cause = "damaged or of an unknown form" if found == wanted else f"a {found}"
    return InputError(
        f"{where} is not a PEM {wanted} (it is {cause if data.strip() else 'empty'});"
        " correct the path, or export it again"
    )
