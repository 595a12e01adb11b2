"""The manual's tables for tenants, as they are copied, with tokens in each provider's format."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import tomllib

import pytest
import tink.jwt
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.api import sign_in
from node.api.key_sets import REFRESH_S
from node.api.tokens import Scope
from quorumvault_admin.create import create_cluster
from quorumvault_admin.site.tenant_tables import SIGN_IN_LIMITS
from tests.support import ROOT
from tests.support.cluster.table_cluster import place
from tests.support.node.issuer import jwk
from tests.support.node.tink_issuer import Tink
from tests.support.node.verifier import JWK, KEYS, PLAIN, RSA
from tests.support.node.verifier import node as node  # noqa: PLC0414 - a fixture

PAGE = (ROOT / "docs/apps/tokens.md").read_text()
PROVIDERS = (ROOT / "docs/apps/identity-providers.md").read_text()
TABLES = "".join(re.findall(r"```toml\n(.*?)```", PAGE + PROVIDERS, re.DOTALL))


@pytest.fixture(scope="module")
def cluster_file(tmp_path_factory):
    folder = tmp_path_factory.mktemp("created")
    create_cluster(folder, name="vault", nodes=[place(seat, seat) for seat in range(1, 6)])
    return folder / "cluster.json"


@pytest.fixture
async def documented(node, cluster_file):
    """A node with all tables of the page; their URLs lead to the issuer on loopback."""
    node.issuer.publish(
        jwk(RSA, "RS256", "enc", alg="RSA-OAEP", use="enc"),  # Keycloak has one
        JWK["rsa"] | {"x5c": ["MIIC"], "x5t": "AA", "x5t#S256": "AA"},
    )
    shutil.copy(cluster_file, node.folder)
    public = KEYS["new"][0].public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    (node.folder / "own.pem").write_bytes(pem)
    tables = TABLES.replace("tenant.pem", "own.pem")
    await node.start(re.sub(r"jwks_url = .*\n", node.issuer.settings, tables))
    return node


KEYCLOAK = {
    "iss": "https://id.example.com/realms/staff", "aud": ["vault", "account"], "typ": "Bearer",
    "sub": "0b1c6f0e-52a7-4d0b-9d55-3f1f6f6a9c11", "azp": "app", "jti": "7", "acr": "1",
    "realm_access": {"roles": ["offline_access"]}, "scope": "openid vault:restore vault:manage",
}  # fmt: skip
AUTH0 = {
    "iss": "https://shop.eu.auth0.com/", "sub": "auth0|64f1", "azp": "client",
    "aud": ["https://vault.example.com", "https://shop.eu.auth0.com/userinfo"],
    "scope": "openid vault:restore vault:manage",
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
    assert {documented.account(token, scope) for scope in (Scope.RESTORE, Scope.MANAGE)} == {
        (name, claims["sub"])
    }
    for other in ({"aud": "another-app"}, {"iss": claims["iss"] + "5"}):
        assert documented.account(documented.sign("rsa", claims | other)) == 401


GUID = "11112222-bbbb-3333-cccc-4444dddd5555"
COGNITO = {
    "iss": "https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_AbCdEf123", "sub": GUID,
    "client_id": "1example23456789", "token_use": "access", "username": "al", "version": 2,
    "scope": "openid vault/restore vault/manage", "cognito:groups": ["staff"],
}  # fmt: skip
ENTRA = {
    "iss": "https://login.microsoftonline.com/aaaabbbb-0000-cccc-1111-dddd2222eeee/v2.0",
    "aud": "00001111-aaaa-2222-bbbb-3333cccc4444", "sub": "pairwise", "oid": GUID, "ver": "2.0",
    "scp": "vault.restore vault.manage", "groups": [GUID] * 200, "aio": "A" * 400,
}  # fmt: skip
OKTA = {
    "iss": "https://example.okta.com/oauth2/aus1example", "aud": "api://vault", "ver": 1,
    "sub": "al@example.com", "uid": GUID, "cid": "0oa1", "scp": ["vault:restore", "vault:manage"],
}  # fmt: skip


@pytest.mark.parametrize(
    ("name", "claims", "other_app"),
    [
        ("games", COGNITO, {"client_id": "other", "aud": COGNITO["client_id"]}),
        ("office", ENTRA, {"aud": GUID}),
        ("partners", OKTA, {"aud": "api://other"}),
    ],
)
async def test_the_recipes_accept_access_tokens_of_another_library(
    documented, name, claims, other_app
):
    issuer, now = Tink(tink.jwt.jwt_rs256_2048_f4_template()), documented.now + REFRESH_S
    documented.issuer.publish(issuer.jwk)
    await documented.after(REFRESH_S)
    token = issuer.sign(claims, now - 300, now + 3600)
    assert {documented.account(token, scope) for scope in (Scope.RESTORE, Scope.MANAGE)} == {
        (name, GUID)
    }
    assert documented.account(issuer.sign(claims | other_app, now, now + 60)) == 401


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


def test_every_table_of_the_manual_has_a_name_and_the_sign_in_limits_of_a_new_tenant():
    text = "".join(each.read_text() for each in (ROOT / "docs").rglob("*.md"))
    samples = re.findall(r"(?ms)^\[\[tenants\]\]$.*?(?=^```)", text)
    tables = [table for each in samples for table in tomllib.loads(each)["tenants"]]
    assert len(tables) > TABLES.count("[[tenants]]")
    for table in tables:
        assert "name" in table
        assert SIGN_IN_LIMITS.items() <= table.items()


async def test_another_client_of_a_keycloak_realm_gets_no_access_through_roles(documented):
    roles = {"vault": {"roles": ["restore", "manage"]}}
    wiki = KEYCLOAK | {"azp": "wiki", "scope": "openid profile email", "resource_access": roles}
    assert {documented.account(documented.sign("rsa", wiki), scope) for scope in Scope} == {403}


async def test_the_backends_own_key_reaches_the_accounts_of_its_provider(documented):
    own = {"iss": "https://backend.example.com", "sub": KEYCLOAK["sub"], "scope": "vault:manage"}
    tokens = documented.sign("new", PLAIN | own), documented.sign("rsa", KEYCLOAK)
    assert {documented.account(each, Scope.MANAGE) for each in tokens} == {("staff", own["sub"])}


async def test_a_bound_token_needs_no_proof_and_the_page_says_so(documented):
    bound = documented.sign("rsa", KEYCLOAK | {"cnf": {"jkt": "A" * 43}})
    assert documented.account(bound) == ("staff", KEYCLOAK["sub"])
    assert "DPoP" in PAGE


SIGNED_IN = {"methods": [{"name": "pwd", "timestamp": "2027-01-15T07:59:00.500Z"}]}


@pytest.mark.gate
@pytest.mark.parametrize(
    ("event", "refusal"),
    [
        ({"authentication": SIGNED_IN, "transaction": {"protocol": "oidc-basic-profile"}}, None),
        ({"authentication": SIGNED_IN, "transaction": {"protocol": "oauth2-refresh-token"}}, "age"),
        ({}, "age"),
    ],
)
async def test_the_action_for_auth0_counts_only_a_real_sign_in(documented, event, refusal):
    (action,) = re.findall(r"(?s)```js\n(.*?)```", PROVIDERS)
    api = "{accessToken: {setCustomClaim: (k, v) => console.log(JSON.stringify({[k]: v}))}}"
    added = run_in_node(f"{action} exports.onExecutePostLogin({json.dumps(event)}, {api})")
    token = documented.sign("rsa", AUTH0 | json.loads(added))
    caller = documented.tokens.caller(f"Bearer {token}", frozenset(Scope))
    assert sign_in.why_not_recent(caller, documented.now) == refusal


def run_in_node(program):
    return subprocess.check_output([shutil.which("node"), "-e", program], timeout=60)
