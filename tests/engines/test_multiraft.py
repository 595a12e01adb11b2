"""The Python interface of Raft, called in the order of raft-host.md, One turn."""

from __future__ import annotations

import pytest

from quorumvault_engines._engines import (
    MultiRaft,
    ProposalDropped,
    decode_conf_change,
    encode_conf_change,
)
from tests.support.engines.raft_cluster import (
    CONFIG,
    FOLLOWER,
    GAP_TICKS,
    LEADER,
    MAX_TICKS,
    MIN_TICKS,
    NODES,
    PRE_CANDIDATE,
    SHARD,
    SNAPSHOT,
    TIMEOUT_NOW,
    VOTE,
    VOTE_RESPONSE,
    Node,
    Packet,
    RaftCluster,
)


def kinds(node: Node, packets: list[Packet]) -> list[int]:
    return [node.raft.peek(packet.message)[0] for packet in packets]


def elected(**config: int) -> tuple[RaftCluster, Node]:
    cluster = RaftCluster(**config)
    return cluster, cluster.run_until_leader()


def followers(cluster: RaftCluster, leader: Node) -> list[Node]:
    return [node for node in cluster.nodes.values() if node.id != leader.id]


def make_lag(cluster: RaftCluster, leader: Node, entries: int = 20) -> Node:
    """Make a follower so far behind that the leader has cut the entries that it needs."""
    late = followers(cluster, leader)[0]
    cluster.isolate(late.id)
    for at in range(entries):
        cluster.propose(b"entry %d" % at)
    for node in cluster.up():
        if node is not late:
            node.compact(node.disks[SHARD].applied)
    cluster.heal()
    return late


# ---------------------------------------------------------------- elections


def test_five_nodes_elect_one_leader_and_all_know_it():
    cluster, leader = elected()
    cluster.run(4)
    for node in cluster.nodes.values():
        status = node.raft.status(SHARD)
        assert status.leader == leader.id
        assert status.role == (LEADER if node is leader else FOLLOWER)
        assert status.voters == list(NODES)
        assert status.learners == []


def test_the_node_with_the_shortest_election_timeout_is_elected():
    _world, leader = elected()
    assert (leader.id + SHARD + 0) % 5 == 0


def test_a_new_leader_commits_an_empty_entry_of_its_own():
    cluster, leader = elected()
    assert cluster.applied[SHARD, 1] == (leader.raft.status(SHARD).term, 0, b"")


def test_a_vote_leaves_the_node_only_when_it_is_durable():
    cluster = RaftCluster()
    cluster[1].raft.campaign(SHARD)
    for node in (cluster[1], cluster[2]):
        node.work_on_readies()
    cluster[1].finish_disk()
    (to_two,) = [packet for packet in cluster.network if packet.to == 2]
    cluster.deliver(to_two)
    cluster[2].turn()
    pre_vote_answer = next(packet for packet in cluster.network if packet.sender == 2)
    cluster.deliver(pre_vote_answer)
    # A third pre-vote makes the quorum, and the real election begins.
    cluster.deliver(next(p for p in cluster.network if p.to == 3 and p.sender == 1))
    cluster[3].turn()
    cluster.deliver(next(p for p in cluster.network if p.sender == 3))
    cluster.network.clear()
    cluster[1].turn()
    vote_request = next(packet for packet in cluster.network if packet.to == 2)
    assert kinds(cluster[1], [vote_request]) == [VOTE]
    cluster.network.clear()
    cluster.deliver(vote_request)

    cluster[2].work_on_readies()
    assert cluster[2].batch is not None
    assert cluster[2].work[SHARD].vote == 1
    assert cluster.network == []
    assert [shard for shard, _, _ in cluster[2].batch.held] == [SHARD]

    cluster[2].finish_disk()
    assert kinds(cluster[2], cluster.network) == [VOTE_RESPONSE]
    assert cluster[2].disks[SHARD].vote == 1


def test_a_candidate_asks_for_votes_only_when_its_own_vote_is_durable():
    cluster = RaftCluster()
    cluster[1].raft.campaign(SHARD)
    cluster[1].work_on_readies()
    assert cluster.network == []
    cluster[1].finish_disk()
    assert len(cluster.network) == 4


def test_a_node_that_voted_and_restarted_does_not_vote_again_in_that_term():
    cluster, leader = elected()
    term = leader.raft.status(SHARD).term
    voter = next(n for n in followers(cluster, leader) if n.disks[SHARD].vote == leader.id)
    voter.crash()
    voter.start()
    status = voter.raft.status(SHARD)
    assert (status.term, status.vote, status.leader) == (term, leader.id, 0)


