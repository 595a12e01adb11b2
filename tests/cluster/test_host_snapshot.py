"""A node that needs entries cut from the log gets a snapshot but keeps its ledger (I1, I3, I8)."""

import dataclasses

import pytest

from chaos.sim import MS, Account, World
from chaos.sim.disk import SimFiles, SimSpace
from cluster import limits
from cluster.api import Give, Wait
from cluster.ports import Batch
from cluster.schema import GroupRow, decode_group, encode_row, group_key
from cluster.snapshots.snapshot_file import build
from cluster.state_machine.ledger import LedgerRow, decode_row


def busy(world, account, numbers, node=None):
    for number in numbers:
        world.applied(node or world.leader(), account.charge(number))


def left_behind(world, account, count=60):
    """A follower that is away while the others go on and cut their logs."""
    away = next(node for node in world.alive if node.id != world.leader())
    away.crash()
    busy(world, account, range(10, 10 + count))
    world.run(3)
    last = [node.host.status().groups[0].first_index for node in world.alive]
    assert min(last) > 20
    return away


@pytest.mark.usefixtures("short_logs")
def test_a_node_that_missed_compacted_entries_catches_up_by_snapshot():
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    quiet = Account("quiet").enrol(world, 1)
    world.applied(1, quiet.charge(1))
    away = left_behind(world, account)
    away.start()
    world.until(lambda: away.host.status().groups[0].leader)
    report = away.host.status().groups[0]
    assert report.leader_commit >= report.applied + 60
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.until(world.settled)
    assert len(world.state_hashes()) == 1
    world.run(0.3)
    ids = set(away.host.ledger_row(account.record_id).ids)
    assert ids == set(away.host.view(account.record_id)[0].attempts)
    assert len(ids) == 60
    assert away.host.ledger_row(quiet.record_id).ids == (quiet.attempt(1),)
    busy(world, account, [90])
    world.until(world.settled)
    away.crash()
    away.start()  # count, hash and ledger totals are recomputed and match
    world.until(lambda: away.host.status().stepping)


@pytest.mark.slow
@pytest.mark.usefixtures("short_logs")
def test_a_node_catches_up_by_snapshot_under_load():
    world = World(limit=100, seed=5).start()
    account = Account("user").enrol(world, 1)
    away = left_behind(world, account)
    away.start()
    results = []
    users = [Account(f"load {n}") for n in range(200)]

    def more():
        if users:
            node = world.random.choice(world.alive)
            node.host.propose(users.pop().register(), timeout_s=8, done=results.append)
            world.at(7 * MS, more)

    more()
    world.until(lambda: len(results) == 200)
    world.until(lambda: away.host.status().counters.snapshots_installed >= 1)
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


@pytest.mark.usefixtures("short_logs")
def test_two_lagging_nodes_fetch_the_same_snapshot_concurrently():
    """The second request may come during the build; another file would replace the first."""
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    away = [node for node in world.alive if node.id != world.leader()][:2]
    for node in away:
        node.crash()
    busy(world, account, range(10, 70))
    world.run(3)
    leader = world.nodes[world.leader()].host
    for node in away:
        node.start()
    sender = leader._parts.sender
    world.until(lambda: bool(sender._transfers), seconds=20)
    sender._build(0)  # as for a request that came before the offer was ready
    world.until(
        lambda: all(node.host.status().counters.snapshots_installed for node in away), seconds=5
    )
    world.until(world.settled)
    counters = leader.status().counters
    assert (counters.snapshots_built, counters.snapshots_failed) == (1, 0)


@pytest.mark.usefixtures("short_logs")
def test_a_failed_snapshot_is_soon_offered_again_even_if_the_report_is_lost(monkeypatch):
    world = World(limit=100).start()
    away = left_behind(world, Account("user").enrol(world, 1))
    world.spoil_once = lambda _data: b""
    monkeypatch.setattr("cluster.snapshots.receiver.SnapshotReceiver._report", lambda *_: None)
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_failed == 1)
    world.until(lambda: away.host.status().counters.snapshots_installed == 1, seconds=15)


@pytest.mark.usefixtures("short_logs")
def test_a_snapshot_withdrawn_during_the_fetch_is_replaced_at_once():
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    away = left_behind(world, account)
    leader = world.nodes[world.leader()].host
    away.start()
    sender = leader._parts.sender
    world.until(lambda: bool(sender._transfers), seconds=20)
    sender._withdraw(0)
    world.until(lambda: away.host.status().counters.snapshots_installed == 1, seconds=5)
    assert leader.status().counters.snapshots_failed == 1


