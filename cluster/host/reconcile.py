"""Proposes and applies membership changes until each shard has the members of the cluster file.

`cluster.membership` decides which change is next; this file gathers what that needs. A leader
proposes only when the HSM has stamped its term, and after it has applied an entry of that term:
then it knows every change that was committed before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import LEARNER_LAG_ENTRIES, LEARNER_STEADY_NS
from cluster.membership.changes import (
    Blocked,
    MemberChange,
    MembershipView,
    decode_change,
    encode_change,
    is_valid_step,
    next_change,
    outdated_cluster_file,
)
from cluster.raft.progress import Replication, progress_by_node
from cluster.raft.state import LEADER
from cluster.types import HostStopped, NodeId
from quorumvault_engines._engines import ProposalDropped

if TYPE_CHECKING:
    from cluster.raft.state import Group, HostState
    from cluster.snapshots.sender import SnapshotSender


class Reconciler:
    """Proposes and applies the membership changes of all shards of one host."""

    def __init__(self, core: HostState, sender: SnapshotSender) -> None:
        self._core = core
        self._sender = sender
        self._ready_since: dict[tuple[int, NodeId], int] = {}
        """(shard, learner): since when it has been ready to vote."""
        self._postponed: dict[int, str] = {}
        """For each shard led here: why its next membership change is postponed."""

    # ---- the leader's side

    def tick(self, now: int) -> None:
        """Propose the next change of each shard that this node leads."""
        heard = [peer.node_id for peer in self._core.peers.values() if peer.heard(now)]
        alive = frozenset({self._core.config.node_id, *heard})
        for group in self._core.groups.values():
            if group.role == LEADER and group.applied_term == group.term and group.is_stamped:
                self._lead(group, alive, now)
            else:
                self._forget(group.shard)
                self._set_postponed(group, None)
            self.compare_revision(group)

    def _lead(self, group: Group, alive: frozenset[NodeId], now: int) -> None:
        if not group.learners and self._core.config.seats.keys() == set(group.voters):
            self._forget(group.shard)
            self._set_postponed(group, None)
            return
        view = MembershipView(
            shard=group.shard,
            voters=group.voters,
            learners=group.learners,
            revision=group.revision,
            alive=alive,
            promotable=self._promotable(group, alive, now),
        )
        match next_change(self._core.config, view):
            case MemberChange() as change:
                self._set_postponed(group, None)
                self._propose(group, change)
            case Blocked(why):
                self._set_postponed(group, why)
            case None:
                self._set_postponed(group, None)

    def _set_postponed(self, group: Group, why: str | None) -> None:
        """Raise an alarm while a change that is due cannot be made."""
        self._postponed.pop(group.shard, None)
        if why is not None:
            self._postponed[group.shard] = why
            self._core.alarm_while(lambda: why in self._postponed.values(), why)

    def _propose(self, group: Group, change: MemberChange) -> None:
        try:
            self._core.raft.propose_conf_change(group.shard, encode_change(change))
        except ProposalDropped:
            return  # raft-rs has another change or a transfer under way; try again in a second
        self._core.ports.wake()

    def _promotable(self, group: Group, alive: frozenset[NodeId], now: int) -> frozenset[NodeId]:
        """The learners that have been ready to vote for LEARNER_STEADY_NS."""
        since: dict[tuple[int, NodeId], int] = {
            (group.shard, node): self._ready_since.get((group.shard, node), now)
            for node in self._ready(group, alive)
        }
        self._forget(group.shard)
        self._ready_since.update(since)
        return frozenset(
            node for (_, node), start in since.items() if now - start >= LEARNER_STEADY_NS
        )

    def _ready(self, group: Group, alive: frozenset[NodeId]) -> set[NodeId]:
        """The learners that are ready to vote now.

        A learner in the probe state can be ready too: after a lost link, raft-rs keeps it in that
        state until the shard gets a new entry.
        """
        ready: set[NodeId] = set()
        for node, progress in progress_by_node(self._core.raft.status(group.shard)).items():
            peer = self._core.peers.get(node)
            if node not in group.learners or node not in alive or peer is None:
                continue
            near = progress.matched + LEARNER_LAG_ENTRIES >= group.last_index
            caught_up = near and progress.replication is not Replication.SNAPSHOT
            willing = not peer.reluctant and peer.revision >= group.revision
            if caught_up and willing and peer.hsm and peer.has_ledger(group.shard):
                ready.add(node)
        return ready

    def _forget(self, shard: int) -> None:
        for key in [key for key in self._ready_since if key[0] == shard]:
            del self._ready_since[key]

    # ---- every replica's side

    def apply(self, group: Group, index: int, kind: int, data: bytes) -> None:
        """Apply a committed change of members, unless no honest leader can have proposed it.

        Raises:
            HostStopped: it removed this node.

        """
        change = decode_change(kind, data)
        seats = len(self._core.config.seats)
        if (
            change is None
            or change.revision < group.revision
            or not is_valid_step(change, group.voters, group.learners, seats)
        ):
            self._core.alarm(
                f"shard {group.shard}, entry {index}: ignored a change of members that is invalid"
                " or comes from an older cluster.json than the last one"
            )
            return
        own = self._core.config.node_id
        was = own in group.voters or own in group.learners
        voters, learners = self._core.raft.apply_conf_change(group.shard, kind, data)
        group.voters = tuple(NodeId(node) for node in voters)
        group.learners = tuple(NodeId(node) for node in learners)
        group.revision = change.revision
        if was and own not in group.voters and own not in group.learners:
            raise HostStopped(
                self._core.config.retirement()
                or f"node {own} was removed from shard {group.shard} by revision"
                f" {change.revision} of cluster.json, but its own is revision"
                f" {self._core.config.revision}: check whether the node was replaced ('quorumvault"
                " cluster status'); if not, an attacker controls a data center"
            )
        self.members_changed(group)

    def members_changed(self, group: Group) -> None:
        """Handle a change of a shard's members, which a log entry or a snapshot has made.

        This withdraws the snapshot that this node offers, and checks that its cluster file is not
        outdated.
        """
        # Nothing may touch the group while its Ready is handled.
        self._core.call_soon(lambda: self._sender.members_changed(group.shard))
        self.compare_revision(group)

    def compare_revision(self, group: Group) -> None:
        """Raise an alarm if this node's cluster file is older than the shard's members."""
        config = self._core.config
        if group.revision > config.revision:
            text = outdated_cluster_file(config, group.shard, group.revision)
            self._core.alarm_while(lambda: self._core.config is config, text)
