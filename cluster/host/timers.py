"""Runs Raft's tick, and everything else that is due after some time (I10).

Most parts of the host decide for themselves when their work is due. Until the peers have confirmed
that this node's disk was not rolled back, only status heartbeats, timeouts and stamps go on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.host.expiry import Expiry
from cluster.host.purges import Purges
from cluster.limits import (
    HASH_PERIOD_NS,
    PROPOSER_DEADLINE_S,
    RECONCILE_NS,
    SECOND,
)
from cluster.raft.elections import election_slot, slot_ticks
from cluster.raft.state import LEADER
from cluster.state_hash import encode_hash
from cluster.state_machine.commands import Barrier
from cluster.storage.disk_space import SpaceLevel

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.host.peers import PeerMessaging
    from cluster.state_machine.commands import Command
    from cluster.types import ShardId


class HostTimers:
    """The timers of one host."""

    def __init__(self, parts: HostComponents, messaging: PeerMessaging) -> None:
        self._parts = parts
        self._core = parts.core
        self._messaging = messaging
        self._next_hash = self._next_second = self._next_reconcile = 0
        self._expiry = Expiry(parts)
        self._purges = Purges(parts)
        self._condition: object = None
        """The state that the election timeouts of all shards depend on, as of their last update."""

    def tick(self, now: int) -> None:
        """Run what is due."""
        parts, core = self._parts, self._core
        core.counters.ticks += 1
        if parts.durability.busy:
            core.disk.still_writing(now)
        elif core.disk.needs_probe(now) and self._may_probe():
            parts.durability.probe_disk()
        parts.start_check.tick(now)
        if parts.start_check.passed:
            self.update_campaigns()
            stamping = parts.stamp_waits.waiting_shards(parts.durability.unstamped, now)
            core.raft.tick_all(stamping + parts.quorum_waits.waiting_shards(stamping, now))
        parts.proposals.tick(now)
        parts.leadership.tick(now)
        parts.transfers.tick(now)
        self._messaging.tick(now)
        if parts.durability.stamp_due(now):
            parts.durability.stamp()
        if parts.start_check.passed:
            self._tick_parts(now)

    def _may_probe(self) -> bool:
        """Whether a write may be made only to measure the disk's speed.

        It would delay this node's votes during an election, and end the node if the disk is full.
        """
        core = self._core
        return core.room is not SpaceLevel.FULL and all(x.leader for x in core.groups.values())

    def update_campaigns(self) -> None:
        """Set the election timeouts that may have changed.

        Elections are allowed only where this node can stamp its vote and write new entries.
        """
        core, timeouts = self._core, self._parts.timeouts
        condition = (core.hsm, core.room, core.reluctant, core.config.revision)
        if condition != self._condition:
            self._condition = condition
            timeouts.mark_stale(core.groups)
        if not (stale := timeouts.take_stale()):
            return
        outdated = core.outdated()
        for shard in stale:
            group = core.groups[shard]
            able = core.hsm and group.stamped == group.durable
            timeouts.allow_campaign(group.shard, allowed=able and core.room is not SpaceLevel.FULL)
            reluctant = not able or core.reluctant or group in outdated
            slot = election_slot(core, self._parts.memory, group)
            timeouts.update(group, slot_ticks(slot, reluctant=reluctant))

    def reconcile_soon(self) -> None:
        """Make the next tick compare each shard's members with the cluster file, which is new."""
        self._next_reconcile = 0

    def _tick_parts(self, now: int) -> None:
        parts = self._parts
        parts.sender.tick(now)
        parts.receiver.tick(now)
        parts.ledger_receiver.tick(now)
        self._wait_for_proofs()
        if now >= self._next_reconcile:
            self._next_reconcile = now + RECONCILE_NS
            parts.reconciler.tick(now)
            parts.ledger_sender.tick(now)
        self._expiry.tick(now)
        self._purges.tick()
        if now >= self._next_second:
            self._next_second = now + SECOND
            for alarm in parts.hashes.tick(now):
                self._core.alarm_while(lambda: parts.hashes.contradicted, alarm)
            for shard in self._core.unsettled:
                self._propose(Barrier(), shard)  # only a new entry settles a contradiction
            parts.compaction.tick(now)
        if now >= self._next_hash:
            self._next_hash = now + HASH_PERIOD_NS
            self._name_hash_points(now)

    def _wait_for_proofs(self) -> None:
        """Advance the timers after which a guess without a proof is reported as wrong.

        They run only while this node receives the shard's log, because it could not see a proof
        otherwise.
        """
        core = self._core
        waiting = core.overlay.outbox.waiting()
        if not waiting or core.room is SpaceLevel.FULL or core.slow_disk:
            return
        for shard in waiting:
            group = core.groups[shard]
            leader = core.peers.get(group.leader)
            if group.role == LEADER or (leader is not None and leader.connected):
                core.overlay.outbox.tick(group.shard)

    def _propose(self, command: Command, shard: ShardId) -> None:
        self._parts.router.propose(
            command, timeout_s=PROPOSER_DEADLINE_S, done=lambda _result: None, shard=shard
        )

    def _name_hash_points(self, now: int) -> None:
        """Record the state hash of each shard that this node leads, for all nodes to compare."""
        core = self._core
        for group in core.groups.values():
            if group.role == LEADER:
                state = encode_hash(core.overlay.shards[group.shard].hash)
                self._parts.hashes.record(group.shard, group.applied, state, now)
