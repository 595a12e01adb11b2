"""Checks the Raft messages of peers, and hands them to raft-rs.

raft-rs trusts its peers and its own disk. Two kinds of message show that a disk has gone back in
time although the checks at the start found nothing: one that contradicts an entry which this node
has committed, and one that counts on entries which this node no longer has. A leader sees the
second kind when a follower acknowledges more than the leader's log. A follower sees it when a
heartbeat commits more than the follower's log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from cluster.membership.changes import change_error, decode_change
from cluster.next_step import replace_node
from cluster.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    HEARTBEAT,
    HEARTBEAT_RESPONSE,
    PRE_VOTE_REQUEST,
    PRE_VOTE_RESPONSE,
    SNAPSHOT,
    VOTE_REQUEST,
    VOTE_RESPONSE,
    FrameError,
    RaftHeader,
)
from cluster.raft.state import LEADER
from cluster.state_machine.log_entry import NORMAL_ENTRY, check_entry
from cluster.storage.disk_space import SpaceLevel
from cluster.types import HostStopped

if TYPE_CHECKING:
    from cluster.raft.quorum_waits import QuorumWaits
    from cluster.raft.state import HostState, Peer
    from cluster.snapshots.receiver import SnapshotReceiver
    from cluster.types import ShardId


class InboundRaft:
    """Takes the Raft messages for one host."""

    def __init__(self, core: HostState, receiver: SnapshotReceiver, waits: QuorumWaits) -> None:
        self._core = core
        self._receiver = receiver
        self._waits = waits

    def step_all(self, peer: Peer, messages: list[tuple[int, bytes]]) -> None:
        """Check a peer's Raft messages and pass them to raft-rs, in order.

        The order matters, because a check may depend on the message before. For speed, the Rust
        crate handles the messages that need none of this file's checks, and returns at the first
        one that does.
        """
        core, position = self._core, 0
        while position < len(messages):
            if core.room is not SpaceLevel.FULL:
                position = core.raft.step_routine(
                    peer.node_id, messages, position, self._check_entry
                )
                if position == len(messages):
                    return
            shard, message = messages[position]
            core.check_shard(shard)
            self._step(peer, core.groups[shard].shard, message)
            position += 1

    def _step(self, peer: Peer, shard: ShardId, message: bytes) -> None:
        raft = self._core.raft
        header = RaftHeader.of(raft, message)
        self._check_rolled_back(peer, shard, header)
        if self._core.room is SpaceLevel.FULL and header.kind in (APPEND, SNAPSHOT):
            return
        self._watch_election(shard, header)
        if header.kind in (VOTE_REQUEST, VOTE_RESPONSE):
            peer.spoken[shard] = (header.term, False)
        elif header.kind == PRE_VOTE_REQUEST:  # It names the term after the sender's.
            peer.spoken[shard] = (header.term - 1, True)
        elif header.kind == APPEND:
            self._check_contradicted(peer, shard, header)
            for entry_kind, data in raft.entries_of(message):
                if entry_kind == NORMAL_ENTRY:
                    self._check_entry(shard, data)
                elif self._rules_out(peer, shard, entry_kind, data):
                    return
        for _, manifest, snapshot in raft.step_frame(peer.node_id, [(shard, message)]):
            self._receiver.on_offer(peer.node_id, self._core.groups[shard], manifest, snapshot)

    def _watch_election(self, shard: ShardId, header: RaftHeader) -> None:
        """Report an election message to `QuorumWaits`, which may give the election more time.

        A candidate gets no more time if its log is too short to win this node's vote.
        """
        group = self._core.groups[shard]
        if header.kind in (VOTE_RESPONSE, PRE_VOTE_RESPONSE) or (
            header.kind in (VOTE_REQUEST, PRE_VOTE_REQUEST)
            and (header.log_term, header.at) >= (group.last_term, group.last_index)
        ):
            self._waits.election_step(group, header.kind, header.term)
        if header.kind == PRE_VOTE_REQUEST:
            self._waits.rival(group, header)

    def _check_entry(self, shard: int, data: bytes) -> None:
        """Refuse an entry that this version could not apply.

        In the log, such an entry would end every node at each start. To refuse it only cuts the
        link to a lying leader.
        """
        try:
            check_entry(shard, self._core.config.shards, data)
        except msgspec.DecodeError as error:
            raise FrameError(f"an entry is not understood by this version ({error})") from error

    def _rules_out(self, peer: Peer, shard: ShardId, kind: int, data: bytes) -> bool:
        """Return True and raise an alarm if a membership change conflicts with the cluster file.

        The message is then dropped. A node that lacks entries can catch up later, but a node that
        has accepted a wrong membership change cannot recover.
        """
        change = decode_change(kind, data)
        if change is None:
            raise FrameError("a membership change that no leader of this version proposes")
        config = self._core.config
        why = change_error(config, change)
        if why is not None:
            self._core.alarm(
                f"shard {shard}: the leader, node {peer.node_id}, changes members by revision"
                f" {change.revision} of cluster.json. This node has revision {config.revision} and"
                f" refuses that: {why}. If the change is intended, give this node the newest"
                " cluster.json ('quorumvault member sync'); if not, an attacker controls a data"
                " center",
                until=lambda: self._core.config is not config,
            )
        return why is not None

    def _check_contradicted(self, peer: Peer, shard: ShardId, header: RaftHeader) -> None:
        """Notice a leader whose log lacks an entry that is committed here.

        raft-rs refuses such an append silently, again and again. This node may be the only one that
        still has the entry, so it stays up. But it raises an alarm and gives no shares (I9) until
        its log grows again. If the peer lied, the next entry of the true leader makes it grow.
        """
        group, index = self._core.groups[shard], header.at
        if header.term < group.term or not group.truncated_index <= index <= group.commit:
            return
        known = self._core.raft.term_at(shard, index)
        if known is not None and known != header.log_term:
            self._core.contradicted[shard] = group.commit
            self._core.alarm_while(
                lambda: shard in self._core.unsettled,
                f"shard {shard}: the log of the leader, node {peer.node_id}, contradicts entry"
                f" {index}, which is committed here: some node runs with an old data directory."
                " This node gives no shares until its log goes on; find the nodes that came back"
                " with an old directory, and replace them",
            )

    def _check_rolled_back(self, peer: Peer, shard: ShardId, header: RaftHeader) -> None:
        """Stop if the peer has acknowledged more of this log than this node has.

        The peer must be the sender that the message names; otherwise any peer could stop this node.
        """
        if (header.sender, header.to) != (peer.node_id, self._core.config.node_id):
            raise FrameError(f"it sent a Raft message from {header.sender} to {header.to}")
        group = self._core.groups[shard]
        if header.kind == HEARTBEAT:
            known, same_log = header.commit, header.term >= group.term
        elif header.kind in (APPEND_RESPONSE, HEARTBEAT_RESPONSE):
            known = max(header.at, header.commit)
            same_log = group.role == LEADER and header.term == group.term
        else:
            return
        if same_log and known > group.last_index:
            raise HostStopped(
                f"shard {shard}: node {peer.node_id} has acknowledged index {known} of this log,"
                f" which ends at {group.last_index}: this node's directory was rolled back; "
                + replace_node(self._core.config.node_id)
            )
