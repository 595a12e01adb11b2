"""Random schedules of faults, drawn from a seed.

An episode is a fault and its end. `DECK` holds every kind of episode. A schedule for a real cluster
uses each kind once before it repeats one, so that a long run has all kinds evenly.

The vault promises service with two data centers lost. So at most two nodes are unavailable at a
time (dead, cut off, paused, without HSM or disk space, or recovering), there is one network fault
at a time, and a node has one fault at a time. The simulator has none of these limits
(`chaos.sim.plan`).
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import tag
from chaos.faults import MAX_UNAVAILABLE, Fault, Planned, Schedule
from cluster.types import NodeId

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

FIRST_MS: Final = 2_000
"""The load runs without faults for this long at first."""
RECOVERY_MS: Final = 7_000
"""How long a node counts as unavailable after its fault; a start can take seconds."""
SETTLED_MS: Final = 8_000
"""A started node is ready after this time."""
REPLACING_MS: Final = 60_000
GAP_MS: Final = (500, 6_000)
HOLD_MS: Final = (2_000, 10_000)
EVERYBODY: Final = 5
SHARDS: Final = 256
"""The largest number of shards; drivers take a shard modulo the real number."""

Draws = random.Random
Steps = list[tuple[int, Fault]]
"""(milliseconds since the episode began, fault)."""


@dataclass(frozen=True)
class Episode:
    """A template for one episode of a schedule, which is a fault together with its end.

    `make` returns the episode's faults with their times. It gets the random generator, the nodes to
    hit (the victims), all nodes, and the duration in milliseconds.
    """

    name: str
    victims: int
    make: Callable[[Draws, list[NodeId], list[NodeId], int], Steps]
    kinds: frozenset[str]
    """The kinds of faults that the driver must support."""
    unavailable: bool = True
    """Whether the victims count as unavailable."""
    wire: bool = False
    """Whether it changes the network."""
    at_least_ms: int = 0
    """Its minimum duration."""


def _kill(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [*((0, f.Kill(n)) for n in victims), *((hold, f.Start(n)) for n in victims)]


def _stop(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [(0, f.Stop(victims[0])), (hold, f.Start(victims[0]))]


def _unplug(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [*((0, f.Unplug(n)) for n in victims), *((hold, f.Plug(n)) for n in victims)]


def _restart_loop(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    times = draws.randint(2, 4)
    return [(0, f.RestartLoop(victims[0], times, hold // times))]


def _pause(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [*((0, f.Pause(n)) for n in victims), *((hold, f.Resume(n)) for n in victims)]


def _whole(nodes: list[NodeId]) -> f.Partition:
    return f.Partition((tuple(nodes),))


def _partition(_: Draws, victims: list[NodeId], nodes: list[NodeId], hold: int) -> Steps:
    rest = tuple(n for n in nodes if n not in victims)
    return [(0, f.Partition((rest, tuple(victims)))), (hold, _whole(nodes))]


def _one_way(draws: Draws, victims: list[NodeId], nodes: list[NodeId], hold: int) -> Steps:
    node = victims[0]
    others = [n for n in nodes if n != node]
    if draws.random() < 0.5:
        cuts: Steps = [(0, f.Cut(node, other)) for other in others]
    else:
        cuts = [(0, f.Cut(other, node)) for other in others]
    return [*cuts, (hold, _whole(nodes))]


def _partial_mesh(_: Draws, victims: list[NodeId], nodes: list[NodeId], hold: int) -> Steps:
    bridge, *rest = [n for n in nodes if n not in victims]
    return [
        (0, f.Partition(((bridge, *rest), (bridge, *victims)))),
        (hold, _whole(nodes)),
    ]


def _flap(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    times = draws.randint(3, 8)
    return [(0, f.Flap(victims[0], times, hold // (2 * times)))]


def _reset(_: Draws, victims: list[NodeId], __: list[NodeId], ___: int) -> Steps:
    return [(0, f.ResetLinks(victims[0]))]


def _slow_wire(draws: Draws, _: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    low = draws.randint(10, 60)
    return [(0, f.SlowWire(low, low + draws.randint(20, 120))), (hold, f.SlowWire(5, 20))]


def _disk_full(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [(0, f.DiskFull(victims[0])), (hold, f.DiskFreed(victims[0]))]


def _disk_fails(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [(0, f.DiskFails(victims[0])), (hold, f.Start(victims[0]))]


def _disk_slow(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    ms = draws.choice((20, 100, 400, 1_500))
    return [(0, f.DiskSlow(victims[0], ms)), (hold, f.DiskSlow(victims[0], 0))]


def _old_image(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    """Start a node from an old copy of its disk, and later from its current disk again.

    The node must refuse the copy, because the stamp in its HSM is newer.
    """
    node = victims[0]
    return [
        (0, f.DiskCopied(node)),
        (500, f.Kill(node)),
        (1_500, f.Start(node)),
        (hold + SETTLED_MS, f.DiskRestored(node)),
        (hold + SETTLED_MS + 5_000, f.Start(node)),
    ]


def _rolled_back(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    """Restart nodes from disk copies taken since their last start, and then replace them.

    The HSM's stamp cannot reveal such a copy, so only the node's peers can detect it.
    """
    return [
        *((0, f.DiskCopied(n)) for n in victims),
        *((hold, f.DiskRestored(n)) for n in victims),
        *((hold + 3_000, f.Replace(n)) for n in victims),
    ]


def _byte(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    node = victims[0]
    return [(0, f.ByteFlipped(node, round(draws.random(), 4))), (hold, f.Start(node))]


def _hsm(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [*((0, f.HsmGone(n)) for n in victims), *((hold, f.HsmBack(n)) for n in victims)]


def _clock_jump(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    node = victims[0]
    ms = draws.choice((-1, 1)) * draws.choice((900, 61_000, 3_600_000, 30 * 3_600_000))
    return [(0, f.ClockJump(node, ms)), (hold, f.ClockJump(node, -ms))]


def _clock_drift(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    node = victims[0]
    rate = draws.choice((0.1, 0.9, 1.5, 10.0))
    return [(0, f.ClockDrift(node, rate)), (hold, f.ClockDrift(node, 1.0))]


def _clock_strobe(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    times = draws.randint(5, 20)
    ms = draws.choice((-1, 1)) * draws.choice((300, 5_000, 600_000))
    return [(0, f.ClockStrobe(victims[0], ms, times, hold // (2 * times)))]


def _replace(_: Draws, victims: list[NodeId], __: list[NodeId], ___: int) -> Steps:
    return [(0, f.Kill(victims[0])), (1_000, f.Replace(victims[0]))]


def _drain(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [*((0, f.Drain(n)) for n in victims), *((hold, f.Undrain(n)) for n in victims)]


def _transfer(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    """Transfer the leadership of some random shards to one node, one after the other."""
    times = draws.randint(1, 4)
    return [
        (hold * number // times, f.Transfer(victims[0], draws.randint(0, SHARDS - 1)))
        for number in range(times)
    ]


def kinds_of(*kinds: type) -> frozenset[str]:
    """Return the names that these fault classes have in schedules."""
    return frozenset(map(tag, kinds))


DECK: Final = (
    Episode("kill", 1, _kill, kinds_of(f.Kill, f.Start)),
    Episode("kill-two", 2, _kill, kinds_of(f.Kill, f.Start)),
    Episode("stop", 1, _stop, kinds_of(f.Stop, f.Start)),
    Episode("restart-loop", 1, _restart_loop, kinds_of(f.RestartLoop)),
    Episode("pause", 1, _pause, kinds_of(f.Pause, f.Resume)),
    Episode("pause-two", 2, _pause, kinds_of(f.Pause, f.Resume)),
    Episode("partition", 1, _partition, kinds_of(f.Partition), wire=True),
    Episode("partition-two", 2, _partition, kinds_of(f.Partition), wire=True),
    Episode("one-way", 1, _one_way, kinds_of(f.Cut, f.Partition), wire=True),
    Episode("partial-mesh", 2, _partial_mesh, kinds_of(f.Partition), wire=True),
    Episode("flap", 1, _flap, kinds_of(f.Flap), wire=True),
    Episode("reset-links", 1, _reset, kinds_of(f.ResetLinks), wire=True),
    Episode("unplug", 1, _unplug, kinds_of(f.Unplug, f.Plug), wire=True),
    Episode("unplug-two", 2, _unplug, kinds_of(f.Unplug, f.Plug), wire=True),
    Episode("slow-wire", 0, _slow_wire, kinds_of(f.SlowWire), wire=True),
    Episode("disk-full", 1, _disk_full, kinds_of(f.DiskFull, f.DiskFreed)),
    Episode("disk-fails", 1, _disk_fails, kinds_of(f.DiskFails, f.Start)),
    Episode("disk-slow", 1, _disk_slow, kinds_of(f.DiskSlow)),
    Episode(
        "old-image",
        1,
        _old_image,
        kinds_of(f.DiskCopied, f.DiskRestored, f.Start),
        at_least_ms=25_000,
    ),
    Episode(
        "rolled-back",
        1,
        _rolled_back,
        kinds_of(f.DiskCopied, f.DiskRestored, f.Replace),
        at_least_ms=REPLACING_MS,
    ),
    Episode("byte-flipped", 1, _byte, kinds_of(f.ByteFlipped, f.Start)),
    Episode("hsm-gone", 1, _hsm, kinds_of(f.HsmGone, f.HsmBack)),
    Episode("hsm-gone-two", 2, _hsm, kinds_of(f.HsmGone, f.HsmBack)),
    Episode("clock-jump", 1, _clock_jump, kinds_of(f.ClockJump)),
    Episode("clock-drift", 1, _clock_drift, kinds_of(f.ClockDrift), unavailable=False),
    Episode("clock-strobe", 1, _clock_strobe, kinds_of(f.ClockStrobe)),
    Episode("replace", 1, _replace, kinds_of(f.Kill, f.Replace), at_least_ms=REPLACING_MS),
    Episode("drain", 1, _drain, kinds_of(f.Drain, f.Undrain)),
    Episode("transfer", 1, _transfer, kinds_of(f.Transfer), unavailable=False),
)


@dataclass
class _Draft:
    """The unfinished schedule, and the time until which each node is busy."""

    nodes: list[NodeId]
    planned: list[Planned] = field(default_factory=list)
    busy: dict[NodeId, int] = field(default_factory=dict)
    unavailable: dict[NodeId, int] = field(default_factory=dict)
    wire: int = 0

    def victims(self, draws: Draws, episode: Episode, at_ms: int) -> list[NodeId] | None:
        """Choose the nodes for an episode's faults; None if the episode cannot begin yet."""
        if episode.wire and self.wire > at_ms:
            return None
        gone = [n for n, until in self.unavailable.items() if until > at_ms]
        if episode.unavailable and len(gone) + episode.victims > MAX_UNAVAILABLE:
            return None
        free = [n for n in self.nodes if self.busy.get(n, 0) <= at_ms]
        return draws.sample(free, episode.victims) if len(free) >= episode.victims else None

    def add(
        self, episode: Episode, victims: list[NodeId], at_ms: int, steps: Steps, hold: int
    ) -> None:
        """Add an episode's faults to the schedule, and mark the nodes that they hit as busy.

        The nodes stay busy for at least `hold` milliseconds and until the last fault, and then for
        a time of recovery.
        """
        lasts = max(hold, steps[-1][0], episode.at_least_ms)
        end = at_ms + lasts + RECOVERY_MS
        for node in victims:
            self.busy[node] = end
            if episode.unavailable:
                self.unavailable[node] = end
        if episode.wire:
            self.wire = end
        self.planned += [Planned(at_ms + later, fault) for later, fault in steps]
        for _, fault in steps:
            if isinstance(fault, f.Replace):
                self.replace(fault.node, end)

    def replace(self, old: NodeId, until: int) -> None:
        """Replace a member; the new node has the next free id."""
        new = NodeId(max(self.nodes) + 1)
        self.nodes[self.nodes.index(old)] = new
        self.busy[new] = self.unavailable[new] = until
        self.unavailable.pop(old, None)


