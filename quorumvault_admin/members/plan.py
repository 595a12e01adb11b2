"""Plans the replacement of a node: the next cluster file, and the quorum at each stage. No I/O.

The leaders remove the old node before they add the new one, so that two voters never share a seat.
In between, each shard has one voter fewer. Before anything is written, this module checks that the
remaining voters still have a quorum. Every leader checks that again before it proposes the change.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from cluster.membership.cluster_file import (
    ClusterFile,
    ClusterFileError,
    NodeEntry,
    next_id,
    replaced,
    split_address,
)
from cluster.types import NodeId
from quorumvault_admin.errors import ConflictError, InvalidInputError, NotFoundError, translating
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import check_destination

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from node.monitoring.status_report import GroupLine, StatusReport


@dataclass(frozen=True)
class Shard:
    """The members of one shard's Raft group.

    They are as the leader reports them or, if there is no leader, as the most advanced node does.
    """

    voters: frozenset[int]
    learners: frozenset[int]
    leader: int | None
    complete: frozenset[int]
    """Nodes whose ledger of this shard is complete."""


@dataclass(frozen=True)
class Stage:
    """One stage of the replacement, the same in every shard."""

    what: str
    voters: list[int]
    quorum: int
    up: list[int]
    may_fail: int
    """How many more voters may fail. The number is negative if the quorum is already lost."""


@dataclass(frozen=True)
class ReplaceProgress:
    """The number of shards in which each part of a replacement is done."""

    shards: int
    out: int
    """Shards from which the old node was removed."""
    voter: int
    """Shards in which the new node votes."""
    ledger: int
    """Shards in which the ledger of the new node is complete."""

    @property
    def done(self) -> bool:
        """Whether the replacement is complete.

        That is so if, in every shard, the old node is removed, the new node is a voter, and the new
        node's ledger is complete.
        """
        return self.shards > 0 and self.out == self.voter == self.ledger == self.shards


def shards_of(statuses: Mapping[int, StatusReport]) -> dict[int, Shard]:
    """Every shard that some node reports."""
    reports: dict[int, dict[int, GroupLine]] = {}
    for node, status in statuses.items():
        for group in status.groups:
            reports.setdefault(group.shard, {})[node] = group
    found: dict[int, Shard] = {}
    for number, groups in sorted(reports.items()):
        leaders = [node for node, group in groups.items() if group.role == "leader"]
        leader = max(leaders, key=lambda node: groups[node].term, default=None)
        if leader is None:
            best = max(groups.values(), key=lambda group: (group.applied, group.term))
        else:
            best = groups[leader]
        found[number] = Shard(
            voters=frozenset(best.voters),
            learners=frozenset(best.learners),
            leader=leader,
            complete=frozenset(node for node, group in groups.items() if group.ledger_complete),
        )
    return found


def up(statuses: Mapping[int, StatusReport]) -> frozenset[int]:
    """The nodes that answer and whose HSM works. A node needs its HSM to vote and to write."""
    return frozenset(node for node, status in statuses.items() if status.hsm.healthy)


def quorum_of(voters: Collection[int]) -> int:
    """The number of nodes that are a majority."""
    return len(voters) // 2 + 1


def steps(voters: Collection[int], old: int, new: int, alive: Collection[int]) -> list[Stage]:
    """The stages in which `new` takes the seat of `old` in a shard with these voters."""

    def step(what: str, members: Collection[int], answering: Collection[int]) -> Stage:
        quorum = quorum_of(members)
        there = sorted(set(members) & set(answering))
        return Stage(what, sorted(members), quorum, there, len(there) - quorum)

    without = set(voters) - {old}
    return [
        step("now", voters, alive),
        step(f"node {old} is removed", without, alive),
        step(f"node {new} joins and catches up, without a vote", without, alive),
        step(f"node {new} is a voter", without | {new}, {*alive, new}),
    ]


def obstacle(
    cluster: ClusterFile, shards: Mapping[int, Shard], old: int, alive: Collection[int]
) -> str | None:
    """Why `old` must not be removed now, or None."""
    if len(shards) < cluster.shards:
        return unreported(cluster, shards)
    for number, shard in shards.items():
        left = shard.voters - {old}
        there = left & set(alive)
        if len(there) < quorum_of(left):
            missing = ", ".join(str(node) for node in sorted(left - there))
            return (
                f"without node {old}, {len(there)} of {len(left)} voters of shard {number} would "
                f"be up and {quorum_of(left)} are needed: bring back node {missing} first"
            )
        complete = (shard.complete & set(alive)) - {old}
        if len(complete) < cluster.threshold:
            return (
                f"without node {old}, {len(complete)} nodes with a complete ledger of shard "
                f"{number} would be up, and {cluster.threshold} are needed to evaluate a guess and "
                "to build the new node's ledger: bring back the others first"
            )
    without = leaderless(shards)
    if without:
        return f"shard {without[0]} has no leader now, so nothing can change; try again soon"
    return None


def unreported(cluster: ClusterFile, shards: Mapping[int, Shard]) -> str:
    """Return the error text that says that the answering nodes do not report all shards."""
    return (
        f"the nodes that answer report only {len(shards)} of {cluster.shards} shards, so the "
        "quorum is unknown; 'quorumvault cluster status' shows which node to repair"
    )


def leaderless(shards: Mapping[int, Shard]) -> list[int]:
    """Shards without a leader; this is normal for a moment after a leader died."""
    return [number for number, shard in shards.items() if shard.leader is None]


def unfinished(cluster: ClusterFile, shards: Mapping[int, Shard]) -> str | None:
    """Describe an earlier replacement that is still in progress, or return None.

    The ledgers need no check, because a node becomes a voter only once its ledger is complete.
    """
    members = {entry.id for entry in cluster.nodes}
    pending = [
        number for number, shard in shards.items() if shard.voters != members or shard.learners
    ]
    if not pending:
        return None
    newest = next((each for each in cluster.retired if each.retired == cluster.revision), None)
    what = "an earlier change" if newest is None else f"the replacement of node {newest.id}"
    return f"{what} is not finished in {len(pending)} of {len(shards)} shards"


def progress(
    cluster: ClusterFile, shards: Mapping[int, Shard], old: int, new: int
) -> ReplaceProgress:
    """The progress of the replacement of `old` by `new`."""
    each = list(shards.values()) if len(shards) == cluster.shards else []
    return ReplaceProgress(
        shards=len(each),
        out=sum(old not in shard.voters | shard.learners for shard in each),
        voter=sum(new in shard.voters for shard in each),
        ledger=sum(new in shard.complete for shard in each),
    )


@dataclass(frozen=True)
class Change:
    """One replacement: the cluster file before and after it.

    The two files are equal when an earlier run has written the new file already.
    """

    before: ClusterFile
    after: ClusterFile
    old: int
    new: int

    @property
    def begun(self) -> bool:
        """Whether an earlier run has already written the new cluster file."""
        return self.before.revision == self.after.revision

    @property
    def old_entry(self) -> NodeEntry | None:
        """The old node's entry, unless an earlier run has removed it."""
        return next((entry for entry in self.before.nodes if entry.id == self.old), None)


