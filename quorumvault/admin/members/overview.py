"""Members of a cluster, from its cluster file and the status of its nodes (pure)."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any

from node.monitoring.verdict import Silent
from quorumvault.admin.members.plan import shards_of
from quorumvault.cli.output import table

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from cluster.membership.cluster_file import ClusterFile
    from node.monitoring.status_report import StatusReport


@dataclass(frozen=True)
class Member:
    """A node in its seat."""

    seat: int
    node: int
    dc: str
    joined: int
    """The cluster file revision that added it."""
    voter: list[int]
    """Shards in which it votes, according to their leaders."""
    learner: list[int]
    ledger: int | None
    """Number of shards in which its ledger is complete; None: it does not answer."""
    revision: int | None
    """Its cluster file revision; None: it does not answer."""


@dataclass(frozen=True)
class RetiredNode:
    """A node that was replaced."""

    node: int
    seat: int
    revision: int
    """The cluster file revision that removed it."""
    successor: int | None


@dataclass(frozen=True)
class Members:
    """All members, and what differs from the cluster file."""

    name: str
    cluster_id: str
    revision: int
    shards: int
    threshold: int
    limit: int
    grace_s: int
    members: list[Member]
    gone: list[RetiredNode]
    remarks: list[str]
    """Texts with one problem each, and its next step."""

    def to_dict(self) -> dict[str, Any]:
        """For ``-o json``."""
        return asdict(self)


def judge(
    cluster: ClusterFile, known: Collection[int], statuses: Mapping[int, StatusReport | Silent]
) -> Members:
    """Compare the cluster file with the nodes' statuses; `known`: ids in the connection file."""
    answering = {node: each for node, each in statuses.items() if not isinstance(each, Silent)}
    shards = shards_of(answering)
    members = [
        Member(
            seat=entry.seat,
            node=entry.id,
            dc=entry.dc,
            joined=entry.joined,
            voter=[number for number, shard in shards.items() if entry.id in shard.voters],
            learner=[number for number, shard in shards.items() if entry.id in shard.learners],
            ledger=(
                sum(entry.id in shard.complete for shard in shards.values())
                if entry.id in answering
                else None
            ),
            revision=answering[entry.id].revision if entry.id in answering else None,
        )
        for entry in cluster.nodes
    ]
    return Members(
        name=cluster.name,
        cluster_id=str(cluster.cluster_id),
        revision=cluster.revision,
        shards=cluster.shards,
        threshold=cluster.threshold,
        limit=cluster.limit,
        grace_s=cluster.grace_s,
        members=members,
        gone=[
            RetiredNode(each.id, each.seat, each.retired, cluster.successor(each.id))
            for each in cluster.retired
        ],
        remarks=[*_remarks(cluster, members, statuses), *_removed(cluster, known)],
    )


def _remarks(
    cluster: ClusterFile, members: list[Member], statuses: Mapping[int, StatusReport | Silent]
) -> list[str]:
    remarks = []
    for each in members:
        name = f"node {each.node} ({each.dc})"
        if each.revision is None:
            status = statuses.get(each.node)
            reason = status.reason if isinstance(status, Silent) else "not in the connection file"
            remarks.append(f"{name} does not answer: {reason}")
        elif each.revision < cluster.revision:
            remarks.append(
                f"{name} has revision {each.revision} of the cluster file, others have "
                f"{cluster.revision}: run 'quorumvault member sync --cluster DIR'"
            )
        missing = cluster.shards - len(each.voter)
        if missing:
            learner = f"; it is a learner in {len(each.learner)}" if each.learner else ""
            remarks.append(f"{name} has no vote in {missing} of {cluster.shards} shards{learner}")
        if each.ledger is not None and each.ledger < cluster.shards:
            remarks.append(
                f"{name} has a complete ledger in only {each.ledger} of {cluster.shards} shards: "
                "it serves no shares in the others yet"
            )
    return remarks


def _removed(cluster: ClusterFile, known: Collection[int]) -> list[str]:
    removed = sorted(set(known) - {entry.id for entry in cluster.nodes})
    if not removed:
        return []
    numbers = ", ".join(map(str, removed))
    remark = (
        f"the connection file has node {numbers}, which is no longer a member: use the new "
        "operator/connection.json of the cluster's directory"
    )
    return [remark]


def render(found: Members) -> list[str]:
    """Lines of text."""
    head = ("seat", "node", "DC", "votes in", "learns in", "ledgers", "revision")
    rows = [
        (m.seat, m.node, m.dc[:12], len(m.voter), len(m.learner), m.ledger, m.revision)
        for m in found.members
    ]
    lines = [
        f"{found.name} ({found.cluster_id}): revision {found.revision}",
        f"{found.shards} shards, {found.limit} guesses, {found.grace_s} s of grace",
        f"{found.threshold} seats are needed to evaluate a guess",
        "",
        *table(head, rows),
    ]
    lines += [
        f"node {each.node} had seat {each.seat} until revision {each.revision}; "
        f"{'no node' if each.successor is None else f'node {each.successor}'} has it now"
        for each in found.gone
    ]
    if found.remarks:
        lines += ["", *(f"  - {remark}" for remark in found.remarks)]
    return lines
