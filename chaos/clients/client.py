"""A client that checks every answer of the vault.

It registers, logs in, guesses and reads through any node, with real OPAQUE messages. It leaves out
Argon2id, so that one machine can load five nodes. Like the SDK it retries with the same bytes at
another node. It is the only client of its account, so it knows what every answer must say.
"""

from __future__ import annotations

import asyncio
import json
import os
import time
import uuid
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

import aiohttp
import jwt
import msgspec

from chaos import sealing
from chaos.clients.expectation import Expectation
from chaos.history import Event, Op, OperationHistory, Phase, Reply, wrapped_name
from quorumvault._jwk import private_jwk
from quorumvault_engines import identifiers
from quorumvault_engines._engines import (
    OpaqueOpenError,
    ed25519_public_key,
    ed25519_sign,
    opaque_login_finish,
    opaque_login_start,
    opaque_registration_finish,
    opaque_registration_start,
)
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    import random
    import ssl
    from collections.abc import Mapping
    from uuid import UUID

REQUEST_S: Final = 30.0
"""A node ends every request within 24 s."""
PATIENCE_S: Final = 60.0
"""How long an operation is retried."""
BACKOFF_S: Final = 0.05
TOKEN_S: Final = 3600
SPARE_GUESSES: Final = 3
"""A client that must not be locked out keeps this many guesses."""


class OutOfPatienceError(Exception):
    """An operation did not succeed at any node in time."""


class RefusedError(Exception):
    """The vault refused permanently a request that it must accept."""


class Nodes(Protocol):
    """What a client needs of a vault."""

    cluster_id: UUID
    limit: int
    urls: dict[int, str]

    def overdue(self, began: float, limit_s: float = ...) -> bool:
        """Whether an operation that began at this monotonic time must be given up."""

    async def request(
        self, node: int, account: str, method: str, path: str, body: Mapping[str, Any] | None
    ) -> Reply:
        """Send one request to one node, with a token for the account."""


@dataclass
class _Copies:
    """A middleware that counts how often a request is sent, and lets only a read be resent.

    aiohttp resends a request after a redirect, and for most methods also if the connection breaks.
    It reports only the result of the last try, but the checkers must know of every try that can
    change the record.
    """

    is_read: bool
    begun: int = 0

    async def __call__(
        self, request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        if self.begun and not self.is_read:
            raise aiohttp.ServerDisconnectedError
        self.begun += 1
        return await send(request)


@dataclass
class Endpoints:
    """Sends requests to the nodes of a test vault, with tokens that it issues itself."""

    name: str
    cluster_id: UUID
    limit: int
    urls: dict[int, str]
    iss: str
    alg: str
    key: str
    session: aiohttp.ClientSession
    token_age_s: int = 0
    """How many seconds ago each token claims to have been issued.

    The same number of seconds is added to its remaining lifetime.
    """
    token_s: int = TOKEN_S
    """The seconds for which a new token stays valid, in addition to `token_age_s`."""
    scope: str = "vault:restore vault:manage"
    down_at: float = 0.0
    """The last time at which too few nodes were running for a quorum, in monotonic seconds."""
    context: ssl.SSLContext | None = None
    _tokens: dict[str, tuple[str, float]] = field(init=False, default_factory=dict)

    @classmethod
    async def connect(
        cls,
        connection_file: Path,
        *,
        limit: int = 10,
        request_s: float = REQUEST_S,
        token_age_s: int = 0,
    ) -> Self:
        """Read the connection file of a vault with this limit of guesses."""
        text = await asyncio.to_thread(connection_file.read_bytes)
        found = json.loads(text)
        tenant = found["tenant"]
        context = trusting(await asyncio.to_thread(Path(found["ca_file"]).read_text))
        return cls(
            name=found["name"],
            cluster_id=uuid.UUID(found["cluster_id"]),
            limit=limit,
            urls={each["node"]: each["url"] for each in found["endpoints"]},
            iss=tenant["iss"],
            alg=tenant["alg"],
            key=await asyncio.to_thread(Path(tenant["private_key_file"]).read_text),
            session=aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=context, limit=0),
                timeout=aiohttp.ClientTimeout(total=request_s),
            ),
            token_age_s=token_age_s,
            context=context,
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.session.close()

    def overdue(self, began: float, limit_s: float = PATIENCE_S) -> bool:
        """Whether an operation has exceeded its time limit.

        The time counts from `began`, or from the last moment at which most nodes were down.
        """
        return time.monotonic() - max(began, self.down_at) > limit_s

    async def request(
        self, node: int, account: str, method: str, path: str, body: Mapping[str, Any] | None
    ) -> Reply:
        """Send one request to one node. It counts as not sent only if no byte can have left."""
        token, renew_at = self._tokens.get(account, ("", 0.0))
        if (now := time.monotonic()) >= renew_at:
            token, _ = self._tokens[account] = self.token(account), now + self.token_s / 2
        url, headers = self.urls[node] + path, {"Authorization": f"Bearer {token}"}
        copies = _Copies(is_read=method == "GET")
        try:
            async with self.session.request(
                method, url, json=body, headers=headers, middlewares=[copies]
            ) as answer:
                found = msgspec.json.decode(await answer.read())
                return Reply(node, answer.status, found, sent=True)
        except aiohttp.ClientConnectorError:
            return Reply(node, 0, {}, sent=copies.begun > 1)
        except (aiohttp.ClientError, TimeoutError, OSError):
            return Reply(node, 0, {}, sent=True)

    def token(self, account: str) -> str:
        """A token as the app's server would issue it."""
        now = int(time.time())
        claims = {
            "iss": self.iss,
            "sub": account,
            "aud": self.name,
            "iat": now - self.token_age_s,
            "exp": now + self.token_s + self.token_age_s,
            "scope": self.scope,
            "device": "primary",
        }
        return jwt.encode(claims, jwt.PyJWK(private_jwk(self.key, self.alg)), algorithm=self.alg)


