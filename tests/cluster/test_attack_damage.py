"""The damage and delays that one compromised data center can cause, as listed in THREAT_MODEL.md.

None of these attacks gets a share; they only affect availability. Each test ends with the step that
restores service, if there is one.
"""

from __future__ import annotations

import msgspec
import pytest

from chaos.sim import Account, World
from cluster.api import Applied
from cluster.membership.changes import ChangeKind, MemberChange, encode_change
from cluster.raft.messages import HashPoint, HashReport, Marks
from cluster.schema import ShardMark
from cluster.state_machine.commands import Barrier, encode_command
from cluster.state_machine.log_entry import check_entry, encode_entry
from cluster.state_machine.record import Record
from tests.support.cluster.forger import Forger
from tests.support.engines.raft_cluster import APPEND, APPEND_RESPONSE, wire_entry

LIMIT = 3
HONEST = (2, 3, 4, 5)


class Attack:
    """Node 1 is compromised; there is an account with an empty list."""

    def __init__(self):
        self.world = World(seed=9, shards=1, limit=LIMIT).start()
        self.account = Account("victim", shards=1).enrol(self.world, 2)
        self.world.run(2)
        self.world.until(self.world.settled)
        self.attacker = Forger(self.world, 1)

    def stopped(self):
        return {node for node in HONEST if not self.world.nodes[node].up}

    def restart(self):
        for node in sorted(self.stopped()):
            self.world.nodes[node].start()
        self.world.run(3)

    def serves(self):
        """Whether an honest node gets a command applied, and all of them have the same state."""
        self.world.until(self.leads, what="an honest leader")
        leader = self.leads()
        assert self.world.outcome(leader, Barrier(), shard=0)
        return True

    def servers(self, node):
        return {server.node_id for server in self.world.nodes[node].host.share_servers(0)}

    def leads(self):
        for node in HONEST:
            host = self.world.nodes[node].host
            if host is not None and host.status().groups[0].role == "leader":
                return node
        return None


@pytest.fixture
def attack():
    return Attack()


def test_a_forged_heartbeat_stops_every_honest_node_and_a_restart_brings_all_of_them_back(attack):
    for node in HONEST:
        attack.attacker.heartbeat(node, commit=10_000)
        assert "rolled back" in attack.world.nodes[node].stopped
    assert attack.stopped() == set(HONEST)
    attack.restart()
    assert attack.stopped() == set()
    assert attack.serves()


@pytest.mark.parametrize("kind", [APPEND_RESPONSE, 9], ids=["an append's", "a heartbeat's"])
def test_a_forged_response_stops_the_leader_and_another_node_takes_over(attack, kind):
    """If the answer to a heartbeat were not checked before it is stepped, the core would abort."""
    attack.serves()
    leader = attack.leads()
    group = attack.attacker.group(leader)
    attack.attacker.raft(leader, kind, term=group.term, commit=group.last_index + 5)
    assert "rolled back" in attack.world.nodes[leader].stopped
    assert attack.stopped() == {leader}
    assert attack.serves()


def test_an_append_that_contradicts_a_committed_entry_has_no_lasting_effect(attack):
    """Each victim gives no shares (a disk may have been rolled back) until its log goes on."""
    attack.serves()
    for node in HONEST:
        group = attack.attacker.group(node)
        attack.attacker.raft(node, APPEND, term=group.term, index=group.commit, log_term=1)
        assert any("contradicts" in a for a in attack.world.nodes[node].host.status().alarms)
    attack.world.run(10)
    for node in HONEST:
        assert attack.servers(node) == set(HONEST)


def test_an_entry_that_cannot_be_decoded_is_refused_before_it_is_appended(attack):
    """If it were appended, it would end each node that applies it, at each start, and so the whole
    vault.
    """
    for bad in (b"\xff", encode_entry([(1, 1, 1, b"no command")])):
        for node in HONEST:
            last = attack.attacker.group(node).last_index
            attack.attacker.log(node, bad)
            assert attack.attacker.group(node).last_index == last
            assert "broke the protocol" in attack.attacker.alarms(node)
    assert attack.stopped() == set()
    assert attack.serves()


def test_an_entry_with_a_command_of_another_shard_is_refused_too():
    command = encode_command(Account("somebody", shard=1, shards=2).charge(1))
    check_entry(1, 2, encode_entry([(1, 1, 1, command)]))
    with pytest.raises(msgspec.DecodeError, match="another shard"):
        check_entry(0, 2, encode_entry([(1, 1, 1, command)]))


CONF_CHANGE_V2 = 2


def change_members(attack, victim, *changes, kind=CONF_CHANGE_V2):
    term, last, last_term = attack.attacker.end(victim)
    entries = [
        wire_entry(
            last + n, term, change if isinstance(change, bytes) else encode_change(change), kind
        )
        for n, change in enumerate(changes, start=1)
    ]
    attack.attacker.raft(
        victim, APPEND, term=term, index=last, log_term=last_term, commit=last + len(entries),
        entries=entries,
    )  # fmt: skip
    attack.world.run(0.3)


