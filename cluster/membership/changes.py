"""Decides the next membership change of a shard: pure, one node at a time (I1, I4, I8).

The cluster file names the members, and the leader of each shard proposes changes until the shard
has the same members. There is no stored plan: each step follows from the file, the applied members
and the nodes heard now, so a new leader continues where the last one stopped.

1. Remove a node that is not in the file, if the remaining voters have a majority without it, and if
   no other seat is empty.
2. Add a missing member as a learner. It receives the log but has no vote.
3. Make a learner a voter once it has caught up, is heard, and has a working HSM and a complete
   ledger, unless an earlier node of its seat still votes.

Removing comes first, because a replaced node is usually lost already, and two nodes of one seat
must never vote. Two seats are never empty at once, whatever the cluster file says: it may come
from an attacker with an operator's certificate. Three voters acknowledge with two, and losing two
data centers could then lose acknowledged writes (I4).

Every change carries the revision of its cluster file through the log. A leader with an older file
than the shard has applied proposes nothing, because it would undo changes that it does not know.
Nor does a leader whose file contains a node that another file removed: no id returns (I8).

A compromised leader can put any change into the log, so two functions check each one.
`is_valid_step` decides the same on every replica: a change that no correct leader makes has no
effect. `change_error` keeps a change out of this node's log that would stop it at every start.
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from cluster.types import MAX_COUNTER, NodeId
from quorumvault_engines._engines import decode_conf_change, encode_conf_change
from quorumvault_engines.encoding import u64

if TYPE_CHECKING:
    from cluster.membership.config import ClusterConfig

REVISION_BYTES: Final = 8


class ChangeKind(IntEnum):
    """The kinds of membership change, numbered as in the Raft engine."""

    ADD_VOTER = 0
    REMOVE = 1
    ADD_LEARNER = 2


class MemberChange(Struct, frozen=True):
    """A membership change for one node. `revision` is that of the cluster file that asks for it."""

    kind: ChangeKind
    node: NodeId
    revision: int


def outdated_cluster_file(config: ClusterConfig, shard: int, revision: int) -> str:
    """Return the alarm text that says that this node's cluster file is out of date.

    The shard's members come from the file with the newer `revision`.
    """
    return (
        f"this node's cluster.json is of revision {config.revision}, but shard {shard} has the"
        f" members of revision {revision}: give this node the newest file ('quorumvault member"
        " sync')"
    )


class Blocked(Struct, frozen=True):
    """A change is due but must not be made now; `why` is for an operator."""

    why: str


class MembershipView(Struct, frozen=True):
    """The facts from which the leader of a shard decides."""

    shard: int
    voters: tuple[NodeId, ...]
    learners: tuple[NodeId, ...]
    revision: int
    """The highest revision among the applied changes of this shard."""
    alive: frozenset[NodeId]
    """This node, and all connected ones that were heard within two seconds."""
    promotable: frozenset[NodeId]
    """Learners that have met the conditions for a vote for a while (`cluster.host.reconcile`)."""


def next_change(config: ClusterConfig, view: MembershipView) -> MemberChange | Blocked | None:
    """Return the next change, or None if there is none or a learner is not ready yet."""
    if config.revision < view.revision:
        return Blocked(outdated_cluster_file(config, view.shard, view.revision))
    present = {*view.voters, *view.learners}
    removed = _removed_by_another_file(config, present)
    if removed:
        return Blocked(
            f"shard {view.shard}: node {_names(removed)} was removed from shard {view.shard} and is"
            f" a member in this node's cluster.json of revision {config.revision}: if the other"
            " nodes use another file, give it to this node; else replace the removed node"
        )
    blocked: Blocked | None = None
    for node in sorted(present - config.seats.keys()):
        if node not in view.voters or not _empties_second_seat(config, view, node):
            return _remove(config, view, node)
        blocked = blocked or Blocked(
            f"shard {view.shard}: node {node} is not removed yet: another seat is empty, and with"
            " two empty seats the loss of two data centers could lose acknowledged writes; finish"
            " the other replacement first"
        )
    for node in sorted(config.seats.keys() - present):
        return MemberChange(ChangeKind.ADD_LEARNER, node, config.revision)
    for node in sorted(view.promotable & set(view.learners)):
        seat_is_free = not _predecessors(config, node) & set(view.voters)
        if seat_is_free and _has_majority({*view.voters, node}, view.alive):
            return MemberChange(ChangeKind.ADD_VOTER, node, config.revision)
    return blocked


def _removed_by_another_file(config: ClusterConfig, present: set[NodeId]) -> set[NodeId]:
    """Return the nodes that the cluster file lists, but that the shard has already removed.

    A missing node was removed if it is a founding member, or if a node with a higher id is present,
    because nodes are added in the order of their ids.
    """
    newest = max(present)
    missing = config.seats.keys() - present
    return {node for node in missing if node in config.founders or node < newest}


def _empties_second_seat(config: ClusterConfig, view: MembershipView, node: NodeId) -> bool:
    """Whether removing `node` would leave two seats without a voter.

    One empty seat is safe, because four voters still need three for a majority.
    """
    return len(set(view.voters) - {node}) < len(config.seats) - 1


def _predecessors(config: ClusterConfig, node: NodeId) -> set[NodeId]:
    """Return all earlier nodes of the seat of `node`."""
    found = {node}
    while more := {old for old, new in config.retired.items() if new in found} - found:
        found |= more
    return found - {node}


def _remove(config: ClusterConfig, view: MembershipView, node: NodeId) -> MemberChange | Blocked:
    remaining = set(view.voters) - {node}
    if node in view.voters and not _has_majority(remaining, view.alive):
        return Blocked(
            f"shard {view.shard}: node {node} is not removed yet: of the remaining voters"
            f" ({_names(remaining)}) only {_names(remaining & view.alive)} are heard, which is no"
            " majority; bring another one back"
        )
    return MemberChange(ChangeKind.REMOVE, node, config.revision)


def _has_majority(voters: set[NodeId], alive: frozenset[NodeId]) -> bool:
    return len(voters & alive) > len(voters) // 2


def _names(nodes: set[NodeId]) -> str:
    return ", ".join(str(node) for node in sorted(nodes)) or "none"


# ------------------------------------------------------------------ checks of received changes


def is_valid_step(
    change: MemberChange, voters: tuple[NodeId, ...], learners: tuple[NodeId, ...], seats: int
) -> bool:
    """Whether `next_change` can return this change for these members; any other has no effect.

    No voter becomes a learner, only learners become voters, and no second seat is emptied (I4).
    """
    match change.kind:
        case ChangeKind.ADD_LEARNER:
            return change.node not in voters and change.node not in learners
        case ChangeKind.ADD_VOTER:
            return change.node in learners
        case ChangeKind.REMOVE:
            return change.node in learners or (
                change.node in voters and len(set(voters) - {change.node}) >= seats - 1
            )


def change_error(config: ClusterConfig, change: MemberChange) -> str | None:
    """Return why this node must not accept a log with this change, or None if it may.

    A node learns of its own replacement from an operator or from `threshold` peers, never from a
    log. It cannot judge the removal of others: its own cluster file may be older, and refusing the
    log of an honest leader would block the shard.
    """
    if change.kind is ChangeKind.REMOVE:
        return "it removes this node" if change.node == config.node_id else None
    if change.node in config.founders:
        return f"it adds node {change.node}, which is a founding member"
    return None


def snapshot_members_error(
    config: ClusterConfig,
    voters: tuple[NodeId, ...],
    learners: tuple[NodeId, ...],
    revision: int,
    *,
    votes: bool,
) -> str | None:
    """Return why no honest leader would send a snapshot with these members, or None.

    Args:
        config: this node's configuration.
        voters: the snapshot's voters.
        learners: the snapshot's learners.
        revision: the revision of the cluster file that the snapshot's members come from.
        votes: whether this node is a voter now.

    """
    members = {*voters, *learners}
    own = config.node_id
    if own not in members or (votes and own in learners):
        return "this node is no voter there"
    if demoted := set(config.founders) & set(learners):
        return f"node {_names(demoted)} does not vote there"
    if len(voters) < len(config.seats) - 1:
        return "two seats are empty there"
    if revision > config.revision:
        return None
    if unknown := members - config.seats.keys() - config.retired.keys():
        return f"node {_names(unknown)} was never a member"
    if missing := set(config.founders) - config.retired.keys() - set(voters):
        return f"node {_names(missing)}, which was not replaced, is missing there"
    return None


# ------------------------------------------------------------------ log entries


def encode_change(change: MemberChange) -> bytes:
    """Encode the data of a log entry."""
    return encode_conf_change([(change.kind, change.node)], u64(change.revision))


def decode_change(kind: int, data: bytes) -> MemberChange | None:
    """Decode the data of an entry of kind 1 or 2; None if no correct leader made it."""
    decoded = decode_conf_change(kind, data)
    if decoded is None or len(decoded[2]) != REVISION_BYTES:
        return None
    revision = int.from_bytes(decoded[2], "big")
    if revision >= MAX_COUNTER:
        return None
    return MemberChange(ChangeKind(decoded[0]), NodeId(decoded[1]), revision)