def test_pre_vote_keeps_the_term_of_an_isolated_node():
    cluster, leader = elected()
    alone = followers(cluster, leader)[0]
    term = alone.raft.status(SHARD).term
    cluster.isolate(alone.id)
    cluster.run(10 * MAX_TICKS)
    assert alone.raft.status(SHARD).role == PRE_CANDIDATE
    assert alone.raft.status(SHARD).term == term
    cluster.heal()
    cluster.run(MAX_TICKS)
    assert leader.raft.status(SHARD).role == LEADER
    assert {node.raft.status(SHARD).term for node in cluster.up()} == {term}


def test_a_leader_that_hears_no_quorum_steps_down():
    cluster, leader = elected()
    cluster.isolate(leader.id)
    cluster.run(3 * CONFIG["election_tick"])
    assert leader.raft.status(SHARD).role != LEADER
    with pytest.raises(ProposalDropped, match="not the leader"):
        leader.raft.propose(SHARD, b"late")


def test_a_new_leader_is_elected_in_time_after_two_nodes_including_the_leader_are_lost():
    cluster, leader = elected()
    cluster.propose(b"before")
    leader.crash()
    followers(cluster, leader)[0].crash()
    cluster.run_until_leader(limit=MIN_TICKS + 5 * GAP_TICKS)
    cluster.propose(b"after")
    new = cluster.leader()
    assert new is not None
    assert cluster.state(new.id) == [b"before", b"after"]


def test_three_lost_nodes_leave_no_leader():
    cluster, leader = elected()
    for node in [leader, *followers(cluster, leader)[:2]]:
        node.crash()
    cluster.run(10 * MAX_TICKS)
    assert cluster.leader() is None


# ---------------------------------------------------------------- proposals and commit


def test_a_proposal_reaches_every_node():
    cluster, _ = elected()
    for at in range(50):
        cluster.propose(b"command %d" % at)
    expected = [b"command %d" % at for at in range(50)]
    assert [cluster.state(node) for node in NODES] == [expected] * 5


def test_propose_returns_the_term_and_index_under_which_the_entry_is_applied():
    cluster, leader = elected()
    term, index = leader.raft.propose(SHARD, b"here")
    cluster.settle()
    assert cluster.applied[SHARD, index] == (term, 0, b"here")


@pytest.mark.parametrize("role", ["follower", "candidate"])
def test_propose_on_anyone_but_the_leader_is_refused_and_nothing_is_forwarded(role):
    cluster, leader = elected()
    other = followers(cluster, leader)[0]
    if role == "candidate":
        cluster.isolate(other.id)
        cluster.run(2 * MAX_TICKS)
        assert other.raft.status(SHARD).role == PRE_CANDIDATE
    cluster.network.clear()
    with pytest.raises(ProposalDropped, match="not the leader"):
        other.raft.propose(SHARD, b"no")
    with pytest.raises(ProposalDropped, match="not the leader"):
        other.raft.propose_conf_change(SHARD, encode_conf_change([(2, 6)]))
    assert other.raft.has_ready() == []


def test_an_empty_proposal_is_refused():
    _, leader = elected()
    with pytest.raises(ValueError, match="at least one byte"):
        leader.raft.propose(SHARD, b"")


def test_the_uncommitted_log_is_limited_and_frees_space_after_a_commit():
    cluster, leader = elected(max_uncommitted=64 * 1024)
    cluster.isolate(leader.id)
    cluster.cut.discard((leader.id, leader.id))
    for _ in range(4):
        leader.raft.propose(SHARD, b"x" * 16 * 1024)
    with pytest.raises(ProposalDropped, match="too large"):
        leader.raft.propose(SHARD, b"x")
    cluster.heal()
    cluster.run(MAX_TICKS)
    again = cluster.run_until_leader()
    again.raft.propose(SHARD, b"x")


def test_a_leader_sends_entries_before_its_own_disk_is_done_but_does_not_count_itself():
    cluster, leader = elected()
    leader.queue.append((SHARD, b"early"))
    leader.work_on_readies()
    assert len(cluster.network) == 4
    index = leader.raft.status(SHARD).last_index
    # Two followers answer. The leader's own disk has not finished, so there is no quorum.
    for node in followers(cluster, leader)[:2]:
        cluster.deliver(next(packet for packet in cluster.network if packet.to == node.id))
        node.turn()
    for packet in [packet for packet in cluster.network if packet.to == leader.id]:
        cluster.deliver(packet)
    assert leader.raft.status(SHARD).commit == index - 1
    leader.finish_disk()
    assert leader.raft.status(SHARD).commit == index


