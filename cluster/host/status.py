"""The status of a Raft host, for operators, metrics and tests. It has no secrets."""

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time
from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from cluster.api import Counters
from cluster.host.access import disk_refuses
from cluster.limits import MS
from cluster.raft.progress import progress_by_node
from cluster.raft.state import LEADER, ROLE_NAMES
from cluster.state_machine.restore import filling_bytes
from cluster.storage.disk_space import SpaceLevel
from cluster.types import Index, NodeId, Seat, ShardId, Term
from quorumvault_engines.api import RecordState

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.raft.state import Group, HostState, Peer


class GroupReport(Struct, frozen=True):
    """One shard as this node sees it."""

    shard: ShardId
    role: str
    """follower | candidate | leader | pre-candidate."""
    leader: NodeId
    """The id of the leader, or 0 if it is unknown."""
    term: Term
    commit: Index
    applied: Index
    first_index: Index
    last_index: Index
    records: int
    hash_index: Index
    hash: str
    """Hex state hash at `hash_index`, the last index that nodes compared."""
    stamped: bool
    """The HSM stamp has this shard's term and vote."""
    lags: Mapping[NodeId, int]
    """On the leader, the number of entries that each peer is behind."""
    catching_up: bool
    """Whether a snapshot is being fetched or written to the store."""
    voters: tuple[NodeId, ...]
    """The voters according to the changes that this node has applied, ascending."""
    learners: tuple[NodeId, ...]
    revision: int
    """The highest revision of the cluster file among the applied membership changes, or 0 if none
    was applied."""
    ledger_complete: bool
    """Whether this node's ledger is complete. It is if the node is a founding member, or has
    durably merged the ledgers of other seats."""
    leader_changes: int = 0
    """Changes of the leader that this node has seen since its start."""
    states: Mapping[RecordState, int] = {}
    """The number of records in each state. Those without a registration count as `none`."""
    leader_commit: int = 0
    """On a follower, the commit index that the leader last reported."""
    restored_bytes: int = 0
    """An upper bound on the size of the shard's snapshot or backup file, even after a restore."""
    hidden_keys: int = 0
    """The number of deleted keys that an undo can bring back."""

    @property
    def keys(self) -> int:
        """The number of records that are active."""
        return self.states.get(RecordState.ACTIVE, 0)


class PeerReport(Struct, frozen=True):
    """One other node as this node sees it."""

    node_id: NodeId
    seat: Seat
    connected: bool
    rtt_ms: float | None
    last_contact_ms: float | None
    hsm: bool
    share_server_shards: int
    reluctant: bool
    """The peer avoids leadership: it is stopping or drained, or its disk is nearly full or slow."""


class HostStatus(Struct, frozen=True):
    """Everything that the admin API, the console, the metrics and tests may see of a host.

    Fields have no defaults, so that mypy reports one that `node.workers.merge` does not combine.
    """

    node_id: NodeId
    revision: int
    """Revision of the cluster file that this node follows."""
    incarnation: int
    stepping: bool
    """Whether Raft runs. It starts once the HSM and the peers have ruled out a rolled-back disk."""
    waiting_for: str
    """Why `stepping` is False, or empty."""
    hsm: bool
    stopping: bool
    """The node is stopping."""
    groups: tuple[GroupReport, ...]
    peers: tuple[PeerReport, ...]
    hash_agreement: bool
    alarms: tuple[str, ...]
    """The alarms that have not ended; at most 32."""
    counters: Counters
    batch_in_flight_ms: float
    """How long the current batch has been waiting for the disk, or 0.0 if there is none.

    After 2 s the disk counts as slow, and after 30 s the node exits.
    """
    proposals: int
    """The number of commands that this node has proposed and that have no result yet."""
    room: SpaceLevel
    """Free disk space."""
    halted: bool
    """See `Host.halt`."""
    slow_disk: bool
    """Writing a batch took more than 2 s, now or within the last 10 s."""
    disk_refuses: bool
    """The disk is slow, and so clients are sent to other nodes."""
    lagging_disk: bool
    """Batches have repeatedly taken 0.5 s or more within the last 30 s."""
    drained: bool
    """An operator drained this node: it avoids leadership, but continues to run."""


def status(parts: HostComponents, *, waiting_for: str) -> HostStatus:
    """Collect the present status of a Raft host from its parts.

    `waiting_for` says what the host still needs before Raft may run, and is empty once it runs.
    """
    core = parts.core
    now = core.now()
    return HostStatus(
        node_id=core.config.node_id,
        revision=core.config.revision,
        incarnation=parts.durability.incarnation,
        stepping=not waiting_for,
        waiting_for=waiting_for,
        hsm=core.hsm,
        stopping=core.stopping,
        groups=tuple(_group_report(parts, group) for group in core.groups.values()),
        peers=tuple(_peer_report(core, peer, now) for peer in core.peers.values()),
        hash_agreement=not parts.hashes.contradicted,
        alarms=core.alarms.current(),
        counters=msgspec.structs.replace(core.counters),
        batch_in_flight_ms=parts.durability.age_ms(now),
        proposals=len(parts.proposals),
        room=core.room,
        halted=core.halted,
        slow_disk=core.slow_disk,
        disk_refuses=disk_refuses(core, now),
        lagging_disk=core.disk.is_lagging(now),
        drained=core.drained,
    )


def _group_report(parts: HostComponents, group: Group) -> GroupReport:
    core = parts.core
    lags: dict[NodeId, int] = {}
    if group.role == LEADER:
        for node, progress in progress_by_node(core.raft.status(group.shard)).items():
            if node != core.config.node_id:
                lags[node] = max(0, group.last_index - progress.matched)
    hash_index, state_hash = parts.hashes.last(group.shard) or (0, b"")
    records = core.overlay.shards[group.shard]
    return GroupReport(
        shard=group.shard,
        role=ROLE_NAMES[group.role],
        leader=group.leader,
        term=Term(group.term),
        commit=Index(group.commit),
        applied=Index(group.applied),
        first_index=Index(group.truncated_index + 1),
        last_index=Index(group.last_index),
        records=records.count,
        hash_index=Index(hash_index),
        hash=state_hash.hex(),
        stamped=group.is_stamped,
        lags=lags,
        catching_up=parts.receiver.active(group.shard),
        voters=group.voters,
        learners=group.learners,
        revision=group.revision,
        ledger_complete=group.durable_ledger,
        leader_changes=group.leader_changes,
        states=dict(parts.machine.states[group.shard]),
        leader_commit=parts.memory.commit_of(group.leader, group.shard),
        restored_bytes=records.size + records.count * filling_bytes(core.config.limit),
        hidden_keys=parts.machine.hidden[group.shard].count,
    )


def _peer_report(core: HostState, peer: Peer, now: int) -> PeerReport:
    heard = peer.heard(now)
    return PeerReport(
        node_id=peer.node_id,
        seat=peer.seat,
        connected=peer.connected,
        rtt_ms=None if peer.rtt_ns is None else peer.rtt_ns / MS,
        last_contact_ms=None if peer.last_contact is None else (now - peer.last_contact) / MS,
        hsm=heard and peer.hsm,
        share_server_shards=sum(
            heard and peer.serves(group.shard) for group in core.groups.values()
        ),
        reluctant=peer.reluctant,
    )
