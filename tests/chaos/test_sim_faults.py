"""The effects of simulated faults on one node: a disk that fills up, a slow or missing HSM."""

from dataclasses import dataclass, field

import pytest

from chaos import faults as f
from chaos.sim import Account, World
from chaos.sim.api import SimApi, caller_of, received
from chaos.sim.disk import TOTAL
from chaos.sim.inject import Injector
from chaos.sim.invariants import Invariants
from chaos.sim.reference import Reference
from chaos.sim.shares import ShareLog
from chaos.sim.trace import Trace
from chaos.sim.units import CLUSTER, MS, SECOND
from chaos.sim.worker import NO_SPACE
from cluster.host.peers import PeerMessaging
from cluster.raft.rollback_check import StartCheck
from cluster.state_machine.record import Rules
from cluster.storage.disk_space import FULL_BYTES, SHORT_BYTES, SpaceLevel
from cluster.types import ShardId
from node.api.attempts import Attempt
from quorumvault_engines.api import AttemptBody

SALT = 7


@dataclass
class Bench:
    """A world with all checks and all kinds of faults, and one account."""

    world: World = field(default_factory=lambda: World(shards=1))
    broken: list[str] = field(default_factory=list)

    def __post_init__(self):
        world, broken = self.world, self.broken.append
        trace = Trace(world)
        reference = Reference(world, Rules(CLUSTER, world.limit), broken)
        invariants = Invariants(world, reference, trace, broken)
        self.injector = Injector(world, invariants, trace, broken)
        self.shares = ShareLog(reference, world.limit, broken)
        self.api = SimApi(world, invariants, reference, self.shares, broken)
        world.start()
        self.account = Account("user", shards=1).enrol(world, world.leader())
        world.run(1)
        self.follower = next(n for n in world.nodes.values() if n.id != world.leader())

    def do(self, *faults):
        for fault in faults:
            self.injector.apply(fault, SALT)

    def guess(self, node, number=1):
        """Send an attempt; returns the list that will get the replies."""
        replies = []
        body = received(AttemptBody(self.account.ke1(number)))
        caller, sent_ns = caller_of(self.account.record_id), node.clock.monotonic_ns()
        self.api.ask(
            node.id,
            self.account.record_id,
            body,
            lambda context: Attempt(context, caller, body, sent_ns).answer(),
            replies.append,
        )
        return replies


@pytest.fixture
def bench():
    bench = Bench()
    yield bench
    bench.api.close()
    assert not bench.broken


def room(node):
    return node.running.status().room


def test_a_node_whose_disk_fills_slowly_steps_down_and_later_recovers(bench):
    node = bench.follower
    process_number = node.process_number
    for free, expected in (
        (SHORT_BYTES - 1, SpaceLevel.SHORT),
        (FULL_BYTES - 1, SpaceLevel.FULL),
        (FULL_BYTES + 1, SpaceLevel.FULL),
        (SHORT_BYTES - 1, SpaceLevel.SHORT),
        (TOTAL, SpaceLevel.ENOUGH),
    ):
        node.space.free = free
        bench.world.run(0.2)
        assert room(node) is expected
    assert node.process_number == process_number


def test_a_commit_on_a_full_disk_stops_the_node_until_space_is_freed(bench):
    node = bench.follower
    node.space.free = 0
    bench.guess(node)
    bench.world.until(lambda: not node.up, 5)
    assert node.stopped == NO_SPACE
    bench.world.run(5)  # the supervisor restarts the process, which then waits for space
    assert not node.up
    bench.do(f.DiskFreed(node.id))
    bench.world.until(lambda: node.up and node.running.status().stepping, 5)
    bench.world.until(bench.world.settled, 5)


def test_a_second_disk_full_frees_no_space(bench):
    node = bench.follower
    bench.do(f.DiskFull(node.id))
    bench.world.run(2.1)
    free = node.space.free
    for salt in range(6):
        bench.injector.apply(f.DiskFull(node.id), salt)
        bench.world.run(0.01)
        assert node.space.free == free


def test_a_flap_cuts_for_its_period_and_connects_for_as_long(bench):
    bench.do(f.Flap(1, 2, 100))
    seen = []
    for _ in range(10):
        bench.world.run(0.025)
        seen.append(bench.world.connected(1, 2))
        bench.world.run(0.025)
    assert seen == 2 * [False, False, True, True] + [True, True]


def test_the_end_of_a_strobe_leaves_a_drift_in_force(bench):
    bench.do(f.ClockDrift(1, 2.0), f.ClockStrobe(1, 5, 1, 10))
    bench.world.run(0.1)
    assert bench.world.nodes[1].clock.real_ns(2 * SECOND) == SECOND


def test_a_snapshot_file_cannot_be_written_to_a_full_disk(bench):
    node = bench.follower
    node.space.free = 10
    got = []
    peer = bench.world.leader()
    bench.world.machines[peer].files["whole"] = b"x" * 11
    network = node.running._core.ports.network
    network.fetch_snapshot(peer, "whole", "in", shard=0, size=11, done=got.append)
    bench.world.run(1)
    assert got == [False]
    with pytest.raises(OSError, match="No space left"):
        node.running._core.ports.files.create("own").write(b"x" * 11)


def test_a_node_whose_leftover_snapshots_fill_its_disk_deletes_them_and_starts(bench):
    node = bench.follower
    node.space.free = 2 * FULL_BYTES
    node.files["out-1"] = bytes(2 * FULL_BYTES)
    bench.guess(node)
    bench.world.until(lambda: not node.up, 5)
    assert node.stopped == NO_SPACE
    assert node.files, "they outlive the process"
    bench.world.until(lambda: node.up and node.running.status().stepping, 5)
    assert not node.files
    bench.world.until(bench.world.settled, 5)