def test_a_follower_acknowledges_entries_only_when_they_are_durable():
    cluster, leader = elected()
    leader.queue.append((SHARD, b"entry"))
    leader.turn()
    follower = followers(cluster, leader)[0]
    cluster.deliver(next(packet for packet in cluster.network if packet.to == follower.id))
    cluster.network.clear()
    follower.work_on_readies()
    assert cluster.network == []
    follower.finish_disk()
    assert [packet.to for packet in cluster.network] == [leader.id]


def test_only_durable_entries_are_returned_for_applying():
    cluster = RaftCluster(nodes=(1,))
    cluster[1].raft.campaign(SHARD)
    cluster.settle()
    cluster[1].queue.append((SHARD, b"alone"))
    cluster[1].work_on_readies()
    assert cluster[1].work[SHARD].state == []
    cluster[1].finish_disk()
    cluster[1].turn()
    assert cluster.state(1) == [b"alone"]


def test_committed_entries_come_in_bounded_pieces_and_each_once():
    cluster, leader = elected(max_committed_per_ready=1024)
    late = followers(cluster, leader)[0]
    cluster.isolate(late.id)
    for at in range(30):
        cluster.propose(b"%04d" % at + b"x" * 300)
    cluster.heal()
    cluster.run(MAX_TICKS)
    assert cluster.state(late.id) == cluster.state(leader.id)
    assert len(cluster.state(late.id)) == 30


def test_a_conflicting_tail_is_replaced_from_the_first_different_entry():
    cluster, old = elected()
    cluster.propose(b"common")
    cluster.isolate(old.id)
    for data in (b"lost 1", b"lost 2", b"lost 3"):
        old.queue.append((SHARD, data))
    old.turn()
    cluster.settle()
    assert len(old.disks[SHARD].entries) == 5
    cluster.run(2 * MAX_TICKS)
    new = cluster.run_until_leader()
    assert new is not old
    cluster.propose(b"kept")
    cluster.heal()
    cluster.run(MAX_TICKS)
    assert cluster.state(old.id) == [b"common", b"kept"]
    assert old.disks[SHARD].entries == new.disks[SHARD].entries
    cluster.check_logs_match()


def test_entries_batched_behind_a_pending_empty_append_leave_no_gap_in_the_log():
    """raft-rs 0.7 appends them to a message whose index they do not follow."""
    cluster, leader = elected()
    late, *others = followers(cluster, leader)
    cluster.cut.add((leader.id, late.id))
    for data in (b"one", b"two", b"three"):
        leader.queue.append((SHARD, data))
    leader.turn()
    packets, cluster.network = cluster.network, []
    for packet in packets:
        cluster.deliver(packet)
    for node in others:
        node.turn()
    packets, cluster.network = cluster.network, []
    for packet in packets:
        cluster.deliver(packet)
    # Committed: an empty append to the lagging node waits for the next Ready.
    assert leader.raft.status(SHARD).commit == 4
    leader.raft.report_unreachable(SHARD, late.id)
    leader.raft.propose(SHARD, b"four")
    cluster.heal()
    cluster.settle()
    cluster.run(MAX_TICKS)
    assert cluster.state(late.id) == [b"one", b"two", b"three", b"four"]
    cluster.check_logs_match()


def test_every_shard_has_its_own_term_leader_and_log():
    cluster = RaftCluster(shards=(0, 1, 2, 3))
    for shard in cluster.shards:
        cluster.run_until_leader(shard)
    leaders = {shard: cluster.leader(shard) for shard in cluster.shards}
    assert len({node.id for node in leaders.values() if node is not None}) == 4
    cluster.propose(b"only here", shard=2)
    assert [cluster.state(5, shard) for shard in cluster.shards] == [[], [], [b"only here"], []]
    assert cluster[1].raft.shards() == [0, 1, 2, 3]


# ---------------------------------------------------------------- restart


def test_a_restarted_cluster_continues_from_its_stored_state():
    cluster, _ = elected()
    for at in range(5):
        cluster.propose(b"%d" % at)
    for node in cluster.nodes.values():
        node.crash()
    cluster.network.clear()
    for node in cluster.nodes.values():
        node.start()
        assert node.raft.status(SHARD).last_index == node.disks[SHARD].last()
    cluster.run_until_leader()
    cluster.propose(b"5")
    assert [cluster.state(node) for node in NODES] == [[b"0", b"1", b"2", b"3", b"4", b"5"]] * 5


