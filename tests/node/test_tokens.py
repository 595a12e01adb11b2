"""Tokens: algorithms, several keys of a tenant, claims, and the cache."""

from __future__ import annotations

import math
import time
from dataclasses import replace

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from node.api.key_sets import Failure, Fetched, KeySet
from node.api.tokens import REPAIR_RETRY_AFTER_S, Scope, Tokens
from node.config.public_keys import DroppedKey, TokenKey
from node.config.tenants import MAX_TOKEN_BYTES, ClaimRules, KeySetUrl, SignInLimits, Tenant
from node.problems import Code, Problem
from quorumvault_engines.encoding import b64u_encode

NOW = 1_800_000_000.0
ED = ed25519.Ed25519PrivateKey.generate()
ED2 = ed25519.Ed25519PrivateKey.generate()
EC = ec.generate_private_key(ec.SECP256R1())
RSA = rsa.generate_private_key(65537, 2048)
BOTH = frozenset({Scope.RESTORE, Scope.MANAGE})


class Clock:
    now = NOW

    def __call__(self) -> float:
        return self.now


def tokens(*tenants: Tenant, clock=None, key_sets=None, **options) -> Tokens:
    made = []

    def record_id(iss, sub):
        made.append((iss, sub))
        return f"{iss}/{sub}".encode()

    verifier = Tokens(tenants, "vault", record_id, clock or Clock(), key_sets, **options)
    verifier.made = made
    return verifier


def sign(key, alg, headers=None, **changes) -> str:
    claims = {
        "iss": "demo",
        "sub": "alice",
        "aud": "vault",
        "iat": int(NOW),
        "exp": int(NOW) + 60,
        "scope": "vault:restore",
        "device": "primary",
        "unknown": {"claims": ["are", "ignored"]},
    } | changes
    return jwt.encode(claims, jwt.Key.load(key, alg), headers=headers)


def tenant(key, alg, kid=None, iss="demo") -> Tenant:
    return Tenant(iss, (iss,), (TokenKey(kid, alg, key.public_key()),))


def refused(verifier, token) -> Problem:
    with pytest.raises(Problem) as raised:
        verifier.caller(f"Bearer {token}", BOTH)
    return raised.value


@pytest.mark.parametrize(("key", "alg"), [(ED, "EdDSA"), (EC, "ES256"), (RSA, "RS256")])
def test_each_algorithm_verifies_under_its_own_key(key, alg):
    caller = tokens(tenant(key, alg)).caller(f"Bearer {sign(key, alg)}", BOTH)
    assert caller.record_id == b"demo/alice"
    assert "alice" not in repr(caller)


def test_only_tenant_and_name_identify_an_account():
    verifier = tokens(tenant(ED, "EdDSA"))
    others = {"jti": "7", "nickname": "al", "azp": "app", "nonce": "n", "sid": "s", "email": "a@b"}
    named = {
        verifier.caller(f"Bearer {sign(ED, 'EdDSA', **more)}", BOTH).record_id
        for more in ({}, others, {"aud": ["vault", "other"]}, {"exp": int(NOW) + 90})
    }
    assert named == {b"demo/alice"}


@pytest.mark.parametrize(("key", "alg"), [(ED, "EdDSA"), (EC, "ES256"), (RSA, "RS256")])
@pytest.mark.parametrize(("held", "held_alg"), [(ED, "EdDSA"), (EC, "ES256"), (RSA, "RS256")])
def test_an_algorithm_that_does_not_match_the_key_is_refused(key, alg, held, held_alg):
    if alg == held_alg:
        return
    problem = refused(tokens(tenant(held, held_alg)), sign(key, alg))
    assert (problem.code, problem.detail[:5]) == (Code.TOKEN, "alg: ")


def test_kid_selects_only_among_the_keys_of_the_tenant():
    verifier = tokens(tenant(ED, "EdDSA", "a"), tenant(ED2, "EdDSA", "b"))
    for key, kid in ((ED, "a"), (ED2, "b"), (ED, None), (ED2, None)):
        headers = {"kid": kid} if kid else None
        verifier.caller(f"Bearer {sign(key, 'EdDSA', headers)}", BOTH)
    assert refused(verifier, sign(ED, "EdDSA", {"kid": "b"})).detail.startswith("signature: ")
    assert refused(verifier, sign(ED, "EdDSA", {"kid": "c"})).detail.startswith("kid: ")


