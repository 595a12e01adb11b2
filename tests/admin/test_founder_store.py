"""Loading a backup into a store, and the life of the hosts that begin with it (restore.md)."""

from contextlib import closing

import pytest
from msgspec.structs import replace

from chaos.sim import CLUSTER, Account, World
from chaos.sim.restore import load_founders
from cluster.api import ShareRefused
from cluster.raft.boot import BootRefused, boot
from cluster.raft.hsm_stamp import decode_stamp, encode_stamp, enrolment
from cluster.snapshots import compaction, contents
from cluster.snapshots.snapshot_file import SnapshotDamagedError
from cluster.state_machine.record import Record, Registration, Rules, decode_record, encode_record
from cluster.state_machine.restore import Ending, guesses_after_restore, restored
from cluster.storage.store import LmdbStore
from cluster.types import MAX_EPOCH
from cluster.vault_backup.shard_file import ShardFile
from quorumvault_admin.restore import records
from quorumvault_admin.restore.founder_store import check_may_load, load_stores
from quorumvault_admin.restore.reading import contradiction
from quorumvault_admin.restore.records import RestoreSource, restored_pieces
from quorumvault_admin.restore.room import stored_bytes
from quorumvault_engines.identifiers import registration_id
from tests.support.cluster.backed_up import packed, unpacked
from tests.support.cluster.record_kit import h, run
from tests.support.cluster.replace_kit import busy, finish, gives, groups, join
from tests.support.cluster.restored_node import ENROLMENT_STAMP, RESTORED_CONFIG, RESTORED_MEMBERS

KEY = bytes(32)
ERA = RESTORED_MEMBERS.rules.first_era + 1
FRESH, LAST, FULL, GONE = (Account(name, shards=1) for name in ("fresh", "last", "full", "gone"))


def pair(account, used=0):
    commands = account.register(), account.activate(), *map(account.charge, range(used))
    return account.record_id, encode_record(run(*commands, rules=Rules(CLUSTER, 10)))


PAIRS = sorted([pair(FRESH), pair(LAST, 10), pair(FULL, 10), pair(GONE)])


def source(pairs=PAIRS):
    endings = {GONE.record_id: Ending(2, locked=True)}
    return RestoreSource(lambda _: packed(pairs), lambda _: endings, 3)


def restored_world(*started):
    world = World(shards=1, members=RESTORED_MEMBERS)
    assert load_founders(world, source()) == []
    for node in started:
        world.nodes[node].start()
    world.until(world.led)
    return world


@pytest.mark.slow
def test_a_load_replaces_the_empty_store_of_a_refused_start(tmp_path, monkeypatch):
    monkeypatch.setattr(records, "STAGE_RECORDS_PER_BATCH", 3)
    with (
        closing(LmdbStore.open(tmp_path, KEY)) as store,
        pytest.raises(BootRefused, match="quorumvault-local restore"),
    ):
        boot(store, ENROLMENT_STAMP, RESTORED_CONFIG)

    counts = load_stores([tmp_path], KEY, RESTORED_CONFIG, source())

    assert counts == {"none": 0, "active": 1, "exhausted": 2, "locked": 1}
    with closing(LmdbStore.open(tmp_path, KEY)) as store:
        (group,) = boot(store, ENROLMENT_STAMP, RESTORED_CONFIG).groups
    assert (group.row.applied, group.row.voters, group.row.revision) == (ERA, (1, 2, 3, 4, 6), 1)
    # Founders may load with different releases, so these bytes must never change.
    assert group.row.hash.hex()[:32] == "0679ef958188d00f95d77ea9aaaffd54"


