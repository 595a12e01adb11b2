"""Pickles certificates and public keys too, so that a reload reads its files only once."""

from __future__ import annotations

import io
import pickle
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, load_der_public_key

from node.config.public_keys import PublicKey


def dumps(value: object) -> bytes:
    """Like `pickle.dumps`."""
    file = io.BytesIO()
    _Pickler(file).dump(value)
    return file.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: object) -> Any:
        if isinstance(value, x509.Certificate):
            return _certificate, (value.public_bytes(Encoding.DER),)
        if isinstance(value, PublicKey):
            return _key, (value.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),)
        return NotImplemented


def _certificate(der: bytes) -> object:
    return x509.load_der_x509_certificate(der)


def _key(der: bytes) -> object:
    return load_der_public_key(der)
