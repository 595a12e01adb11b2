"""Verifies bearer tokens with the tenants' keys and mappings of claims (docs/apps/tokens.md).

The token does not choose how it is verified: the algorithm belongs to the tenant's key, `none` is
not accepted, and `kid` only selects among the tenant's keys. Errors name the claim and who must
act, but never a claim's value (I11). The clock is used for the age of tokens only (I10).
"""

from __future__ import annotations

import math
import time
from collections import OrderedDict
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Final

import jwt

from node.api.next_steps import APP_RENEWS, renew_or_repair, repair, repair_or_weaken
from node.config.public_keys import ALGORITHMS, RSA_ALGORITHMS, algorithm_named
from node.config.tenants import MAX_TOKEN_BYTES, KeySetUrl, SignInLimits
from node.problems import Code, Problem
from quorumvault_engines._engines import enc_sha256
from quorumvault_engines.identifiers import is_probe

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from node.api.key_sets import Failure, KeySet
    from node.config.public_keys import Algorithm, DroppedKey, TokenKey
    from node.config.tenants import ClaimPath, ClaimRules, Tenant

IAT_LEEWAY_S: Final = 60
"""Tolerance for an issuer's clock that is ahead. Expiry has none: issuers can make tokens valid for
longer.
"""
AUTH_TIME_LEEWAY_S: Final = 5
"""How far `auth_time` may be after both the clock and `iat`; an issuer has several servers."""
MAX_SUB_BYTES: Final = 255
MAX_CACHED: Final = 8192
"""The most verified tokens that are cached, at about 1 KiB each. The cache helps because a recovery
sends its token twice."""
MAX_MISSES: Final = 1024
"""The most unknown key ids that are remembered. If one is forgotten, its tokens merely get their
401 only after the next fetch of the keys."""
PRIMARY_DEVICE: Final = "primary"
REPAIR_RETRY_AFTER_S: Final = 300
"""The Retry-After if a key set needs repair. It exceeds the usual time limit of a call, so that an
SDK reports the cause as soon as all nodes have given it."""

_MILLISECONDS_FROM: Final = 10**11
"""As seconds, this is the year 5138; as milliseconds, 1973."""
_FIX_ISSUER: Final = repair("app", "have its issuer correct this")
_FIX_HEADER: Final = repair("app", "send the header 'Authorization: Bearer <token>'")
_FIX_CLOCKS: Final = repair("operator", "check the clocks of this node and of the issuer")
_CORRECT_AUDIENCE: Final = (
    "correct audience, but not to that of another service, which could then use its tokens here"
)


class Scope(StrEnum):
    """What a token allows."""

    RESTORE = "vault:restore"
    MANAGE = "vault:manage"
    UNDO = "vault:undo"


@dataclass(frozen=True, slots=True)
class Caller:
    """A verified token. The account's name never leaves the node."""

    tenant: str
    sub: str = field(repr=False)
    scopes: frozenset[str]
    expires: float
    record_id: bytes = field(repr=False)
    limits: SignInLimits = field(default_factory=SignInLimits)
    auth_time: int | None = None
    """When the user signed in, if the token says so."""
    auth_time_claim: str = "auth_time"
    issuer: str = ""
    token_digest: str = ""
    is_probe: bool = False
    request_id: str = ""
    """The id of the present request. It is not part of the token, so it is not verified."""


def _by_issuer(tenants: Sequence[Tenant]) -> dict[str, list[Tenant]]:
    found: dict[str, list[Tenant]] = {}
    for tenant in tenants:
        for iss in tenant.issuers:
            found.setdefault(iss, []).append(tenant)
    return found


def _signed_part(token: str) -> str:
    """Return the token without its signature.

    Whoever has a token can often write its signature in another valid form.
    """
    return token.rpartition(".")[0]


def _refused(claim: str, cause: str, step: str, error: str | None = "invalid_token") -> Problem:
    return Problem(Code.TOKEN, f"{claim}: {cause}", next_step=step, bearer_error=error, claim=claim)


def _forbidden(claim: str, cause: str, step: str) -> Problem:
    return Problem(Code.FORBIDDEN, f"{claim}: {cause}", next_step=step, claim=claim)


