"""What a call costs in frames and commits, and that nobody waits for a lagging follower."""

from itertools import combinations

import pytest

from chaos.sim import MS, SECOND
from cluster.limits import HEARTBEAT_TICKS, MIN_ELECTION_TICKS, TICK_MS
from cluster.raft.messages import HostFrame, Waiting, decode_frame, encode_frame
from cluster.state_machine.commands import Barrier
from tests.support.chaos.calls import Vault

BEAT_MS = HEARTBEAT_TICKS * TICK_MS
AT_ONCE_MS = 20
"""Enough for a commit and a share on the simulated LAN, and far less than a tick."""


@pytest.fixture
def make_vault():
    made = []

    def make(**settings):
        made.append(vault := Vault(**{"shards": 1} | settings))
        return vault.start()

    yield make
    for vault in made:
        vault.api.close()


@pytest.fixture
def vault(make_vault):
    return make_vault()


def followers(world):
    return [node for node in world.node_ids if node != world.leader()]


def group(world, node):
    return world.nodes[node].host._core.groups[0]


def holders(world, index):
    """The nodes that have this entry on their disks."""
    return {node.id for node in world.alive if group(world, node.id).mark.last_index >= index}


def after_a_heartbeat(world):
    """Run to the moment from which a lagging follower waits longest."""
    peer = world.nodes[world.leader()].host._core.peers[followers(world)[0]]
    world.run(1)
    world.until(lambda: peer.quiet_ticks)
    world.until(lambda: not peer.quiet_ticks)
    world.run(0.002)


def took_ms(world, call, *arguments, **named):
    began = world.now
    call(*arguments, **named)
    return (world.now - began) / MS


def commit(world, node):
    return world.outcome(node, Barrier(), shard=0).index


def registered(vault):
    account = vault.account("user", 0)
    vault.register(account, [1, 2, 3])
    after_a_heartbeat(vault)
    return account