@pytest.mark.parametrize("revision", [0, 1, 2**52])
@pytest.mark.parametrize("kind", [ChangeKind.REMOVE, ChangeKind.ADD_LEARNER])
def test_no_forged_change_removes_or_demotes_the_node_that_it_is_sent_to(attack, kind, revision):
    """If such a change were committed on a node's disk, it would stop or silence that node at each
    start.
    """
    for node in HONEST:
        change_members(attack, node, MemberChange(kind, node, revision))
        assert "cluster.json" in attack.attacker.alarms(node)
        assert attack.attacker.group(node).voters == (1, 2, 3, 4, 5)
    assert attack.stopped() == set()
    assert attack.serves()
    assert all(attack.attacker.group(node).revision == 0 for node in HONEST)


@pytest.mark.parametrize(
    "change",
    [MemberChange(ChangeKind.ADD_VOTER, 1, 0), MemberChange(ChangeKind.ADD_LEARNER, 1, 2**52)],
    ids=str,
)
def test_a_removed_founder_cannot_be_added_again(attack, change):
    for node in HONEST:
        last = attack.attacker.group(node).last_index
        change_members(attack, node, change)
        assert attack.attacker.group(node).last_index == last
    assert attack.serves()


@pytest.mark.parametrize("kind", [ChangeKind.ADD_LEARNER, ChangeKind.ADD_VOTER])
def test_a_forged_member_does_not_vote(attack, kind):
    for node in HONEST:
        change_members(attack, node, MemberChange(kind, 6, 0))
        assert attack.attacker.group(node).voters == (1, 2, 3, 4, 5)
    assert attack.serves()


def test_a_forged_newer_cluster_file_never_empties_two_seats_of_a_shard(attack):
    """The cluster file of this node may be outdated, so only the rules for every leader limit the
    change.
    """
    others = (3, 4, 5)
    change_members(attack, 2, *(MemberChange(ChangeKind.REMOVE, node, 7) for node in others))
    assert len(attack.attacker.group(2).voters) == 4
    change_members(
        attack,
        2,
        MemberChange(ChangeKind.ADD_VOTER, 9, 7),
        MemberChange(ChangeKind.ADD_LEARNER, 4, 7),
    )
    assert attack.attacker.group(2).voters == (1, 2, 4, 5)
    assert attack.attacker.group(2).learners == ()
    assert attack.stopped() == set()


def test_an_invalid_membership_change_cuts_the_link_and_is_not_appended(attack):
    for node in HONEST:
        last = attack.attacker.group(node).last_index
        change_members(attack, node, b"\xff\xff")
        assert attack.attacker.group(node).last_index == last
        assert "broke the protocol" in attack.attacker.alarms(node)
    assert attack.serves()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("voters", "learners", "revision", "why"),
    [
        ((1, 3, 4, 5), (2,), 7, "no voter there"),
        ((1, 3, 4, 5), (), 7, "no voter there"),
        ((1, 2, 4, 5), (3,), 7, "does not vote there"),
        ((1, 2, 3), (), 7, "two seats are empty"),
        ((1, 2, 3, 4), (), 0, "was not replaced"),
        ((1, 2, 3, 4, 5), (6,), 0, "never a member"),
    ],
)
def test_a_snapshot_with_members_that_the_cluster_file_rules_out_is_refused(
    attack, voters, learners, revision, why
):
    before = attack.attacker.group(2)
    members = {"voters": voters, "learners": learners, "revision": revision}
    assert not attack.attacker.install(2, {}, **members)
    assert why in attack.attacker.alarms(2)
    assert attack.attacker.group(2).voters == before.voters
    assert attack.stopped() == set()
    assert attack.serves()


def test_a_refusal_from_one_peer_does_not_stop_a_running_node(attack):
    for node in HONEST:
        attack.attacker.refuse(node)
        assert "refuses this node" in attack.attacker.alarms(node)
    assert attack.stopped() == set()
    assert attack.serves()


def test_a_snapshot_with_a_record_at_the_maximum_version_is_refused(attack):
    """If it were accepted, every node would stop at the owner's next call, perhaps much later."""
    record_id = attack.account.record_id
    for node in HONEST:
        record = attack.attacker.record(node, record_id)
        last = msgspec.structs.replace(record, version=2**53 - 1)
        assert not attack.attacker.install(node, {record_id: last})
        assert attack.attacker.record(node, record_id) == record
    assert attack.stopped() == set()
    assert attack.serves()


