"""A full list is locked after its grace period, which runs only while proofs are served (I3)."""

from functools import partial

import pytest

from chaos.sim import SECOND, Account, World
from cluster.api import Give
from cluster.host.peers import PeerMessaging
from cluster.limits import MAX_GRACE_EXTENSION_NS, OVERLOAD_HOLD_NS
from cluster.state_machine.commands import Attributed, Expire
from cluster.state_machine.grace import GracePeriods
from cluster.storage.disk_space import SpaceLevel
from cluster.types import Access

HOUR = 3600 * SECOND
TROUBLES = {
    "short of space": lambda host, on: host.set_room(SpaceLevel.SHORT if on else SpaceLevel.ENOUGH),
    "full": lambda host, on: host.set_room(SpaceLevel.FULL if on else SpaceLevel.ENOUGH),
    "drained": lambda host, on: host.set_drained(drained=on),
    "certificate": lambda host, on: host.set_certificate(valid=not on),
    "hsm": lambda host, on: host.set_hsm(working=not on),
    "in doubt": lambda host, on: host.set_sibling_doubt(doubt=on),
    "closed": lambda host, on: host.set_access(Access.CLOSED if on else Access.OPEN),
    "hindered": lambda host, on: host.set_access(Access.HINDERED if on else Access.OPEN),
}


def full(world, name="user", node=1):
    account = Account(name).enrol(world, node)
    for number in range(world.limit):
        assert world.applied(node, account.charge(number)).status == "done"
    return account


def locked(world, account):
    return all(
        (record := node.host.view(account.record_id)[0]) is not None and record.locked
        for node in world.alive
    )


def test_an_exhausted_account_is_locked_only_after_the_grace_period():
    world = World(grace_s=5.0).start()
    account = full(world)
    begun = world.now
    world.until(lambda: locked(world, account), seconds=10)
    assert 4.5 * SECOND <= world.now - begun <= 6 * SECOND
    assert world.applied(3, account.charge(9, era=2)).status == "locked"


def test_the_last_guess_can_be_proven_during_the_grace_period():
    world = World(grace_s=5.0).start()
    account = full(world)
    world.run(3)
    assert world.applied(2, account.prove(world.limit - 1)).status == "done"
    world.run(10)
    assert not world.nodes[1].host.view(account.record_id)[0].locked
    assert world.applied(2, account.charge(5, era=2)).status == "done"


def followers(world):
    return [node for node in world.alive if node.id != world.leader()]


def seconds_until_locked(world, account):
    begun = world.now
    while not world.nodes[world.leader()].host.view(account.record_id)[0].locked:
        assert world.now - begun < 20 * SECOND, "the account is not locked"
        world.run(0.1)
    return (world.now - begun) / SECOND


@pytest.mark.slow
@pytest.mark.parametrize("trouble", TROUBLES)
def test_the_grace_period_stops_while_three_nodes_are_in_trouble_but_not_for_two(trouble):
    world = World(grace_s=2.0).start()
    account = full(world)
    troubled = followers(world)[:3]
    for node in troubled:
        TROUBLES[trouble](node.host, True)
    world.run(4)
    TROUBLES[trouble](troubled[0].host, False)
    assert 1 < seconds_until_locked(world, account) < 3.5


@pytest.mark.parametrize("restarts", [False, True])
def test_a_peer_counts_as_closed_until_it_reports_its_condition(monkeypatch, restarts):
    silent, report = set() if restarts else {1, 2, 3, 4, 5}, PeerMessaging._queue_condition

    def report_unless_silent(messaging, peer):
        if messaging._core.config.node_id not in silent:
            report(messaging, peer)

    monkeypatch.setattr(PeerMessaging, "_queue_condition", report_unless_silent)
    world = World(grace_s=2.0).start()
    if restarts:
        for node in followers(world)[:3]:
            silent.add(node.id)
            node.crash()
            node.start()
        world.until(world.settled)
    account = full(world)
    world.run(4)
    silent.clear()
    assert 1 < seconds_until_locked(world, account) < 4


