"""The crate judges and counts stored rows exactly as the state machine does, also at a start."""

import hashlib
import random
from contextlib import closing
from itertools import product

import msgspec
import pytest
from msgspec.msgpack import encode

from chaos.sim.disk import SimStore
from cluster import schema, state_hash
from cluster.levels import FIRST_LEVEL, UNDO_LEVEL
from cluster.ports import Batch
from cluster.raft.boot import BootRefused, boot
from cluster.state_machine.commands import MAX_TIME_MS
from cluster.state_machine.endings import entry_of
from cluster.state_machine.hidden_keys import QUEUED
from cluster.state_machine.ledger import MAX_ROW_IDS, decode_row
from cluster.state_machine.record import (
    MAX_LIMIT,
    HiddenRecord,
    UndoneRecord,
    decode_record,
    no_records,
    state_of,
)
from cluster.storage import census
from cluster.storage.format import StoreDamagedError
from cluster.storage.store import LmdbStore
from cluster.types import EPOCH_SPAN, MAX_COUNTER
from cluster.workers import WorkerSlot
from quorumvault_engines.encoding import u32
from tests.support.cluster.restored_node import ENROLMENT_STAMP, RESTORED_CONFIG

KEY = bytes(32)
LIMIT = RESTORED_CONFIG.limit
IDS = [hashlib.sha256(u32(n)).digest() for n in range(4000)]
A, B, C = IDS[-3:]
ACTIVE, PENDING = [A, 1, B, C, bytes(309)], [B, 3, B, C, bytes(309)]
RECORDS = [
    [1, 9, 3, ACTIVE, PENDING, [A, B], [C, 2, bytes(64)], False],
    [1, 9, 3, ACTIVE, None, IDS[:LIMIT], None, False],
    [1, 9, 3, None, None, [], None, True],
    [1, MAX_COUNTER - 1, 3, None, PENDING, [], None, False],
    [2, 9, 3, ACTIVE, None, [A, B], None, False, [1, 2, 2], None],
    [2, 9, 3, ACTIVE, None, [], None, False, [0, 0, 0], ["tenant", bytes(16)]],
    [3, 9, 4, None, PENDING, [], None, False, [ACTIVE, [A, B], [C, 2, bytes(64)], [1, 2, 2], 3, 7]],
    [4, 9, 5, ACTIVE, None, [A, B], [C, 2, bytes(64)], False, [0, 0, 0], None, 3],
]
ROWS = [[1, 2, ACTIVE[:4], [2, C, bytes(64)], [A, B]], [1, 2, None, None, []]]
EDGES = (1, 3, 2**7, 2**8, 2**16, 2**32, EPOCH_SPAN, MAX_TIME_MS, MAX_COUNTER)
OTHERS = [
    *(None, True, False, -1, 1.0, {}, A, B, C, [C, 2, bytes(64)], [2, C, bytes(64)]),
    *(edge + step for edge, step in product(EDGES, (-1, 0, 1))),
    *(bytes(n + step) for n, step in product((16, 32, 64, 309, 1332), (-1, 0, 1))),
    *(letter * n for letter, n in product("aé", (0, 1, 31, 32, 255, 256))),
    *(IDS[: n + step] for n, step in product((0, LIMIT - 1, 15, MAX_LIMIT, MAX_ROW_IDS), (0, 1))),
]


def longer_forms(value):
    """The same msgpack value with its number or length in every width."""
    if isinstance(value, list):
        heads, body = {0xDC: 2, 0xDD: 4}, b"".join(map(encode, value))
    elif isinstance(value, bytes):
        heads, body = {0xC4: 1, 0xC5: 2, 0xC6: 4}, value
    elif isinstance(value, str):
        heads, body = {0xD9: 1, 0xDA: 2, 0xDB: 4}, value.encode()
    else:
        heads, body = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD3: 8}, b""
    number = value if isinstance(value, int) else len(value or ())
    for head, width in heads.items():
        if number < 256**width:
            yield msgspec.Raw(bytes((head,)) + number.to_bytes(width, "big") + body)


