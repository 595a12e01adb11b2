"""Transfers leadership: away from nodes that avoid it, to spread the shards, and on request.

Spreading is slow on purpose: one shard at a time, and only to a preferred seat that was healthy for
half a minute and has nearly the whole log. Each transfer costs an election, and a peer with a good
connection to this leader may reach too few others to win it. So after a failed transfer the same
peer is not asked again for a long time. A peer is healthy while its link and HSM work, it does not
fall silent, and neither its round trip nor its writes are slow (`Peer.tick`).

raft-rs gives a transfer up when the target does not catch up within an election timeout; the target
may also lose its election. A transfer that was given up is started again, which costs nothing. A
lost election is not repeated. Safety does not depend on any of this: the target has to win an
election like any other node.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from cluster.api import (
    NotLeader,
    NotVoter,
    TargetNotReady,
    TimedOut,
    Transferred,
    TransferResult,
)
from cluster.limits import (
    DRAIN_NS,
    LAGGING_DISK_MS,
    SPREAD_AGAIN_NS,
    SPREAD_PERIOD_NS,
    STEADY_NS,
    TRANSFER_NS,
)
from cluster.raft.elections import best_successor, nearly_matched, preferred_node
from cluster.raft.quorum_waits import quorum_delay_ms
from cluster.raft.replication import note_waiting_node
from cluster.raft.share_servers import is_server
from cluster.raft.state import LEADER
from cluster.types import NodeId

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.raft.state import Group, HostState
    from cluster.types import ShardId


def why_unfit(core: HostState, group: Group, node: NodeId) -> str:
    """Why the peer cannot or should not lead the shard now, as text; empty if it can."""
    peer = core.peers.get(node)
    if peer is None or not peer.connected:
        return "is not connected"
    if not peer.hsm:
        return "has no working HSM"
    if peer.reluctant:
        return "is drained, short of disk space, or has a slow disk or an invalid certificate"
    if peer.revision < group.revision:
        return "follows an older cluster file than the shard"
    if not is_server(core, peer, group.shard, core.now()):
        return "gives no shares of the shard, or was not heard for 2 s"
    if not nearly_matched(core.raft.status(group.shard), node):
        return "is too many entries behind"
    return ""


def _transfer(core: HostState, group: Group, to: NodeId) -> None:
    """Start a leadership transfer, and send the target the rest of the log at once.

    The shard takes no commands until the target has the whole log, so the target must not lag.
    """
    note_waiting_node(core, group, to, is_appended=True)
    core.raft.transfer_leader(group.shard, to)


@dataclass(frozen=True, slots=True)
class _Transfer:
    """A leadership transfer whose result a caller is waiting for."""

    group: Group
    to: NodeId
    term: int
    until: int
    done: Callable[[TransferResult], None]


class Transfers:
    """Transfers that an operator asked for, at the leader of the shard."""

    def __init__(self, core: HostState) -> None:
        self._core = core
        self._open: list[_Transfer] = []

    def start(self, shard: int, to: int, done: Callable[[TransferResult], None]) -> None:
        """Start to transfer the shard's leadership to node `to`; `done` gets the result."""
        result = self._start(shard, to, done)
        if result is not None:
            self._core.call_soon(partial(done, result))

    def _start(
        self, shard: int, to: int, done: Callable[[TransferResult], None]
    ) -> TransferResult | None:
        core = self._core
        if shard not in core.groups:
            return NotVoter(f"there is no shard {shard}; they are 0 to {core.config.shards - 1}")
        group, target = core.groups[shard], NodeId(to)
        if target not in group.voters:
            voters = ", ".join(map(str, group.voters))
            return NotVoter(f"node {to} is no voter of shard {shard}; they are {voters}")
        if group.role != LEADER:
            return NotLeader(group.leader)
        if target == core.config.node_id:
            return Transferred(target)
        unfit = why_unfit(core, group, target)
        if unfit:
            return TargetNotReady(f"node {to} {unfit}")
        under_way = core.raft.status(group.shard).transferring_to
        if under_way not in (0, target):
            return TargetNotReady(f"shard {shard} is being handed to node {under_way}; ask again")
        _transfer(core, group, target)
        self._open.append(_Transfer(group, target, group.term, core.now() + TRANSFER_NS, done))
        return None

    def tick(self, now: int) -> None:
        """Report the result of each leadership transfer that has ended to its caller."""
        waiting, self._open = self._open, []
        for transfer in waiting:
            result = self._result(transfer, now)
            if result is None:
                self._open.append(transfer)
            else:
                self._core.call_soon(partial(transfer.done, result))

    def _result(self, transfer: _Transfer, now: int) -> TransferResult | None:
        group = transfer.group
        if group.leader == transfer.to:
            return Transferred(transfer.to)
        leads = group.role == LEADER
        if now >= transfer.until or (leads and group.term != transfer.term):
            return TimedOut(group.leader)
        if leads and not self._core.raft.status(group.shard).transferring_to:
            unfit = why_unfit(self._core, group, transfer.to)
            if unfit:
                return TargetNotReady(f"node {transfer.to} {unfit}")
            _transfer(self._core, group, transfer.to)
        return None


