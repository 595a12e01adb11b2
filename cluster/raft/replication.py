"""Decides what is sent to a peer at once, and what can wait (raft-host.md, Lagging followers).

Every frame wakes a node, and every entry costs it a write. So an outbox is sent at the end of a
turn only if it is *urgent*, and otherwise within one heartbeat period. An item makes its outbox
urgent unless a rule in this file lets it wait. The other modules only report what has happened.

- A commit needs only a majority. So new entries go at once to the fastest majority, and entries and
  commits go at once to the nodes that wait for them. The other followers *lag*.
- A follower's answer can wait if the leader does not need it for a commit.
- Marks, state hashes and an unchanged status can wait.
- While any peer is silent, only marks and an unchanged status wait, because one delayed answer
  could then make the leader step down.

Messages are only delayed here, and never dropped or reordered, so no rule of Raft depends on these
choices (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import HEARTBEAT_TICKS, NEARLY_AS_FAST_NS
from cluster.raft.messages import APPEND, HEARTBEAT, HashReport, HostFrame, RaftHeader, RoutineFrame
from cluster.raft.state import LEADER
from cluster.state_machine.log_entry import NORMAL_ENTRY
from cluster.types import NodeId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from cluster.raft.messages import HashPoint, StatusHeartbeat
    from cluster.raft.state import Group, HostState, Peer
    from cluster.schema import ShardMark
    from quorumvault_engines._engines import Ready

# ---- a leader's messages


def note_waiting_node(core: HostState, group: Group, node: NodeId, *, is_appended: bool) -> None:
    """Record that a follower waits for an entry, so that it gets the entry and its commit at once.

    That is the log's last entry if `is_appended`, and otherwise the entry that is appended next.
    """
    if group.role == LEADER and (peer := core.peers.get(node)) is not None:
        group.wanted_commits[node] = group.last_index + (not is_appended)
        peer.outbox.urgent |= is_appended and bool(peer.outbox)


def send_as_leader(core: HostState, group: Group, ready: Ready, before: tuple[int, int]) -> None:
    """Queue a leader's messages, and decide which followers get them at once.

    `before` holds the log's last index and the applied index from before the Ready.
    """
    last_index, applied = before
    in_step: list[Peer] = []
    """The voters whose message only continues the log, or reports a commit."""
    for to, message in ready.messages:
        if (peer := core.peers.get(NodeId(to))) is None:
            continue  # it was replaced
        header = RaftHeader.of(core.raft, message)
        if header.kind == HEARTBEAT:
            queue_heartbeats(peer, [(group.shard, message)], leads=True)
            continue
        continues = header.kind == APPEND and header.at >= last_index and to in group.voters
        peer_waits = group.wanted_commits.get(peer.node_id, 0) > applied
        peer.outbox.add_message(group.shard, message, urgent=peer_waits or not continues)
        if continues and peer not in in_step:
            in_step.append(peer)
    # All must know a new leader, and new members.
    is_new = core.raft.term_at(group.shard, applied) != group.term or any(
        kind != NORMAL_ENTRY for _, _, kind, _ in ready.committed
    )
    is_link_down = not all(peer.connected for peer in core.peers.values())
    if is_new or is_link_down:
        urgent = in_step
    else:
        urgent = _fastest_majority(group, in_step, core.now()) if ready.entries else []
    for peer in urgent:
        peer.outbox.urgent = True
    if ready.entries:
        for peer in in_step:
            peer.outbox.has_entries = True
            if peer in urgent or group.wanted_commits.get(peer.node_id, 0) > applied:
                peer.answers.unsent = group.next_mark()


def _fastest_majority(group: Group, peers: list[Peer], now: int) -> list[Peer]:
    """Return the fastest followers that make a majority together with the leader.

    Among followers of nearly equal speed, prefer those that have most recently waited for a commit.
    """
    needed = len(group.voters) // 2
    delays = {peer: max(peer.answers.expected_ns(now), peer.rtt_ns or 0) for peer in peers}
    limit = max(sorted(delays.values())[:needed], default=0) + NEARLY_AS_FAST_NS
    fast = [peer for peer in peers if delays[peer] <= limit]
    return sorted(fast, key=lambda x: (-group.wanted_commits.get(x.node_id, 0), delays[x]))[:needed]


def note_appended(group: Group, entries: list[tuple[int, Iterable[NodeId]]]) -> None:
    """Record who waits for the leader's new entries, given as (index, origins of its commands).

    Each origin waits for its own entry. The nodes that were waiting for the next entry now wait for
    the last of the new ones.
    """
    wanted = group.wanted_commits
    named = [node for node, index in wanted.items() if index > group.last_index]
    for index, origins in entries:
        wanted.update(dict.fromkeys(named, index))
        for origin in origins:
            wanted[origin] = index


# ---- other Raft messages


def queue_heartbeats(peer: Peer, messages: list[tuple[int, bytes]], *, leads: bool) -> None:
    """Queue Raft heartbeats, or the answers to them, as (shard, message) pairs.

    If this node `leads` one of these shards, they leave in this turn. Answers alone can wait.
    """
    peer.outbox.add_heartbeats(messages)
    if leads:
        peer.quiet_ticks = max(peer.quiet_ticks, HEARTBEAT_TICKS)


def send_commit_answers(core: HostState, group: Group, messages: list[tuple[int, bytes]]) -> None:
    """Queue the answers of a follower that has only learned of a commit. They can wait."""
    _queue_messages(core, group, messages, urgent=False)


def send_stamped(core: HostState, group: Group) -> None:
    """Queue the messages that were held back until the disk and the HSM had their state.

    They are urgent, unless they only acknowledge entries that the leader has already committed.
    """
    urgent = not group.got_committed_entries
    _queue_messages(core, group, group.messages_needing_stamp, urgent=urgent)


def _queue_messages(
    core: HostState, group: Group, messages: Iterable[tuple[int, bytes]], *, urgent: bool
) -> None:
    """Put each (receiver, message) pair into its receiver's outbox."""
    for to, message in messages:
        if (peer := core.peers.get(NodeId(to))) is not None:  # it may have been replaced
            peer.outbox.add_message(group.shard, message, urgent=urgent)


