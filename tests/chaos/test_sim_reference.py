"""Which entry the simulator takes for the committed one."""

from chaos.sim import World
from chaos.sim.disk import SimStore
from chaos.sim.reference import Reference
from cluster.schema import log_key, log_value

OLD, NEW = log_value(2, 0, b""), log_value(3, 0, b"")


def disk(value):
    store = SimStore()
    store.tables["log"][log_key(0, 2)] = value
    return store


def test_an_uncommitted_entry_on_rolled_back_disks_does_not_outvote_its_replacement():
    """Nodes 1 and 2 were rolled back before anybody learned that they had the old entry."""
    disks = {1: [OLD], 2: [OLD, NEW], 3: [NEW], 4: [OLD], 5: [NEW]}
    world, broken = World(shards=1), []
    world.disks = lambda node: [disk(value) for value in disks[node]]
    reference = Reference(world, world.members.rules, broken.append)
    reference.commit(2, 0, 2, list(disks))
    assert (reference.values[0][2], broken) == (NEW, [])
