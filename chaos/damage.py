"""Follows the faults of a run, to tell when they leave no quorum that could serve a client.

It never asks a node whether it is ready, so a vault cannot excuse its own outage.
"""

from __future__ import annotations

from itertools import permutations
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.plan import MAX_AWAY

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

_ENDED_BY: Final[dict[type, type]] = {
    f.Pause: f.Resume,
    f.HsmGone: f.HsmBack,
    f.DiskFull: f.DiskFreed,
    f.Drain: f.Undrain,
    f.Unplug: f.Plug,
}
_END_THE_PROCESS: Final = (f.Kill, f.PowerCut, f.Stop, f.RestartLoop, f.DiskRestored, f.ByteFlipped)


class Damage:
    """The running nodes that cannot take part, and the links that are cut."""

    def __init__(self) -> None:
        self._away: set[tuple[int, type]] = set()
        """Each node with the kind of fault that will bring it back."""
        self._cut: set[tuple[int, int]] = set()

    def add(self, fault: f.Fault, members: Sequence[int]) -> None:
        """Note a fault that is now in force."""
        node, kind = getattr(fault, "node", 0), type(fault)
        if isinstance(fault, f.Heal):
            self._away, self._cut = set(), set()
        elif isinstance(fault, f.Cut):
            self._cut.add((fault.sender, fault.receiver))
        elif isinstance(fault, f.Partition):
            sides = f.placed(fault.sides, members)
            pairs = permutations(members, 2)
            self._cut = {(a, b) for a, b in pairs if not any({a, b} <= side for side in sides)}
        elif kind in _END_THE_PROCESS:
            self._away -= {(node, f.Resume), (node, f.Undrain)}
        elif kind in _ENDED_BY:
            self._away.add((node, _ENDED_BY[kind]))
        else:
            self._away.discard((node, kind))

    def leaves_quorum(self, members: Collection[int], dead: Collection[int]) -> bool:
        """Whether some node can still talk with enough others for a majority."""
        able = set(members) - {node for node, _ in self._away} - set(dead)
        return any(
            sum(self._cut.isdisjoint([(hub, node), (node, hub)]) for node in able)
            >= len(members) - MAX_AWAY
            for hub in able
        )
