"""Replacing a node in the simulated world, also while other nodes fail."""

import pytest

from chaos.sim import SECOND, Account, World
from chaos.sim.members import SimMembers
from cluster.api import NotAShareServer, Unknown
from cluster.limits import ELECTION_SLOTS
from cluster.raft.boot import BootRefused
from cluster.raft.forwarding import Offered
from cluster.raft.hash_check import HashCheck
from cluster.raft.messages import HashPoint
from cluster.state_machine.commands import Barrier
from quorumvault_engines._engines import encode_conf_change
from quorumvault_engines.encoding import u64
from tests.support.cluster.replace_kit import busy, finish, gives, groups, join, lead, refuse_rows

pytestmark = pytest.mark.slow


@pytest.fixture
def world():
    return World(shards=2).start()


def test_the_replacement_of_a_dead_node_votes_and_gives_shares(world):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    new = join(world, 4)
    finish(world)
    assert new == 6
    assert world.node_ids == (1, 2, 3, 5, 6)
    world.applied(1, account.charge(2))
    world.run(1)
    assert gives(world, new, account, 1)
    assert gives(world, new, account, 2)
    assert len(world.state_hashes()) == 1
    seats = {server.seat for server in world.nodes[1].host.share_servers(0)}
    assert seats == {1, 2, 3, 4, 5}
    for dead in (1, 2):
        world.nodes[dead].crash()
    world.until(world.led)
    world.applied(new, account.charge(3))


def test_a_new_node_gets_a_snapshot_if_the_log_was_compacted(world, short_logs):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    busy(world, 1)
    world.run(3)
    assert all(groups(world, node)[0].first_index > 2 for node in world.node_ids)
    new = join(world, 4)
    finish(world)
    assert world.nodes[new].host.status().counters.snapshots_installed >= 1
    assert gives(world, new, account, 1)
    assert groups(world, new)[0].revision == 1
    assert len(world.state_hashes()) == 1


def test_a_running_node_that_is_replaced_stops_with_one_line(world):
    new = world.replace(4)
    assert world.machines[4].stopped.startswith("node 4 was replaced by node 6")
    assert "shut this one down" in world.machines[4].stopped
    world.nodes[new].start()
    finish(world)
    with pytest.raises(BootRefused, match="node 4 was replaced by node 6"):
        world.machines[4].start()


def test_a_leader_can_be_replaced(world):
    old = world.leader()
    join(world, old, crash=False)
    finish(world)
    assert world.led()


def test_a_replaced_node_without_the_new_cluster_file_never_starts_raft(world):
    account = Account("user").enrol(world, 1)
    world.nodes[4].crash()
    new = world.replace(4, tell=(1, 2, 3, 5))
    world.nodes[new].start()
    finish(world)
    ghost = world.machines[4].start()
    world.run(10)
    assert ghost.up
    assert "marks of this node" in ghost.host.status().waiting_for
    verdict = ghost.host.share_verdict(account.record_id, 1, account.attempt(1))
    assert isinstance(verdict, NotAShareServer)


def test_a_replaced_node_among_members_with_old_cluster_files_never_leads(world):
    """Two members and the replaced node have the old cluster file; they are not a quorum."""
    world.nodes[4].crash()
    lead(world, 3)
    new = world.replace(4, tell=(3, 5))
    world.nodes[new].start()
    ghost = world.machines[4].start()
    world.until(lambda: ghost.host.status().stepping, seconds=20)
    world.run(30)
    for group in ghost.host.status().groups:
        assert group.role in ("follower", "pre-candidate")
    world.outdated = set()
    for node in (1, 2):
        world.tell(node)
    finish(world)
    assert ghost.up
    world.tell(4)
    assert "node 4 was replaced by node 6" in ghost.stopped