class Tokens:
    """Verifies bearer tokens.

    Args:
        tenants: the configured keys.
        audience: the cluster's name.
        record_id: computes the record id of a tenant's name and an account.
        clock: wall clock in seconds.
        key_sets: has the keys of each tenant with a URL.
        on_token: is told the tenant of each token with a known issuer, before any other check.
        on_result: is then told the tenant and "accepted", or the claim that was refused.
        digest: computes the keyed digest of a tenant's name and a token, for the audit trail.

    """

    def __init__(
        self,
        tenants: Sequence[Tenant],
        audience: str,
        record_id: Callable[[str, str], bytes],
        clock: Callable[[], float] = time.time,
        key_sets: Mapping[KeySetUrl, KeySet] | None = None,
        *,
        on_token: Callable[[str], None] = lambda _tenant: None,
        on_result: Callable[[str, str], None] = lambda _tenant, _result: None,
        digest: Callable[[str, str], bytes] = lambda _tenant, _token: b"",
    ) -> None:
        self._digest = digest
        self._on_token = on_token
        self._on_result = on_result
        self._key_sets = {} if key_sets is None else key_sets
        self._audience = audience
        self._record_id = record_id
        self._clock = clock
        self._cache: OrderedDict[bytes, tuple[Caller, Tenant, TokenKey]] = OrderedDict()
        self._first_misses: OrderedDict[int, float] = OrderedDict()
        self.adopt(tenants)

    def adopt(self, tenants: Sequence[Tenant]) -> None:
        """Trust only these keys from now on."""
        self._tenants = _by_issuer(tenants)
        self._max_bytes = max((t.claims.max_token_bytes for t in tenants), default=MAX_TOKEN_BYTES)
        self._cache.clear()

    def caller(self, authorization: str | None, allowed: frozenset[Scope]) -> Caller:
        """The caller of a request that needs one of the `allowed` scopes.

        Raises:
            Problem: 401 for an invalid token, 403 for one without the scope, 503 while the key
                that it names may exist but is not fetched.

        """
        caller, tenant = self._identified(_bearer(authorization))
        if not allowed & caller.scopes:
            names = _scope_names(tenant.claims)
            usual = allowed - {Scope.UNDO}  # An app must not be told to ask for that scope.
            wanted = " or ".join(sorted({names[scope] for scope in usual or allowed}))
            claim = ".".join(tenant.claims.scope) or "scope"
            if usual:
                step = renew_or_repair("check scope_claim, restore_scope and manage_scope")
            elif tenant.allow_undo:
                step = repair("app", "have its backend sign a token with that scope")
            else:
                wanted += ", from an issuer that may undo deletions"
                step = repair("operator", "set allow_undo in the table of the backend's key")
            self._on_result(tenant.name, claim)
            raise _forbidden(claim, f"this call needs {wanted}", step)
        self._on_result(tenant.name, "accepted")
        return caller

    def _identified(self, token: str) -> tuple[Caller, Tenant]:
        _check_size(token, self._max_bytes)
        digest = enc_sha256("token", (token.encode("utf-8", "surrogateescape"),))
        if digest in self._cache:
            caller, tenant, key = self._cache[digest]
            if caller.expires > self._clock() and key in self._keys(tenant):
                self._on_token(tenant.name)
                return caller, tenant
        parsed, tenants = self._parsed(token)
        self._on_token(tenants[0].name)
        try:
            tenant, key = self._signer(token, parsed, tenants)
            caller = self._caller(token, parsed["payload"], tenant)
        except Problem as problem:
            self._on_result(tenants[0].name, problem.claim)
            raise
        self._cache[digest] = caller, tenant, key
        while len(self._cache) > MAX_CACHED:
            self._cache.popitem(last=False)
        return caller, tenant

    def _keys(self, tenant: Tenant) -> tuple[TokenKey, ...]:
        keys = tenant.keys
        return self._key_sets[keys].keys if isinstance(keys, KeySetUrl) else keys

    def _keys_of_issuer(self, tenants: Sequence[Tenant]) -> list[tuple[Tenant, TokenKey]]:
        """Return the keys of one issuer, each with its `[[tenants]]` table.

        If two tables give the same key different algorithms, only the first one is used.
        """
        found: list[tuple[Tenant, TokenKey]] = []
        for tenant in tenants:
            found += [
                (tenant, key)
                for key in self._keys(tenant)
                if not any(key.conflicts_with(earlier) for _, earlier in found)
            ]
        return found

    def _dropped(self, tenant: Tenant) -> tuple[DroppedKey, ...]:
        if isinstance(tenant.keys, KeySetUrl):
            return self._key_sets[tenant.keys].fetched.dropped
        return tenant.dropped_keys

    def _caller(self, token: str, claims: Mapping[str, object], tenant: Tenant) -> Caller:
        rules = tenant.claims
        sub = _account(claims, rules)
        self._check_audience(claims, rules)
        expires = self._check_times(claims, rules.max_lifetime_s)
        _check_device(claims, rules)
        try:
            auth_time = _auth_time(claims, rules, self._clock())
        except Problem:
            if tenant.limits.enabled:
                raise
            auth_time = None  # only the audit trail would have used it
        return Caller(
            tenant=tenant.name,
            sub=sub,
            limits=tenant.limits,
            issuer=str(claims["iss"]),
            token_digest=self._digest(tenant.name, _signed_part(token)).hex(),
            is_probe=is_probe(tenant.name, sub, claims),
            auth_time=auth_time,
            auth_time_claim=".".join(rules.auth_time),
            scopes=_scopes(claims, rules) - (set() if tenant.allow_undo else {Scope.UNDO}),
            expires=expires,
            record_id=self._record_id(tenant.name, sub),
        )

    def _parsed(self, token: str) -> tuple[dict[str, Any], list[Tenant]]:
        """Return the unverified parts of a token, and the `[[tenants]]` tables of its issuer."""
        try:
            # PyJWT only parses. This module checks the claims, so that each has its own error.
            parsed = jwt.decode_complete(token, options={"verify_signature": False})
        except (jwt.InvalidTokenError, ValueError, RecursionError):
            step = repair("app", "send a JWT, which not every access token is")
            raise _refused("token", "is not a signed JWT", step) from None
        header, claims = parsed["header"], parsed["payload"]
        if "crit" in header:
            raise _refused("crit", "critical headers are not supported", _FIX_ISSUER)
        iss = claims.get("iss")
        tenants = self._tenants.get(iss, []) if isinstance(iss, str) else []
        if not tenants:
            step = repair("operator", "add this issuer, unless the token is for another service")
            raise _refused("iss", "is not a tenant of this vault", step)
        return parsed, tenants

    def _signer(
        self, token: str, parsed: dict[str, Any], tenants: list[Tenant]
    ) -> tuple[Tenant, TokenKey]:
        """Verify the token's signature, and return the matching `[[tenants]]` table and key."""
        header = parsed["header"]
        kid = header.get("kid")
        _check_size(token, tenants[0].claims.max_token_bytes)  # equal in all tables of an issuer
        alg = algorithm_named(header.get("alg"))
        if alg is None:
            step = repair("app", "have its issuer sign with one of these")
            raise _refused("alg", f"is none of {', '.join(ALGORITHMS)}", step)
        keys = [
            (tenant, key)
            for tenant, key in self._keys_of_issuer(tenants)
            if kid is None or key.kid in (None, kid)
        ]
        signed = _signed_part(token).encode()
        for tenant, key in keys:
            if key.alg == alg and key.verifies(signed, parsed["signature"]):
                return tenant, key
        is_dropped = kid is not None and any(
            each.kid == kid for tenant in tenants for each in self._dropped(tenant)
        )
        is_held = kid is not None and any(key.kid == kid for _, key in keys)
        self._look_for_new_keys(tenants, kid, knows_kid=is_held or is_dropped)
        raise _no_key_verifies(alg, [key for _, key in keys], is_dropped=is_dropped)

    def _look_for_new_keys(
        self, tenants: Sequence[Tenant], kid: str | None, *, knows_kid: bool
    ) -> None:
        """Ask for the issuer's keys to be fetched again, and raise 503 if it may have a new key.

        A 401 would be worse, because an app may then sign its user out. Few issuers reuse a `kid`,
        so a token with a known `kid` gets no 503 while the URL is failing.
        """
        sets = [self._key_sets[each.keys] for each in tenants if isinstance(each.keys, KeySetUrl)]
        if not sets:
            return
        for each in sets:
            each.refresh()
        since = -math.inf if knows_kid else self._first_miss(tenants[0].issuers, kid)
        unsure = [
            each.fetched.failure
            for each in sets
            if not (each.is_fresh(since) or (knows_kid and each.fetched.failure))
        ]
        if unsure:
            # If one of the URLs may yet give the key, the client should not stop.
            raise _key_is_missing(min(unsure, key=lambda each: bool(each and each.needs_repair)))

    def _first_miss(self, issuers: tuple[str, ...], kid: str | None) -> float:
        """Return when a token first named this unknown key id.

        A fetch from before that time cannot show that the issuer lacks the key, which may be newer.
        """
        name, now = hash((issuers, kid)), self._clock()
        first = self._first_misses[name] = min(self._first_misses.get(name, now), now)
        while len(self._first_misses) > MAX_MISSES:
            self._first_misses.popitem(last=False)
        return first

    def _check_audience(self, claims: Mapping[str, object], rules: ClaimRules) -> None:
        aud = _needed_claim(claims, rules.audience, "audience_claim")
        names = aud if isinstance(aud, list) else [aud]
        claim = ".".join(rules.audience)
        if not any(each in names for each in rules.audiences or (self._audience,)):
            wanted = "an audience of this tenant" if rules.audiences else "the name of this vault"
            if rules.grant or _named_scopes(claims, rules):
                step = repair("operator", _CORRECT_AUDIENCE)
            else:  # an issuer may add the audience only together with the vault's scopes
                step = renew_or_repair(_CORRECT_AUDIENCE)
            raise _refused(claim, f"must be {wanted}", step)
        if not all(isinstance(name, str) for name in names):
            raise _refused(claim, "must list only strings", _FIX_ISSUER)

    def _check_times(self, claims: Mapping[str, object], max_lifetime_s: int) -> float:
        now = self._clock()
        issued, expires = _time("iat", claims.get("iat")), _time("exp", claims.get("exp"))
        ahead = f"is over {IAT_LEEWAY_S} s ahead of this node's clock"
        if expires <= now:
            raise _refused("exp", "the token has expired", APP_RENEWS)
        if issued > now + IAT_LEEWAY_S:
            raise _refused("iat", ahead, _FIX_CLOCKS)
        if expires <= issued:
            raise _refused("exp", "must be after iat", _FIX_ISSUER)
        if expires - issued > max_lifetime_s:
            step = repair_or_weaken(
                "shorten it", "raise max_lifetime_s", "stolen tokens last longer"
            )
            raise _refused("exp", f"is over {max_lifetime_s} s after iat", step)
        if claims.get("nbf") is not None and _time("nbf", claims["nbf"]) > now + IAT_LEEWAY_S:
            raise _refused("nbf", ahead, _FIX_CLOCKS)
        return expires


