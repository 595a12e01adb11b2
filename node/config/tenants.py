"""The `[[tenants]]` of a configuration: who signs tokens, and what their claims mean.

A record id is computed from the tenant's name and the account. So an issuer has one name and one
mapping of claims, whichever of its keys signed the token: otherwise a user had two records.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final, Literal
from urllib.parse import urlsplit

from msgspec import Meta, Struct

from cluster.state_machine.record import MAX_LIMIT
from node.config.files import ConfigError, absolute, read_file
from node.config.public_keys import (
    ALGORITHMS,
    DEFAULT_RSA_ALGORITHM,
    Algorithm,
    DroppedKey,
    ParsedKeys,
    RsaAlgorithm,
    TokenKey,
    load_key_set,
    load_public_key,
)
from quorumvault_engines.api import LARGEST_TOKEN_BYTES
from quorumvault_engines.inputs.keys import read_certificates_pem

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

MAX_TOKEN_BYTES: Final = 4096
MAX_LIFETIME_S: Final = 86_400
"""The default limits for a token's size (MAX_TOKEN_BYTES) and for its lifetime."""

_Text = Annotated[str, Meta(min_length=1, max_length=255)]
_Texts = _Text | Annotated[tuple[_Text, ...], Meta(min_length=1, max_length=16)]
_Scopes = Annotated[frozenset[Literal["vault:restore", "vault:manage"]], Meta(min_length=1)]
ClaimPath = tuple[str, ...]
"""The name of a claim; several names lead into nested objects."""


class TenantTable(Struct, frozen=True, forbid_unknown_fields=True):
    """One `[[tenants]]` as it is written (docs/apps/tokens.md)."""

    iss: _Texts
    """The accepted values of the claim `iss`. If you give a list, also set `name`. **All issuers in
    a list share their accounts.**"""
    name: _Text | None = None
    """The tenant's name; by default its `iss`. **It is part of every account's identity, so never
    change it.**"""
    public_key_file: str | None = None
    """One public key that verifies tokens."""
    alg: Algorithm | None = None
    """The key's algorithm; required with `public_key_file`. An RSA key must have at least 2,048
    bits."""
    kid: _Text | None = None
    """The key id of `public_key_file`. Several keys of one issuer need different ids."""
    jwks_file: str | None = None
    """A file with a JWK Set."""
    jwks_url: Annotated[str, Meta(max_length=2048)] | None = None
    """The HTTPS URL of a JWK Set."""
    jwks_ca_file: str | None = None
    """The CAs to trust for `jwks_url` instead of the system's."""
    jwks_rsa_alg: RsaAlgorithm | None = None
    """The algorithm of the RSA keys to which the JWK Set gives no `alg`, or several; by default
    `RS256`."""
    audience: _Texts | None = None
    """The accepted audiences; by default the name of the vault."""
    audience_claim: _Texts | None = None
    """The claim with the audience; by default `aud`. If you set `audience_claim`, also set
    `audience`."""
    account_claim: _Texts = "sub"
    """The claim that names the account."""
    abandon_name: _Text | None = None
    """The former `name`. It [confirms a change](docs/operate/configure.md#rename-a-tenant) that
    hides all existing accounts."""
    abandon_account_claim: _Texts | None = None
    """The former `account_claim`. It confirms a change in the same way."""
    integer_account: bool = False
    """Accept an integer as the account, and treat it as a string of digits."""
    scope_claim: _Texts | None = None
    """The claim with the scopes; by default `scope`."""
    restore_scope: _Text | None = None
    """The issuer's name for the scope `vault:restore`."""
    manage_scope: _Text | None = None
    """The issuer's name for the scope `vault:manage`."""
    grant: _Scopes | None = None
    """Scopes to grant to every valid token, whatever it was issued for."""
    allow_undo: bool = False
    """Accept the scope `vault:undo`, which brings a deleted key back. Set it only for a key of the
    tenant's own backend, and never for an issuer at which users choose their scopes."""
    device_claim: _Texts | None = None
    """The claim that marks the user's primary device; by default `device`. The vault refuses a
    token unless this claim is `primary`."""
    any_device: bool = False
    """Do not check the device claim."""
    max_token_bytes: Annotated[int, Meta(ge=1024, le=LARGEST_TOKEN_BYTES)] = MAX_TOKEN_BYTES
    """The largest accepted token."""
    max_lifetime_s: Annotated[int, Meta(ge=60, le=30 * 86_400)] = MAX_LIFETIME_S
    """The longest accepted time from `iat` to `exp`."""
    auth_time_claim: _Texts = "auth_time"
    """The claim with the time of the user's sign-in. It cannot be `iat` or `nbf`, because each
    refreshed token would then count as a new sign-in."""
    max_auth_age_s: Annotated[int, Meta(ge=60, le=365 * 86_400)] | None = None
    """Guessing, registering and deleting are allowed only within this many seconds of the user's
    sign-in. This limits the harm of a [stolen token](docs/apps/tokens.md#stolen-tokens).
    `cluster create` writes 600. A table without this key has no such limit."""
    guesses_per_sign_in: Annotated[int, Meta(ge=2, le=MAX_LIMIT)] | None = None
    """The number of wrong guesses after which the user must sign in again. `cluster create`
    writes 3. A table without this key has no such limit."""


