"""A node that was paused does not make up for the ticks that it missed (I8)."""

from chaos.sim import Account, World
from cluster.limits import MAX_ELECTION_TICKS, MS, TICK_MS
from cluster.raft.messages import RaftMessages, decode_frame

PRE_VOTE, VOTE = 17, 5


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
        node.clock.jump(MAX_ELECTION_TICKS * TICK_MS * MS * 20)
        world.run(1)
        assert not asked, f"node {node.id}"
        assert [world.leader(shard) for shard in range(world.shards)] == leaders
