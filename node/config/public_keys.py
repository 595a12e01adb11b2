"""The keys that verify tokens: one in a file, or several in a JWK Set (RFC 7517).

Each key has exactly one algorithm (RFC 8725, section 3.1). The curve decides it for all keys but
RSA keys, which fit six algorithms. For those, the key's `alg` or the tenant's setting decides.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, get_args

import jwt
import msgspec
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePublicKey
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
    from collections.abc import Iterable
    from pathlib import Path

MIN_RSA_BITS: Final = 2048
MAX_SET_BYTES: Final = 256 << 10
"""A key with its certificate has about 2 KiB."""
MAX_SET_KEYS: Final = 32
"""A token without `kid` is tried with each key, on the event loop."""
NO_USABLE_KEY: Final = "has no usable public signing key"

RsaAlgorithm = Literal["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"]
Algorithm = Literal["EdDSA", "ES256", "ES384", "ES512", RsaAlgorithm]
PublicKey = Ed25519PublicKey | EllipticCurvePublicKey | RSAPublicKey

ALGORITHMS: Final[tuple[Algorithm, ...]] = get_args(Algorithm)
RSA_ALGORITHMS: Final[tuple[RsaAlgorithm, ...]] = get_args(RsaAlgorithm)
DEFAULT_RSA_ALGORITHM: Final = "RS256"


class _Curve(NamedTuple):
    kty: str
    crv: str
    sec_name: str = ""
    coordinate_bytes: int = 0


_CURVES: Final[dict[Algorithm, _Curve]] = {
    "EdDSA": _Curve("OKP", "Ed25519"),
    "ES256": _Curve("EC", "P-256", "secp256r1", 32),
    "ES384": _Curve("EC", "P-384", "secp384r1", 48),
    "ES512": _Curve("EC", "P-521", "secp521r1", 66),
}
_MAX_QUOTED_CHARS: Final = 64


def algorithm_named(name: object) -> Algorithm | None:
    """The accepted algorithm with this name. RFC 9864 has added the name Ed25519 for EdDSA."""
    return "EdDSA" if name == "Ed25519" else next((a for a in ALGORITHMS if a == name), None)


@dataclass(frozen=True, slots=True)
class TokenKey:
    """One key of a tenant. The algorithm belongs to the key; a token cannot choose another."""

    kid: str | None
    alg: Algorithm
    key: PublicKey
    alg_is_assumed: bool = False
    """Whether `alg` is only the default, because neither the RSA key nor the tenant's settings name
    an algorithm. The issuer may then be using another one."""

    def conflicts_with(self, other: TokenKey) -> bool:
        """Whether both are the same key, so that a token could choose between two algorithms."""
        return self.alg != other.alg and self.key == other.key

    def verifies(self, signed: bytes, signature: bytes) -> bool:
        """Whether this is a valid JWS signature of the key."""
        if isinstance(self.key, Ed25519PublicKey):  # the crate needs a third of OpenSSL's time
            return ed25519_verify(self.key.public_bytes_raw(), signed, signature)
        return jwt.get_algorithm_by_name(self.alg).verify(signed, self.key, signature)


class DroppedKey(NamedTuple):
    """A signing key of a set that is not usable, and a sentence that says why."""

    kid: str | None
    reason: str


class ParsedKeys(NamedTuple):
    """The signing keys of a set."""

    keys: tuple[TokenKey, ...]
    dropped: tuple[DroppedKey, ...] = ()


def reasons(dropped: Iterable[DroppedKey]) -> str:
    """Say in one line why these keys are not used."""
    return "; ".join(each.reason for each in dropped)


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
    """The private key, which must be absent: anybody who has read the set could sign with it."""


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


def load_key_set(path: Path, rsa_alg: RsaAlgorithm | None) -> ParsedKeys:
    """The keys in a file with a JWK Set.

    Raises:
        ConfigError: it is missing, malformed, or has no usable key.

    """
    step = "save the document at the issuer's jwks_uri there"
    try:
        parsed = parse_key_set(read_file(read_text, path, "jwks_file").encode(), rsa_alg)
    except ValueError as error:
        raise ConfigError(f"jwks_file {path} {error}; {step}") from None
    if not parsed.keys:
        parts = f"jwks_file {path} {NO_USABLE_KEY}", reasons(parsed.dropped), step
        raise ConfigError("; ".join(filter(None, parts)))
    return parsed


def parse_key_set(data: bytes, rsa_alg: RsaAlgorithm | None) -> ParsedKeys:
    """The keys of a JWK Set; an unusable one does not spoil the set (RFC 7517, section 5).

    `rsa_alg` is for the RSA keys to which the set gives no algorithm, or several. None means RS256.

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
    named: list[tuple[str, TokenKey]] = []
    dropped = []
    for number, entry in enumerate(entries, start=1):
        members = entry if isinstance(entry, dict) else {}
        kid = members["kid"] if isinstance(members.get("kid"), str) else None
        name = f"key {number}" if kid is None else f"key {number} ({_quoted(kid)})"
        try:
            jwk = msgspec.convert({k: v for k, v in members.items() if v is not None}, _Jwk)
            if jwk.use != "enc":
                named.append((name, _signing_key(jwk, rsa_alg)))
        except msgspec.ValidationError as error:
            dropped.append(DroppedKey(kid, f"{name} is malformed ({error})"))
        except ValueError as error:
            dropped.append(DroppedKey(kid, f"{name} {error}"))
    keys, preferred = [], rsa_alg or DEFAULT_RSA_ALGORITHM
    for name, key in named:
        if key.alg == preferred or not any(key.conflicts_with(other) for _, other in named):
            keys.append(key)
        else:
            reason = f"is listed with several algorithms, and jwks_rsa_alg is not {key.alg}"
            dropped.append(DroppedKey(key.kid, f"{name} {reason}"))
    return ParsedKeys(tuple(keys), tuple(dropped))


