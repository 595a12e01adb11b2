"""The settings of node.toml that must be equal on all nodes, because a client may ask any of them.

They include all that decides whom a node believes, but not the keys that it has fetched. Nodes
report a digest of each, which shows no value. Nodes of two versions compare the digests that both
report, so a setting whose encoding changes needs a new name. A difference blocks nothing.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.transport.chains import authorities_of
from node.config.public_keys import DEFAULT_RSA_ALGORITHM, RSA_ALGORITHMS
from node.config.tenants import ClaimRules, KeySetUrl

if TYPE_CHECKING:
    from collections.abc import Iterable

    from node.config.node_toml import NodeConfig
    from node.config.tenants import Tenant

SECRET_DIGITS: Final = 4
"""The number of hex digits in a digest of secrets. It is so short that one wrong guess in 65,536
matches too, so an attacker cannot use it to confirm a guess."""
MAX_CACHED: Final = 1024
"""Enough for 500 tenants with their own CAs, so that a reload parses only the changed ones."""


def digests(config: NodeConfig, authorities: tuple[x509.Certificate, ...]) -> dict[str, str]:
    """A digest for each setting. `authorities` are the CAs in use, from `tls.ca_file`.

    File names, the order of tables, and the addresses of sinks and webhooks may differ.
    """
    issuers = [(each.name, iss, each) for each in config.tenants for iss in each.issuers]
    sources = [(iss, each.keys) for _, iss, each in issuers if isinstance(each.keys, KeySetUrl)]
    settings: dict[str, Iterable[object]] = {
        "tenants": ((name, iss) for name, iss, _ in issuers),
        "token claims": ((iss, _claims(each.claims)) for _, iss, each in issuers),
        "token keys": (
            (iss, key.kid, key.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))
            for _, iss, each in issuers
            if isinstance(each.keys, tuple)
            for key in each.keys
        ),
        "token algorithms": (
            (iss, kid, alg) for _, iss, each in issuers for kid, alg in _rsa_choices(each)
        ),
        "sign-in limits": ((iss, each.limits) for _, iss, each in issuers if each.limits.enabled),
        "allow_undo": ((iss, _key_names(each)) for _, iss, each in issuers if each.allow_undo),
        "clients.origins": config.clients.origins,
        "subscriptions": ((each.tenant, bool(each.webhook)) for each in config.subscriptions),
        "CAs of tls.ca_file": [_trust(authorities)],
        "jwks_url": ((iss, _address(each.url)) for iss, each in sources),
        "CAs of jwks_ca_file": (
            (iss, _trust(each.authorities)) for iss, each in sources if each.authorities
        ),
    }
    tokens = ((each.tenant, token) for each in config.subscriptions for token in each.tokens)
    found = {name: _digest(values) for name, values in settings.items()}
    return found | {"subscription tokens": _digest(tokens)[:SECRET_DIGITS]}


@lru_cache(maxsize=MAX_CACHED)
def _trust(authorities: tuple[x509.Certificate, ...] | str) -> str:
    """Return a digest of the keys that a node trusts through these CAs, which may be PEM text.

    The digest stays the same if a CA is issued again with the same key, or if a site adds its own
    intermediate CA, because neither makes the node trust anybody new.
    """
    if isinstance(authorities, str):
        authorities = tuple(x509.load_pem_x509_certificates(authorities.encode()))
    try:
        roots = [each for each in authorities if each.issuer == each.subject]
        return _digest(
            each.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
            for each in authorities
            if each in roots or not authorities_of(each, authorities, roots)
        )
    except (UnsupportedAlgorithm, ValueError, x509.DuplicateExtension):
        # OpenSSL accepts more certificates than this library can parse.
        return _digest(each.public_bytes(Encoding.DER) for each in authorities)


def _address(url: str) -> object:
    parts = urlsplit(url)
    return parts.hostname, parts.port or 443, parts.path or "/", parts.query


def _key_names(tenant: Tenant) -> object:
    """Return the table's key ids or its JWKS address, which tell an issuer's tables apart."""
    keys = tenant.keys
    return sorted(key.kid or "" for key in keys) if isinstance(keys, tuple) else _address(keys.url)


def _claims(rules: ClaimRules) -> object:
    """Return the claim rules in the form that is hashed.

    The default `auth_time_claim` is omitted, so that the digest equals that of release 0.10.0.
    """
    fields = msgspec.to_builtins(rules, order="sorted")
    if rules.auth_time == ClaimRules().auth_time:
        del fields["auth_time"]
    return fields


def _rsa_choices(tenant: Tenant) -> list[tuple[str | None, str]]:
    """Return the id and algorithm of each RSA key that does not use the default algorithm.

    The algorithm of any other key follows from the key itself.
    """
    keys = tenant.keys
    found = [(k.kid, k.alg) for k in keys] if isinstance(keys, tuple) else [(None, keys.rsa_alg)]
    return [(kid, a) for kid, a in found if a in RSA_ALGORITHMS and a != DEFAULT_RSA_ALGORITHM]


def _digest(values: Iterable[object]) -> str:
    lines = sorted({msgspec.json.encode(each, order="sorted") for each in values})
    return hashlib.sha256(b"\n".join(lines)).hexdigest()[:16]