def test_a_tenant_cannot_sign_for_another():
    verifier = tokens(tenant(ED, "EdDSA"), tenant(ED2, "EdDSA", iss="other"))
    assert refused(verifier, sign(ED2, "EdDSA")).detail.startswith("signature: ")
    assert verifier.caller(f"Bearer {sign(ED2, 'EdDSA', iss='other')}", BOTH).tenant == "other"


def test_every_token_of_a_known_issuer_is_counted_for_its_tenant():
    key, counted = ed25519.Ed25519PrivateKey.generate(), []
    verifier = Tokens(
        [tenant(key, "EdDSA", "k1")], "vault", lambda *_: b"", Clock(), on_token=counted.append
    )
    for token in [sign(key, "EdDSA")] * 2:
        verifier.caller(f"Bearer {token}", frozenset(Scope))
    refused(verifier, sign(key, "EdDSA", {"kid": "unknown"}))
    refused(verifier, sign(key, "EdDSA", iss="stranger"))
    assert counted == ["demo"] * 3


def test_the_result_of_a_token_names_a_claim_and_nothing_that_the_token_says():
    results = []
    verifier = Tokens(
        [tenant(ED, "EdDSA", "k1")],
        "vault",
        lambda *_: b"",
        Clock(),
        on_result=lambda *result: results.append(result),
    )
    for token in [sign(ED, "EdDSA")] * 2:
        verifier.caller(f"Bearer {token}", BOTH)
    refused(verifier, sign(ED, "EdDSA", {"kid": "text: of the caller"}))
    refused(verifier, sign(ED2, "EdDSA"))
    refused(verifier, sign(ED, "EdDSA", aud="text: of the caller"))
    refused(verifier, sign(ED, "EdDSA", iss="stranger"))
    refused(verifier, sign(ED, "EdDSA", scope="text: of the caller"))
    expected = ["accepted", "accepted", "kid", "signature", "aud", "scope"]
    assert results == [("demo", each) for each in expected]


@pytest.mark.parametrize("claim", ["https://example.com/device", "custom:device"])
def test_the_result_names_the_whole_claim_if_that_has_a_colon(claim):
    results = []
    table = replace(tenant(ED, "EdDSA"), claims=ClaimRules(device=(claim,)))
    verifier = Tokens(
        [table], "vault", lambda *_: b"", Clock(), on_result=lambda *result: results.append(result)
    )
    refused(verifier, sign(ED, "EdDSA"))
    assert results == [("demo", claim)]


def test_a_fresh_token_is_not_advised_for_a_wrong_audience_if_the_tenant_grants_the_scopes():
    table = replace(tenant(ED, "EdDSA"), claims=ClaimRules(grant=BOTH))
    problem = refused(tokens(table), sign(ED, "EdDSA", aud="other", scope=None))
    assert "; the operator must " in problem.detail


def test_a_critical_header_is_refused():
    token = sign(ED, "EdDSA", {"crit": ["b64"], "b64": True})
    assert refused(tokens(tenant(ED, "EdDSA")), token).code is Code.TOKEN


def test_a_token_may_be_valid_for_at_most_24_hours():
    verifier = tokens(tenant(ED, "EdDSA"))
    verifier.caller(f"Bearer {sign(ED, 'EdDSA', exp=int(NOW) + 86_400)}", BOTH)
    too_long = sign(ED, "EdDSA", exp=int(NOW) + 86_401)
    assert refused(verifier, too_long).detail.startswith("exp: ")


@pytest.mark.parametrize("claim", ["iat", "nbf"])
def test_an_issuers_clock_may_be_a_minute_ahead(claim):
    verifier = tokens(tenant(ED, "EdDSA"))
    last, beyond = (sign(ED, "EdDSA", exp=NOW + 300, **{claim: NOW + s}) for s in (60, 61))
    verifier.caller(f"Bearer {last}", BOTH)
    assert refused(verifier, beyond).detail.startswith(f"{claim}: ")


