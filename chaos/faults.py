"""The faults that the simulator and the drivers for processes and containers can apply.

A fault says what happens to which node, what it needs, and how long it lasts. A driver knows how to
apply it, and refuses a fault whose needs it cannot meet. A schedule is a list of faults with times,
and `chaos.notation` reads and writes it. After a final `Heal` every rule must hold, including
liveness.
"""

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, Flag, auto
from typing import ClassVar, Final, get_args

from msgspec import Struct

from cluster.fatal import EXIT_FATAL
from cluster.types import NodeId
from node.exits import EXIT_CONFIGURATION, EXIT_CONFLICT, EXIT_UNEXPECTED

MAX_UNAVAILABLE: Final = 2
"""The vault promises service with this many nodes unavailable."""
HANGING_SYNC_MS: Final = 15_000
"""A node exits if a batch takes 30 s, and a batch may have two syncs."""


class Need(Flag):
    """What a driver must be able to do for a fault."""

    NOTHING = 0
    SIGNALS = auto()
    """Ask a process to stop."""
    CUTS = auto()
    """Block or reset the links between nodes."""
    DELAYS = auto()
    """Delay the links between nodes."""
    INTERFACE = auto()
    """Remove a network interface."""
    MESSAGES = auto()
    """Lose or reorder single messages."""
    SECTORS = auto()
    """Interrupt a write."""
    SMALL_DISK = auto()
    """Give each node a file system of a fixed size."""
    LOOP_DISK = auto()
    """Give each node a file system that can lose its unsynced data."""
    DISK_CONTENTS = auto()
    """Copy and change a data directory."""
    NEW_NODE = auto()
    """Create a further node."""
    DISK_LIBRARY = auto()
    CLOCK_LIBRARY = auto()
    HSM_LIBRARY = auto()
    LOOKUP_LIBRARY = auto()
    DISPOSABLE_FILES = auto()
    """Mount, exchange, damage or delete a disk or token, or rewrite the settings."""


class Lasts(Enum):
    """How long a fault is in force. `Heal` ends every fault."""

    NEVER = auto()
    """It only ends another fault."""
    WHILE_PLAYED = auto()
    """It ends by itself."""
    UNTIL_START = auto()
    """The node is down until it starts again."""
    UNTIL_EXIT = auto()
    """It ends with the node's process, or when another fault ends it."""
    UNTIL_ENDED = auto()
    """It lasts until another fault ends it, even if the node restarts."""


class Kind(Struct, frozen=True, forbid_unknown_fields=True, tag_field="fault"):
    """The properties of a kind of fault. Each kind must set `lasts`."""

    lasts: ClassVar[Lasts]
    needs: ClassVar[Need] = Need.NOTHING
    ends: ClassVar[tuple[str, ...]] = ()
    """The names of the earlier faults that this kind ends or replaces.

    A fault that names a node ends only the faults of that node.
    """
    makes_node_unavailable: ClassVar[bool] = False
    """Whether the quorum cannot count on the node meanwhile."""
    is_permanent: ClassVar[bool] = False
    """Whether the vault stays different after healing: it has a new node, or a changed byte."""

    @property
    def exits(self) -> tuple[int, ...]:
        """The codes with which an honest node may exit because of this fault."""
        return ()

    @property
    def is_neutral(self) -> bool:
        """Whether the fault's values are those of a healthy vault, such as a delay of 0.

        Such a fault only ends an earlier one.
        """
        return False


class Kill(Kind, tag="kill", frozen=True):
    """End the node with SIGKILL. Only the simulator also loses the data that was not synced."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    makes_node_unavailable = True


class PowerCut(Kind, tag="power-cut", frozen=True):
    """Kill the node, and discard all that it has not synced, also in its HSM token."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    needs = Need.LOOP_DISK | Need.DISPOSABLE_FILES
    makes_node_unavailable = True


class Start(Kind, tag="start", frozen=True):
    """Start a node that is down."""

    node: NodeId

    lasts = Lasts.NEVER


