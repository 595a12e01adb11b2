"""The sweep of slow parts: which part is how slow, on which nodes, and what the vault owes then.

A case is a schedule of faults, which the simulator and real processes can both play. Its fault
lasts twice as long as a call may take, so a call cannot succeed by waiting for the healing.
"""

from __future__ import annotations

from itertools import product
from typing import Final, NamedTuple

from chaos import faults as f
from chaos.checkers.progress import TIME_LIMIT_MS
from cluster.types import NodeId

BEGIN_MS: Final = 3_000
KILL_MS: Final = BEGIN_MS + 10_000
"""The time at which nodes are killed.

It is after the slowness has begun, so that the slow nodes must elect a leader.
"""
END_MS: Final = BEGIN_MS + 2 * TIME_LIMIT_MS
FLAP_MS: Final = 4_000
"""A flapping part is slow for this long, and then fast for as long."""
LEADERS: Final = (1, 2, 5)
"""The leader of each shard at the start.

Node 1, which is always slow, is thus both a leader and a follower. Node 5 is the first to be
killed.
"""


class Part(NamedTuple):
    """A part of a node that can be slow."""

    fault: type[f.DiskSlow | f.HsmSlow | f.LinkSlow | f.LookupSlow]
    degrees_ms: tuple[int, ...]
    tolerated_ms: int
    """The largest delay at which calls must still succeed, even if every quorum has a slow node."""


PARTS: Final = {
    "disk": Part(f.DiskSlow, (100, 300, 700, 1_200, 3_000, 20_000), 1_200),
    "hsm": Part(f.HsmSlow, (60, 240, 480, 1_200, 3_000, 20_000), 480),
    "link": Part(f.LinkSlow, (100, 200, 400, 800, 3_000, 20_000), 800),
    "lookup": Part(f.LookupSlow, (1_000, 5_000, 10_000), 5_000),
}


class Case(NamedTuple):
    """One combination of a slow part, its delay, and the numbers of slow and dead nodes.

    The nodes with the lowest ids are the slow ones, and those with the highest are killed.
    """

    part: str
    ms: int
    slow: int
    dead: int = 0
    flapping: bool = False

    def __str__(self) -> str:
        rhythm = "flapping" if self.flapping else "steady"
        return f"{self.part}-{self.ms}ms-{self.slow}slow-{self.dead}dead-{rhythm}"

    @property
    def tolerated(self) -> bool:
        """Whether every call must succeed. A slow node must never do more harm than a dead one."""
        return self.slow + self.dead <= 2 or self.ms <= PARTS[self.part].tolerated_ms

    @property
    def schedule(self) -> f.Schedule:
        """Return the timed faults of this case; the last step ends them all and heals the vault."""
        slow = [NodeId(1 + place) for place in range(self.slow)]
        steps = [f.Planned(0, f.Transfer(NodeId(n), shard)) for shard, n in enumerate(LEADERS)]
        changes = range(BEGIN_MS, END_MS, FLAP_MS) if self.flapping else [BEGIN_MS]
        for (step, at_ms), node in product(enumerate(changes), slow):
            steps.append(f.Planned(at_ms, PARTS[self.part].fault(node, 0 if step % 2 else self.ms)))
        steps += [f.Planned(KILL_MS, f.Kill(NodeId(5 - place))) for place in range(self.dead)]
        if self.part == "lookup":  # A new link needs a lookup, and a new process knows no address.
            steps += [f.Planned(KILL_MS, f.ResetLinks(node)) for node in slow]
            steps.append(f.Planned(KILL_MS, f.RestartLoop(slow[0], 1, 0)))
        return (*sorted(steps, key=lambda each: each.at_ms), f.Planned(END_MS, f.Heal()))
