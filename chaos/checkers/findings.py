"""The types that the checkers take and return."""

from __future__ import annotations

from msgspec import Struct

from chaos.history import Event  # noqa: TC001 - msgspec reads the annotations at run time


class Violation(Struct, frozen=True):
    """One broken rule, with the facts that locate it in the history."""

    check: str
    """The module of the check."""
    rule: str
    """The number of the broken rule in docs/spec/rules.md, such as "I4"."""
    sentence: str
    is_undecided: bool = False
    """The check gave up, so the rule may hold after all."""

    def __str__(self) -> str:
        return f"{self.rule} ({self.check}): {self.sentence}"


class NodeState(Struct, frozen=True):
    """A node's state hash of one shard at an applied index."""

    node: int
    shard: int
    index: int
    hash: str


class FinalState(Struct, frozen=True):
    """The cluster after healing, with no operation open."""

    reads: tuple[Event, ...] = ()
    """One successful `observe` for each account and node."""
    states: tuple[NodeState, ...] = ()
    """State hashes, also those taken during the run; only hashes at equal indexes are compared."""
    nodes: frozenset[int] = frozenset()
    """Nodes that must have a final read of every account."""


def short(name: str) -> str:
    """The beginning of an id, for messages."""
    return name[:10] or "none"


def at(event: Event) -> str:
    """The place of an event in the history."""
    return f"[{event.t_ns} client {event.client} node {event.node} {event.op} {event.phase}]"
