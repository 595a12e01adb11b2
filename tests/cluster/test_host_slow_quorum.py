"""A slow quorum is waited for, and a slow minority is not (raft-host.md, Slow parts)."""

import pytest

from chaos.sim import MS, SECOND, World
from cluster.api import Applied
from cluster.limits import STEADY_NS
from cluster.raft.elections import preferred_node
from cluster.state_machine.commands import Barrier

pytestmark = pytest.mark.slow

DEAD = None


def vault(disks_ms):
    """A vault whose disks change after its first election; the leader is first."""
    world = World(shards=1).start()
    world.run(1)
    nodes = sorted(world.alive, key=lambda node: node.id != world.leader())
    for node, ms in zip(nodes, disks_ms, strict=True):
        if ms is DEAD:
            node.crash()
        else:
            node.disk_ms = ms
    return world, nodes


def term(world):
    return max(node.host.status().groups[0].term for node in world.alive)


def write(world, *nodes):
    for node in nodes:
        assert isinstance(world.outcome(node.id, Barrier(), shard=0), Applied)


def silence(world, node):
    """A loss of power: the node's connections stay open."""
    world.stalled |= {(a, b) for a in world.nodes for b in world.nodes if node.id in (a, b)}


def seconds_until(world, condition):
    begun = world.now
    while not condition():
        assert world.now - begun < 60 * SECOND
        world.run(0.05)
    return (world.now - begun) / SECOND


@pytest.mark.parametrize(
    "disks_ms",
    [
        (4, 4, 1200, DEAD, DEAD),
        (4, 4, 3000, DEAD, DEAD),
        (2500, 4, 4, DEAD, DEAD),
        (4, 4, 800, 800, 800),
        (2500,) * 5,
    ],
    ids=str,
)
def test_a_quorum_with_slow_disks_commits_without_an_election_and_takes_clients(disks_ms):
    world, nodes = vault(disks_ms)
    before = term(world)
    write(world, *nodes[:3])
    assert term(world) == before
    assert not any(node.host.status().disk_refuses for node in world.alive)


@pytest.mark.parametrize(
    ("disks_ms", "one_way_ms"),
    [((1200,) * 5, 10), ((4, 4, 4, 1200, DEAD), 10), ((4,) * 5, 400)],
    ids=str,
)
def test_a_slow_quorum_replaces_a_dead_leader(disks_ms, one_way_ms):
    world, nodes = vault(disks_ms)
    world.delay_ms = (one_way_ms, one_way_ms)
    write(world, nodes[1])
    nodes[0].crash()
    assert seconds_until(world, world.led) < 10
    elected = term(world)
    write(world, nodes[1], nodes[2])
    assert term(world) == elected


@pytest.mark.parametrize("round_trip_ms", [510, 520, 530, 540, 548])
def test_a_new_leader_outwaits_a_round_trip_that_is_too_short_to_be_noticed(round_trip_ms):
    world, nodes = vault((4,) * 5)
    world.delay_ms = (round_trip_ms / 2, round_trip_ms / 2)
    world.run(2)
    before = term(world)
    nodes[0].crash()
    write(world, nodes[1])
    assert term(world) == before + 1


@pytest.mark.parametrize("also_dead", [1, 2, 3, 4])
def test_requests_that_cross_on_slow_links_do_not_split_the_votes(also_dead):
    world, nodes = vault((4,) * 5)
    for one_way_ms in (200, 400, 600, 800):
        world.delay_ms = (one_way_ms, one_way_ms)
        world.run(2)
    before = term(world)
    nodes[0].crash()
    nodes[also_dead].crash()
    assert seconds_until(world, world.led) < 8
    assert term(world) == before + 1


def test_a_peer_that_campaigns_for_ever_does_not_keep_a_slow_quorum_from_electing():
    world, nodes = vault((800,) * 5)
    write(world, nodes[0])
    world.run(2)
    deaf = nodes[1]
    world.stalled |= {(sender, deaf.id) for sender in world.nodes}
    nodes[0].crash()
    assert seconds_until(world, world.led) < 15


def test_a_dead_leader_is_noticed_as_soon_after_slow_writes_as_after_fast_ones():
    def failover_s(disk_ms):
        world, nodes = vault((disk_ms,) * 5)
        write(world, nodes[0])
        for node in nodes:
            node.disk_ms = 4
        world.run(3)
        silence(world, nodes[0])
        return seconds_until(world, lambda: world.leader() not in (None, nodes[0].id))

    assert failover_s(1200) == pytest.approx(failover_s(4), abs=0.25)


@pytest.mark.parametrize("others_ms", [4, 200])
def test_a_leader_whose_disk_hangs_is_replaced_at_once(others_ms):
    world, nodes = vault((25_000, *[others_ms] * 4))
    world.propose(nodes[0].id, Barrier(), shard=0)
    assert seconds_until(world, lambda: world.leader() not in (None, nodes[0].id)) < 2.5


@pytest.mark.parametrize("disks_ms", [(4, 4, 2500, 4, DEAD), (4, 4, 9000, DEAD, DEAD)], ids=str)
def test_a_slow_node_refuses_clients_if_it_is_not_needed_or_could_not_answer(disks_ms):
    world, nodes = vault(disks_ms)
    world.propose(nodes[0].id, Barrier(), shard=0)
    world.run(5)
    assert nodes[2].host.status().disk_refuses


def test_a_needed_node_that_keeps_stalling_costs_at_most_one_election():
    world, nodes = vault((4, 4, 4, DEAD, DEAD))
    before = term(world)
    for _ in range(6):
        nodes[2].pause()
        world.run(1.3)
        nodes[2].resume()
        world.run(1)
    assert term(world) <= before + 1


def test_a_pause_during_a_write_is_not_blamed_on_the_disk():
    world, nodes = vault((4, 2600, 4, 4, 4))  # A paused machine does not write either.
    world.propose(nodes[0].id, Barrier(), shard=0)
    world.until(lambda: nodes[1].pending)
    nodes[1].pause()
    world.at(2500 * MS, nodes[1].resume)
    world.run(3)
    assert not nodes[1].host.status().slow_disk


def test_a_disk_must_stay_well_before_it_counts_as_healthy_and_gets_its_shard_back():
    world, nodes = vault((4,) * 5)
    preferred = world.nodes[preferred_node(0, world.members.seats)]
    assert preferred is not nodes[0]
    preferred.disk_ms = 700
    write(world, nodes[0])
    world.run(40)  # The vault is idle from here on.
    preferred.disk_ms = 4
    world.run(STEADY_NS / SECOND - 7)
    assert preferred.host.status().lagging_disk
    assert world.leader() == nodes[0].id
    seconds_until(world, lambda: world.leader() == preferred.id)
    assert not preferred.host.status().lagging_disk


def test_an_idle_node_probes_its_disk_with_batches_that_are_not_empty():
    """The real store does not touch the disk for an empty batch, so any disk would seem fast."""
    world, nodes = vault((4, 700, 4, 4, 4))
    write(world, nodes[0])
    for _ in range(6):
        seconds_until(world, lambda: nodes[1].pending is None)
        seconds_until(world, lambda: nodes[1].pending is not None)
        assert nodes[1].pending.ops
