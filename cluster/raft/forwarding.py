"""Takes commands to the leader and into its log.

raft-rs forwards a proposal from a follower silently, and may drop it silently. So raft-rs gets
proposals on the leader only, and this file forwards them. A command is forwarded once, and every
refusal goes back to the origin: a refused command was not appended and never will be, so that the
origin may report it as not charged (I12).

The leader checks each command before it may enter the log, because one that does not decode would
stop every node. It appends all commands of a turn as one entry.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.limits import (
    MAX_ENTRY_BYTES,
    MAX_ENTRY_COMMANDS,
    MAX_OPEN_COMMANDS,
    PROPOSER_DEADLINE_S,
    SECOND,
)
from cluster.raft.messages import Accepted, Forward, Nack, Waiting
from cluster.raft.replication import note_appended, note_waiting_node
from cluster.raft.state import LEADER
from cluster.state_machine.commands import (
    Activate,
    Barrier,
    Expire,
    Purge,
    decode_command,
    encode_command,
    unwrapped,
)
from cluster.state_machine.log_entry import Proposed, encode_entry
from cluster.storage.disk_space import SpaceLevel
from cluster.types import NodeId, ShardId, check
from quorumvault_engines._engines import ProposalDropped
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from cluster.api import ProposalResult
    from cluster.raft.messages import Refusal
    from cluster.raft.proposals import Proposals, Waiter
    from cluster.raft.state import Group, HostState, Peer
    from cluster.state_machine.commands import Command
    from cluster.workers import WorkerSlot
    from quorumvault_engines._engines import MultiRaft

COMMAND_OVERHEAD_BYTES = 32
"""Origin, incarnation, sequence number and frame of one command in an entry, at most."""


class Offered(NamedTuple):
    """One command in the leader's queue."""

    origin: NodeId
    incarnation: int
    seq: int
    send: int
    data: bytes


class LeaderQueue:
    """Commands on their way into the logs of the shards that this node leads."""

    def __init__(self, node_id: NodeId, worker: WorkerSlot) -> None:
        self._node_id = node_id
        self._shards = worker.total_shards
        shards = worker.shards
        self._queues: dict[int, deque[Offered]] = {shard: deque() for shard in shards}
        self._in_log: dict[int, deque[tuple[int, int]]] = {shard: deque() for shard in shards}
        """(index, number of commands) of entries that are not applied yet."""
        self._open = dict.fromkeys(shards, 0)
        """Number of commands in the queue and in `_in_log`."""
        self.ready: set[ShardId] = set()
        """Shards with queued commands."""

    def offer(self, shard: ShardId, command: Offered) -> Refusal | None:
        """Queue a command, or return why it was refused: `busy` or `malformed`."""
        if self._open[shard] >= MAX_OPEN_COMMANDS:
            return "busy"
        if not self._valid(shard, command):
            return "malformed"
        self._queues[shard].append(command)
        self._open[shard] += 1
        self.ready.add(shard)
        return None

    def _valid(self, shard: ShardId, offered: Offered) -> bool:
        try:
            command = decode_command(offered.data)
        except msgspec.DecodeError:
            return False
        if isinstance(command, Barrier):
            return True
        if isinstance(unwrapped(command), Expire | Purge) and offered.origin != self._node_id:
            return False  # only the leader decides that a period is over
        return shard_of(command.record_id, self._shards) == shard

    def append(
        self, raft: MultiRaft, shard: ShardId
    ) -> tuple[list[tuple[int, int, list[Offered]]], list[Offered]]:
        """Append the queue.

        Returns the entries made (term, index, commands), and the commands that raft-rs dropped.
        """
        queue = self._queues[shard]
        made: list[tuple[int, int, list[Offered]]] = []
        self.ready.discard(shard)
        while queue:
            taken = _take_entry(queue)
            sent: list[Proposed] = [(c.origin, c.incarnation, c.seq, c.data) for c in taken]
            try:
                term, index = raft.propose(shard, encode_entry(sent))
            except ProposalDropped:
                dropped = [*taken, *queue]
                queue.clear()
                self._open[shard] -= len(dropped)
                return made, dropped
            self._in_log[shard].append((index, len(taken)))
            made.append((term, index, taken))
        return made, []

    def applied(self, shard: ShardId, index: int) -> None:
        """Record that entries up to `index` are applied, which makes room for more commands."""
        in_log = self._in_log[shard]
        while in_log and in_log[0][0] <= index:
            self._open[shard] -= in_log.popleft()[1]

    def clear(self, shard: ShardId) -> list[Offered]:
        """Forget a shard that this node no longer leads; returns the commands not appended."""
        refused = list(self._queues[shard])
        self._queues[shard].clear()
        self._in_log[shard].clear()
        self._open[shard] = 0
        self.ready.discard(shard)
        return refused