# ---- reports about this node


def queue_marks(core: HostState, marks: dict[int, ShardMark], *, is_stamping: bool) -> None:
    """Queue this node's new log positions on disk (its *marks*) for all connected peers.

    They are urgent while the HSM has yet to record a term or vote, because they make the peers
    pause their election timers for that write (`stamp_waits`).
    """
    for peer in core.peers.values():
        if peer.connected:
            peer.unsent_marks |= marks
            peer.outbox.urgent |= is_stamping


def queue_status(peer: Peer, status: StatusHeartbeat, *, has_changed: bool) -> None:
    """Queue this node's status heartbeat, which is urgent only if the status has changed."""
    peer.unsent_status = status
    peer.outbox.urgent |= has_changed


def queue_hashes(core: HostState, points: list[HashPoint]) -> None:
    """Queue this node's state hashes for all connected peers. They can wait."""
    for peer in core.peers.values():
        if peer.connected:
            peer.outbox.add(HashReport(points), 48 * len(points), urgent=False)


# ---- the end of a turn


def send_due(
    peers: Iterable[Peer], send: Callable[[Peer, type[HostFrame]], None], *, hears_all: bool
) -> None:
    """Call `send(peer, kind of frame)` for each peer whose outbox cannot wait any longer.

    `hears_all` is false while any peer is silent.
    """
    for peer in peers:
        outbox = peer.outbox
        if outbox.urgent or (not hears_all and outbox):
            send(peer, HostFrame)
        elif peer.quiet_ticks >= HEARTBEAT_TICKS:
            send(peer, HostFrame if outbox.has_entries else RoutineFrame)