def test_a_leader_with_the_old_cluster_file_changes_no_members_and_raises_an_alarm(world):
    world.nodes[4].crash()
    lead(world, 3)
    new = world.replace(4, tell=(3,))
    world.nodes[new].start()
    world.until(lambda: groups(world, 3)[0].voters == (1, 2, 3, 5), seconds=10)
    lead(world, 5)  # it knows revision 1 only from the log
    before = [groups(world, 5)[shard].voters for shard in (0, 1)]
    world.run(20)
    assert [groups(world, 5)[shard].voters for shard in (0, 1)] == before
    assert any("member sync" in alarm for alarm in world.nodes[5].host.status().alarms)
    world.outdated = set()
    for node in (1, 2, 5):
        world.tell(node)
    assert not any("member sync" in alarm for alarm in world.nodes[5].host.status().alarms)
    finish(world)


def test_a_leader_with_the_old_cluster_file_hands_over_its_shards(world):
    """It refuses the new node's link, so a shard that it leads would never get the new member."""
    world.nodes[4].crash()
    lead(world, 3)
    world.nodes[3].host._core.raft.transfer_leader(1, 5)
    world.until(lambda: world.leader(1) == 5, seconds=20)
    new = world.replace(4, tell=(1, 2, 3))
    world.nodes[new].start()
    for shard in (0, 1):
        world.until(lambda s=shard: new in groups(world, 3)[s].voters, seconds=60)
    assert all(group.role != "leader" for group in groups(world, 5))


def test_a_node_with_the_old_cluster_file_campaigns_last(world):
    """It would win and hand over at once: two elections instead of one."""
    world.nodes[4].crash()
    lead(world, 3)
    new = world.replace(4, tell=(1, 2, 3))
    world.nodes[new].start()
    for shard in (0, 1):
        world.until(lambda s=shard: new in groups(world, 3)[s].voters, seconds=60)
    heirs = [1, 2, 3] * 4
    while (5 + groups(world, 3)[0].term) % ELECTION_SLOTS:
        lead(world, heirs.pop())  # until the term gives node 5 the first slot
    world.run(0.5)  # and its log is as long as any
    world.nodes[world.leader(0)].crash()
    world.until(lambda: world.leader(0) is not None)
    assert world.leader(0) in (1, 2, 3, new)


def test_a_forged_revision_affects_only_the_members_of_its_shard(world):
    """No node has so new a cluster file, so the shard keeps its leader; other shards go on."""
    lead(world, 3)
    for kind in (2, 1):  # learner 9 is added, and removed again
        data = encode_conf_change([(kind, 9)], u64(2**40))
        index = world.nodes[3].host._core.raft.propose_conf_change(1, data)[1]
        world.nodes[3].wake()
        world.until(lambda i=index: all(groups(world, n)[1].applied >= i for n in world.node_ids))
    assert groups(world, 3)[1].revision == 2**40
    new = join(world, 4)
    world.until(lambda: new in groups(world, 3)[0].voters, seconds=60)
    assert groups(world, 3)[1].voters == (1, 2, 3, 4, 5)
    terms = [group.term for group in groups(world, 3)]
    world.run(5)
    assert [group.term for group in groups(world, 3)] == terms
    assert all(world.leader(shard) == 3 for shard in (0, 1))
    world.nodes[3].host.drain(lambda: None)
    world.until(lambda: all(world.leader(shard) in (1, 2, 5, new) for shard in (0, 1)), seconds=5)


def test_no_member_is_removed_if_that_would_cost_the_quorum(world):
    for node in (4, 5):
        world.nodes[node].crash()
    lead(world, 3)
    world.replace(4)
    world.nodes[2].crash()
    world.run(0.5)
    assert all(group.voters == (1, 2, 3, 4, 5) for group in groups(world, 3))
    world.nodes[2].start()
    world.nodes[5].start()
    world.nodes[6].start()
    finish(world)


def test_with_two_dead_nodes_both_are_replaced_one_after_the_other(world):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    for node in (4, 5):
        world.nodes[node].crash()
    first, second = join(world, 4), join(world, 5)
    finish(world)
    assert world.node_ids == (1, 2, 3, first, second)
    assert gives(world, first, account, 1)
    assert gives(world, second, account, 1)


