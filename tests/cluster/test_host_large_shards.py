"""A shard is many times larger than a batch (I1, I4)."""

import pytest
from msgspec.structs import replace

from chaos.sim import Account, World
from cluster.limits import MAX_LEDGER_BYTES, MAX_SNAPSHOT_BYTES
from cluster.schema import record_prefix
from cluster.state_machine.ledger import encode_row
from cluster.state_machine.record import encode_record
from cluster.state_machine.restore import derived_row, restored
from tests.support.cluster.replace_kit import busy, finish, gives, groups, join

pytestmark = pytest.mark.usefixtures("short_logs")

PIECE = 2
ACCOUNTS = [Account(f"user {number}", shards=1) for number in range(12)]
LOST = ACCOUNTS[0].attempt(77)
"""An attempt that only ledgers have, because its log entry was rolled back."""


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch):
    for module in ("receiver", "ledger_receiver", "spare_slots"):
        monkeypatch.setattr(f"cluster.snapshots.{module}.STAGE_RECORDS_PER_BATCH", PIECE)


def new_world(shards=1):
    return World(3, shards=shards, grace_s=600)


def fill(world):
    world.start()
    for account in ACCOUNTS:
        account.enrol(world, 1)
    world.run(0.5)
    return world


def rows_of(node):
    return [node.host.ledger_row(account.record_id) for account in ACCOUNTS]


def stored(node):
    tables = node.store.tables
    return {(table, *row) for table in ("records", "ledger") for row in tables[table].items()}


def changes_by_batch(world, node):
    """Collect how many records and ledger rows each batch of the node writes or deletes."""
    counts, before = [], stored(node)

    def watch(worker, moment, _what):
        nonlocal before
        if worker is node and moment == "fsynced":
            counts.append(len({row[:2] for row in before ^ stored(node)}))
            before = stored(node)

    world.moments.append(watch)
    return counts


def left_behind(world):
    """Node 5 misses a charge of every second account, and the log is cut."""
    world.nodes[5].crash()
    for account in ACCOUNTS[::2]:
        world.applied(1, account.charge(1))
    busy(world, 1, 25)
    world.run(2)
    return world.nodes[5]


def assert_caught_up(world, node):
    world.until(world.settled)
    world.run(1)
    assert rows_of(node) == rows_of(world.nodes[1])
    assert {key[:3] for _, key, _ in stored(node)} == {record_prefix(0, 1)}
    node.crash()
    node.start()  # checks the ledger's count and hash


def test_no_batch_of_a_snapshot_grows_with_the_shard():
    world = fill(new_world())
    away = left_behind(world)
    counts = changes_by_batch(world, away)
    assert_caught_up(world, away.start())
    assert max(counts) == PIECE


def join_with_lost_attempts(world):
    """Start a new node whose merge must add the attempt LOST to every row."""
    busy(world, 1, 25)
    merged = [replace(row, ids=(LOST,)) for row in rows_of(world.nodes[1])]
    for node in world.nodes.values():
        for account, row in zip(ACCOUNTS, merged, strict=True):
            key = node.store.ledger_key(account.record_id, 1)
            node.store.tables["ledger"][key] = encode_row(row)
    number = join(world, 4)
    return world.nodes[number], merged


def test_no_batch_of_a_merge_grows_with_the_shard():
    world = fill(new_world())
    new, merged = join_with_lost_attempts(world)
    counts = changes_by_batch(world, new)
    finish(world)
    assert rows_of(new) == merged
    assert max(counts) == PIECE