def _no_key_verifies(alg: Algorithm, keys: Sequence[TokenKey], *, is_dropped: bool) -> Problem:
    """The refusal of a token whose `kid` selects these keys.

    It does not say why a key was dropped, because that may be a weakness of the issuer.
    """
    update = renew_or_repair("check the tenant's keys")
    if any(key.alg == alg for key in keys):
        return _refused("signature", "does not verify under this tenant's key", update)
    if is_dropped:
        step = repair("operator", "run 'quorumvault-local doctor', which says why")
        return _refused("kid", "names a key of the issuer that the vault cannot use", step)
    if not keys:
        return _refused("kid", "is not a key of this tenant", update)
    held = sorted({key.alg for key in keys})
    cause = f"is {alg}, but this tenant's key is for {' or '.join(held)}"
    if alg in RSA_ALGORITHMS and any(each in RSA_ALGORITHMS for each in held):
        return _refused("alg", cause, repair("operator", "check the tenant's alg or jwks_rsa_alg"))
    return _refused("alg", cause, update)


def _key_is_missing(failure: Failure | None) -> Problem:
    """The 503 for a key that the issuer may have; `failure` is that of the last fetch."""
    if failure is None:
        cause, step = "is asking the token's issuer", "the app must ask again"
    else:
        cause = f"the tenant's jwks_url {failure.cause}"
        step = "the app must ask again, and if this lasts, the operator must check the issuer"
    if needs_repair := failure is not None and failure.needs_repair:
        step = "the operator must correct this before another try can succeed"
    return Problem(
        Code.ISSUER_UNAVAILABLE,
        f"kid: this node does not have that key, and {cause}; nothing was charged",
        next_step=step,
        retry_after_s=REPAIR_RETRY_AFTER_S if needs_repair else None,
        claim="kid",
    )


