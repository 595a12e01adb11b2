"""Phones with proof keys, and builders of commands, for tests of records and ledgers."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import cache, cached_property
from uuid import UUID

from cluster.state_machine.commands import (
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    OutcomeStatus,
    Prove,
    Purge,
    Register,
    Undo,
)
from cluster.state_machine.ledger import Current, Proved
from cluster.state_machine.record import Record, Registration, Rules, apply
from quorumvault_engines._engines import ed25519_public_key, ed25519_sign
from quorumvault_engines.identifiers import activation_message, prove_message, registration_id

S = OutcomeStatus
CLUSTER = UUID("00112233-4455-6677-8899-aabbccddeeff")
OTHER_CLUSTER = UUID("ffeeddcc-bbaa-9988-7766-554433221100")
LIMIT = 10
RULES = Rules(CLUSTER, LIMIT)
ID = bytes(range(32))
OTHER_ID = bytes(range(1, 33))
WEAK_KEY = b"\x01" + bytes(31)
BAD_SIGNATURE = bytes(64)


def h(*parts: object) -> bytes:
    """Derive 32 bytes from the arguments."""
    return hashlib.sha256(repr(parts).encode()).digest()


def att(n: object) -> bytes:
    return h("attempt", n)


@cache
def public_key(seed: bytes) -> bytes:
    return ed25519_public_key(seed)


@cache
def sign(seed: bytes, message: bytes) -> bytes:
    return ed25519_sign(seed, message)


@dataclass(frozen=True)
class Registrant:
    """The client's side of one registration, for one record and birth era."""

    name: str
    era: int = 0
    sealed: bytes = b"\x01" + bytes(339)
    record_id: bytes = ID

    @cached_property
    def seed(self) -> bytes:
        return h("seed", self.name)

    @cached_property
    def key(self) -> bytes:
        return public_key(self.seed)

    @cached_property
    def request(self) -> bytes:
        return h("request", self.name)

    @cached_property
    def id(self) -> bytes:
        return registration_id(self.record_id, self.era, self.request, self.key)

    def register(self) -> Register:
        return Register(self.record_id, self.era, self.request, self.key, self.sealed)

    def activate(self, cluster: UUID = CLUSTER) -> Activate:
        signature = sign(self.seed, activation_message(cluster, self.id))
        return Activate(self.record_id, self.id, signature)

    def prove(self, era: int, attempt: bytes, cluster: UUID = CLUSTER) -> Prove:
        signature = sign(self.seed, prove_message(cluster, self.id, era, attempt))
        return Prove(self.record_id, self.id, era, attempt, signature)

    def undo(self, era: int) -> Undo:
        return Undo(self.record_id, era, self.id)

    def purge(self, era: int) -> Purge:
        return Purge(self.record_id, era, self.id)


def charge(era: int, n: object, record_id: bytes = ID) -> Charge:
    return Charge(record_id, era, n if isinstance(n, bytes) else att(n))


def expire(era: int) -> Expire:
    return Expire(ID, era)


def delete(era: int) -> Delete:
    return Delete(ID, era)


def hide(era: int, time_ms: int = 5000) -> Hide:
    return Hide(ID, era, time_ms)


def run(*commands: object, record: Record | None = None, rules: Rules = RULES) -> Record | None:
    """The record after these commands, whatever their outcomes."""
    for command in commands:
        record, _ = apply(rules, record, command)
    return record


def registration(phone: Registrant) -> Registration:
    """Return the phone's registration in the form that a record stores."""
    return Registration(phone.id, phone.era, phone.request, phone.key, phone.sealed)


def current(phone: Registrant) -> Current:
    """Return the phone's registration in the form that a ledger row stores."""
    return Current(phone.id, phone.era, phone.request, phone.key)


def proof(phone: Registrant, era: int, n: object) -> Proved:
    """Return the phone's proof of attempt `n` in the form that a ledger row stores."""
    return Proved(era, att(n), phone.prove(era, att(n)).signature)


A = Registrant("a")
B = Registrant("b", era=1)


def active(*charges: object) -> Record:
    """A record in which phone A is active in era 1, with these attempts charged."""
    record = run(A.register(), A.activate(), *(charge(1, n) for n in charges))
    assert record is not None
    return record


FULL = range(LIMIT)


def pending_b(*charges):
    return run(B.register(), record=active(*charges))


def proven():
    """Return phone A's record in era 2, with attempt 0 proven and attempt 1 charged."""
    return run(charge(1, 0), A.prove(1, att(0)), charge(2, 1), record=active())


def locked():
    return run(expire(1), record=active(*FULL))


def locked_with_pending():
    return run(B.register(), expire(1), record=active(*FULL))


def tombstone():
    return run(delete(1), record=active(1))


def hidden():
    """Return `proven()` in era 3, with phone A's key hidden."""
    return run(hide(2), record=proven())


def hidden_with_pending():
    return run(Registrant("c", era=3).register(), record=hidden())


def undone():
    """Return `hidden()` in era 4, with phone A's key active again."""
    return run(A.undo(3), record=hidden())
