"""Tests a password on the device, without the vault and without a guess.

The profile keeps HMAC-SHA-256(backup key, scrypt(password, salt)). Without the key it tells
nothing. Whoever has the key too has the backup already, but can then guess the password offline, at
the cost of scrypt (ADR 14).
"""

from __future__ import annotations

import hashlib
import hmac
import os
from typing import Annotated, Final

from msgspec import Meta, Struct

from quorumvault_engines.encoding import enc

COST: Final = 16
"""log2 of scrypt's N (RFC 7914): 64 MiB, as much as the vault's Argon2id takes."""


class Verifier(Struct, frozen=True, forbid_unknown_fields=True):
    """A keyed hash with which the device tests the password of one registration offline."""

    registration: str | None
    cost: Annotated[int, Meta(ge=1, le=18)]
    salt: bytes
    tag: bytes

    def accepts(self, key: bytes, password: bytes) -> bool:
        """Whether this verifier was made from this key and password."""
        return hmac.compare_digest(self.tag, _tag(key, password, self.salt, self.cost))


def make_verifier(key: bytes, password: bytes, registration: str | None) -> Verifier:
    """Hash a password that the vault has just accepted, so that the device can test it later."""
    salt = os.urandom(16)
    return Verifier(registration, COST, salt, _tag(key, password, salt, COST))


def _tag(key: bytes, password: bytes, salt: bytes, cost: int) -> bytes:
    # Include the length: scrypt alone ignores zero bytes at the end of a password.
    framed = enc("backup-password", password)
    stretched = hashlib.scrypt(framed, salt=salt, n=1 << cost, r=8, p=2, maxmem=1 << 29)
    return hmac.digest(key, enc("backup-password-check", stretched), "sha256")
