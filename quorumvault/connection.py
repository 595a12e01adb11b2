"""Reads the connection file: the nodes' addresses, the vault's pins, and perhaps a tenant's key.

The pins are the id and the public keys by which a client recognises the vault.

The tenant's private key gives access to every account of the tenant, so only servers and
demonstrations have one. docs/spec/connection-file.md has the format.
"""

from __future__ import annotations

import bisect
import hashlib
import re
import time
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple, TypedDict
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

import msgspec
from msgspec import Meta, Struct

from quorumvault import _arguments, _pin_names
from quorumvault._io.token import NamedToken, SelfSigned
from quorumvault._log import log
from quorumvault._tracebacks import hides_secrets, methods_hide_secrets
from quorumvault._values.nodes import Endpoint
from quorumvault.errors import VaultError
from quorumvault.previous import PreviousVault, RetiredVault
from quorumvault_engines._engines import signed_share_check_keys
from quorumvault_engines.api import Bytes32, decode_binary
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import folder_of, place, read_json
from quorumvault_engines.inputs.values import parse_url
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from os import PathLike
    from pathlib import Path

    from quorumvault._io.token import Token

SCOPES: Final = "vault:restore vault:manage"
UNDO_SCOPE: Final = "vault:undo"
TOKEN_LIFETIME_S: Final = 600
"""Lifetime of a token; every request gets a new one. A vault accepts up to 24 h."""

ALGORITHMS: Final = frozenset({"EdDSA", "ES256", "RS256"})
MAX_CONNECTION_BYTES: Final = 1 << 20
MAX_RANGES: Final = 1024


class ConnectionFileError(VaultError):
    """The connection file, or a file named in it, is missing or malformed."""


class NoTenantKeyError(ConnectionFileError):
    """The connection file cannot sign tokens, as in an app."""


class ConnectionEndpoint(Struct, frozen=True):
    """The client listener of one node."""

    node: int
    seat: int
    dc: str
    url: str
    ops_url: str | None = None


class TenantSigner(Struct, frozen=True):
    """The tenant's name and key for signing tokens."""

    iss: str
    alg: str
    private_key_file: str
    kid: str | None = None


class VaultSettings(TypedDict, total=False):
    """The id and public keys by which a client recognises the vault, and the client's options."""

    cluster_id: UUID
    opaque_public_key: bytes | None
    nfd_guess: bool
    signing_keys: tuple[bytes, ...] | None


class VaultArguments(VaultSettings):
    """The settings of one vault from a connection file. It has `ca_file` or `ca_pem`."""

    endpoints: Sequence[Endpoint]
    ca_file: Path | None
    ca_pem: str | None


class ClientArguments(VaultArguments):
    """All that a client needs to reach the vaults of one account."""

    token: Token
    previous: PreviousVault | RetiredVault | None


class Connection(Struct, frozen=True):
    """The fields of the connection file that a client uses."""

    cluster_id: UUID
    name: str
    endpoints: tuple[ConnectionEndpoint, ...]
    ca_file: str | None = None
    tenant: TenantSigner | None = None
    nfd_guess: bool = True
    opaque_public_key: Bytes32 | None = None
    signing_keys: tuple[Bytes32, ...] | None = None
    ca_pem: str | None = None

    def __post_init__(self) -> None:
        if self.ca_file is None and self.ca_pem is None:
            raise ValueError("it names no authority; add `ca_file` or `ca_pem`")
        if self.signing_keys is not None:
            signed_share_check_keys(self.signing_keys)

    def listeners(self) -> tuple[Endpoint, ...]:
        """Return the nodes' addresses as the SDK's `Endpoint` objects; raises InputError."""
        return tuple(
            Endpoint(parse_url(e.url, f"endpoints[{n}].url"), node=e.node, seat=e.seat, dc=e.dc)
            for n, e in enumerate(self.endpoints)
        )

    def settings(self) -> VaultSettings:
        """Return the vault's id, public keys and options, which need no other file to be read."""
        return VaultSettings(
            cluster_id=self.cluster_id,
            opaque_public_key=self.opaque_public_key,
            nfd_guess=self.nfd_guess,
            signing_keys=self.signing_keys,
        )

    def arguments(self, folder: Path) -> VaultArguments:
        """The keyword arguments for `Vault`, `AsyncVault` and `PreviousVault`.

        Every client gets them here and passes them on whole, so that none can lose the id or a
        public key by which it recognises the vault.

        Raises:
            InputError: the endpoints or the authority cannot be used.
        """
        if not self.endpoints:
            raise InputError("it has no endpoints; list the nodes")
        endpoints, settings = self.listeners(), self.settings()
        ca_file = ca_pem = None
        if self.ca_pem is not None:
            ca_pem = _certificates_in(self.ca_pem)
        elif self.ca_file is not None:
            check_authority(ca_file := folder / self.ca_file, "ca_file")
        return {"endpoints": endpoints, "ca_file": ca_file, "ca_pem": ca_pem, **settings}


