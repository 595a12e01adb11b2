"""Follows the faults of a run, to tell when they leave no quorum that could serve a client.

It looks only at the faults, never at the nodes, so a vault cannot excuse its own outage.
"""

from __future__ import annotations

from itertools import permutations
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.plan import MAX_AWAY

if TYPE_CHECKING:
    from collections.abc import Sequence

_ENDED_BY: Final[dict[type, type]] = {
    **dict.fromkeys(
        (f.Kill, f.PowerCut, f.Stop, f.DiskFails, f.DiskRestored, f.ByteFlipped), f.Start
    ),
    f.Pause: f.Resume,
    f.HsmGone: f.HsmBack,
    f.DiskFull: f.DiskFreed,
    f.Drain: f.Undrain,
    f.Unplug: f.Plug,
}


class Damage:
    """The nodes that are away and the links that are cut."""

    def __init__(self) -> None:
        self._away: set[tuple[int, type]] = set()
        """Each node with the kind of fault that will bring it back."""
        self._cut: set[tuple[int, int]] = set()

    def add(self, fault: f.Fault, members: Sequence[int]) -> None:
        """Note a fault that begins now."""
        node, kind = getattr(fault, "node", 0), type(fault)
        if isinstance(fault, f.Heal):
            self._away, self._cut = set(), set()
        elif isinstance(fault, f.Cut):
            self._cut.add((fault.sender, fault.receiver))
        elif isinstance(fault, f.Partition):
            sides = f.placed(fault.sides, members)
            pairs = permutations(members, 2)
            self._cut = {(a, b) for a, b in pairs if not any({a, b} <= side for side in sides)}
        elif kind in _ENDED_BY:
            self._away.add((node, _ENDED_BY[kind]))
        else:
            self._away.discard((node, f.Start if kind is f.RestartLoop else kind))
        if kind is f.RestartLoop or _ENDED_BY.get(kind) is f.Start:
            self._away -= {(node, f.Resume), (node, f.Undrain)}  # Both end with the process.

    def leaves_quorum(self, members: Sequence[int]) -> bool:
        """Whether some node can still talk with enough others for a majority."""
        able = set(members) - {node for node, _ in self._away}
        return any(
            sum(self._cut.isdisjoint([(hub, node), (node, hub)]) for node in able)
            >= len(members) - MAX_AWAY
            for hub in able
        )