def test_a_paused_node_answers_when_it_resumes_and_a_killed_one_never(bench):
    node = bench.follower
    node.pause()
    replies = bench.guess(node)
    bench.world.run(1)
    assert not replies
    node.resume()
    bench.world.until(lambda: replies, 5)
    assert replies[0].ok
    replies = bench.guess(node, 2)
    bench.world.until(lambda: bench.account.attempt(2) in attempts(bench, node), 5)
    node.crash()
    bench.world.until(lambda: replies, 5)
    assert replies[0].code == "lost"
    bench.world.run(10)
    assert len(replies) == 1


def attempts(bench, node):
    return node.running.view(bench.account.record_id)[0].attempts


def test_slow_hsms_delay_an_evaluation_and_change_nothing_else(bench):
    quick = bench.guess(bench.follower)
    bench.world.until(lambda: quick, 5)
    bench.do(*(f.HsmSlow(node, 700) for node in bench.world.node_ids))
    began = bench.world.now
    slow = bench.guess(bench.follower, 2)
    bench.world.until(lambda: slow, 10)
    assert quick[0].ok
    assert slow[0].ok
    assert bench.world.now - began >= 700 * MS


def test_an_hsm_lost_during_an_evaluation_gives_no_share_and_the_guess_stays_charged(bench):
    node = bench.follower
    bench.do(*(f.HsmSlow(each, 700) for each in bench.world.node_ids))
    replies = bench.guess(node)
    bench.world.until(lambda: bench.account.attempt(1) in attempts(bench, bench.world.nodes[1]), 5)
    bench.do(*(f.HsmGone(each) for each in bench.world.node_ids))
    bench.world.until(lambda: replies, 10)
    assert replies[0].code == "hsm-unavailable"
    assert replies[0].charged == "yes"
    assert bench.shares.evaluations == 0
    bench.do(f.Heal())
    bench.world.run(2)
    again = bench.guess(node)
    bench.world.until(lambda: again, 10)
    assert again[0].body["replayed"]
    assert bench.world.now < 60 * SECOND


def aged(bench, *nodes):
    """Copy the disk of each node, and then let them acknowledge an entry that the copies lack."""
    bench.do(*(f.DiskCopied(node) for node in nodes))
    replies = bench.guess(bench.world.nodes[bench.world.leader()])
    bench.world.until(lambda: replies, 5)
    bench.world.run(0.5)  # The entry and then the mark may each wait for a heartbeat.


@pytest.mark.parametrize("count", [1, 2])
def test_an_old_disk_image_is_refused_if_a_peer_remembers_newer_state(bench, count):
    nodes = [n for n in bench.world.node_ids if n != bench.world.leader()][:count]
    aged(bench, *nodes)
    bench.do(*(f.DiskRestored(node) for node in nodes))
    bench.world.until(lambda: bench.injector.lost == set(nodes), 5)
    assert all("rolled back" in bench.world.nodes[node].stopped for node in nodes)


def test_restoring_an_up_to_date_disk_image_loses_nothing(bench):
    nodes = bench.world.node_ids[:2]
    faults = [make(node) for make in (f.DiskCopied, f.DiskRestored) for node in nodes]
    bench.do(*faults)
    world = bench.world
    world.until(lambda: len(world.alive) == 5 and world.led() and world.settled(), 20)
    world.until(lambda: len(world.nodes[nodes[0]].running.share_servers(ShardId(0))) == 5, 10)
    replies = bench.guess(world.nodes[nodes[0]])
    world.until(lambda: replies, 10)
    assert replies[0].ok


def test_the_simulator_reports_an_old_disk_that_a_node_accepts(monkeypatch):
    bench = Bench()
    aged(bench, bench.follower.id)
    monkeypatch.setattr(StartCheck, "_check", lambda *_: None)
    # Rule (d) does not stop it either.
    monkeypatch.setattr(PeerMessaging, "_on_raft_messages", lambda *_: None)
    bench.do(f.DiskRestored(bench.follower.id))
    bench.world.run(5)
    assert any(each.startswith("old-disk-runs") for each in bench.broken)
    bench.api.close()


def test_the_simulator_reports_an_incarnation_that_is_used_twice(bench):
    node = bench.follower
    stamp = node.stamp
    for hsm in (node.stamp, stamp):  # the second time, the HSM has its earlier stamp
        node.crash()
        node.stamp = hsm
        node.start()
        bench.world.run(2)
    assert bench.broken[0] == f"incarnation-again: node {node.id} already used 2"
    bench.broken.clear()


def test_a_commit_that_only_a_killed_node_knew_is_counted_after_its_restart():
    """The last batch was on the disk, but no check had seen its commit, so a share for it must not
    count as uncharged.
    """
    world = World(seed=3, shards=1, limit=3)
    broken = []
    reference = Reference(world, Rules(CLUSTER, 3), broken.append)
    Invariants(world, reference, Trace(world), broken.append)
    world.start()
    account = Account("user", shards=1).enrol(world, 2)
    world.until(world.settled)
    unwatched, world.moments[:] = world.moments[:], []
    assert world.applied(2, account.charge(1)).status == "done"
    world.until(world.settled)
    world.run(1)  # the commit goes to disk with the next batch
    before = reference.last[0]
    world.nodes[3].crash()
    world.moments[:] = unwatched
    world.nodes[3].start()
    assert reference.last[0] > before
    assert not broken
