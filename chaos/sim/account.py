"""A user of the simulated vault, with real signatures and OPAQUE messages derived from a name.

The messages are well formed, so the vault really evaluates them and really makes KE2; only the
client's side is left out, because its blinds are random and its Argon2id is slow. Instead, a client
that knows the name of a registration counts as knowing its password.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

from chaos.sim.device import SEAL, SEAL_KEY_NUMBER
from chaos.sim.units import CLUSTER
from cluster.state_machine.commands import Activate, Charge, Delete, Hide, Prove, Register, Undo
from cluster.types import AttemptId, Era, RecordId, RegistrationId
from hsm import sealing
from hsm.sealing import SealedContents
from quorumvault_engines._engines import (
    ed25519_public_key,
    ed25519_sign,
    opaque_derive_key_pair,
)
from quorumvault_engines.api import Element, Ke1, ProofKey, RegistrationStartBody
from quorumvault_engines.identifiers import (
    PROOF_BOX_BYTES,
    activation_message,
    attempt_id,
    prove_message,
    registration_id,
)

if TYPE_CHECKING:
    from chaos.sim.world import World

WRAPPED_KEY_BYTES = 92


def digest(*name: object) -> bytes:
    """Derive 32 bytes from a name."""
    return hashlib.sha256(repr(name).encode()).digest()


def element(*name: object) -> Element:
    """Derive a group element from a name."""
    return Element(opaque_derive_key_pair(digest(*name))[1])


def ke1(*name: object) -> Ke1:
    """The first message of a login."""
    return Ke1(element("blinded", *name) + digest("nonce", *name) + element("key share", *name))


def start_body(*name: object) -> RegistrationStartBody:
    """Return the first message of a registration, derived from a name.

    The seed of its proof key is `digest("proof", *name)`.
    """
    proof_key = ProofKey(ed25519_public_key(digest("proof", *name)))
    return RegistrationStartBody(element("request", *name), proof_key)


def contents(*name: object) -> SealedContents:
    """The data that a client uploads for a registration."""
    record = element("client key", *name) + digest("masking key and envelope", *name) * 5
    wrapped = digest("wrapped key", *name) * 3
    return SealedContents(record, bytes(PROOF_BOX_BYTES), wrapped[:WRAPPED_KEY_BYTES])


class Account:
    """One account in the given shard; all its data is derived from its name."""

    def __init__(self, name: str, shard: int = 0, shards: int = 2) -> None:
        self.seed = hashlib.sha256(name.encode()).digest()
        head = int.from_bytes(self.seed[:8], "big") // shards * shards + shard
        self.record_id = RecordId((head % 2**64).to_bytes(8, "big") + self.seed[8:])
        self.request = hashlib.sha256(b"request" + self.seed).digest()
        self.proof_seed = hashlib.sha256(b"proof" + self.seed).digest()
        self.proof_key = ed25519_public_key(self.proof_seed)

    def registration(self, era: int) -> RegistrationId:
        """Return the id that the account's registration has if its birth era is `era`."""
        return RegistrationId(
            registration_id(self.record_id, era, self.request, self.proof_key),
        )

    def register(self, era: int = 0) -> Register:
        """Return the command that stores a registration with this birth era."""
        sealed = sealing.seal(
            SEAL, SEAL_KEY_NUMBER, self.record_id, self.registration(era), contents(self.seed)
        )
        return Register(self.record_id, Era(era), self.request, self.proof_key, sealed)

    def activate(self, era: int = 0) -> Activate:
        """Return the command that activates the registration with this birth era."""
        registration = self.registration(era)
        message = activation_message(CLUSTER, registration)
        return Activate(self.record_id, registration, ed25519_sign(self.proof_seed, message))

    def ke1(self, number: int) -> Ke1:
        """The first message of attempt `number`."""
        return ke1(self.seed, number)

    def attempt(self, number: int) -> AttemptId:
        """The id of attempt `number`."""
        return AttemptId(attempt_id(self.record_id, self.ke1(number)))

    def charge(self, number: int, era: int = 1) -> Charge:
        """Return the command that charges attempt `number` in `era`."""
        return Charge(self.record_id, Era(era), self.attempt(number))

    def prove(self, number: int, era: int = 1, birth_era: int = 0) -> Prove:
        """Return the command that proves attempt `number`, which was charged in `era`."""
        registration = self.registration(birth_era)
        message = prove_message(CLUSTER, registration, era, self.attempt(number))
        signature = ed25519_sign(self.proof_seed, message)
        return Prove(self.record_id, registration, Era(era), self.attempt(number), signature)

    def delete(self, era: int) -> Delete:
        """Return the command that deletes the account's key in `era`."""
        return Delete(self.record_id, Era(era))

    def hide(self, era: int, time_ms: int) -> Hide:
        """Return the command that deletes the account's key in `era`, so that it can be undone."""
        return Hide(self.record_id, Era(era), time_ms)

    def undo(self, era: int, birth_era: int = 0) -> Undo:
        """Return the command that brings the registration with this birth era back in `era`."""
        return Undo(self.record_id, Era(era), self.registration(birth_era))

    def enrol(self, world: World, node: int) -> Account:
        """Register and activate the account through one node."""
        for command in (self.register(), self.activate()):
            status = getattr(world.applied(node, command), "status", None)
            if status != "done":
                raise AssertionError(f"{command} came out as {status}")
        return self