class Stop(Kind, tag="stop", frozen=True):
    """Send SIGTERM, so that the node hands over its shards and exits with 0."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    needs = Need.SIGNALS
    makes_node_unavailable = True


class RestartLoop(Kind, tag="restart-loop", frozen=True):
    """Kill and start the node `times` times, `every_ms` apart."""

    node: NodeId
    times: int
    every_ms: int

    lasts = Lasts.WHILE_PLAYED
    makes_node_unavailable = True


class Pause(Kind, tag="pause", frozen=True):
    """Freeze the node, as SIGSTOP does. Its connections stay open."""

    node: NodeId

    lasts = Lasts.UNTIL_EXIT
    makes_node_unavailable = True


class Resume(Kind, tag="resume", frozen=True):
    """Let a paused node continue."""

    node: NodeId

    lasts = Lasts.NEVER
    ends = ("pause",)


class Cut(Kind, tag="cut", frozen=True):
    """Block the traffic from the first node to the second. The other direction stays open."""

    sender: NodeId
    receiver: NodeId

    lasts = Lasts.UNTIL_ENDED
    needs = Need.CUTS


class Partition(Kind, tag="partition", frozen=True):
    """Connect only the nodes of each side, in place of all earlier partitions and cuts.

    A node may be on several sides.
    """

    sides: tuple[tuple[NodeId, ...], ...]

    lasts = Lasts.UNTIL_ENDED
    needs = Need.CUTS
    ends = ("partition", "cut")

    @property
    def is_neutral(self) -> bool:
        """Whether the partition has a single side, and so connects all nodes again."""
        return len(self.sides) == 1


class Flap(Kind, tag="flap", frozen=True):
    """Cut a node off for `every_ms`, and connect it again for as long, `times` times."""

    node: NodeId
    times: int
    every_ms: int

    lasts = Lasts.WHILE_PLAYED
    needs = Need.CUTS
    makes_node_unavailable = True


class ResetLinks(Kind, tag="reset-links", frozen=True):
    """Reset the node's connections to the other nodes. It may reconnect at once."""

    node: NodeId

    lasts = Lasts.WHILE_PLAYED
    needs = Need.CUTS
    makes_node_unavailable = True


class Unplug(Kind, tag="unplug", frozen=True):
    """Remove the network interface between the node and the others. Clients still reach it."""

    node: NodeId

    lasts = Lasts.UNTIL_ENDED
    needs = Need.INTERFACE
    makes_node_unavailable = True


class Plug(Kind, tag="plug", frozen=True):
    """Restore the network interface that `unplug` has removed, with the same address."""

    node: NodeId

    lasts = Lasts.NEVER
    needs = Need.INTERFACE
    ends = ("unplug",)


class BadWire(Kind, tag="bad-wire", frozen=True):
    """Lose, duplicate and reorder the messages between nodes with these probabilities."""

    loss: float
    double: float
    reorder: float

    lasts = Lasts.UNTIL_ENDED
    needs = Need.MESSAGES
    ends = ("bad-wire",)


class SlowWire(Kind, tag="slow-wire", frozen=True):
    """Set the one-way delay of every link to a value between these bounds."""

    low_ms: int
    high_ms: int

    lasts = Lasts.UNTIL_ENDED
    needs = Need.DELAYS
    ends = ("slow-wire",)


class _SlowPart(Kind, frozen=True):
    """The base of the faults that slow one part of a node, such as its disk, by `ms`."""

    node: NodeId
    ms: int

    @property
    def is_neutral(self) -> bool:
        """A delay of 0 ends the fault."""
        return self.ms == 0


class LinkSlow(_SlowPart, tag="link-slow", frozen=True):
    """Give each link of the node a one-way delay of at least `ms`. 0 ends the fault."""

    lasts = Lasts.UNTIL_ENDED
    needs = Need.DELAYS
    ends = ("link-slow",)


class LookupSlow(_SlowPart, tag="lookup-slow", frozen=True):
    """Delay each of the node's lookups of a host name by `ms`. 0 ends the fault."""

    lasts = Lasts.UNTIL_ENDED
    needs = Need.DELAYS | Need.LOOKUP_LIBRARY | Need.DISPOSABLE_FILES
    ends = ("lookup-slow",)


