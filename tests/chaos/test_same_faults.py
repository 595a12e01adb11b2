"""A fault means the same on every driver: one table of schedules, played on each of them.

Each line has a fault and, after the colon, the state that follows. A state names the nodes that are
dead, paused, drained or without their HSM, and the pairs of running nodes that do not hear each
other. It is read from the nodes, never from the driver's own records.
"""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, suppress
from itertools import combinations, cycle, pairwise
from threading import Thread

import pytest

from chaos import faults as f
from chaos.docker import driver as docker
from chaos.driver import NotDoneError, tag, unsupported
from chaos.notation import KINDS, parse
from chaos.process import preparation
from chaos.process.driver import ProcessDriver
from quorumvault_admin.errors import AdminError
from tests.chaos.test_sim_faults import Bench
from tests.support.deploy.builds import wheel
from tests.support.deploy.compose_stack import own_stack
from tests.support.system import fault_effects as effects
from tests.support.waiting import wait_until

ALONE = "apart 1-2 1-3 1-4 1-5"
FOR_LONG = "times=1 every_ms=600000"
SCHEDULES = {
    "a partition ends a cut": f"cut 2 3: apart 2-3; partition 1: {ALONE}; partition 1,2,3,4,5:",
    "a cut adds to a partition": f"partition 1: {ALONE}; cut 2 3: {ALONE} 2-3",
    "a partition leaves a flap": (
        f"flap 1 {FOR_LONG}: {ALONE}; partition 1,2,3,4,5: {ALONE}; resume 1: {ALONE}"
    ),
    "a short flap or a reset leaves a long flap": (
        f"flap 1 {FOR_LONG}: {ALONE}; flap 1 times=1 every_ms=10: {ALONE}; reset-links 2: {ALONE}"
    ),
    "a partition outlasts a restart": f"partition 1: {ALONE}; kill 1: dead 1; start 1: {ALONE}",
    "a kill ends a pause": "pause 1: paused 1; start 1: paused 1; kill 1: dead 1; start 1:",
    "a kill ends a drain": "drain 1: drained 1; kill 1: dead 1; start 1:",
    "a dead node is not paused": "kill 1: dead 1; pause 1: dead 1; resume 1: dead 1; start 1:",
    "a restart loop ends a kill": f"kill 1: dead 1; restart-loop 1 {FOR_LONG}:",
    "a kill holds a restart loop": (
        "restart-loop 1 times=1000 every_ms=1000: ?; kill 1: dead 1; resume 1: dead 1"
    ),
    "freed space ends a kill": "kill 1: dead 1; disk-freed 1:",
    "a start needs the HSM": (
        "hsm-gone 1: no-hsm 1; kill 1: dead 1; start 1: dead 1; hsm-back 1: dead 1; start 1:"
    ),
    "faults follow a healing": "kill 1: dead 1; heal:; kill 2: dead 2",
}
TWICE = {
    "kill 1": ("dead 1", "start 1"),
    "power-cut 1": ("dead 1", "start 1"),
    "stop 1": ("dead 1", "start 1"),
    "torn-write 1": ("dead 1", "start 1"),
    "disk-fails 1": ("dead 1", "start 1"),
    "pause 1": ("paused 1", "resume 1"),
    "drain 1": ("drained 1", "undrain 1"),
    "hsm-gone 1": ("no-hsm 1", "hsm-back 1"),
    "unplug 1": (ALONE, "plug 1"),
    "cut 1 2": ("apart 1-2", "partition 1,2,3,4,5"),
    "partition 1": (ALONE, "partition 1,2,3,4,5"),
    f"flap 1 {FOR_LONG}": (ALONE, "heal"),
    f"restart-loop 1 {FOR_LONG}": ("", "heal"),
    f"clock-strobe 1 ms=100 {FOR_LONG}": ("", "heal"),
    "clock-jump 1 ms=100": ("", "clock-jump 1 ms=-100"),
    "clock-drift 1 rate=1.01": ("", "clock-drift 1 rate=1"),
    "reset-links 1": ("", "heal"),
    "transfer 1 shard=0": ("", "heal"),
    "bad-wire loss=0.01 double=0 reorder=0": ("", "bad-wire loss=0 double=0 reorder=0"),
    "slow-wire low_ms=20 high_ms=30": ("", "heal"),
    **{f"{x}-slow 1 ms=30": ("", f"{x}-slow 1 ms=0") for x in ("link", "lookup", "disk", "hsm")},
    "disk-full 1": ("?", "disk-freed 1"),  # The node may exit, or only step aside.
    "disk-copied 1": ("", "heal"),
}
"""Each fault, the state while it is in force, and the fault that ends it."""
SCHEDULES |= {
    f"{fault.split()[0]} twice": f"{fault}: {state}; {fault}: {state}; {end}:; {end}:"
    for fault, (state, end) in TWICE.items()
}
# These may leave the vault with new nodes, so they come last, and each has a node of its own.
SCHEDULES |= {
    "a new node joins the largest side": (
        f"partition 1: {ALONE}; cut 2 3: {ALONE} 2-3; replace 2: apart 1-3 1-4 1-5 1-6"
    ),
    "replace twice": "replace 3:; replace 3:",
    "disk-restored twice": (
        "disk-copied 4:; kill 4: dead 4; start 4:; disk-restored 4: dead 4; disk-restored 4: dead 4"
    ),
    "byte-flipped twice": "byte-flipped 5 where=0.5: ?; byte-flipped 5 where=0.5: ?",
}
IN_EVERY_RUN = ("a partition ends a cut", "a restart loop ends a kill")