def changed(value):
    """The value with one part replaced, in every place."""
    yield from (*OTHERS, *longer_forms(value))
    if isinstance(value, list):
        yield from (value[:-1], [*value, None])
        for at, part in enumerate(value):
            yield from ([*value[:at], other, *value[at + 1 :]] for other in changed(part))


def variants(model):
    whole = encode(model)
    yield from (whole, whole + b"\0", *map(encode, changed(model)))
    for at, byte in enumerate(whole):
        yield whole[:at]
        yield from (whole[:at] + bytes((byte ^ bit,)) + whole[at + 1 :] for bit in (1, 0x80))


def packed(rows):
    return b"".join(key + u32(len(value)) + value for key, value in rows.items())


def hash_of(rows):
    terms = (hashlib.sha256(key + value).digest() for key, value in rows.items())
    return sum(int.from_bytes(term, "big") for term in terms) % 2**256


def census_of(rows):
    records = {key: decode_record(rows[key]) for key in sorted(rows)}
    states = no_records()
    for record in records.values():
        states[state_of(record, LIMIT).state] += 1
    full = {key: each.era for key, each in records.items() if len(each.attempts) >= LIMIT}
    hidden = sorted(
        (each.hidden.deleted_ms, key) for key, each in records.items() if type(each) is HiddenRecord
    )
    order = [key for key, each in records.items() if type(each) is not HiddenRecord]
    order += [key for _, key in hidden]
    is_new = hidden or any(type(each) is UndoneRecord for each in records.values())
    return census.Census(
        count=len(rows),
        hash=hash_of(rows),
        states=states,
        full=full,
        ended=b"".join(entry_of(key, records[key]) for key in order),
        size=len(packed(rows)),
        hidden=b"".join(QUEUED.pack(*each) for each in hidden),
        level=UNDO_LEVEL if is_new else FIRST_LEVEL,
    )


def unless_refused(function, *arguments):
    try:
        return function(*arguments)
    except msgspec.DecodeError:
        return None


@pytest.mark.parametrize("model", RECORDS)
def test_the_crate_and_the_state_machine_agree_on_a_record(model):
    assert decode_record(encode(model))
    for value in variants(model):
        found = unless_refused(census.of_records, [packed({A: value})], 0, 1, LIMIT)
        assert found == unless_refused(census_of, {A: value}), value.hex()


@pytest.mark.parametrize("model", ROWS)
def test_the_crate_and_the_state_machine_agree_on_a_ledger_row(model):
    assert decode_row(encode(model))
    for value in variants(model):
        wanted = unless_refused(decode_row, value) and (1, hash_of({A: value}))
        assert unless_refused(census.of_ledger, [packed({A: value})]) == wanted, value.hex()


def test_the_state_hash_is_updated_with_every_change():
    dice, rows, state = random.Random(1), {}, state_hash.EMPTY_HASH
    for _ in range(200):
        key, new = dice.choice((A, B)), dice.choice((None, dice.randbytes(dice.randrange(200))))
        state = state_hash.replace(state, key, rows.pop(key, None), new)
        rows |= {} if new is None else {key: new}
        assert state == hash_of(rows)


# ------------------------------------------------------------------ a start

CONFIG = msgspec.structs.replace(RESTORED_CONFIG, shards=2, worker=WorkerSlot(0, 1, 2))
IN_SHARD = [[key for key in IDS if key[7] % 2 == shard] for shard in (0, 1)]
SLOT, OWN, FOREIGN = schema.record_prefix(1, 0), IN_SHARD[1][0], IN_SHARD[0][0]


