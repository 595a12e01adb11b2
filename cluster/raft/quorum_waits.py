"""Gives a slow quorum time to answer, so that it is not taken for dead (raft-host.md, Slow parts).

A node sends no Raft message while it writes, and a message may be long on its way. That is harmless
while a majority is fast. Then no timeout is extended, and a slow leader is simply replaced. But if
every majority has a slow member, an election would only interrupt the work, and would itself time
out. A leader that has fallen silent gets no extra time, so a crash is noticed as quickly as usual.
Safety never depends on any of this (I10).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.limits import (
    CONTACT_NS,
    MAX_DELAY_MS,
    NOTICED_DELAY_MS,
    PATIENT_TICKS,
    TICK_MS,
)
from cluster.raft.state import LEADER, PRE_CANDIDATE

if TYPE_CHECKING:
    from collections.abc import Container

    from cluster.raft.messages import RaftHeader
    from cluster.raft.state import Group, HostState

WRITES_PER_STEP: Final = 4
"""The most disk writes that one step of an election waits for. The candidate and then the voter
each finish an earlier write, and then write their vote."""
NEW_LEADER_TICKS: Final = 2
"""For how many ticks after an election a node counts as a new leader. A node may win just before a
tick, and its first answers need all of ELECTION_TICKS, so its timer skips one tick. It skips the
second one, because raft-rs counts the first in any case."""


def quorum_delay_ms(core: HostState, now: int) -> int:
    """Return the extra time that the slowest node of the fastest majority needs to answer.

    The result is 0 if that node is fast, or if no majority is available. A slow or lying minority
    therefore cannot hold up a failover.
    """
    majority, delays = core.config.majority, [core.disk.write_ms]
    for peer in core.peers.values():
        if peer.heard(now) and any(peer.serves_bits):
            delays.append(peer.delay_ms(now))
            if len(delays) == majority and max(delays) < NOTICED_DELAY_MS:
                return 0  # This runs in every tick, and the other peers cannot change the result.
    if len(delays) < majority:
        return 0
    delay_ms = sorted(delays)[majority - 1]
    return min(delay_ms, MAX_DELAY_MS) if delay_ms >= NOTICED_DELAY_MS else 0


class QuorumWaits:
    """Finds the shards whose election timer must pause because every majority is slow."""

    def __init__(self, core: HostState) -> None:
        self._core = core
        self._waited_ms: dict[int, int] = {}
        """For the shards with an election under way: the time since its last step."""
        self._gave_way_in: dict[int, int] = {}
        """For each shard, the last term in which this node withdrew in favour of a rival
        candidate."""
        self._won_at: dict[int, int] = {}
        """For each shard that this node has just begun to lead, the tick count when it won."""

    def election_step(self, group: Group, kind: int, term: int) -> None:
        """Restart the shard's wait, because a request for a vote or an answer to one has arrived.

        A message of the same kind and term counts only once, because a peer may lie.
        """
        if term - group.term in (0, 1) and (kind, term) not in group.election_steps:
            group.election_steps.add((kind, term))
            self._waited_ms[group.shard] = 0

    def rival(self, group: Group, request: RaftHeader) -> None:
        """Handle a peer's request for pre-votes that crosses this node's own request.

        The node with the older log, or else the higher id, ends its campaign. With a slow quorum,
        requests take longer than the gap between two timeouts, so both nodes would vote for
        themselves. This node gives way only once in a term, because the rival may be unable to win.
        """
        core, shard = self._core, group.shard
        own = (group.last_term, group.last_index, -core.config.node_id)
        if (request.log_term, request.at, -request.sender) < own:
            return
        status = core.raft.status(shard)
        crossed = status.role == PRE_CANDIDATE and request.term == status.term + 1
        is_first = self._gave_way_in.get(shard) != status.term
        if crossed and is_first and quorum_delay_ms(core, core.now()):
            self._gave_way_in[shard], self._waited_ms[shard] = status.term, 0
            core.raft.set_reluctant(shard, True)  # This ends the round of pre-votes.
            core.raft.set_reluctant(shard, False)

    def election_over(self, group: Group) -> None:
        """Stop waiting for the shard's election, because the shard has a leader."""
        self._waited_ms.pop(group.shard, None)
        group.election_steps.clear()
        if group.role == LEADER:
            self._won_at[group.shard] = self._core.counters.ticks

    def waiting_shards(self, stamping: Container[int], now: int) -> list[int]:
        """Return the shards whose election timer is paused in this tick for a slow quorum."""
        for shard in [shard for shard in self._waited_ms if shard not in stamping]:
            self._waited_ms[shard] += TICK_MS
            if self._waited_ms[shard] > WRITES_PER_STEP * MAX_DELAY_MS:
                group = self._core.groups[shard]
                if self._core.hears_leader(group, now):  # It was a false alarm.
                    self.election_over(group)
        since = self._core.counters.ticks - NEW_LEADER_TICKS
        self._won_at = {shard: tick for shard, tick in self._won_at.items() if tick >= since}
        if not (delay_ms := quorum_delay_ms(self._core, now)):
            return list(self._won_at)
        groups = self._core.groups.values()
        return [group.shard for group in groups if self._waits(group, delay_ms, now)]

    def _waits(self, group: Group, delay_ms: int, now: int) -> bool:
        core, ticks = self._core, self._core.counters.ticks
        if group.role == LEADER:
            if core.raft.status(group.shard).transferring_to:
                # The shard takes no commands meanwhile, so wait only about as long as a vote takes.
                return ticks % (1 + delay_ms // NOTICED_DELAY_MS) != 0
            return ticks % PATIENT_TICKS != 0
        waited_ms = self._waited_ms.get(group.shard)
        if waited_ms is not None and waited_ms <= WRITES_PER_STEP * delay_ms:
            return True
        leader = core.peers.get(group.leader)
        if leader is None or not (leader.connected and leader.serves(group.shard)):
            return False
        is_alive = now - (leader.last_contact or 0) <= CONTACT_NS
        return is_alive and 0 < leader.write_ms <= 2 * delay_ms and ticks % PATIENT_TICKS != 0
