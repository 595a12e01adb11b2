"""A node avoids leadership before its disk is full, and recovers by itself (ADR 0011; I4)."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from chaos.sim import Account, World
from cluster.api import NotAppended
from cluster.raft.state import ROLE_NAMES
from cluster.storage.disk_space import SpaceLevel
from tests.support.cluster.replace_kit import lead

if TYPE_CHECKING:
    from chaos.sim.node import SimNode

LEADER = ROLE_NAMES[2]


def roles(world: World, node: int) -> set[str]:
    return {group.role for group in world.nodes[node].host.status().groups}


def log_end(world: World, node: int) -> int:
    return world.nodes[node].host.status().groups[0].last_index


@pytest.mark.slow
@pytest.mark.parametrize("room", [SpaceLevel.SHORT, SpaceLevel.FULL])
def test_a_node_short_of_disk_space_transfers_leadership_of_all_its_shards(
    room: SpaceLevel,
) -> None:
    world = World(shards=4).start()
    out = world.leader(0)
    world.nodes[out].host.set_room(room)
    begun = world.now
    world.until(lambda: LEADER not in roles(world, out) and world.led())
    assert world.now - begun < 2_000_000_000
    world.run(50)  # much longer than the time after which leadership is spread again
    assert LEADER not in roles(world, out)
    user = next(node for node in world.node_ids if node != out)
    Account("afterwards", shards=4).enrol(world, user)


def test_a_node_short_of_disk_space_still_replicates_the_log() -> None:
    world = World().start()
    short = next(node for node in world.node_ids if node != world.leader())
    world.nodes[short].host.set_room(SpaceLevel.SHORT)
    account = Account("user").enrol(world, world.leader())
    world.until(lambda: world.nodes[short].host.view(account.record_id)[0] is not None)
    world.until(world.settled)


def test_a_node_with_a_full_disk_accepts_no_entries_and_catches_up_later() -> None:
    world = World().start()
    Account("before").enrol(world, 1)
    world.until(world.settled)
    full = next(node for node in world.node_ids if node != world.leader())
    host = world.nodes[full].host
    host.set_room(SpaceLevel.FULL)
    end = log_end(world, full)
    user = next(node for node in world.node_ids if node != full)
    for number in range(20):
        Account(f"user {number}").enrol(world, user)
    world.run(10)
    assert log_end(world, full) == end
    host.set_room(SpaceLevel.ENOUGH)
    world.until(world.settled, seconds=5)
    assert len(world.state_hashes()) == 1


def test_a_node_with_a_full_disk_is_not_part_of_a_write_quorum() -> None:
    """With two nodes down and one full, no write can be durable on three disks."""
    world = World().start()
    account = Account("user").enrol(world, 1)
    world.until(world.settled)
    leader = world.leader()
    dead, other, full = [node for node in world.node_ids if node != leader][1:4]
    world.nodes[full].host.set_room(SpaceLevel.FULL)
    for node in (dead, other):
        world.nodes[node].crash()
    results = world.propose(leader, account.charge(1), timeout_s=30)
    world.run(9)
    records = [node.host.view(account.record_id)[0] for node in world.alive]
    assert [record.attempts for record in records] == [()] * 3
    world.nodes[full].host.set_room(SpaceLevel.ENOUGH)
    world.until(lambda: all(n.host.view(account.record_id)[0].attempts for n in world.alive))
    assert results


def test_a_node_with_a_full_disk_refuses_proposals() -> None:
    world = World().start()
    world.nodes[3].host.set_room(SpaceLevel.FULL)
    results = world.propose(3, Account("user").charge(1))
    world.run(0.1)
    assert results == [NotAppended("disk-full")]


def test_a_node_with_a_full_disk_is_not_a_share_server() -> None:
    world = World().start()
    full = next(node for node in world.node_ids if node != world.leader())
    other = world.nodes[world.leader()].host
    world.until(lambda: full in [server.node_id for server in other.share_servers(0)])
    world.nodes[full].host.set_room(SpaceLevel.FULL)
    world.until(lambda: full not in [server.node_id for server in other.share_servers(0)])
    assert full not in [server.node_id for server in world.nodes[full].host.share_servers(0)]
    world.nodes[full].host.set_room(SpaceLevel.SHORT)
    world.until(lambda: full in [server.node_id for server in other.share_servers(0)])


@pytest.mark.slow
def test_five_nodes_with_full_disks_pause_and_resume_when_space_is_freed() -> None:
    world = World().start()
    account = Account("user").enrol(world, 1)
    for node in world.nodes.values():
        node.host.set_room(SpaceLevel.FULL)
    world.run(60)
    assert len(world.alive) == 5
    for node in world.nodes.values():
        node.host.set_room(SpaceLevel.ENOUGH)
    world.until(world.led)
    assert world.applied(2, account.charge(1)).status == "done"


def test_a_node_with_a_full_disk_accepts_no_snapshot_until_space_is_freed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 40)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 10)
    world = World(limit=80).start()
    account = Account("user").enrol(world, 1)
    world.until(world.settled)
    full = next(node for node in world.node_ids if node != world.leader())
    host = world.nodes[full].host
    host.set_room(SpaceLevel.FULL)
    user = next(node for node in world.node_ids if node != full)
    for number in range(60):
        world.applied(user, account.charge(number))
    world.run(10)
    behind = world.nodes[world.leader()].host.status().groups[0]
    assert behind.first_index > log_end(world, full) + 1
    assert host.status().counters.snapshots_installed == 0
    host.set_room(SpaceLevel.SHORT)
    world.until(world.settled, seconds=20)
    assert host.status().counters.snapshots_installed >= 1
    assert len(world.state_hashes()) == 1


@pytest.mark.slow
def test_a_leader_with_a_slow_disk_steps_down_and_does_not_lead_until_the_disk_recovers() -> None:
    world = World(shards=4).start()
    slow = world.leader(0)
    node = world.nodes[slow]
    node.disk_ms = 3000
    user = next(n for n in world.node_ids if n != slow)
    Account("write", shards=4).enrol(world, user)
    world.until(lambda: node.host.status().slow_disk and LEADER not in roles(world, slow))
    for number in range(10):
        Account(f"user {number}", shards=4).enrol(world, user)
        world.run(5)
        assert LEADER not in roles(world, slow)
        assert node.host.status().slow_disk
    node.disk_ms = 4
    world.until(lambda: not node.host.status().slow_disk, seconds=20)
    world.until(lambda: LEADER in roles(world, slow), seconds=120, what="leadership is spread")


def behind(shards: int = 1) -> tuple[World, SimNode, SimNode]:
    """A world whose logs are cut, its leader of shard 0, and a node that needs snapshots."""
    world = World(shards=shards).start()
    leader = world.nodes[world.leader(0)]
    away = next(node for node in world.alive if node is not leader)
    away.crash()
    for number in range(12 * shards):
        Account(f"user {number}", number % shards, shards).enrol(world, leader.id)
    world.run(3)
    return world, leader, away


def out_files(node: SimNode) -> list[str]:
    return [name for name in node.files if name.startswith("out-")]


@pytest.mark.usefixtures("short_logs")
@pytest.mark.parametrize("room", [SpaceLevel.SHORT, SpaceLevel.FULL])
def test_a_leader_that_cannot_step_down_builds_no_snapshot_until_space_is_freed(
    room: SpaceLevel,
) -> None:
    """The file could take the last space, and end the node."""
    world, _, away = behind()
    for node in world.alive:
        node.running.set_room(room)
    away.start()
    away.running.set_room(room)
    world.run(5)
    assert world.leader(0) is not None
    assert [node.running.status().counters.snapshots_built for node in world.alive] == [0] * 5
    assert [out_files(node) for node in world.alive] == [[]] * 5
    for node in world.alive:
        node.running.set_room(SpaceLevel.ENOUGH)
    world.until(world.settled, seconds=20)
    assert away.running.status().counters.snapshots_installed == 1


@pytest.mark.usefixtures("short_logs")
def test_no_snapshot_is_built_that_needs_over_a_third_of_the_free_space(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, leader, away = behind()
    scans = []
    reading = leader.store.reading
    monkeypatch.setattr(leader.store, "reading", lambda: scans.append(1) or reading())
    for node in world.alive:
        node.running._core.ports.files.free_bytes = lambda: 3 * 1_000
    away.start()
    world.run(5)
    assert [out_files(node) for node in world.alive] == [[]] * 5
    if world.leader(0) == leader.id:
        assert len(scans) == 1, "it knows by now that it does not fit"
    alarms = " ".join(alarm for node in world.alive for alarm in node.running.status().alarms)
    assert "free 3 times as much" in alarms
    for node in world.alive:
        node.running._core.ports.files.free_bytes = lambda: 3 * 100_000
    world.until(world.settled, seconds=20)
    assert away.running.status().counters.snapshots_installed == 1


@pytest.mark.slow
@pytest.mark.usefixtures("short_logs")
def test_snapshots_of_many_shards_are_built_one_after_the_other() -> None:
    world, leader, away = behind(4)
    lead(world, leader.id)
    leader.background_ms = 1_000
    away.start()
    world.until(lambda: out_files(leader), seconds=20)
    world.run(0.9)
    assert len(out_files(leader)) == 1
    leader.background_ms = 5
    world.until(world.settled, seconds=60)
