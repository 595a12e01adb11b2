"""Checks the tenants' keys and limits, and a sample token, with the code that a node uses.

A token is a secret, and its account is private (I11). So findings show only the token's algorithm,
key id, issuer, audience and lifetime, and the names of its claims.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

import jwt

from node.api import sign_in
from node.api.key_sets import Fetched, FetchError, KeySetCopies, fetch
from node.api.tokens import Scope, Tokens
from node.config.public_keys import DEFAULT_RSA_ALGORITHM, NO_USABLE_KEY, reasons
from node.config.tenants import KeySetUrl
from node.monitoring.untrusted import cut
from node.problems import Problem
from quorumvault_admin.doctor.judge import fail, ok, warn
from quorumvault_admin.probe import ISSUER

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from node.api.tokens import Caller
    from node.config.tenants import Tenant
    from quorumvault_admin.doctor.facts import Finding

SAMPLE: Final = "sample token"
_WITHOUT_USERS: Final = (ISSUER, "demo")
"""The tenants that have no real users: that of the probe, and that of the demo and the Compose
stack."""


def examine(
    tenants: Sequence[Tenant],
    vault_name: str,
    token: str | None = None,
    clock: Callable[[], float] = time.time,
) -> list[Finding]:
    """Fetch and check the keys of all tenants, and check `token` against its issuer's tenant."""
    urls = {each.keys for each in tenants if isinstance(each.keys, KeySetUrl)}
    fetched = {url: _fetch(url, clock) for url in urls}
    findings = [found for each in tenants for found in _key_set(each, fetched)]
    if token is not None:
        findings += _sample(token, tenants, vault_name, fetched, clock())
    return findings


def sign_in_limits(tenants: Sequence[Tenant]) -> list[Finding]:
    """Name the tenants that lack a sign-in limit.

    This is not a warning, because a tenant whose tokens lack the claim `auth_time` could never get
    rid of it.
    """
    names = dict.fromkeys(
        each.name
        for each in tenants
        if each.name not in _WITHOUT_USERS
        and not (each.limits.max_auth_age_s and each.limits.guesses_per_sign_in)
    )
    if not names:
        return []
    found = (
        f"one or both are missing for {', '.join(map(repr, names))}, so one stolen token can "
        "destroy its user's key. If --token-file shows that the tokens have auth_time, add "
        "max_auth_age_s = 600 and guesses_per_sign_in = 3 to the table (docs/apps/tokens.md)"
    )
    return [ok("sign-in limits", found)]


def _fetch(source: KeySetUrl, clock: Callable[[], float]) -> Fetched:
    try:
        return asyncio.run(fetch(source, clock))[1]
    except FetchError as error:
        return Fetched(failure=error.failure)


def _key_set(tenant: Tenant, fetched: dict[KeySetUrl, Fetched]) -> list[Finding]:
    """Check the key set (JWKS) with which a tenant's tokens are verified.

    A failure is only a warning, because the node can start without these keys.
    """
    check, source = f"keys of tenant {tenant.name}", tenant.keys
    if isinstance(source, KeySetUrl):
        keys, _, failure, dropped = fetched[source]
        if failure and failure.cause == NO_USABLE_KEY:
            found = "; ".join(filter(None, (f"{source.url} {failure.text}", reasons(dropped))))
            return [warn(check, found, "add such a key at the issuer")]
        if failure:
            step = "check DNS, the firewall and the issuer"
            if failure.needs_repair:
                step = "correct jwks_url or jwks_ca_file, or what the issuer publishes"
            return [warn(check, f"{source.url} {failure.text}", step)]
        where = f"at {source.url}"
    else:
        keys, dropped, where = source, tenant.dropped_keys, "in jwks_file"
    counts = Counter(key.alg for key in keys)
    usable = f"{len(keys)} {where} ({', '.join(f'{n} for {alg}' for alg, n in counts.items())})"
    findings = []
    if dropped:
        step = "make sure that the issuer signs the vault's tokens with none of these keys"
        findings.append(warn(check, f"{usable}; not used: {reasons(dropped)}", step))
    if any(key.alg_is_assumed for key in keys):
        found = (
            f"{usable}; an RSA key names no alg, so its tokens are refused unless the issuer signs "
            f"with {DEFAULT_RSA_ALGORITHM}"
        )
        step = "set jwks_rsa_alg to the alg of the issuer's tokens, which --token-file shows"
        findings.append(warn(check, found, step))
    return findings or ([ok(check, usable)] if isinstance(source, KeySetUrl) else [])


def _sample(
    token: str,
    tenants: Sequence[Tenant],
    vault_name: str,
    fetched: dict[KeySetUrl, Fetched],
    now: float,
) -> list[Finding]:
    header, claims = _unverified(token)
    findings = []
    issued, expires = _seconds(claims.get("iat")), _seconds(claims.get("exp"))
    if issued is not None and expires is not None and issued < expires <= now:
        found = f"it expired {now - expires:.0f} s ago, so it is checked as if it were new"
        findings.append(warn(SAMPLE, found, "if the token is new, check the clocks"))
        now = issued
    key_sets = KeySetCopies(lambda _: None, lambda: now)
    key_sets.adopt(tenants)
    for url, each in fetched.items():
        key_sets.update(url, each._replace(at=now))
    tokens = Tokens(tenants, vault_name, lambda *_: b"", lambda: now, key_sets.by_url)
    summary = _summary(header, claims)
    try:
        caller = tokens.caller(f"Bearer {token}", frozenset(Scope))
    except Problem as problem:
        return [*findings, _refusal(summary, problem.cause, problem.next_step)]
    return [*findings, _accepted(caller, summary, now)]


def _accepted(caller: Caller, summary: str, now: float) -> Finding:
    """Return the finding for a valid token, after checking that its sign-in is recent enough."""
    reason = sign_in.why_not_recent(caller, now)
    if reason == "missing":
        return _refusal(summary, *sign_in.explain(caller, reason))
    scopes = " and ".join(sorted(caller.scopes))
    found = f"{summary}; tenant {caller.tenant} accepts it for {scopes}"
    if reason is not None:
        return warn(SAMPLE, found, "; ".join(sign_in.explain(caller, reason)))
    return ok(SAMPLE, found)


def _refusal(summary: str, cause: str, step: str) -> Finding:
    return fail(SAMPLE, f"{summary}; a node refuses it: {cause}", step)


def _unverified(token: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """The header and the claims; both are empty if the token is no JWT."""
    try:
        parsed = jwt.decode_complete(token, options={"verify_signature": False})
    except (jwt.InvalidTokenError, ValueError, RecursionError):
        return {}, {}
    return parsed["header"], parsed["payload"]


def _seconds(value: object) -> float | None:
    return value if isinstance(value, int | float) and 0 <= value < 2**53 else None


def _summary(header: dict[str, Any], claims: dict[str, Any]) -> str:
    """Describe a token with the details that an operator needs to correct the tenant's settings."""
    shown = {name: header.get(name) for name in ("alg", "kid")}
    shown |= {name: claims.get(name) for name in ("iss", "aud")}
    parts = [f"{name} {cut(repr(value))}" for name, value in shown.items() if value is not None]
    issued, expires = _seconds(claims.get("iat")), _seconds(claims.get("exp"))
    if issued is not None and expires is not None:
        parts.append(f"a lifetime of {expires - issued:.0f} s")
    parts.append(f"the claims {cut(' '.join(sorted(claims)))}" if claims else "no readable claims")
    return f"it has {', '.join(parts)}"
