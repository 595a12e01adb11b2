"""Frames between nodes that divide their shards differently."""

from itertools import product
from typing import get_args

import pytest
from msgspec.structs import replace

from cluster.raft import messages as m
from cluster.raft.worker_frames import FrameJoiner, split_frame
from cluster.schema import ShardMark
from cluster.types import Access
from cluster.workers import WorkerSlot

SHARDS = 10
ONLY = WorkerSlot(0, 1, SHARDS)
LOW, HIGH = ONLY.counterparts(2)
WELCOME = m.Welcome(bytes(16), True, 1, [])
STATUS = m.StatusHeartbeat(5, True, False, b"\xff\xff", b"\xff\xff", 7)
FOR_ALL = [
    m.Hello(bytes(16), 1, bytes(16)),
    WELCOME,
    STATUS,
    m.Pong(5),
    m.Condition(Access.OPEN, 0),
]


def frame(*items, incarnation=1):
    return m.encode_frame(m.HostFrame(incarnation, list(items)))


def joined(joiner, sender, *items, incarnation=1):
    return m.decode_frame(joiner.join(sender, frame(*items, incarnation=incarnation))).items


def items_of(shards):
    items = [
        *FOR_ALL,
        m.RaftMessages([(shard, data) for data in (b"first", b"second") for shard in shards]),
        m.Marks([ShardMark(shard, 1, 1, 1) for shard in shards]),
        m.HashReport([m.HashPoint(shard, 1, bytes(32)) for shard in shards]),
    ]
    for shard in shards:
        items += [
            m.Forward(shard, [(1, 1, b"command")]),
            m.Nack(shard, "busy", 0, [(1, 1)]),
            m.Accepted(shard, 1, 1, [1]),
            m.SnapshotProgress(shard, "out", "going"),
            m.Waiting(shard, [2]),
            m.LedgerRequest(shard),
            m.LedgerOffer(shard, "out", 1, 1, bytes(32)),
        ]
    return items


def test_every_item_reaches_the_worker_of_its_shard_once_and_in_order():
    assert set(map(type, items_of([0]))) == set(get_args(m.Item))
    for ours, theirs in product(range(1, SHARDS + 1), repeat=2):
        for own in ONLY.counterparts(ours):
            expected = [
                (other.index, frame(*items_of(common)))
                for other in ONLY.counterparts(theirs)
                if (common := sorted({*own.shards} & {*other.shards}))
            ]
            assert split_frame(own, theirs, frame(*items_of(own.shards))) == expected


def test_a_worker_gets_no_empty_frame():
    payload = frame(m.RaftMessages([(9, b"message")]))
    assert split_frame(ONLY, 2, payload) == [(1, payload)]


def test_frames_are_not_decoded_if_both_nodes_have_the_same_worker_count():
    assert split_frame(HIGH, 2, b"no frame") == [(1, b"no frame")]
    payload = frame(STATUS)
    assert FrameJoiner(HIGH).join(HIGH, payload) is payload


def test_a_malformed_frame_is_left_to_the_host():
    assert FrameJoiner(ONLY).join(LOW, b"no frame") == b"no frame"


def test_a_welcome_needs_every_worker_and_has_the_marks_of_each():
    joiner, low, high = FrameJoiner(ONLY), ShardMark(0, 2, 2, 2), ShardMark(9, 3, 3, 3)
    first = replace(WELCOME, marks=[low, ShardMark(8, 9, 9, 9)], voter=False)
    for _ in range(2):
        assert joined(joiner, LOW, first, m.Pong(1)) == [m.Pong(1)]
    whole = joined(joiner, HIGH, replace(WELCOME, marks=[high]))
    assert whole == [replace(WELCOME, marks=[low, high], voter=False)]


def test_a_refusal_by_one_worker_is_not_overridden_by_another():
    joiner, refusal = FrameJoiner(ONLY), replace(WELCOME, accepted=False)
    joined(joiner, LOW, WELCOME)
    assert joined(joiner, LOW, refusal) == [refusal]
    assert joined(joiner, HIGH, WELCOME) == []


@pytest.mark.parametrize(
    ("sender", "nonce", "incarnation"),
    [(LOW, b"an earlier start", 1), (LOW, bytes(16), 0), (WorkerSlot(0, 3, SHARDS), bytes(16), 1)],
)
def test_parts_of_different_starts_are_not_joined(sender, nonce, incarnation):
    joiner = FrameJoiner(ONLY)
    joined(joiner, sender, replace(WELCOME, nonce=nonce), incarnation=incarnation)
    assert joined(joiner, HIGH, WELCOME) == []
    assert joined(joiner, LOW, WELCOME) == [WELCOME]


def test_a_condition_is_passed_on_at_once_with_the_worst_that_any_worker_reports():
    joiner, well = FrameJoiner(ONLY), m.Condition(Access.OPEN, 0)
    slow, closed = m.Condition(Access.OPEN, 900), m.Condition(Access.CLOSED, 0)
    assert joined(joiner, LOW, slow) == [slow]
    assert joined(joiner, HIGH, closed) == [m.Condition(Access.CLOSED, 900)]
    assert joined(joiner, LOW, well) == [closed]
    assert joined(joiner, LOW, well, incarnation=2) == [well]


def test_a_joined_status_is_the_worst_of_its_parts_and_needs_a_part_from_every_worker():
    joiner = FrameJoiner(ONLY)
    assert joined(joiner, LOW, m.StatusHeartbeat(1, False, True, b"\x01", b"", 6)) == []
    whole = m.StatusHeartbeat(5, False, True, b"\xe1\x03", b"\xe0\x03", 6)
    assert joined(joiner, HIGH, STATUS) == [whole]
    assert joined(joiner, HIGH, STATUS) == []