def test_a_cached_token_is_verified_once_and_still_expires():
    clock = Clock()
    verifier = tokens(tenant(ED, "EdDSA"), clock=clock)
    token = sign(ED, "EdDSA")
    for _ in range(3):
        verifier.caller(f"Bearer {token}", BOTH)
    assert verifier.made == [("demo", "alice")]
    clock.now = NOW + 60
    assert refused(verifier, token).detail.startswith("exp: ")


def test_a_cached_token_still_needs_the_scope():
    verifier = tokens(tenant(ED, "EdDSA"))
    token = sign(ED, "EdDSA")
    verifier.caller(f"Bearer {token}", BOTH)
    with pytest.raises(Problem) as raised:
        verifier.caller(f"Bearer {token}", frozenset({Scope.MANAGE}))
    assert raised.value.status == 403


DAY = 86_400
BAD_CLAIMS = {
    "expired": ({"iat": -100, "exp": -1}, 401, "exp"),
    "too long-lived": ({"exp": DAY + 1}, 401, "exp"),
    "from the future": ({"iat": 61}, 401, "iat"),
    "exp before iat": ({"iat": 5, "exp": 4}, 401, "exp"),
    "exp at iat": ({"iat": 5, "exp": 5}, 401, "exp"),
    "without exp": ({"exp": None}, 401, "exp"),
    "without iat": ({"iat": None}, 401, "iat"),
    "not valid yet": ({"nbf": 600}, 401, "nbf"),
    "unknown tenant": ({"iss": "nobody"}, 401, "iss"),
    "without tenant": ({"iss": None}, 401, "iss"),
    "another cluster": ({"aud": "other"}, 401, "aud"),
    "a longer audience": ({"aud": "vault-staging"}, 401, "aud"),
    "a longer audience in a list": ({"aud": ["vault-staging", "my-vault"]}, 401, "aud"),
    "audiences in one string": ({"aud": "vault staging"}, 401, "aud"),
    "a shorter audience": ({"aud": "vaul"}, 401, "aud"),
    "a longer issuer": ({"iss": "demo-staging"}, 401, "iss"),
    "a longer device": ({"device": "primary-2"}, 403, "device"),
    "a longer scope": ({"scope": "vault:restore-nothing no-vault:manage"}, 403, "scope"),
    "a longer scope in a list": ({"scope": ["vault:restore-nothing"]}, 403, "scope"),
    "two scopes in one item": ({"scope": ["not vault:restore"]}, 403, "scope"),
    "without audience": ({"aud": None}, 401, "aud"),
    "without account": ({"sub": None}, 401, "sub"),
    "empty account": ({"sub": ""}, 401, "sub"),
    "account of 256 bytes": ({"sub": "é" * 128}, 401, "sub"),
    "no device": ({"device": None}, 403, "device"),
    "companion": ({"device": "companion"}, 403, "device"),
    "without scope": ({"scope": None}, 403, "scope"),
    "other scope": ({"scope": "vault:other"}, 403, "scope"),
    "a prefix of the scope": ({"scope": "vault:restor"}, 403, "scope"),
}


@pytest.mark.parametrize("case", BAD_CLAIMS)
def test_a_token_with_a_bad_claim_is_refused_and_the_claim_named(case):
    changes, status, claim = BAD_CLAIMS[case]
    times = {"iat", "exp", "nbf"} & {k for k, v in changes.items() if v is not None}
    changes = changes | {name: int(NOW) + changes[name] for name in times}
    problem = refused(tokens(tenant(ED, "EdDSA")), _raw(changes))
    assert (problem.status, str(problem.charged)) == (status, "no")
    assert problem.detail.startswith(f"{claim}: ")
    assert "alice" not in problem.detail


