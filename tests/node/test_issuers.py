"""Tokens of identity providers: the tables of docs/tokens.md, key sets, and an issuer's outage."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import jwt
import pytest
import structlog
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.api import key_sets
from node.api.key_sets import MAX_AGE_S, PAUSE_S, REFRESH_S, KeySetCopies, KeySets
from node.api.tokens import Scope, Tokens
from node.config.node_toml import ConfigError, load
from node.config.public_keys import MAX_SET_BYTES
from node.monitoring.events import EventLog, Query
from node.problems import Problem
from quorumvault.admin.doctor import clients
from tests.support import ROOT
from tests.support.node.issuer import Issuer, jwk
from tests.support.node.node_toml import node_toml

PAGE = (ROOT / "docs" / "tokens.md").read_text()
RSA = rsa.generate_private_key(65537, 2048)
KEYS = {
    "rsa": (RSA, "RS256"),
    "old": (ed25519.Ed25519PrivateKey.generate(), "EdDSA"),
    "new": (ec.generate_private_key(ec.SECP256R1()), "ES256"),
}
JWK = {kid: jwk(*each, kid) for kid, each in KEYS.items()}
PLAIN = {"iss": "app", "sub": "al", "aud": "vault", "scope": "vault:restore", "device": "primary"}


class Verifier:
    """The parts of a node that verify tokens, with a clock that the test moves."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.issuer, self.now = folder, Issuer(folder), 1_800_000_000
        public = KEYS["old"][0].public_key()
        pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (folder / "tenant.pem").write_bytes(pem)

    def configure(self, tables: str) -> None:
        (self.folder / "node.toml").write_text(node_toml(tables))
        self.config = load(self.folder / "node.toml", {})

    async def start(self, tables: str = "", state_key: bytes = bytes(32)) -> None:
        self.configure(tables or f'[[tenants]]\niss = "app"\n{self.issuer.settings}')
        tenants, self.events = self.config.tenants, EventLog(structlog.get_logger())
        assert all(getattr(t.keys, "url", self.issuer.url) == self.issuer.url for t in tenants)
        self.copies = KeySetCopies(lambda url: self.sets.refresh(url), lambda: self.now)  # noqa: PLW0108
        self.sets = KeySets(
            self.folder, state_key, self.events, self.copies.update, lambda: self.now
        )
        self.copies.adopt(tenants)
        self.sets.adopt(tenants)
        self.tokens = Tokens(
            tenants, "vault", lambda *id_: id_, lambda: self.now, self.copies.by_url
        )
        await self.after(0)

    async def after(self, seconds: float) -> None:
        self.now += seconds
        self.sets.tick()
        for each in self.sets.by_url.values():
            await each.task

    def sign(self, kid: str, claims=PLAIN, lifetime: int = 3600) -> str:
        times = {"iat": self.now, "exp": self.now + lifetime}
        return jwt.encode(claims | times, *KEYS[kid], headers={"kid": kid})

    def account(self, token: str, scope=Scope.RESTORE):
        """What the record id is made of, or the status of the refusal."""
        try:
            return self.tokens.caller(f"Bearer {token}", frozenset({scope})).record_id
        except Problem as problem:
            return problem.status

    def under(self, kid: str):
        return self.account(self.sign(kid))


AL = ("app", "al")


@pytest.fixture
async def node(tmp_path):
    made = Verifier(tmp_path)
    await made.issuer.start()
    made.issuer.publish(JWK["old"])
    yield made
    await made.issuer.stop()


@pytest.fixture
async def documented(node):
    """A node with all tables of the page; their URLs lead to the issuer on loopback."""
    node.issuer.publish(
        jwk(RSA, "RS256", "enc", alg="RSA-OAEP", use="enc"),  # Keycloak has one
        JWK["rsa"] | {"x5c": ["MIIC"], "x5t": "AA", "x5t#S256": "AA"},
    )
    tables = "".join(re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL))
    await node.start(re.sub(r"jwks_url = .*\n", node.issuer.settings, tables))
    return node


