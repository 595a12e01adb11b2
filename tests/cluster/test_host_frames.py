"""After an invalid frame of a peer with a valid certificate, the link is cut and the node
continues.
"""

import time

import pytest

from chaos.sim import CLUSTER, World
from cluster.limits import MAX_FRAME_ITEMS, MAX_ITEM_MESSAGES
from cluster.raft.messages import (
    Accepted,
    Forward,
    FrameError,
    Hello,
    HostFrame,
    Nack,
    Outbox,
    Pong,
    RaftMessages,
    SnapshotProgress,
    StatusHeartbeat,
    Welcome,
    decode_frame,
    encode_frame,
)
from cluster.state_machine.commands import Barrier

FORGER, VICTIM = 2, 1


def forged(world, *items):
    """Deliver a frame with the forger's present incarnation to the victim."""
    incarnation = world.nodes[FORGER].host.status().incarnation
    world.nodes[VICTIM].host.on_frame(FORGER, encode_frame(HostFrame(incarnation, list(items))))
    world.run(0.5)


@pytest.fixture
def world():
    world = World().start()
    world.run(1)
    world.cuts.clear()
    return world


def survives(world):
    assert world.nodes[VICTIM].up
    assert world.outcome(VICTIM, Barrier(), shard=0)


@pytest.mark.parametrize(
    "item",
    [
        RaftMessages([(0, b"\xff\xff garbage")]),
        RaftMessages([(0, b"")]),
        RaftMessages([(200, b"")]),
        Forward(200, [(1, 1, b"")]),
        Hello(b"x" * 16, 9, b"n" * 16),
    ],
    ids=["garbage", "empty", "unknown shard", "forward to no shard", "foreign greeting"],
)
def test_a_frame_that_violates_the_protocol_only_cuts_the_link(world, item):
    forged(world, item)
    assert [(by, peer) for by, peer, _ in world.cuts] == [(VICTIM, FORGER)]
    survives(world)


def test_a_frame_that_does_not_decode_cuts_the_link(world):
    later_version, unknown_item = b"\x93\x03\x01\x90", b"\x93\x01\x01\x91\x92\xcc\xff\x00"
    garbage = b"", b"\x00", b"not msgpack", b"\x93" * 50, b"\x93\x02 looks routine"
    for payload in (*garbage, later_version, unknown_item):
        world.nodes[VICTIM].host.on_frame(FORGER, payload)
        world.run(0.1)
    assert [(by, peer) for by, peer, _ in world.cuts] == [(VICTIM, FORGER)] * 7
    survives(world)


def hello(world):
    known = world.nodes[VICTIM].host._parts.memory._known[FORGER]
    return Hello(CLUSTER.bytes, known.incarnation, known.nonce)


def test_a_frame_full_of_greetings_cuts_the_link_at_once_and_is_not_answered(world):
    incarnation = world.nodes[FORGER].host.status().incarnation
    host = world.nodes[VICTIM].host
    said = host.status().counters.bytes_sent
    for number in (2, MAX_FRAME_ITEMS, 60_000):
        frame = encode_frame(HostFrame(incarnation, [hello(world)] * number))
        begun = time.process_time()
        host.on_frame(FORGER, frame)
        host.turn()
        assert time.process_time() - begun < 0.25
    assert host.status().counters.bytes_sent - said < 100_000
    assert len(world.cuts) == 3
    survives(world)


def test_greetings_in_many_frames_of_one_turn_are_answered_once(world):
    incarnation = world.nodes[FORGER].host.status().incarnation
    host = world.nodes[VICTIM].host
    sent = []
    world.observe.append(lambda a, b, frame: sent.append(frame) if (a, b) == (1, 2) else None)
    for _ in range(200):
        host.on_frame(FORGER, encode_frame(HostFrame(incarnation, [hello(world)])))
    host.turn()
    items = [item for frame in sent for item in decode_frame(frame).items]
    assert sum(isinstance(item, Welcome) for item in items) == 1
    assert world.cuts == []
    survives(world)


@pytest.mark.parametrize(
    "items",
    [
        [Pong(1)] * (MAX_FRAME_ITEMS + 1),
        [RaftMessages([(0, b"")] * (MAX_ITEM_MESSAGES + 1))],
        [Nack(0, "busy", 0, [(1, 1)] * 1025)],
        [Nack(0, "call this number", 0, [(1, 1)])],
        [SnapshotProgress(0, "out-1", "lost")],
        [Accepted(0, 1, 1, [1] * 257)],
        [Welcome(bytes(16), True, 1, [])] * 2,
        [Hello(b"x", 1, bytes(16))],
    ],
    ids=[
        "items",
        "messages",
        "refusals",
        "own words",
        "own state",
        "acceptances",
        "two welcomes",
        "short cluster id",
    ],
)
def test_a_frame_that_exceeds_any_limit_is_refused(items):
    with pytest.raises(FrameError):
        decode_frame(encode_frame(HostFrame(1, items)))


def test_the_frames_of_an_outbox_are_within_the_limits():
    outbox = Outbox()
    greeting = Hello(bytes(16), 1, bytes(16))
    count = 3 * MAX_ITEM_MESSAGES
    for number in range(count):
        outbox.add_message(number % 256, b"m")
    for number in range(2 * MAX_FRAME_ITEMS):
        outbox.add(StatusHeartbeat(number, True, False, b""))
        outbox.add_message(0, b"m")
        outbox.greet(greeting)
        outbox.greet(Welcome(bytes(16), True, number, []))
    frames = [decode_frame(frame) for frame in outbox.take(7)]
    items = [item for frame in frames for item in frame.items]
    messages = sum(len(item.messages) for item in items if isinstance(item, RaftMessages))
    assert messages == count + 2 * MAX_FRAME_ITEMS
    beats = [item.sent_ns for item in items if isinstance(item, StatusHeartbeat)]
    assert beats == list(range(2 * MAX_FRAME_ITEMS))
    last = [item for item in items if isinstance(item, Welcome)][-1]
    assert last.incarnation == 2 * MAX_FRAME_ITEMS - 1


def test_answers_to_commands_that_were_never_sent_change_nothing(world):
    forged(world, Accepted(0, 99, 99, [1, 2, 3]), Nack(0, "busy", 0, [(1, 1), (7, 3)]))
    assert not world.cuts
    survives(world)