@pytest.mark.parametrize("durable", [False, True])
def test_a_crash_with_a_batch_in_flight_loses_all_of_it_or_nothing(durable):
    cluster, leader = elected()
    follower = followers(cluster, leader)[0]
    leader.queue.append((SHARD, b"entry"))
    leader.turn()
    cluster.deliver(next(packet for packet in cluster.network if packet.to == follower.id))
    follower.work_on_readies()
    follower.crash(batch_was_durable=durable)
    follower.start()
    assert follower.raft.status(SHARD).last_index == (2 if durable else 1)
    cluster.settle()
    cluster.run(MAX_TICKS)
    assert cluster.state(follower.id) == [b"entry"]


def test_a_restart_applies_nothing_twice():
    cluster, leader = elected()
    cluster.propose(b"once")
    node = followers(cluster, leader)[0]
    node.crash()
    node.start()
    assert node.raft.status(SHARD).applied == node.disks[SHARD].applied
    cluster.run(MAX_TICKS)
    assert cluster.state(node.id) == [b"once"]


# ---------------------------------------------------------------- snapshots and compaction


def test_without_a_manifest_no_snapshot_is_sent_and_the_host_learns_who_needs_one():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    cluster.trace.clear()
    cluster.run(10)
    assert SNAPSHOT not in kinds(leader, cluster.trace)
    assert leader.raft.snapshots_wanted() == [(SHARD, late.id)]
    assert leader.raft.snapshots_wanted() == []
    assert cluster.state(late.id) == []


def test_a_late_node_catches_up_by_the_manifest_and_then_by_entries():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    cluster.run(10)
    at = leader.offer_snapshot()
    cluster.propose(b"after the snapshot")
    cluster.run(20)
    assert late.snapshots_taken == [True]
    assert late.disks[SHARD].truncated_index == at
    assert cluster.state(late.id) == cluster.state(leader.id)
    assert late.raft.status(SHARD).first_index == at + 1
    leader.raft.report_snapshot(SHARD, late.id, ok=True)
    cluster.run(20)
    (progress,) = [p for p in leader.raft.status(SHARD).progress if p[0] == late.id]
    assert progress[1] == leader.raft.status(SHARD).last_index
    assert progress[4] == 1
    cluster.propose(b"and on")
    assert cluster.state(late.id)[-1] == b"and on"


def test_a_caught_up_node_survives_a_restart_behind_its_snapshot():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    leader.offer_snapshot()
    cluster.run(20)
    late.crash()
    late.start()
    cluster.propose(b"more")
    cluster.run(20)
    assert cluster.state(late.id) == cluster.state(leader.id)


def test_a_snapshot_that_is_no_longer_needed_is_declined():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    leader.offer_snapshot()
    taken = []
    for _ in range(20):
        cluster.run()
        taken += [p for p in cluster.trace if leader.raft.peek(p.message)[0] == SNAPSHOT]
        if late.snapshots_taken:
            break
    assert late.snapshots_taken == [True]
    cluster.propose(b"more")
    before = cluster.state(late.id)
    cluster.deliver(taken[0])
    cluster.settle()
    assert late.snapshots_taken == [True, False]
    assert cluster.state(late.id) == before
    assert cluster.declined == [(leader.id, SHARD, late.id)]


def test_a_lost_snapshot_is_sent_again_only_after_it_is_reported():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    leader.offer_snapshot()
    cluster.cut.add((leader.id, late.id))
    cluster.cut.add((late.id, leader.id))
    cluster.heal()

    def sent() -> int:
        return kinds(leader, cluster.trace).count(SNAPSHOT)

    while sent() == 0:
        for node in cluster.up():
            node.tick()
            node.turn()
        packets, cluster.network = cluster.network, []
        for packet in packets:
            if leader.raft.peek(packet.message)[0] != SNAPSHOT:
                cluster.deliver(packet)
    cluster.run(100)
    assert sent() == 1
    assert late.snapshots_taken == []
    leader.raft.report_snapshot(SHARD, late.id, ok=False)
    cluster.run(20)
    assert sent() == 2
    assert late.snapshots_taken == [True]
    assert cluster.state(late.id) == cluster.state(leader.id)