@pytest.mark.parametrize(
    ("stamp", "config", "why"),
    [
        (enrolment(CLUSTER, 1), RESTORED_CONFIG, "not enrolled for restore"),
        (encode_stamp(RESTORED_CONFIG.life_id.bytes, 1, 1, ()), RESTORED_CONFIG, "has run since"),
        (
            enrolment(RESTORED_CONFIG.life_id, 7),
            RESTORED_MEMBERS.replaced(1)[0].config(7),
            "joined after",
        ),
        (ENROLMENT_STAMP, RESTORED_MEMBERS.replaced(1)[0].config(1), "was replaced"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_only_a_founder_that_never_ran_loads_a_backup(stamp, config, why):
    with pytest.raises(BootRefused, match=why):
        check_may_load([stamp], config)


@pytest.mark.parametrize("batch", [1, 2, 4])
def test_ended_accounts_that_the_backup_lacks_take_their_place_in_the_order(monkeypatch, batch):
    monkeypatch.setattr(records, "STAGE_RECORDS_PER_BATCH", batch)
    for left_out in PAIRS:
        others = packed(each for each in PAIRS if each != left_out)
        endings = {left_out[0]: Ending(2, locked=True)}
        lacking = RestoreSource(lambda _, pairs=others: pairs, lambda _, own=endings: own, 3)
        pieces = restored_pieces(RESTORED_CONFIG, lacking, 0)
        loaded = [pair for piece in pieces for pair in unpacked(piece.records)]
        assert [(name, decode_record(each).locked) for name, each in loaded] == [
            (name, name == left_out[0]) for name, _ in PAIRS
        ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limit", "sealed_bytes", "every"),
    [(10, 341, 1), (10, 341, 10), (10, 1332, 1), (30, 700, 1), (100, 341, 1), (1, 341, 1)],
)
def test_the_estimate_of_a_store_is_above_its_size_but_not_far(
    tmp_path, limit, sealed_bytes, every
):
    """`every`: one of so many accounts has a key, and the others are deleted."""
    config, pairs = replace(RESTORED_CONFIG, limit=limit), []
    for number in range(2000):
        name, record = h(number), Record(3, 2, None, None, (), None, False)
        if number % every == 0:
            new_id = registration_id(name, 0, name, name)
            record = replace(
                record, active=Registration(new_id, 0, name, name, bytes(sealed_bytes))
            )
        pairs.append((name, encode_record(record)))
    backup = RestoreSource(lambda _: packed(pairs), lambda _: {}, guesses_after_restore(limit))
    load_stores([tmp_path], KEY, config, backup)
    size = sum(36 + len(value) for _, value in pairs)
    file = ShardFile(shard=0, index=0, records=len(pairs), state_hash="", size=size, sha256="")
    with closing(LmdbStore.open(tmp_path, KEY)) as store:
        assert 1 < stored_bytes(file, limit) / store.space().map_used < 1.5


@pytest.mark.parametrize(
    "pairs",
    [
        [(FRESH.record_id, b"no record")],
        [(FRESH.record_id, pair(GONE)[1])],
        [(FRESH.record_id, encode_record(replace(decode_record(pair(FRESH)[1]), version=ERA)))],
    ],
    ids=["malformed", "of another account", "of this epoch"],
)
def test_one_impossible_record_loads_nothing(tmp_path, pairs):
    with pytest.raises(SnapshotDamagedError):
        load_stores([tmp_path], KEY, RESTORED_CONFIG, source(pairs))
    assert not list(tmp_path.iterdir())


def test_a_newer_backup_may_add_records_but_not_omit_or_reset_one():
    for left_out in PAIRS:
        fewer = packed(each for each in PAIRS if each != left_out)
        assert contradiction(CLUSTER, 0, 1, fewer, packed(PAIRS)) is None
        assert "is missing" in contradiction(CLUSTER, 0, 1, packed(PAIRS), fewer)
    assert "went back" in contradiction(CLUSTER, 0, 1, packed([pair(FRESH, 1)]), packed(PAIRS))


@pytest.mark.parametrize("invalid", [b"no record", pair(GONE)[1]])
def test_a_changed_record_must_be_valid_in_both_backups(invalid):
    both = packed(PAIRS), packed([*PAIRS, (FRESH.record_id, invalid)])
    for older, newer in (both, both[::-1]):
        with pytest.raises(SnapshotDamagedError):
            contradiction(CLUSTER, 0, 1, older, newer)


def test_three_founders_serve_and_nodes_that_join_later_keep_the_guess_counts():
    world = restored_world(1, 2, 6)
    assert world.applied(1, FRESH.charge(0, ERA)).guesses_remaining == 2
    world.nodes[3].start()
    new = join(world, 4)
    finish(world)
    assert len(world.state_hashes()) == 1
    statuses = [world.applied(new, FRESH.charge(n, ERA)).status for n in (1, 2, 3)]
    assert statuses == ["done", "done", "exhausted"]
    world.until(lambda: all(gives(world, node, FRESH, 2, ERA) for node in world.nodes), 5)
    assert {len(node.host.ledger_row(FRESH.record_id).ids) for node in world.alive} == {10}
    assert world.applied(3, FRESH.prove(2, ERA)).guesses_remaining == 10


def test_an_exhausted_account_gets_its_grace_period_and_then_locks():
    world = restored_world(1, 2, 3)
    world.run(RESTORED_MEMBERS.grace_s / 2)
    assert world.applied(1, LAST.charge(9, ERA)).status == "replayed"
    assert gives(world, 1, LAST, 9, ERA)
    assert world.applied(1, LAST.prove(9, ERA)).guesses_remaining == 10
    world.until(
        lambda: world.nodes[1].host.view(FULL.record_id)[0].locked, RESTORED_MEMBERS.grace_s
    )
    assert not world.nodes[1].host.view(LAST.record_id)[0].locked


def test_the_stamp_stays_small_and_refuses_a_store_that_was_loaded_again():
    world = restored_world(1, 2, 3)
    stamp = world.nodes[1].stamp
    assert decode_stamp(stamp).shards[0].applied == 1
    again = World(shards=1, members=RESTORED_MEMBERS)
    load_founders(again, source())
    with pytest.raises(BootRefused, match="older than the HSM's stamp"):
        boot(again.nodes[1].store, stamp, RESTORED_CONFIG)


@pytest.fixture
def short_logs(monkeypatch):
    monkeypatch.setattr(compaction, "LOG_CUT_ENTRIES", 2)
    monkeypatch.setattr(compaction, "LOG_KEEP_ENTRIES", 1)


@pytest.mark.usefixtures("short_logs")
def test_a_forged_snapshot_does_not_bring_back_a_key_that_the_restore_left_behind():
    world, honest = restored_world(1, 2, 3), World(shards=1, members=RESTORED_MEMBERS)
    load_founders(honest, source([]))
    victim = world.nodes[4]
    victim.store = honest.nodes[4].store
    world.applied(1, FRESH.charge(0, ERA))
    busy(world, 1, 5)
    victim.start()
    world.until(lambda: victim.host.view(FRESH.record_id)[0], 10)
    world.run(1)
    assert victim.host.share_verdict(FRESH.record_id, ERA, FRESH.attempt(0)) == ShareRefused(
        "not-current"
    )


@pytest.mark.usefixtures("short_logs")
def test_a_ledger_merged_during_staging_refuses_a_key_that_the_restore_left_behind(monkeypatch):
    monkeypatch.setattr("cluster.snapshots.sender.SNAPSHOT_HOLD_BYTES", -1)
    world = restored_world(1, 2, 3)
    new = join(world, 4)
    host = world.nodes[new].host
    merger = host._parts.ledger_receiver
    apply_merges, read = merger.apply_merges, contents.read
    merger.apply_merges = list
    world.until(lambda: merger._shards[0].merged is not None)
    record_id, value = pair(Account("left behind", shards=1))
    forged = restored(Rules(CLUSTER, 10, MAX_EPOCH), 3, decode_record(value))

    complete = []

    def forge_and_let_the_merge_finish(*arguments):
        complete.append(groups(world, new)[0].ledger_complete)
        merger.apply_merges = apply_merges
        records, census = read(*arguments)
        return records.updated({record_id: encode_record(forged)}), census

    world.partition([1, 2, 3])
    world.run(3)
    busy(world, 1, 5)
    world.run(3)
    monkeypatch.setattr(contents, "read", forge_and_let_the_merge_finish)
    world.heal()
    world.until(lambda: host.view(record_id)[0])
    world.run(0.2)  # until the store has the ledger
    assert (complete[0], complete[-1]) == (False, True), "the file is checked again after the merge"
    assert host.ledger_row(record_id) is None
    assert any("another restore epoch" in alarm for alarm in host.status().alarms)
