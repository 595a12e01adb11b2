"""The crate restores and refuses exactly what the rule in Python does (restore.md, Records; I8)."""

from random import Random
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.record import ExtendedRecord, Record, encode_record
from cluster.state_machine.restore import Ending, guesses_after_restore
from cluster.state_machine.sign_ins import SignIns
from cluster.workers import WorkerSlot
from quorumvault_admin.restore import records
from quorumvault_admin.restore.founder_store import load_stores
from quorumvault_admin.restore.reading import contradiction
from quorumvault_admin.restore.records import RestoreSource, restored_pieces
from quorumvault_engines._engines import Pairs, usual_restored
from tests.support.cluster.backed_up import (
    digest_of_stores,
    packed,
    some_record,
    some_registration,
    some_vault,
)
from tests.support.cluster.record_kit import h
from tests.support.cluster.restored_node import RESTORED_CONFIG
from tests.support.fuzz.fuzz_kit import fuzz, spoiled

KEY, OWN_ID, FOREIGN_ID = bytes(32), bytes(32), b"\1" * 32
"""The ids are those of shards 0 and 1."""
FIRST_ERA = RESTORED_CONFIG.rules.first_era
LIMITS = [1, 2, 10, 18, 19, 100]
"""A restore makes up 0, 1, 7, 15, 16 and 97 attempts; a list of 16 has a longer head."""


def config_with(limit, shards=2):
    return replace(RESTORED_CONFIG, limit=limit, shards=shards, worker=WorkerSlot(0, 1, shards))


def outcome(limit, values, endings):
    """The bytes of shard 0's records and rows, or the message with which they are refused."""
    source = RestoreSource(
        lambda _: packed(values), lambda _: endings, guesses_after_restore(limit)
    )
    try:
        pieces = list(restored_pieces(config_with(limit), source, 0))
    except SnapshotDamagedError as error:
        return str(error)
    return [b"".join(each.packed() for each in table) for table in zip(*pieces, strict=True)]


def outcome_in_python(*arguments):
    def nothing_is_usual(backed_up, **_):
        return Pairs(b""), Pairs(b""), backed_up.ids()

    with patch.object(records, "usual_restored", nothing_is_usual):
        return outcome(*arguments)


@pytest.mark.parametrize("limit", LIMITS)
def test_both_paths_write_the_same_bytes(limit):
    (values, _), (endings, _) = some_vault(limit, 600, 2, limit)
    written = outcome(limit, values, endings)
    assert Pairs(written[0]).ids() == Pairs(written[1]).ids() == sorted({*values, *endings})
    assert written == outcome_in_python(limit, values, endings)


@given(st.integers(0, 2**32), st.sampled_from(LIMITS), st.data())
@fuzz(150)
def test_both_paths_judge_a_damaged_record_alike(seed, limit, data):
    value = encode_record(some_record(Random(seed), OWN_ID, limit))
    values = {OWN_ID: data.draw(spoiled(st.just(value)))}
    assert outcome(limit, values, {}) == outcome_in_python(limit, values, {})


ACTIVE = Record(2, 1, some_registration(Random(1), OWN_ID, 0), None, (), None, False)
FOREIGN = replace(ACTIVE, active=some_registration(Random(1), FOREIGN_ID, 0))
DELETED = Record(3, 2, None, None, (), None, False)
OVER_THE_LIMIT = ExtendedRecord(
    2, 1, ACTIVE.active, None, tuple(map(h, range(12))), None, False, SignIns(0, 5, 12), None
)
"""It is valid until the restore cuts its list down to ten attempts."""
REFUSED = {
    "an id of another account": (OWN_ID, FOREIGN, "ids of a record do not match"),
    "a pending id of another": (OWN_ID, replace(DELETED, pending=FOREIGN.active), "do not match"),
    "a key of another shard": (FOREIGN_ID, FOREIGN, "of another shard"),
    "a deletion of another shard": (FOREIGN_ID, DELETED, "of another shard"),
    "a key of this life": (OWN_ID, replace(ACTIVE, version=FIRST_ERA), "not older than restore"),
    "a deletion of this life": (OWN_ID, replace(DELETED, version=FIRST_ERA), "not older than"),
    "more guesses than the limit": (OWN_ID, OVER_THE_LIMIT, "sign-ins that do not fit"),
    "a locked key": (OWN_ID, replace(ACTIVE, locked=True), "is locked and has an active"),
}


@pytest.mark.parametrize(("record_id", "record", "words"), REFUSED.values(), ids=REFUSED)
def test_a_record_that_no_honest_node_has_is_refused_even_if_both_backups_have_it(
    record_id, record, words
):
    values = {record_id: encode_record(record)}
    assert contradiction(RESTORED_CONFIG.cluster_id, 0, 2, packed(values), packed(values)) is None
    assert words in outcome(10, values, {})
    assert outcome(10, values, {}) == outcome_in_python(10, values, {})


def test_an_ending_does_not_hide_an_invalid_record():
    values, endings = {OWN_ID: encode_record(FOREIGN)}, {OWN_ID: Ending(9, locked=True)}
    assert "ids of a record do not match" in outcome(10, values, endings)


@pytest.mark.parametrize("record", [ACTIVE, DELETED, replace(DELETED, locked=True)])
def test_the_crate_handles_active_deleted_and_locked_records(record):
    rules = {"shard": 0, "shards": 2, "first_era": FIRST_ERA, "kept_span": 2**32, "made_up": []}
    restored, rows, others = usual_restored(packed({OWN_ID: encode_record(record)}), **rules)
    assert (restored.ids(), rows.ids(), others) == ([OWN_ID], [OWN_ID], [])


@pytest.mark.slow
@pytest.mark.parametrize("batch", [7, 2000])
@pytest.mark.parametrize(
    ("limit", "workers", "digest"),
    [
        (10, 1, "b746b398c3c2a9ee319529342a2a0323"),
        (10, 3, "7c3fa5806e7eafe9153d788104bd88d6"),
        (1, 2, "10b0f0d3c9315daa8d3a6d6c782f8641"),
        (100, 2, "5e6d632b98d461b4e1112f4e2937e2d2"),
    ],
)
def test_the_stores_have_the_rows_that_release_0_8_0_writes(
    tmp_path, monkeypatch, limit, workers, digest, batch
):
    """Founders may load with different releases, so these digests must never change."""
    monkeypatch.setattr(records, "STAGE_RECORDS_PER_BATCH", batch)
    values, endings = some_vault(1, 1000, 4, limit)
    guesses, paths = guesses_after_restore(limit), [tmp_path / str(n) for n in range(workers)]
    source = RestoreSource(lambda shard: packed(values[shard]), endings.__getitem__, guesses)
    states = load_stores(paths, KEY, config_with(limit, shards=4), source, at_once=2)
    assert min(states.values()) > 100
    assert digest_of_stores(paths, KEY)[:32] == digest