def test_a_new_node_can_be_replaced_before_it_ever_started(world):
    world.nodes[4].crash()
    never = world.replace(4)
    world.until(lambda: all(never in group.learners for group in groups(world, 1)), seconds=20)
    new = join(world, never)
    finish(world)
    assert world.node_ids == (1, 2, 3, 5, new)
    with pytest.raises(BootRefused, match=f"node {never} was replaced by node {new}"):
        world.machines[never].start()


def test_no_data_is_lost_when_every_node_is_replaced_in_turn(world, short_logs):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    for old in (1, 2, 3, 4, 5):
        join(world, old)
        finish(world)
        busy(world, world.node_ids[-1], 10)
    assert world.node_ids == (6, 7, 8, 9, 10)
    for node in world.node_ids:
        assert gives(world, node, account, 1)
    world.applied(6, account.charge(2))
    world.applied(6, account.charge(3))
    assert world.applied(7, account.charge(4)).status != "done"
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


def test_a_new_node_inherits_the_used_guesses_of_its_seat():
    """An eleventh guess would be possible only if a seat had lost the record of its shares."""
    world = World(shards=2, grace_s=600).start()
    account = Account("user").enrol(world, 1)
    for number in range(world.limit):
        world.applied(1, account.charge(number))
    world.run(0.5)
    new = join(world, 4)
    finish(world)
    row = world.nodes[new].host.ledger_row(account.record_id)
    assert set(row.ids) == {account.attempt(number) for number in range(world.limit)}


def test_no_share_is_given_before_the_ledger_is_complete(world):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    refuse_rows(world)
    new = join(world, 4)
    world.until(lambda: groups(world, new)[0].applied >= groups(world, 1)[0].commit, seconds=20)
    world.run(20)
    assert all(group.learners == (new,) for group in groups(world, 1)), "promoted too early"
    host = world.nodes[new].host
    verdict = host.share_verdict(account.record_id, 1, account.attempt(1))
    assert isinstance(verdict, NotAShareServer)
    assert new not in [server.node_id for server in world.nodes[1].host.share_servers(0)]
    assert not any(group.ledger_complete for group in groups(world, new))
    refuse_rows(world, none=True)
    finish(world)
    assert gives(world, new, account, 1)


def test_a_leader_that_promotes_a_new_node_too_early_gets_no_share_from_it(world):
    """Without its seat's ledger, the node could give a second set of shares."""
    account = Account("user").enrol(world, 1)
    refuse_rows(world)
    new = join(world, 4)
    world.until(lambda: groups(world, new)[0].learners == (new,), seconds=20)
    leader = world.nodes[world.leader()]
    leader.host._core.raft.propose_conf_change(0, encode_conf_change([(0, new)], u64(1)))
    leader.wake()
    world.until(lambda: new in groups(world, new)[0].voters, seconds=20)
    world.applied(1, account.charge(1))
    world.run(5)
    assert not groups(world, new)[0].ledger_complete
    verdict = world.nodes[new].host.share_verdict(account.record_id, 1, account.attempt(1))
    assert isinstance(verdict, NotAShareServer)


@pytest.mark.parametrize("when", [0.3, 0.8, 1.2, 1.6, 2.0, 2.5, 3.0, 4.0, 5.0, 6.0])
def test_a_new_node_may_be_killed_at_any_time(when, short_logs):
    world = World(seed=int(when * 10), shards=2).start()
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    busy(world, 1)
    world.run(3)
    new = join(world, 4)
    world.run(when)
    world.nodes[new].crash()
    world.run(1)
    world.nodes[new].start()
    finish(world)
    assert gives(world, new, account, 1)
    assert len(world.state_hashes()) == 1


@pytest.mark.parametrize("when", [0.1, 0.3, 0.6, 1.0, 1.5, 2.0, 3.0])
def test_the_leader_may_be_killed_at_any_step_of_a_replacement(when):
    world = World(seed=int(when * 10), shards=2).start()
    account = Account("user").enrol(world, 1)
    new = join(world, 4)
    world.run(when)
    leader = world.leader()
    if leader is not None:
        world.nodes[leader].crash()
        world.until(world.led)
        world.nodes[leader].start()
    finish(world)
    world.applied(new, account.charge(1))
    world.until(world.settled)
    assert len(world.state_hashes()) == 1