class Succession(Struct, frozen=True, forbid_unknown_fields=True):
    """A connection file for keys that move from a previous vault to the current one.

    It names or contains the connection file of each vault. For a previous vault that is switched
    off, it has only the cluster id. It shares no field with `Connection`, so that a client which
    cannot move keys refuses it.
    """

    current: str | Connection
    previous: str | Connection | None = None
    retired: UUID | None = None


class Range(Succession, frozen=True, kw_only=True):
    """One range of account hashes, and its vaults. It runs from `start` up to the next range."""

    start: str


class Ranges(Struct, frozen=True, forbid_unknown_fields=True):
    """A connection file that spreads accounts over several vaults, by ranges of their hashes."""

    ranges: Annotated[list[Range], Meta(min_length=1, max_length=MAX_RANGES)]


class Located(NamedTuple):
    """The content of a connection file, and its path."""

    connection: Connection
    path: Path

    def authority(self) -> Path:
        """Return the path of the vault's CA certificate; raises InputError if it is unusable."""
        if self.connection.ca_file is None:
            raise InputError("it has no ca_file")
        ca_file = folder_of(self.path) / self.connection.ca_file
        check_authority(ca_file, "ca_file")
        return ca_file

    def arguments(self) -> VaultArguments:
        """Return the keyword arguments for a client of this vault; raises ConnectionFileError."""
        with _errors_of(self.path):
            return self.connection.arguments(folder_of(self.path))


class Vaults(NamedTuple):
    """The current vault of one account, and the previous one from which its key may move."""

    current: Located
    previous: Located | RetiredVault | None