def test_a_manifest_older_than_the_compacted_log_is_not_sent():
    cluster, leader = elected()
    cluster.propose(b"one")
    leader.offer_snapshot()
    late = make_lag(cluster, leader)
    cluster.trace.clear()
    cluster.run(10)
    assert SNAPSHOT not in kinds(leader, cluster.trace)
    assert leader.raft.snapshots_wanted() == [(SHARD, late.id)]


def test_a_cleared_manifest_is_not_sent():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    leader.offer_snapshot()
    leader.raft.clear_snapshot(SHARD)
    cluster.run(10)
    assert leader.raft.snapshots_wanted() == [(SHARD, late.id)]
    assert late.snapshots_taken == []


def test_ticks_and_a_timeout_now_while_a_snapshot_is_being_installed_do_no_harm():
    cluster, leader = elected()
    late = make_lag(cluster, leader)
    leader.offer_snapshot()
    while not late.snapshots_taken:
        for node in cluster.up():
            node.tick()
            if node is not late:
                node.turn()
        packets, cluster.network = cluster.network, []
        for packet in packets:
            cluster.deliver(packet)
        if not late.snapshots_taken:
            late.turn()
    late.work_on_readies()
    assert late.batch is not None
    for _ in range(2 * MAX_TICKS):
        late.tick()
    late.raft.campaign(SHARD)
    late.raft.transfer_leader(SHARD, leader.id)
    assert late.raft.status(SHARD).role == FOLLOWER
    late.finish_disk()
    assert late.raft.status(SHARD).applied == late.disks[SHARD].truncated_index
    cluster.settle()
    cluster.run(MAX_TICKS)
    assert cluster.state(late.id) == cluster.state(leader.id)


@pytest.mark.parametrize(
    ("index_off", "term_off"), [(1, 0), (0, 1), (-100, 0)], ids=["ahead", "other term", "zero"]
)
def test_a_snapshot_of_another_log_is_refused(index_off, term_off):
    cluster, leader = elected()
    cluster.propose(b"x")
    status = leader.raft.status(SHARD)
    index = max(status.commit + index_off, 0)
    with pytest.raises(ValueError, match="not of this log"):
        leader.raft.set_snapshot(SHARD, b"m", index, status.term + term_off, [1, 2, 3], [])


def test_compaction_never_removes_unapplied_entries():
    cluster, leader = elected()
    cluster.propose(b"x")
    applied = leader.raft.status(SHARD).applied
    with pytest.raises(RuntimeError, match="above the applied index"):
        leader.raft.compact(SHARD, applied + 1)
    leader.raft.compact(SHARD, applied)
    leader.raft.compact(SHARD, applied - 1)
    status = leader.raft.status(SHARD)
    assert (status.first_index, status.last_index) == (applied + 1, applied)


def test_a_compacted_log_remembers_the_term_of_its_last_removed_entry():
    cluster, leader = elected()
    for at in range(5):
        cluster.propose(b"%d" % at)
    term = leader.raft.status(SHARD).term
    leader.compact(3)
    assert [leader.raft.term_at(SHARD, at) for at in range(8)] == [None] * 3 + [term] * 4 + [None]


# ---------------------------------------------------------------- configuration


def change_members(cluster: RaftCluster, kind: int, node: int) -> None:
    leader = cluster.leader()
    assert leader is not None
    leader.raft.propose_conf_change(SHARD, encode_conf_change([(kind, node)]))
    cluster.settle()


def test_a_new_node_joins_as_learner_is_promoted_and_the_old_one_leaves():
    cluster, leader = elected()
    cluster.propose(b"old")
    gone = followers(cluster, leader)[-1]
    gone.crash()
    cluster.add_node(6)
    change_members(cluster, 2, 6)
    cluster.run(10)
    status = leader.raft.status(SHARD)
    assert (status.voters, status.learners) == (list(NODES), [6])
    assert cluster.state(6) == [b"old"]
    change_members(cluster, 0, 6)
    change_members(cluster, 1, gone.id)
    cluster.run(10)
    members = sorted({*NODES, 6} - {gone.id})
    for node in cluster.up():
        status = node.raft.status(SHARD)
        assert (status.voters, status.learners) == (members, [])
        assert node.disks[SHARD].voters == members
    cluster.propose(b"new")
    assert cluster.state(6) == [b"old", b"new"]