def test_overload_that_comes_in_waves_extends_the_grace_period():
    world = World(grace_s=1.0).start()
    account = full(world)
    for node in followers(world)[:3]:
        for second in range(4):
            wave = partial(node.host.set_overloaded, overloaded=second % 2 == 0)
            world.at(second * SECOND, wave)
    assert 3 < seconds_until_locked(world, account) - OVERLOAD_HOLD_NS / SECOND < 5


def test_an_account_locks_although_the_overload_never_ends(monkeypatch):
    monkeypatch.setattr("cluster.state_machine.grace.MAX_GRACE_EXTENSION_NS", 2 * SECOND)
    world = World(grace_s=1.0).start()
    account = full(world)
    for node in world.alive:
        node.host.set_overloaded(overloaded=True)
    assert 2.9 < seconds_until_locked(world, account) < 4


def test_requests_of_the_account_do_not_restart_its_grace_period():
    world = World(grace_s=2.0).start()
    account = full(world)
    world.run(1.5)
    for command in (account.charge(0), account.charge(77), account.register(era=1)):
        world.applied(1, command)
    assert seconds_until_locked(world, account) < 1


def test_a_node_does_not_count_the_time_in_which_it_was_cut_off():
    world = World(grace_s=6.0).start()
    account = full(world)
    world.partition([1, 2], [3, 4], [5])
    world.run(8)
    world.heal()
    world.until(world.led)
    assert 5 < seconds_until_locked(world, account) < 7


def test_a_listed_attempt_is_still_answered_during_the_grace_period():
    world = World(grace_s=5.0).start()
    account = full(world)
    world.run(1)
    for node in world.alive:
        verdict = node.host.share_verdict(account.record_id, 1, account.attempt(0))
        assert isinstance(verdict, Give)


def test_a_new_leader_continues_the_grace_period():
    world = World(grace_s=5.0).start()
    account = full(world)
    world.run(3)
    world.nodes[world.leader()].crash()
    world.until(world.led)
    assert 1.5 < seconds_until_locked(world, account) < 3


def test_exhausted_accounts_are_remembered_after_all_nodes_restart():
    world = World(grace_s=3.0).start()
    account = full(world)
    for node in world.nodes.values():
        node.crash()
    for node in world.nodes.values():
        node.start()
    world.until(world.led)
    world.until(lambda: locked(world, account), seconds=15)


def test_a_lock_survives_snapshots_failover_and_restart():
    world = World(grace_s=2.0).start()
    account = full(world)
    world.until(lambda: locked(world, account), seconds=10)
    for _ in range(3):
        leader = world.leader()
        world.nodes[leader].crash()
        world.until(world.led)
        world.nodes[leader].start()
        world.until(world.settled)
        assert locked(world, account)
        assert world.applied(leader, account.charge(7, era=2)).status == "locked"


def test_a_follower_cannot_end_the_grace_period_with_an_attributed_expire():
    world = World(grace_s=60.0).start()
    account = full(world)
    follower = next(node.id for node in world.alive if node.id != world.leader())
    world.outcome(follower, Attributed(Expire(account.record_id, 1), 0))
    world.run(1)
    assert not locked(world, account)


def test_grace_time_from_an_earlier_era_does_not_count_in_the_next_era():
    periods = GracePeriods()
    periods.load({b"next era": 1, b"same era": 1, b"proven": 1})
    periods.pass_time(HOUR - 1, Access.OPEN)
    periods.load({b"next era": 2, b"same era": 1})
    periods.pass_time(1, Access.OPEN)
    assert list(periods.over(HOUR)) == [(b"same era", 1)]
    periods.pass_time(HOUR - 1, Access.OPEN)
    assert list(periods.over(HOUR)) == [(b"same era", 1), (b"next era", 2)]


def test_each_record_gets_the_whole_extension_and_a_pause_uses_none_of_it():
    periods = GracePeriods()
    periods.begin(b"first", 1)
    periods.pass_time(1, Access.HINDERED)
    periods.begin(b"second", 1)
    periods.pass_time(100 * HOUR, Access.CLOSED)
    periods.pass_time(SECOND + MAX_GRACE_EXTENSION_NS - 1, Access.HINDERED)
    assert list(periods.over(SECOND)) == [(b"first", 1)]
