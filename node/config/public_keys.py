"""The keys that verify tokens: one in a file, or several in a JWK Set (RFC 7517)."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal

import jwt
import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from msgspec import Struct

from node.config.files import ConfigError, read_file
from quorumvault_engines._engines import ed25519_verify
from quorumvault_engines.inputs.files import read_text
from quorumvault_engines.inputs.keys import read_public_key

if TYPE_CHECKING:
    from pathlib import Path

MIN_RSA_BITS: Final = 2048
MAX_SET_BYTES: Final = 256 << 10
"""A key with its certificate has about 2 KiB."""
MAX_SET_KEYS: Final = 32
"""A token without `kid` is tried with each key, on the event loop."""
NO_USABLE_KEY: Final = "has no public signing key for EdDSA, ES256 or RS256 (2,048 bits or more)"

Algorithm = Literal["EdDSA", "ES256", "RS256"]
PublicKey = Ed25519PublicKey | EllipticCurvePublicKey | RSAPublicKey

_ALGORITHMS: Final[dict[str, Algorithm]] = {"OKP": "EdDSA", "EC": "ES256", "RSA": "RS256"}


@dataclass(frozen=True, slots=True)
class TokenKey:
    """One key of a tenant. The algorithm belongs to the key; a token cannot choose another."""

    kid: str | None
    alg: Algorithm
    key: PublicKey

    def verifies(self, signed: bytes, signature: bytes) -> bool:
        """Whether this is a valid JWS signature of the key."""
        if isinstance(self.key, Ed25519PublicKey):  # the crate needs a third of OpenSSL's time
            return ed25519_verify(self.key.public_bytes_raw(), signed, signature)
        return jwt.get_algorithm_by_name(self.alg).verify(signed, self.key, signature)


class _KeySet(Struct):
    keys: list[object]


class _Jwk(Struct, omit_defaults=True):
    kty: str
    kid: str | None = None
    alg: str | None = None
    use: str = "sig"
    key_ops: tuple[str, ...] = ("verify",)
    crv: str = ""
    x: str = ""
    y: str = ""
    n: str = ""
    e: str = ""
    d: str = ""
    """The private part: anybody who has read such a set can sign."""


def load_public_key(path: Path, alg: Algorithm) -> PublicKey:
    """The key in a file.

    Raises:
        ConfigError: it is missing, no public key, not for this algorithm, or too weak.

    """
    key = read_file(read_public_key, path, "tenant key")
    try:
        return _checked(key, alg)
    except ValueError as error:
        raise ConfigError(f"tenant key {path} {error}") from None


def load_key_set(path: Path) -> tuple[TokenKey, ...]:
    """The usable keys in a file with a JWK Set.

    Raises:
        ConfigError: it is missing, malformed, or has none.

    """
    step = "save the document at the issuer's jwks_uri there"
    try:
        keys = parse_key_set(read_file(read_text, path, "jwks_file").encode())
    except ValueError as error:
        raise ConfigError(f"jwks_file {path} {error}; {step}") from None
    if not keys:
        raise ConfigError(f"jwks_file {path} {NO_USABLE_KEY}; {step}")
    return keys


def parse_key_set(data: bytes) -> tuple[TokenKey, ...]:
    """The usable keys of a JWK Set; others are ignored, as RFC 7517, section 5, says.

    Raises:
        ValueError: it is no JWK Set or too large; the message quotes none of it.

    """
    if len(data) > MAX_SET_BYTES:
        raise ValueError(f"is over {MAX_SET_BYTES >> 10} KiB")
    try:
        entries = msgspec.json.decode(data, type=_KeySet).keys
    except (msgspec.MsgspecError, ValueError, RecursionError):
        raise ValueError('is not a JWK Set (JSON with a list "keys")') from None
    if len(entries) > MAX_SET_KEYS:
        raise ValueError(f"has over {MAX_SET_KEYS} keys")
    keys = []
    for entry in entries:
        with suppress(msgspec.MsgspecError, jwt.PyJWTError, ValueError, UnsupportedAlgorithm):
            jwk = msgspec.convert(entry, _Jwk)
            alg = _ALGORITHMS.get(jwk.kty)
            verifies = jwk.use == "sig" and "verify" in jwk.key_ops and not jwk.d
            if verifies and alg is not None and jwk.alg in (None, alg):
                key = jwt.PyJWK(msgspec.to_builtins(jwk), alg).key
                keys.append(TokenKey(jwk.kid, alg, _checked(key, alg)))
    return tuple(keys)


def _checked(key: object, alg: Algorithm) -> PublicKey:
    if alg == "EdDSA" and isinstance(key, Ed25519PublicKey):
        return key
    if alg == "ES256" and isinstance(key, EllipticCurvePublicKey):
        if isinstance(key.curve, SECP256R1):
            return key
        raise ValueError(f"is on {key.curve.name}; ES256 needs P-256")
    if alg == "RS256" and isinstance(key, RSAPublicKey):
        if key.key_size >= MIN_RSA_BITS:
            return key
        raise ValueError(f"has {key.key_size} bits; RS256 needs {MIN_RSA_BITS} or more")
    raise ValueError(f"does not fit alg {alg}; correct one of the two")