def test_an_account_left_out_of_a_snapshot_gets_no_shares_for_its_next_registration(attack):
    """The account is destroyed.

    The second registration afterwards works, because it is above the floor.
    """
    account = attack.account
    for node in HONEST:
        assert attack.attacker.install(node, {})
        assert attack.attacker.record(node, account.record_id) is None
        assert not attack.attacker.gives(node, account.record_id, account.attempt(1))
    victim = HONEST[0]
    for era, gives in ((0, False), (1, True)):
        attack.attacker.commit(victim, account.register(era), account.activate(era))
        attack.attacker.commit(victim, account.charge(10 + era, era + 1))
        given = attack.attacker.gives(victim, account.record_id, account.attempt(10 + era))
        assert given is gives


@pytest.mark.parametrize("node", HONEST)
def test_a_forged_maximum_ledger_floor_blocks_the_shares_of_an_account_permanently(attack, node):
    account = attack.account
    tombstone = Record(2**40, 2**40 - 1, None, None, (), None, False)
    assert attack.attacker.install(node, {account.record_id: tombstone})
    assert attack.attacker.nodes[node].host.ledger_row(account.record_id).floor == 2**40 - 1
    assert attack.attacker.install(node, {})
    attack.attacker.commit(node, account.register(0), account.activate(0), account.charge(1, 1))
    assert not attack.attacker.gives(node, account.record_id, account.attempt(1))
    assert "before this account's" in attack.attacker.alarms(node)


def test_forged_charges_fill_the_ledger_and_use_up_the_guesses_on_that_node(attack):
    account = attack.account
    for node in HONEST:
        attack.attacker.commit(node, *(account.charge(50 + n) for n in range(LIMIT)))
        attack.attacker.commit(node, account.charge(1))
        assert not attack.attacker.gives(node, account.record_id, account.attempt(1))
        # A proof of one of those attempts would help, but only the owner can make it.
        assert len(attack.attacker.nodes[node].host.ledger_row(account.record_id).ids) == LIMIT


def test_nodes_with_different_committed_entries_never_agree_again(attack):
    """Raft does not tolerate Byzantine nodes: each node keeps what it applied, so they never agree
    again.
    """
    for node in HONEST:
        attack.attacker.commit(node, attack.account.charge(20 + node))
    for _ in range(2):
        attack.world.run(30)
        assert len(attack.stopped()) >= 3  # the last one may find nobody left to contradict it
        for node in attack.stopped():
            assert "peers contradict this node's state" in attack.world.nodes[node].stopped
        attack.restart()


def test_false_marks_prevent_a_restart(attack):
    """One attacker is enough: the first two marks decide, and a mark that is too high ends the
    node.
    """
    victim = attack.world.nodes[4]
    victim.crash()
    attack.world.run(1)
    victim.start()
    high = ShardMark(0, 10_000, 10_000, 10_000)
    attack.attacker.welcome(4, [high])
    assert not victim.up
    assert victim.stopped
    attack.restart()  # while the attacker sends nothing, the node starts
    assert victim.up
    assert attack.serves()


def test_false_hashes_stop_no_node(attack):
    """One peer that contradicts a state stops no node: two peers that agree are needed."""
    for node in HONEST:
        group = attack.attacker.group(node)
        for index in range(group.applied - 3, group.applied + 4):
            attack.attacker.say(node, HashReport([HashPoint(0, index, b"\xee" * 32)]))
    attack.world.run(15)
    assert attack.stopped() == set()
    assert attack.serves()


def test_false_marks_that_a_peer_reports_about_itself_stop_no_node(attack):
    for node in HONEST:
        attack.attacker.say(node, Marks([ShardMark(0, 2**60, 2**60, 2**60)]))
    attack.world.run(2)
    assert attack.stopped() == set()
    assert attack.serves()


def test_raft_does_not_detect_a_compromised_leader_that_does_nothing(attack):
    """A leader sends heartbeats but appends nothing, so the commands of all others time out."""
    attack.serves()
    leader = attack.leads()
    term = max(attack.attacker.group(node).term for node in HONEST) + 1
    results = []

    def heartbeat():
        for node in HONEST:
            attack.attacker.raft(node, 8, term=term, commit=0)

    heartbeat()
    host = attack.world.nodes[leader].host
    host.propose(attack.account.charge(1), timeout_s=8, done=results.append)
    for _ in range(40):
        heartbeat()
        attack.world.run(0.2)
    attack.world.run(1)
    assert results  # each client has an answer within the deadline: unknown or refused
    assert not isinstance(results[0], Applied)
    for node in HONEST:
        assert (
            attack.account.attempt(1)
            not in attack.attacker.record(node, attack.account.record_id).attempts
        )
    assert attack.serves()  # the attacker has stopped sending


def test_the_leader_of_one_shard_cannot_complete_a_read_of_another():
    world = World().start()
    forger = Forger(world, 5)
    world.partition([1], [2, 3, 4, 5])
    host = world.nodes[1].host
    results = world.propose(1, Barrier(), shard=1)
    copy = (1, host.status().incarnation, host._parts.proposals._seq, encode_command(Barrier()))
    before = forger.group(1).applied
    forger.log(1, encode_entry([copy]))
    assert forger.group(1).applied > before
    assert results == []
