"""The state that the parts of one host share: shards, peers, ports and counters.

A `Group` keeps three versions of its state apart: what raft-rs has, what is on disk, and what the
HSM has stamped. A change passes through them in that order, so the HSM is never ahead of the disk,
nor the disk of raft-rs. A message waits until the versions that it relies on have caught up.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.levels import LINK_4
from cluster.limits import (
    ALARM_EVENT_NS,
    HEARD_NS,
    HEARTBEAT_TICKS,
    LAGGING_DISK_MS,
    MAX_HELD_MESSAGES,
    MS,
    NOTICED_DELAY_MS,
    STALL_TICKS,
    STEADY_NS,
    USUAL_RTT_MS,
)
from cluster.raft.alarms import LEDGER_REFUSED, Alarms
from cluster.raft.answer_time import AnswerTime
from cluster.raft.disk_speed import DiskSpeed
from cluster.raft.messages import Condition, FrameError, Outbox, has_shard
from cluster.raft.proposals import NO_NODE
from cluster.raft.unapplied import UnappliedEntries
from cluster.schema import GroupRow, ShardMark
from cluster.state_machine.log_entry import last_erasure
from cluster.storage.disk_space import SpaceLevel
from cluster.types import Access, InvariantError, NodeId, Seat, ShardId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from cluster.api import Counters
    from cluster.membership.config import ClusterConfig
    from cluster.ports import Ports
    from cluster.raft.boot import GroupState
    from cluster.raft.messages import StatusHeartbeat
    from cluster.state_machine.overlay import Overlay
    from quorumvault_engines._engines import MultiRaft

FOLLOWER, CANDIDATE, LEADER, PRE_CANDIDATE = range(4)
ROLE_NAMES = ("follower", "candidate", "leader", "pre-candidate")

UNKNOWN_CONDITION = Condition(Access.CLOSED, 0)
"""A peer's condition until its process reports one: in doubt, the grace period pauses (I3)."""

TermVote = tuple[int, int]


class Group:
    """One shard's Raft state; its records are in the overlay."""

    def __init__(self, state: GroupState) -> None:
        row = state.row
        self.shard: ShardId = state.shard
        # ---- as raft-rs has it
        self.term = row.term
        self.vote = row.vote
        self.commit = row.commit
        self.applied = row.applied
        self.applied_term = row.applied_term
        self.truncated_index = row.truncated_index
        self.truncated_term = row.truncated_term
        self.voters = tuple(NodeId(node) for node in row.voters)
        self.learners = tuple(NodeId(node) for node in row.learners)
        self.revision = row.revision
        """Highest revision of the cluster file among the applied member changes."""
        self.ledger = row.ledger
        """This node's ledger of the shard is complete."""
        self.last_index, self.last_term = state.last
        self.log_bytes = sum(len(entry[3]) for entry in state.entries)
        self.unapplied = UnappliedEntries(state.entries, row.applied)
        self.role = FOLLOWER
        self.leader = NO_NODE
        self.leader_changes = 0
        """Leader changes since the start; a new term of the same leader counts too."""
        # ---- as the disk has it
        self.durable: TermVote = (row.term, row.vote)
        self.durable_applied = row.applied
        self.durable_ledger = row.ledger
        self.mark = self.next_mark()
        """What the peers store about this node's disk, to notice if it is rolled back."""
        # ---- as the HSM has it
        self.stamped: TermVote = (row.term, row.vote)
        # ---- messages that may not be sent yet
        self.awaiting_disk: list[tuple[int, bytes]] = []
        self.is_answer_awaited = True
        """False if these messages only acknowledge entries that were committed when they came."""
        self.awaiting_stamp: deque[tuple[int, bytes]] = deque(maxlen=MAX_HELD_MESSAGES)
        # ---- see cluster.host.replication
        self.waiting: dict[NodeId, int] = {}
        """As the leader: for each node, the last entry whose commit it waits for."""
        # ---- see cluster.raft.stamp_waits
        self.awaited: dict[tuple[NodeId, int], int] = {}
        """When each wait of this term ends, by peer and the term of its mark."""
        # ---- see cluster.raft.quorum_waits
        self.election_steps: set[tuple[int, int]] = set()
        """The kinds and terms of the election messages that have come in this term."""
        # ---- see cluster.snapshots.compaction
        self.erase_index = last_erasure(state.entries, row.applied)
        """The log up to here may contain records that were erased since."""

    @property
    def is_stamped(self) -> bool:
        """Whether the HSM has stamped the current term and vote; only then may this node lead."""
        return self.stamped == (self.term, self.vote)

    def next_mark(self) -> ShardMark:
        """The mark once the next batch is durable."""
        last = self.last_index if self.last_term == self.term else 0
        return ShardMark(self.shard, self.term, last, self.commit)

    def row(self, slot: int, records: int, state_hash: bytes) -> GroupRow:
        """The row for the next batch."""
        if not self.truncated_index <= self.applied <= self.commit <= self.last_index:
            raise InvariantError(
                f"shard {self.shard}: cut {self.truncated_index} <= applied {self.applied}"
                f" <= commit {self.commit} <= last {self.last_index} does not hold",
            )
        return GroupRow(
            self.term,
            self.vote,
            self.commit,
            self.applied,
            self.applied_term,
            self.truncated_index,
            self.truncated_term,
            self.voters,
            self.learners,
            slot,
            records,
            state_hash,
            self.revision,
            self.ledger,
        )