def steps(name):
    for line in SCHEDULES[name].split(";"):
        words, _, state = line.partition(":")
        (fault,) = parse(words.split(), (1, 2, 3, 4, 5))
        yield fault, state.strip()


def cases(impossible):
    return [x for x in SCHEDULES if not any(f.kind(fault) in impossible for fault, _ in steps(x))]


def word_for(*, drained, has_hsm):
    return "drained" if drained else "" if has_hsm else "no-hsm"


def state_of(nodes, heard):
    """`nodes` has the word for each node, and `heard` has the pairs (listener, speaker)."""
    answering = sorted(node for node, word in nodes.items() if word not in ("dead", "paused"))
    apart = [f"{a}-{b}" for a, b in combinations(answering, 2) if not {(a, b), (b, a)} <= heard]
    words = [f"{word} {node}" for node, word in sorted(nodes.items()) if word]
    return " ".join([*words, *(["apart"] if apart else []), *apart])


def play(vault, name):
    for fault, state in (*steps(name), (f.Heal(), "")):
        vault.inject(fault, state)
        if state != "?":
            assert vault.settled(state) == state, f"after {fault}"


class Simulated:
    def __init__(self, bench):
        self.bench, self.world = bench, bench.world

    def inject(self, fault, _state):
        self.bench.do(fault)
        self.bench.guess(self.world.alive[-1])  # A disk fails only when it is written.
        self.world.run(8 if isinstance(fault, f.DiskRestored | f.Heal) else 3)

    def settled(self, _expected):
        world = self.world
        heard = {(b, a) for a, _, b, *_ in world.links if (a, b) not in world.stalled}
        return state_of({each.id: self.word(each) for each in world.nodes.values()}, heard)

    def word(self, node):
        if not node.up or node.backlog is not None:
            return "paused" if node.up else "dead"
        return word_for(drained=node.running.status().drained, has_hsm=node.hsm.healthy)