def _bearer(authorization: str | None) -> str:
    if authorization is None:
        raise _refused("Authorization", "is missing", _FIX_HEADER, error=None)
    kind, _, token = authorization.partition(" ")
    if kind.lower() != "bearer":
        raise _refused("Authorization", "has another scheme", _FIX_HEADER, error=None)
    if not token or " " in token:
        raise _refused("Authorization", "must have exactly one token", _FIX_HEADER)
    return token


def _check_size(token: str, limit: int) -> None:
    if len(token) > limit:
        step = repair("operator", "raise max_token_bytes, unless the issuer can leave out claims")
        raise _refused("token", f"is over {limit} bytes", step)


def _claim(value: object, path: ClaimPath) -> object:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value


def _needed_claim(
    claims: Mapping[str, object],
    path: ClaimPath,
    setting: str,
    refusal: Callable[[str, str, str], Problem] = _refused,
) -> object:
    """The claim or None. Refuses the token if `setting` has dots where it needs a list.

    Dots cannot simply mean nesting, because the names of many claims are URLs.
    """
    value, name = _claim(claims, path), ".".join(path)
    if value is None and _claim(claims, tuple(name.split("."))) is not None:
        step = repair("operator", f'write {setting} as a list, such as ["a", "b"] for a.b')
        raise refusal(name, "is a nested claim, but the setting has it as one name", step)
    return value


