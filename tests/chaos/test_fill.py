"""The bulk fill of `make bench-scale`."""

import os
from uuid import uuid4

from chaos.bench.fill import first_rows
from cluster.state_machine import ledger, record
from cluster.state_machine.commands import Activate, Register
from hsm.sealing import MIN_SEALED_BYTES
from quorumvault_engines._engines import ed25519_public_key, ed25519_sign
from quorumvault_engines.identifiers import activation_message, registration_id


def test_the_fill_writes_the_rows_that_register_and_activate_write() -> None:
    rules = record.Rules(uuid4(), 10, 0)
    record_id, request, seed = (os.urandom(32) for _ in range(3))
    key, sealed = ed25519_public_key(seed), os.urandom(MIN_SEALED_BYTES)
    new_id = registration_id(record_id, 0, request, key)
    signature = ed25519_sign(seed, activation_message(rules.cluster_id, new_id))
    stored = row = None
    for command in (
        Register(record_id, 0, request, key, sealed),
        Activate(record_id, new_id, signature),
    ):
        stored, outcome = record.apply(rules, stored, command)
        row, _ = ledger.apply_outcome(rules, record_id, row, outcome)
    filled = first_rows(record.Registration(new_id, 0, request, key, sealed))
    assert filled == (record.encode_record(stored), ledger.encode_row(row))