@dataclass(frozen=True)
class Retirement:
    """Describes the node that is about to be replaced, so that the operator can confirm it."""

    name: str
    answers: bool
    works: bool
    """Whether the node counts towards the quorum now."""
    others_down: list[int]


def retirement(change: Change, statuses: Mapping[int, StatusReport]) -> Retirement:
    """Describe the old node of a change that has not begun."""
    cluster, alive = change.before, up(statuses)
    old = cluster.node(change.old)
    return Retirement(
        name=f"node {old.id} ({old.dc}, seat {old.seat}) of vault {cluster.name}",
        answers=old.id in statuses,
        works=old.id in alive
        and any(old.id in each.voters for each in shards_of(statuses).values()),
        others_down=[each.id for each in cluster.nodes if each.id not in {*alive, old.id}],
    )


def change_of(
    cluster: ClusterFile, old: int, new_id: int | None, addresses: Mapping[str, str]
) -> Change:
    """The change that replaces node `old`, or that did so in an earlier run.

    Args:
        cluster: the current cluster file.
        old: the id of the lost node.
        new_id: the id of the new node, or None for the next free id.
        addresses: "host:port" by listener, where they differ from those of the old node.
    """
    successor = cluster.successor(old)
    if successor is not None:
        if new_id not in (None, successor):
            raise ConflictError(
                f"node {old} was replaced by node {successor} already, not by {new_id}; an id "
                "cannot be used again"
            )
        if cluster.retirement(successor) is not None:
            raise ConflictError(
                f"node {successor}, which replaced node {old}, was itself replaced by node "
                f"{cluster.successor(successor)}"
            )
        return Change(cluster, cluster, old, successor)
    with translating({ClusterFileError: NotFoundError}):
        entry = cluster.node(old)
    new = NodeId(next_id(cluster) if new_id is None else new_id)
    if new < next_id(cluster):
        raise InvalidInputError(
            f"--id {new}: a new id must be greater than all earlier ones; leave --id out for "
            f"{next_id(cluster)}"
        )
    with translating({ClusterFileError: InvalidInputError}):
        after = replaced(
            cluster,
            old,
            msgspec.structs.replace(entry, id=new, known_as=msgspec.UNSET, **addresses),
        )
    check_new_hosts(entry, addresses)
    return Change(cluster, after, old, new)


def check_new_hosts(old: NodeEntry, addresses: Mapping[str, str]) -> None:
    """Refuse a new address whose host is not a valid destination for connections.

    Hosts that the node has already are not checked.
    """
    known = {split_address(each)[0] for each in old.addresses.values()}
    for name, address in addresses.items():
        if (host := split_address(address)[0]) not in known:
            with translating({InputError: InvalidInputError}):
                check_destination(host, f"the {name} address")