@pytest.mark.usefixtures("short_logs")
def test_a_snapshot_updates_the_ledger_by_its_rules_instead_of_replacing_it():
    world = World(limit=80).start()
    account = Account("user").enrol(world, 1)
    gone = Account("gone").enrol(world, 1)
    proven = Account("proven").enrol(world, 1)
    for user in (gone, proven):
        world.applied(1, user.charge(1))
    world.run(1)
    away = left_behind(world, account)
    assert decode_row(away.store.get("ledger", away.store.ledger_key(proven.record_id, 2))).ids
    world.applied(world.leader(), gone.delete(1))
    world.applied(world.leader(), proven.prove(1))
    busy(world, account, [1, 2, 3])
    world.run(3)
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.until(world.settled)
    world.run(0.3)
    assert away.host.ledger_row(gone.record_id) == LedgerRow(2, None, None, ())
    row = away.host.ledger_row(proven.record_id)
    assert row.ids == ()
    assert row.proved.era == 1


@pytest.mark.usefixtures("short_logs")
def test_a_snapshot_does_not_erase_a_forged_ledger_row():
    """A share that this node gave stays in its ledger, whatever the snapshot says."""
    from cluster import state_hash
    from cluster.schema import LedgerTotals, decode_totals
    from cluster.schema import encode_row as encode_meta
    from cluster.state_machine.ledger import encode_row

    world = World(limit=80).start()
    account = Account("user").enrol(world, 1)
    victim = Account("victim").enrol(world, 1)
    world.applied(1, victim.charge(1))
    world.run(1)
    away = left_behind(world, account)
    rows = away.store.tables["ledger"]
    key = away.store.ledger_key(victim.record_id, 2)
    old = rows[key]
    row = decode_row(old)
    extra = LedgerRow(row.floor, row.current, None, (*row.ids, b"\x77" * 32))
    totals = decode_totals(away.store.tables["meta"][b"ledger"])
    state = state_hash.replace(
        state_hash.decode_hash(totals.hash), victim.record_id, old, encode_row(extra)
    )
    rows[key] = encode_row(extra)
    away.store.tables["meta"][b"ledger"] = encode_meta(
        LedgerTotals(totals.rows, state_hash.encode_hash(state))
    )
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.run(0.5)
    assert b"\x77" * 32 in away.host.ledger_row(victim.record_id).ids


@pytest.mark.slow
@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[:-1],
        lambda data: data[:50] + bytes([data[50] ^ 1]) + data[51:],
        lambda _data: b"",
        lambda data: data + data[:100],
    ],
    ids=["short", "flipped", "empty", "long"],
)
@pytest.mark.usefixtures("short_logs")
def test_a_damaged_snapshot_is_dropped_and_asked_for_again(damage):
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    away = left_behind(world, account)
    world.spoil_once = damage
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_failed == 1, seconds=90)
    world.until(lambda: away.host.status().counters.snapshots_installed == 1, seconds=90)
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


@pytest.mark.usefixtures("short_logs")
def test_a_receiver_killed_while_staging_starts_over(monkeypatch):
    monkeypatch.setattr("cluster.snapshots.receiver.STAGE_RECORDS_PER_BATCH", 3)
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    for number in range(20):
        world.applied(1, Account(f"other {number}").register())
    away = left_behind(world, account)
    for _ in range(3):
        away.start()
        world.until(lambda: len([k for k in away.store.tables["records"] if k[2] == 1]) >= 6)
        away.crash()
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.until(world.settled)
    assert len(world.state_hashes()) == 1
    world.run(1)
    assert {key[2] for key in away.store.tables["records"] if key[:2] == b"\0\0"} == {1}
    assert away.files == {}


@pytest.mark.usefixtures("short_logs")
def test_snapshot_rows_are_readable_at_once_but_give_shares_only_when_durable():
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    away = next(node for node in world.alive if node.id != world.leader())
    world.run(1)  # the old row is durable, and cached
    world.partition([away.id], [n for n in world.node_ids if n != away.id])
    busy(world, account, range(10, 50))
    world.run(3)
    away.disk_ms, verdicts = 500, []

    def ask():
        verdicts.append(type(away.host.share_verdict(account.record_id, 1, account.attempt(10))))

    away.host.watch(account.record_id, ask)
    world.heal()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    ask()
    world.run(1)
    assert verdicts == [Wait, Give]


