"""What a Raft host answers: the results of its calls and its status. The calls are `cluster.host`.

`NotAppended` and `Unknown` differ on purpose: only the first one proves that nothing was charged
(I12).
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from cluster.state_machine.commands import Outcome
from cluster.storage.disk_space import SpaceLevel
from cluster.types import Era, Index, NodeId, RegistrationId, Seat, ShardId, Term
from quorumvault_engines.api import RecordState

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time


class Transferred(Struct, frozen=True):
    """The target leads the shard."""

    leader: NodeId


class NotLeader(Struct, frozen=True):
    """Nothing was done: this node does not lead the shard. Ask `leader` (0: unknown)."""

    leader: NodeId


class NotVoter(Struct, frozen=True):
    """Nothing was done: there is no such shard, or the target is not a voter of it."""

    reason: str


class TargetNotReady(Struct, frozen=True):
    """The target cannot lead the shard now, or should not."""

    reason: str


class TimedOut(Struct, frozen=True):
    """The target did not become the leader in time; `leader` leads now (0: unknown)."""

    leader: NodeId


TransferResult = Transferred | NotLeader | NotVoter | TargetNotReady | TimedOut


class Applied(Struct, frozen=True):
    """The command was applied here, at `index`."""

    outcome: Outcome
    shard: ShardId
    index: Index
    sends: int
    """How often the command was sent to a leader; if more than once, `replayed` is unknown."""
    jumped: bool
    """A snapshot replaced entries that may have held the command: `replayed` is unknown."""


class NotAppended(Struct, frozen=True):
    """Nothing was charged: the command is in no log and never will be. `busy` means 429."""

    reason: str


class Unknown(Struct, frozen=True):
    """The command was sent and its outcome is not known here, so it may have been charged."""

    reason: str
    sends: int


ProposalResult = Applied | NotAppended | Unknown


class Give(Struct, frozen=True):
    """Compute the share, for exactly this registration and era."""

    registration_id: RegistrationId
    era: Era


class Wait(Struct, frozen=True):
    """The attempt is not charged here yet, or not durably: ask again after `watch` fires."""


class LaterEra(Struct, frozen=True):
    """The record is already in this later era."""

    era: Era


class LedgerFull(Struct, frozen=True):
    """This node's ledger allows no more shares for this registration before a proof."""


class NotAShareServer(Struct, frozen=True):
    """This node gives no shares of the shard now."""

    reason: str


class ShareRefused(Struct, frozen=True):
    """This attempt will never get a share."""

    reason: str


ShareVerdict = Give | Wait | LaterEra | LedgerFull | NotAShareServer | ShareRefused


class ShareServer(Struct, frozen=True):
    """A node that gives shares of a shard: this one (rtt 0), or a peer heard within 2 s."""

    node_id: NodeId
    seat: Seat
    rtt_ms: float


class GroupReport(Struct, frozen=True):
    """One shard as this node sees it."""

    shard: ShardId
    role: str
    """follower | candidate | leader | pre-candidate."""
    leader: NodeId
    """0: unknown."""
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
    """Leader only: entries that each peer is behind."""
    catching_up: bool
    """A snapshot is being fetched or staged."""
    voters: tuple[NodeId, ...]
    """The voters according to the changes that this node has applied, ascending."""
    learners: tuple[NodeId, ...]
    revision: int
    """Highest revision of the cluster file among the applied member changes; 0: none yet."""
    ledger_complete: bool
    """This node is a founder, or has durably merged the ledgers of other seats."""
    leader_changes: int = 0
    """Changes of the leader that this node has seen since its start."""
    states: Mapping[RecordState, int] = {}
    """Number of records in each state; `none`: without a registration."""
    leader_commit: int = 0
    """Followers only: the commit index in the leader's last mark."""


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
    """It avoids leadership: draining, short of disk space, or with a slow disk."""


class Counters(Struct):
    """Totals since the start of the node, for metrics."""

    turns: int = 0
    batches: int = 0
    entries_applied: int = 0
    commands_applied: int = 0
    proposals: int = 0
    forwards_sent: int = 0
    forwards_received: int = 0
    nacks_sent: int = 0
    nacks_received: int = 0
    resends: int = 0
    frames_sent: int = 0
    frames_received: int = 0
    bytes_sent: int = 0
    bytes_received: int = 0
    frames_dropped: int = 0
    ticks: int = 0
    stamps: int = 0
    stamp_failures: int = 0
    snapshots_built: int = 0
    snapshots_installed: int = 0
    snapshots_failed: int = 0
    elections_won: int = 0
    barriers: int = 0
    lockouts: int = 0
    """Records that this node locked while applying the log."""
    budget_violations: int = 0
    """Committed changes that this node's complete ledger refused. Anything but 0 is an alarm."""


class HostStatus(Struct, frozen=True):
    """Everything that admin, console, metrics and tests may see. No secrets in it."""

    node_id: NodeId
    revision: int
    """Revision of the cluster file that this node follows."""
    incarnation: int
    stepping: bool
    """Whether Raft runs. It starts once the HSM and the peers have ruled out a rolled-back disk."""
    waiting_for: str
    """Why `stepping` is False, or empty."""
    hsm: bool
    draining: bool
    """The node is stopping."""
    groups: tuple[GroupReport, ...]
    peers: tuple[PeerReport, ...]
    hash_agreement: bool
    alarms: tuple[str, ...]
    """Those that have not ended; at most 32."""
    counters: Counters
    batch_in_flight_ms: float
    """Age of the batch that is being written; 0.0: none. Not ready at 2,000, exit at 30,000."""
    proposals: int
    """Commands of this node without a result yet."""
    room: SpaceLevel = SpaceLevel.ENOUGH
    """Free disk space."""
    halted: bool = False
    """See `Host.halt`."""
    slow_disk: bool = False
    """A batch takes over 2 s, or did in the last 10 s."""
    drained: bool = False
    """An operator drained this node: it avoids leadership, but continues to run."""