def _take_entry(queue: deque[Offered]) -> list[Offered]:
    """Remove and return the first commands of the queue, as many as fit into one log entry."""
    taken: list[Offered] = []
    size = 0
    while queue and len(taken) < MAX_ENTRY_COMMANDS:
        size += len(queue[0].data) + COMMAND_OVERHEAD_BYTES
        if taken and size > MAX_ENTRY_BYTES:
            break
        taken.append(queue.popleft())
    return taken


class ProposalRouter:
    """Both sides of proposing: this node's own commands, and those that others send here."""

    def __init__(self, core: HostState, proposals: Proposals, incarnation: int) -> None:
        self._core = core
        self._proposals = proposals
        self._incarnation = incarnation
        self._queue = LeaderQueue(core.config.node_id, core.config.worker)

    # ---- the origin's side

    def propose(
        self,
        command: Command,
        *,
        timeout_s: float,
        done: Callable[[ProposalResult], None],
        shard: ShardId | None = None,
    ) -> Waiter:
        """Queue one of this node's commands for its shard's leader; `done` gets the result."""
        core = self._core
        is_barrier = isinstance(command, Barrier)
        if isinstance(command, Barrier):
            check(shard is not None, "host: a Barrier needs its shard")
            target = shard if shard is not None else ShardId(0)
        else:
            target = ShardId(shard_of(command.record_id, core.config.shards))
        core.ports.wake()
        if core.stopping or core.stopped:
            return self._proposals.refuse(done, "draining")
        if core.room is SpaceLevel.FULL:  # this node would not see the command applied
            return self._proposals.refuse(done, "disk-full")
        core.counters.proposals += 1
        core.counters.barriers += is_barrier
        if not isinstance(command, Barrier) and isinstance(unwrapped(command), Activate):
            self._proposals.add_waiting(target, core.peers)  # a client may ask any to confirm it
        deadline = core.now() + int(min(timeout_s, PROPOSER_DEADLINE_S) * SECOND)
        return self._proposals.add(
            target, encode_command(command), deadline, done, is_barrier=is_barrier
        )

    def send(self, now: int) -> None:
        """Send this node's commands to each leader, or queue them if this node leads."""
        core, own = self._core, self._core.config.node_id
        for shard in sorted(self._proposals.ready):
            group = core.groups[shard]
            peer = core.peers.get(group.leader)
            if group.leader != own and (peer is None or not peer.connected):
                self._proposals.ready.discard(shard)
                continue
            commands: list[tuple[int, int, bytes]] = []
            for command in self._proposals.take(shard, now):
                core.counters.resends += command.sends > 0
                self._proposals.sent(command, group.leader, now)
                commands.append((command.seq, command.sends, command.data))
            waiting = self._proposals.take_waiting(shard)
            if peer is None:
                self._offer(group, own, self._incarnation, commands)
                self.on_waiting(group, waiting)
                continue
            if commands:
                core.counters.forwards_sent += len(commands)
                peer.outbox.add(
                    Forward(shard, commands), sum(len(data) + 24 for _, _, data in commands)
                )
            if any(node != peer.node_id for node in waiting):
                peer.outbox.add(Waiting(shard, waiting))

    def on_answer(self, peer: Peer, answer: Nack | Accepted) -> None:
        """Handle a leader's answer that it has refused or appended some of this node's commands."""
        if isinstance(answer, Nack):
            self._core.counters.nacks_received += len(answer.sends)
        self._take_answer(peer.node_id, answer)

    def _take_answer(self, leader: NodeId, answer: Nack | Accepted) -> None:
        if isinstance(answer, Accepted):
            self._proposals.accepted(leader, answer.term, answer.seqs)
        else:
            self._proposals.nacked(leader, answer.reason, answer.sends, self._core.now())

    # ---- the leader's side

    def on_forward(self, peer: Peer, forward: Forward) -> None:
        """Queue the commands that a peer has forwarded to this node as leader, or refuse them."""
        self._core.counters.forwards_received += len(forward.commands)
        group = self._core.groups[forward.shard]
        self._offer(group, peer.node_id, peer.incarnation, forward.commands)

    def on_waiting(self, group: Group, nodes: Iterable[int]) -> None:
        """Record that these nodes wait for the commit of the shard's queued commands.

        If no command is queued, they wait for the last entry of the log.
        """
        for node in nodes:
            is_appended = group.shard not in self._queue.ready
            note_waiting_node(self._core, group, NodeId(node), is_appended=is_appended)

    def _offer(
        self,
        group: Group,
        origin: NodeId,
        incarnation: int,
        commands: list[tuple[int, int, bytes]],
    ) -> None:
        """Queue commands for the log, or tell their origin that they are refused.

        Each command is a tuple of its sequence number, the number of this send, and its data.
        """
        refused: dict[Refusal, list[Offered]] = {}
        for command in commands:
            offered = Offered(origin, incarnation, *command)
            if group.role != LEADER:
                reason: Refusal | None = "not-leader"
            elif self._core.room is SpaceLevel.FULL:
                reason = "dropped"  # the origin sends it again in a tick, perhaps to another leader
            else:
                reason = self._queue.offer(group.shard, offered)
            if reason is not None:
                refused.setdefault(reason, []).append(offered)
        for reason, each in refused.items():
            self._refuse(group.shard, reason, each)

    def append(self) -> None:
        """For each shard that this node leads, append the queued commands as one entry."""
        for shard in sorted(self._queue.ready):
            made, dropped = self._queue.append(self._core.raft, shard)
            origins: list[tuple[int, Iterable[NodeId]]] = []
            for term, index, taken in made:
                by_origin = _by_origin(taken)
                origins.append((index, by_origin))
                for origin, commands in by_origin.items():
                    seqs = [command.seq for command in commands]
                    self._answer(origin, Accepted(shard, term, index, seqs), 16 + 9 * len(seqs))
            note_appended(self._core.groups[shard], origins)
            self._refuse(shard, "dropped", dropped)

    def applied(self, shard: ShardId, index: int) -> None:
        """Record that entries up to `index` are applied, which makes room for more commands."""
        self._queue.applied(shard, index)

    def not_leader(self, shard: ShardId) -> None:
        """Refuse the shard's queued commands, because this node does not lead the shard."""
        self._refuse(shard, "not-leader", self._queue.clear(shard))

    def _refuse(self, shard: ShardId, reason: Refusal, refused: list[Offered]) -> None:
        for origin, commands in _by_origin(refused).items():
            sends = [(command.seq, command.send) for command in commands]
            nack = Nack(shard, reason, self._core.groups[shard].leader, sends)
            self._answer(origin, nack, 32 + 16 * len(sends))

    def _answer(self, origin: NodeId, answer: Nack | Accepted, size: int) -> None:
        if origin == self._core.config.node_id:
            self._take_answer(origin, answer)
        elif (peer := self._core.peers.get(origin)) is not None:  # it may have been replaced
            if isinstance(answer, Nack):
                self._core.counters.nacks_sent += len(answer.sends)
            peer.outbox.add(answer, size)


def _by_origin(commands: list[Offered]) -> dict[NodeId, list[Offered]]:
    groups: dict[NodeId, list[Offered]] = {}
    for command in commands:
        groups.setdefault(command.origin, []).append(command)
    return groups
