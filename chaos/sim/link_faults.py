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
    """The links of a world."""

    def __init__(self, world: World, faults: ActiveFaults) -> None:
        self._world, self._faults = world, faults
        self.usual_delay_ms = world.delay_ms
        self._unanswered: dict[Injected, int] = {}
        """The pauses and resets for which the peers have closed their links to a node."""

    def follow(self, *, stall: bool = False) -> None:
        """Give every link its state. With `stall`, the newly cut ones hang before they go down."""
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
        """Close a node's links. If it has several workers, one may be late to connect again."""
        world = self._world
        self.close_links(node, reset)
        if len(node.workers) > 1 and world.random.random() < 0.5:
            late = node.id, world.random.randrange(len(node.workers))
            world.unreachable.add(late)
            world.at(world.random.randrange(SECOND), partial(self._reconnect, late))

    def _reconnect(self, worker: tuple[int, int]) -> None:
        self._world.unreachable.discard(worker)
        self.follow()

    def _drop_stalled(self, pairs: set[tuple[int, int]]) -> None:
        for pair in pairs & self._world.stalled:
            self._world.stalled.discard(pair)
            self._world.held.pop(pair, None)
        self.follow()