@dataclass(frozen=True, slots=True)
class ClaimRules:
    """Which claims of an issuer's tokens hold the account, scopes, device and audience.

    It also has the rules by which the vault accepts their values.
    """

    audiences: tuple[str, ...] = ()
    """The accepted audiences. If it is empty, the audience must be the name of the cluster."""
    account: ClaimPath = ("sub",)
    scope: ClaimPath = ()
    """The claim with the scopes, whose value is a string or a list. If it is empty, the claim
    `scope` is used."""
    restore_scope: str | None = None
    manage_scope: str | None = None
    grant: frozenset[str] = frozenset()
    """Scopes that every valid token has."""
    device: ClaimPath = ("device",)
    """The claim that marks the primary device. If it is empty, any device is accepted."""
    audience: ClaimPath = ("aud",)
    integer_account: bool = False
    """An integer names the same account as the string of its decimal digits."""
    max_token_bytes: int = MAX_TOKEN_BYTES
    max_lifetime_s: int = MAX_LIFETIME_S
    auth_time: ClaimPath = ("auth_time",)


@dataclass(frozen=True, slots=True)
class SignInLimits:
    """What the tokens of one sign-in may do; None: no limit."""

    max_auth_age_s: int | None = None
    guesses_per_sign_in: int | None = None

    @property
    def enabled(self) -> bool:
        """Whether tokens need the claim `auth_time`."""
        return self.max_auth_age_s is not None or self.guesses_per_sign_in is not None


@dataclass(frozen=True, slots=True)
class KeySetUrl:
    """Where an issuer publishes its keys."""

    url: str
    authorities: str | None = None
    """Certificates (PEM) to trust instead of those of the system."""
    rsa_alg: RsaAlgorithm | None = None
    """The setting `jwks_rsa_alg`."""


@dataclass(frozen=True, slots=True)
class Tenant:
    """One `[[tenants]]`, validated; tables with the same name share their accounts."""

    name: str
    issuers: tuple[str, ...]
    keys: tuple[TokenKey, ...] | KeySetUrl
    claims: ClaimRules = ClaimRules()
    limits: SignInLimits = SignInLimits()
    dropped_keys: tuple[DroppedKey, ...] = ()
    """The signing keys of its `jwks_file` that are not used."""
    abandon_name: str | None = None
    abandon_account_claim: ClaimPath = ()
    """With `abandon_name`, the former values by which the operator confirms a change
    (`node.config.account_names`)."""
    allow_undo: bool = False


def resolve_tenants(path: Path, tables: Sequence[TenantTable]) -> tuple[Tenant, ...]:
    """Validate the tables of the file at `path`, and read their files; fetches nothing.

    Raises:
        ConfigError: one line.

    """
    tenants: list[Tenant] = []
    for number, table in enumerate(tables):
        try:
            limits = SignInLimits(table.max_auth_age_s, table.guesses_per_sign_in)
            name, source = _name(table), _keys(path, table)
            keys, dropped = (source, ()) if isinstance(source, KeySetUrl) else source
            tenant = Tenant(
                name,
                _tuple(table.iss),
                keys,
                _rules(table),
                limits,
                dropped,
                table.abandon_name,
                _tuple(table.abandon_account_claim),
                table.allow_undo,
            )
            for earlier in zip(tables, tenants, strict=False):
                _check_together(table, tenant, *earlier)
        except ValueError as error:
            where = f"tenants[{number}] ({table.name or _tuple(table.iss)[0]!r})"
            raise ConfigError(f"configuration {path}: {where} {error}") from None
        tenants.append(tenant)
    return tuple(tenants)


def _tuple(value: str | tuple[str, ...] | None) -> tuple[str, ...]:
    return (value,) if isinstance(value, str) else value or ()


def _name(table: TenantTable) -> str:
    if table.name is not None:
        return table.name
    if isinstance(table.iss, str):
        return table.iss
    raise ValueError(
        "has a list as iss and needs a name; if it has accounts, set name to the iss that it had. "
        "All issuers in a list share their accounts, so give another app a table of its own"
    )


