"""The client API over a real socket: bad input is refused and changes nothing."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import closing
from uuid import UUID

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace
from structlog.testing import capture_logs

from node.api.fields import KINDS, REQUIRED
from node.config.schema import ClientsTable, Limits
from node.monitoring.guess_sources import GuessSource, RefusedSource
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.api import (
    ActivationBody,
    AttemptBody,
    Counter,
    ProofBody,
    RegistrationBody,
    RegistrationStartBody,
)
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.identifiers import pins_digest
from tests.support.cluster.table_cluster import restored
from tests.support.node.api_client import ApiClient, listening
from tests.support.node.bad_keys import LOW_ORDER_KEY, NOT_AN_ELEMENT
from tests.support.node.memory_vault import CLUSTER_ID, LIMIT, MemoryVault
from tests.support.node.phone import DirectPhone

ZERO_ID = b64u_encode(bytes(32))
IDENTITY = bytes(32)


@pytest.fixture
async def edge(vault):
    async with listening(vault) as session:
        yield ApiClient(vault, session)


def good_element() -> bytes:
    return _engines.opaque_registration_start(b"x")[1]


def good_record() -> bytes:
    return good_element() + bytes(160)


def good_values(shape) -> dict[str, object]:
    proof_key = _engines.ed25519_public_key(bytes(range(32)))
    known = {
        "request": good_element(),
        "proof_key": proof_key,
        "era": 0,
        "record": good_record(),
        "proof_box": bytes(61),
        "wrapped_key": bytes(60),
        "signature": bytes(64),
        "ke1": _engines.opaque_login_start(b"x")[1],
        "verify": False,
        "confirm": False,
    }
    values = {name: known[name] for name in KINDS[shape]}
    return {k: b64u_encode(v) if isinstance(v, bytes) else v for k, v in values.items()}


CALLS = {
    RegistrationStartBody: ("POST", "/v1/registrations"),
    RegistrationBody: ("PUT", f"/v1/registrations/{ZERO_ID}"),
    ActivationBody: ("POST", f"/v1/registrations/{ZERO_ID}/activation"),
    AttemptBody: ("POST", "/v1/attempts"),
    ProofBody: ("POST", f"/v1/attempts/{ZERO_ID}/proof"),
}
FIELDS = [(shape, name) for shape in CALLS for name in KINDS[shape]]


def spare_bits(text: str) -> str:
    """The same base64url text with one of the unused last bits set."""
    alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    return text[:-1] + alphabet[alphabet.index(text[-1]) | 1]


def wrong_values(kind, good):
    """(why, JSON value) pairs that this kind of field must refuse."""
    yield "null", None
    yield "a list", []
    yield "an object", {}
    if kind is bool:
        yield "text", "true"
        yield "a number", 1
    elif kind == Counter:
        yield "text", "0"
        yield "negative", -1
        yield "a fraction", 0.5
        yield "a float", 0.0
        yield "2^53", 2**53
        yield "huge", 10**400
        yield "true", True
    else:
        low, high = kind.MIN, kind.MAX
        yield "a number", 7
        yield "true", True
        yield "empty", ""
        yield "too long", b64u_encode(bytes(high + 1))
        if low > 1:
            yield "too short", b64u_encode(bytes(low - 1))
        if low == high:
            yield "one character short", good[:-1]
        yield "padded", good + "="
        yield "padded twice", good + "=="
        yield "not base64url", "+" + good[1:]
        yield "a slash", "/" + good[1:]
        yield "a space inside", " " + good[1:]
        yield "a newline at the end", good[:-1] + "\n"
        yield "not ASCII", "é" + good[1:]
        yield "a lone surrogate", "\ud800" + good[1:]
        if len(good) % 4:
            yield "spare bits", spare_bits(good)


@pytest.mark.slow
@pytest.mark.parametrize(("shape", "name"), FIELDS, ids=lambda v: getattr(v, "__name__", v))
async def test_a_field_with_a_wrong_value_is_named_and_nothing_is_proposed(edge, shape, name):
    method, path = CALLS[shape]
    good = good_values(shape)
    for why, value in wrong_values(KINDS[shape][name], good[name]):
        body = await edge.problem(method, path, good | {name: value})
        assert (body["status"], body["code"], body["charged"]) == (400, "malformed", "no"), why
        assert body["detail"].startswith(f"{name}: "), (why, body)
        assert not body["retryable"]
    assert edge.vault.log.entries == []


@pytest.mark.slow
@pytest.mark.parametrize(("shape", "name"), FIELDS, ids=lambda v: getattr(v, "__name__", v))
async def test_a_missing_or_duplicate_field_is_named(edge, shape, name):
    method, path = CALLS[shape]
    good = good_values(shape)
    if name not in {"verify", "confirm"} and (shape, name) != (RegistrationBody, "signature"):
        without = {k: v for k, v in good.items() if k != name}
        body = await edge.problem(method, path, without)
        assert (body["code"], body["detail"]) == ("malformed", f"{name}: is missing")
    twice = json.dumps(good)[:-1] + f", {json.dumps(name)}: {json.dumps(good[name])}}}"
    body = await edge.problem(method, path, raw=twice.encode())
    assert (body["code"], body["charged"]) == ("malformed", "no")
    assert body["detail"].startswith(f"{name}: occurs twice")
    assert edge.vault.log.entries == []


@pytest.mark.parametrize("shape", CALLS, ids=lambda s: s.__name__)
async def test_an_unknown_field_is_named(edge, shape):
    method, path = CALLS[shape]
    body = await edge.problem(method, path, good_values(shape) | {"password": "hunter2"})
    assert (body["status"], body["code"]) == (400, "malformed")
    assert body["detail"].startswith("password: ")
    assert "hunter2" not in json.dumps(body)


@pytest.mark.slow
@pytest.mark.parametrize("shape", CALLS, ids=lambda s: s.__name__)
@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"null",
        b"[]",
        b'"text"',
        b"{",
        b"{}}",
        b"\xff\xfe",
        b"\xef\xbb\xbf{}",
        '{"ke1": "x"}'.encode("utf-16"),
        b'{"era": NaN}',
        b'{"era": Infinity}',
        b"[" * 4000,
        b'{"a":' * 1300 + b"1" + b"}" * 1300,
        b'{"era": ' + b"9" * 5000 + b"}",
        b"{'ke1': 'x'}",
    ],
    ids=range(15),
)
@pytest.mark.sample(25)
async def test_a_body_that_is_no_json_object_is_malformed(edge, shape, raw):
    method, path = CALLS[shape]
    body = await edge.problem(method, path, raw=raw)
    assert (body["status"], body["code"], body["charged"]) == (400, "malformed", "no")


@pytest.mark.slow
@pytest.mark.parametrize("shape", CALLS, ids=lambda s: s.__name__)
@pytest.mark.parametrize("chunked", [False, True])
async def test_a_body_over_the_limit_is_413_before_anything_else(edge, shape, chunked):
    method, path = CALLS[shape]

    async def chunks():
        for _ in range(9):
            yield b" " * 1024

    raw = chunks() if chunked else b" " * 8193
    body = await edge.problem(method, path, raw=raw, token=None)
    assert (body["status"], body["code"], body["charged"]) == (413, "too-large", "no")


async def test_a_compressed_body_is_refused(edge):
    body = await edge.problem(
        "POST", "/v1/attempts", raw=b"x", headers={"Content-Encoding": "gzip"}
    )
    assert (body["status"], body["code"]) == (400, "malformed")


BAD_IDS = {
    "one short": ZERO_ID[:-1],
    "one long": ZERO_ID + "A",
    "padded": ZERO_ID + "=",
    "percent-padded": ZERO_ID + "%3D",
    "spare bits": ZERO_ID[:-1] + "B",
    "standard base64": "+" + ZERO_ID[1:],
    "percent-encoded": "%41" + ZERO_ID[1:],
    "not ASCII": "%C3%A9" + ZERO_ID[1:],
    "hex": "00" * 32,
    "empty": "",
}


@pytest.mark.parametrize("bad", BAD_IDS.values(), ids=BAD_IDS)
async def test_an_id_in_a_url_that_is_not_canonical_is_named(edge, bad):
    for shape, path, name in (
        (RegistrationBody, f"/v1/registrations/{bad}", "registration_id"),
        (ActivationBody, f"/v1/registrations/{bad}/activation", "registration_id"),
        (ProofBody, f"/v1/attempts/{bad}/proof", "attempt_id"),
    ):
        body = await edge.problem(CALLS[shape][0], path, good_values(shape))
        assert (body["status"], body["code"]) == (400, "malformed")
        assert body["detail"].startswith(f"{name}: ")


@pytest.mark.slow
@pytest.mark.parametrize("element", [IDENTITY, NOT_AN_ELEMENT, b"\xff" * 32])
@pytest.mark.parametrize(
    ("shape", "name", "at"),
    [
        (RegistrationStartBody, "request", 0),
        (RegistrationBody, "request", 0),
        (RegistrationBody, "record", 0),
        (AttemptBody, "ke1", 0),
        (AttemptBody, "ke1", 64),
        (ProofBody, "ke1", 0),
    ],
)
async def test_an_invalid_group_element_is_refused_without_a_charge(edge, element, shape, name, at):
    method, path = CALLS[shape]
    good = good_values(shape)
    data = bytearray(b64u_decode(good[name]))
    data[at : at + 32] = element
    body = await edge.problem(method, path, good | {name: b64u_encode(bytes(data))})
    assert (body["status"], body["code"], body["charged"]) == (400, "malformed", "no")
    assert body["detail"].startswith(f"{name}: must be a canonical ristretto255 element")
    assert edge.vault.log.entries == []


@pytest.mark.parametrize("shape", [RegistrationStartBody, RegistrationBody])
async def test_a_weak_proof_key_is_refused(edge, shape):
    method, path = CALLS[shape]
    good = good_values(shape) | {"proof_key": b64u_encode(LOW_ORDER_KEY)}
    body = await edge.problem(method, path, good)
    assert (body["status"], body["code"]) == (400, "malformed")
    assert body["detail"].startswith("proof_key: ")


# ---------------------------------------------------------------- tokens

EVERY_CALL = [
    *CALLS.values(),
    ("GET", "/v1/record"),
    ("DELETE", "/v1/record?era=0"),
]


async def test_a_bad_token_is_refused_on_every_call(edge):
    now = int(time.time())
    token = edge.vault.token(now, iat=now - 100, exp=now - 1)
    for method, path in EVERY_CALL:
        body = await edge.problem(method, path, token=token)
        assert (body["status"], body["code"], body["charged"]) == (401, "token", "no")
        assert body["detail"].startswith("exp: ")
    assert edge.vault.log.entries == []


async def test_a_call_without_a_token_is_401_and_explains_how_to_authenticate(edge):
    for method, path in EVERY_CALL:
        status, body, headers = await edge.ask(method, path, token=None)
        assert (status, body["code"]) == (401, "token")
        assert headers["WWW-Authenticate"].startswith("Bearer")


@pytest.mark.parametrize(
    "authorization",
    ["", "Bearer", "Bearer ", "Basic YTpi", "Bearer a b", "Bearer a.b.c", "x" * 5000],
)
async def test_an_authorization_header_without_a_token_is_401(edge, authorization):
    body = await edge.problem(
        "GET", "/v1/record", token=None, headers={"Authorization": authorization}
    )
    assert (body["status"], body["code"]) == (401, "token")


async def test_the_algorithm_comes_from_the_key_and_never_from_the_token_header(edge):
    now = int(time.time())
    claims = jwt.decode(edge.token, options={"verify_signature": False})
    pem = edge.vault.public_pem()
    forged = [
        jwt.encode(claims, None, algorithm="none"),
        jwt.encode(claims, jwt.Key.load(Ed25519PrivateKey.generate(), "EdDSA")),
    ]
    # A token signed with the public key as an HMAC secret.
    key = jwt.Key.from_secret(pem, "HS256")
    forged.append(jwt.encode(claims, key))
    for token in forged:
        body = await edge.problem("GET", "/v1/record", token=token)
        assert (body["status"], body["code"]) == (401, "token"), body
    header, payload, signature = edge.token.split(".")
    changed = b64u_encode(json.dumps(claims | {"sub": "bob", "iat": now}).encode())
    body = await edge.problem("GET", "/v1/record", token=f"{header}.{changed}.{signature}")
    assert body["detail"].startswith("signature: ")
    body = await edge.problem("GET", "/v1/record", token=f"{header}.{payload}.")
    assert body["status"] == 401


@pytest.mark.parametrize(
    ("scope", "allowed"),
    [
        (
            "vault:restore",
            {"/v1/attempts", f"/v1/attempts/{ZERO_ID}/proof", "/v1/record"},
        ),
        (
            "vault:manage",
            {
                "/v1/registrations",
                f"/v1/registrations/{ZERO_ID}",
                f"/v1/registrations/{ZERO_ID}/activation",
                "/v1/record",
                "/v1/record?era=0",
            },
        ),
    ],
)
async def test_each_scope_allows_only_its_own_calls(edge, scope, allowed):
    token = edge.vault.token(time.time(), scope=scope)
    for method, path in EVERY_CALL:
        status, _, _ = await edge.ask(method, path, token=token)
        assert (status == 403) == (path not in allowed), path


# ---------------------------------------------------------------- other requests


async def test_the_public_documents_need_no_token(edge):
    status, vault, headers = await edge.ask("GET", "/v1/vault", token=None)
    assert status == 200
    assert vault["cluster_id"] == str(CLUSTER_ID)
    assert vault["suite"] == "OPAQUE-3DH-ristretto255-SHA512"
    assert vault["ksf"] == "argon2id-v19-t3-m65536-p4"
    assert (vault["node"], vault["limit"], len(vault["nodes"])) == (1, LIMIT, 5)
    assert headers["X-Vault-Node"] == "1"
    status, document, _ = await edge.ask("GET", "/openapi.json", token=None)
    assert (status, document["openapi"]) == (200, "3.1.0")
    assert len(document["paths"]) == 10


async def test_the_vault_document_mentions_a_restore_only_after_one(edge):
    assert "restored" not in (await edge.ask("GET", "/v1/vault"))[1]
    edge.vault.nodes[1].api.adopt(restored(edge.vault.cluster, epoch=358))
    assert (await edge.ask("GET", "/v1/vault"))[1]["restored"] == {"epoch": 358, "guesses": 3}


async def test_an_unknown_path_is_404_and_a_known_one_with_another_method_405(edge):
    for path in ("/", "/v2/vault", "/v1/vault/", "/v1/attempts/x/y/z", "/v1/record/x"):
        assert (await edge.problem("GET", path))["status"] == 404
    for method, path in (("PUT", "/v1/attempts"), ("POST", "/v1/record"), ("POST", "/v1/vault")):
        status, body, headers = await edge.ask(method, path)
        assert (status, body["code"]) == (405, "method-not-allowed")
        assert method not in headers["Allow"]


@pytest.mark.parametrize(
    "query",
    ["", "?", "?era", "?era=", "?era=-1", "?era=01", "?era=1&era=1", "?era=1&x=1", "?ERA=1",
     "?era=9007199254740992", "?era=1.0", "?era=%31", "?era=+1", "?era=" + "9" * 5000],
)  # fmt: skip
async def test_a_delete_needs_exactly_one_canonical_era(edge, query):
    body = await edge.problem("DELETE", f"/v1/record{query}")
    assert (body["status"], body["code"]) == (400, "malformed")
    assert edge.vault.log.entries == []


async def test_an_unexpected_query_or_body_is_refused(edge):
    for method, path in (("GET", "/v1/record?x=1"), ("POST", "/v1/attempts?x=1")):
        assert (await edge.problem(method, path))["code"] == "malformed"
    assert (await edge.problem("GET", "/v1/record", raw=b"{}"))["code"] == "malformed"
    assert (await edge.problem("GET", "/v1/vault?x=1", token=None))["code"] == "malformed"


@pytest.mark.parametrize(
    ("given", "kept"), [("abc-1.2_3", True), ("x" * 65, False), ("a b", False), ("", False)]
)
async def test_a_valid_request_id_is_returned_and_any_other_replaced(edge, given, kept):
    _, _, headers = await edge.ask("GET", "/v1/record", headers={"X-Request-Id": given})
    assert (headers["X-Request-Id"] == given) is kept
    assert headers["X-Request-Id"]


async def test_a_draining_node_refuses_new_requests_and_charges_nothing(edge):
    edge.vault.nodes[1].assembly.intake.stopping = True
    status, body, headers = await edge.ask("POST", "/v1/attempts", good_values(AttemptBody))
    assert (status, body["code"], body["charged"]) == (503, "draining", "no")
    assert int(headers["Retry-After"]) >= 1
    assert headers["Connection"] == "close"


@pytest.mark.parametrize("trouble", ["disk_short", "disk_slow"])
async def test_a_node_with_a_disk_problem_refuses_and_charges_nothing(edge, trouble):
    setattr(edge.vault.nodes[1].assembly.intake, trouble, True)
    body = await edge.problem("POST", "/v1/attempts", good_values(AttemptBody))
    assert (body["status"], body["code"], body["charged"]) == (429, "busy", "no")


async def test_an_account_over_its_rate_gets_retry_after(tmp_path):
    vault = MemoryVault(tmp_path, limits=Limits(account_per_minute=3))
    async with listening(vault) as session:
        edge = ApiClient(vault, session)
        statuses = [(await edge.ask("GET", "/v1/record"))[0] for _ in range(4)]
        assert statuses == [200, 200, 200, 429]
        _, body, headers = await edge.ask("GET", "/v1/record")
        assert (body["code"], body["charged"], body["retryable"]) == ("busy", "no", True)
        assert 1 <= int(headers["Retry-After"]) <= 20
        other = vault.token(time.time(), sub="bob")
        assert (await edge.ask("GET", "/v1/record", token=other))[0] == 200
    vault.close()


async def test_a_node_without_free_request_slots_answers_busy(tmp_path):
    vault = MemoryVault(tmp_path, limits=Limits(concurrent_requests=1, account_per_minute=0))
    async with listening(vault) as session:
        edge = ApiClient(vault, session)
        with vault.nodes[1].assembly.queue.at_once("demo", b"other"):
            body = await edge.problem("POST", "/v1/attempts", good_values(AttemptBody))
        assert (body["status"], body["code"], body["charged"]) == (429, "busy", "no")
        assert (await edge.ask("GET", "/v1/record"))[0] == 200
    vault.close()


async def test_unfinished_request_bodies_hold_no_request_slot(tmp_path):
    vault = MemoryVault(tmp_path, limits=Limits(concurrent_requests=1, account_per_minute=0))
    async with listening(vault) as session:
        edge = ApiClient(vault, session)
        sent, never = asyncio.Event(), asyncio.Event()

        async def endless():
            yield b"{"
            sent.set()
            await never.wait()

        slow = asyncio.create_task(edge.ask("POST", "/v1/attempts", raw=endless(), token=None))
        await sent.wait()
        assert (await edge.ask("GET", "/v1/record"))[0] == 200
        slow.cancel()
    vault.close()


async def test_an_internal_error_is_a_plain_500_with_the_correct_charged_field(edge, monkeypatch):
    def broken(*_args):
        raise RuntimeError("secret detail")

    monkeypatch.setattr(edge.vault.nodes[1].host, "share_servers", broken)
    body = await edge.problem("POST", "/v1/attempts", good_values(AttemptBody))
    assert (body["status"], body["code"], body["charged"]) == (500, "internal", "unknown")
    assert "secret" not in json.dumps(body)


async def test_the_whole_lifecycle_of_an_account_works_over_http(edge, vault):
    phone = DirectPhone(vault)
    made = await phone.prepare()
    registration = f"/v1/registrations/{b64u_encode(made.registration_id)}"
    body = {
        name: b64u_encode(value) if isinstance(value, bytes) else value
        for name in REQUIRED[RegistrationBody]
        for value in [getattr(made.body, name)]
    }
    for _ in range(2):
        status, answer, _ = await edge.ask("PUT", registration, body)
        assert (status, answer["state"]) == (200, "pending")
    other = body | {"wrapped_key": b64u_encode(b"other")}
    assert (await edge.problem("PUT", registration, other))["code"] == "conflict"
    message = identifiers.activation_message(CLUSTER_ID, made.registration_id)
    signature = b64u_encode(_engines.ed25519_sign(made.seed, message))
    wrong = {"signature": b64u_encode(bytes(64))}
    assert (await edge.problem("POST", f"{registration}/activation", wrong))[
        "code"
    ] == "proof-rejected"
    for _ in range(2):
        status, answer, _ = await edge.ask(
            "POST", f"{registration}/activation", {"signature": signature}
        )
        assert (status, answer["state"]) == (200, "active")
    status, record, _ = await edge.ask("GET", "/v1/record")
    assert (record["state"], record["guesses_remaining"], record["pending"]) == (
        "active",
        LIMIT,
        None,
    )
    content = identifiers.content(
        made.registration_id, made.body.record, made.body.proof_box, made.body.wrapped_key
    )
    assert record["content"] == b64u_encode(content)
    _state, ke1 = phone.guess()
    status, answer, _ = await edge.ask("POST", "/v1/attempts", {"ke1": b64u_encode(ke1)})
    assert (status, answer["guesses_remaining"], answer["limit"]) == (200, LIMIT - 1, LIMIT)
    attempt_id = answer["attempt_id"]
    proof = identifiers.prove_message(
        CLUSTER_ID, made.registration_id, answer["era"], b64u_decode(attempt_id)
    )
    body = {
        "ke1": b64u_encode(ke1),
        "era": answer["era"],
        "signature": b64u_encode(_engines.ed25519_sign(made.seed, proof)),
    }
    status, released, _ = await edge.ask("POST", f"/v1/attempts/{attempt_id}/proof", body)
    assert released["wrapped_key"] == b64u_encode(made.body.wrapped_key)
    _, record, _ = await edge.ask("GET", "/v1/record")
    stale = await edge.problem("DELETE", f"/v1/record?era={record['era'] - 1}")
    assert stale["code"] == "stale"
    status, gone, _ = await edge.ask("DELETE", f"/v1/record?era={record['era']}")
    assert (status, gone["state"]) == (200, "none")
    _, record, _ = await edge.ask("GET", "/v1/record")
    assert record["state"] == "none"
    assert "guesses_remaining" not in record
    gone = await edge.problem("POST", "/v1/attempts", {"ke1": b64u_encode(ke1)})
    assert (gone["code"], gone["charged"]) == ("not-registered", "no")


@pytest.mark.parametrize(("token", "error"), [(None, ""), ("a.b.c", ', error="invalid_token"')])
async def test_a_missing_token_is_not_reported_as_invalid(edge, token, error):
    _, _, headers = await edge.ask("GET", "/v1/record", token=token)
    assert headers["WWW-Authenticate"] == f'Bearer realm="quorumvault"{error}'


async def test_cors_allows_only_the_configured_origins_also_for_errors(edge):
    page, node = {"Origin": "https://app.test"}, edge.vault.nodes[1]
    preflight = {"Access-Control-Request-Method": "DELETE"}
    assert (await edge.ask("OPTIONS", "/v1/record", headers=page | preflight))[0] == 405
    node.api.retune(
        replace(edge.vault.config(1, Limits()), clients=ClientsTable(("https://app.test",)))
    )
    node.assembly.intake.drained = True
    status, _, headers = await edge.ask(
        "OPTIONS", "/v1/record", token=None, headers=page | preflight
    )
    assert (status, headers["Access-Control-Allow-Origin"]) == (200, "https://app.test")
    assert "DELETE" in headers["Access-Control-Allow-Methods"]
    assert {"Authorization", "*"} <= set(headers["Access-Control-Allow-Headers"].split(", "))
    assert "Access-Control-Allow-Credentials" not in headers
    status, _, headers = await edge.ask("GET", "/v1/record", headers=page)
    assert (status, headers["Access-Control-Allow-Origin"]) == (503, "https://app.test")
    exposed = set(headers["Access-Control-Expose-Headers"].split(", "))
    assert exposed >= {"Retry-After", "WWW-Authenticate", "X-Request-Id", "X-Vault-Node"}
    other = preflight | {"Origin": "https://app.test.other.test"}
    status, _, headers = await edge.ask("OPTIONS", "/v1/record", headers=other)
    assert (status, headers.get("Access-Control-Allow-Origin")) == (403, None)


async def test_guesses_and_proofs_are_counted_by_tenant(edge, phone):
    state, ke1 = phone.guess()
    guess = {"ke1": b64u_encode(ke1)}
    await edge.problem("POST", "/v1/attempts", guess)
    await phone.register()
    for _ in range(2):
        await edge.ask("POST", "/v1/attempts", guess)
    answer = await phone.attempt(ke1)
    proof = phone.proof(answer, phone.opened(state, answer)[1], ke1)
    for signature in (bytes(64), proof.signature):
        body = guess | {"era": proof.era, "signature": b64u_encode(signature)}
        await edge.ask("POST", f"/v1/attempts/{b64u_encode(answer.attempt_id)}/proof", body)
    value = phone.parts(1).metrics.registry.get_sample_value
    assert [
        value("quorumvault_tenant_guesses_total", {"tenant": "demo", "charged": charged})
        for charged in ("yes", "no", "unknown")
    ] == [1, 2, 0]
    assert value("quorumvault_tenant_proofs_total", {"tenant": "demo"}) == 1
    assert value("quorumvault_tenant_requests_total", {"tenant": "demo"}) >= 2
    assert edge.vault.nodes[1].api.guess_sources.report().sources == [
        GuessSource("demo", "127.0.0.1", 2, 1)
    ]


async def test_the_last_guess_of_an_account_is_counted_once_for_its_tenant(edge, phone):
    await phone.register()
    value = phone.parts(1).metrics.registry.get_sample_value
    for number in range(1, LIMIT + 2):
        guess = {"ke1": b64u_encode(phone.guess()[1])}
        for _ in range(2):
            await edge.ask("POST", "/v1/attempts", guess)
        counted = value("quorumvault_tenant_last_guesses_total", {"tenant": "demo"})
        assert counted == (number >= LIMIT)


async def test_only_an_attempt_without_a_key_is_counted_as_not_registered(edge, phone):
    value = phone.parts(1).metrics.registry.get_sample_value
    series = "quorumvault_tenant_not_registered_total", {"tenant": "demo"}
    assert value(*series) == 0
    await edge.ask("POST", "/v1/attempts", {"ke1": b64u_encode(phone.guess()[1])})
    assert value(*series) == 1
    await phone.register()
    await phone.recover(1)
    assert value(*series) == 1


async def test_a_login_is_no_last_guess_in_a_vault_that_allows_only_one(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.support.node.memory_vault.LIMIT", 1)
    with closing(MemoryVault(tmp_path)) as vault:
        phone = DirectPhone(vault)
        await phone.register()
        await phone.recover(1)
        value = phone.parts(1).metrics.registry.get_sample_value
        assert value("quorumvault_tenant_last_guesses_total", {"tenant": "demo"}) == 0


async def test_a_body_that_stalls_may_be_sent_again(edge, monkeypatch):
    async def stalled():
        yield b"{"
        await asyncio.Event().wait()

    monkeypatch.setattr("node.api.server.BODY_TIMEOUT_S", 0.01)
    body = await edge.problem("POST", "/v1/attempts", raw=stalled())
    assert (body["code"], body["retryable"], body["charged"]) == ("busy", True, "no")


async def test_a_stranger_who_stalls_a_body_counts_as_no_error_of_the_node(edge, monkeypatch):
    async def stalled():
        yield b"{"
        await asyncio.Event().wait()

    monkeypatch.setattr("node.api.server.BODY_TIMEOUT_S", 0.01)
    await edge.problem("POST", "/v1/attempts", raw=stalled(), token=None)
    assert DirectPhone(edge.vault).parts(1).metrics.answered() == {"slow-body": 1}


async def test_the_request_log_says_why_a_token_was_refused_and_quotes_none_of_it(edge):
    expired = edge.vault.token(time.time() - 7200)
    with capture_logs() as lines:
        for token in (expired, None, edge.token):
            await edge.ask("GET", "/v1/record", token=token)
    assert [(each["status"], each.get("reason")) for each in lines] == [
        (401, "exp: the token has expired"),
        (401, "Authorization: is missing"),
        (200, None),
    ]


async def pins_of(edge, **changes):
    vault = (await edge.ask("GET", "/v1/vault"))[1] | changes
    key = b64u_decode(vault["opaque_public_key"])
    return b64u_encode(pins_digest(UUID(vault["cluster_id"]), vault["suite"], vault["ksf"], key))


async def test_an_attempt_is_counted_only_if_its_pins_are_those_of_the_vault(edge, vault):
    phone = DirectPhone(vault)
    await phone.register()
    attempt, entries = {"ke1": b64u_encode(phone.guess()[1])}, len(vault.log.entries)
    wrong = {"cluster_id": "0" * 32, "suite": "x", "ksf": "x", "opaque_public_key": "A" * 43}
    for pins in ["", *[await pins_of(edge, **{name: wrong[name]}) for name in wrong]]:
        body = await edge.problem("POST", f"/v1/attempts?pins={pins}", attempt)
        assert (body["code"], body["charged"]) == ("malformed", "no")
    assert len(vault.log.entries) == entries
    pins = await pins_of(edge)
    assert (await edge.ask("POST", f"/v1/attempts?pins={pins}", attempt))[0] == 200
    assert (await edge.ask("GET", f"/v1/record?pins={pins}"))[1]["guesses_remaining"] == 9


@pytest.mark.parametrize(
    ("ending", "is_refused"),
    [(".1ms", True), (".900ms", True)]
    + [(each, False) for each in ("", ".30000ms", ".9", ".9m", ".0ms", ".-1ms", ".1.5ms", ".ms")]
    + [(each, False) for each in (".nanms", ".\u0661ms", ".1ms-edge", f".{'9' * 5000}ms")],
    ids=lambda value: ascii(value)[:12],
)
async def test_an_overloaded_node_charges_no_attempt_whose_id_names_too_little_time(
    edge, vault, ending, is_refused
):
    phone = DirectPhone(vault)
    await phone.register()
    for caller in range(3):
        vault.nodes[1].assembly.queue.refusals.count(caller, "cpu")
    attempt = ("POST", "/v1/attempts", {"ke1": b64u_encode(phone.guess()[1])})
    headers, entries = {"X-Request-Id": f"{'a' * 32}.00000001{ending}"}, len(vault.log.entries)
    if is_refused:
        body = await edge.problem(*attempt, headers=headers)
        assert (body["code"], body["charged"], body["overloaded"]) == ("busy", "no", True)
        assert len(vault.log.entries) == entries
        await edge.ask(*attempt)
    status, body, _ = await edge.ask(*attempt, headers=headers)
    assert (status, body["replayed"], body["guesses_remaining"]) == (200, is_refused, LIMIT - 1)


async def test_an_overloaded_node_says_so_and_still_finishes_what_it_has_charged(
    edge, vault, monkeypatch
):
    phone, queue = DirectPhone(vault), vault.nodes[1].assembly.queue
    await phone.register()
    _, ke1 = phone.guess()
    await phone.attempt(ke1)
    monkeypatch.setattr("node.admission.queue.WAIT_S", 0.01)
    queue._new.limit.calls, entries = 1, len(vault.log.entries)
    async with queue.admitted("demo", b"other", lambda: False):
        for name in ("alice", "bob", "carol"):
            assert "overloaded" not in (await edge.ask("GET", "/v1/vault"))[1]
            token = vault.token(time.time(), sub=name)
            body = await edge.problem("POST", "/v1/attempts", good_values(AttemptBody), token=token)
            assert (body["code"], body["charged"], body["overloaded"]) == ("busy", "no", True)
        assert len(vault.log.entries) == entries
        assert (await edge.ask("GET", "/v1/vault"))[1]["overloaded"] is True
        warning = await edge.problem("GET", f"/v1/record?pins={await pins_of(edge)}")
        assert (warning["overloaded"], "without pins" in warning["detail"]) == (True, True)
        assert (await edge.ask("POST", "/v1/attempts", {"ke1": b64u_encode(ke1)}))[1]["replayed"]


async def test_a_refused_request_is_counted_with_its_address(edge):
    await edge.ask("GET", "/v1/vault")
    for _ in range(2):
        await edge.ask("GET", "/v1/nothing")
    refused = edge.vault.nodes[1].api.guess_sources.report().refused
    assert refused == [RefusedSource("127.0.0.1", "not-found", 2)]