def made_unavailable(fault: Fault, members: Sequence[int]) -> frozenset[int] | None:
    """Return the nodes that this fault makes unavailable.

    The result is None if the fault does not affect availability, and empty for a one-way cut.
    """
    match fault:
        case f.Partition(sides):
            return (frozenset(members) - f.placed(sides, members)[0]) or None
        case f.Cut():
            return frozenset()
        case _:
            node = f.node_of(fault)
            return frozenset({node}) if node is not None and fault.makes_node_unavailable else None


def random_schedule(seed: int, duration_ms: int, kinds: frozenset[str]) -> Schedule:
    """Draw episodes for a real cluster; ends with `Heal`.

    Args:
        seed: the same seed gives the same schedule, for the same kinds.
        duration_ms: every episode ends within this time.
        kinds: names of the faults that the driver supports.
    """
    draws = random.Random(f"{seed} schedule")  # noqa: S311 - a seed reproduces
    draft = _Draft([NodeId(number) for number in range(1, EVERYBODY + 1)])
    possible = [episode for episode in DECK if episode.kinds <= kinds]
    deck: list[Episode] = []
    at_ms = FIRST_MS
    while at_ms + HOLD_MS[0] + RECOVERY_MS < duration_ms:
        if not deck:
            deck = draws.sample(possible, len(possible))
        room = min(HOLD_MS[1], duration_ms - at_ms - RECOVERY_MS)
        hold = draws.randint(HOLD_MS[0], max(room, HOLD_MS[0]))
        for episode in deck:
            if at_ms + episode.at_least_ms + RECOVERY_MS > duration_ms:
                continue
            victims = draft.victims(draws, episode, at_ms)
            if victims is not None:
                deck.remove(episode)
                steps = episode.make(draws, victims, list(draft.nodes), hold)
                draft.add(episode, victims, at_ms, steps, hold)
                break
        at_ms += draws.randint(*GAP_MS)
    heal = Planned(duration_ms, f.Heal())
    return (*sorted(draft.planned, key=lambda each: each.at_ms), heal)
