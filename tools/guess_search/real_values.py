"""Turns the model's values into the product's, with real hashes, keys and signatures."""

from __future__ import annotations

import hashlib
from functools import cache
from typing import Any, Final, assert_never
from uuid import UUID

from msgspec.structs import astuple

from cluster.state_machine import commands, ledger, record
from cluster.state_machine.sign_ins import SignIns
from cluster.types import EPOCH_SPAN
from quorumvault_engines import identifiers
from quorumvault_engines._engines import ed25519_public_key, ed25519_sign
from tools.guess_search import values

CLUSTER_ID: Final = UUID(int=7)
RECORD_ID: Final = bytes(range(32))
SEALED: Final = b"\x01" + bytes(339)
"""The state machine stores a sealed registration without opening it."""
DELETED_MS: Final = 1_000
"""The time of every deletion. It decides only when a leader proposes the purge."""


def _digest(purpose: str, name: str) -> bytes:
    return hashlib.sha256(f"{purpose} {name}".encode()).digest()


def _era(era: int) -> int:
    epoch, within = divmod(era, values.ERAS_IN_AN_EPOCH)
    return epoch * EPOCH_SPAN + within


@cache
def _public_key(key: values.Key) -> bytes:
    return ed25519_public_key(_digest("key", key))


@cache
def _signature(proof: values.Proof) -> bytes:
    message = identifiers.prove_message(
        CLUSTER_ID, real_id(proof.registration), _era(proof.era), real_attempt(proof.attempt)
    )
    return ed25519_sign(_digest("key", proof.key), message)


def _fields(registration: values.Registration) -> tuple[bytes, int, bytes, bytes]:
    """Return the id, birth era, request and proof key."""
    request = _digest("request", registration.id.name)
    birth_era, key = _era(registration.birth_era), _public_key(registration.key)
    return real_id(registration.id), birth_era, request, key


@cache
def real_attempt(attempt: values.Attempt) -> bytes:
    """Return the id of an attempt."""
    if values.is_made_up(attempt):
        return int(attempt.removeprefix(values.MADE_UP)).to_bytes(identifiers.ID_BYTES, "big")
    return _digest("attempt", attempt)


@cache
def real_id(covered: values.RegistrationId) -> bytes:
    """Return the id of a registration."""
    request, key = _digest("request", covered.name), _public_key(covered.key)
    return identifiers.registration_id(RECORD_ID, _era(covered.birth_era), request, key)


@cache
def real_record(model: values.Record) -> record.Record:
    """Return a record. The model has no versions, so it gets the lowest that its era allows."""
    active, pending = (
        record.Registration(*_fields(each), SEALED) if each else None
        for each in (model.active, model.pending)
    )
    last = None
    if proof := model.last_proof:
        last = record.LastProof(real_attempt(proof.attempt), _era(proof.era), _signature(proof))
    era, attempts = _era(model.era), tuple(map(real_attempt, model.attempts))
    plain = record.Record(era + 1, era, active, pending, attempts, last, model.locked)
    fields: tuple[Any, ...] = astuple(plain)
    if model.hidden and (key := real_record(model.hidden)).active:
        kept = key.attempts, key.last_proof, SignIns(), _era(model.hidden.first_era)
        fields += (record.Hidden(key.active, *kept, DELETED_MS),)
        return record.HiddenRecord(*fields)
    if model.list_era is None:
        return plain
    fields += (SignIns(), None, _era(model.list_era))
    return record.UndoneRecord(*fields)


@cache
def real_row(model: values.Row) -> ledger.LedgerRow:
    """Return a ledger row."""
    current = ledger.Current(*_fields(model.current)) if model.current else None
    proved = None
    if proof := model.proved:
        proved = ledger.Proved(_era(proof.era), real_attempt(proof.attempt), _signature(proof))
    return ledger.LedgerRow(_era(model.floor), current, proved, tuple(map(real_attempt, model.ids)))


@cache
def real_command(model: values.Command) -> commands.RecordCommand:
    """Return a command."""
    match model:
        case values.Register(registration):
            _, era, request, key = _fields(registration)
            return commands.Register(RECORD_ID, era, request, key, SEALED)
        case values.Activate(covered):
            message = identifiers.activation_message(CLUSTER_ID, real_id(covered))
            signature = ed25519_sign(_digest("key", covered.key), message)
            return commands.Activate(RECORD_ID, real_id(covered), signature)
        case values.Charge(era, attempt):
            return commands.Charge(RECORD_ID, _era(era), real_attempt(attempt))
        case values.Prove(covered, proof):
            signed = _era(proof.era), real_attempt(proof.attempt), _signature(proof)
            return commands.Prove(RECORD_ID, real_id(covered), *signed)
        case values.Expire(era):
            return commands.Expire(RECORD_ID, _era(era))
        case values.Delete(era):
            return commands.Delete(RECORD_ID, _era(era))
        case values.Hide(era):
            return commands.Hide(RECORD_ID, _era(era), DELETED_MS)
        case values.Undo(era, covered) | values.Purge(era, covered):
            kind = commands.Undo if isinstance(model, values.Undo) else commands.Purge
            return kind(RECORD_ID, _era(era), real_id(covered))
        case _ as unreachable:
            assert_never(unreachable)
