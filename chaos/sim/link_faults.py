"""Puts the network faults in force into effect in a simulated cluster.

A newly cut link may first stall, which means that it stays up but carries nothing. If the fault
ends within `STALL_NS`, the waiting frames arrive in order. Otherwise the link goes down.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.sim.units import MS, SECOND

if TYPE_CHECKING:
    from chaos.active_faults import ActiveFaults, Injected
    from chaos.sim.node import SimNode
    from chaos.sim.world import World

STALL_NS: Final = 2_500 * MS
"""How long a link survives without an answer."""


class SimLinkFaults:
    """Sets the cuts, delays and losses of the simulated links to match the faults in force."""

    def __init__(self, world: World, faults: ActiveFaults) -> None:
        self._world, self._faults = world, faults
        self.usual_delay_ms = world.delay_ms
        self._unanswered: dict[Injected, int] = {}
        """For each pause or reset that has made the peers close their links to a node, that node's
        id."""

    def follow(self, *, stall: bool = False) -> None:
        """Update every link's cuts, delays and losses to match the faults in force.

        With `stall`, a newly cut link first stays up without carrying anything, and goes down
        later.
        """
        world, faults = self._world, self._faults
        bad, slow = faults.last(f.BadWire) or f.BadWire(0, 0, 0), faults.last(f.SlowWire)
        world.loss = world.refused = bad.loss / 2
        world.double, world.reorder = bad.double, bad.reorder
        world.delay_ms = (slow.low_ms, slow.high_ms) if slow else self.usual_delay_ms
        world.link_ms = {each.node: each.ms for each in faults.of_kind(f.LinkSlow)}
        silent = [node for fault, node in self._unanswered.items() if fault.is_in_force]
        cut = set(faults.cuts(world.nodes, silent))
        if stall and (stalled := cut - world.cut_pairs - world.stalled):
            world.stalled |= stalled
            world.at(STALL_NS, partial(self._drop_stalled, stalled))
        world.unstall(world.stalled - cut)
        world.cut_pairs = cut - world.stalled
        world.links_changed()

    def close_links(self, node: SimNode, cause: Injected) -> None:
        """Have the peers of a node close their links to it, for as long as the cause lasts."""
        self._unanswered[cause] = node.id
        self.follow()

    def reset(self, node: SimNode, reset: Injected) -> None:
        """Close a node's links. If it has several workers, one may reconnect after the others."""
        world = self._world
        self.close_links(node, reset)
        if len(node.workers) > 1 and world.random.random() < 0.5:
            delayed = node.id, world.random.randrange(len(node.workers))
            world.unreachable.add(delayed)
            world.at(world.random.randrange(SECOND), partial(self._reconnect, delayed))

    def _reconnect(self, worker: tuple[int, int]) -> None:
        self._world.unreachable.discard(worker)
        self.follow()

    def _drop_stalled(self, pairs: set[tuple[int, int]]) -> None:
        for pair in pairs & self._world.stalled:
            self._world.stalled.discard(pair)
            self._world.held.pop(pair, None)
        self.follow()