def _signing_key(jwk: _Jwk, rsa_alg: RsaAlgorithm | None) -> TokenKey:
    """Convert a JWK to a key that verifies tokens.

    Raises ValueError if it is unusable. The message completes a sentence that names the key.
    """
    if jwk.kty not in {"OKP", "EC", "RSA"}:
        raise ValueError(f"has kty {_quoted(jwk.kty)}, not OKP, EC or RSA")
    if jwk.d:
        raise ValueError("has its private part, so every reader of the set can sign with it")
    if jwk.use != "sig" or "verify" not in jwk.key_ops:
        raise ValueError("is not for verifying signatures, by its use or key_ops")
    alg = _algorithm_of(jwk, rsa_alg or DEFAULT_RSA_ALGORITHM)
    try:
        if jwk.kty == "EC":
            size = _CURVES[alg].coordinate_bytes
            jwk.x, jwk.y = _full_length(jwk.x, size), _full_length(jwk.y, size)
        key = jwt.PyJWK(msgspec.to_builtins(jwk), alg).key
    except (jwt.PyJWTError, ValueError, OverflowError, UnsupportedAlgorithm):
        raise ValueError(f"is not a valid {jwk.kty} key") from None
    is_assumed = jwk.kty == "RSA" and jwk.alg is None and rsa_alg is None
    return TokenKey(jwk.kid, alg, _checked(key, alg), is_assumed)


def _algorithm_of(jwk: _Jwk, rsa_alg: RsaAlgorithm) -> Algorithm:
    """Return the algorithm of a JWK.

    Raises ValueError if none fits. The message completes a sentence that names the key.
    """
    fitting: tuple[Algorithm, ...] = RSA_ALGORITHMS
    default: Algorithm = rsa_alg
    if jwk.kty != "RSA":
        by_curve = {curve.crv: alg for alg, curve in _CURVES.items() if curve.kty == jwk.kty}
        if jwk.crv not in by_curve:
            raise ValueError(f"has crv {_quoted(jwk.crv)}, not {' or '.join(by_curve)}")
        default = by_curve[jwk.crv]
        fitting = (default,)
    if jwk.alg is None:
        return default
    alg = algorithm_named(jwk.alg)
    if alg is None or alg not in fitting:
        raise ValueError(f"has alg {_quoted(jwk.alg)}, not {' or '.join(fitting)}")
    return alg


def _full_length(coordinate: str, size: int) -> str:
    """Re-encode a coordinate of an elliptic-curve key so that it has exactly `size` bytes.

    Some issuers drop the leading zeros of a coordinate, and others add one as a sign.
    """
    number = int.from_bytes(base64url_decode(coordinate), "big")
    return base64url_encode(number.to_bytes(size, "big")).decode()


def _quoted(text: str) -> str:
    return repr(printable(text[:_MAX_QUOTED_CHARS]))


def _checked(key: object, alg: Algorithm) -> PublicKey:
    if alg == "EdDSA" and isinstance(key, Ed25519PublicKey):
        return key
    if alg.startswith("ES") and isinstance(key, EllipticCurvePublicKey):
        if key.curve.name == _CURVES[alg].sec_name:
            return key
        raise ValueError(f"is on {key.curve.name}; {alg} needs {_CURVES[alg].crv}")
    if alg in RSA_ALGORITHMS and isinstance(key, RSAPublicKey):
        if key.key_size >= MIN_RSA_BITS:
            return key
        raise ValueError(f"has {key.key_size} bits; {alg} needs {MIN_RSA_BITS} or more")
    raise ValueError(f"does not fit alg {alg}; correct one of the two")
