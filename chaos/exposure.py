"""Which calls of a load have met which fault (pure).

A fault that no call has met proves nothing, however well the run ends.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.checkers.operations import pair

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from chaos.active_faults import Injected
    from chaos.history import Event

MET_NS: Final = 500_000_000
"""A call that has waited this long during a fault has met it, even if it ends later."""
NO_ANSWER: Final = ("unreachable", "lost")


@dataclass(frozen=True)
class Call:
    """One request to one node."""

    node: int
    began_ns: int
    ended_ns: int
    result: str


@dataclass(frozen=True)
class Exposure:
    """The time in which a fault was in force during a load, and how many calls met it."""

    began_ns: int
    ended_ns: int
    calls: int


def calls_between(history: Sequence[Event], begin_ns: int, end_ns: int) -> list[Call]:
    """The calls that began in this time. One that is still open counts as lost at its end."""
    first, last = (
        bisect_left(history, at, key=lambda each: each.t_ns) for at in (begin_ns, end_ns)
    )
    return [
        Call(each.call.node, each.call.t_ns, end_ns, "lost")
        if each.answer is None
        else Call(each.call.node, each.call.t_ns, each.answer.t_ns, each.answer.code or "ok")
        for each in pair(history[first:last])[0]
    ]


def exposure(injected: Injected, calls: Sequence[Call], begin_ns: int, end_ns: int) -> Exposure:
    """How the calls between these times have met a fault."""
    affected = _affected(injected.fault, {each.node for each in calls})
    theirs = [each for each in calls if each.node in affected]
    began_ns, ended_ns = max(injected.began_ns, begin_ns), injected.ended_ns or end_ns
    if injected.fault.lasts is f.Lasts.UNTIL_START:  # The node is away until it listens again.
        served = (x for x in theirs if x.began_ns > ended_ns and x.result not in NO_ANSWER)
        ended_ns = min((each.began_ns for each in served), default=ended_ns)
    met = sum(
        min(each.ended_ns, ended_ns) - max(each.began_ns, began_ns)
        >= min(each.ended_ns - each.began_ns, MET_NS)
        for each in theirs
    )
    return Exposure(began_ns, ended_ns, met)


def _affected(fault: f.Fault, nodes: Collection[int]) -> Collection[int]:
    match fault:
        case f.Cut(sender, receiver):
            return (sender, receiver)
        case f.Partition(sides):
            return set(nodes) - f.placed(sides, nodes)[0]
        case _:
            return nodes if (node := f.node_of(fault)) is None else (node,)