@pytest.mark.parametrize(
    "changes",
    [
        {"iat": "now"},
        {"exp": True},
        {"nbf": True},
        {"nbf": -1},
        {"exp": -1},
        {"exp": 1e300},
        {"aud": ["vault", 7]},
        {"aud": {}},
        {"sub": 7},
        {"sub": "\ud800"},
        {"iss": ["demo"]},
        {"scope": {"vault:restore": True}},
        {"device": ["primary"]},
        {"device": True},
    ],
)
def test_a_claim_of_the_wrong_type_is_refused_and_named(changes):
    problem = refused(tokens(tenant(ED, "EdDSA")), _raw(changes))
    assert problem.status in (401, 403)
    assert problem.detail.split(":")[0] in {*changes, "token"}


def _raw(changes) -> str:
    """Sign a token without PyJWT's own checks of the claims."""
    import json

    claims = jwt.decode(sign(ED, "EdDSA"), options={"verify_signature": False}) | changes
    present = {name: value for name, value in claims.items() if value is not None}
    return jwt.PyJWS().encode(json.dumps(present).encode(), jwt.Key.load(ED, "EdDSA"))


@pytest.mark.parametrize("aud", ["vault", ["vault"], ["other", "vault"]])
def test_the_audience_may_be_a_list_with_this_cluster(aud):
    tokens(tenant(ED, "EdDSA")).caller(f"Bearer {sign(ED, 'EdDSA', aud=aud)}", BOTH)


@pytest.mark.parametrize("scope", ["openid vault:restore", ["openid", {}, "vault:restore"]])
def test_the_scopes_may_be_a_string_or_a_list(scope):
    caller = tokens(tenant(ED, "EdDSA")).caller(f"Bearer {sign(ED, 'EdDSA', scope=scope)}", BOTH)
    assert caller.scopes == {Scope.RESTORE}


def test_an_oversized_token_is_refused_without_parsing():
    problem = refused(tokens(tenant(ED, "EdDSA")), sign(ED, "EdDSA", pad="x" * MAX_TOKEN_BYTES))
    assert problem.detail.startswith("token: is over")


def test_the_clock_is_the_wall_clock_by_default():
    verifier = Tokens([tenant(ED, "EdDSA")], "vault", lambda _iss, _sub: b"")
    now = int(time.time())
    token = sign(ED, "EdDSA", iat=now, exp=now + 5)
    assert verifier.caller(f"bearer {token}", BOTH).sub == "alice"


def with_rules(**rules) -> Tenant:
    return replace(tenant(ED, "EdDSA"), claims=ClaimRules(**rules))


def caller_of(verifier, token):
    return verifier.caller(f"Bearer {token}", BOTH)


@pytest.mark.parametrize(
    ("header", "error"),
    [(None, False), ("Basic {}", False), ("Bearer", True), ("Bearer  {}", True)],
)
def test_only_one_bearer_token_is_accepted_and_only_a_token_is_called_invalid(header, error):
    with pytest.raises(Problem, match=r"^Authorization: ") as raised:
        tokens(tenant(ED, "EdDSA")).caller(header and header.format(sign(ED, "EdDSA")), BOTH)
    assert ("invalid_token" in raised.value.headers()["WWW-Authenticate"]) == error


@pytest.mark.parametrize("token", ["opaque", "\udcff.a.b", b64u_encode(b"[" * 2500) + ".e30.AA"])
def test_a_token_that_cannot_be_parsed_is_refused(token):
    assert refused(tokens(tenant(ED, "EdDSA")), token).detail.startswith("token: is not")


def test_a_node_without_tenants_refuses_every_token():
    assert refused(tokens(), sign(ED, "EdDSA")).detail.startswith("iss: ")


def test_the_size_is_checked_before_parsing_and_again_for_the_tenant():
    token, other = sign(ED, "EdDSA"), tenant(ED2, "EdDSA", iss="other")
    assert caller_of(tokens(with_rules(max_token_bytes=len(token))), token)
    verifier = tokens(with_rules(max_token_bytes=len(token) - 1), other)
    for each in (token, "x" * (MAX_TOKEN_BYTES + 1)):
        assert refused(verifier, each).detail.startswith("token: is over")