def test_a_learner_never_campaigns_and_does_not_count():
    cluster, leader = elected()
    cluster.add_node(6)
    change_members(cluster, 2, 6)
    cluster.isolate(6)
    cluster.run(5 * MAX_TICKS)
    assert cluster[6].raft.status(SHARD).role == FOLLOWER
    cluster[6].raft.campaign(SHARD)
    assert cluster[6].raft.status(SHARD).role == FOLLOWER
    cluster.propose(b"without it")
    assert cluster.state(leader.id) == [b"without it"]


def test_a_learner_with_an_empty_disk_is_filled_by_a_snapshot_and_becomes_a_voter():
    cluster, leader = elected()
    for at in range(5):
        cluster.propose(b"%d" % at)
    cluster.add_node(6)
    cluster.isolate(6)
    change_members(cluster, 2, 6)
    for node in cluster.up():
        if node.id != 6:
            node.compact(node.disks[SHARD].applied)
    leader.offer_snapshot()
    cluster.heal()
    cluster.run(20)
    assert cluster[6].snapshots_taken == [True]
    assert cluster.state(6) == cluster.state(leader.id)
    assert cluster[6].raft.status(SHARD).learners == [6]
    change_members(cluster, 0, 6)
    cluster.run(10)
    assert cluster[6].raft.status(SHARD).voters == [*NODES, 6]


def test_a_leader_that_removes_itself_steps_down_and_the_others_go_on():
    cluster, leader = elected()
    change_members(cluster, 1, leader.id)
    assert leader.raft.status(SHARD).role == FOLLOWER
    cluster.run(2 * MAX_TICKS)
    new = cluster.run_until_leader()
    assert new is not leader
    cluster.propose(b"without the old one")
    assert cluster.state(new.id) == [b"without the old one"]
    assert leader.raft.status(SHARD).role == FOLLOWER


def test_a_second_change_waits_for_the_first():
    _, leader = elected()
    leader.raft.propose_conf_change(SHARD, encode_conf_change([(2, 6)]))
    with pytest.raises(ProposalDropped, match="may not be applied yet"):
        leader.raft.propose_conf_change(SHARD, encode_conf_change([(2, 7)]))


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ([], "one node at a time"),
        ([(0, 6), (1, 1)], "one node at a time"),
        ([(3, 6)], "change kind 3"),
        ([(0, 0)], "node 0"),
    ],
)
def test_only_a_change_of_exactly_one_valid_node_can_be_encoded(changes, why):
    with pytest.raises(ValueError, match=why):
        encode_conf_change(changes)


@pytest.mark.parametrize("kind", [0, 1, 2])
def test_a_change_carries_its_context_through_the_log(kind):
    _, leader = elected()
    context = bytes(range(8))
    index = leader.raft.propose_conf_change(SHARD, encode_conf_change([(kind, 5)], context))[1]
    entry = next(entry for entry in leader.raft.ready(SHARD).entries if entry[0] == index)
    assert decode_conf_change(*entry[2:]) == (kind, 5, context)


def test_a_context_has_at_most_64_bytes():
    assert decode_conf_change(2, encode_conf_change([(2, 6)], bytes(64))) == (2, 6, bytes(64))
    with pytest.raises(ValueError, match="a context of 65 bytes"):
        encode_conf_change([(2, 6)], bytes(65))


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (0, encode_conf_change([(2, 6)])),
        (7, encode_conf_change([(2, 6)])),
        (2, b""),
        (2, b"\xff"),
        (2, bytes.fromhex("12021006") + bytes.fromhex("12021007")),
    ],
    ids=["normal entry", "unknown kind", "leave joint", "garbage", "two nodes"],
)
def test_anything_but_a_single_change_decodes_to_none(kind, data):
    assert decode_conf_change(kind, data) is None


def test_an_old_style_change_reads_like_a_new_one():
    assert decode_conf_change(1, b"\x10\x02\x18\x06") == (2, 6, b"")


def test_a_change_that_would_leave_no_voter_is_refused_before_it_is_appended():
    cluster = RaftCluster(nodes=(1,))
    cluster[1].raft.campaign(SHARD)
    cluster.settle()
    with pytest.raises(ValueError, match="removed all voters"):
        cluster[1].raft.propose_conf_change(SHARD, encode_conf_change([(1, 1)]))


@pytest.mark.parametrize(
    "data",
    [b"", b"\xff", bytes.fromhex("12021006") + bytes.fromhex("12021007"), b"\x08\x01"],
    ids=["leave joint", "garbage", "two nodes", "joint"],
)
def test_a_committed_change_that_is_invalid_has_no_effect(data):
    _, leader = elected()
    assert leader.raft.apply_conf_change(SHARD, 2, data) == (list(NODES), [])