class Peer:
    """One other node: its link, its last status heartbeat, and frames in both directions."""

    def __init__(self, node_id: NodeId, seat: Seat) -> None:
        self.node_id = node_id
        self.seat = seat
        self.outbox = Outbox()
        self.unsent_marks: dict[int, ShardMark] = {}
        """This node's marks, by shard, for the next frame to the peer."""
        self.unsent_status: StatusHeartbeat | None = None
        self.pong_offset: int | None = None
        """While its status heartbeat is unanswered: the time in it minus that of its arrival."""
        self.quiet_ticks = 0
        """Ticks since the last frame to the peer."""
        self.answers = AnswerTime()
        self.inbox: deque[tuple[bytes, int]] = deque()
        """Frames, and when they arrived."""
        self.inbox_bytes = 0
        self.connected = False
        self.version = LINK_4
        """See `Network.version_of`. The outbox is emptied whenever this falls."""
        self.well_since = 0
        """Since when its link, HSM and disk have worked without a break."""
        self.welcomed = False
        """It answered our Hello on this link."""
        self.incarnation = 0
        """The incarnation in the peer's accepted Hello; frames with another one are dropped."""
        self.last_contact: int | None = None
        self._silent_ticks = 0
        """Own ticks since `last_contact`, so that a pause of this process is not counted."""
        self._stalls_until = 0
        self.rtt_ns: int | None = None
        self.spoken: dict[int, tuple[int, bool]] = {}
        """By shard: its last term in an election, and whether it has asked for pre-votes since."""
        # ---- from its last status heartbeat
        self.heartbeat_at: int | None = None
        self.hsm = False
        self.revision = 0
        """The revision of the peer's cluster file."""
        self.reluctant = False
        self.serves_bits = b""
        self.ledger_bits = b""
        self.condition = UNKNOWN_CONDITION

    @property
    def write_ms(self) -> int:
        """How long its writes take; 0 if they are fast."""
        return self.condition.write_ms

    def delay_ms(self, now: int) -> int:
        """How much later than usual its answers may come."""
        stall_ms = NOTICED_DELAY_MS if now < self._stalls_until else 0
        return self.write_ms + max(stall_ms, (self.rtt_ns or 0) // MS - USUAL_RTT_MS)

    def add_heartbeats(self, messages: list[tuple[int, bytes]], *, leads: bool) -> None:
        """Queue heartbeats, which leave in this turn if this node `leads`, or their answers."""
        self.outbox.add_heartbeats(messages)
        if leads:
            self.quiet_ticks = max(self.quiet_ticks, HEARTBEAT_TICKS)

    def contact(self, now: int) -> None:
        """A frame of its present incarnation has come."""
        if self._silent_ticks >= STALL_TICKS:
            self._stalls_until, self.well_since = now + STEADY_NS, now
        self.last_contact, self._silent_ticks = now, 0

    def tick(self, now: int) -> None:
        """Note whether it is silent or unwell."""
        self.quiet_ticks += 1
        self._silent_ticks = self._silent_ticks + 1 if self.connected else 0
        is_far = (self.rtt_ns or 0) >= (USUAL_RTT_MS + NOTICED_DELAY_MS) * MS
        if is_far or self.write_ms >= LAGGING_DISK_MS or not self.hsm:
            self.well_since = now

    def heard(self, now: int) -> bool:
        """Its last status heartbeat is recent enough to act on."""
        recent = self.heartbeat_at is not None and now - self.heartbeat_at <= HEARD_NS
        return self.connected and recent

    def serves(self, shard: int) -> bool:
        """It gives shares of the shard."""
        return has_shard(self.serves_bits, shard)

    def has_ledger(self, shard: int) -> bool:
        """Its ledger of the shard is complete."""
        return has_shard(self.ledger_bits, shard)


@dataclass(slots=True)
class HostState:
    """The host's shared state."""

    config: ClusterConfig
    ports: Ports
    raft: MultiRaft
    groups: dict[int, Group]
    """The shards of this worker, ascending."""
    peers: dict[NodeId, Peer]
    overlay: Overlay
    counters: Counters
    call_soon: Callable[[Callable[[], None]], None]
    """Runs a call on the loop thread after the present one."""
    hsm: bool = True
    stopping: bool = False
    """The process is shutting down."""
    drained: bool = False
    """An operator drained the node."""
    certificate_valid: bool = True
    overloaded: bool = False
    overloaded_until: int = 0
    """Until when an overload that has ended still counts."""
    access: Access = Access.OPEN
    """See `Host.set_access`."""
    stopped: bool = False
    """Nothing is sent or called back any more."""
    room: SpaceLevel = SpaceLevel.ENOUGH
    """Free disk space. SHORT: the node avoids leadership; FULL: it takes no entries."""
    contradicted: dict[ShardId, int] = field(default_factory=dict)
    """Shards for which some leader's log lacked an entry that is committed here, with the commit
    index at that time."""
    halted: bool = False
    """See `Host.halt`."""
    sibling_in_doubt: bool = False
    """The state of another worker of this node is contradicted."""
    disk: DiskSpeed = field(default_factory=DiskSpeed)
    alarms: Alarms = field(default_factory=Alarms)

    @property
    def slow_disk(self) -> bool:
        """A batch takes very long, or did a short time ago."""
        return self.disk.is_slow(self.now())

    @property
    def unsettled(self) -> list[ShardId]:
        """Contradicted shards that have committed nothing since.

        One peer may lie; a leader that continues the log from here proves that it did.
        """
        known = self.contradicted.items()
        return [shard for shard, commit in known if self.groups[shard].commit <= commit]

    @property
    def reluctant(self) -> bool:
        """This node avoids leadership: it hands over what it leads, and campaigns last."""
        return self.must_not_lead or self.slow_disk

    @property
    def must_not_lead(self) -> bool:
        """This node is reluctant because it may soon be unable to lead at all."""
        short = self.room is not SpaceLevel.ENOUGH
        return self.stopping or self.drained or short or not self.certificate_valid

    def outdated(self) -> list[Group]:
        """The shards whose members come from a newer cluster file than this node's.

        As leader, this node would leave members out. Judged for each shard: a leader in an attacked
        data center may invent the revision, and that must not affect other shards.
        """
        revision = self.config.revision
        return [group for group in self.groups.values() if group.revision > revision]

    def hears_leader(self, group: Group, now: int) -> bool:
        """This node leads the shard, or hears the node that does."""
        leader = self.peers.get(group.leader)
        return group.role == LEADER or (leader is not None and leader.heard(now))

    def check_shard(self, shard: int) -> None:
        """Raise FrameError unless this worker has the shard that a peer named."""
        if shard not in self.groups:
            raise FrameError(f"there is no shard {shard} here")

    def now(self) -> int:
        """Monotonic nanoseconds."""
        return self.ports.clock.monotonic_ns()

    def send(
        self, shard: ShardId, messages: Iterable[tuple[int, bytes]], *, urgent: bool = True
    ) -> None:
        """Send Raft messages (receiver, message) with the next frames."""
        for to, message in messages:
            peer = self.peers.get(NodeId(to))
            if peer is not None:  # it may have been replaced
                peer.outbox.add_message(shard, message, urgent=urgent)

    def hurry(self, group: Group, node: NodeId, *, is_appended: bool = True) -> None:
        """Give a follower the log and its commit at once, with the next entry unless appended."""
        if group.role == LEADER and (peer := self.peers.get(node)) is not None:
            group.waiting[node] = group.last_index + (not is_appended)
            peer.outbox.urgent |= is_appended and bool(peer.outbox)

    def ledger_refused(self, shard: ShardId, why: str) -> None:
        """Raise an alarm that the ledger refused a committed change; it names no record.

        If the ledger is complete, this is also counted: no honest log leads there, and another node
        may have allowed more guesses than the limit. The alarm then lasts as long as the count, and
        so until an operator restarts the node.
        """
        text = f"shard {shard}: {LEDGER_REFUSED} what the log allowed: {why}"
        if self.groups[shard].ledger:
            self.counters.budget_violations += 1
            self.alarm_while(lambda: self.counters.budget_violations > 0, text)
        else:
            self.alarm(text)

    def alarm(self, text: str, *, until: Callable[[], bool] = lambda: False) -> None:
        """Show operators an event for ALARM_EVENT_NS, or `until` it is put right."""
        end = self.now() + ALARM_EVENT_NS
        self.alarms.add(text, lambda: self.now() < end and not until(), is_condition=False)

    def alarm_while(self, holds: Callable[[], bool], text: str) -> None:
        """Show operators a condition for as long as it holds."""
        self.alarms.add(text, holds, is_condition=True)
