"""This node's own commands, from the call to the result (I5, I12).

A command waits until a leader is known. It is sent again only after a refusal, a change of leader,
a reconnect, an installed snapshot, or a second without an answer, and never after its deadline. Its
outcome is known only when this node applies it. It ends as `NotAppended` only if every send was
refused, or none was made; without an outcome it otherwise ends as `Unknown`.
"""

from __future__ import annotations

import heapq
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.api import Applied, NotAppended, Unknown
from cluster.limits import MAX_OPEN_COMMANDS, NACK_PAUSE_NS, RESEND_NS
from cluster.raft.messages import MAX_WAITING_NODES
from cluster.types import Index, NodeId, ShardId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.api import ProposalResult
    from cluster.state_machine.commands import Outcome

NO_NODE = NodeId(0)


@dataclass(slots=True, eq=False)
class Waiter:
    """One caller that waits for a command; several readers may share one Barrier."""

    proposals: Proposals
    command: _OpenCommand
    done: Callable[[ProposalResult], None] | None

    def cancel(self) -> None:
        """Stop waiting: `done` is not called, and the command is not sent again."""
        if self.done is not None:
            self.done = None
            self.proposals.forget_if_unwanted(self.command)


@dataclass(slots=True, eq=False)
class _OpenCommand:
    """A command without a result yet."""

    seq: int
    shard: ShardId
    data: bytes
    waiters: list[Waiter] = field(default_factory=list)
    deadline: int = 0
    """The latest deadline of its waiters."""
    queued: bool = False
    sends: int = 0
    outstanding: dict[int, NodeId] = field(default_factory=dict)
    """The sends of this command that were not refused. Each send's number maps to its receiver."""
    sent_to: NodeId = NO_NODE
    accepted: tuple[NodeId, int] | None = None
    """The leader, and its term, that appended the command."""
    jumped: bool = False
    """Whether a snapshot has replaced log entries that may have held the command."""


