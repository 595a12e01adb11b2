"""The bulk fill of `make bench-scale`."""

import os

from chaos.sim import World
from chaos.sim.disk import SimStore
from cluster.state_machine import ledger, record
from cluster.state_machine.commands import Activate, Register
from hsm.sealing import MIN_SEALED_BYTES
from quorumvault_engines._engines import ed25519_public_key, ed25519_sign
from quorumvault_engines.identifiers import activation_message, registration_id
from tools.bench.fill import batches


def test_the_fill_writes_the_rows_that_register_and_activate_write() -> None:
    config = World(shards=3).config(1)
    rules = config.rules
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
    store, real = SimStore(), {record_id: record.Registration(new_id, 0, request, key, sealed)}
    for batch in batches(config, real, 300):
        store.apply(batch)
    records = {name[-32:]: value for name, value in store.tables["records"].items()}
    rows = {name[-32:]: value for name, value in store.tables["ledger"].items()}
    assert records[record_id] == record.encode_record(stored)
    assert rows[record_id] == ledger.encode_row(row)
    assert len(records) == len(rows) == 300
    for padding, value in records.items():
        assert len(value) == len(records[record_id])
        derived = ledger.on_snapshot(rules, padding, None, record.decode_record(value))
        assert derived == (ledger.decode_row(rows[padding]), None)
