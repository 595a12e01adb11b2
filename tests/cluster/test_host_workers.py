"""Five nodes with 1 to 5 workers: the rules for a rolled-back disk hold for each worker."""

import pytest

from chaos.sim import Account, Killed, World
from cluster.api import Give, NotAShareServer
from cluster.raft.boot import BootRefused
from cluster.raft.hsm_stamp import decode_stamp
from cluster.raft.messages import HashPoint, HashReport, HostFrame, Nack, encode_frame

SHARDS = 5
FIRST, LAST = Account("first", 0, SHARDS), Account("last", SHARDS - 1, SHARDS)


@pytest.fixture
def world():
    world = World(shards=SHARDS)
    for node in world.nodes.values():
        node.start(workers=node.id)
    world.until(world.led)
    for account in (FIRST, LAST):
        world.applied(2, account.enrol(world, 1).charge(1))
    world.run(1.5)
    return world


def verdict(worker, account):
    return worker.running.share_verdict(account.record_id, 1, account.attempt(1))


def servers(node, shard):
    return {each.node_id for each in node.worker_of(shard).running.share_servers(shard)}


def say(worker, sender, item):
    worker.running.on_frame(sender, encode_frame(HostFrame(1, [item])))


@pytest.mark.slow
def test_nodes_agree_and_give_shares_after_their_worker_counts_change(world):
    for node in world.nodes.values():
        node.crash()
        node.start(workers=6 - node.id)
    world.run(5)
    assert (len(world.state_hashes()), world.cuts) == (1, [])
    for node in world.nodes.values():
        assert isinstance(verdict(node.workers[-1], LAST), Give)
        assert all(len(servers(node, shard)) == 5 for shard in range(SHARDS))


def test_a_worker_accepts_nothing_for_the_shard_of_another_worker(world):
    worker = world.nodes[2].workers[0]
    assert verdict(worker, LAST) == NotAShareServer("another worker has the shard")
    say(worker, 1, Nack(SHARDS - 1, "busy", 0, [(1, 1)]))
    world.run(0.1)
    assert world.cuts == [(2, 1, "there is no shard 4 here")]


def test_no_worker_gives_shares_while_the_state_of_one_is_in_doubt(world):
    node = world.nodes[2]
    doubter, sibling = node.workers
    good = bytes(32)
    doubter.running._parts.hashes.record(0, 0, good, world.now)
    say(doubter, 1, HashReport([HashPoint(0, 0, b"x" * 32)]))
    world.run(1.5)
    assert verdict(sibling, LAST) == NotAShareServer("its state is contradicted")
    assert servers(world.nodes[1], SHARDS - 1) == {1, 3, 4, 5}
    for peer in (3, 4):
        say(doubter, peer, HashReport([HashPoint(0, 0, good)]))
    world.run(0.1)
    assert isinstance(verdict(sibling, LAST), Give)


@pytest.mark.slow
@pytest.mark.parametrize(("own", "others"), [(2, 1), (1, 5), (3, 2)])
def test_an_outdated_store_of_one_worker_is_detected_after_all_worker_counts_changed(
    world, own, others
):
    node = world.nodes[2]
    old = node.workers[1].store.copy()
    world.applied(2, LAST.charge(2))
    world.run(2)
    for each in world.nodes.values():
        each.crash()
    node.workers[1].store = old
    for each in world.nodes.values():
        each.start(workers=own if each is node else others)
    world.until(lambda: not node.up, 3)
    assert "older than what node" in node.stopped


def test_startup_waits_for_the_marks_of_a_peer_worker_that_is_silent(world, monkeypatch):
    for peer in (3, 4, 5):
        monkeypatch.setattr(world.nodes[peer].workers[-1], "receive", lambda *_: None)
    node = world.nodes[1]
    node.crash()
    node.start()
    world.run(3)
    assert node.running.status().waiting_for == "marks of this node from 1 more voters"
    monkeypatch.undo()
    world.until(lambda: node.stepping, 2)


def test_changing_the_worker_count_does_not_hide_a_store_that_is_older_than_its_stamp(world):
    node = world.nodes[2]
    old = node.workers[1].store.copy()
    node.crash()
    node.start()
    world.run(0.1)
    node.crash()
    node.workers[1].store = old
    with pytest.raises(BootRefused, match="older than the HSM's stamp"):
        node.start(workers=3)


def test_an_incarnation_that_only_one_worker_stamped_is_not_reused(world):
    def kill(worker, moment, _what):
        if worker.id == 2 and moment == "stamped":
            raise Killed

    node = world.nodes[2]
    node.crash()
    world.moments.append(kill)
    node.start()
    world.until(lambda: not node.up)
    world.moments.remove(kill)
    assert [decode_stamp(each.stamp).incarnation for each in node.workers] == [2, 1]
    node.start()
    world.until(lambda: node.stepping, 3)
    assert [each.running.status().incarnation for each in node.workers] == [3, 3]
