"""What a quiet cluster sends, and what waits for the next frame."""

import sys

import pytest

from chaos.sim import World
from cluster.limits import HEARTBEAT_TICKS, MS, TICK_MS
from cluster.raft.messages import HostFrame, StatusHeartbeat, encode_frame

BEATS_PER_S = 1000 // (TICK_MS * HEARTBEAT_TICKS)
LINKS = 20


def quiet(**settings):
    world = World(**settings).start()
    world.run(3)
    return world


def frames_per_s(world):
    before = world.frames
    world.run(4)
    return (world.frames - before) / 4


def test_each_link_carries_one_frame_for_each_heartbeat_period():
    assert frames_per_s(quiet(shards=5)) == LINKS * BEATS_PER_S


def test_responses_are_sent_without_delay_while_a_peer_is_silent():
    world = quiet(shards=5)
    world.nodes[5].crash()
    world.run(5)
    assert frames_per_s(world) >= 2 * 12 * BEATS_PER_S


def test_idle_shards_add_few_python_calls():
    def calls(shards):
        world, seen = quiet(shards=shards), []
        sys.setprofile(lambda frame, event, _: event == "call" and seen.append(frame.f_code))
        try:
            world.run(1)
        finally:
            sys.setprofile(None)
        return sum("/cluster/" in code.co_filename for code in seen)

    assert (calls(40) - calls(5)) / 35 / 5 < 30, "the calls of one shard on one node in a second"


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 5])
def test_high_network_latency_causes_no_election(shards):
    world = quiet(shards=shards, delay_ms=(150, 200))
    terms = [group.term for group in world.nodes[1].host.status().groups]
    world.run(20)
    assert [group.term for group in world.nodes[1].host.status().groups] == terms


def test_the_round_trip_time_does_not_include_the_wait_for_a_frame():
    world = quiet(shards=5, delay_ms=(10, 10))
    for peer in world.nodes[1].host._core.peers.values():
        assert peer.rtt_ns == pytest.approx(20 * MS, abs=2 * MS)


def test_a_status_heartbeat_with_the_maximum_timestamp_gets_a_valid_answer():
    world = quiet(shards=5)
    status = StatusHeartbeat(2**63 - 1, hsm=True, reluctant=False, serves=b"")
    frame = encode_frame(HostFrame(world.nodes[2].host.status().incarnation, [status]))
    for _ in range(10):
        world.nodes[1].host.on_frame(2, frame)
        world.run(0.07)
    assert world.cuts == []
