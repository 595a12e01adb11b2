"""The keys that verify tokens: one in a file, or several in a JWK Set (RFC 7517)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

import jwt
import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1, EllipticCurvePublicKey
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
from jwt.utils import base64url_decode, base64url_encode
from msgspec import Struct

from node.config.files import ConfigError, read_file
from quorumvault_engines._engines import ed25519_verify
from quorumvault_engines.inputs.files import read_text
from quorumvault_engines.inputs.keys import read_public_key
from quorumvault_engines.text import printable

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
_CURVES: Final = {"OKP": "Ed25519", "EC": "P-256"}
_COORDINATE_BYTES: Final = 32
_MAX_QUOTED_CHARS: Final = 64


def _is_name_of(alg: Algorithm, name: object) -> bool:
    """RFC 9864 has added the name Ed25519 for EdDSA on that curve."""
    return name == alg or (alg, name) == ("EdDSA", "Ed25519")


@dataclass(frozen=True, slots=True)
class TokenKey:
    """One key of a tenant. The algorithm belongs to the key; a token cannot choose another."""

    kid: str | None
    alg: Algorithm
    key: PublicKey

    def is_for(self, alg: object) -> bool:
        """Whether the `alg` of a token's header names the algorithm of this key."""
        return _is_name_of(self.alg, alg)

    def verifies(self, signed: bytes, signature: bytes) -> bool:
        """Whether this is a valid JWS signature of the key."""
        if isinstance(self.key, Ed25519PublicKey):  # the crate needs a third of OpenSSL's time
            return ed25519_verify(self.key.public_bytes_raw(), signed, signature)
        return jwt.get_algorithm_by_name(self.alg).verify(signed, self.key, signature)


class ParsedKeys(NamedTuple):
    """The usable keys of a set, and a sentence about each signing key that is not usable."""

    keys: tuple[TokenKey, ...]
    dropped: tuple[str, ...] = ()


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


def load_key_set(path: Path) -> ParsedKeys:
    """The keys in a file with a JWK Set.

    Raises:
        ConfigError: it is missing, malformed, or has no usable key.

    """
    step = "save the document at the issuer's jwks_uri there"
    try:
        parsed = parse_key_set(read_file(read_text, path, "jwks_file").encode())
    except ValueError as error:
        raise ConfigError(f"jwks_file {path} {error}; {step}") from None
    if not parsed.keys:
        raise ConfigError("; ".join((f"jwks_file {path} {NO_USABLE_KEY}", *parsed.dropped, step)))
    return parsed


def parse_key_set(data: bytes) -> ParsedKeys:
    """The keys of a JWK Set; an unusable one does not spoil the set (RFC 7517, section 5).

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
    keys, dropped = [], []
    for number, entry in enumerate(entries, start=1):
        members = entry if isinstance(entry, dict) else {}
        kid = members.get("kid")
        name = f"key {number} ({_quoted(kid)})" if isinstance(kid, str) else f"key {number}"
        try:
            jwk = msgspec.convert({k: v for k, v in members.items() if v is not None}, _Jwk)
            if jwk.use != "enc":
                keys.append(_signing_key(jwk))
        except msgspec.ValidationError as error:
            dropped.append(f"{name} is malformed ({error})")
        except ValueError as error:
            dropped.append(f"{name} {error}")
    return ParsedKeys(tuple(keys), tuple(dropped))


def _signing_key(jwk: _Jwk) -> TokenKey:
    """Raises ValueError with the rest of a sentence about the key."""
    alg = _ALGORITHMS.get(jwk.kty)
    if alg is None:
        raise ValueError(f"has kty {_quoted(jwk.kty)}, not OKP, EC or RSA")
    if jwk.d:
        raise ValueError("has its private part, so every reader of the set can sign with it")
    if jwk.use != "sig" or "verify" not in jwk.key_ops:
        raise ValueError("is not for verifying signatures, by its use or key_ops")
    if jwk.crv != _CURVES.get(jwk.kty, jwk.crv):
        raise ValueError(f"has crv {_quoted(jwk.crv)}, not {_CURVES[jwk.kty]}")
    if jwk.alg is not None and not _is_name_of(alg, jwk.alg):
        raise ValueError(f"has alg {_quoted(jwk.alg)}, not {alg}")
    try:
        if jwk.kty == "EC":
            jwk.x, jwk.y = _full_length(jwk.x), _full_length(jwk.y)
        key = jwt.PyJWK(msgspec.to_builtins(jwk), alg).key
    except (jwt.PyJWTError, ValueError, OverflowError, UnsupportedAlgorithm):
        raise ValueError(f"is not a valid {jwk.kty} key") from None
    return TokenKey(jwk.kid, alg, _checked(key, alg))


def _full_length(coordinate: str) -> str:
    """Some issuers drop the leading zeros of a coordinate, and others add one as a sign."""
    number = int.from_bytes(base64url_decode(coordinate), "big")
    return base64url_encode(number.to_bytes(_COORDINATE_BYTES, "big")).decode()


def _quoted(text: str) -> str:
    return repr(printable(text[:_MAX_QUOTED_CHARS]))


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