class DiskSlow(_SlowPart, tag="disk-slow", frozen=True):
    """Delay each sync of the node's store by `ms`. 0 ends the fault."""

    lasts = Lasts.UNTIL_ENDED
    needs = Need.DISK_LIBRARY
    ends = ("disk-slow",)

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: a node may exit if its disk hangs, but not if it is only slow."""
        return (EXIT_FATAL,) if self.ms >= HANGING_SYNC_MS else ()


class DiskFull(Kind, tag="disk-full", frozen=True):
    """Fill the disk that has the node's data and its HSM token."""

    node: NodeId

    lasts = Lasts.UNTIL_ENDED
    needs = Need.SMALL_DISK | Need.DISPOSABLE_FILES
    makes_node_unavailable = True

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: a commit may fail before the node notices the full disk."""
        return (EXIT_FATAL,)


class DiskFreed(Kind, tag="disk-freed", frozen=True):
    """Free the space that `disk-full` has filled, and start the node if it has exited."""

    node: NodeId

    lasts = Lasts.NEVER
    needs = Need.SMALL_DISK | Need.DISPOSABLE_FILES
    ends = ("disk-full",)


class DiskFails(Kind, tag="disk-fails", frozen=True):
    """Let the node's next write or sync fail with EIO, which ends the node."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    needs = Need.DISK_LIBRARY
    makes_node_unavailable = True

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: a failed commit ends the node."""
        return (EXIT_FATAL,)


class TornWrite(Kind, tag="torn-write", frozen=True):
    """Cut the power while a batch is written. The disk then has all of the batch, or nothing."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    needs = Need.SECTORS
    makes_node_unavailable = True


class DiskCopied(Kind, tag="disk-copied", frozen=True):
    """Copy the node's data directory, for a later `disk-restored`."""

    node: NodeId

    lasts = Lasts.NEVER
    needs = Need.DISK_CONTENTS | Need.DISPOSABLE_FILES


class DiskRestored(Kind, tag="disk-restored", frozen=True):
    """Kill the node, and start it from the copy made by `disk-copied`, which it must refuse."""

    node: NodeId

    lasts = Lasts.UNTIL_START
    needs = Need.DISK_CONTENTS | Need.DISPOSABLE_FILES
    makes_node_unavailable = True
    is_permanent = True

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: the node refuses the old disk at its start, or later.

        It does so later if its peers reveal that the disk is old.
        """
        return (EXIT_CONFLICT, EXIT_FATAL)


class ByteFlipped(Kind, tag="byte-flipped", frozen=True):
    """Kill the node, change one byte of its store, and start it. `where` chooses the byte."""

    node: NodeId
    where: float

    lasts = Lasts.UNTIL_START
    needs = Need.DISK_CONTENTS | Need.DISPOSABLE_FILES
    makes_node_unavailable = True
    is_permanent = True

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: the node finds the damage at its start, or in a later read."""
        return (EXIT_UNEXPECTED, EXIT_CONFLICT, EXIT_FATAL)


class HsmGone(Kind, tag="hsm-gone", frozen=True):
    """Take the node's HSM token away."""

    node: NodeId

    lasts = Lasts.UNTIL_ENDED
    needs = Need.DISPOSABLE_FILES
    makes_node_unavailable = True

    @property
    def exits(self) -> tuple[int, ...]:
        """The allowed exit codes: a node that starts meanwhile finds no HSM token, and exits."""
        return (EXIT_CONFIGURATION,)


class HsmBack(Kind, tag="hsm-back", frozen=True):
    """Give the node its HSM token back."""

    node: NodeId

    lasts = Lasts.NEVER
    needs = Need.DISPOSABLE_FILES
    ends = ("hsm-gone",)


class HsmSlow(_SlowPart, tag="hsm-slow", frozen=True):
    """Let the node's HSM take `ms` for each share, and in the simulator for each stamp too."""

    lasts = Lasts.UNTIL_ENDED
    needs = Need.HSM_LIBRARY
    ends = ("hsm-slow",)


class ClockJump(Kind, tag="clock-jump", frozen=True):
    """Move the node's wall clock by `ms`. The simulator moves its monotonic clock forwards."""

    node: NodeId
    ms: int

    lasts = Lasts.UNTIL_ENDED
    needs = Need.CLOCK_LIBRARY