def _check_device(claims: Mapping[str, object], rules: ClaimRules) -> None:
    claim = ".".join(rules.device)
    device = _needed_claim(claims, rules.device, "device_claim", _forbidden)
    if not rules.device or device == PRIMARY_DEVICE:
        return
    if isinstance(device, str):
        step = repair("user", "change to the account's primary device")
        raise _forbidden(claim, f"must be {PRIMARY_DEVICE}", step)
    step = repair(
        "operator", "correct device_claim, or set any_device, which admits secondary devices too"
    )
    raise _forbidden(claim, "is missing or is not a string", step)


def _scope_names(rules: ClaimRules) -> dict[Scope, str]:
    """Return the name that the issuer uses for each of the vault's scopes."""
    return {
        Scope.RESTORE: rules.restore_scope or Scope.RESTORE,
        Scope.MANAGE: rules.manage_scope or Scope.MANAGE,
        Scope.UNDO: Scope.UNDO,
    }


def _named_scopes(claims: Mapping[str, object], rules: ClaimRules) -> frozenset[str]:
    """The vault's scopes that the token itself has."""
    value = _claim(claims, rules.scope or ("scope",))
    held = value.split(" ") if isinstance(value, str) else value if isinstance(value, list) else []
    return frozenset(scope for scope, name in _scope_names(rules).items() if name in held)


def _scopes(claims: Mapping[str, object], rules: ClaimRules) -> frozenset[str]:
    path = rules.scope or ("scope",)
    if not rules.grant:
        value = _needed_claim(claims, path, "scope_claim", _forbidden)
        if not isinstance(value, str | list):
            step = renew_or_repair("correct scope_claim")
            raise _forbidden(".".join(path), "is missing, or is neither a string nor a list", step)
    return rules.grant | _named_scopes(claims, rules)


def _account(claims: Mapping[str, object], rules: ClaimRules) -> str:
    claim, sub = ".".join(rules.account), _needed_claim(claims, rules.account, "account_claim")
    if type(sub) is int:
        if not rules.integer_account:
            raise _refused(claim, "is a number", repair("operator", "set integer_account"))
        sub = str(sub)
    if not isinstance(sub, str):
        step = repair_or_weaken(
            "send it", "change account_claim", "existing accounts may become unreachable"
        )
        raise _refused(claim, "is missing or is not a string", step)
    try:
        size = len(sub.encode())
    except UnicodeEncodeError:
        raise _refused(claim, "must be valid Unicode", _FIX_ISSUER) from None
    if not 1 <= size <= MAX_SUB_BYTES:
        raise _refused(claim, f"must be 1 to {MAX_SUB_BYTES} bytes", _FIX_ISSUER)
    return sub


def _auth_time(claims: Mapping[str, object], rules: ClaimRules, now: float) -> int | None:
    """Return the time of the user's sign-in in whole seconds, or None if the token has none.

    A time in the future is refused, because no real sign-in of the owner could then be newer. `iat`
    is no substitute, because each refreshed token would count as a new sign-in. Nor is `iat` alone
    an upper bound, because some issuers backdate it by minutes.
    """
    value = _needed_claim(claims, rules.auth_time, "auth_time_claim")
    if value is None:
        return None
    claim = ".".join(rules.auth_time)
    signed_in = _time(claim, value)
    if signed_in > max(now, _time("iat", claims["iat"])) + AUTH_TIME_LEEWAY_S:
        limit = f"at most {AUTH_TIME_LEEWAY_S} s ahead of this node's clock"
        step = repair("app", "have its issuer correct this claim or its clock")
        raise _refused(claim, f"must be a time in seconds, {limit}", step)
    return int(signed_in)


def _time(claim: str, value: object) -> float:
    """A NumericDate (RFC 7519): seconds since the epoch."""
    if value is None:
        raise _refused(claim, "is missing", repair("app", "have its issuer add this claim"))
    if not isinstance(value, int | float) or isinstance(value, bool) or not 0 <= value < 2**53:
        raise _refused(claim, "must be a time in seconds, as a number", _FIX_ISSUER)
    if value > _MILLISECONDS_FROM:
        raise _refused(claim, "must be in seconds, not milliseconds", _FIX_ISSUER)
    return float(value)
