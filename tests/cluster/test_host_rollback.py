"""Data directories that were rolled back, emptied or used twice are refused (I8, I9)."""

import pytest

from chaos.sim import CLUSTER, Account, SimStore, World
from cluster.api import NotAShareServer
from cluster.raft.boot import BootRefused
from cluster.raft.hsm_stamp import encode_stamp, enrolment
from cluster.raft.messages import (
    APPEND_RESPONSE,
    HEARTBEAT,
    HEARTBEAT_RESPONSE,
    HostFrame,
    RaftMessages,
    encode_frame,
)
from tests.support.engines.raft_cluster import wire_message


def used(world, node=1):
    """Register and charge an account, so that a rollback loses data."""
    account = Account("user").enrol(world, 2)
    world.applied(node, account.charge(1))
    world.run(1)
    return account


def test_a_directory_of_an_earlier_start_is_refused_by_the_stamp():
    world = World().start()
    node = world.nodes[1]
    old = node.store.copy()
    for _ in range(2):
        node.crash()
        node.start()
        world.until(lambda: node.host.status().stepping)
    node.crash()
    node.store = old
    with pytest.raises(BootRefused, match="older than the HSM's stamp"):
        node.start()


def test_a_directory_from_before_a_vote_of_this_start_is_refused_by_the_stamp():
    world = World().start()
    leader = world.leader()
    node = world.nodes[next(n for n in world.node_ids if n != leader)]
    old = node.store.copy()
    world.nodes[leader].crash()
    world.until(world.led)
    node.crash()
    node.store = old
    with pytest.raises(BootRefused, match="older than the HSM's stamp"):
        node.start()


def test_a_directory_that_lost_acknowledged_entries_is_detected_by_the_marks_of_its_peers():
    world = World().start()
    node = world.nodes[1]
    world.run(1)
    old = node.store.copy()
    used(world)
    node.crash()
    node.store = old  # incarnation, term and vote are the same, so the stamp does not detect it
    node.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "older than what node" in node.stopped
    assert "replace the node with 'quorumvault member replace" in node.stopped


def test_marks_survive_a_restart_of_all_nodes():
    world = World().start()
    node = world.nodes[1]
    world.run(1)
    old = node.store.copy()
    used(world)
    used_up = Account("another").enrol(world, 3)
    world.applied(3, used_up.charge(1))
    world.run(2)
    for other in world.nodes.values():
        other.crash()
    node.store = old
    for other in world.nodes.values():
        other.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "older than what node" in node.stopped
    world.until(world.led)


def test_an_empty_directory_is_refused_if_its_token_was_used_before():
    world = World().start()
    node = world.nodes[1]
    node.crash()
    node.store = SimStore()
    with pytest.raises(BootRefused, match="has run before"):
        node.start()


def test_an_empty_directory_with_a_new_enrolment_stops_when_a_peer_has_seen_the_node():
    world = World().start()
    node = world.nodes[1]
    node.crash()
    node.store = SimStore()
    node.stamp = enrolment(CLUSTER, 1)
    node.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "has seen incarnation 1" in node.stopped


def test_a_second_process_with_the_same_node_id_stops_and_the_first_continues():
    world = World().start()
    node = world.nodes[1]
    store, stamp = node.store.copy(), node.stamp
    node.crash()
    node.start()
    world.until(lambda: node.host.status().stepping)
    node.crash()  # the copy starts in its place, with the earlier stamp
    node.store, node.stamp = store, stamp
    node.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "second process" in node.stopped


@pytest.mark.parametrize(
    ("stamp", "words"),
    [
        (b"", "not one of this version"),
        (b"\x01\x02\x03", "not one of this version"),
        (enrolment(CLUSTER, 2), "enrolled for node 2"),
        (encode_stamp(b"\x00" * 16, 1, 0, ()), "another vault"),
        (encode_stamp(CLUSTER.bytes, 1, 5, ()), "older than the HSM's stamp"),
    ],
    ids=["empty", "garbage", "another node", "another vault", "a later incarnation"],
)
def test_a_foreign_stamp_is_refused(stamp, words):
    world = World().start()
    node = world.nodes[1]
    node.crash()
    node.stamp = stamp
    with pytest.raises(BootRefused, match=words):
        node.start()


def test_a_token_other_than_the_one_that_the_directory_was_used_with_is_refused():
    world = World().start()
    node = world.nodes[1]
    for _ in range(3):
        node.crash()
        node.start()
        world.until(lambda: node.host.status().stepping)
    node.crash()
    node.stamp = enrolment(CLUSTER, 1)
    with pytest.raises(BootRefused, match="last ran with another token"):
        node.start()


def drop_one(table):
    def damage(store):
        rows = store.tables[table]
        del rows[min(rows)]

    return damage


def drop_identity(store):
    del store.tables["meta"][b"identity"]


