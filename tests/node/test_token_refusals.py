"""The refusal of a token names its cause and who must act, in the SDK and in `doctor` too."""

from __future__ import annotations

import json
import re

import jwt
import pytest

from node.api import sign_in
from node.api.key_sets import PAUSE_S, REFRESH_S
from node.api.tokens import REPAIR_RETRY_AFTER_S, Scope
from node.problems import Code, Problem
from tests.support.node.issuer import jwk
from tests.support.node.verifier import AL, JWK, KEYS, PLAIN, RSA, b64
from tests.support.node.verifier import node as node  # noqa: PLC0414 - a fixture
from tests.support.sdk.core_source import constant
from tests.support.sdk.recoveries import error_for

ACCOUNT = "a-private-name"


def token(node, kid="old", header=None, **changes) -> str:
    """A token with these changes; `iat`, `exp` and `nbf` are seconds from now."""
    claims = PLAIN | {"sub": ACCOUNT, "iat": 0, "exp": 60} | changes
    claims = {name: value for name, value in claims.items() if value is not None}
    claims |= {t: node.now + claims[t] for t in ("iat", "exp", "nbf", "auth_time") if t in claims}
    key, alg = KEYS[kid]
    header = {"alg": alg, "kid": kid} | (header or {})
    signed = ".".join(b64(json.dumps(each).encode()) for each in (header, claims))
    return f"{signed}.{b64(jwt.get_algorithm_by_name(alg).sign(signed.encode(), key))}"


RISKS = {
    "max_lifetime_s": "stolen tokens last longer",
    "any_device": "secondary devices",
    "correct audience": "could then use its tokens",
    "change account_claim": "unreachable",
}


def check_advice(problem: Problem, actor: str) -> None:
    """The detail names `actor` first, and the SDK shows all of it and adds no advice."""
    assert re.search(r"; the (user|app|operator) must ", problem.detail)[1] == actor
    assert not re.search("grant|remove", problem.detail)
    assert all(risk in problem.detail for step, risk in RISKS.items() if step in problem.detail)
    error = error_for(problem.status, problem.body())
    assert str(error).endswith(problem.detail)
    assert error.check == (problem.claim or None)


