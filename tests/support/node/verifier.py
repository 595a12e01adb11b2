"""The parts of a node that verify tokens, with an issuer on loopback and its keys."""

from __future__ import annotations

import asyncio
import base64
from pathlib import Path

import jwt
import pytest
import structlog
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cluster.duties import Supervisor
from node.api.key_sets import KeySetCopies, KeySets
from node.api.tokens import Scope, Tokens
from node.config.node_toml import load
from node.monitoring.events import EventLog
from node.problems import Problem
from quorumvault_admin.doctor import tenants as doctor
from tests.support.node.issuer import Issuer, jwk
from tests.support.node.node_toml import node_toml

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
        self.configure(tables or self.table())
        tenants, self.events = self.config.tenants, EventLog(structlog.get_logger())
        assert all(getattr(t.keys, "url", self.issuer.url) == self.issuer.url for t in tenants)
        self.copies = KeySetCopies(lambda url: self.sets.refresh(url), lambda: self.now)  # noqa: PLW0108
        self.supervisor = Supervisor()
        self.sets = KeySets(
            self.folder,
            state_key,
            self.events,
            self.copies.update,
            self.supervisor,
            lambda: self.now,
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
            await each.ended

    def sign(self, kid: str, claims=PLAIN, lifetime: int = 3600) -> str:
        times = {"iat": self.now, "exp": self.now + lifetime}
        return jwt.encode(claims | times, jwt.Key.load(*KEYS[kid]), headers={"kid": kid})

    def account(self, token: str, scope=Scope.RESTORE):
        """Return the account that a token names, or the HTTP status with which it is refused."""
        try:
            return self.tokens.caller(f"Bearer {token}", frozenset({scope})).record_id
        except Problem as problem:
            return problem.status

    def refusal(self, token: str) -> Problem:
        with pytest.raises(Problem) as raised:
            self.tokens.caller(f"Bearer {token}", frozenset({Scope.RESTORE}))
        return raised.value

    async def doctor(self, token: str | None = None):
        return await asyncio.to_thread(
            doctor.examine, self.config.tenants, "vault", token, lambda: self.now
        )

    def table(self, settings: str = "") -> str:
        return f'[[tenants]]\niss = "app"\n{self.issuer.settings}{settings}\n'

    def under(self, kid: str):
        return self.account(self.sign(kid))


AL = ("app", "al")


def b64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


@pytest.fixture
async def node(tmp_path):
    made = Verifier(tmp_path)
    await made.issuer.start()
    made.issuer.publish(JWK["old"])
    yield made
    await made.issuer.stop()
