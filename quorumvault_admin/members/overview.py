"""Describes the members of a cluster, from its cluster file and the status of its nodes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.membership.cluster_file import ClusterFile, ClusterFileError, parse
from node.monitoring.verdict import Silent
from quorumvault_admin.errors import UnreachableError
from quorumvault_admin.members.plan import shards_of

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.client import AdminClient


@dataclass(frozen=True)
class Member:
    """One current member of the cluster."""

    seat: int
    node: int
    dc: str
    joined: int
    """The revision of the cluster file that added this node."""
    voter: list[int]
    """The shards in which this node votes, as reported by the leaders of those shards."""
    learner: list[int]
    ledger: int | None
    """The number of shards in which the node's ledger is complete; None if it does not answer."""
    revision: int | None
    """The revision of the node's cluster file, or None if it does not answer."""


@dataclass(frozen=True)
class RetiredNode:
    """A node that was replaced."""

    node: int
    seat: int
    revision: int
    """The revision of the cluster file that removed this node."""
    successor: int | None


@dataclass(frozen=True)
class Members:
    """All members, with remarks on where the running nodes differ from the cluster file."""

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
    """One sentence for each problem, with the next step."""


def judge(
    cluster: ClusterFile, known: Collection[int], statuses: Mapping[int, StatusReport | Silent]
) -> Members:
    """Describe the cluster's members, with remarks on what differs from the cluster file.

    The cluster file is compared with the nodes' statuses, and with `known`, which has the node ids
    of the connection file.
    """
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
        "operator/connection.json of the cluster directory"
    )
    return [remark]


def newest_file(client: AdminClient) -> ClusterFile:
    """Ask every node for its cluster file, and return the newest one."""
    files: list[ClusterFile] = []
    problems: list[str] = []
    for node in client.nodes:
        answer = client.call(node, "GET", "/v1/cluster")
        if not isinstance(answer, bytes):
            problems.append(f"{client.label(node)}: {answer.reason}")
            continue
        try:
            files.append(parse(answer, f"of node {node}"))
        except ClusterFileError as error:
            problems.append(str(error))
    if not files:
        raise UnreachableError(f"no node returns its cluster file ({'; '.join(problems)})")
    return max(files, key=lambda each: (each.epoch, each.revision, each.level))