@methods_hide_secrets
class VaultMap:
    """Finds the vaults of any account in a connection file; raises ConnectionFileError."""

    def __init__(self, path: str | PathLike[str]) -> None:
        path = _arguments.path(path, "path")
        found, self._path = _decode(path), path
        self._starts = [0]
        self._loaded: dict[int, ConnectionFile] = {}
        if isinstance(found, Ranges):
            self._starts = _starts(found.ranges, path)
            self._vaults = [_vaults(each, path) for each in found.ranges]
        elif isinstance(found, Succession):
            self._vaults = [_vaults(found, path)]
        else:
            self._vaults = [Vaults(Located(found, path), None)]

    @property
    def has_ranges(self) -> bool:
        """Whether the file spreads accounts over several vaults."""
        return len(self._vaults) > 1

    def vaults(self, account: str) -> Vaults:
        """Return the account's current and previous vault, without reading the tenant's key."""
        return self._vaults[self._range_of(account)]

    def ranges(self) -> dict[int, Vaults]:
        """The vaults of each range, by its start. A file without ranges has only the start 0."""
        return dict(zip(self._starts, self._vaults, strict=True))

    def client(
        self, account: str | None, token: Token | None, previous_token: Token | None
    ) -> ClientArguments:
        """Return the arguments of `Vault` for one account.

        Without `token`, the tenant's key signs the account's tokens.
        """
        if token is None:
            if account is None or previous_token is not None:
                raise ValueError("give a token, or only the account if the file has a tenant key")
            return self.load(account).client(account)
        if account is None and self.has_ranges:
            raise ValueError("the connection file has ranges: give the account's name too")
        current, old = self._vaults[self._range_of(account)]
        if account is not None:
            token = NamedToken(token, str(account))
        if not isinstance(old, Located):
            return {**current.arguments(), "token": token, "previous": old}
        if previous_token is None:
            raise ValueError("the connection file names a previous vault: give previous_token too")
        previous = PreviousVault(**old.arguments(), token=previous_token)
        return {**current.arguments(), "token": token, "previous": previous}

    def load(self, account: str | None) -> ConnectionFile:
        """Load the account's vaults with the tenant's keys.

        All accounts of one range get the same object.
        """
        number = self._range_of(account)
        if number not in self._loaded:
            current, previous = self._vaults[number]
            self._loaded.setdefault(number, _with_key(*current, previous, self))
        return self._loaded[number]

    def _range_of(self, account: str | None) -> int:
        if not self.has_ranges:
            return 0
        if account is None:
            raise _not_one_vault(self._path)
        name = _arguments.text(account, "account").encode(errors="surrogatepass")
        digest = hashlib.sha256(name).digest()
        return bisect.bisect_right(self._starts, int.from_bytes(digest[:2])) - 1


@methods_hide_secrets
class ConnectionFile:
    """A connection file that is loaded with the tenant's private key, and so can sign tokens."""

    _jwk: dict[str, Any] | None = None

    def __init__(
        self,
        connection: Connection,
        tenant: TenantSigner,
        folder: Path,
        private_key: str,
        previous: ConnectionFile | RetiredVault | None,
        vault_map: VaultMap | None,
    ) -> None:
        self.cluster_id = connection.cluster_id
        self.settings = connection.settings()
        self.arguments = connection.arguments(folder)
        self.issuer = tenant.iss
        self._tenant = tenant
        self.ca_file = self.arguments["ca_file"]
        self.endpoints = self.arguments["endpoints"]
        self.previous = previous
        self.map = vault_map
        self._connection = connection
        self._private_key = private_key

    def token(self, account: str, *, auth_time: int | None = None, may_undo: bool = False) -> str:
        """Sign a token for an account whose user signed in at `auth_time`, by default now.

        `may_undo` adds the scope `vault:undo`. Never give such a token to a user's device.
        """
        changes: dict[str, object] = {} if auth_time is None else {"auth_time": auth_time}
        if may_undo:
            changes["scope"] = f"{SCOPES} {UNDO_SCOPE}"
        return self._token(account, changes)

    def _token(self, account: str, changes: dict[str, object]) -> str:
        now, tenant = int(time.time()), self._tenant
        claims = {
            "iss": tenant.iss,
            "sub": _arguments.text(account, "account"),
            "aud": self._connection.name,
            "iat": now,
            "auth_time": now,
            "exp": now + TOKEN_LIFETIME_S,
            "scope": SCOPES,
            "device": "primary",
            **changes,
        }
        headers = None if tenant.kid is None else {"kid": tenant.kid}

        import jwt  # noqa: PLC0415 - slow to import; backups with 64 digits need no token

        from quorumvault._jwk import private_jwk  # noqa: PLC0415 - it imports jwt

        self._jwk = self._jwk or private_jwk(self._private_key, tenant.alg)
        return jwt.encode(claims, jwt.PyJWK(self._jwk), algorithm=tenant.alg, headers=headers)

    def previous_for(self, account: str) -> PreviousVault | RetiredVault | None:
        """Return how to reach the old vault from which the account's key moves; None if none."""
        old = self.previous
        if not isinstance(old, ConnectionFile):
            return old
        return PreviousVault(**old.arguments, token=SignedToken(old, account))

    def client(self, account: str) -> ClientArguments:
        """Return the arguments of `Vault` for one account, with tokens that this file signs."""
        token = SignedToken(self, account)
        return {**self.arguments, "token": token, "previous": self.previous_for(account)}