RENEW = "the app must get a fresh token"
MISTAKES = {
    "expired": ({"iat": -99, "exp": -1}, 401, f"exp: .*expired; {RENEW}", "app"),
    "long-lived": ({"exp": 86_401}, 401, "exp: .*raise max_lifetime_s", "app"),
    "ends first": ({"iat": 9, "exp": 5}, 401, "exp: must be after iat", "app"),
    "no exp": ({"exp": None}, 401, "exp: is missing", "app"),
    "no iat": ({"iat": None}, 401, "iat: is missing", "app"),
    **{
        f"{claim} in milliseconds": ({claim: 10**12}, 401, f"{claim}: .*milliseconds", "app")
        for claim in ("exp", "nbf", "auth_time")
    },
    "early": ({"iat": 61, "exp": 99}, 401, "iat: .*clocks", "operator"),
    "not yet valid": ({"nbf": 61}, 401, "nbf: .*clocks", "operator"),
    "milliseconds": ({"iat": 10**12, "exp": 10**12 + 9}, 401, "iat: .*milliseconds", "app"),
    "future sign-in": ({"auth_time": 50}, 401, "auth_time: ", "app"),
    "issuer": ({"iss": "app/"}, 401, "iss: .*add this issuer", "operator"),
    "audience": ({"aud": "other"}, 401, "aud: .*correct audience", "operator"),
    **{
        f"audience without {name}": (
            {"aud": aud, "scope": scope},
            401,
            f"aud: .*; {RENEW}.*correct audience",
            "app",
        )
        for name, aud, scope in (("our scopes", "account", "openid"), ("any scope", None, None))
    },
    "odd audience": ({"aud": ["vault", 7]}, 401, "aud: must list only strings", "app"),
    "no account": ({"sub": None}, 401, "sub: .*account_claim", "app"),
    "numbered account": ({"sub": 7}, 401, "sub: .*integer_account", "operator"),
    "empty account": ({"sub": ""}, 401, "sub: must be 1 to", "app"),
    "broken account": ({"sub": "\ud800"}, 401, "sub: .*Unicode", "app"),
    "large": ({"pad": "x" * 4096}, 401, "token: .*max_token_bytes", "operator"),
    "no device": ({"device": None}, 403, "device: is missing.*any_device", "operator"),
    "second device": ({"device": "tablet"}, 403, "device: .*primary device", "user"),
    "no scope": ({"scope": None}, 403, f"scope: .*; {RENEW}.*scope_claim", "app"),
    "numbered scope": ({"scope": 7}, 403, "scope: .*neither a string nor a list", "app"),
    "listed scope": ({"scope": ["openid"]}, 403, f"scope: .*vault:restore; {RENEW}", "app"),
    "other scope": ({"scope": "openid"}, 403, f"scope: .*vault:restore; {RENEW}", "app"),
    "critical": ({"header": {"crit": ["b64"], "b64": True}}, 401, "crit: ", "app"),
    "unsigned": ({"header": {"alg": "none"}}, 401, "alg: is none of .*PS512", "app"),
    "shared secret": ({"header": {"alg": "HS256", "kid": "?"}}, 401, "alg: is none of", "app"),
    "RSA alg": ({"kid": "rsa"}, 401, "alg: is RS256, .* for PS256.*jwks_rsa_alg", "operator"),
    "key type": ({"header": {"kid": "rsa"}}, 401, f"alg: is EdDSA, .*; {RENEW}", "app"),
    "unknown key": ({"header": {"kid": "?"}}, 401, f"kid: .*; {RENEW}.*operator must", "app"),
    "other key": ({"header": {"kid": "other"}}, 401, f"signature: .*; {RENEW}", "app"),
    "dropped key": ({"kid": "new"}, 401, "kid: .*cannot use.*doctor", "operator"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_a_refusal_names_its_cause_and_who_must_act(node, mistake):
    changes, status, said, actor = MISTAKES[mistake]
    node.issuer.publish(
        JWK["old"],
        JWK["old"] | {"kid": "other", "x": b64(bytes(range(32)))},
        JWK["rsa"] | {"alg": "PS256"},
        JWK["new"] | {"d": "c2VjcmV0"},
    )
    await node.start(node.table("max_auth_age_s = 600"))
    sample = token(node, **{"auth_time": -99} | changes)
    problem = node.refusal(sample)
    assert (problem.status, problem.charged) == (status, "no")
    assert re.match(said, problem.detail)
    assert not re.search(f"{ACCOUNT}|private part|127.0.0.1", problem.detail)
    assert problem.detail.startswith(f"{problem.claim}: ")
    check_advice(problem, actor)
    findings = [each for each in await node.doctor(sample) if each.check == "sample token"]
    assert not any(secret in str(findings) for secret in (ACCOUNT, *sample.split(".")))
    if mistake == "expired":
        assert [each.level for each in findings] == ["warn", "ok"]
    else:
        (finding,) = findings
        assert finding.level == "fail"
        assert problem.detail.split("; ")[0].split(" needs ")[0] in finding.found
        assert problem.detail.endswith(finding.next_step)


@pytest.mark.parametrize("header", [None, "Basic YTpi", "Bearer", "Bearer a b", "Bearer opaque"])
async def test_the_app_must_send_a_jwt_as_a_bearer_token(node, header):
    await node.start()
    with pytest.raises(Problem) as raised:
        node.tokens.caller(header, frozenset(Scope))
    check_advice(raised.value, "app")


@pytest.mark.parametrize(
    ("auth_time", "reason", "actor", "level"),
    [(None, "missing", "app", "fail"), (-601, "age", "user", "warn"), (0, "guesses", "user", "ok")],
)
async def test_the_user_must_sign_in_only_if_that_helps(node, auth_time, reason, actor, level):
    await node.start(node.table("max_auth_age_s = 600"))
    sample = token(node, auth_time=auth_time)
    caller = node.tokens.caller(f"Bearer {sample}", frozenset(Scope))
    check_advice(Problem(Code.SIGN_IN_REQUIRED, "; ".join(sign_in.explain(caller, reason))), actor)
    assert (await node.doctor(sample))[-1].level == level


@pytest.mark.parametrize(
    ("setting", "claim"),
    [
        ("account_claim", "sub"),
        ("audience_claim", "aud"),
        ("auth_time_claim", "auth_time"),
        ("device_claim", "device"),
        ("scope_claim", "scope"),
    ],
)
async def test_a_path_with_dots_gets_advice_that_works(node, setting, claim):
    claims = PLAIN | {"auth_time": node.now}
    claims["outer"] = {"inner": claims.pop(claim)}
    sample = node.sign("old", claims)
    table = node.table('audience = "vault"\nmax_auth_age_s = 600')
    await node.start(f'{table}{setting} = "outer.inner"')
    check_advice(node.refusal(sample), "operator")
    assert f"write {setting} as a list" in (await node.doctor(sample))[-1].next_step
    await node.start(f'{table}{setting} = ["outer", "inner"]')
    assert (node.account(sample), (await node.doctor(sample))[-1].level) == (AL, "ok")


async def test_only_the_tenants_claim_says_when_the_user_signed_in(node):
    claim = "https://example.com/auth_time"
    await node.start(node.table(f'max_auth_age_s = 600\nauth_time_claim = "{claim}"'))
    for value, reason in ((node.now, None), (0, "age"), (None, "missing")):
        sample = token(node, auth_time=0, **{claim: value})
        caller = node.tokens.caller(f"Bearer {sample}", frozenset(Scope))
        assert sign_in.why_not_recent(caller, node.now) == reason
    cause, step = sign_in.explain(caller, "missing")
    assert cause.startswith(claim)
    check_advice(Problem(Code.SIGN_IN_REQUIRED, cause, next_step=step), "app")
    assert all(
        "sign out at the issuer" in sign_in.explain(caller, r)[1] for r in ("age", "guesses")
    )


FAILURES = {
    "status 302": (302, b"", True),
    "status 404": (404, b"", True),
    "not a JWK Set": (200, b"<html>", True),
    "over 32 keys": (200, b'{"keys": [%s{}]}' % (b"{}," * 34), True),
    "no usable": (200, b'{"keys": [{"kty": "oct"}]}', True),
    "certificate that is not trusted": (200, b"", True),
    "status 429": (429, b"", False),
    "status 503": (503, b"", False),
    "cannot be fetched": (200, b"", False),
}


@pytest.mark.parametrize("cause", FAILURES)
async def test_a_client_learns_why_a_key_set_is_missing_and_whether_to_wait(node, cause):
    node.issuer.status, node.issuer.body, needs_repair = FAILURES[cause]
    table = node.table()
    if "certificate" in cause:
        table = re.sub("jwks_ca_file.*", "", table)
    if cause == "cannot be fetched":
        await node.issuer.stop()
    await node.start(table)
    problem = node.refusal(token(node))
    assert (problem.code, problem.status) == (Code.ISSUER_UNAVAILABLE, 503)
    assert cause in problem.detail
    assert "127.0.0.1" not in problem.detail
    assert len(problem.detail) <= constant("error.rs", "MAX_CHARS")
    assert f"; the {'operator' if needs_repair else 'app'} must " in problem.detail
    assert problem.headers()["Retry-After"] == str(REPAIR_RETRY_AFTER_S if needs_repair else 1)
    findings = await node.doctor(token(node))
    assert [(each.level, cause in each.found) for each in findings] == [
        ("warn", True),
        ("fail", True),
    ]


async def test_a_repaired_key_set_is_used_without_waiting_for_the_retry_after(node):
    node.issuer.status = 404
    await node.start()
    node.issuer.publish(JWK["old"])
    await node.after(PAUSE_S)
    assert node.under("old") == AL


async def test_a_dropped_key_is_named_even_if_the_set_has_no_other(node):
    node.issuer.publish(JWK["new"] | {"alg": "ECDH-ES"})
    await node.start()
    await node.after(REFRESH_S - 1)
    assert "cannot use" in node.refusal(token(node, "new")).detail


async def test_doctor_does_not_approve_an_algorithm_that_it_only_assumes(node):
    node.issuer.publish(jwk(RSA, "RS256", "rsa", alg=None))
    (node.folder / "keys.json").write_bytes(node.issuer.body)
    sample = jwt.encode(PLAIN | {"iat": node.now, "exp": node.now + 60}, jwt.Key.load(RSA, "RS512"))
    for table in (node.table(), '[[tenants]]\niss = "app"\njwks_file = "keys.json"\n'):
        node.configure(table)
        keys, refused = await node.doctor(sample)
        assert (keys.level, refused.level) == ("warn", "fail")
        assert "jwks_rsa_alg" in keys.next_step
        assert "alg 'RS512'" in refused.found
        node.configure(f'{table}jwks_rsa_alg = "RS512"')
        findings = await node.doctor(sample)
        assert {each.level for each in findings} == {"ok"}
        assert findings[-1].found.endswith("tenant app accepts it for vault:restore")


@pytest.mark.parametrize(("published", "result"), [(["old", "new"], AL), (["old"], 401)])
async def test_a_key_is_called_unknown_only_by_a_fetch_after_its_first_use(node, published, result):
    await node.start()
    node.issuer.publish(*(JWK[kid] for kid in published))
    for _ in range(int(PAUSE_S)):
        await node.after(1)
        assert node.under("new") == 503
    await node.after(0)
    assert (node.under("new"), node.issuer.fetches) == (result, 2)