def test_a_new_node_whose_disk_was_rolled_back_stops(world):
    new = join(world, 4)
    world.until(lambda: groups(world, new)[0].applied > 1, seconds=20)
    node = world.nodes[new]
    world.run(0.3)
    old = node.store.copy()
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    world.run(3)
    node.crash()
    node.store = old
    node.start()
    world.until(lambda: node.stopped is not None, seconds=10)
    assert "rolled back" in node.stopped


def test_a_new_node_does_not_count_as_a_witness_for_a_restarting_node(world):
    """Three other nodes are up, but the new one remembers nothing yet and does not count."""
    for node in (4, 5):
        world.nodes[node].crash()
    new = world.replace(4)
    lead(world, 3)
    refuse_rows(world)
    world.nodes[new].start()
    world.until(lambda: groups(world, 3)[0].learners == (new,), seconds=20)
    world.nodes[1].crash()
    world.nodes[1].start()
    world.nodes[2].crash()
    world.run(3)
    world.nodes[1].crash()
    world.nodes[1].start()
    world.run(5)
    assert "1 more voters" in world.nodes[1].host.status().waiting_for


def test_a_founder_that_starts_late_has_a_complete_ledger():
    world = World(shards=2)
    for node in (1, 2, 3, 4):
        world.nodes[node].start()
    world.until(world.led)
    world.nodes[4].crash()
    new = world.replace(4)
    world.nodes[new].start()
    world.until(lambda: groups(world, 1)[0].voters == (1, 2, 3, 5, 6), seconds=30)
    world.nodes[5].start()
    finish(world)


def test_a_cluster_of_three_replaces_a_node_from_the_other_two_ledgers():
    world = World(nodes=3, shards=1).start()
    account = Account("user", shards=1).enrol(world, 1)
    world.applied(1, account.charge(1))
    new = join(world, 3)
    finish(world)
    assert gives(world, new, account, 1)


def test_members_can_change_during_a_snapshot_transfer(short_logs):
    """The snapshot then has other members: another one is offered, and no node stops."""
    world = World(shards=1).start()
    account = Account("user", shards=1).enrol(world, 1)
    world.applied(1, account.charge(1))
    busy(world, 1)
    world.run(3)
    world.fetch_ms = 4_000
    first = join(world, 4)
    world.until(lambda: groups(world, first)[0].catching_up, seconds=20)
    world.nodes[5].crash()
    second = join(world, 5)
    finish(world, seconds=120)
    assert world.node_ids == (1, 2, 3, first, second)
    assert gives(world, first, account, 1)
    assert gives(world, second, account, 1)


@pytest.mark.parametrize(
    ("change", "context"),
    [((1, 5), b""), ((1, 5), b"\x01"), ((0, 9), bytes(7)), ((2, 5), bytes(8))],
    ids=["no revision", "short revision", "an unknown voter", "a founder added"],
)
def test_an_invalid_change_of_members_enters_no_other_log(world, change, context):
    join(world, 4)
    finish(world)
    leader = world.nodes[world.leader()]
    index = leader.host._core.raft.propose_conf_change(0, encode_conf_change([change], context))[1]
    leader.wake()
    world.run(5)
    others = [node for node in world.alive if node is not leader]
    assert all(groups(world, node.id)[0].last_index < index for node in others)
    leader.crash()
    world.until(world.leader)
    world.applied(others[0].id, Account("user", shards=1).register(0))
    leader.start()
    finish(world)
    for node in world.alive:
        assert groups(world, node.id)[0].voters == world.node_ids
        assert groups(world, node.id)[0].applied >= index


def test_a_replaced_peer_does_not_count_as_a_witness_for_a_restarting_node(world):
    for node in (1, 2, 3, 5):
        world.nodes[node].crash()
    world.nodes[1].start()
    world.until(lambda: "1 more voters" in world.nodes[1].host.status().waiting_for, seconds=10)
    world.replace(4)
    assert "2 more voters" in world.nodes[1].host.status().waiting_for