def test_an_old_style_change_of_one_node_is_applied():
    _, leader = elected()
    node_six_as_learner = b"\x10\x02\x18\x06"
    assert leader.raft.apply_conf_change(SHARD, 1, node_six_as_learner) == (list(NODES), [6])


def test_a_normal_entry_is_not_a_membership_change():
    _, leader = elected()
    with pytest.raises(ValueError, match="kind 0"):
        leader.raft.apply_conf_change(SHARD, 0, b"")


# ---------------------------------------------------------------- transfer


def test_leadership_moves_to_the_named_node_and_proposals_wait_meanwhile():
    cluster, leader = elected()
    cluster.propose(b"x")
    heir = followers(cluster, leader)[1]
    leader.raft.transfer_leader(SHARD, heir.id)
    assert leader.raft.status(SHARD).transferring_to == heir.id
    with pytest.raises(ProposalDropped, match="being transferred"):
        leader.raft.propose(SHARD, b"y")
    cluster.trace.clear()
    cluster.settle()
    assert TIMEOUT_NOW in kinds(leader, cluster.trace)
    assert cluster.leader() is heir
    assert heir.raft.status(SHARD).transferring_to == 0


def test_a_transfer_to_a_dead_node_is_given_up():
    cluster, leader = elected()
    dead = followers(cluster, leader)[0]
    dead.crash()
    leader.raft.transfer_leader(SHARD, dead.id)
    cluster.run(2 * CONFIG["election_tick"])
    assert leader.raft.status(SHARD).transferring_to == 0
    leader.raft.propose(SHARD, b"goes on")


def test_a_follower_asked_to_transfer_forwards_nothing():
    cluster, leader = elected()
    one, other = followers(cluster, leader)[:2]
    one.raft.transfer_leader(SHARD, other.id)
    assert one.raft.has_ready() == []


# ---------------------------------------------------------------- timeouts and determinism


def test_the_election_timeout_is_set_only_within_its_range():
    cluster = RaftCluster()
    raft = cluster[1].raft
    raft.set_election_timeout(SHARD, MIN_TICKS)
    assert raft.election_timeout(SHARD) == (MIN_TICKS, 0)
    for wrong in (MIN_TICKS - 1, MAX_TICKS):
        with pytest.raises(ValueError, match="ticks"):
            raft.set_election_timeout(SHARD, wrong)
    raft.tick_all()
    assert raft.election_timeout(SHARD) == (MIN_TICKS, 1)


def test_a_shard_has_a_ready_once_its_own_timeout_has_passed():
    cluster = RaftCluster(shards=(1, 2))
    raft = cluster[1].raft
    raft.set_election_timeout(1, MIN_TICKS)
    raft.set_election_timeout(2, MAX_TICKS - 1)
    for _ in range(MIN_TICKS):
        assert raft.has_ready() == []
        raft.tick_all()
    assert raft.has_ready() == [1]


def test_the_same_schedule_gives_the_same_bytes():
    def trace() -> list[Packet]:
        cluster = RaftCluster(shards=(0, 1, 2))
        for shard in cluster.shards:
            cluster.run_until_leader(shard)
        for at in range(30):
            cluster.propose(b"%d" % at, shard=at % 3)
            cluster.run(at % 5)
            if at == 10:
                cluster[2].crash()
            if at == 20:
                cluster[2].start()
        cluster.run(2 * MAX_TICKS)
        return cluster.trace

    first = trace()
    assert len(first) > 1000
    assert trace() == first


# ---------------------------------------------------------------- the order of calls


def hold_ready() -> tuple[Node, int]:
    cluster = RaftCluster(nodes=(1,))
    cluster[1].raft.campaign(SHARD)
    return cluster[1], cluster[1].raft.ready(SHARD).number


@pytest.mark.parametrize(
    "call",
    [
        lambda raft, _: raft.tick_all(),
        lambda raft, _: raft.campaign(SHARD),
        lambda raft, _: raft.propose(SHARD, b"x"),
        lambda raft, _: raft.propose_conf_change(SHARD, encode_conf_change([(2, 6)])),
        lambda raft, _: raft.transfer_leader(SHARD, 2),
        lambda raft, _: raft.report_unreachable(SHARD, 2),
        lambda raft, _: raft.report_snapshot(SHARD, 2, ok=False),
        lambda raft, _: raft.ready(SHARD),
        lambda raft, number: raft.on_persist_ready(SHARD, number),
        lambda raft, _: raft.advance_apply_to(SHARD, 0),
        lambda raft, _: raft.compact(SHARD, 0),
    ],
)
def test_a_group_refuses_all_calls_while_its_ready_is_outstanding(call):
    node, number = hold_ready()
    with pytest.raises(RuntimeError, match="Ready 1 is out"):
        call(node.raft, number)
    assert node.raft.has_ready() == []
    node.raft.advance_append_async(SHARD)


