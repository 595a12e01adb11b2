"""Files of ledger rows for new nodes: few at a time, and only with enough disk space."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from chaos.sim import Account, World
from cluster.limits import LEDGER_SHARDS_AT_ONCE
from cluster.storage.disk_space import SpaceLevel
from tests.support.cluster.replace_kit import finish, groups, join, refuse_rows

if TYPE_CHECKING:
    from cluster.types import NodeId


def rows_files(world: World, node: int) -> list[str]:
    return [name for name in world.nodes[node].files if name.startswith("out-ledger-")]


def counted(world: World) -> tuple[dict[int, int], set[str]]:
    """Record the largest number of files at the same time on each node, and all their names."""
    most: dict[int, int] = {}
    names: set[str] = set()

    def watch(node, _moment, _what):  # type: ignore[no-untyped-def]
        files = rows_files(world, node.id) if node.id in world.nodes else []
        most[node.id] = max(most.get(node.id, 0), len(files))
        names.update(f"{node.id} {name}" for name in files)

    world.moments.append(watch)
    return most, names


def ask(world: World, asker: int, sender: int, shards: int) -> None:
    host = world.nodes[sender].running
    for shard in range(shards):
        host._parts.ledger_sender.on_request(host._core.peers[asker], shard, world.now)


def incomplete(world: World, old: int) -> NodeId:
    """A member whose ledger is not complete and never will be."""
    refuse_rows(world)
    new = join(world, old)
    world.run(3)
    return new


def cut_off(world: World, node: int) -> None:
    """Cut a node off until the files for it are deleted."""
    world.partition([other for other in world.node_ids if other != node], [node])
    world.run(130)
    assert [rows_files(world, each) for each in world.node_ids] == [[]] * 5


@pytest.mark.slow
def test_no_ledger_file_is_built_for_a_founder_or_while_disk_space_is_short() -> None:
    """A founder's ledger is complete, so it needs no rows."""
    world = World(shards=1, grace_s=600).start()
    new = incomplete(world, 4)
    cut_off(world, new)
    sender = world.nodes[2]
    ask(world, 1, 2, 1)
    world.run(0.5)
    sender.guard(sender.running.set_room, SpaceLevel.SHORT)
    ask(world, new, 2, 1)
    world.run(0.5)
    assert rows_files(world, 2) == []
    sender.guard(sender.running.set_room, SpaceLevel.ENOUGH)
    ask(world, new, 2, 1)
    world.run(0.5)
    assert len(rows_files(world, 2)) == 1


@pytest.mark.slow
def test_many_requests_share_one_ledger_file_which_is_deleted_later() -> None:
    world = World(shards=1, grace_s=600).start()
    new = incomplete(world, 4)
    cut_off(world, new)
    _, names = counted(world)
    for _ in range(20):
        for _ in range(50):
            ask(world, new, 2, 1)
        world.run(1)
    assert len(rows_files(world, 2)) == 1
    world.run(130)
    assert rows_files(world, 2) == []
    assert len(names) == 1


@pytest.mark.slow
def test_a_node_that_joins_many_shards_fetches_few_files_at_once() -> None:
    world = World(shards=8, grace_s=600).start()
    most, _ = counted(world)
    new = join(world, 4)
    finish(world)
    assert 0 < max(most.values()) <= LEDGER_SHARDS_AT_ONCE
    assert all(group.ledger_complete for group in groups(world, new))
    assert [rows_files(world, node) for node in world.node_ids] == [[]] * 5


@pytest.mark.slow
def test_repeated_ledger_requests_are_rate_limited() -> None:
    world = World(shards=8, grace_s=600).start()
    new = incomplete(world, 4)
    most, names = counted(world)
    for _ in range(130):
        ask(world, new, 1, 8)
        world.run(1)
    assert most[1] == LEDGER_SHARDS_AT_ONCE
    assert len([name for name in names if name.startswith("1 ")]) <= 3 * LEDGER_SHARDS_AT_ONCE


def test_a_node_that_reported_a_complete_ledger_gets_no_file() -> None:
    world = World(shards=1, grace_s=600).start()
    new = join(world, 4)
    finish(world)
    ask(world, new, 1, 1)
    world.nodes[1].running._core.peers[new].ledger_bits = b""
    ask(world, new, 1, 1)
    world.run(0.2)
    assert rows_files(world, 1) == []


def test_a_ledger_file_is_not_reused_for_a_member_that_joined_later() -> None:
    """The replaced node may have given shares after the file was built, even for lost entries."""
    world = World(shards=1, grace_s=600).start()
    first = incomplete(world, 4)
    ask(world, first, 1, 1)
    world.run(1)
    (old,) = rows_files(world, 1)
    ask(world, first, 1, 1)
    world.run(1)
    assert rows_files(world, 1) == [old]
    second = join(world, 5)
    world.run(3)
    ask(world, second, 1, 1)
    world.run(1)
    (new,) = rows_files(world, 1)
    assert new != old


def test_a_build_that_fails_leaves_no_file(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.snapshots.ledger_file.MAX_LEDGER_ROWS", 2)
    world = World(shards=1, grace_s=600).start()
    for number in range(3):
        Account(f"user {number}", shards=1).enrol(world, 1)
    join(world, 4)
    world.until(lambda: any(node.running.status().alarms for node in world.alive), seconds=20)
    world.run(1)
    assert [rows_files(world, node) for node in world.node_ids] == [[]] * 5


def test_no_ledger_file_is_built_that_needs_over_a_third_of_the_free_space() -> None:
    world = World(shards=1, grace_s=600).start()
    for number in range(3):
        Account(f"user {number}", shards=1).enrol(world, 1)
    sender = world.nodes[1]
    sender.running._core.ports.files.free_bytes = lambda: 3 * 434
    new = incomplete(world, 4)
    most, names = counted(world)
    ask(world, new, 1, 1)
    world.run(0.5)
    assert rows_files(world, 1) == []
    assert "free 3 times as much" in " ".join(sender.running.status().alarms)
    tried = len(names)
    ask(world, new, 1, 1)
    world.run(0.5)
    assert len(names) == tried, "it knows by now, and does not read the whole ledger for it"
    sender.running._core.ports.files.free_bytes = lambda: 3 * 435
    ask(world, new, 1, 1)
    world.run(0.5)
    assert len(rows_files(world, 1)) == 1
    assert most[1] == 1


@pytest.mark.slow
def test_a_queued_build_is_dropped_when_disk_space_has_become_short() -> None:
    world = World(shards=4, grace_s=600).start()
    new = incomplete(world, 4)
    sender = world.nodes[1]
    cut_off(world, new)
    sender.background_ms = 500
    ask(world, new, 1, 4)
    sender.guard(sender.running.set_room, SpaceLevel.SHORT)
    world.run(5)
    assert len(rows_files(world, 1)) <= 1, "the one that was begun"


@pytest.mark.slow
def test_a_ledger_file_that_was_built_too_late_serves_the_next_request() -> None:
    world = World(shards=2, grace_s=600).start()
    account = Account("user", shards=2).enrol(world, 1)
    for node in world.node_ids:
        world.nodes[node].background_ms = 70_000
    new = join(world, 4)
    world.nodes[new].background_ms = 5
    finish(world, seconds=400)
    assert world.nodes[new].running.ledger_row(account.record_id) is not None