class ClockDrift(Kind, tag="clock-drift", frozen=True):
    """Run the node's clock at this rate. The normal rate is 1."""

    node: NodeId
    rate: float

    lasts = Lasts.UNTIL_ENDED
    needs = Need.CLOCK_LIBRARY
    ends = ("clock-drift",)

    @property
    def is_neutral(self) -> bool:
        """The normal rate ends the drift."""
        return self.rate == 1


class ClockStrobe(Kind, tag="clock-strobe", frozen=True):
    """Let the node's clock jump by `ms` and back, `times` times, `every_ms` apart."""

    node: NodeId
    ms: int
    times: int
    every_ms: int

    lasts = Lasts.WHILE_PLAYED
    needs = Need.CLOCK_LIBRARY


class Replace(Kind, tag="replace", frozen=True):
    """Destroy the node, and give its seat to a new node with the next free id."""

    node: NodeId

    lasts = Lasts.WHILE_PLAYED
    needs = Need.NEW_NODE | Need.DISPOSABLE_FILES
    makes_node_unavailable = True
    is_permanent = True


class Drain(Kind, tag="drain", frozen=True):
    """Take the node out of service as an operator. It then leads no shard and refuses requests."""

    node: NodeId

    lasts = Lasts.UNTIL_EXIT
    makes_node_unavailable = True


class Undrain(Kind, tag="undrain", frozen=True):
    """Put the node back into service."""

    node: NodeId

    lasts = Lasts.NEVER
    ends = ("drain",)


class Transfer(Kind, tag="transfer", frozen=True):
    """Ask the leader of a shard, as an operator, to hand it over to the node. It may refuse.

    The shard is taken modulo the number of shards.
    """

    node: NodeId
    shard: int

    lasts = Lasts.WHILE_PLAYED


class Heal(Kind, tag="heal", frozen=True):
    """End every fault, also delays that are in progress, and start all nodes that are down."""

    lasts = Lasts.NEVER


Fault = (
    Kill
    | PowerCut
    | Start
    | Stop
    | RestartLoop
    | Pause
    | Resume
    | Cut
    | Partition
    | Flap
    | ResetLinks
    | Unplug
    | Plug
    | BadWire
    | SlowWire
    | LinkSlow
    | LookupSlow
    | DiskSlow
    | DiskFull
    | DiskFreed
    | DiskFails
    | TornWrite
    | DiskCopied
    | DiskRestored
    | ByteFlipped
    | HsmGone
    | HsmBack
    | HsmSlow
    | ClockJump
    | ClockDrift
    | ClockStrobe
    | Replace
    | Drain
    | Undrain
    | Transfer
    | Heal
)
KINDS: Final[tuple[type[Kind], ...]] = get_args(Fault)
NOT_SIMULATED: Final = tuple(
    each
    for each in KINDS
    if each.needs & (Need.SIGNALS | Need.INTERFACE | Need.LOOKUP_LIBRARY | Need.LOOP_DISK)
)
"""The kinds of faults that the simulator cannot apply.

It has no processes to stop, no network interfaces and no host names. It needs no `PowerCut`,
because each of its kills is one.
"""


class Planned(Struct, frozen=True, forbid_unknown_fields=True):
    """One fault of a schedule."""

    at_ms: int
    """Milliseconds since the load began."""
    fault: Fault


Schedule = tuple[Planned, ...]


def placed(sides: Iterable[Iterable[int]], members: Iterable[int]) -> tuple[frozenset[int], ...]:
    """Return the sides of a partition, largest first, with every current member on a side.

    Members that no side names join the largest side. There can be such members because a
    replacement may have come earlier or later than the schedule assumed.
    """
    named = sorted(map(frozenset, sides), key=len, reverse=True)
    everybody = frozenset(members)
    missing = everybody.difference(*named)
    return tuple((side | missing if place == 0 else side) for place, side in enumerate(named))


def node_of(fault: Fault) -> int | None:
    """The node of a fault that has exactly one."""
    node: int | None = getattr(fault, "node", None)
    return node


def kind(fault: Fault) -> str:
    """The name of the fault in reports and schedules."""
    tag = fault.__struct_config__.tag
    return str(tag)
