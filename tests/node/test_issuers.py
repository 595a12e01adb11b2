"""Tokens of identity providers: settings, key sets, and an issuer's outage."""

from __future__ import annotations

import json
import re

import jwt
import nacl.signing
import pytest
import tink
import tink.jwt
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from node.api import key_sets
from node.api.key_sets import MAX_AGE_S, PAUSE_S, REFRESH_S
from node.api.tokens import Scope
from node.config import shared_settings
from node.config.node_toml import ConfigError
from node.config.public_keys import MAX_SET_BYTES
from node.monitoring.events import Query
from node.problems import Problem
from tests.support.node.issuer import jwk
from tests.support.node.tink_issuer import Tink
from tests.support.node.verifier import AL, JWK, KEYS, PLAIN, Verifier, b64
from tests.support.node.verifier import node as node  # noqa: PLC0414 - a fixture


@pytest.mark.parametrize(
    ("setting", "claims", "lifetime", "refusal"),
    [
        ('audience_claim = "cid"\naudience = "vault"', {"aud": "", "cid": "vault"}, 60, "aud: "),
        ("integer_account = true", {"sub": 2**63 + 1}, 60, "sub: .*integer_account"),
        ("max_token_bytes = 8192", {"groups": ["g" * 36] * 100}, 60, "4096 bytes.*max_token_bytes"),
        ("max_lifetime_s = 2592000", {}, 2_592_000, "86400 s.*max_lifetime_s"),
    ],
)
async def test_a_setting_changes_the_check_of_its_own_tenant_only(
    node, setting, claims, lifetime, refusal
):
    table = f'[[tenants]]\niss = "app"\n{node.issuer.settings}'
    await node.start(table + setting)
    claims = PLAIN | claims
    assert node.account(node.sign("old", claims, lifetime)) == ("app", str(claims["sub"]))
    with pytest.raises(Problem, match=refusal):
        node.tokens.caller(f"Bearer {node.sign('old', claims | {'iss': 'demo'}, lifetime)}", {})
    with_setting = shared_settings.digests(node.config, ())
    node.configure(table)
    assert shared_settings.digests(node.config, ()) != with_setting


def test_the_digest_of_the_claims_is_that_of_0_4_0_unless_auth_time_claim_is_set(tmp_path):
    def digest(setting):
        grant = json.dumps([Scope.RESTORE, Scope.MANAGE])
        node.configure(f'[[tenants]]\niss = "a"\n{URL}\ngrant = {grant}\n{setting}')
        return shared_settings.digests(node.config, ())["token claims"]

    node = Verifier(tmp_path)
    assert digest("") == "04d03c5983ba4dac" != digest('auth_time_claim = "t"')


@pytest.mark.parametrize("sub", [True, 7.0, None, [7]])
async def test_only_an_integer_is_an_integer_account(node, sub):
    await node.start(f'[[tenants]]\niss = "app"\ninteger_account = true\n{node.issuer.settings}')
    assert node.account(node.sign("old", PLAIN | {"sub": sub})) == 401


async def test_a_sign_in_may_be_after_a_backdated_iat_but_not_in_the_future(node):
    await node.start(f'[[tenants]]\niss = "app"\nmax_auth_age_s = 600\n{node.issuer.settings}')
    tokens = [
        node.sign("old", PLAIN | {"auth_time": node.now + s, "nbf": None}) for s in (300, 306)
    ]
    node.now += 300
    assert [node.account(each) for each in tokens] == [AL, 401]


@pytest.mark.parametrize("in_key", ["Ed25519", "EdDSA", None])
async def test_ed25519_has_two_names_and_null_members_are_absent(node, in_key):
    key = nacl.signing.SigningKey.generate()
    nulls = dict.fromkeys(("use", "key_ops", "d", "n", "e", "y", "x5c"))
    public = {"kty": "OKP", "crv": "Ed25519", "x": b64(bytes(key.verify_key)), "alg": in_key}
    node.issuer.publish(nulls | public)
    await node.start()
    for alg, result in (("Ed25519", AL), ("EdDSA", AL), ("Ed448", 401), (["EdDSA"], 401)):
        parts = {"alg": alg}, PLAIN | {"iat": node.now, "exp": node.now + 60}
        signed = ".".join(b64(json.dumps(each).encode()) for each in parts)
        assert node.account(f"{signed}.{b64(key.sign(signed.encode()).signature)}") == result


@pytest.mark.parametrize("length", [31, 32, 33])
async def test_a_coordinate_may_lack_or_have_a_leading_zero(node, length):
    key = ec.derive_private_key(379, ec.SECP256R1())  # its x begins with a zero byte
    x = key.public_key().public_numbers().x
    node.issuer.publish(jwk(key, "ES256", "k", x=b64(x.to_bytes(length, "big"))))
    await node.start()
    claims = PLAIN | {"iat": node.now, "exp": node.now + 60}
    assert node.account(jwt.encode(claims, jwt.Key.load(key, "ES256"))) == AL


