"""Counts the calls of a load that each fault has affected, without any I/O.

A fault that has affected no call proves nothing, however well the run ends.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.timeline import NO_ANSWER

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from chaos.active_faults import Injected
    from chaos.history import Event

MET_NS: Final = 500_000_000
"""A call counts as affected by a fault if it was open for this long while the fault was in force.

A shorter call counts if the fault was in force throughout.
"""
LONGEST_NS: Final = 60_000_000_000
"""An upper bound for the duration of a call, and for the start of a node."""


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
    """Return the calls that began in this period.

    A call that is still open at the end of the period counts as lost.
    """
    first, last = (
        bisect_left(history, at, key=lambda each: each.t_ns) for at in (begin_ns, end_ns)
    )
    calls: list[Call] = []
    open_calls: dict[int, Event] = {}
    for event in history[first:last]:
        if event.phase == "invoke":
            open_calls[event.client] = event
        elif sent := open_calls.pop(event.client, None):
            calls.append(Call(sent.node, sent.t_ns, event.t_ns, event.code or "ok"))
    calls += (Call(sent.node, sent.t_ns, end_ns, "lost") for sent in open_calls.values())
    return sorted(calls, key=lambda each: each.began_ns)


def exposure(
    injected: Injected, calls: Sequence[Call], nodes: Collection[int], during: tuple[int, int]
) -> Exposure:
    """Return when a fault was in force within `during`, and how many calls it affected.

    `calls` must be sorted by their start times. A node that was down counts as unavailable until it
    answers again, but at most until `during` ends.
    """
    affected = _affected(injected.fault, nodes)
    began_ns, ended_ns = max(injected.began_ns, during[0]), injected.ended_ns or during[1]
    if injected.fault.lasts is f.Lasts.UNTIL_START:  # The node is down until it listens again.
        later = _beginning(calls, ended_ns, ended_ns + LONGEST_NS)
        answered = (x.began_ns for x in later if x.node in affected and x.result not in NO_ANSWER)
        ended_ns = max(ended_ns, min(next(answered, ended_ns), during[1]))
    met = sum(
        min(each.ended_ns, ended_ns) - max(each.began_ns, began_ns)
        >= min(each.ended_ns - each.began_ns, MET_NS)
        for each in _beginning(calls, began_ns - LONGEST_NS, ended_ns)
        if each.node in affected
    )
    return Exposure(began_ns, ended_ns, met)


def _beginning(calls: Sequence[Call], begin_ns: int, end_ns: int) -> Sequence[Call]:
    first, last = (bisect_left(calls, at, key=lambda x: x.began_ns) for at in (begin_ns, end_ns))
    return calls[first:last]


def _affected(fault: f.Fault, nodes: Collection[int]) -> Collection[int]:
    match fault:
        case f.Cut(sender, receiver):
            return (sender, receiver)
        case f.Partition(sides):
            return set(nodes) - f.placed(sides, nodes)[0]
        case _:
            return nodes if (node := f.node_of(fault)) is None else (node,)