def test_advancing_without_a_ready_is_refused():
    cluster = RaftCluster()
    with pytest.raises(RuntimeError, match="no Ready is out"):
        cluster[1].raft.advance_append_async(SHARD)


def test_persisting_a_ready_that_was_never_taken_is_refused():
    node, number = hold_ready()
    node.raft.advance_append_async(SHARD)
    with pytest.raises(RuntimeError, match="never advanced"):
        node.raft.on_persist_ready(SHARD, number + 1)


def test_applying_beyond_the_returned_entries_or_backwards_is_refused():
    _world, leader = elected()
    applied = leader.raft.status(SHARD).applied
    for wrong in (applied + 1, applied - 1):
        with pytest.raises(RuntimeError, match="not in"):
            leader.raft.advance_apply_to(SHARD, wrong)
    leader.raft.advance_apply_to(SHARD, applied)


# ---------------------------------------------------------------- loading


GOOD = {
    "term": 5,
    "vote": 2,
    "commit": 12,
    "applied": 11,
    "truncated_index": 10,
    "truncated_term": 3,
    "voters": [1, 2, 3],
    "learners": [4],
    "entries": [(11, 3, 0, b"a"), (12, 4, 0, b"b"), (13, 5, 0, b"c")],
}


def test_a_stored_group_is_loaded_unchanged():
    raft = MultiRaft(1, **CONFIG)
    raft.add_group(7, **GOOD)
    status = raft.status(7)
    assert (status.term, status.vote, status.commit, status.applied) == (5, 2, 12, 11)
    assert (status.first_index, status.last_index) == (11, 13)
    assert (status.voters, status.learners) == ([1, 2, 3], [4])
    assert (status.role, status.leader, status.progress) == (FOLLOWER, 0, [])
    # Entries that were committed but not applied are returned again.
    ready = raft.ready(7)
    assert [entry[0] for entry in ready.committed] == [12]
    assert (ready.entries, ready.hard_state, ready.must_sync) == ([], None, False)


@pytest.mark.parametrize(
    "broken",
    [
        {"applied": 9},
        {"applied": 13},
        {"commit": 14},
        {"commit": 10},
        {"truncated_index": 9},
        {"truncated_term": 4},
        {"term": 4},
        {"term": 1 << 53},
        {"voters": []},
        {"voters": [1, 1]},
        {"voters": [0, 1]},
        {"learners": [1]},
        {"entries": [(12, 4, 0, b"b"), (13, 5, 0, b"c")]},
        {"entries": [(11, 4, 0, b"b"), (12, 3, 0, b"c")]},
        {"entries": [(11, 4, 3, b"b"), (12, 4, 0, b"c")]},
    ],
    ids=str,
)
def test_an_inconsistent_stored_group_is_refused(broken):
    raft = MultiRaft(1, **CONFIG)
    with pytest.raises(ValueError, match=r"MultiRaft\.add_group"):
        raft.add_group(7, **{**GOOD, **broken})
    assert raft.shards() == []


def test_a_shard_is_loaded_once():
    cluster = RaftCluster()
    with pytest.raises(ValueError, match="already here"):
        cluster[1].raft.add_group(SHARD, **GOOD)


@pytest.mark.parametrize(
    "wrong",
    [
        {"heartbeat_tick": 0},
        {"election_tick": 4},
        {"min_election_tick": 11},
        {"max_election_tick": 16},
        {"max_inflight": 0},
        {"max_uncommitted": 1},
    ],
    ids=str,
)
def test_an_impossible_configuration_is_refused(wrong):
    with pytest.raises(ValueError, match="MultiRaft"):
        MultiRaft(1, **{**CONFIG, **wrong})


def test_node_id_zero_is_refused():
    with pytest.raises(ValueError, match="invalid node id"):
        MultiRaft(0, **CONFIG)


def test_an_unknown_shard_is_an_error_everywhere():
    raft = RaftCluster()[1].raft
    for call in (raft.status, raft.ready, raft.campaign, raft.clear_snapshot):
        with pytest.raises(ValueError, match="unknown shard 99"):
            call(99)