def test_a_signature_does_not_count_under_another_algorithm_than_the_header_names():
    claims = sign(ED, "EdDSA").split(".")[1]
    signed = b64u_encode(b'{"alg":"ES256"}') + "." + claims
    token = f"{signed}.{b64u_encode(ED.sign(signed.encode()))}"
    assert refused(tokens(tenant(ED, "EdDSA")), token).detail.startswith("alg: ")


def test_a_cached_token_is_refused_once_its_key_is_no_longer_configured():
    verifier, token = tokens(tenant(ED, "EdDSA")), sign(ED, "EdDSA")
    caller_of(verifier, token)
    verifier.adopt([tenant(ED2, "EdDSA")])
    assert refused(verifier, token).detail.startswith("signature: ")


def test_a_full_cache_forgets_its_oldest_token(monkeypatch):
    monkeypatch.setattr("node.api.tokens.MAX_CACHED", 2)
    verifier = tokens(tenant(ED, "EdDSA"))
    for sub in "abcbca":
        caller_of(verifier, sign(ED, "EdDSA", sub=sub))
    assert [sub for _, sub in verifier.made] == list("abca")


@pytest.mark.parametrize("sub", ["a", "a" * 255])
def test_an_account_may_have_1_to_255_bytes(sub):
    assert caller_of(tokens(tenant(ED, "EdDSA")), sign(ED, "EdDSA", sub=sub)).sub == sub


@pytest.mark.parametrize("rule", ["account", "audience", "auth_time", "device", "scope"])
def test_a_nested_claim_that_is_configured_as_one_name_is_refused_with_its_setting(rule):
    limited = replace(with_rules(**{rule: ("a.b",)}), limits=SignInLimits(max_auth_age_s=60))
    problem = refused(tokens(limited), _raw({"a": {"b": "x"}}))
    assert problem.detail.startswith("a.b: ")
    assert f" {rule}_claim " in problem.detail


@pytest.mark.parametrize("rule", ["account", "audience", "device", "scope"])
def test_a_missing_nested_claim_is_named_by_its_path(rule):
    problem = refused(tokens(with_rules(**{rule: ("a", "b")})), _raw({}))
    assert problem.detail.startswith("a.b: ")


def test_a_nested_claim_is_noticed_if_only_a_part_of_its_path_is_configured_as_one_name():
    problem = refused(tokens(with_rules(account=("a", "b.c"))), _raw({"a": {"b": {"c": "x"}}}))
    assert problem.detail.startswith("a.b.c: is a nested claim")


def test_a_token_that_is_too_deep_for_an_older_pyjwt_is_refused(monkeypatch):
    def overflow(*_, **__):
        raise RecursionError

    monkeypatch.setattr(jwt, "decode_complete", overflow)
    assert refused(tokens(with_rules()), _raw({})).detail.startswith("token: is not a signed JWT")


def test_a_tenant_may_admit_any_device():
    assert caller_of(tokens(with_rules(device=())), _raw({"device": None}))


@pytest.mark.parametrize(
    ("rules", "claims", "scopes"),
    [
        ({"grant": {Scope.RESTORE}}, {"scope": None}, {Scope.RESTORE}),
        ({"grant": {Scope.RESTORE}}, {"scope": "vault:manage"}, BOTH),
        ({"grant": {Scope.RESTORE}, "scope": ("a.b",)}, {"a": {"b": "x"}}, {Scope.RESTORE}),
        ({"scope": ("roles",)}, {"roles": ["vault:manage"]}, {Scope.MANAGE}),
        ({"restore_scope": "r"}, {"scope": "r"}, {Scope.RESTORE}),
        ({"manage_scope": "m"}, {"scope": "m"}, {Scope.MANAGE}),
    ],
)
def test_a_tenant_may_grant_scopes_or_rename_them(rules, claims, scopes):
    assert caller_of(tokens(with_rules(**rules)), _raw(claims)).scopes == scopes