def drop_middle_of_log(store):
    keys = sorted(store.tables["log"])
    del store.tables["log"][keys[1]]


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (drop_one("records"), "state hash"),
        (drop_one("ledger"), "ledger"),
        (drop_one("group"), "no group row"),
        (drop_middle_of_log, "is missing"),
        (drop_identity, "no identity"),
    ],
)
def test_a_directory_that_lost_a_row_is_refused(damage, words):
    world = World().start()
    used(world)
    node = world.nodes[1]
    node.crash()
    damage(node.store)
    with pytest.raises(BootRefused, match=words):
        node.start()


def tell(world, sender, node, kind, field):
    """Send the node a message whose `field` is one more than its last index."""
    group = node.host.status().groups[0]
    beyond = {field: group.last_index + 1}
    message = wire_message(kind, sender=sender.id, to=node.id, term=group.term, **beyond)
    frame = HostFrame(sender.host.status().incarnation, [RaftMessages([(0, message)])])
    node.host.on_frame(sender.id, encode_frame(frame))
    world.run(0.1)


@pytest.mark.parametrize(
    ("kind", "field"),
    [(APPEND_RESPONSE, "index"), (APPEND_RESPONSE, "commit"), (HEARTBEAT_RESPONSE, "commit")],
)
def test_a_leader_that_lacks_acknowledged_entries_stops(kind, field):
    """Rule (d), checked before step."""
    world = World().start()
    used(world)
    leader = world.nodes[world.leader()]
    tell(world, next(node for node in world.alive if node is not leader), leader, kind, field)
    assert "rolled back" in leader.stopped


def test_a_follower_that_lacks_committed_entries_stops():
    """Rule (d), checked before step."""
    world = World().start()
    used(world)
    follower = next(node for node in world.alive if node.id != world.leader())
    tell(world, world.nodes[world.leader()], follower, HEARTBEAT, "commit")
    assert "rolled back" in follower.stopped


def test_frames_from_before_a_restart_are_dropped():
    world = World().start()
    leader = world.leader()
    node = world.nodes[next(n for n in world.node_ids if n != leader)]
    account = Account("user").enrol(world, leader)
    recorded = []
    world.observe.append(
        lambda a, b, frame: recorded.append(frame) if (a, b) == (node.id, leader) else None
    )
    assert world.applied(node.id, account.charge(1)).status == "done"
    world.observe.clear()
    assert any(b"charge" in frame for frame in recorded)
    node.crash()
    node.start()
    world.until(lambda: node.host.status().stepping)
    host = world.nodes[leader].host
    world.run(1)
    heard = host.status().counters.forwards_received
    contact = host.status().peers
    for frame in recorded:
        host.on_frame(node.id, frame)
    host.turn()
    assert host.status().counters.forwards_received == heard
    assert host.status().peers == contact


def rolled_back_after(lost, *, then=lambda _world, _node: None):
    """Restart a follower on an older disk, after its marks of two charges were lost in the way of
    `lost`. The leader, which has the marks from direct frames, does not run, so it cannot return
    them.
    """
    world = World(shards=1).start()
    leader = world.leader()
    account = Account("user", shards=1).enrol(world, leader)
    world.run(3)
    node = next(node for node in world.alive if node.id != leader)
    old = node.store.copy()
    carry = world.carry

    def lossy(a, b, frame):
        if a == node.id and b != leader:
            return lost
        return carry(a, b, frame)

    world.carry = lossy
    for number in (1, 2):
        world.applied(leader, account.charge(number))
    world.run(3)
    world.carry = carry
    then(world, node)
    node.crash()
    node.store = old
    world.nodes[leader].crash()
    node.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "older than what node" in node.stopped


def test_marks_that_are_lost_silently_are_sent_again():
    rolled_back_after(True, then=lambda world, _node: world.run(11))


def test_marks_of_a_dropped_frame_are_sent_with_the_next_frame():
    rolled_back_after(False, then=lambda world, _node: world.run(0.2))


def test_marks_are_sent_when_a_link_is_back():
    world = World(shards=1).start()
    leader = world.leader()
    account = Account("user", shards=1).enrol(world, leader)
    world.run(3)
    node, away = [node for node in world.alive if node.id != leader][:2]
    world.cut_pairs = {(node.id, away.id), (away.id, node.id)}
    world.links_changed()
    world.applied(leader, account.charge(1))
    world.run(1)
    mark = node.host._core.groups[0].mark
    assert away.host._parts.memory._known[node.id].marks[0] != mark
    world.heal()
    world.run(0.2)
    assert (
        away.host._parts.memory._known[node.id].marks[0] == mark == node.host._core.groups[0].mark
    )