@dataclass(frozen=True)
class Guess:
    """An attempt: the typed password, the OPAQUE client state, KE1 and the id."""

    password: bytes
    state: bytes
    ke1: bytes
    attempt_id: str

    def opens(self, answer: Mapping[str, Any]) -> bytes | None:
        """Finish the OPAQUE login with the vault's answer, and return the export key.

        The result is None if the answer does not fit the typed password.
        """
        ke2 = b64u_decode(answer["ke2"])
        try:
            return opaque_login_finish(self.state, self.password, ke2, hazmat_identity_ksf=True)[0]
        except OpaqueOpenError:
            return None


class _PurgedError(Exception):
    """A purge has ended the era in which a registration was started."""


@dataclass
class Client:
    """The only client of an account; it does one operation at a time."""

    vault: Nodes
    number: int
    history: OperationHistory
    random: random.Random
    account: str
    expect: Expectation = field(init=False)
    record_id: bytes = b""
    awaits_purge: bool = field(init=False, default=False)
    """Whether the account may have a hidden key, whose purge raises the era at any time."""

    def __post_init__(self) -> None:
        self.expect = Expectation(self.account, self.vault.limit)

    async def send(
        self,
        node: int,
        op: Op,
        method: str,
        path: str,
        body: Mapping[str, Any] | None = None,
        **facts: Any,
    ) -> Reply:
        """Send one request to one node and record it in the history."""
        self._note(node, op, "invoke", facts)
        reply = await self.vault.request(node, self.account, method, path, body)
        self._note(node, op, reply.phase(op), facts, reply)
        return reply

    def _note(
        self, node: int, op: Op, phase: Phase, facts: Mapping[str, Any], reply: Reply | None = None
    ) -> None:
        known = dict(facts) | ({} if reply is None else reply.facts(op))
        self.history.add(
            Event(self.history.now_ns(), self.number, node, op, phase, self.account, **known)
        )

    def any_node(self) -> int:
        """The node for the next request."""
        return self.random.choice(list(self.vault.urls))

    async def until_ok(
        self,
        op: Op,
        method: str,
        path: str,
        body: Mapping[str, Any] | None = None,
        **facts: Any,
    ) -> Reply:
        """Send the same request to any node until it succeeds.

        Raises:
            RefusedError: it was refused permanently.
            OutOfPatienceError: no node accepted it in time.
        """
        began = time.monotonic()
        while True:
            reply = await self.send(self.any_node(), op, method, path, body, **facts)
            if reply.ok:
                return reply
            await self._may_go_on(op, reply, began)

    async def _may_go_on(self, op: Op, reply: Reply, began: float) -> None:
        """Wait before the next try; raise an error if there must be none."""
        if (op, reply.code) == ("register", "stale") and self.awaits_purge:
            raise _PurgedError
        if not reply.retryable:
            what = f"{op} at node {reply.node}: {reply.status} {dict(reply.body)}"
            self.expect.refused(what)
            raise RefusedError(what)
        if self.vault.overdue(began):
            raise OutOfPatienceError(f"{op} of {self.account}: {reply.status} {dict(reply.body)}")
        await asyncio.sleep(BACKOFF_S)

    async def register(self, password: bytes, *, key_bytes: int = 32) -> None:
        """Register a new key, which replaces the old one."""
        seed, backup_key = os.urandom(32), os.urandom(key_bytes)
        state, request = opaque_registration_start(password)
        start = {
            "request": b64u_encode(request),
            "proof_key": b64u_encode(ed25519_public_key(seed)),
        }
        begun = (await self.until_ok("register", "POST", "/v1/registrations", start)).body
        self.record_id, era = b64u_decode(begun["record_id"]), begun["era"]
        registration = identifiers.registration_id(
            self.record_id, era, request, ed25519_public_key(seed)
        )
        record, export_key, _ = opaque_registration_finish(
            state, password, b64u_decode(begun["response"]), hazmat_identity_ksf=True
        )
        named = b64u_encode(registration)
        wrapped = sealing.seal_backup_key(export_key, registration, backup_key)
        upload = start | {
            "era": era,
            "record": b64u_encode(record),
            "proof_box": b64u_encode(sealing.seal_proof_seed(export_key, registration, seed)),
            "wrapped_key": b64u_encode(wrapped),
        }
        path = f"/v1/registrations/{named}"
        facts = {"registration_id": named, "era": era, "wrapped": wrapped_name(wrapped)}
        message = identifiers.activation_message(self.vault.cluster_id, registration)
        signature = {"signature": b64u_encode(ed25519_sign(seed, message))}
        try:
            await self._store(path, upload, signature, facts)
        except _PurgedError:
            self.awaits_purge = False
            await self.register(password, key_bytes=key_bytes)
            return
        if self.awaits_purge:  # A purge between the upload and the activation takes one era.
            self.awaits_purge = False
            era += (await self.look(None)).body["era"] == era + 2
        self.expect.activated(named, era, password, backup_key)

    async def _store(
        self, path: str, upload: dict[str, Any], signature: dict[str, str], facts: dict[str, Any]
    ) -> None:
        """Upload a registration, and then activate it."""
        await self.until_ok("register", "PUT", path, upload, **facts)
        named = {key: facts[key] for key in ("registration_id", "era")}
        await self.until_ok("activate", "POST", f"{path}/activation", signature, **named)

    def guess(self, password: bytes) -> Guess:
        """Make a new attempt without sending it."""
        state, ke1 = opaque_login_start(password)
        name = b64u_encode(identifiers.attempt_id(self.record_id, ke1))
        return Guess(password, state, ke1, name)

    async def attempt(self, node: int, guess: Guess, *, alone: bool = True) -> Reply:
        """Send an attempt to one node, without a retry.

        `alone` says that no other request for this account is open. Only then is the reported count
        of guesses exact, and checked.
        """
        reply = await self.send(
            node,
            "attempt",
            "POST",
            "/v1/attempts",
            {"ke1": b64u_encode(guess.ke1)},
            attempt_id=guess.attempt_id,
        )
        if alone:
            replayed = reply.body["replayed"] if reply.ok else None
            self.expect.attempted(guess.attempt_id, reply.charged, replayed=replayed)
            self.expect.shown(
                reply.body.get("guesses_remaining"), reply.body.get("era"), f"node {node}"
            )
        return reply

    async def answered(self, guess: Guess) -> Mapping[str, Any]:
        """Send an attempt to any node until it is answered."""
        began = time.monotonic()
        while True:
            reply = await self.attempt(self.any_node(), guess)
            if reply.ok:
                return reply.body
            await self._may_go_on("attempt", reply, began)

    async def login(self) -> None:
        """Recover the key with the right password and compare it."""
        guess = self.guess(self.expect.password)
        answer = await self.answered(guess)
        export_key = guess.opens(answer)
        if export_key is None:
            self.expect.refused(f"the right password does not open {guess.attempt_id[:12]}")
            raise RefusedError("the right password does not open the vault's answer")
        await self.prove(guess, answer, export_key)

    async def prove(self, guess: Guess, answer: Mapping[str, Any], export_key: bytes) -> None:
        """Prove an answered attempt and compare the key."""
        path, proof, facts = self.proof(guess, answer, export_key)
        reply = await self.until_ok("prove", "POST", path, proof, **facts)
        self.take(answer, export_key, reply)

    def proof(
        self, guess: Guess, answer: Mapping[str, Any], export_key: bytes
    ) -> tuple[str, dict[str, Any], dict[str, Any]]:
        """The proof of an answered attempt: path, body, and fields for the history."""
        registration = b64u_decode(answer["registration_id"])
        seed = sealing.open_proof_seed(export_key, registration, b64u_decode(answer["proof_box"]))
        era = answer["era"]
        message = identifiers.prove_message(
            self.vault.cluster_id, registration, era, b64u_decode(guess.attempt_id)
        )
        proof = {
            "ke1": b64u_encode(guess.ke1),
            "era": era,
            "signature": b64u_encode(ed25519_sign(seed, message)),
        }
        path = f"/v1/attempts/{guess.attempt_id}/proof"
        facts = {
            "attempt_id": guess.attempt_id,
            "registration_id": answer["registration_id"],
            "era": era,
        }
        return path, proof, facts

    def take(self, answer: Mapping[str, Any], export_key: bytes, reply: Reply) -> None:
        """Decrypt the key that the vault returned, and compare it with the registered one."""
        if answer["era"] == self.expect.attempts.era:  # an earlier era's proof resets nothing
            self.expect.proven()
        registration = b64u_decode(answer["registration_id"])
        wrapped = b64u_decode(reply.body["wrapped_key"])
        self.expect.recovered(
            sealing.open_backup_key(export_key, registration, wrapped), f"node {reply.node}"
        )

    async def guess_wrong(self) -> None:
        """Make one wrong guess, sent once."""
        guess = self.guess(b"wrong " + os.urandom(8))
        reply = await self.attempt(self.any_node(), guess)
        if reply.ok and guess.opens(reply.body) is not None:
            self.expect.refused("a wrong password opened the record")

    async def observe(self, node: int | None = None) -> Mapping[str, Any]:
        """Read the record, at `node` or any node, and check it."""
        reply = await self.look(node)
        body = reply.body
        self.expect.shown(body.get("guesses_remaining"), body["era"], f"node {reply.node}")
        return body

    async def look(self, node: int | None) -> Reply:
        """Read the record without checking it.

        Raises:
            RefusedError: `node` did not answer.
        """
        if node is None:
            return await self.until_ok("observe", "GET", "/v1/record")
        reply = await self.send(node, "observe", "GET", "/v1/record")
        if not reply.ok:
            raise RefusedError(f"observe at node {node}: {reply.status} {dict(reply.body)}")
        return reply

    async def delete_era(self, era: int) -> None:
        """Delete the record, which was read in this era."""
        await self.until_ok("delete", "DELETE", f"/v1/record?era={era}", era=era)
        self.expect.ended()
        self.awaits_purge = True

    async def erase(self) -> bool:
        """Try once to delete the record finally, when the history is over; True if that worked."""
        era = (await self.look(None)).body["era"]
        node, path = self.any_node(), f"/v1/record?era={era}"
        reply = await self.send(node, "delete", "DELETE", f"{path}&final=true", era=era, final=True)
        if reply.code == "malformed":  # Every deletion is final at an older node.
            reply = await self.send(node, "delete", "DELETE", path, era=era)
        return reply.ok

    @property
    def may_guess(self) -> bool:
        """Whether a wrong guess cannot lock the account."""
        return self.expect.attempts.most < self.vault.limit - SPARE_GUESSES
