"""Named schedules of faults.

`seconds` is the duration of the load; every schedule ends with `Heal`. No schedule leaves the vault
without a quorum for long, and every client must be served. A scenario with a
`demand` also requires that users are served while its faults last (I14).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from chaos import faults as f
from chaos.checkers.progress import LIGHT, Demand
from chaos.faults import Planned, Schedule
from chaos.slow_parts import END_MS, Case
from cluster.types import NodeId

if TYPE_CHECKING:
    from collections.abc import Iterable

    from chaos.faults import Fault

N1, N2, N3, N4, N5 = EVERYBODY = tuple(NodeId(number) for number in range(1, 6))
WHOLE: Final = f.Partition((EVERYBODY,))


class Scenario(Struct, frozen=True):
    """A schedule with a name."""

    name: str
    story: str
    """What is done to the vault."""
    must_hold: str
    """What these faults put to the test. Every run checks all rules."""
    seconds: int
    schedule: Schedule
    demand: Demand = Demand()

    def without_power_cuts(self) -> Schedule:
        """Return the schedule with a `Kill` in place of each `PowerCut`.

        It is for a machine that cannot discard unsynced writes.
        """
        return tuple(
            Planned(each.at_ms, f.Kill(fault.node)) if isinstance(fault, f.PowerCut) else each
            for each in self.schedule
            for fault in [each.fault]
        )


def _at(*steps: tuple[float, Fault | Iterable[Fault]]) -> Schedule:
    """Build a schedule, sorted by time, from pairs of a time in seconds and one or more faults."""
    planned: list[Planned] = []
    for seconds, what in steps:
        each = (what,) if isinstance(what, f.Fault) else tuple(what)
        planned += [Planned(int(seconds * 1000), fault) for fault in each]
    return tuple(sorted(planned, key=lambda each: each.at_ms))


def _cuts_from(node: NodeId) -> tuple[Fault, ...]:
    return tuple(f.Cut(node, other) for other in EVERYBODY if other != node)


def _slow(name: str, story: str, must_hold: str, case: Case) -> Scenario:
    """Build a scenario from one case of `chaos.slow_parts`."""
    return Scenario(name, story, must_hold, END_MS // 1000, case.schedule, LIGHT)


_ALL: Final = (
    Scenario(
        "two-dead",
        "Two nodes are killed at once and restarted, and then two others.",
        "All four must rejoin, and no count or key may be lost.",
        40,
        _at(
            (3, (f.Kill(N1), f.Kill(N2))),
            (12, (f.Start(N1), f.Start(N2))),
            (22, (f.Kill(N4), f.Kill(N5))),
            (30, (f.Start(N4), f.Start(N5))),
            (40, f.Heal()),
        ),
    ),
    Scenario(
        "rolling-restart",
        "Each node in turn is killed and restarted.",
        "No count or key may be lost.",
        58,
        _at(
            *((3 + 10 * place, f.Kill(node)) for place, node in enumerate(EVERYBODY)),
            *((5 + 10 * place, f.Start(node)) for place, node in enumerate(EVERYBODY)),
            (58, f.Heal()),
        ),
    ),
    Scenario(
        "leader-isolated",
        "Each node in turn is cut off from its peers, while clients still reach it.",
        "It must give no outdated answer.",
        46,
        _at(
            *(
                (3 + 8 * place, f.Partition(((node,), tuple(n for n in EVERYBODY if n != node))))
                for place, node in enumerate(EVERYBODY)
            ),
            (43, WHOLE),
            (46, f.Heal()),
        ),
    ),
    Scenario(
        "one-way",
        "Links fail in one direction: first from one node, then to another, then among three.",
        "No answer may be outdated, and no count or key may be lost.",
        36,
        _at(
            (3, _cuts_from(N1)),
            (11, WHOLE),
            (15, tuple(f.Cut(other, N2) for other in EVERYBODY if other != N2)),
            (23, WHOLE),
            (25, (f.Cut(N3, N4), f.Cut(N4, N5), f.Cut(N5, N3))),
            (33, WHOLE),
            (36, f.Heal()),
        ),
    ),
    Scenario(
        "partial-mesh",
        "The network splits into two groups that share one node. Then each node reaches only two "
        "others.",
        "No answer may be outdated, and no count or key may be lost.",
        36,
        _at(
            (3, f.Partition(((N1, N2, N3), (N3, N4, N5)))),
            (14, WHOLE),
            (18, f.Partition(((N1, N2), (N2, N3), (N3, N4), (N4, N5), (N5, N1)))),
            (30, WHOLE),
            (36, f.Heal()),
        ),
    ),
    Scenario(
        "flapping",
        "Two nodes are cut off and reconnected many times, and the connections of the others are "
        "reset.",
        "The links must come back, and no count or key may be lost.",
        34,
        _at(
            (3, f.Flap(N1, 10, 250)),
            (10, f.ResetLinks(N2)),
            (12, f.ResetLinks(N3)),
            (14, f.Flap(N4, 4, 1500)),
            (28, f.ResetLinks(N5)),
            (34, f.Heal()),
        ),
    ),
    Scenario(
        "pause-leader",
        "Each node in turn is paused for longer than an election takes.",
        "It must give no outdated answer when it resumes.",
        48,
        _at(
            *((3 + 9 * place, f.Pause(node)) for place, node in enumerate(EVERYBODY)),
            *((8 + 9 * place, f.Resume(node)) for place, node in enumerate(EVERYBODY)),
            (48, f.Heal()),
        ),
    ),
    Scenario(
        "disk-full",
        "The disks of two nodes fill up, and the space is freed later.",
        "Both nodes must recover, and no count or key may be lost.",
        40,
        _at(
            (3, f.DiskFull(N2)),
            (9, f.DiskFull(N4)),
            (18, f.DiskFreed(N2)),
            (26, f.DiskFreed(N4)),
            (40, f.Heal()),
        ),
    ),
    Scenario(
        "disk-fails",
        "A disk sync fails on two nodes in turn, and a third node's disk is slow.",
        "The two must start again without losing a count or a key.",
        36,
        _at(
            (3, f.DiskFails(N1)),
            (9, f.Start(N1)),
            (16, f.DiskFails(N5)),
            (20, f.DiskSlow(N3, 800)),
            (24, f.Start(N5)),
            (28, f.DiskSlow(N3, 0)),
            (36, f.Heal()),
        ),
    ),
    Scenario(
        "hsm-gone",
        "The HSMs of two nodes are removed and later restored.",
        "Both nodes must recover, and no count or key may be lost.",
        30,
        _at(
            (3, f.HsmGone(N1)),
            (6, f.HsmGone(N3)),
            (16, f.HsmBack(N1)),
            (20, f.HsmBack(N3)),
            (30, f.Heal()),
        ),
    ),
    Scenario(
        "clock-jump",
        "The clocks of four nodes jump by up to 25 hours, run too fast or too slow, or jump back "
        "and forth.",
        "Nobody may gain a guess, and no lock may be lifted.",
        36,
        _at(
            (3, f.ClockJump(N1, 3_600_000)),
            (5, f.ClockJump(N2, -30_000)),
            (7, f.ClockDrift(N3, 10.0)),
            (9, f.ClockStrobe(N4, 600_000, 20, 200)),
            (18, f.ClockJump(N1, -90_000_000)),
            (22, f.ClockDrift(N3, 0.2)),
            (28, f.ClockJump(N1, 86_400_000)),
            (29, f.ClockDrift(N3, 1.0)),
            (36, f.Heal()),
        ),
    ),
    Scenario(
        "power-cut-all",
        "All five nodes lose their power and their unsynced data at once, three times.",
        "Every acknowledged count and key must survive.",
        46,
        _at(
            *((4 + 14 * time, map(f.PowerCut, EVERYBODY)) for time in range(3)),
            *((5 + 14 * time, map(f.Start, EVERYBODY)) for time in range(3)),
            (46, f.Heal()),
        ),
    ),
    Scenario(
        "power-cut-paused",
        "Two nodes are paused, and a third loses its power. Then the paused nodes return with it, "
        "and the other two are paused.",
        "The three must have every acknowledged count and key.",
        40,
        _at(
            (3, (f.Pause(N1), f.Pause(N2))),
            (13, f.PowerCut(N5)),
            (14, (f.Pause(N3), f.Pause(N4))),
            (15, (f.Resume(N1), f.Resume(N2), f.Start(N5))),
            (32, (f.Resume(N3), f.Resume(N4))),
            (40, f.Heal()),
        ),
    ),
    Scenario(
        "long-pause",
        "Two nodes with slow disks are paused for 35 s, in the middle of their writes.",
        "They must not blame their disks, and must rejoin when they resume.",
        50,
        _at(
            (1, (f.DiskSlow(N1, 100), f.DiskSlow(N2, 100))),
            (5, (f.Pause(N1), f.Pause(N2))),
            (40, (f.Resume(N1), f.Resume(N2))),
            (50, f.Heal()),
        ),
    ),
    Scenario(
        "star",
        "A node is cut off and falls behind. Then it is the only node that reaches the others.",
        "It must catch up, lead, and serve every client alone.",
        85,
        _at(
            (3, f.Partition(((N1, N2, N3, N4), (N5,)))),
            (12, f.Partition(tuple((N5, node) for node in EVERYBODY[:-1]))),
            (82, WHOLE),  # Clients give up after a minute.
            (85, f.Heal()),
        ),
    ),
    Scenario(
        "drain-paused",
        "An operator drains a node while two others are paused.",
        "No guess may be lost or counted twice, and the vault must recover.",
        32,
        _at(
            (3, (f.Pause(N1), f.Pause(N2))),
            (8, f.Drain(N3)),
            (20, (f.Resume(N1), f.Resume(N2))),
            (26, f.Undrain(N3)),
            (32, f.Heal()),
        ),
    ),
    Scenario(
        "replace-cut-off",
        "A node is replaced while another is cut off. The new node is killed again and again "
        "while it fetches its data over slow links.",
        "It must take over, and nobody may gain a guess.",
        70,
        _at(
            (3, (f.Partition(((N1, N2, N3, N4), (N5,))), f.Kill(N2), f.LinkSlow(N2, 150))),
            (8, f.Replace(N2)),
            (9, f.RestartLoop(NodeId(6), 4, 4_500)),
            (50, f.Partition(((N1, NodeId(6), N3, N4, N5),))),
            (70, f.Heal()),
        ),
    ),
    Scenario(
        "old-image",
        "Two nodes are started from disk copies that were made before their last restart.",
        "They must refuse the copies, and rejoin with their current disks.",
        34,
        _at(
            (2, (f.DiskCopied(N1), f.DiskCopied(N4))),
            (3, (f.Kill(N1), f.Kill(N4))),
            (4, (f.Start(N1), f.Start(N4))),
            (14, f.DiskRestored(N1)),
            (18, f.DiskRestored(N4)),
            (22, f.Start(N1)),
            (26, f.Start(N4)),
            (34, f.Heal()),
        ),
    ),
    Scenario(
        "rolled-back",
        "A node is started from a disk copy that was made since its last restart, and is then "
        "replaced.",
        "It must be refused, and nobody may gain a guess.",
        80,
        _at(
            (3, f.DiskCopied(N3)),
            (13, f.DiskRestored(N3)),
            (20, f.Replace(N3)),
            (80, f.Heal()),
        ),
    ),
    Scenario(
        "byte-flipped",
        "One bit is flipped in the stores of two nodes.",
        "A node must stop rather than use damaged data, and nobody may gain a guess.",
        34,
        _at(
            (5, f.ByteFlipped(N2, 0.3)),
            (12, f.Start(N2)),
            (20, f.ByteFlipped(N5, 0.7)),
            (26, f.Start(N5)),
            (34, f.Heal()),
        ),
    ),
    Scenario(
        "replace",
        "Two nodes in turn are killed and replaced with new nodes.",
        "The new nodes must take over, and nobody may gain a guess.",
        150,
        _at(
            (4, f.Kill(N2)),
            (6, f.Replace(N2)),
            (70, f.Kill(N5)),
            (72, f.Replace(N5)),
            (150, f.Heal()),
        ),
    ),
    Scenario(
        "old-book",
        "A node is down while another is replaced, and returns with the old cluster file. Then "
        "the other nodes fail in turn.",
        "No count or key may be lost.",
        90,
        _at(
            (3, f.Kill(N3)),
            (4, f.Kill(N2)),
            (5, f.Replace(N2)),
            (40, f.Start(N3)),
            (52, f.Kill(N1)),
            (60, f.Start(N1)),
            (68, f.Pause(N4)),
            (74, f.Resume(N4)),
            (80, f.Kill(N5)),
            (86, f.Start(N5)),
            (90, f.Heal()),
        ),
    ),
    Scenario(
        "operator",
        "An operator moves leaders and drains nodes while nodes are killed.",
        "No guess may be lost or counted twice.",
        40,
        _at(
            (3, (f.Transfer(N2, 0), f.Transfer(N2, 1), f.Transfer(N2, 2))),
            (6, f.Kill(N2)),
            (8, f.Transfer(N4, 0)),
            (12, (f.Start(N2), f.Drain(N4))),
            (16, f.Transfer(N4, 1)),
            (20, f.Undrain(N4)),
            (22, f.Drain(N1)),
            (24, f.Kill(N3)),
            (30, f.Start(N3)),
            (34, f.Undrain(N1)),
            (40, f.Heal()),
        ),
    ),
    _slow(
        "slow-disk",
        "Two nodes are killed while a third needs 1.2 s for each disk sync.",
        "Every user's call must succeed.",
        Case("disk", 1_200, slow=1, dead=2),
    ),
    _slow(
        "slow-hsm",
        "Two nodes are killed while the other three HSMs need half a second for each key share.",
        "Every user's call must succeed.",
        Case("hsm", 480, slow=3, dead=2),
    ),
    _slow(
        "slow-link",
        "Two nodes are killed while the links of a third have a round trip of 0.8 s.",
        "Every user's call must succeed.",
        Case("link", 400, slow=1, dead=2),
    ),
    _slow(
        "slow-lookup",
        "Each name lookup takes 5 s, while all links are reset and a node restarts.",
        "Every user's call must succeed.",
        Case("lookup", 5_000, slow=5),
    ),
    Scenario(
        "overload",
        "Twice as many calls arrive as the HSMs can serve, and then a node is killed.",
        "The vault must complete at least one call a second, and few refused calls may cost a "
        "guess.",
        90,
        _at(
            (0, (f.HsmSlow(node, 480) for node in EVERYBODY)),
            (0, f.Transfer(N5, 0)),
            (50, f.Kill(N5)),
            (90, f.Heal()),
        ),
        # Five such HSMs serve 3 recoveries a second. Four serve about 2 calls beside the crowd's.
        Demand(per_second=6, least_per_second=1, last_guesses=10),
    ),
    Scenario(
        "everything",
        "Nodes are killed, paused and cut off, and disks, HSMs and clocks fail, with at most two "
        "nodes away at a time.",
        "Nobody may gain a guess, and no key may be lost.",
        100,
        _at(
            (2, f.DiskCopied(N1)),
            (3, f.Kill(N1)),
            (5, f.HsmGone(N2)),
            (10, f.Start(N1)),
            (12, f.HsmBack(N2)),
            (16, f.Partition(((N1, N2, N3), (N4, N5)))),
            (18, f.ClockStrobe(N2, 5_000, 10, 300)),
            (26, WHOLE),
            (32, f.Pause(N4)),
            (33, f.DiskFull(N5)),
            (40, f.Resume(N4)),
            (44, f.DiskFreed(N5)),
            (50, f.DiskRestored(N1)),
            (52, f.Flap(N3, 6, 300)),
            (58, f.Start(N1)),
            (64, f.RestartLoop(N2, 3, 2500)),
            (66, f.ClockJump(N4, 3_600_000)),
            (72, f.ClockJump(N4, -3_600_000)),
            (76, f.DiskFails(N1)),
            (78, _cuts_from(N5)),
            (86, (WHOLE, f.Start(N1))),
            (90, f.ResetLinks(N3)),
            (100, f.Heal()),
        ),
    ),
)
SCENARIOS: Final = {scenario.name: scenario for scenario in _ALL}
