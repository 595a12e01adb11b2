"""Bugs of the bug bank that no other test finds."""

import pytest

from chaos.sim import SECOND, Account, World
from chaos.sim.disk import SimFiles, SimSpace
from cluster.api import NotAppended
from cluster.limits import MAX_ELECTION_TICKS
from cluster.ports import Batch
from cluster.raft.messages import RaftMessages, decode_frame
from cluster.raft.proposals import Proposals
from cluster.schema import GroupRow, decode_group, encode_row, group_key, log_key
from cluster.snapshots.snapshot_file import build
from cluster.state_machine.grace import Grace

PRE_VOTE, VOTE = 17, 5


def test_grace_time_from_an_earlier_era_does_not_count_in_the_next_era():
    class Full:
        full = ({b"record": 1},)

    machine = Full()
    grace = Grace(5.0, machine, shards=[0])
    assert [grace.pass_time(0, SECOND) for _ in range(5)] == [[]] * 5
    machine.full = ({b"record": 2},)
    assert [grace.pass_time(0, SECOND) for _ in range(5)] == [[]] * 5
    assert grace.pass_time(0, SECOND) == [(b"record", 2)]


@pytest.mark.parametrize(("first", "second"), [(1, 2), (2, 1)])
def test_a_command_is_refused_only_if_every_leader_that_received_it_refused(first, second):
    results = []
    proposals = Proposals([0], lambda call: call())
    proposals.add(0, b"command", SECOND, results.append, is_barrier=False)
    (command,) = proposals.take(0, now=0)
    for leader in (1, 2):
        proposals.sent(command, leader, now=0)
    proposals.nacked(first, "busy", [(command.seq, first)], now=0)
    assert results == []
    proposals.nacked(second, "busy", [(command.seq, second)], now=0)
    assert results == [NotAppended("busy")]


def asked_for_votes(world, node):
    """Collect the votes and pre-votes that the node asks for."""
    asked = []

    def watch(sender, _receiver, payload):
        for item in decode_frame(payload).items:
            if sender == node and isinstance(item, RaftMessages):
                for _, message in item.messages:
                    kind = world.nodes[node].host._core.raft.peek(message)[0]
                    asked.extend([kind] if kind in (PRE_VOTE, VOTE) else [])

    world.observe.append(watch)
    return asked


def test_a_clock_jump_of_a_minute_starts_no_election():
    world = World().start()
    Account("user").enrol(world, 1)
    world.run(5)
    leaders = [world.leader(shard) for shard in range(world.shards)]
    for node in world.nodes.values():
        asked = asked_for_votes(world, node.id)
        node.clock.jump(MAX_ELECTION_TICKS * 50_000_000 * 20)
        world.run(1)
        assert not asked, f"node {node.id}"
        assert [world.leader(shard) for shard in range(world.shards)] == leaders


def test_a_snapshot_has_the_applied_index_and_not_the_commit_index():
    world = World().start()
    Account("user").enrol(world, 1)
    store = world.nodes[1].store
    row = decode_group(store.get("group", group_key(0)))
    ahead = GroupRow(
        **{name: getattr(row, name) for name in row.__struct_fields__} | {"commit": row.commit + 3}
    )
    batch = Batch()
    batch.put("group", group_key(0), encode_row(ahead))
    store.apply(batch)
    manifest, _ = build(store, SimFiles({}, SimSpace({})), 0, "out")
    assert (manifest.index, manifest.term) == (row.applied, row.applied_term)


def test_replacing_a_log_entry_deletes_the_later_entries_from_disk():
    world = World(shards=1).start()
    account = Account("user", 0, 1).enrol(world, 1)
    old = world.nodes[world.leader()]
    others = [node for node in world.node_ids if node != old.id]
    world.partition((old.id,), others)
    for number in range(4):
        world.propose(old.id, account.charge(number))
        world.run(0.05)
    tail = old.host._core.groups[0].last_index
    world.until(lambda: world.leader() not in (None, old.id), what="another leader")
    replaced = []

    def watch(node, moment, _what):
        last = node.host._core.groups[0].last_index
        if node is old and moment == "durable" and last < tail:
            replaced.append(last)
            assert old.store.get("log", log_key(0, last + 1)) is None

    world.moments.append(watch)
    world.heal()
    world.until(world.settled)
    assert replaced
