"""The verdict on a cluster, as data: `judge` makes it, the command line and the console show it."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

LEADER: Final = "leader"
OUTAGES: Final = ("NoLeader", "ShareGiversShort", "ClientsRefused", "TenantRefused")
"""The runbooks of the alarms that mean that clients are not served."""
OVERLOADED: Final = "Overloaded"
"""The runbook of the alarm that the vault is turning calls away."""
SYNC: Final = "run 'quorumvault member sync --cluster DIR'"
"""The next step for a node that has missed a change of the cluster file."""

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

    @property
    def name(self) -> str:
        """The node's name in messages, such as `node 3 (paris)`."""
        return f"node {self.node} ({self.dc})"


@dataclass(frozen=True)
class Silent:
    """A node without a status report, and why."""

    reason: str
    bad_certificate: bool = field(default=False, kw_only=True)
    """Whether the cause may be a refused certificate, either the node's or the operator's."""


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
    keys: int | None = field(default=None, kw_only=True)
    """Its active records; None unless a node that is up to date counts them."""


@dataclass(frozen=True)
class NodeLine(NodeLocation):
    """The state of one node in the overview of the cluster."""

    reachable: bool
    ready: bool
    state: NodeState
    label: str
    """The node's state as it is shown to people. Instead of "not ready" it names the main cause,
    such as "HSM away". A ready node that refuses calls for lack of capacity is "overloaded"."""
    detail: str
    """Why it is in this state; empty when it is ready and not overloaded."""
    leads: int
    """Number of shards that this node leads."""
    lag: int | None
    """Entries behind the leaders' commit, summed over the shards; None if one has no leader."""
    heard_ms: float | None
    """Milliseconds since another node last received a frame from this one."""
    hsm: Literal["working", "away", "unknown"]
    state_hash: Agreement
    problem: str
    """Names of the failed checks, and the alarms; or why the node does not answer."""
    running: bool = field(default=False, kw_only=True)
    """Whether the node answers, or a majority of the answering nodes receives frames from it."""
    votes: bool = field(default=False, kw_only=True)
    """The quorum can count on it. A running node that does not answer is assumed to vote."""
    bad_certificate: bool = field(default=False, kw_only=True)
    """It does not answer, and a certificate may be the cause."""


@dataclass(frozen=True)
class Alarm:
    """Something that an operator should know."""

    severity: Literal["critical", "warning"]
    text: str
    runbook: str
    """The alert that fires if the problem lasts. Its page in docs/runbooks has the same name."""
    degrades: bool = True
    """The cluster does not count as healthy while this alarm exists."""
    needs_sync: bool = False
    """`SYNC` ends this alarm."""


@dataclass(frozen=True)
class BackupLine:
    """The newest backup of the vault, as the backup command last told the nodes."""

    state: Literal["recent", "old", "missing", "unknown"]
    age_s: int | None
    text: str
    lost_age_s: int | None = None
    """How long ago a backup vanished from the storage, if that was within the last day."""