@dataclass(frozen=True, slots=True)
class SignedToken(SelfSigned):
    """A callable that signs a new token for one account with a connection file's tenant key.

    It keeps the file, so that tokens for other accounts can be signed too.
    """

    file: ConnectionFile
    account: str

    def __post_init__(self) -> None:
        if not _arguments.text(self.account, "account"):
            raise ValueError("account must not be empty")

    def __call__(self) -> str:
        """Sign a new token."""
        return self.file.token(self.account)

    def with_undo(self) -> Token:
        """Return a token function whose tokens also have the scope `vault:undo`."""
        return partial(self.file.token, self.account, may_undo=True)


@hides_secrets
def load(path: str | PathLike[str], account: str | None = None) -> ConnectionFile:
    """Read a connection file and the tenant's private keys; a file with ranges needs `account`.

    Raises:
        ConnectionFileError: names the file and what is wrong.

    """
    return VaultMap(path).load(account)


@hides_secrets
def load_as(path: str | PathLike[str], tenant: TenantSigner) -> ConnectionFile:
    """Load the file of one vault with another tenant's key; raises ConnectionFileError."""
    path = _arguments.path(path, "path")
    return _with_key(msgspec.structs.replace(read(path), tenant=tenant), path)


def _starts(ranges: list[Range], path: Path) -> list[int]:
    starts: list[int] = []
    for number, each in enumerate(ranges):
        where = f"the connection file {path}: ranges[{number}].start"
        if not re.fullmatch("[0-9a-fA-F]{4}", each.start):
            raise ConnectionFileError(f'{where} must be four hexadecimal digits, such as "8000"')
        start = int(each.start, 16)
        if not starts and start != 0:
            raise ConnectionFileError(f'{where} must be "0000", or some accounts have no vault')
        if starts and start <= starts[-1]:
            raise ConnectionFileError(f"{where} must be above the one before; sort the ranges")
        starts.append(start)
    return starts


def _vaults(found: Succession, path: Path) -> Vaults:
    current = _located(found.current, path)
    previous: Located | RetiredVault
    if found.previous is not None and found.retired is None:
        previous = _located(found.previous, path)
        previous_id = previous.connection.cluster_id
    elif found.previous is None and found.retired is not None:
        previous, previous_id = RetiredVault(found.retired), found.retired
    elif found.previous is None and isinstance(found, Range):
        return Vaults(current, None)
    else:
        raise ConnectionFileError(
            f"the connection file {path} needs either `previous` or `retired`"
        )
    if previous_id == current.connection.cluster_id:
        raise ConnectionFileError(f"the connection file {path} names one vault twice; correct it")
    return Vaults(current, previous)


def _located(vault: str | Connection, path: Path) -> Located:
    if isinstance(vault, Connection):
        return Located(vault, path)
    return Located(read(folder_of(path) / vault), folder_of(path) / vault)


def read(path: str | PathLike[str]) -> Connection:
    """Read the connection file of one vault, without its keys; raises ConnectionFileError."""
    path = _arguments.path(path, "path")
    found = _decode(path)
    if not isinstance(found, Connection):
        raise _not_one_vault(path)
    return found


def _not_one_vault(path: Path) -> ConnectionFileError:
    return ConnectionFileError(
        f"the connection file {path} names two vaults or more; give the file of one of them"
    )