def _keys(path: Path, table: TenantTable) -> ParsedKeys | KeySetUrl:
    if table.jwks_ca_file is not None and table.jwks_url is None:
        raise ValueError("has jwks_ca_file without jwks_url; remove it")
    if table.public_key_file is None and (table.alg or table.kid):
        raise ValueError(
            "has alg or kid without public_key_file; the keys of a set have their own, and "
            "jwks_rsa_alg gives an algorithm to RSA keys that have none"
        )
    match table.public_key_file, table.jwks_file, table.jwks_url:
        case str(file), None, None:
            if table.alg is None:
                names = ", ".join(ALGORITHMS)
                raise ValueError(f"has public_key_file without alg; add one of {names}")
            if table.jwks_rsa_alg is not None:
                raise ValueError("has jwks_rsa_alg with public_key_file, which uses alg; remove it")
            key = load_public_key(absolute(path, file), table.alg)
            return ParsedKeys((TokenKey(table.kid, table.alg, key),))
        case None, str(file), None:
            return load_key_set(absolute(path, file), table.jwks_rsa_alg)
        case None, None, str(url):
            if not _is_https(url):
                raise ValueError("needs a jwks_url of the form https://host/path, without a user")
            if table.jwks_ca_file is None:
                return KeySetUrl(url, None, table.jwks_rsa_alg)
            ca = absolute(path, table.jwks_ca_file)
            authorities = read_file(read_certificates_pem, ca, "jwks_ca_file")
            return KeySetUrl(url, authorities, table.jwks_rsa_alg)
        case _:
            raise ValueError("needs exactly one of public_key_file, jwks_file and jwks_url")


def _is_https(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_host = bool(parts.hostname) and parts.port != 0 and parts.username is None
    except ValueError:
        return False
    return parts.scheme == "https" and has_host and url.isprintable() and " " not in url


def _rules(table: TenantTable) -> ClaimRules:
    if table.any_device and table.device_claim:
        raise ValueError("has both any_device and device_claim; remove one")
    if table.audience_claim and not table.audience:
        raise ValueError("has audience_claim without audience; add the values to accept")
    if _tuple(table.auth_time_claim) in {("iat",), ("nbf",)}:
        raise ValueError(
            "has an auth_time_claim that changes with every refreshed token, which defeats the "
            "sign-in limits; have the issuer add a claim with the time of the sign-in"
        )
    return ClaimRules(
        audiences=_tuple(table.audience),
        account=_tuple(table.account_claim),
        scope=_tuple(table.scope_claim),
        restore_scope=table.restore_scope,
        manage_scope=table.manage_scope,
        grant=table.grant or frozenset(),
        device=() if table.any_device else _tuple(table.device_claim or "device"),
        audience=_tuple(table.audience_claim or "aud"),
        integer_account=table.integer_account,
        max_token_bytes=table.max_token_bytes,
        max_lifetime_s=table.max_lifetime_s,
        auth_time=_tuple(table.auth_time_claim),
    )


def _check_together(
    table: TenantTable, tenant: Tenant, other_table: TenantTable, other: Tenant
) -> None:
    if tenant.name == other.name and tenant.limits != other.limits:
        raise ValueError(
            "shares its accounts with an earlier table; give both the same max_auth_age_s and "
            "guesses_per_sign_in"
        )
    if set(tenant.issuers).isdisjoint(other.issuers):
        return
    if (tenant.name, tenant.claims) != (other.name, other.claims):
        raise ValueError(
            "shares an iss with an earlier table, but one issuer is one tenant, with one key for "
            "each user. Give two apps two issuers and two names, or each could delete the other's "
            "keys. If both tables are for the same accounts, give both the same name and claims, "
            "and the same max_token_bytes and max_lifetime_s"
        )
    if table.public_key_file and other_table.public_key_file and table.kid == other_table.kid:
        raise ValueError(f"appears twice with kid {table.kid!r}; give each of its keys another kid")
    _check_algorithms(table, tenant, other_table, other)


def _check_algorithms(
    table: TenantTable, tenant: Tenant, other_table: TenantTable, other: Tenant
) -> None:
    """Two tables of an issuer must not give two algorithms to one key."""
    settings = {
        each.jwks_rsa_alg or DEFAULT_RSA_ALGORITHM
        for each in (table, other_table)
        if each.public_key_file is None
    }
    if len(settings) > 1:
        raise ValueError("shares an iss with an earlier table; give both the same jwks_rsa_alg")
    if isinstance(tenant.keys, KeySetUrl) or isinstance(other.keys, KeySetUrl):
        return
    if any(key.conflicts_with(earlier) for key in tenant.keys for earlier in other.keys):
        raise ValueError(
            "has a key of an earlier table with another algorithm; make a new key for the new "
            "algorithm"
        )