@dataclass(frozen=True, order=True)
class Capacity:
    """The fixed limit to which a node is closest (`node.monitoring.capacity`)."""

    used: float
    limit: str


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
    backup: BackupLine
    keys: int | None = None
    """The active records of all shards; None if those of one are not known."""
    capacity: Capacity | None = None

    @property
    def unavailable(self) -> int:
        """The number of shards whose accounts are not served."""
        return sum(not line.served for line in self.shards)

    @property
    def is_overloaded(self) -> bool:
        """Whether a node is turning calls away."""
        return any(alarm.runbook == OVERLOADED for alarm in self.alarms)

    @property
    def is_well(self) -> bool:
        """Whether the headline calls the vault healthy."""
        return self.headline.startswith("healthy")

    @property
    def headline(self) -> str:
        """Whether clients are served, and if so how many more nodes may fail."""
        answering = sum(line.reachable for line in self.nodes)
        if not answering or (answering == 1 and unseen(self.nodes)):
            return "no-quorum: the vault is down, or cannot be reached from here"
        if self.verdict == "no-quorum":
            return "no-quorum: the vault is down"
        if self.unavailable:
            return f"{self.unavailable} of {len(self.shards)} shards unavailable"
        if any(alarm.runbook == "ClientsRefused" for alarm in self.alarms):
            return "clients are refused: too few nodes are ready"
        nodes = "node" if self.failures_tolerated == 1 else "nodes"
        word: str = self.verdict
        if word == "healthy" and self.is_overloaded:
            word = "overloaded"
        elif word == "healthy" and any(each.runbook == "MassDeletion" for each in self.alarms):
            word = "mass deletion"
        elif word == "healthy" and self.backup.lost_age_s is not None:
            word = "backups lost"
        return f"{word}: {self.failures_tolerated} more {nodes} may fail"

    @property
    def reasons(self) -> list[str]:
        """Return the texts under the headline: its causes, and every other critical alarm."""
        critical = [alarm.text for alarm in self.alarms if alarm.severity == "critical"]
        return list(dict.fromkeys([*self.why, *critical]))

    @property
    def runbooks(self) -> list[str]:
        """The pages that explain the `reasons`, the most urgent one first."""
        reasons = self.reasons
        names = dict.fromkeys(alarm.runbook for alarm in self.alarms if alarm.text in reasons)
        return [f"docs/runbooks/{name}.md" for name in names]

    @property
    def next_step(self) -> str:
        """What to do while some clients are not served, or most nodes are silent; else empty."""
        if sum(line.reachable for line in self.nodes) <= len(self.nodes) // 2:
            return _step_for_silent(self.nodes)
        pages = [alarm.runbook for alarm in self.alarms if alarm.runbook in OUTAGES]
        if pages and any(alarm.runbook == "FilesGone" for alarm in self.alarms):
            pages = ["FilesGone"]  # the other runbooks may advise a restart, which loses the data
        elif "NoLeader" in pages and any(alarm.needs_sync for alarm in self.alarms):
            return (
                f"{SYNC}, because a node has missed a change of the cluster file. If that does not"
                " help, follow docs/runbooks/NoLeader.md"
            )
        if self.is_overloaded:
            pages.append(OVERLOADED)
        return f"follow docs/runbooks/{pages[0]}.md" if pages else ""

    def to_dict(self) -> dict[str, Any]:
        """Return the overview as a dict, for commands that print JSON."""
        return asdict(self)


def unseen(nodes: Iterable[NodeLine]) -> list[int]:
    """The nodes that are running, but do not answer."""
    return sorted(line.node for line in nodes if line.running and not line.reachable)


def restart_advice(nodes: Sequence[NodeLine]) -> list[str]:
    """Whether to restart the nodes that are running, but do not answer.

    A restart closes a node's links, and a bad certificate cannot open them again.
    """
    silent = unseen(nodes)
    refused = [each.node for each in nodes if each.node in silent and each.bad_certificate]
    hanging = ranges(node for node in silent if node not in refused)
    voting = sum(each.votes for each in nodes)
    advice = []
    if refused:
        advice.append(
            f"do not restart node {ranges(refused)}, whose open links still work: check its clock, "
            "and repair or renew the certificate"
        )
    if hanging and voting == len(nodes) // 2 + 1:
        advice.append(
            f"do not restart node {hanging} yet, because the vault would lose its majority: first "
            "bring another node back"
        )
    elif hanging:
        advice.append(
            f"the other nodes still hear node {hanging}: if a node does not answer on its own "
            "machine either, it hangs, so restart it, one node at a time"
        )
    return advice


def _step_for_silent(nodes: Sequence[NodeLine]) -> str:
    page = "(docs/runbooks/NodeDown.md)"
    if advice := restart_advice(nodes):
        step = f"{'; '.join(advice)} {page}"
        rest = sorted(line.node for line in nodes if not line.running)
        return f"{step}. Start node {ranges(rest)} if the process has ended" if rest else step
    return (
        "of the nodes that do not answer, start only those whose process has ended. For the others,"
        f" repair the network or their certificates {page}. Restore a backup only if three are lost"
        " for good"
    )


def ranges(numbers: Iterable[int]) -> str:
    """Ascending numbers as text: 0-3, 7."""
    ends: list[list[int]] = []
    for number in numbers:
        if ends and ends[-1][1] == number - 1:
            ends[-1][1] = number
        else:
            ends.append([number, number])
    return ", ".join(str(low) if low == high else f"{low}-{high}" for low, high in ends)
