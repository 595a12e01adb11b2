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
    """The transfer of leadership has succeeded: the target node now leads the shard."""

    leader: NodeId


class NotLeader(Struct, frozen=True):
    """Nothing was done: this node does not lead the shard. Ask `leader` (0: unknown)."""

    leader: NodeId


class NotVoter(Struct, frozen=True):
    """Nothing was done: there is no such shard, or the target is not a voter of it."""

    reason: str


class TargetNotReady(Struct, frozen=True):
    """The target of a leadership transfer cannot or should not lead the shard now."""

    reason: str


class TimedOut(Struct, frozen=True):
    """The target of a leadership transfer did not become the leader in time.

    `leader` is the present leader, or 0 if it is unknown.
    """

    leader: NodeId


TransferResult = Transferred | NotLeader | NotVoter | TargetNotReady | TimedOut


class Applied(Struct, frozen=True):
    """The command was applied here, at `index`."""

    outcome: Outcome
    shard: ShardId
    index: Index
    sends: int
    """How often the command was sent to a leader. If it was sent more than once, it may have been
    applied twice, so the status `REPLAYED` may refer to this very proposal."""
    jumped: bool
    """Whether a snapshot replaced log entries that may have held the command. If so, it may have
    been applied before, so the status `REPLAYED` may refer to this very proposal."""


class NotAppended(Struct, frozen=True):
    """The result for a command that is in no log and never will be, so nothing was charged.

    If `reason` is `busy`, the client gets HTTP status 429.
    """

    reason: str


class Unknown(Struct, frozen=True):
    """The command was sent and its outcome is not known here, so it may have been charged."""

    reason: str
    sends: int


ProposalResult = Applied | NotAppended | Unknown


class Give(Struct, frozen=True):
    """The verdict that this node may compute its share, for exactly this registration and era."""

    registration_id: RegistrationId
    era: Era


class Wait(Struct, frozen=True):
    """The verdict that the attempt's charge is not yet applied and durable on this node.

    Ask again after the callback of `Host.watch` has been called.
    """


class LaterEra(Struct, frozen=True):
    """The verdict that this node gives no share, because the record is already in a later `era`."""

    era: Era


class LedgerFull(Struct, frozen=True):
    """The verdict that this node has given as many shares for the registration as the limit allows.

    Its ledger allows more only after the user has proved the right password.
    """


class NotAShareServer(Struct, frozen=True):
    """The verdict that this node gives no shares for any record of the shard at present."""

    reason: str


class ShareRefused(Struct, frozen=True):
    """The verdict that this node will never give a share for this attempt."""

    reason: str


ShareVerdict = Give | Wait | LaterEra | LedgerFull | NotAShareServer | ShareRefused


class ShareServer(Struct, frozen=True):
    """A node that can give shares for the records of a shard.

    It is either this node, with an `rtt_ms` of 0, or a peer that was heard in the last 2 s.
    """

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
    """Exhausted records that were proven, replaced or deleted within `EXHAUSTION_UNDONE_NS`."""
    lockouts: int = 0
    """Records that this node locked while applying the log."""
    budget_violations: int = 0
    """Committed changes that this node's complete ledger refused. Anything but 0 is an alarm."""

    @property
    def lasting_exhaustions(self) -> int:
        """How often a record has run out of guesses, without the cases that a proof soon undid."""
        return self.exhaustions - self.exhaustions_undone
