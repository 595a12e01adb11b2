"""The results of the calls of `cluster.host`, and the host's counters.

`NotAppended` and `Unknown` differ on purpose: only the first one proves that nothing was charged
(I12).
"""

from __future__ import annotations

from msgspec import Struct

from cluster.state_machine.commands import Outcome
from cluster.types import Era, Index, NodeId, RegistrationId, Seat, ShardId

# ruff: noqa: TC001 - msgspec reads the annotations at run time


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
    exhaustions: int = 0
    """Records that became exhausted while this node applied the log."""
    exhaustions_undone: int = 0
    """Those that were proven, replaced or deleted within `EXHAUSTION_UNDONE_NS`."""
    lockouts: int = 0
    """Records that this node locked while applying the log."""
    budget_violations: int = 0
    """Committed changes that this node's complete ledger refused. Anything but 0 is an alarm."""

    @property
    def lasting_exhaustions(self) -> int:
        """The records that have stayed exhausted, or may yet."""
        return self.exhaustions - self.exhaustions_undone