def contents(records=(), ledger=()):
    """A store of several runs of pages. The given rows are in its counts and hashes."""
    batch, shards, ledger_rows = Batch(), [], dict.fromkeys(IDS, encode(ROWS[0])) | dict(ledger)
    for shard, ids in enumerate(IN_SHARD):
        rows = {key: encode(RECORDS[n % len(RECORDS)]) for n, key in enumerate(ids)}
        rows.update(records if shard else ())
        group = msgspec.structs.replace(
            schema.founding_group(CONFIG.founders),
            records=len(rows),
            hash=state_hash.encode_hash(hash_of(rows)),
        )
        batch.put("group", schema.group_key(shard), encode(group))
        prefix = schema.record_prefix(shard, 0)
        batch.put_packed("records", prefix, packed(rows))
        batch.put_packed("ledger", prefix, packed({key: ledger_rows[key] for key in ids}))
        shards.append(rows)
    totals = schema.LedgerTotals(len(IDS), state_hash.encode_hash(hash_of(ledger_rows)))
    batch.put("meta", schema.META_SHARDED_LEDGER, b"")
    batch.put("meta", schema.META_LEDGER, encode(totals))
    identity = schema.StoreIdentity(CONFIG.life_id.bytes, CONFIG.node_id, 2, LIMIT, 0)
    batch.put("meta", schema.META_IDENTITY, encode(identity))
    return batch, shards


def reopened(path, batch):
    with closing(LmdbStore.open(path, KEY)) as store:
        store.commit(batch)
    return closing(LmdbStore.open(path, KEY))


def test_startup_reads_the_records_once_and_agrees_with_the_simulator(tmp_path, monkeypatch):
    (batch, shards), simulated = contents(), SimStore()
    batch.put("records", schema.record_prefix(1, 1) + OWN, b"staged, and never read")
    simulated.apply(batch)
    with reopened(tmp_path, batch) as store:
        with monkeypatch.context() as patched:
            patched.delattr(LmdbStore, "packed")
            state = boot(store, ENROLMENT_STAMP, CONFIG)
        assert (
            state
            == boot(store, ENROLMENT_STAMP, CONFIG)
            == boot(simulated, ENROLMENT_STAMP, CONFIG)
        )
    for group, wanted in zip(state.groups, map(census_of, shards), strict=True):
        assert (group.states, group.full, group.ended) == (wanted.states, wanted.full, wanted.ended)


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ({"records": {OWN: encode([*RECORDS[0][:-1], True])}}, "is locked and has an active"),
        ({"records": {FOREIGN: encode(RECORDS[0])}}, "shard 1: .* of another shard"),
        ({"ledger": {OWN: encode([1, 2, None, None, [A]])}}, "row keeps a proof or attempts"),
    ],
)
def test_an_invalid_row_prevents_startup_even_if_all_checksums_match(tmp_path, rows, message):
    batch, _ = contents(**rows)
    with reopened(tmp_path, batch) as store, pytest.raises(BootRefused, match=message):
        boot(store, ENROLMENT_STAMP, CONFIG)


@pytest.mark.slow
@pytest.mark.parametrize("after_opening", [False, True])
@pytest.mark.parametrize(
    ("table", "key", "value", "message"),
    [
        ("records", SLOT + OWN, RECORDS[1], "records do not match"),
        ("ledger", SLOT + OWN, ROWS[1], "rows do not match"),
        ("records", SLOT + OWN[:-1], RECORDS[1], "no record id"),
        ("ledger", SLOT + OWN + b"\0", ROWS[1], "no record id"),
    ],
    ids=["record", "ledger row", "short key", "long key"],
)
def test_a_row_missing_from_the_state_hash_prevents_startup(
    tmp_path, table, key, value, message, after_opening
):
    (batch, _), later = contents(), Batch()
    (later if after_opening else batch).put(table, key, encode(value))
    with reopened(tmp_path, batch) as store:
        if after_opening:
            store.commit(later)
        with pytest.raises((BootRefused, StoreDamagedError), match=message):
            boot(store, ENROLMENT_STAMP, CONFIG)
