"""A full list is locked after its grace period, which runs only while shares can be given (I3)."""

import pytest

from chaos.sim import SECOND, Account, World
from cluster.api import Give
from cluster.state_machine.commands import Attributed, Expire
from cluster.state_machine.grace import Grace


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


@pytest.mark.slow
def test_the_grace_period_pauses_while_fewer_than_three_nodes_can_give_shares():
    world = World(grace_s=5.0).start()
    account = full(world)
    away = [node for node in world.alive if node.id != world.leader()][:3]
    for node in away:
        node.host.set_hsm(working=False)
    world.run(30)
    assert not world.nodes[1].host.view(account.record_id)[0].locked
    for node in away:
        node.host.set_hsm(working=True)
    world.until(lambda: locked(world, account), seconds=10)


def test_a_listed_attempt_is_still_answered_during_the_grace_period():
    world = World(grace_s=5.0).start()
    account = full(world)
    world.run(1)
    for node in world.alive:
        verdict = node.host.share_verdict(account.record_id, 1, account.attempt(0))
        assert isinstance(verdict, Give)


def test_a_new_leader_restarts_the_grace_period_and_then_locks():
    world = World(grace_s=5.0).start()
    account = full(world)
    world.run(3)
    world.nodes[world.leader()].crash()
    world.until(world.led)
    begun = world.now
    world.until(lambda: locked(world, account), seconds=10)
    assert world.now - begun >= 4 * SECOND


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
    class Full:
        full = ({b"record": 1},)

    machine = Full()
    grace = Grace(5.0, machine, shards=[0])
    assert [grace.pass_time(0, SECOND) for _ in range(5)] == [[]] * 5
    machine.full = ({b"record": 2},)
    assert [grace.pass_time(0, SECOND) for _ in range(5)] == [[]] * 5
    assert grace.pass_time(0, SECOND) == [(b"record", 2)]