def test_refusing_the_command_of_a_replaced_node_does_not_affect_a_local_command(world):
    """It had forwarded a command that happens to have the number of our own (I12)."""
    lead(world, 4)
    world.run(1)
    host = world.nodes[1].host
    heard = []
    host.propose(Barrier(), timeout_s=8.0, done=heard.append, shard=0)
    command = next(iter(host._parts.proposals._open.values()))
    world.until(lambda: command.sends == 1, seconds=1)
    assert command.outstanding == {1: 4}
    world.nodes[4].crash()
    world.partition((1,), (2, 3, 5))
    world.replace(4)
    host._parts.router._refuse(0, "dropped", [Offered(4, 1, command.seq, 1, command.data)])
    world.until(lambda: heard, seconds=20)
    assert isinstance(heard[0], Unknown), "node 4 may have it in its log"


def test_a_cluster_file_with_another_history_stops_the_node(world):
    other, _ = world.members.replaced(5)
    world.replace(4)
    node = world.nodes[1]
    node.guard(node.host.adopt, other.config(1))
    assert "does not continue" in node.stopped


def test_the_same_cluster_file_again_changes_nothing(world):
    before = world.nodes[1].host.status().peers
    world.nodes[1].host.adopt(world.members.config(1))
    assert world.nodes[1].host.status().peers == before


def test_a_replacement_survives_a_restart_of_all_nodes(world):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    new = join(world, 4)
    finish(world)
    for node in world.nodes.values():
        node.crash()
    for node in world.nodes.values():
        node.start()
    world.until(world.led)
    finish(world)
    assert [group.revision for group in groups(world, new)] == [1, 1]
    assert gives(world, new, account, 1)
    assert world.nodes[1].host.status().revision == 1


def test_a_replacement_survives_a_power_cut_in_the_middle():
    for tenths in range(2, 50, 4):
        world = World(seed=tenths, shards=1).start()
        account = Account("user", shards=1).enrol(world, 1)
        world.applied(1, account.charge(1))
        new = join(world, 4)
        world.run(tenths / 10)
        for node in world.nodes.values():
            node.crash()
        for node in world.nodes.values():
            node.start()
        finish(world)
        assert gives(world, new, account, 1), tenths
        assert len(world.state_hashes()) == 1


def test_a_state_hash_of_a_replaced_peer_no_longer_counts():
    hashes = HashCheck([2, 3, 4, 5], [0])
    hashes.record(0, 10, b"a" * 32, now=0)
    hashes.on_report(4, HashPoint(0, 10, b"b" * 32), 10, 0)
    assert hashes.contradicted
    hashes.adopt([2, 3, 5, 6])
    assert hashes.tick(SECOND) == []
    assert not hashes.contradicted
    hashes.on_report(6, HashPoint(0, 10, b"a" * 32), 10, SECOND)
    assert not hashes.contradicted


def test_no_share_is_given_before_the_merged_ledger_is_durable(world):
    account = Account("user").enrol(world, 1)
    world.applied(1, account.charge(1))
    new = join(world, 4)
    node = world.nodes[new]
    group = node.host._core.groups[0]
    world.until(lambda: node.host._parts.ledger_receiver._shards[0].merged is not None, seconds=20)
    node.disk_ms = 20_000
    world.until(lambda: group.ledger, seconds=5)
    world.run(10)
    assert not group.durable_ledger
    assert not groups(world, new)[0].ledger_complete
    assert new in groups(world, 1)[0].learners
    node.disk_ms = 4
    node.crash()
    node.start()
    finish(world)
    assert gives(world, new, account, 1)


def test_a_node_that_starts_with_an_old_cluster_file_raises_an_alarm(world):
    join(world, 4)
    finish(world)
    world.nodes[1].crash()
    world.nodes[1].members = SimMembers.founded(5, 2, 3, 5.0)
    world.outdated = {1}
    world.nodes[1].start()
    assert any("revision 0" in alarm for alarm in world.nodes[1].host.status().alarms)
    world.outdated = set()
    world.tell(1)
    assert not any("revision 0" in alarm for alarm in world.nodes[1].host.status().alarms)
    finish(world)