@pytest.mark.usefixtures("short_logs")
def test_a_snapshot_is_not_checked_while_the_rows_of_the_last_one_are_being_written():
    world = World(limit=100).start()
    away = left_behind(world, Account("user").enrol(world, 1)).start()
    away.disk_ms, receiver = 500, away.host._parts.receiver
    world.until(lambda: receiver.active(0))
    second = dataclasses.replace(receiver._stages[0], fetched=True, loaded=False)
    world.until(lambda: not receiver.active(0))
    receiver._stages[0] = second
    world.until(lambda: second.loaded)
    assert away.host._core.groups[0].durable_applied >= second.manifest.index


@pytest.mark.usefixtures("short_logs")
def test_elections_do_not_cut_a_snapshot_that_is_still_arriving():
    world = World(limit=100, shards=1).start()
    world.fetch_ms = 8000
    away = left_behind(world, Account("user").enrol(world, 1)).start()
    world.until(lambda: away.host.status().groups[0].catching_up)
    for _ in range(3):
        former = world.leader()
        world.nodes[former].host.drain(lambda: None)
        world.run(3)
        assert world.leader() != former
    counters = away.host.status().counters
    assert (counters.snapshots_installed, counters.snapshots_failed) == (1, 0)
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


@pytest.mark.usefixtures("short_logs")
def test_a_fetch_from_a_dead_leader_gives_way_to_the_next_snapshot():
    world = World(limit=100).start()
    world.fetch_ms = 60_000
    away = left_behind(world, Account("user").enrol(world, 1)).start()
    world.until(lambda: away.host.status().groups[0].catching_up)
    world.fetch_ms = 500
    world.nodes[world.leader()].crash()
    world.until(lambda: away.host.status().counters.snapshots_installed == 1, seconds=10)
    assert away.host.status().counters.snapshots_failed == 1
    assert not away.host.status().alarms, "the alarm about the dropped one has ended"
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


@pytest.mark.usefixtures("short_logs")
def test_a_command_in_entries_that_a_snapshot_replaced_is_sent_again():
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    leader = world.leader()
    follower = next(node for node in world.alive if node.id != leader)
    carry = world.carry
    # The follower can send but not receive: its command is appended, and its log falls behind.
    world.carry = lambda a, b, frame: True if b == follower.id else carry(a, b, frame)
    results = world.propose(follower.id, account.charge(1), timeout_s=8)
    world.run(0.5)
    leader = world.leader()
    busy(world, account, range(10, 50), node=leader)
    world.run(1.5)
    world.carry = carry
    world.until(lambda: results, seconds=10)
    assert results[0].jumped
    assert results[0].outcome.status == "replayed"
    assert follower.host.status().counters.snapshots_installed == 1


@pytest.mark.slow
@pytest.mark.usefixtures("short_logs")
def test_the_log_after_a_snapshot_is_kept_during_its_transfer():
    world = World(limit=100).start()
    world.fetch_ms = 3000
    account = Account("user").enrol(world, 1)
    away = left_behind(world, account)
    away.start()
    world.until(lambda: away.host.status().groups[0].catching_up)
    users = [Account(f"load {n}") for n in range(60)]
    for user in users:
        world.applied(world.leader(), user.register())
    world.until(lambda: away.host.status().counters.snapshots_installed == 1)
    world.until(world.settled)
    assert away.host.status().counters.snapshots_installed == 1  # the log still had its next entry
    world.run(70)
    groups = [node.host.status().groups[0] for node in world.alive]
    assert all(group.last_index - group.first_index <= 20 for group in groups)


@pytest.mark.usefixtures("short_logs")
def test_a_ledger_row_that_was_not_durable_while_staging_is_not_lost(monkeypatch):
    monkeypatch.setattr("cluster.raft.durability.LAZY_PUTS_NS", 3600 * limits.SECOND)
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    victim = Account("victim").enrol(world, 1)
    follower = next(node for node in world.alive if node.id != world.leader())
    world.applied(world.leader(), victim.charge(1))
    changed = follower.host._core.overlay.ledger_changed
    world.until(lambda: victim.record_id in changed)
    row = changed[victim.record_id]
    extra = LedgerRow(row.floor, row.current, None, (*row.ids, b"\x77" * 32))
    follower.host._core.overlay.put_row(victim.record_id, row, extra)
    world.partition([follower.id], [n for n in world.node_ids if n != follower.id])
    busy(world, account, range(10, 60))
    world.run(3)
    assert victim.record_id in follower.host._core.overlay.ledger_changed
    world.heal()
    world.until(lambda: follower.host.status().counters.snapshots_installed == 1)
    world.run(0.5)
    assert b"\x77" * 32 in follower.host.ledger_row(victim.record_id).ids