class Leadership:
    """Starts leadership transfers on the host's own initiative, to drain or to spread shards."""

    def __init__(self, core: HostState) -> None:
        self._core = core
        self._drained: Callable[[], None] | None = None
        self._drain_until: int | None = None
        self._next_spread = 0
        self._asked: dict[ShardId, int] = {}
        """When a shard's preferred seat was asked to lead it; removed once it leads."""

    def drain(self, done: Callable[[], None]) -> None:
        """Transfer all shards that this node leads; call `done` when none is left, or after 5 s."""
        self._drained = done
        self._drain_until = self._core.now() + DRAIN_NS

    def tick(self, now: int) -> None:
        """Start the transfers that are due."""
        if self._drain_until is not None:
            self._drain(now, self._drain_until)
        elif self._core.must_not_lead or (self._core.slow_disk and self._elections_are_fast(now)):
            self._hand_over(self._led())
        else:
            if outdated := self._core.outdated():
                self._hand_over([group for group in outdated if group.role == LEADER])
            if now >= self._next_spread:
                self._next_spread = now + SPREAD_PERIOD_NS
                self._spread(now)

    def _elections_are_fast(self, now: int) -> bool:
        """Whether a majority answers fast enough for a leadership transfer to be worthwhile.

        With a slow quorum, a transfer stops its shard for seconds and makes nothing faster.
        """
        return quorum_delay_ms(self._core, now) < LAGGING_DISK_MS

    def _drain(self, now: int, until: int) -> None:
        led = self._led()
        if led and now < until:
            self._hand_over(led)
        elif self._drained is not None:
            self._core.call_soon(self._drained)
            self._drained = None

    def _led(self) -> list[Group]:
        return [group for group in self._core.groups.values() if group.role == LEADER]

    def _hand_over(self, led: list[Group]) -> None:
        """Transfer each of these shards to its best successor, or keep it if there is none."""
        for group in led:
            status = self._core.raft.status(group.shard)
            if not status.transferring_to:
                successor = best_successor(status, self._core.config.node_id, self._willing(group))
                if successor is not None:
                    _transfer(self._core, group, successor)

    def _willing(self, group: Group) -> set[NodeId]:
        """Return the peers that can take over the shard.

        A peer's cluster file must be at least as new as the revision of the shard's members. If
        this node's own file is older than that, the revision may be forged, so that no peer has
        such a file. Then this node keeps the shard, unless it must avoid leadership.
        """
        needed = group.revision
        if self._core.reluctant:
            needed = min(needed, self._core.config.revision)
        return {
            peer.node_id
            for peer in self._core.peers.values()
            if peer.connected and peer.hsm and not peer.reluctant and peer.revision >= needed
        }

    def balance(self) -> list[ShardId]:
        """Transfer each shard led here to its preferred seat, and return the affected shards.

        The transfers start at once, also to seats where an earlier transfer failed, because an
        operator who asks for this knows that something has changed.
        """
        now = self._core.now()
        groups = self._core.groups.values()
        return [group.shard for group in groups if self._ask_preferred(group, now, patience_ns=0)]

    def _spread(self, now: int) -> None:
        if not self._elections_are_fast(now):
            return
        for group in self._core.groups.values():
            if self._ask_preferred(group, now, patience_ns=STEADY_NS):
                return

    def _ask_preferred(self, group: Group, now: int, *, patience_ns: int) -> bool:
        """Transfer the shard to its preferred node, if that has been healthy for `patience_ns`.

        Returns whether a transfer was started.
        """
        core = self._core
        wanted = preferred_node(group.shard, core.config.seats)
        if group.leader == wanted:
            self._asked.pop(group.shard, None)
        if group.role != LEADER or wanted == core.config.node_id:
            return False
        if patience_ns and now - self._asked.get(group.shard, -SPREAD_AGAIN_NS) < SPREAD_AGAIN_NS:
            return False
        if now - core.peers[wanted].well_since < patience_ns or why_unfit(core, group, wanted):
            return False
        if core.raft.status(group.shard).transferring_to:
            return False
        self._asked[group.shard] = now
        _transfer(core, group, wanted)
        return True