@pytest.mark.parametrize(
    ("entry", "said"),
    [
        (JWK["rsa"] | {"alg": "HS256"}, "key 2 ('rsa') has alg 'HS256', not RS256 or"),
        (JWK["new"] | {"alg": "ES384"}, "('new') has alg 'ES384', not ES256"),
        (JWK["rsa"] | {"d": "c2VjcmV0"}, "('rsa') has its private part"),
        (JWK["new"] | {"crv": "secp256k1"}, "('new') has crv 'secp256k1'"),
        (JWK["new"] | {"x": "AQ"}, "('new') is not a valid EC key"),
        (JWK["new"] | {"x": "_" * 60}, "('new') is not a valid EC key"),
        (jwk(rsa.generate_private_key(65537, 1024), "RS256", "k"), "has 1024 bits"),  # noqa: S505
        ({"kty": "oct", "k": "c2VjcmV0"}, "key 2 has kty 'oct'"),
        (JWK["rsa"] | {"e": 3}, "is malformed"),
    ],
)
async def test_a_dropped_signing_key_is_named_with_the_reason(node, entry, said):
    node.issuer.publish(JWK["old"], entry, JWK["rsa"] | {"use": "enc", "alg": "RSA-OAEP"})
    await node.start()
    await node.after(REFRESH_S)
    (event,) = node.events.page(Query()).events
    texts = [event.text]
    (node.folder / "keys.json").write_bytes(node.issuer.body)
    for source in (node.issuer.settings, 'jwks_file = "keys.json"'):
        node.configure(f'[[tenants]]\niss = "app"\n{source}')
        (finding,) = await node.doctor()
        assert finding.level == "warn"
        texts.append(finding.found)
    assert all(said in text and "c2VjcmV0" not in text and "key 3" not in text for text in texts)


@pytest.mark.parametrize("replaced", ["new", "rsa"])
async def test_a_key_that_is_replaced_under_the_same_kid_is_fetched_once(node, replaced):
    issuer = Tink(tink.jwt.jwt_es256_template())
    node.issuer.publish(JWK[replaced] | {"kid": issuer.jwk["kid"]})
    await node.start()
    times = {"iat": node.now, "exp": node.now + 60}
    old = jwt.encode(
        PLAIN | times, jwt.Key.load(*KEYS[replaced]), headers={"kid": issuer.jwk["kid"]}
    )
    new = issuer.sign(PLAIN, *times.values())
    node.issuer.publish(issuer.jwk)
    await node.after(PAUSE_S)
    assert [node.account(each) for each in (old, new, new)] == [AL, 503, 503]
    await node.after(0)
    assert [node.account(each) for each in (new, old, old)] == [AL, 401, 401]
    await node.after(0)
    assert node.issuer.fetches == 2
    node.issuer.status = 500
    await node.after(REFRESH_S)
    assert node.account(old) == 401


@pytest.mark.parametrize(
    ("setting", "claims", "status"),
    [
        ('scope_claim = ["a", "b"]', {"a": {"b": ["vault:manage", {}]}}, 403),
        ('scope_claim = ["a", "b"]', {"a": ["b"]}, 403),
        ('restore_scope = "restore"', {}, 403),
        ('device_claim = "https://example.com/d"', {"https://example.com/d": "tablet"}, 403),
        ('audience = "other"', {}, 401),
    ],
)
async def test_a_mapped_claim_replaces_the_default_one(node, setting, claims, status):
    await node.start(node.table(setting))
    assert node.account(node.sign("old", PLAIN | claims)) == status


async def test_only_signing_keys_are_read_from_a_key_file_and_any_claim_can_name_the_account(node):
    weak = jwk(rsa.generate_private_key(65537, 1024), "RS256", "weak")  # noqa: S505
    changes = ({"use": "enc"}, {"alg": "ES256"}, {"key_ops": []}, {"d": "AQ"}, {"n": "!"}, {"e": 3})
    others = (7, weak, {"kty": "oct", "k": "AA"}, {"kty": "EC"}, JWK["old"] | {"crv": "X25519"})
    node.issuer.publish(*others, *(JWK["rsa"] | each for each in changes), JWK["new"])
    (node.folder / "keys.json").write_text(node.issuer.body.decode(), "utf-16")
    await node.start('[[tenants]]\niss = "app"\njwks_file = "keys.json"\naccount_claim = "uid"')
    assert [key.kid for key in node.config.tenants[0].keys] == ["new"]
    assert node.account(node.sign("new", PLAIN | {"uid": "7"})) == ("app", "7")
    assert node.under("new") == 401


async def test_a_new_key_is_fetched_once_and_no_request_waits_for_it(node):
    await node.start()
    assert node.under("new") == 401
    await node.after(PAUSE_S)
    assert node.issuer.fetches == 1
    node.issuer.publish(JWK["old"], JWK["new"])
    assert [node.under(kid) for kid in ("new", "new", "rsa", "old")] == [503, 503, 503, AL]
    await node.after(0)
    assert (node.under("new"), node.under("rsa"), node.issuer.fetches) == (AL, 401, 2)


@pytest.mark.parametrize(("left", "status"), [([JWK["new"]], 401), ([], 503)])
async def test_a_withdrawn_key_is_refused_even_for_a_cached_token(node, left, status):
    await node.start()
    token = node.sign("old")
    assert node.account(token) == AL
    node.issuer.publish(*left)
    await node.after(REFRESH_S)
    assert node.account(token) == status