@pytest.mark.parametrize(
    ("iat", "latest"), [(int(NOW) - 30, int(NOW) + 5), (int(NOW) + 30, int(NOW) + 35)]
)
def test_a_sign_in_may_be_five_seconds_after_both_the_clock_and_iat(iat, latest):
    verifier = tokens(replace(tenant(ED, "EdDSA"), limits=SignInLimits(max_auth_age_s=60)))
    for auth_time in (0, latest):
        assert (
            caller_of(verifier, _raw({"iat": iat, "auth_time": auth_time})).auth_time == auth_time
        )
    too_late = _raw({"iat": iat, "auth_time": latest + 1})
    assert refused(verifier, too_late).detail.startswith("auth_time: ")


def fetching(*results: Fetched, **options):
    """A verifier with one key set for each result, and its clock."""
    clock, sets = Clock(), {}
    for number, fetched in enumerate(results):
        key_set = sets[KeySetUrl(f"https://issuer.invalid/{number}")] = KeySet(lambda: None, clock)
        key_set.fetched = fetched
    tenants = [Tenant("demo", ("demo",), url) for url in sets]
    return tokens(*tenants, clock=clock, key_sets=sets, **options), clock


def status_under(verifier, kid) -> int:
    return refused(verifier, sign(ED2, "EdDSA", kid and {"kid": kid})).status


@pytest.mark.parametrize(
    ("kid", "status"), [("held", 401), ("dropped", 401), ("new", 503), (None, 503)]
)
def test_only_a_known_kid_is_refused_on_a_fetch_from_before_its_first_use(kid, status):
    keys = tuple(TokenKey(each, "EdDSA", ED.public_key()) for each in ("held", None))
    dropped = DroppedKey("dropped", "weak"), DroppedKey(None, "weak")
    verifier, _ = fetching(Fetched(keys, NOW - 1, None, dropped))
    assert status_under(verifier, kid) == status


def test_the_first_use_of_each_unknown_kid_is_remembered_up_to_a_bound(monkeypatch):
    monkeypatch.setattr("node.api.tokens.MAX_MISSES", 2)
    verifier, clock = fetching(Fetched(at=NOW))
    assert [status_under(verifier, kid) for kid in "abc"] == [401] * 3
    clock.now += 1
    assert [status_under(verifier, kid) for kid in "bca"] == [401, 401, 503]


@pytest.mark.parametrize(
    ("failures", "waits_long"),
    [((True, True), True), ((True, False), False), ((True, None), False), ((None, True), False)],
)
def test_a_client_waits_for_a_repair_only_if_every_key_set_needs_one(failures, waits_long):
    results = (None if each is None else Failure("fails", each) for each in failures)
    verifier, _ = fetching(*(Fetched(at=-math.inf, failure=each) for each in results))
    problem = refused(verifier, sign(ED, "EdDSA"))
    assert problem.retry_after_s == (REPAIR_RETRY_AFTER_S if waits_long else None)


def test_the_result_leaves_out_why_a_key_set_is_missing():
    results, failure = [], Failure("fails: text of the issuer", needs_repair=True)
    verifier, _ = fetching(
        Fetched(at=-math.inf, failure=failure), on_result=lambda *result: results.append(result)
    )
    refused(verifier, sign(ED, "EdDSA"))
    assert results == [("demo", "kid")]


@pytest.mark.parametrize(
    ("tenant", "issuer", "sub", "has_claim", "is_probe"),
    [
        ("quorumvault-probe", "quorumvault-probe", "drill-1", False, True),
        ("demo", "demo", "probe-nightly", True, True),
        ("demo", "demo", "probe-nightly", False, False),
        ("demo", "demo", "alice", True, False),
        ("shop", "shop", "probe-nightly", True, False),
        ("shop", "quorumvault-probe", "probe-nightly", True, False),
    ],
)
def test_no_user_passes_for_the_probe(tenant, issuer, sub, has_claim, is_probe):
    verifier = tokens(Tenant(tenant, (issuer,), (TokenKey(None, "EdDSA", ED.public_key()),)))
    token = sign(
        ED, "EdDSA", iss=issuer, sub=sub, **{"quorumvault_probe": True} if has_claim else {}
    )
    assert verifier.caller(f"Bearer {token}", BOTH).is_probe is is_probe