class Proposals:
    """All open commands of one node."""

    def __init__(
        self, shards: Sequence[int], call_soon: Callable[[Callable[[], None]], None]
    ) -> None:
        self._call_soon = call_soon
        self._seq = 0
        self._open: dict[int, _OpenCommand] = {}
        self._count = dict.fromkeys(shards, 0)
        self._queues: dict[int, deque[_OpenCommand]] = {shard: deque() for shard in shards}
        self.ready: set[ShardId] = set()
        """Shards with something to send."""
        self._waiting: dict[int, set[NodeId]] = {shard: set() for shard in shards}
        """For each shard, the peers that are waiting for its unfinished commands to be
        committed."""
        self._barrier: dict[ShardId, _OpenCommand] = {}
        """For each shard, the read barrier that has not been sent yet. Later reads share it."""
        self._deadlines: list[tuple[int, int, Waiter]] = []
        self._deadline_number = 0
        self._resend: deque[tuple[int, _OpenCommand, int]] = deque()
        self._paused: deque[tuple[int, _OpenCommand]] = deque()

    def __len__(self) -> int:
        return len(self._open)

    # ---- for callers

    def add(
        self,
        shard: ShardId,
        data: bytes,
        deadline_ns: int,
        done: Callable[[ProposalResult], None],
        *,
        is_barrier: bool,
    ) -> Waiter:
        """Queue a command for the next turn."""
        command = self._barrier.get(shard) if is_barrier else None
        if command is None:
            self._seq += 1
            command = _OpenCommand(self._seq, shard, data)
        waiter = Waiter(self, command, done)
        if command.seq not in self._open:
            if self._count[shard] >= MAX_OPEN_COMMANDS:
                self._end(waiter, NotAppended("busy"))
                return waiter
            self._open[command.seq] = command
            self._count[shard] += 1
            self._enqueue(command)
            if is_barrier:
                self._barrier[shard] = command
        command.waiters.append(waiter)
        command.deadline = max(command.deadline, deadline_ns)
        self._deadline_number += 1
        heapq.heappush(self._deadlines, (deadline_ns, self._deadline_number, waiter))
        return waiter

    def refuse(self, done: Callable[[ProposalResult], None], reason: str) -> Waiter:
        """Answer a command that is refused before it is queued."""
        waiter = Waiter(self, _OpenCommand(0, ShardId(0), b""), done)
        self._end(waiter, NotAppended(reason))
        return waiter

    def add_waiting(self, shard: ShardId, peers: Iterable[NodeId]) -> None:
        """Record that these peers wait for this node's commands in the shard.

        The leader is told so in the next turn, and whenever a command is sent again.
        """
        self._waiting[shard].update(peers)
        self.ready.add(shard)

    def forget_if_unwanted(self, command: _OpenCommand) -> None:
        """Stop sending a command if all its waiters are gone."""
        if all(waiter.done is None for waiter in command.waiters):
            self._forget(command)

    # ---- for the host

    def take(self, shard: ShardId, now: int) -> list[_OpenCommand]:
        """Empty the shard's queue; the caller sends each command and calls `sent`."""
        queue = self._queues[shard]
        self.ready.discard(shard)
        taken = [
            command for command in queue if command.seq in self._open and command.deadline > now
        ]
        for command in queue:
            command.queued = False
        queue.clear()
        self._barrier.pop(shard, None)
        return taken

    def take_waiting(self, shard: ShardId) -> list[int]:
        """Return the peers that wait for this node's commands in the shard, to tell the leader.

        They are forgotten only if the shard has no open command.
        """
        waiting = self._waiting[shard]
        if not self._count[shard]:
            self._waiting[shard] = set()
        return sorted(map(int, waiting))[-MAX_WAITING_NODES:]

    def sent(self, command: _OpenCommand, leader: NodeId, now: int) -> None:
        """Record that the command was sent to `leader`, and schedule its repetition."""
        command.sends += 1
        command.outstanding[command.sends] = leader
        command.sent_to = leader
        command.accepted = None
        self._resend.append((now + RESEND_NS, command, command.sends))

    def nacked(self, by: NodeId, reason: str, sends: Iterable[tuple[int, int]], now: int) -> None:
        """Record that node `by` refused these sends; ignore sends that went to other nodes."""
        for seq, send in sends:
            command = self._open.get(seq)
            if command is None or command.outstanding.get(send) != by:
                continue
            del command.outstanding[send]
            if reason in ("not-leader", "dropped"):
                self._paused.append((now + NACK_PAUSE_NS, command))
            elif not command.outstanding:
                self._finish(command, NotAppended(reason))

    def accepted(self, leader: NodeId, term: int, seqs: Iterable[int]) -> None:
        """Record that `leader` has appended the commands with these sequence numbers in `term`."""
        for seq in seqs:
            command = self._open.get(seq)
            if command is not None and command.sent_to == leader:
                command.accepted = (leader, term)

    def applied(self, shard: ShardId, index: int, seq: int, data: bytes, outcome: Outcome) -> None:
        """Finish one of this node's commands, which has been applied, with its outcome.

        The command's data must match too, because a leader may lie about `seq`.
        """
        command = self._open.get(seq)
        if command is not None and command.data == data and command.shard == shard:
            self._finish(
                command, Applied(outcome, shard, Index(index), command.sends, command.jumped)
            )

    def leader_changed(self, shard: ShardId, leader: NodeId, term: int) -> None:
        """Send the commands again that the new leader has not appended."""
        for command in list(self._open.values()):
            if command.shard == shard and command.sends and command.accepted != (leader, term):
                self._enqueue(command)

    def reconnected(self, peer: NodeId) -> None:
        """Resend the commands that `peer` has not answered, as its old link may have lost them."""
        for command in list(self._open.values()):
            if command.sends and command.sent_to == peer and command.accepted is None:
                self._enqueue(command)

    def snapshot_installed(self, shard: ShardId) -> None:
        """Send the shard's open commands again after a snapshot was installed.

        They may be in the entries that the snapshot replaced, which this node will never apply.
        """
        for command in list(self._open.values()):
            if command.shard == shard and command.sends:
                command.jumped = True
                command.accepted = None
                self._enqueue(command)

    def tick(self, now: int) -> None:
        """Handle deadlines, pauses after refusals, and sends without an answer."""
        while self._deadlines and self._deadlines[0][0] <= now:
            waiter = heapq.heappop(self._deadlines)[2]
            if waiter.done is not None:
                self._end(waiter, _overdue(waiter.command))
                # Remove the waiter now, because its `done` is only called and cleared later.
                waiter.command.waiters.remove(waiter)
                self.forget_if_unwanted(waiter.command)
        while self._paused and self._paused[0][0] <= now:
            command = self._paused.popleft()[1]
            if command.seq in self._open:
                self._enqueue(command)
        while self._resend and self._resend[0][0] <= now:
            _, command, send = self._resend.popleft()
            unanswered = command.sends == send and command.accepted is None
            if unanswered and command.seq in self._open:
                self._enqueue(command)

    def wake(self, shard: ShardId) -> None:
        """Have the shard's queued commands sent, now that a leader is known or a link is up."""
        if self._queues[shard]:
            self.ready.add(shard)

    def _enqueue(self, command: _OpenCommand) -> None:
        if not command.queued:
            command.queued = True
            self._queues[command.shard].append(command)
        self.ready.add(command.shard)

    def _finish(self, command: _OpenCommand, result: ProposalResult) -> None:
        for waiter in command.waiters:
            self._end(waiter, result)
        self._forget(command)

    def _forget(self, command: _OpenCommand) -> None:
        if self._open.pop(command.seq, None) is not None:
            self._count[command.shard] -= 1
            if not self._count[command.shard] and command.shard not in self.ready:
                self._waiting[command.shard].clear()
        if self._barrier.get(command.shard) is command:
            del self._barrier[command.shard]

    def _end(self, waiter: Waiter, result: ProposalResult) -> None:
        if waiter.done is None:
            return

        def deliver() -> None:
            done, waiter.done = waiter.done, None
            if done is not None:
                done(result)

        self._call_soon(deliver)


def _overdue(command: _OpenCommand) -> ProposalResult:
    if command.outstanding or command.jumped:
        return Unknown("the outcome was not learnt in time", command.sends)
    return NotAppended("no leader took it in time")
