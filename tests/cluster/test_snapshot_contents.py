"""The bulk paths of snapshots and merges give what the ledger's rules give row by row (I1)."""

from random import Random
from uuid import UUID

import pytest
from msgspec.structs import replace

from cluster import state_hash
from cluster.snapshots import ledger_file
from cluster.snapshots.contents import ledger_changes, verifying_threads
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine import ledger_merge
from cluster.state_machine.ledger import NO_ROW, LedgerRow, encode_row, on_snapshot
from cluster.state_machine.record import (
    LastProof,
    Record,
    Registration,
    Rules,
    encode_record,
)
from cluster.storage import census
from cluster.types import EPOCH_SPAN
from quorumvault_engines._engines import Pairs, ed25519_public_key, ed25519_sign, usual_rows
from quorumvault_engines.encoding import u32
from quorumvault_engines.identifiers import prove_message, registration_id

CLUSTER, SEED, ID, LIMIT = UUID(int=7), bytes(32), b"i" * 32, 16
KEY = ed25519_public_key(SEED)
FOUNDED, RESTORED = Rules(CLUSTER, LIMIT), Rules(CLUSTER, LIMIT, 1)


def pairs(values, encode=bytes):
    return Pairs(b"").updated({key: encode(v) for key, v in values.items() if v is not None})


def record_of(key, birth, era, attempts=0, signer=None):
    active = Registration(registration_id(key, birth, ID, KEY), birth, ID, KEY, bytes(309))
    proof = None
    if signer and era - 1 > birth:
        message = prove_message(CLUSTER, active.registration_id, era - 1, ID)
        proof = LastProof(ID, era - 1, ed25519_sign(signer, message))
    listed = tuple(bytes([n]) * 32 for n in range(attempts))
    return Record(era + 1, era, active, None, listed, proof, False)


def some_record(random, rules, key):
    """Numbers and lists on both sides of each change of their encoding."""
    birth = random.choice([0, 127, 255, 2**16 - 1, 2**32 - 1, rules.first_era])
    era = max(birth + 1, rules.first_era) + random.randrange(3)
    attempts = random.choice([0, 1, LIMIT - 1, LIMIT, LIMIT + 1])
    record = record_of(key, birth, era, attempts, random.choice([None, SEED, SEED, b"x" * 32]))
    deleted = Record(era + 1, era, None, None, (), None, False)
    return random.choice([*[record] * 6, deleted, None])


def row_for(rules, key, record):
    return on_snapshot(rules, key, None, record, complete=False)[0]


def some_row(random, rules, key, record):
    same = row_for(rules, key, record)
    other = row_for(rules, key, some_record(random, rules, key))
    return random.choice([None, None, same, same, same and replace(same, ids=()), other])


def some_state(random, rules):
    keys = [random.randbytes(32) for _ in range(600)]
    records = {key: some_record(random, rules, key) for key in keys}
    return records, {key: some_row(random, rules, key, records[key]) for key in keys}


@pytest.mark.parametrize("complete", [False, True])
@pytest.mark.parametrize("rules", [FOUNDED, RESTORED])
def test_a_snapshot_changes_rows_totals_and_alarms_as_the_ledger_rules_say(rules, complete):
    records, rows = some_state(Random(1), rules)
    own, keys = pairs(rows, encode_row), list(rows)
    changes = ledger_changes(rules, pairs(records, encode_record), own, complete=complete)
    changes.leave_out(keys[:50])
    ruled = {k: on_snapshot(rules, k, rows[k], records[k], complete=complete) for k in keys[50:]}
    changed = {key: row for key, (row, _) in ruled.items() if row != rows[key]}
    assert changes.rows.packed() == pairs(changed, encode_row).packed()
    assert changes.alarms == {key: alarm.text for key, (_, alarm) in ruled.items() if alarm}
    count, state = census.of_ledger([own.packed()])
    assert census.of_ledger([pairs(rows | changed, encode_row).packed()]) == (
        count + len(changes.rows) - len(changes.replaced),
        state_hash.combine(state, changes.hash_change),
    )