@pytest.mark.slow
@pytest.mark.parametrize("event", ["charges", "snapshot", "crash"])
def test_a_half_written_merge_gives_no_share_and_loses_no_attempt(monkeypatch, event):
    world = fill(new_world())
    new, _ = join_with_lost_attempts(world)
    merger = new.host._parts.ledger_receiver
    world.until(lambda: any(row and row.ids for row in rows_of(new)), seconds=20)
    apply_merges, merger.apply_merges = merger.apply_merges, list
    if event == "snapshot":
        monkeypatch.setattr("cluster.snapshots.sender.SNAPSHOT_HOLD_BYTES", 0)
        world.partition((1, 2, 3, 5), (new.id,))
    for account in ACCOUNTS:
        world.applied(1, account.charge(1))
    if event == "snapshot":
        busy(world, 1, 25)
        world.run(2)
        world.heal()
        world.until(lambda: new.host._core.counters.snapshots_installed == 2, seconds=20)
    world.run(1)
    assert 0 < sum(LOST in row.ids for row in rows_of(new)) < len(ACCOUNTS)
    assert not groups(world, new.id)[0].ledger_complete
    assert not any(gives(world, new.id, account, 1) for account in ACCOUNTS)
    merger.apply_merges = apply_merges
    if event == "crash":
        new.crash()
        new.start()
    finish(world)
    new.crash()
    new.start()  # checks the ledger's count and hash
    assert [set(row.ids) for row in rows_of(new)] == [{LOST, each.attempt(1)} for each in ACCOUNTS]


@pytest.mark.slow
@pytest.mark.sample(3)
@pytest.mark.parametrize("batches", range(2, 32))
def test_a_crash_after_any_batch_leaves_the_old_ledger_or_the_new_one(batches):
    world = fill(new_world())
    old = rows_of(world.nodes[5])
    away = left_behind(world)
    counts = changes_by_batch(world, away)
    away.start()
    world.until(lambda: len(counts) >= batches, seconds=60)
    away.crash()
    away.start()
    installed = away.host._core.overlay.shards[0].slot == 1
    assert rows_of(away) == (rows_of(world.nodes[1]) if installed else old)
    assert_caught_up(world, away)


def test_a_row_that_changes_while_a_snapshot_is_staged_reaches_the_new_slot():
    world = fill(new_world())
    away, account = left_behind(world).start(), ACCOUNTS[1]
    world.until(lambda: any(key[2] == 1 for key in away.store.tables["ledger"]))
    overlay, before = away.host._core.overlay, away.host.ledger_row(account.record_id)
    after = replace(before, ids=(account.attempt(77),))
    world.until(lambda: not away.host._parts.durability.busy)
    overlay.put_row(account.record_id, before, after)
    away.host._parts.receiver.ledger_changed([account.record_id])
    world.until(world.settled)
    world.run(1)
    away.crash()
    assert away.start().host.ledger_row(account.record_id) == after


def test_the_ledger_of_a_restored_shard_fits_a_file_if_its_snapshot_does():
    world = fill(new_world())
    world.applied(1, ACCOUNTS[0].charge(1))
    world.applied(1, ACCOUNTS[0].prove(1))
    rules = replace(world.members, limit=10, epoch=1).rules
    record = restored(rules, 3, world.nodes[1].host.view(ACCOUNTS[0].record_id)[0])
    most_records = MAX_SNAPSHOT_BYTES // (36 + len(encode_record(record)))
    assert most_records * (36 + len(encode_row(derived_row(record)))) < MAX_LEDGER_BYTES


@pytest.mark.slow
def test_the_workers_of_a_new_node_do_not_wait_for_each_others_ledger_files():
    """The worst case: each seat is first asked for four other shards."""
    world = new_world(shards=16).start()
    world.nodes[5].crash()
    world.nodes[4].crash()
    for seat in (1, 2, 3):
        sender = world.nodes[seat].host._parts.ledger_sender

        def on_request(peer, shard, now, seat=seat, ask=sender.on_request, sender=sender):
            if shard // 4 == seat or len(sender._files) >= 4 or sender._complete:
                ask(peer, shard, now)

        sender.on_request = on_request
    number = world.replace(5)
    new = world.nodes[number].start(workers=16)
    receivers = [worker.running._parts.ledger_receiver for worker in new.workers]
    world.until(lambda: not any(each._shards for each in receivers), seconds=50)
