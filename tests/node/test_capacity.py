"""A node knows how much of each fixed limit it uses, however it got its records."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from chaos.sim import Account, World
from cluster.limits import MAX_SNAPSHOT_BYTES
from cluster.state_machine.record import Rules, encode_record
from cluster.state_machine.restore import guesses_after_restore, restored
from cluster.storage.disk_space import Space, SpaceLevel, space_level
from node.monitoring.capacity import used_shares
from tests.support import ROOT
from tests.support.admin.admin_servers import CLUSTER

SPACE = Space(map_used=630, map_total=1000, disk_free=1, disk_total=1)


def shares_of(node, space=SPACE):
    return used_shares(SimpleNamespace(status=node.host.status(), space=space))


def test_the_size_of_a_shard_is_the_same_after_the_log_a_start_and_a_snapshot(monkeypatch):
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 10)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 2)
    world = World(shards=2, limit=10).start()
    world.nodes[5].crash()
    accounts = [Account(f"user {number}", 1).enrol(world, 2) for number in range(8)]
    world.applied(2, accounts.pop().delete(1))
    world.run(3)
    world.nodes[4].crash()
    for number in (4, 5):
        world.nodes[number].start()
    world.until(world.settled)
    assert world.nodes[5].host.status().counters.snapshots_installed
    (size,) = {shares_of(node)["shard-bytes"] * MAX_SNAPSHOT_BYTES for node in world.alive}

    next_life, guesses = Rules(CLUSTER, 10, epoch=1), guesses_after_restore(10)
    records = (world.nodes[1].host.view(each.record_id)[0] for each in accounts)
    sizes = [36 + len(encode_record(restored(next_life, guesses, each))) for each in records]
    assert sum(sizes) < size < sum(sizes) + sizes[0]


def test_the_map_is_used_up_when_the_node_refuses_new_work():
    node = World().start().nodes[1]
    assert shares_of(node)["store-map"] == pytest.approx(0.7)
    for used in (899, 901):
        space = Space(used, 1000, 1, 1)
        is_short = space_level(SpaceLevel.ENOUGH, space) is SpaceLevel.SHORT
        assert is_short == (shares_of(node, space)["store-map"] > 1)


@pytest.mark.parametrize("page", ["operate/tuning.md", "runbooks/CapacityLimit.md"])
def test_every_limit_is_explained(page):
    text = (ROOT / "docs" / page).read_text()
    assert [name for name in shares_of(World().start().nodes[1]) if f"`{name}`" not in text] == []