KEYCLOAK = {
    "iss": "https://id.example.com/realms/staff", "aud": ["vault", "account"], "typ": "Bearer",
    "sub": "0b1c6f0e-52a7-4d0b-9d55-3f1f6f6a9c11", "azp": "app", "jti": "7", "acr": "1",
    "realm_access": {"roles": ["offline_access"]}, "scope": "openid email profile",
    "resource_access": {"vault": {"roles": ["restore", "manage"]}, "account": {"roles": []}},
}  # fmt: skip
AUTH0 = {
    "iss": "https://shop.eu.auth0.com/", "sub": "auth0|64f1", "azp": "client",
    "aud": ["https://vault.example.com", "https://shop.eu.auth0.com/userinfo"],
    "scope": "openid vault:restore vault:manage", "https://example.com/device": "primary",
}  # fmt: skip
FIREBASE = {
    "iss": "https://securetoken.google.com/notes-1234", "aud": "notes-1234", "auth_time": 1,
    "sub": "Xq3", "user_id": "Xq3", "firebase": {"identities": {}, "sign_in_provider": "password"},
}  # fmt: skip
APPLE = {
    "iss": "https://appleid.apple.com", "aud": "com.example.photos.web", "sub": "001234.ab12.0815",
    "at_hash": "AA", "email_verified": "true", "auth_time": 1, "nonce_supported": True,
}  # fmt: skip


@pytest.mark.parametrize(
    ("name", "claims", "lifetime"),
    [
        ("staff", KEYCLOAK, 300),
        ("shop", AUTH0, 86_400),
        ("notes", FIREBASE, 3600),
        ("photos", APPLE, 86_400),
    ],
)
async def test_the_token_of_a_provider_is_valid_only_for_its_own_app(
    documented, name, claims, lifetime
):
    token = documented.sign("rsa", claims, lifetime)
    assert {documented.account(token, scope) for scope in Scope} == {(name, claims["sub"])}
    for other in ({"aud": "another-app"}, {"iss": claims["iss"] + "5"}):
        assert documented.account(documented.sign("rsa", claims | other)) == 401


async def test_a_mapped_claim_replaces_the_default_one(documented):
    for claims, status in (
        (KEYCLOAK | {"resource_access": {"vault": {"roles": ["manage", {}]}}}, 403),
        (KEYCLOAK | {"resource_access": ["vault"], "scope": "vault:restore restore"}, 403),
        (AUTH0 | {"https://example.com/device": "tablet", "device": "primary"}, 403),
        (APPLE | {"aud": "vault"}, 401),
    ):
        assert documented.account(documented.sign("rsa", claims)) == status


async def test_accounts_are_kept_when_the_issuer_url_changes(documented):
    old, new = (
        documented.sign("rsa", PLAIN | {"iss": f"https://{host}.example.com"})
        for host in ("old", "new")
    )
    moved = {documented.account(old), documented.account(new)}
    await documented.start(
        f'[[tenants]]\niss = "https://old.example.com"\n{documented.issuer.settings}'
    )
    assert moved == {documented.account(old)} == {("https://old.example.com", "al")}


async def test_only_signing_keys_are_read_from_a_key_file_and_any_claim_can_name_the_account(node):
    weak = jwk(rsa.generate_private_key(65537, 1024), "RS256", "weak")  # noqa: S505
    changes = ({"use": "enc"}, {"alg": "PS256"}, {"key_ops": []}, {"d": "AQ"}, {"n": "!"}, {"e": 3})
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
    assert "1 at https" in (await asyncio.to_thread(clients.key_sets, node.config))[0].found
    await node.start(f'[[tenants]]\niss = "app"\njwks_url = "{node.issuer.url}"')
    assert node.under("old") == 503
    (finding,) = await asyncio.to_thread(clients.key_sets, node.config)
    assert "certificate verify failed" in finding.found


URL = 'jwks_url = "https://127.0.0.1/keys"'


@pytest.mark.parametrize(
    ("table", "said"),
    [
        ('iss = "a"', "tenants[0] ('a') needs exactly one of"),
        (f'iss = "a"; {URL}; jwks_file = "k"', "exactly one of"),
        (f'iss = ["a", "b"]; {URL}', "set name to the iss that it had"),
        (f'iss = "demo"; name = "b"; {URL}', "same name and claims"),
        (f'iss = "demo"; account_claim = "email"; {URL}', "same name and claims"),
        (f'iss = "a"; {URL}; alg = "RS256"', "without public_key_file"),
        (f'iss = "a"; {URL}; grant = ["all"]', "grant"),
        (f'iss = "a"; {URL}; any_device = true; device_claim = "d"', "remove one"),
        (f'iss = "a"; {URL}; jwks_ca_file = "tenant.pem"', "jwks_ca_file"),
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