def _decode(path: Path) -> Connection | Succession | Ranges:
    try:
        plain = read_json(path, "the connection file", MAX_CONNECTION_BYTES)
        _warn_of_misspelt_pins(plain, path)
        if isinstance(plain, dict) and "ranges" in plain:
            return msgspec.convert(plain, Ranges, dec_hook=decode_binary)
        if isinstance(plain, dict) and "current" in plain:
            return msgspec.convert(plain, Succession, dec_hook=decode_binary)
        return msgspec.convert(plain, Connection, dec_hook=decode_binary)
    except InputError as error:
        raise ConnectionFileError(str(error)) from error
    except ValueError as error:
        cause = printable(str(error))
        raise ConnectionFileError(f"the connection file {path} is malformed: {cause}") from error


def _warn_of_misspelt_pins(plain: object, path: Path) -> None:
    """Log a warning for each field of a vault's entry that looks like a misspelt pin."""
    if isinstance(plain, list):
        for each in plain:
            _warn_of_misspelt_pins(each, path)
    elif isinstance(plain, dict):
        for meant, name in _pin_names.misspelt(plain).items():
            log.warning(
                "The connection file %s has the unknown field %.60r, which protects nothing;"
                " rename it to %s.",
                path,
                name,
                meant,
            )
        _warn_of_misspelt_pins([plain.get(key) for key in ("ranges", "current", "previous")], path)


def _with_key(
    connection: Connection,
    path: Path,
    previous: Located | RetiredVault | None = None,
    vault_map: VaultMap | None = None,
) -> ConnectionFile:
    if connection.tenant is None:
        raise NoTenantKeyError(
            f"the connection file {path} has no tenant key to make tokens with;"
            " give a token of the account"
        )
    if connection.tenant.alg not in ALGORITHMS:
        raise ConnectionFileError(
            f"the connection file {path} names the algorithm {connection.tenant.alg!r};"
            f" known are {', '.join(sorted(ALGORITHMS))}"
        )
    folder, tenant = folder_of(path), connection.tenant
    with _errors_of(path):
        key = _signing_key(folder / tenant.private_key_file, tenant.alg)
        old = _with_key(*previous) if isinstance(previous, Located) else previous
        return ConnectionFile(connection, tenant, folder, key, old, vault_map)


@contextmanager
def _errors_of(path: Path) -> Iterator[None]:
    try:
        yield
    except InputError as error:
        raise ConnectionFileError(f"the connection file {path}: {error}") from error


def authority_of(arguments: VaultArguments) -> str:
    """The certificates that these arguments trust, in PEM and without any other text."""
    from quorumvault_engines.inputs import keys  # noqa: PLC0415 - slow to import

    if arguments["ca_file"] is None:
        return arguments["ca_pem"] or ""
    return keys.read_certificates_pem(arguments["ca_file"], "ca_file")


def _certificates_in(text: str) -> str:
    from quorumvault_engines.inputs import keys  # noqa: PLC0415 - slow to import

    return keys.parse_certificates_pem(text, "ca_pem")


def check_authority(path: Path, what: str) -> None:
    """Raise InputError unless the file has a certificate, and can be read again for TLS."""
    from quorumvault_engines.inputs import keys  # noqa: PLC0415 - slow to import

    keys.read_certificates(path, what)
    if not path.is_file():
        raise InputError(f"{place(path, what)} is read more than once; give a file, not a pipe")


def _signing_key(path: Path, alg: str) -> str:
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa  # noqa: PLC0415 - slow

    from quorumvault_engines.inputs import keys  # noqa: PLC0415 - slow to import

    what = "tenant.private_key_file"
    key = keys.read_private_key(path, what)
    fits = {
        "EdDSA": isinstance(key, ed25519.Ed25519PrivateKey),
        "ES256": isinstance(key, ec.EllipticCurvePrivateKey) and key.curve.name == "secp256r1",
        "RS256": isinstance(key, rsa.RSAPrivateKey),
    }
    if not fits[alg]:
        raise InputError(
            f"{place(path, what)} does not fit tenant.alg {alg} (EdDSA takes Ed25519, ES256 P-256,"
            " RS256 RSA); correct one of the two"
        )
    return keys.private_pem(key).decode()
