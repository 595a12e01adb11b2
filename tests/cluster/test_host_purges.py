"""The leader purges a hidden key after its week, and never earlier (deletion.md, The purge)."""

import pytest
from msgspec.structs import replace

from chaos.sim import SECOND, Account, World
from chaos.sim.members import SimMembers
from chaos.sim.node import SimNode
from cluster.api import Give
from cluster.levels import UNDO_LEVEL
from cluster.limits import MAX_OPEN_PURGES
from cluster.state_machine.commands import Purge
from cluster.state_machine.hidden_keys import QUEUED, HiddenKeys
from cluster.state_machine.record import HiddenRecord

WEEK_S = 10


@pytest.fixture
def world():
    return World(shards=1, limit=100, undo_s=WEEK_S).start()


def hide(world, account, era=1, node=1):
    now_ms = int(world.median_time_s() * 1000)
    assert world.applied(node, account.hide(era, now_ms)).status == "done"
    return world.now


def is_hidden(node, account):
    return isinstance(node.host.view(account.record_id)[0], HiddenRecord)


def seconds_until_purged(world, account, since):
    world.until(lambda: all(is_hidden(node, account) for node in world.alive))
    world.until(lambda: not any(is_hidden(x, account) for x in world.alive), seconds=2 * WEEK_S)
    return (world.now - since) / SECOND


def counts(world):
    return {node.host._parts.machine.hidden[0].count for node in world.alive}


def follower(world):
    return next(node for node in world.alive if node.id != world.leader())


def test_a_hidden_key_is_purged_after_its_week_from_records_and_ledgers(world):
    account = Account("user").enrol(world, 1)
    assert WEEK_S - 0.2 <= seconds_until_purged(world, account, hide(world, account)) <= WEEK_S + 1
    world.run(1)
    assert {node.host.ledger_row(account.record_id).current for node in world.alive} == {None}
    assert world.applied(2, account.undo(3)).status == "conflict"
    assert counts(world) == {0}


def test_the_week_goes_on_when_all_nodes_restart(world):
    account = Account("user").enrol(world, 1)
    since = hide(world, account)
    world.run(WEEK_S / 2)
    for node in world.alive:
        node.crash()
    world.start()
    assert counts(world) == {1}
    assert WEEK_S - 0.2 <= seconds_until_purged(world, account, since) <= WEEK_S + 1


def test_a_key_that_is_deleted_again_after_an_undo_gets_a_new_week(world):
    account = Account("user").enrol(world, 1)
    hide(world, account)
    world.run(WEEK_S / 2)
    assert world.applied(1, account.undo(2)).status == "done"
    since = hide(world, account, era=3)
    assert WEEK_S - 0.2 <= seconds_until_purged(world, account, since) <= WEEK_S + 1


def test_nothing_is_purged_while_the_median_clock_is_unknown(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(SimNode, "median_time_s", lambda _self: None)
        world = World(shards=1, undo_s=1).start()
        account = Account("user").enrol(world, 1)
        hide(world, account)
        world.run(3)
        assert counts(world) == {1}
    world.run(1)
    assert counts(world) == {0}


def test_more_keys_than_are_purged_at_once_are_all_purged():
    world = World(shards=1, undo_s=2).start()
    accounts = [Account(f"user {n}") for n in range(2 * MAX_OPEN_PURGES + 1)]
    now_ms = int(world.median_time_s() * 1000)
    for each in accounts:
        for command in (each.register(), each.activate(), each.hide(1, now_ms)):
            world.propose(world.leader(), command)
    world.until(lambda: counts(world) == {len(accounts)})
    world.until(lambda: counts(world) == {0}, seconds=4)


def test_the_leader_takes_no_purge_from_another_node(world):
    account = Account("user").enrol(world, 1)
    hide(world, account)
    world.propose(follower(world).id, Purge(account.record_id, 2, account.registration(0)))
    world.run(2)
    assert counts(world) == {1}


def miss_entries(world):
    """Make the leader cut its log, so that a node that is down needs a snapshot."""
    busy = Account("busy").enrol(world, world.leader())
    for number in range(40):
        world.applied(world.leader(), busy.charge(number))
    world.run(3)


@pytest.mark.usefixtures("short_logs")
def test_a_node_that_learns_of_a_hidden_key_by_snapshot_counts_its_guesses_after_the_undo():
    world = World(shards=1, limit=100).start()
    away = follower(world)
    away.crash()
    leader = world.leader()
    account = Account("user").enrol(world, leader)
    for command in (account.charge(0), account.prove(0), account.charge(1, era=2)):
        world.applied(leader, command)
    hide(world, account, era=2, node=leader)
    miss_entries(world)
    away.start()
    world.until(lambda: away.host.status().counters.snapshots_installed and world.settled())
    assert counts(world) == {1}
    for command in (account.undo(3), account.charge(2, era=4)):
        assert world.applied(away.id, command).status == "done"
    world.run(1)
    assert away.host.ledger_row(account.record_id).ids == (account.attempt(1), account.attempt(2))
    assert isinstance(away.host.share_verdict(account.record_id, 4, account.attempt(2)), Give)
    assert away.host.status().counters.budget_violations == 0


@pytest.mark.usefixtures("short_logs")
@pytest.mark.parametrize("arrives_as", ["log entry", "hidden record", "undone record"])
def test_a_store_rises_to_level_6_with_its_data_before_the_cluster_file(arrives_as, monkeypatch):
    config = SimMembers.config
    monkeypatch.setattr(
        SimMembers, "config", lambda *given: replace(config(*given), level=UNDO_LEVEL - 1)
    )
    world = World(shards=1, limit=100).start()
    account, node, leader = (
        Account("hide undo purge").enrol(world, 1),
        follower(world),
        world.leader(),
    )
    world.applied(leader, replace(account.register(1), sealed=b"hide" * 80))
    world.run(1)
    assert node.store.level == UNDO_LEVEL - 1, "the way back is still open"
    if arrives_as != "log entry":
        node.crash()
    hide(world, account, node=leader)
    if arrives_as == "undone record":
        world.applied(leader, account.undo(2))
    if arrives_as != "log entry":
        miss_entries(world)
        node.start()
        world.until(lambda: node.host.status().counters.snapshots_installed)
    world.run(1)
    assert node.store.level == UNDO_LEVEL


def test_the_queue_gives_out_loaded_and_added_records_only_when_they_are_old_enough():
    one, two, three = (bytes([n]) * 32 for n in range(3))
    keys = HiddenKeys()
    keys.load(QUEUED.pack(10, one) + QUEUED.pack(30, three))
    for deleted_ms in range(20, 1000):
        keys.add(two, deleted_ms)
    taken = [keys.take(latest_ms) for latest_ms in (9, 10, 19, 20, 29, 30, 2000)]
    assert taken == [None, one, None, two, None, three, None]


def test_a_false_time_in_the_future_does_not_put_off_the_accounts_next_purge():
    keys = HiddenKeys()
    for deleted_ms in (2**46, 10):
        keys.add(bytes(32), deleted_ms)
    assert keys.take(10) == bytes(32)