def test_the_crate_handles_an_active_record_whose_row_is_absent_or_up_to_date():
    records, rows = pairs({ID: record_of(ID, 0, 2, 3, SEED)}, encode_record), pairs({})
    for new in (1, 0):
        rows, others = usual_rows(records, rows, CLUSTER.bytes, LIMIT, (0, EPOCH_SPAN), True)
        assert (len(rows), others) == (new, [])


@pytest.mark.parametrize("threads", [2, 3, 64])
def test_several_threads_verify_the_same_proofs_as_one(threads):
    records, rows = some_state(Random(2), FOUNDED)
    given = pairs(records, encode_record), pairs(rows, encode_row), CLUSTER.bytes, LIMIT
    (alone, others), (together, same) = (
        usual_rows(*given, (0, EPOCH_SPAN), False, count) for count in (1, threads)
    )
    assert min(len(alone), len(others)) > 50
    assert (together.packed(), same) == (alone.packed(), others)


@pytest.mark.parametrize(
    ("cores", "workers", "threads"),
    [(1, 1, 1), (2, 1, 1), (4, 1, 3), (8, 2, 3), (16, 16, 1), (2, 4, 1), (64, 4, 15)],
)
def test_verifying_proofs_leaves_a_core_to_each_event_loop(cores, workers, threads):
    assert verifying_threads(cores, workers) == threads


VALID, FOREIGN = record_of(ID, 0, EPOCH_SPAN), record_of(bytes(32), 0, EPOCH_SPAN)


@pytest.mark.parametrize("row", [None, row_for(RESTORED, ID, VALID)])
@pytest.mark.parametrize(
    ("record", "words"),
    [
        (FOREIGN, "ids do not match"),
        (replace(VALID, pending=FOREIGN.active), "ids do not match"),
        (replace(VALID, version=2 * EPOCH_SPAN + 1), "impossibly high"),
        (replace(VALID, era=EPOCH_SPAN - 1), "before the restore"),
    ],
)
def test_an_impossible_record_is_refused(record, words, row):
    records, own = pairs({ID: record}, encode_record), pairs({ID: row}, encode_row)
    with pytest.raises(SnapshotDamagedError, match=words):
        ledger_changes(RESTORED, records, own, complete=False)


@pytest.mark.parametrize("rules", [FOUNDED, RESTORED])
def test_skipping_equal_rows_does_not_change_the_result_of_a_merge(rules):
    random = Random(2)
    records, own = some_state(random, rules)
    seats = [
        own | {k: some_row(random, rules, k, records[k]) for k in random.sample(list(own), 150)}
        for _ in range(3)
    ]
    files = {seat: pairs(rows, encode_row) for seat, rows in enumerate(seats)}
    ruled = {key: ledger_merge.merge(rules, own[key], [rows[key] for rows in seats]) for key in own}
    changed = sorted((key, row) for key, row in ruled.items() if row != (own[key] or NO_ROW))
    assert ledger_file.merge(rules, pairs(own, encode_row), files) == (changed, {})


def test_a_forged_proof_refuses_each_seat_that_sent_it_and_changes_nothing():
    row = row_for(FOUNDED, ID, record_of(ID, 0, 2, 3, SEED))
    forged = pairs({ID: replace(row, proved=replace(row.proved, era=9), ids=())}, encode_row)
    seats = {1: forged, 2: pairs({ID: LedgerRow(5, None, None, ())}, encode_row), 3: forged}
    merged = ledger_file.merge(FOUNDED, pairs({ID: row}, encode_row), seats)
    assert (merged.rows, list(merged.refused)) == ([], [1, 3])


@pytest.mark.parametrize(
    ("rest", "words"),
    [
        (ID + u32(0), "repeated"),
        (b"a" * 32 + u32(0), "out of order"),
        (b"z" * 35, "truncated"),
        (b"z" * 32 + u32(2**32 - 1), "truncated"),
        (b"y" * 32 + u32(0) + b"z" * 32 + u32(0), "too many"),
    ],
)
def test_malformed_pairs_are_refused(rest, words):
    with pytest.raises(ValueError, match=words):
        Pairs(ID + u32(0) + rest, 2)


def test_a_row_of_another_shard_is_noticed():
    assert pairs({ID: b""}).all_in_shard(1, 2)
    assert not pairs({ID: b"", bytes(32): b""}).all_in_shard(1, 2)
