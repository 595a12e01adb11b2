"""Builds the parts of one host and connects them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster import limits
from cluster.api import Counters
from cluster.host.inbound import InboundRaft
from cluster.host.late_copies import LateCopies
from cluster.host.reconcile import Reconciler
from cluster.raft.durability import Durability
from cluster.raft.elections import ElectionTimeouts
from cluster.raft.forwarding import ProposalRouter
from cluster.raft.hash_check import HashCheck
from cluster.raft.leadership import Leadership, Transfers
from cluster.raft.proposals import Proposals
from cluster.raft.quorum_waits import QuorumWaits
from cluster.raft.rollback_check import PeerMemory, StartCheck
from cluster.raft.share_servers import Shares
from cluster.raft.stamp_waits import StampWaits
from cluster.raft.state import Group, HostState, Peer
from cluster.snapshots.compaction import Compaction
from cluster.snapshots.file_transfers import IncomingFiles
from cluster.snapshots.ledger_receiver import LedgerReceiver
from cluster.snapshots.ledger_sender import LedgerSender
from cluster.snapshots.receiver import SnapshotReceiver
from cluster.snapshots.sender import SnapshotSender
from cluster.snapshots.spare_slots import SpareSlots
from cluster.state_hash import decode_hash
from cluster.state_machine.apply import StateMachine
from cluster.state_machine.overlay import Overlay, ShardRecords
from cluster.state_machine.watchers import Watchers
from quorumvault_engines._engines import MultiRaft

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.membership.config import ClusterConfig
    from cluster.ports import Ports
    from cluster.raft.boot import BootState, GroupState
    from cluster.state_machine.record import Rules
    from cluster.types import NodeId, RecordId

NONCE_BYTES = 16


class HostComponents:
    """Builds and holds the parts of one Raft host, so that the steps of a turn can use them."""

    def __init__(
        self,
        config: ClusterConfig,
        state: BootState,
        ports: Ports,
        call_soon: Callable[[Callable[[], None]], None],
        on_durable: Callable[[list[RecordId] | None], None],
        nonce: bytes | None,
    ) -> None:
        """Make the parts.

        Args:
            config: the cluster, and the id of this node.
            state: the contents of the disk at the start.
            ports: disk, HSM, network, time and randomness.
            call_soon: runs a call on the loop thread after the present one.
            on_durable: called after each batch with the records whose ledger rows became durable.
            nonce: see `Host`.

        """
        core = self.core = _make_state(config, state, ports, call_soon)
        rules, shards = config.rules, config.worker.shards
        self.nonce = nonce or ports.random.randbytes(NONCE_BYTES)
        """Random for each start: it tells apart two processes with the same incarnation."""
        self.memory = PeerMemory(core.peers, state.marks, shards)
        marks = [group.mark for group in core.groups.values()]
        self.start_check = StartCheck(self.nonce, marks, config.majority - 1, core.peers)
        self.hashes = HashCheck(core.peers, shards)
        self.shares = Shares(core, rules, self.hashes, self.start_check)
        self.machine = _make_machine(core, rules, state)
        self.watchers = Watchers(call_soon)
        self.late_copies = LateCopies(core.now())
        self.timeouts = ElectionTimeouts(core.raft, shards, ports.random)
        self.stamp_waits = StampWaits(core, self.memory)
        self.quorum_waits = QuorumWaits(core)
        self.durability = Durability(
            core, self.memory, self.timeouts, self.stamp_waits, state.incarnation, on_durable
        )
        self.proposals = Proposals(shards, call_soon)
        self.router = ProposalRouter(core, self.proposals, state.incarnation)
        self.leadership = Leadership(core)
        self.transfers = Transfers(core)
        incoming = IncomingFiles(core)
        self.sender = SnapshotSender(core)
        self.spare_slots = SpareSlots(core, self.durability)
        self.receiver = SnapshotReceiver(core, rules, self.durability, incoming, self.spare_slots)
        self.inbound = InboundRaft(core, self.receiver, self.quorum_waits)
        self.ledger_sender = LedgerSender(core)
        self.ledger_receiver = LedgerReceiver(core, rules, self.durability, incoming)
        self.compaction = Compaction(core, self.durability, self.sender)
        self.reconciler = Reconciler(core, self.sender)


def _make_state(
    config: ClusterConfig,
    state: BootState,
    ports: Ports,
    call_soon: Callable[[Callable[[], None]], None],
) -> HostState:
    records: dict[int, ShardRecords] = {
        group.shard: ShardRecords(
            group.shard, group.row.slot, group.row.records, decode_hash(group.row.hash)
        )
        for group in state.groups
    }
    return HostState(
        config,
        ports,
        _make_raft(config.node_id, state.groups),
        {group.shard: Group(group) for group in state.groups},
        {n: Peer(n, seat) for n, seat in sorted(config.seats.items()) if n != config.node_id},
        Overlay(
            ports.store,
            records,
            (state.ledger_rows, state.ledger_hash),
            config.shards,
        ),
        Counters(),
        call_soon,
    )


def _make_raft(node_id: NodeId, groups: tuple[GroupState, ...]) -> MultiRaft:
    """Create the raft-rs engine from the shards' stored state. Only this thread may use it."""
    raft = MultiRaft(
        node_id,
        heartbeat_tick=limits.HEARTBEAT_TICKS,
        election_tick=limits.ELECTION_TICKS,
        min_election_tick=limits.MIN_ELECTION_TICKS,
        max_election_tick=limits.MAX_ELECTION_TICKS,
        max_size_per_msg=limits.MAX_MESSAGE_BYTES,
        max_inflight=limits.MAX_INFLIGHT_MESSAGES,
        max_uncommitted=limits.MAX_UNCOMMITTED_BYTES,
        max_committed_per_ready=limits.MAX_COMMITTED_BYTES,
    )
    for group in groups:
        row = group.row
        raft.add_group(
            group.shard,
            term=row.term,
            vote=row.vote,
            commit=row.commit,
            applied=row.applied,
            truncated_index=row.truncated_index,
            truncated_term=row.truncated_term,
            voters=row.voters,
            learners=row.learners,
            entries=group.entries,
        )
    return raft


def _make_machine(core: HostState, rules: Rules, state: BootState) -> StateMachine:
    machine = StateMachine(
        rules,
        core.overlay,
        core.config.node_id,
        state.incarnation,
        core.config.shards,
        core.ledger_refused,
    )
    for group in state.groups:
        machine.grace[group.shard].load(dict(group.full))
        machine.hidden[group.shard].load(group.hidden)
        machine.states[group.shard] = dict(group.states)
        core.overlay.shards[group.shard].size = group.size
        machine.endings[group.shard].load(group.row.applied, group.ended)
    return machine
