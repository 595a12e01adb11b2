"""Reluctant nodes must still elect a leader if no others are left.

Nodes that are drained, short of disk space or without the newest cluster file campaign after all
others. With one common timeout they would campaign at the same moment, vote for themselves, and do
so for ever; so they have slots of their own.
"""

import pytest

from chaos.sim import World
from cluster.membership.changes import ChangeKind, MemberChange, encode_change
from cluster.storage.disk_space import SpaceLevel
from tests.support.cluster.replace_kit import groups

pytestmark = pytest.mark.slow

ALIKE_MS = [(5, 15), (50, 60), (145, 155), (195, 205)]
"""Links of nearly equal length, from one city to opposite ends of the earth."""
LEADER_S = 12.0
"""All ordinary slots pass first (2.5 s), then those of the reluctant, once more if two collide."""


def world_of(delay_ms, seed):
    world = World(seed=seed, shards=1, delay_ms=delay_ms).start()
    world.until(world.settled)
    world.run(5)
    return world


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("delay_ms", ALIKE_MS, ids=str)
def test_a_cluster_file_that_only_the_lost_leader_had_does_not_prevent_elections(delay_ms, seed):
    world = world_of(delay_ms, seed)
    lead = world.leader()
    gone = next(node for node in world.node_ids if node != lead)
    world.nodes[gone].crash()
    world.replace(gone, tell=[lead])
    world.until(lambda: all(groups(world, node.id)[0].revision == 1 for node in world.alive))
    assert all(node.id == lead or node.host._core.config.revision == 0 for node in world.alive)
    world.nodes[lead].crash()
    world.until(world.led, seconds=LEADER_S)


@pytest.mark.parametrize("delay_ms", ALIKE_MS, ids=str)
def test_a_forged_revision_does_not_prevent_elections(delay_ms):
    world = world_of(delay_ms, 1)
    lead = world.leader()
    forged = encode_change(MemberChange(ChangeKind.ADD_LEARNER, 999, 2**50))
    world.nodes[lead].host._core.raft.propose_conf_change(0, forged)
    world.nodes[lead].wake()
    world.until(lambda: all(groups(world, node.id)[0].revision == 2**50 for node in world.alive))
    world.nodes[lead].crash()
    world.until(world.led, seconds=LEADER_S)


@pytest.mark.parametrize("delay_ms", ALIKE_MS, ids=str)
def test_five_nodes_short_of_disk_space_elect_a_leader(delay_ms):
    world = world_of(delay_ms, 1)
    for node in world.alive:
        node.host.set_room(SpaceLevel.SHORT)
    world.run(5)
    world.nodes[world.leader()].crash()
    world.until(world.led, seconds=LEADER_S)
    assert all(node.host.status().room is SpaceLevel.SHORT for node in world.alive)
