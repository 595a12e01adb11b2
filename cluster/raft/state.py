"""The state that the parts of one host share: shards, peers, ports and counters.

A `Group` keeps three versions of its state apart: what raft-rs has, what is on disk, and what the
HSM has stamped. A change passes through them in that order, so the HSM is never ahead of the disk,
nor the disk of raft-rs. A message waits until the versions that it relies on have caught up.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.limits import (
    ALARM_EVENT_NS,
    HEARD_NS,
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
    from collections.abc import Callable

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
"""The condition assumed for a peer until it reports one. It counts as closed to clients, so that
uncertainty pauses the grace period (I3)."""

TermVote = tuple[int, int]


class Group:
    """The Raft state of one shard on this node. The shard's records are in `HostState.overlay`."""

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
        self.messages_needing_fsync: list[tuple[int, bytes]] = []
        """(receiver, message) pairs that are held back until their batch is on disk."""
        self.messages_needing_stamp: deque[tuple[int, bytes]] = deque(maxlen=MAX_HELD_MESSAGES)
        """(receiver, message) pairs whose batch is on disk. They are held back until the HSM has
        stamped the term and the vote."""
        # ---- see cluster.raft.replication
        self.got_committed_entries = False
        """Whether the last raft-rs `Ready` brought new entries that were all committed already.
        This is false until an entry of the current term is applied, because a new leader needs the
        first answers to learn where the logs match."""
        self.wanted_commits: dict[NodeId, int] = {}
        """On the leader: for each node, the index of the last entry whose commit that node waits
        for."""
        # ---- see cluster.raft.stamp_waits
        self.peer_stamp_deadlines: dict[tuple[NodeId, int], int] = {}
        """When this node stops waiting for a peer to write its HSM stamp. The key is the peer, and
        the term that the peer has reported to be on its disk."""
        # ---- see cluster.raft.quorum_waits
        self.election_steps: set[tuple[int, int]] = set()
        """The kinds and terms of the election messages that have come in this term."""
        # ---- see cluster.snapshots.compaction
        self.erase_index = last_erasure(state.entries, row.applied)
        """The log index up to which entries may contain records that have since been erased."""

    @property
    def is_stamped(self) -> bool:
        """Whether the HSM has recorded the current term and vote; only then may this node lead."""
        return self.stamped == (self.term, self.vote)

    def next_mark(self) -> ShardMark:
        """Return the log position that this node will have on disk after the next batch."""
        last = self.last_index if self.last_term == self.term else 0
        return ShardMark(self.shard, self.term, last, self.commit)

    def row(self, slot: int, records: int, state_hash: bytes) -> GroupRow:
        """Return the shard's row of the table `group`, to be written with the next batch."""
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
    """What this node knows about one other node, and the frames that are queued to and from it."""

    def __init__(self, node_id: NodeId, seat: Seat) -> None:
        self.node_id = node_id
        self.seat = seat
        self.outbox = Outbox()
        self.unsent_marks: dict[int, ShardMark] = {}
        """This node's marks, by shard, for the next frame to the peer."""
        self.unsent_status: StatusHeartbeat | None = None
        self.pong_offset: int | None = None
        """The timestamp in the peer's unanswered status heartbeat, minus the time of its arrival
        here. It is None once the heartbeat is answered."""
        self.quiet_ticks = 0
        """Ticks since the last frame to the peer."""
        self.answers = AnswerTime()
        self.inbox: deque[tuple[bytes, int]] = deque()
        """Frames, and when they arrived."""
        self.inbox_bytes = 0
        self.connected = False
        """Whether the link to the peer is up. While any link is down, no follower is allowed to
        lag."""
        self.well_since = 0
        """The time since which the peer's link, HSM and disk have worked without a break."""
        self.welcomed = False
        """Whether the peer has answered this node's Hello on the current link."""
        self.incarnation = 0
        """The incarnation in the peer's accepted Hello; frames with another one are dropped."""
        self.last_contact: int | None = None
        self._silent_ticks = 0
        """Own ticks since `last_contact`, so that a pause of this process is not counted."""
        self._stalls_until = 0
        self.rtt_ns: int | None = None
        self.spoken: dict[int, tuple[int, bool]] = {}
        """For each shard, the last term in which the peer took part in an election, and whether it
        has asked for pre-votes since."""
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
        """How long the peer's disk writes take, or 0 if they are fast."""
        return self.condition.write_ms

    def delay_ms(self, now: int) -> int:
        """Return how much longer than usual the peer's answers may take."""
        stall_ms = NOTICED_DELAY_MS if now < self._stalls_until else 0
        return self.write_ms + max(stall_ms, (self.rtt_ns or 0) // MS - USUAL_RTT_MS)

    def contact(self, now: int) -> None:
        """Record that a frame has arrived from the peer's current process."""
        if self._silent_ticks >= STALL_TICKS:
            self._stalls_until, self.well_since = now + STEADY_NS, now
        self.last_contact, self._silent_ticks = now, 0

    def tick(self, now: int) -> None:
        """Count one more tick since the peer's last frame, and track how long it has been healthy.

        That time begins anew while the peer is slow or its HSM does not work.
        """
        self.quiet_ticks += 1
        self._silent_ticks = self._silent_ticks + 1 if self.connected else 0
        is_far = (self.rtt_ns or 0) >= (USUAL_RTT_MS + NOTICED_DELAY_MS) * MS
        if is_far or self.write_ms >= LAGGING_DISK_MS or not self.hsm:
            self.well_since = now

    def heard(self, now: int) -> bool:
        """Whether the peer is connected and has recently sent a status heartbeat."""
        recent = self.heartbeat_at is not None and now - self.heartbeat_at <= HEARD_NS
        return self.connected and recent

    def serves(self, shard: int) -> bool:
        """Whether the peer reports that it can give shares for the records of the shard."""
        return has_shard(self.serves_bits, shard)

    def has_ledger(self, shard: int) -> bool:
        """Whether the peer reports that its ledger of the shard is complete."""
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
    """Schedules a function to run on the event loop's thread after the current call has
    returned."""
    hsm: bool = True
    stopping: bool = False
    """The process is shutting down."""
    drained: bool = False
    """An operator drained the node."""
    certificate_valid: bool = True
    overloaded: bool = False
    overloaded_until: int = 0
    """The time until which the node still counts as overloaded after an overload has ended."""
    access: Access = Access.OPEN
    """See `Host.set_access`."""
    median_clock_ns: int | None = None
    """The offset to add to `now()` to get the Unix time by the median of the nodes' clocks. It is
    None until it is known."""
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
    """Whether another worker of this node is in doubt, because its state conflicts with a
    peer's."""
    disk: DiskSpeed = field(default_factory=DiskSpeed)
    alarms: Alarms = field(default_factory=Alarms)

    @property
    def slow_disk(self) -> bool:
        """Whether a write to this node's disk is taking very long, or recently did."""
        return self.disk.is_slow(self.now())

    @property
    def unsettled(self) -> list[ShardId]:
        """The shards that have committed nothing since a leader contradicted this node's log.

        Until a shard commits again, it is unknown whether this node's log or that leader is wrong.
        A new commit shows that the true leader continues this node's log, so the contradiction was
        a lie.
        """
        known = self.contradicted.items()
        return [shard for shard, commit in known if self.groups[shard].commit <= commit]

    @property
    def reluctant(self) -> bool:
        """Whether this node avoids leadership: it hands its shards over, and campaigns last."""
        return self.must_not_lead or self.slow_disk

    @property
    def must_not_lead(self) -> bool:
        """Whether this node is stopping, drained, short of disk space, or has a bad certificate.

        It then avoids leadership, because it may soon be unable to lead at all.
        """
        short = self.room is not SpaceLevel.ENOUGH
        return self.stopping or self.drained or short or not self.certificate_valid

    def median_time_ms(self) -> int | None:
        """Return the Unix time in milliseconds by the median of the nodes' clocks, if known.

        A jump of this node's own wall clock does not affect it.
        """
        return None if self.median_clock_ns is None else (self.median_clock_ns + self.now()) // MS

    def outdated(self) -> list[Group]:
        """The shards whose members come from a newer cluster file than this node's.

        As their leader, this node would not know all members. Each shard is judged alone, because a
        compromised leader may invent a revision, which must not affect other shards.
        """
        revision = self.config.revision
        return [group for group in self.groups.values() if group.revision > revision]

    def hears_leader(self, group: Group, now: int) -> bool:
        """Whether this node leads the shard, or has recently heard from the node that does."""
        leader = self.peers.get(group.leader)
        return group.role == LEADER or (leader is not None and leader.heard(now))

    def check_shard(self, shard: int) -> None:
        """Raise FrameError unless this worker has the shard that a peer named."""
        if shard not in self.groups:
            raise FrameError(f"there is no shard {shard} here")

    def now(self) -> int:
        """Monotonic nanoseconds."""
        return self.ports.clock.monotonic_ns()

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
        """Show operators an alarm for ALARM_EVENT_NS. It ends sooner if `until()` becomes true."""
        end = self.now() + ALARM_EVENT_NS
        self.alarms.add(text, lambda: self.now() < end and not until(), is_condition=False)

    def alarm_while(self, holds: Callable[[], bool], text: str) -> None:
        """Show operators a condition for as long as it holds."""
        self.alarms.add(text, holds, is_condition=True)
