"""Moves the contents of each Ready into the batch, and then delivers the outcomes.

A *Ready* is the work that raft-rs hands out for one shard. It is handled in this order: term and
vote, snapshot, new entries, committed entries, messages. Each of these builds on the state that the
one before has left.

Most messages must wait until the batch is durable (`cluster.raft.durability`). A leader's messages
need not: raft-rs counts the leader's own copy of an entry only when the host reports it as written,
so the followers can write at the same time. But no message at all leaves with a term or vote that
the HSM has not stamped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import UNDO_LEVEL
from cluster.raft.proposals import NO_NODE
from cluster.raft.replication import (
    queue_hashes,
    queue_heartbeats,
    send_as_leader,
    send_commit_answers,
)
from cluster.raft.state import LEADER
from cluster.schema import log_key, log_value
from cluster.state_hash import encode_hash
from cluster.state_machine.log_entry import NORMAL_ENTRY, needs_undo_level
from cluster.types import InvariantError, NodeId

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.raft.state import Group
    from quorumvault_engines._engines import Ready


class ReadyHandler:
    """Hands the contents of each Ready to the parts of the host."""

    def __init__(self, parts: HostComponents) -> None:
        self._parts = parts
        self._core = parts.core
        self._durability = parts.durability

    def take_all(self, now: int) -> bool:
        """Process the Ready of every shard that has one; return whether there was any.

        Heartbeats are queued too, but do not count. Do not call this while a batch is being
        written.
        """
        core = self._core
        if not self._durability.unstamped:
            for to, (messages, leads) in core.raft.take_heartbeats().items():
                if (peer := core.peers.get(NodeId(to))) is not None:
                    queue_heartbeats(peer, messages, leads=leads)
        taken = core.raft.take_ready()
        for shard, ready in taken:
            self._take(core.groups[shard], ready, now)
        self._parts.sender.build_wanted()
        return bool(taken)

    def _take(self, group: Group, ready: Ready, now: int) -> None:
        durability = self._durability
        old_term, before = group.term, (group.last_index, group.applied)
        if ready.hard_state is not None:
            group.term, group.vote, group.commit = ready.hard_state
            durability.group_changed(group.shard)
        if ready.snapshot is not None:
            self._install_snapshot(group, ready.snapshot)
        if ready.entries:
            self._write_entries(group, ready)
        if ready.committed:
            self._apply(group, ready, now)
        if ready.leader is not None or ready.role is not None or group.term != old_term:
            self._update_leader(group, ready, old_term)
        self._send_or_hold(group, ready, before)
        must_sync = ready.must_sync or ready.snapshot is not None
        applied = bool(ready.committed) or ready.snapshot is not None
        durability.add_ready(group, ready.number, must_sync=must_sync, applied=applied)

    def _install_snapshot(self, group: Group, data: bytes) -> None:
        parts, shard, applied = self._parts, group.shard, group.applied
        parsed = parts.receiver.install(group, data)
        self._core.overlay.outbox.note_snapshot(shard, applied, group.applied)
        group.unapplied.clear()
        parts.hashes.forget(shard)
        parts.reconciler.members_changed(group)
        parts.timeouts.mark_stale([shard])
        parts.ledger_receiver.snapshot_installed(shard)
        parts.machine.grace[shard].load(parsed.census.full)
        parts.machine.hidden[shard].load(parsed.census.hidden)
        parts.machine.states[shard] = parsed.census.states
        self._core.overlay.shards[shard].size = parsed.census.size
        parts.machine.endings[shard].load(group.applied, parsed.census.ended)
        parts.proposals.snapshot_installed(shard)
        parts.late_copies.snapshot_installed(shard, self._core.now())
        self._durability.require_sync()

    def _write_entries(self, group: Group, ready: Ready) -> None:
        batch = self._durability.batch
        first = ready.entries[0][0]
        if first <= group.last_index:
            batch.delete_range(
                "log", log_key(group.shard, first), log_key(group.shard, group.last_index + 1)
            )
        for index, term, kind, data in ready.entries:
            batch.put("log", log_key(group.shard, index), log_value(term, kind, data))
            group.log_bytes += len(data)
            # The entry may arrive before the cluster file that raises the level.
            if (
                self._core.config.level < UNDO_LEVEL
                and kind == NORMAL_ENTRY
                and needs_undo_level(data)
            ):
                batch.level = UNDO_LEVEL
        group.unapplied.add(ready.entries)
        group.last_index, group.last_term = ready.entries[-1][0], ready.entries[-1][1]
        self._durability.group_changed(group.shard)

    def _apply(self, group: Group, ready: Ready, now: int) -> None:
        parts, shard = self._parts, group.shard
        records = self._core.overlay.shards[shard]
        for index, term, kind, data in ready.committed:
            if index != group.applied + 1:
                raise InvariantError(f"shard {shard}: entry {index} to apply after {group.applied}")
            if kind == NORMAL_ENTRY:
                if parts.machine.apply_entry(shard, index, data):
                    group.erase_index = index
            else:
                parts.reconciler.apply(group, index, kind, data)
                parts.timeouts.mark_stale([shard])
            group.applied, group.applied_term = index, term
            if parts.hashes.due(shard, index):
                parts.hashes.record(shard, index, encode_hash(records.hash), now)
        group.unapplied.applied(group.applied)
        self._core.counters.entries_applied += len(ready.committed)
        parts.router.applied(shard, group.applied)
        self._durability.group_changed(shard)

    def _update_leader(self, group: Group, ready: Ready, old_term: int) -> None:
        """Update the group and notify the host's parts after a change of role, leader or term."""
        parts, before = self._parts, (group.leader, old_term)
        parts.timeouts.mark_stale([group.shard])
        if group.term != old_term:
            group.peer_stamp_deadlines.clear()
            group.election_steps.clear()
        if ready.role is not None:
            led = group.role == LEADER
            group.role = ready.role
            if group.role == LEADER and not led:
                self._core.counters.elections_won += 1
            elif led and group.role != LEADER:
                parts.sender.not_leader(group.shard)
        if ready.leader is not None:
            group.leader = NodeId(ready.leader)
        if group.role != LEADER:
            parts.router.not_leader(group.shard)
        if group.leader != NO_NODE and (group.leader, group.term) != before:
            group.leader_changes += 1
            parts.quorum_waits.election_over(group)
            parts.proposals.leader_changed(group.shard, group.leader, group.term)
            parts.proposals.wake(group.shard)
            self._core.ports.wake()

    def _send_or_hold(self, group: Group, ready: Ready, before: tuple[int, int]) -> None:
        is_committed = group.applied_term == group.term and group.commit == group.last_index
        group.got_committed_entries = is_committed and bool(ready.entries)
        if ready.messages and group.is_stamped:
            self._parts.sender.watch_messages(group, ready.messages)
            send_as_leader(self._core, group, ready, before)
        elif ready.messages:
            group.messages_needing_fsync.extend(ready.messages)
        if ready.committed and not ready.must_sync and group.is_stamped:
            # A follower has only learned of a commit, so its answer needs no write.
            send_commit_answers(self._core, group, ready.persisted_messages)
        else:
            group.messages_needing_fsync.extend(ready.persisted_messages)

    def deliver(self) -> None:
        """Pass the outcomes of applied commands to the callers that wait for them.

        Their entries are already durable on a quorum and on this node.
        """
        parts, machine = self._parts, self._parts.machine
        if machine.unlisted:
            parts.late_copies.unlisted(machine.unlisted, self._core.now())
            machine.unlisted = []
        outcomes, machine.outcomes = machine.outcomes, []
        for shard, index, seq, data, outcome in outcomes:
            parts.proposals.applied(shard, index, seq, data, outcome)
        touched, machine.touched = machine.touched, []
        self._core.counters.commands_applied = machine.commands_applied
        self._core.counters.exhaustions = machine.exhaustions
        self._core.counters.exhaustions_undone = machine.exhaustions_undone
        self._core.counters.lockouts = machine.lockouts
        if touched:
            parts.receiver.ledger_changed(touched)
            parts.ledger_receiver.ledger_changed(touched)
            parts.watchers.notify(touched)
            if parts.watchers.any_watched(touched, self._core.overlay.ledger_changed):
                self._durability.require_sync()
        points, parts.hashes.outgoing = parts.hashes.outgoing, []
        if points:
            queue_hashes(self._core, points)
