"""Decides which followers get entries and commits at once (raft-host.md, Late followers).

Every frame wakes a node, and every entry costs it a write. A commit needs only a majority, so new
entries go at once to the fastest majority, and entries and commits to the nodes that wait for them.
The other followers get both with their next frame, within one heartbeat period. Messages are only
delayed here, and never dropped or reordered, so no rule of Raft depends on these choices (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.host.inbound import APPEND, HEARTBEAT
from cluster.levels import LINK_5
from cluster.limits import NEARLY_AS_FAST_NS
from cluster.raft.messages import RaftHeader
from cluster.state_machine.log_entry import NORMAL_ENTRY
from cluster.types import NodeId

if TYPE_CHECKING:
    from cluster.raft.state import Group, HostState, Peer
    from quorumvault_engines._engines import Ready


def send_as_leader(core: HostState, group: Group, ready: Ready, before: tuple[int, int]) -> None:
    """Queue a leader's messages. `before` has the log's last and applied index before the Ready."""
    last_index, applied = before
    in_step: list[Peer] = []
    """The voters whose message only continues the log, or reports a commit."""
    for to, message in ready.messages:
        if (peer := core.peers.get(NodeId(to))) is None:
            continue  # it was replaced
        header = RaftHeader.of(core.raft, message)
        if header.kind == HEARTBEAT:
            peer.add_heartbeats([(group.shard, message)], leads=True)
            continue
        continues = header.kind == APPEND and header.at >= last_index and to in group.voters
        is_awaited = group.waiting.get(peer.node_id, 0) > applied
        peer.outbox.add_message(group.shard, message, urgent=is_awaited or not continues)
        if continues and peer not in in_step:
            in_step.append(peer)
    # All must know a new leader, and new members. An origin with link 4 does not say who waits.
    is_new = core.raft.term_at(group.shard, applied) != group.term or any(
        kind != NORMAL_ENTRY for _, _, kind, _ in ready.committed
    )
    if is_new or any(peer.version < LINK_5 for peer in core.peers.values()):
        urgent = in_step
    else:
        urgent = _fastest_majority(group, in_step, core.now()) if ready.entries else []
    for peer in urgent:
        peer.outbox.urgent = True
    if ready.entries:
        for peer in in_step:
            peer.outbox.has_entries = True
            if peer in urgent or group.waiting.get(peer.node_id, 0) > applied:
                peer.answers.unsent = group.next_mark()


def _fastest_majority(group: Group, peers: list[Peer], now: int) -> list[Peer]:
    """The followers that a commit needs. Among nearly equal ones, those that waited last win."""
    needed = len(group.voters) // 2
    delays = {peer: max(peer.answers.expected_ns(now), peer.rtt_ns or 0) for peer in peers}
    limit = max(sorted(delays.values())[:needed], default=0) + NEARLY_AS_FAST_NS
    fast = [peer for peer in peers if delays[peer] <= limit]
    return sorted(fast, key=lambda x: (-group.waiting.get(x.node_id, 0), delays[x]))[:needed]
