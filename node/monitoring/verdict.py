"""The verdict on a cluster, as data: `judge` makes it, the command line and the console show it."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from collections.abc import Iterable

LEADER: Final = "leader"

Verdict = Literal["healthy", "degraded", "no-quorum"]
NodeState = Literal["ready", "drained", "not ready", "cut off", "no answer"]
Agreement = Literal["agrees", "differs", "unknown"]
"""Unknown: no two nodes report the same index yet."""


@dataclass(frozen=True)
class NodeLocation:
    """Where a node is, from the cluster file or the connection file."""

    node: int
    seat: int
    dc: str


@dataclass(frozen=True)
class Silent:
    """A node without a status report, and why."""

    reason: str


@dataclass(frozen=True)
class ShardLine:
    """One Raft group as its leader sees it; `leader` is None when there is none."""

    shard: int
    leader: int | None
    term: int
    commit: int
    applied: int
    applied_min: int
    """The lowest applied index of the nodes that answer."""
    state_hash: Agreement
    served: bool
    """The leader reaches a majority, and enough seats can give shares."""
    tolerated: int
    """How many more nodes may fail while `served` stays true and clients can register."""
    voters: list[int]


@dataclass(frozen=True)
class NodeLine:
    """One node."""

    node: int
    seat: int
    dc: str
    reachable: bool
    ready: bool
    state: NodeState
    label: str
    """`state` for people; instead of "not ready" the main cause, such as "HSM away"."""
    detail: str
    """Why it is in this state; empty when it is ready."""
    leads: int
    """Number of shards that this node leads."""
    lag: int | None
    """Entries behind the leaders' commit, summed over the shards."""
    heard_ms: float | None
    """Milliseconds since another node last received a frame from this one."""
    hsm: Literal["working", "away", "unknown"]
    state_hash: Agreement
    problem: str
    """Names of the failed checks, and the alarms; or why the node does not answer."""

    @property
    def name(self) -> str:
        """The node's name for people."""
        return f"node {self.node} ({self.dc})"


@dataclass(frozen=True)
class Alarm:
    """Something that an operator should know."""

    severity: Literal["critical", "warning"]
    text: str
    runbook: str = ""
    """A page of docs/runbooks, without `.md`."""
    degrades: bool = True
    """The cluster does not count as healthy while this alarm exists."""


@dataclass(frozen=True)
class Overview:
    """The whole cluster."""

    verdict: Verdict
    why: list[str]
    """The text of each alarm that degrades the cluster; empty when it is healthy."""
    failures_tolerated: int
    nodes: list[NodeLine]
    shards: list[ShardLine]
    alarms: list[Alarm]
    """Critical ones first."""

    @property
    def headline(self) -> str:
        """The verdict, and how many more nodes may fail."""
        nodes = "node" if self.failures_tolerated == 1 else "nodes"
        return f"{self.verdict}: {self.failures_tolerated} more {nodes} may fail"

    def to_dict(self) -> dict[str, Any]:
        """For ``-o json``."""
        return asdict(self)


def ranges(numbers: Iterable[int]) -> str:
    """Ascending numbers as text: 0-3, 7."""
    ends: list[list[int]] = []
    for number in numbers:
        if ends and ends[-1][1] == number - 1:
            ends[-1][1] = number
        else:
            ends.append([number, number])
    return ", ".join(str(low) if low == high else f"{low}-{high}" for low, high in ends)