class Real:
    """A driver, whose event loop runs in a thread."""

    def __init__(self, driver, loop):
        self.driver, self.loop, self.playing = driver, loop, []

    def call(self, work):
        return asyncio.run_coroutine_threadsafe(work, self.loop)

    def inject(self, fault, state):
        driver = self.driver
        deaths, earlier = len(driver.deaths), len(driver.faults.injected)
        if isinstance(fault, f.Heal):
            self.call(driver.heal(effects.SEEN_S)).result()
            while self.playing:
                self.playing.pop().result()
        elif getattr(fault, "every_ms", 0) >= 1000:
            self.playing.append(self.call(driver.apply(fault)))
            effects.until(lambda: driver.faults.injected[earlier:], "the fault has begun")
        else:
            applying, heirs = self.call(driver.apply(fault)), cycle((2, 3))
            while isinstance(fault, f.DiskFails) and not applying.done():
                self.inject(f.Transfer(next(heirs), 0), "")  # Each node syncs the new term.
            with suppress(NotDoneError):
                applying.result()
        if isinstance(fault, f.Start) and state == f"dead {fault.node}":
            effects.until(lambda: driver.deaths[deaths:], "the node has exited")

    def settled(self, expected):
        seen = [None]

        def is_reached():
            with suppress(AdminError):  # A node has just begun or ended.
                seen.append(self.state())
            return seen[-1] == expected

        with suppress(AssertionError):
            wait_until(is_reached, expected, effects.SEEN_S, every_s=0.2)
        return seen[-1]

    def state(self):
        nodes, heard, driver = {}, set(), self.driver
        for node in driver.nodes:
            nodes[node] = {"dead": "dead", "silent": "paused"}.get(effects.liveness(driver, node))
            if nodes[node] is None:
                status = effects.status(driver, node)
                nodes[node] = word_for(drained=status.draining, has_hsm=status.hsm.healthy)
                heard |= {(node, peer.node) for peer in status.peers if effects.is_heard(peer)}
        return state_of(nodes, heard)


@contextmanager
def started(driver):
    loop = asyncio.new_event_loop()
    thread = Thread(target=loop.run_forever)
    thread.start()
    vault = Real(driver, loop)
    try:
        vault.call(driver.start()).result()
        yield vault
    finally:
        try:
            vault.call(driver.stop()).result()
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()


def play_on_real_nodes(vault, name):
    deaths = len(vault.driver.deaths)
    try:
        play(vault, name)
    except Exception:
        vault.inject(f.Heal(), "")
        raise
    assert [each for each in vault.driver.deaths[deaths:] if not each.expected_after] == []


def test_the_table_repeats_every_kind_of_fault():
    repeated = {
        f.kind(one)
        for name in SCHEDULES
        for (one, _), (other, _) in pairwise(steps(name))
        if one == other
    }
    assert repeated == KINDS.keys()


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in IN_EVERY_RUN else pytest.mark.gate)
        for name in cases({tag(kind) for kind in f.NOT_SIMULATED})
    ],
)
def test_in_the_simulator(name):
    bench = Bench()
    try:
        play(Simulated(bench), name)
    finally:
        bench.api.close()
    assert not bench.broken


@pytest.fixture(scope="class")
def processes(tmp_path_factory):
    with started(ProcessDriver(tmp_path_factory.mktemp("nodes"), wan="lan", shards=1)) as vault:
        yield vault


@pytest.fixture(scope="class")
def containers(tmp_path_factory):
    with (
        own_stack(tmp_path_factory.mktemp("place")) as stack,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("QUORUMVAULT_IMAGE", stack.image)
        patch.setenv("WHEEL", wheel())
        root = tmp_path_factory.mktemp("containers")
        with started(docker.DockerDriver(root, shards=1, place=stack.place)) as vault:
            yield vault


@pytest.mark.system
@pytest.mark.gate
class TestProcesses:
    @pytest.mark.parametrize("name", cases(unsupported(preparation.NEVER)))
    def test_with_processes(self, processes, name):
        if name not in cases(processes.driver.impossible):
            pytest.skip("this machine cannot inject one of its faults")
        play_on_real_nodes(processes, name)


@pytest.mark.system
@pytest.mark.gate
@pytest.mark.timeout(3600)
class TestContainers:
    @pytest.mark.parametrize("name", cases(unsupported(docker.NEVER)))
    def test_in_containers(self, containers, name):
        play_on_real_nodes(containers, name)
