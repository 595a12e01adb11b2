"""A client that calls the API's functions of a node directly, without Argon2."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass

import pytest

from chaos import sealing
from node.api import proofs, records, registrations
from node.api.attempts import Attempt
from node.api.tokens import Caller
from node.problems import Problem
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.api import (
    ActivationBody,
    AttemptBody,
    ProofBody,
    RegistrationBody,
    RegistrationStartBody,
)
from tests.support.node.memory_vault import CLUSTER_ID, RECORD_KEY

KEY = b"k" * 32


@dataclass
class Registered:
    registration_id: bytes
    body: RegistrationBody
    seed: bytes


class DirectPhone:
    def __init__(self, vault, sub: str = "alice") -> None:
        self.vault = vault
        self.record_id = identifiers.record_id(RECORD_KEY, CLUSTER_ID, "demo", sub)
        self.caller = Caller("demo", sub, frozenset(), 0.0, self.record_id)

    def parts(self, node: int):
        return self.vault.nodes[node].parts

    async def start(self, node: int, password: bytes, seed: bytes):
        state, request = _engines.opaque_registration_start(password)
        proof_key = _engines.ed25519_public_key(seed)
        body = RegistrationStartBody(request, proof_key)
        answer = await registrations.start(self.parts(node), self.caller, body)
        return state, body, answer

    async def prepare(self, node: int = 1, password: bytes = b"right") -> Registered:
        seed = os.urandom(32)
        state, begun, answer = await self.start(node, password, seed)
        registration_id = bytes(answer.registration_id)
        record, export_key, _ = _engines.opaque_registration_finish(
            state, password, answer.response, hazmat_identity_ksf=True
        )
        body = RegistrationBody(
            request=begun.request,
            proof_key=begun.proof_key,
            era=answer.era,
            record=record,
            proof_box=sealing.seal_proof_seed(export_key, registration_id, seed),
            wrapped_key=sealing.seal_backup_key(export_key, registration_id, KEY),
        )
        return Registered(registration_id, body, seed)

    async def put(self, made: Registered, node: int = 1):
        return await registrations.put(
            self.parts(node), self.caller, made.registration_id, made.body
        )

    async def activate(self, made: Registered, node: int = 1):
        message = identifiers.activation_message(CLUSTER_ID, made.registration_id)
        body = ActivationBody(_engines.ed25519_sign(made.seed, message))
        return await registrations.activate(
            self.parts(node), self.caller, made.registration_id, body
        )

    async def register(self, node: int = 1, password: bytes = b"right") -> Registered:
        made = await self.prepare(node, password)
        await self.put(made, node)
        await self.activate(made, node)
        return made

    def guess(self, password: bytes = b"right"):
        return _engines.opaque_login_start(password)

    async def attempt(self, ke1: bytes, node: int = 1, *, verify: bool = False, sent_ns: int = 0):
        body, sent_ns = AttemptBody(ke1, verify), sent_ns or time.monotonic_ns()
        return await Attempt(self.parts(node), self.caller, body, sent_ns).answer()

    def opened(self, state: bytes, answer, password: bytes = b"right"):
        """Return the export key and the proof seed. A wrong password raises OpaqueOpenError."""
        export_key, _ = _engines.opaque_login_finish(
            state, password, answer.ke2, hazmat_identity_ksf=True
        )
        rid, box = answer.registration_id, answer.proof_box
        return export_key, sealing.open_proof_seed(export_key, rid, box)

    def proof(self, answer, seed: bytes, ke1: bytes) -> ProofBody:
        message = identifiers.prove_message(
            CLUSTER_ID, answer.registration_id, answer.era, answer.attempt_id
        )
        return ProofBody(ke1, answer.era, _engines.ed25519_sign(seed, message))

    async def prove(self, body: ProofBody, node: int = 1):
        attempt_id = identifiers.attempt_id(self.record_id, body.ke1)
        return await proofs.prove(self.parts(node), self.caller, attempt_id, body)

    async def recover(self, node: int = 1, password: bytes = b"right") -> bytes:
        state, ke1 = self.guess(password)
        answer = await self.attempt(ke1, node)
        export_key, seed = self.opened(state, answer, password)
        released = await self.prove(self.proof(answer, seed, ke1), node)
        return sealing.open_backup_key(export_key, released.registration_id, released.wrapped_key)

    async def look(self, node: int = 1):
        return await records.read(self.parts(node), self.caller)

    async def delete(self, era: int, node: int = 1):
        return await records.delete(self.parts(node), self.caller, era)


async def refused(awaitable) -> Problem:
    """The problem that a call of the API raises."""
    with pytest.raises(Problem) as raised:
        await awaitable
    return raised.value