def test_the_frames_and_commits_of_an_idle_second_a_registration_and_a_recovery(make_vault):
    vault = make_vault(shards=5)
    for node in vault.alive:
        node.host.balance()
    vault.run(4)
    accounts = [vault.account(number, number % 5) for number in range(10)]

    def cost(call):
        """The frames, commits and turns of ten calls in one second."""
        before, end = vault.counts(), vault.now + SECOND
        for number, account in enumerate(accounts):
            call(account, [1 + (number // 2 + place) % 5 for place in range(3)])
            vault.run(0.05)
        vault.run((end - vault.now) / SECOND)
        return [now - then for then, now in zip(before, vault.counts(), strict=True)]

    idle = cost(lambda *_: None)
    assert idle == [100, 0, 50]
    for call, most in (
        (vault.register, (38, 6, 17)),
        (lambda account, nodes: vault.recover(account, nodes[0]), (17, 11.5, 27)),
    ):
        each = [(total - rest) / 10 for total, rest in zip(cost(call), idle, strict=True)]
        assert all(count <= limit for count, limit in zip(each, most, strict=True)), each
        vault.run(3)


def test_an_entry_is_on_three_disks_at_once_and_on_five_after_a_heartbeat_period(vault):
    for origin in vault.node_ids:
        after_a_heartbeat(vault)
        index = commit(vault, origin)
        vault.run(AT_ONCE_MS / 1000)
        assert len(holders(vault, index)) == 3
        assert origin in holders(vault, index)
        vault.run((BEAT_MS - AT_ONCE_MS) / 1000)
        assert len(holders(vault, index)) == 5


def test_marks_leave_within_a_heartbeat_period_and_are_stored_within_two_seconds(vault):
    origin = followers(vault)[0]
    after_a_heartbeat(vault)
    index = commit(vault, origin)
    peers = [node.host._parts.memory for node in vault.alive if node.id != origin]
    leader = vault.nodes[vault.leader()].host._parts.memory
    assert leader.mark_of(origin, 0).last_index == index, "an acknowledgement carries its mark"
    vault.run((BEAT_MS + 1) / 1000)
    for node in vault.alive:
        node.host.turn()  # as the greeting of a starting node would cause
    assert [memory.mark_of(origin, 0).last_index for memory in peers] == [index] * 4
    vault.until(lambda: group(vault, origin).mark.commit == index)
    vault.run(BEAT_MS / 1000 + 2)
    assert not any(memory.dirty for memory in peers)


@pytest.mark.parametrize("verify", [False, True])
def test_no_share_waits_for_a_heartbeat(vault, verify):
    account, answers = registered(vault), []
    for number, node in enumerate(vault.node_ids):
        after_a_heartbeat(vault)
        began = vault.now
        answers.append(vault.attempt(account, node, number, verify=verify))
        assert vault.now - began < AT_ONCE_MS * MS
    assert [answer["verified"] for answer in answers] == [verify] * 5


@pytest.mark.parametrize("at_leader", [False, True])
def test_a_node_that_is_asked_later_gets_the_charge_at_once(vault, at_leader):
    account, origin = registered(vault), vault.leader() if at_leader else followers(vault)[0]
    _, first, second, *_ = vault.nodes[origin].host.share_servers(0)
    vault.nodes[first.node_id].share_ms = vault.nodes[second.node_id].share_ms = 2_000
    assert took_ms(vault, vault.attempt, account, origin) < 50 + AT_ONCE_MS  # the hedge


def test_every_node_can_confirm_a_first_registration_at_once(vault):
    for nodes in combinations(vault.node_ids, 3):
        took = took_ms(vault, vault.register, vault.account(nodes, 0), nodes)
        assert took < 2 * AT_ONCE_MS


def test_a_start_at_a_lagging_follower_asks_for_shares_again_before_its_barrier_is_applied(vault):
    account = registered(vault)
    vault.one_way_ms = lambda _a, _b: 10
    vault.recover(account, vault.leader())
    lagging = min(followers(vault), key=lambda node: group(vault, node).last_index)
    assert vault.nodes[lagging].host.view(account.record_id)[0].era == 1
    # The Barrier takes two round trips, and the shares would take a third one after it.
    assert took_ms(vault, vault.begin_registration, account, [lagging]) < 2.8 * 20


def test_the_waiting_nodes_are_named_again_when_a_command_is_sent_again(vault):
    account, origin, named = registered(vault), followers(vault)[0], []
    vault.nodes[vault.leader()].crash()
    vault.observe.append(
        lambda _a, _b, frame: named.extend(
            item.nodes for item in decode_frame(frame).items if isinstance(item, Waiting)
        )
    )
    vault.nodes[origin].host.set_drained(drained=True)
    vault.attempt(account, origin, verify=True)
    assert set(named[-1]) >= {node.id for node in vault.alive} - {origin}


@pytest.mark.parametrize(("fault", "delayed"), [("crashed", 0), ("paused", 1), ("slow disk", 2)])
def test_a_silent_or_slow_follower_is_soon_passed_over(vault, fault, delayed):
    leader, chosen = vault.leader(), vault.nodes[followers(vault)[0]]
    commit(vault, chosen.id)  # the leader prefers the follower that has waited last
    after_a_heartbeat(vault)
    if fault == "slow disk":
        chosen.disk_ms = 80  # too fast for the node to report it
    else:
        chosen.pause() if fault == "paused" else chosen.crash()
    waits = []
    for _ in range(8):
        waits.append(took_ms(vault, commit, vault, leader))
        vault.run(0.11)
    assert max(waits) <= BEAT_MS + AT_ONCE_MS
    assert (waits[0] > AT_ONCE_MS) == bool(delayed)
    assert max(waits[delayed:]) < AT_ONCE_MS


def test_the_target_of_a_transfer_gets_the_log_at_once(vault):
    leader = vault.leader()
    after_a_heartbeat(vault)
    lagging = min(set(vault.node_ids) - holders(vault, commit(vault, leader)))
    vault.nodes[leader].host.transfer(0, lagging, lambda _result: None)
    assert took_ms(vault, vault.until, lambda: vault.leader() == lagging) < BEAT_MS


@pytest.mark.parametrize("origin", range(4))
def test_a_node_with_the_whole_log_campaigns_first(vault, origin):
    after_a_heartbeat(vault)
    commit(vault, followers(vault)[origin])
    vault.nodes[vault.leader()].crash()
    assert took_ms(vault, vault.until, vault.led) < (MIN_ELECTION_TICKS + 2) * TICK_MS


@pytest.mark.parametrize("lost", range(4))
def test_no_follower_lags_while_a_link_is_down(vault, lost):
    leader, cut_off = vault.leader(), followers(vault)[lost]

    def holders_of_a_new_entry():
        index = commit(vault, leader)
        vault.run(AT_ONCE_MS / 1000)
        return holders(vault, index)

    after_a_heartbeat(vault)
    assert len(holders_of_a_new_entry()) == 3
    after_a_heartbeat(vault)
    others = set(vault.node_ids) - {cut_off}
    vault.partition(others, [cut_off])
    vault.until(lambda: not vault.nodes[leader].host._core.peers[cut_off].connected)
    assert [holders_of_a_new_entry() for _ in range(10)] == [others] * 10
    vault.heal()
    vault.run(3)
    after_a_heartbeat(vault)
    assert len(holders_of_a_new_entry()) == 3


@pytest.mark.parametrize(("shard", "nodes", "is_cut"), [(0, [99], 0), (1, [], 1), (0, [1] * 17, 1)])
def test_a_peer_may_name_unknown_nodes_but_no_unknown_shard(vault, shard, nodes, is_cut):
    sender = followers(vault)[0]
    frame = HostFrame(vault.nodes[sender].host.status().incarnation, [Waiting(shard, nodes)])
    vault.nodes[vault.leader()].host.on_frame(sender, encode_frame(frame))
    vault.run(0.1)
    assert len(vault.cuts) == is_cut
    assert set(group(vault, vault.leader()).wanted_commits) <= set(vault.node_ids)