@pytest.mark.slow
@pytest.mark.usefixtures("short_logs")
def test_the_log_is_compacted_by_size_on_every_node_and_on_disk():
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    busy(world, account, range(60))
    world.run(3)
    for node in world.alive:
        report = node.host.status().groups[0]
        assert report.last_index - report.first_index <= 20
        on_disk = [key for key in node.store.tables["log"] if key[:2] == b"\0\0"]
        assert len(on_disk) == report.last_index - report.first_index + 1


@pytest.mark.slow
@pytest.mark.parametrize("how", ["activate", "delete", "expire"])
def test_erased_data_leaves_every_log_in_time_even_without_traffic(how, monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.ERASE_NS", 30 * limits.SECOND)
    world = World(grace_s=2.0, limit=2).start()
    account = Account("user")
    register = account.register()
    world.applied(1, register)
    world.applied(1, account.activate())
    if how == "delete":
        world.applied(1, account.delete(1))
    if how == "expire":
        world.applied(1, account.charge(1))
        world.applied(1, account.charge(2))
        world.until(lambda: world.nodes[1].host.view(account.record_id)[0].locked, seconds=30)
    sealed = register.sealed
    assert any(sealed in value for value in world.nodes[1].store.tables["log"].values())
    world.run(31.5)
    for node in world.alive:
        assert not any(sealed in value for value in node.store.tables["log"].values())
        assert how == "activate" or not any(
            sealed in value for value in node.store.tables["records"].values()
        )


@pytest.mark.slow
def test_erased_data_leaves_the_log_in_time_even_if_the_node_restarts(monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.ERASE_NS", 30 * limits.SECOND)
    world = World().start()
    account = Account("user")
    register = account.register()
    for command in (register, account.activate(), account.delete(1)):
        world.applied(1, command)
    world.run(12)
    node = world.nodes[1]
    assert any(register.sealed in value for value in node.store.tables["log"].values())
    node.crash()
    node.start()
    world.run(10)
    assert not any(register.sealed in value for value in node.store.tables["log"].values())


@pytest.mark.slow
def test_frequent_erasures_keep_enough_recent_entries_for_followers_to_catch_up(monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.ERASE_NS", 8 * limits.SECOND)
    world = World(shards=1).start()
    records = []
    for number in range(24):
        account = Account(f"user {number}")
        register = account.register()
        records.append(register.record_id)
        for command in (register, account.activate()):
            world.applied(1, command)
        world.run(0.5)
        log = b"".join(world.nodes[1].store.tables["log"].values())
        assert all(each in log for each in records[-4:])
        assert not any(each in log for each in records[:-21])


def test_erased_data_stays_in_the_log_for_less_than_ten_minutes():
    assert limits.ERASE_NS + 30 * limits.SECOND < 600 * limits.SECOND


@pytest.mark.usefixtures("short_logs")
@pytest.mark.parametrize("next_leader", ["unknown", "known", "offering"])
def test_a_fetched_snapshot_is_installed_although_its_leader_is_gone(monkeypatch, next_leader):
    world = World(limit=100).start()
    account = Account("user").enrol(world, 1)
    away = left_behind(world, account)
    away.start()
    receiver, raft = away.host._parts.receiver, away.host._core.raft
    with monkeypatch.context() as slow:
        slow.setattr(receiver, "stage_next", lambda: None)
        world.until(lambda: receiver.active(0) and receiver._stages[0].parsed is not None)
        stage = receiver._stages[0]
        for piece in stage.unwritten:
            receiver._write(0, *piece, stage.parsed.census.level)
        term = raft.status(0).term
        world.nodes[world.leader()].crash()
        world.until(lambda: raft.status(0).term > term)
        if next_leader != "unknown":
            world.until(lambda: raft.status(0).leader)
        if next_leader == "offering":
            world.until(lambda: world.nodes[world.leader()].host._parts.sender._transfers)
            world.run(0.5)
    world.until(world.settled, seconds=5)
    counters = away.host.status().counters
    assert (counters.snapshots_installed, counters.snapshots_failed) == (1, 0)
    assert len(world.state_hashes()) == 1


def test_a_snapshot_has_the_applied_index_and_not_the_commit_index():
    world = World().start()
    Account("user").enrol(world, 1)
    store = world.nodes[1].store
    row = decode_group(store.get("group", group_key(0)))
    ahead = GroupRow(
        **{name: getattr(row, name) for name in row.__struct_fields__} | {"commit": row.commit + 3}
    )
    batch = Batch()
    batch.put("group", group_key(0), encode_row(ahead))
    store.apply(batch)
    manifest, _ = build(store, SimFiles({}, SimSpace({})), 0, "out")
    assert (manifest.index, manifest.term) == (row.applied, row.applied_term)