OUTAGES = {
    "status 500": (500, b""),
    "status 302": (302, b""),
    "not a JWK Set": (200, b"<html>"),
    "over 256 KiB": (200, b'{"keys": []}' + b" " * MAX_SET_BYTES),
    "over 32 keys": (200, b'{"keys": [%s{}]}' % (b"{}," * 32)),
}


@pytest.mark.parametrize("reason", OUTAGES)
async def test_saved_keys_are_used_for_a_week_of_outage_even_after_a_restart(node, reason):
    await node.start()
    node.issuer.status, node.issuer.body = OUTAGES[reason]
    await node.after(MAX_AGE_S - 1)
    assert (node.under("old"), node.under("new")) == (AL, 503)
    await node.start()
    node.copies.adopt(node.config.tenants)
    node.sets.adopt(node.config.tenants)
    assert node.under("old") == AL
    assert reason in node.sets.report()[0].error
    await node.after(1)
    assert (node.under("old"), node.sets.report()[0].keys, node.issuer.fetches) == (503, 0, 3)
    assert node.account(node.sign("old", PLAIN | {"iss": "demo"})) == ("demo", "al")
    node.issuer.publish(JWK["old"])
    await node.after(PAUSE_S)
    assert (node.under("old"), node.sets.report()[0].error) == (AL, "")
    assert [each.level for each in node.events.page(Query()).events] == ["warning", "info"]


async def test_a_fetch_has_a_time_limit(node, monkeypatch):
    monkeypatch.setattr(key_sets, "FETCH_S", 0.05)
    node.issuer.awake.clear()
    await node.start()
    assert "does not answer within" in node.sets.report()[0].error


async def test_saved_keys_that_the_node_did_not_authenticate_are_not_used(node):
    await node.start(state_key=b"x" * 32)
    node.issuer.status = 500
    await node.start()
    assert node.under("old") == 503


async def test_fetched_keys_are_used_even_if_they_cannot_be_saved(node):
    await node.start()
    (saved,) = node.folder.glob("jwks-*")
    saved.unlink()
    saved.mkdir()
    await node.start()
    assert node.under("old") == AL
    assert "cannot be written" in node.events.page(Query()).events[-1].text


async def test_an_unknown_authority_is_refused_and_doctor_says_so(node):
    await node.start()
    assert "1 at https" in (await node.doctor())[0].found
    await node.start(f'[[tenants]]\niss = "app"\njwks_url = "{node.issuer.url}"')
    assert node.under("old") == 503
    (finding,) = await node.doctor()
    assert "certificate verify failed" in finding.found


URL = 'jwks_url = "https://127.0.0.1/keys"'


@pytest.mark.parametrize(
    ("table", "said"),
    [
        ('iss = "a"', "tenants[0] ('a') needs exactly one of"),
        (f'iss = "a"; {URL}; jwks_file = "k"', "exactly one of"),
        (f'iss = ["a", "b"]; {URL}', "set name to the iss that it had"),
        (f'iss = ["a", "b"]; {URL}', "share their accounts"),
        (f'iss = "demo"; name = "b"; {URL}', "two issuers and two names, or each could delete"),
        (f'iss = "demo"; account_claim = "email"; {URL}', "same name and claims"),
        (f'iss = "a"; {URL}; alg = "RS256"', "without public_key_file"),
        (f'iss = "a"; {URL}; jwks_rsa_alg = "ES256"', "jwks_rsa_alg"),
        ('iss = "a"; public_key_file = "k"; alg = "RS256"; jwks_rsa_alg = "PS256"', "remove it"),
        (f'iss = "a"; {URL}; auth_time_claim = "iat"', "defeats the sign-in limits"),
        (f'iss = "demo"; auth_time_claim = "t"; {URL}', "same name and claims"),
        (f'iss = "a"; {URL}; grant = ["all"]', "grant"),
        (f'iss = "a"; {URL}; any_device = true; device_claim = "d"', "remove one"),
        (f'iss = "a"; {URL}; jwks_ca_file = "tenant.pem"', "jwks_ca_file"),
        (f'iss = "a"; {URL}; audience_claim = "client_id"', "without audience"),
        (f'iss = "a"; {URL}; max_token_bytes = 16385', "<= 16384"),
        (f'iss = "demo"; integer_account = true; {URL}', "same name and claims"),
        ('iss = "a"; jwks_url = "http://127.0.0.1/keys"', "https://host/path"),
        ('iss = "a"; jwks_url = "https://me:hunter2@127.0.0.1/"', "without a user"),
        ('iss = "a"; jwks_file = "tenant.pem"', "not a JWK Set"),
        ('iss = "a"; public_key_file = "tenant.pem"', "without alg"),
    ],
)
def test_a_mistake_in_a_table_is_named(tmp_path, table, said):
    with pytest.raises(ConfigError, match=re.escape(said)) as raised:
        Verifier(tmp_path).configure("[[tenants]]\n" + table.replace("; ", "\n"))
    assert "hunter2" not in str(raised.value)
