"""Builds the status of a host for operators, metrics and tests. It has no secrets."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from cluster.api import GroupReport, HostStatus, PeerReport
from cluster.limits import MS
from cluster.raft.state import LEADER, ROLE_NAMES
from cluster.types import Index, NodeId, Term

if TYPE_CHECKING:
    from cluster.components import HostComponents
    from cluster.raft.state import Group, HostState, Peer


def status(parts: HostComponents, *, waiting_for: str) -> HostStatus:
    """See `Host.status`."""
    core = parts.core
    now = core.now()
    return HostStatus(
        node_id=core.config.node_id,
        revision=core.config.revision,
        incarnation=parts.durability.incarnation,
        stepping=not waiting_for,
        waiting_for=waiting_for,
        hsm=core.hsm,
        draining=core.draining,
        groups=tuple(_group_report(parts, group) for group in core.groups.values()),
        peers=tuple(_peer_report(core, peer, now) for peer in core.peers.values()),
        hash_agreement=not parts.hashes.contradicted,
        alarms=core.alarms.current(),
        counters=msgspec.structs.replace(core.counters),
        batch_in_flight_ms=parts.durability.age_ms(now),
        proposals=len(parts.proposals),
        room=core.room,
        slow_disk=core.slow_disk,
        drained=core.drained,
    )


def _group_report(parts: HostComponents, group: Group) -> GroupReport:
    core = parts.core
    lags: dict[NodeId, int] = {}
    if group.role == LEADER:
        for node, matched, _, _, _ in core.raft.status(group.shard).progress:
            if node != core.config.node_id:
                lags[NodeId(node)] = max(0, group.last_index - matched)
    hash_index, state_hash = parts.hashes.last(group.shard) or (0, b"")
    return GroupReport(
        shard=group.shard,
        role=ROLE_NAMES[group.role],
        leader=group.leader,
        term=Term(group.term),
        commit=Index(group.commit),
        applied=Index(group.applied),
        first_index=Index(group.truncated_index + 1),
        last_index=Index(group.last_index),
        records=core.overlay.shards[group.shard].count,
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