def test_two_rolled_back_nodes_are_both_refused_and_the_other_three_continue():
    """Incarnation, term and vote are the same: only the peers' marks differ."""
    world = World().start()
    world.run(1)
    old = {node: world.nodes[node].store.copy() for node in (1, 2)}
    account = Account("user").enrol(world, 3)
    world.applied(3, account.charge(1))
    world.run(1)
    for node, image in old.items():
        world.nodes[node].crash()
        world.nodes[node].store = image
    for node in old:
        world.nodes[node].start()
    for node in old:
        world.until(lambda n=node: world.nodes[n].stopped is not None, seconds=10)
        assert "older than what node" in world.nodes[node].stopped
        assert "member replace" in world.nodes[node].stopped
    world.until(world.led)
    assert world.applied(4, account.charge(2)).status == "done"


def test_two_rolled_back_nodes_and_one_honest_peer_make_no_quorum():
    """Three of five nodes run, and one has the newer marks: the other two stop, and there is no
    leader.
    """
    world = World().start()
    world.run(1)
    old = {node: world.nodes[node].store.copy() for node in (1, 2)}
    account = used(world, node=3)
    for node in world.nodes.values():
        node.crash()
    for node, image in old.items():
        world.nodes[node].store = image
        world.nodes[node].start()
    world.nodes[3].start()
    world.until(lambda: all(world.nodes[node].stopped is not None for node in old), seconds=20)
    world.run(30)
    assert world.leader() is None
    world.nodes[4].start()
    world.nodes[5].start()
    world.until(world.led)
    assert world.applied(4, account.charge(1)).status == "replayed"


@pytest.mark.parametrize(("disks", "refused"), [(3, 3), (4, 4), (5, 0)])
def test_a_majority_of_rolled_back_disks_is_refused_if_one_node_remembers(disks, refused):
    world = World().start()
    world.run(1)
    old = {node: world.nodes[node].store.copy() for node in range(1, disks + 1)}
    used(world, node=5)
    world.run(11)  # all peers have the marks of all nodes
    for node, image in old.items():
        world.nodes[node].crash()
        world.nodes[node].store = image
    for node in old:
        world.nodes[node].start()
    world.run(30)
    reasons = [node.stopped for node in world.nodes.values() if node.stopped]
    assert len(reasons) == refused
    assert all("older than what node" in reason for reason in reasons)
    assert (world.leader() is None) == bool(refused)


def test_two_rolled_back_nodes_cannot_vouch_for_each_other():
    world = World().start()
    world.run(1)
    old = {node: world.nodes[node].store.copy() for node in (1, 2)}
    used(world, node=3)
    for node in world.nodes.values():
        node.crash()
    for node, image in old.items():
        world.nodes[node].store = image
        world.nodes[node].start()
    world.run(60)
    for node in old:
        status = world.nodes[node].host.status()
        assert not status.stepping
        assert status.waiting_for.startswith("marks of this node from 1 more")
        assert {group.role for group in status.groups} == {"follower"}


def two_forget_together(apart_s):
    """Roll nodes 1 and 2 back to before a charge that only node 3 has; it returns `apart_s`
    later."""
    world = World(shards=1).start()
    account = Account("user", shards=1).enrol(world, 3)
    world.until(world.settled)
    world.run(11)  # all peers have the marks of all nodes
    leader = world.leader()
    for node in (1, 2, 3):
        if leader not in (1, 2, 3):
            world.nodes[leader].host._core.raft.transfer_leader(0, node)
            world.until(lambda n=node: world.leader() == n)
            leader = node
    world.until(world.settled)
    world.run(1)
    old = {node: world.nodes[node].store.copy() for node in (1, 2)}
    world.partition((1, 2, 3), (4, 5))
    assert world.applied(3, account.charge(1)).status == "done"
    world.run(1)
    for node, image in old.items():
        world.nodes[node].crash()
        world.nodes[node].store = image
    world.partition((1, 2, 4, 5), (3,))
    for node in old:
        world.nodes[node].start()
    world.run(apart_s)
    world.heal()
    return world, account


def test_two_rolled_back_nodes_wait_for_the_peer_that_knows_their_newer_state():
    """Nodes 4 and 5 would be enough to start, but they lack the charge."""
    world, account = two_forget_together(apart_s=1.0)
    world.until(lambda: all(world.nodes[node].stopped for node in (1, 2)), seconds=10)
    assert "older than what node 3 saw" in world.nodes[1].stopped
    world.until(lambda: world.leader() == 3, seconds=20)
    assert world.applied(4, account.charge(1)).status == "replayed"


@pytest.mark.slow
def test_a_node_whose_committed_entry_is_contradicted_gives_no_shares():
    """Its peers started without its marks, so their log contradicts its own."""
    world, account = two_forget_together(apart_s=30.0)
    witness = world.nodes[3].host
    world.until(lambda: witness.status().alarms, seconds=20)
    assert any("with an old data directory" in alarm for alarm in witness.status().alarms)
    world.run(20)
    verdict = witness.share_verdict(account.record_id, 1, account.attempt(1))
    assert isinstance(verdict, NotAShareServer)
    assert "contradicted" in verdict.reason
