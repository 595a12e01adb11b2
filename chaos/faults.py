"""The faults that the simulator and the drivers for processes and containers can apply.

A fault says what happens to which node; the driver knows how, and refuses what it does not support.
A schedule is a list of faults with times, and `chaos.notation` reads and writes it. After a final
`Heal` every rule must hold, including liveness.
"""

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, get_args

from msgspec import Struct

from cluster.types import NodeId

_FIXED = {"frozen": True, "forbid_unknown_fields": True, "tag_field": "fault"}


class Kill(Struct, tag="kill", **_FIXED):
    """End the node with SIGKILL. Only the simulator also loses the data that was not synced."""

    node: NodeId


class PowerCut(Struct, tag="power-cut", **_FIXED):
    """Kill the node, and discard all that it has not synced, also in its HSM token."""

    node: NodeId


class Start(Struct, tag="start", **_FIXED):
    """Start a node that is down."""

    node: NodeId


class Stop(Struct, tag="stop", **_FIXED):
    """Send SIGTERM, so that the node hands over its shards and exits with 0."""

    node: NodeId


class RestartLoop(Struct, tag="restart-loop", **_FIXED):
    """Kill and start the node `times` times, `every_ms` apart."""

    node: NodeId
    times: int
    every_ms: int


class Pause(Struct, tag="pause", **_FIXED):
    """Freeze the node, as SIGSTOP does. Its connections stay open."""

    node: NodeId


class Resume(Struct, tag="resume", **_FIXED):
    """Let a paused node continue."""

    node: NodeId


class Cut(Struct, tag="cut", **_FIXED):
    """Block the traffic from the first node to the second. The other direction stays open."""

    sender: NodeId
    receiver: NodeId


class Partition(Struct, tag="partition", **_FIXED):
    """Connect only the nodes of each side. A node may be on several sides."""

    sides: tuple[tuple[NodeId, ...], ...]


class Flap(Struct, tag="flap", **_FIXED):
    """Cut a node off for `every_ms`, and connect it again for as long, `times` times."""

    node: NodeId
    times: int
    every_ms: int


class ResetLinks(Struct, tag="reset-links", **_FIXED):
    """Reset the node's connections to the other nodes. It may reconnect at once."""

    node: NodeId


class Unplug(Struct, tag="unplug", **_FIXED):
    """Remove the network interface between the node and the others. Clients still reach it."""

    node: NodeId


class Plug(Struct, tag="plug", **_FIXED):
    """Restore that interface, with the same address."""

    node: NodeId


class BadWire(Struct, tag="bad-wire", **_FIXED):
    """Lose, duplicate and reorder the messages between nodes with these probabilities."""

    loss: float
    double: float
    reorder: float


class SlowWire(Struct, tag="slow-wire", **_FIXED):
    """Set the one-way delay of every link to a value between these bounds."""

    low_ms: int
    high_ms: int


class LinkSlow(Struct, tag="link-slow", **_FIXED):
    """Give each link of the node a one-way delay of at least `ms`. 0 ends the fault."""

    node: NodeId
    ms: int


class LookupSlow(Struct, tag="lookup-slow", **_FIXED):
    """Delay each of the node's lookups of a host name by `ms`. 0 ends the fault."""

    node: NodeId
    ms: int


class DiskSlow(Struct, tag="disk-slow", **_FIXED):
    """Delay each sync of the node's store by `ms`. 0 ends the fault."""

    node: NodeId
    ms: int


class DiskFull(Struct, tag="disk-full", **_FIXED):
    """Fill the disk that has the node's data and its HSM token."""

    node: NodeId


class DiskFreed(Struct, tag="disk-freed", **_FIXED):
    """Free that space again, and start the node if it has exited."""

    node: NodeId


class DiskFails(Struct, tag="disk-fails", **_FIXED):
    """Let the node's next write or sync fail with EIO, which ends the node."""

    node: NodeId


class TornWrite(Struct, tag="torn-write", **_FIXED):
    """Cut the power while a batch is written. The disk then has all of the batch, or nothing."""

    node: NodeId


class DiskCopied(Struct, tag="disk-copied", **_FIXED):
    """Copy the node's data directory, for a later `disk-restored`."""

    node: NodeId


class DiskRestored(Struct, tag="disk-restored", **_FIXED):
    """Kill the node, and start it from that copy, which it must refuse."""

    node: NodeId


class ByteFlipped(Struct, tag="byte-flipped", **_FIXED):
    """Kill the node, change one byte of its store, and start it. `where` chooses the byte."""

    node: NodeId
    where: float


class HsmGone(Struct, tag="hsm-gone", **_FIXED):
    """Take the node's HSM token away."""

    node: NodeId


class HsmBack(Struct, tag="hsm-back", **_FIXED):
    """Give the token back."""

    node: NodeId


class HsmSlow(Struct, tag="hsm-slow", **_FIXED):
    """Let the node's HSM take `ms` for each share, and in the simulator for each stamp too."""

    node: NodeId
    ms: int


class ClockJump(Struct, tag="clock-jump", **_FIXED):
    """Move the node's wall clock by `ms`. The simulator moves its monotonic clock forwards."""

    node: NodeId
    ms: int


class ClockDrift(Struct, tag="clock-drift", **_FIXED):
    """Run the node's clock at this rate. The normal rate is 1."""

    node: NodeId
    rate: float


class ClockStrobe(Struct, tag="clock-strobe", **_FIXED):
    """Let the node's clock jump by `ms` and back, `times` times, `every_ms` apart."""

    node: NodeId
    ms: int
    times: int
    every_ms: int


class Replace(Struct, tag="replace", **_FIXED):
    """Destroy the node, and give its seat to a new node with the next free id."""

    node: NodeId


class Drain(Struct, tag="drain", **_FIXED):
    """Take the node out of service as an operator. It then leads no shard and refuses requests."""

    node: NodeId


class Undrain(Struct, tag="undrain", **_FIXED):
    """Put the node back into service."""

    node: NodeId


class Transfer(Struct, tag="transfer", **_FIXED):
    """Ask the leader of a shard, as an operator, to hand it over to the node. It may refuse."""

    node: NodeId
    shard: int
    """The shard, modulo the number of shards."""


class Heal(Struct, tag="heal", **_FIXED):
    """End every fault, and start all nodes that are down."""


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
KINDS: Final[tuple[type[Struct], ...]] = get_args(Fault)
NOT_SIMULATED: Final[tuple[type[Struct], ...]] = (Stop, PowerCut, Unplug, Plug, LookupSlow)
"""The simulator has no processes to stop, no network interfaces and no host names. Each of its
kills is a power cut."""


class Planned(Struct, frozen=True, forbid_unknown_fields=True):
    """One fault of a schedule."""

    at_ms: int
    """Milliseconds since the load began."""
    fault: Fault


Schedule = tuple[Planned, ...]


def placed(sides: Iterable[Iterable[int]], members: Iterable[int]) -> tuple[frozenset[int], ...]:
    """The sides of a partition among the current members, largest first.

    Members that no side names are on the largest: a replacement may have come earlier or later than
    the schedule assumed.
    """
    named = sorted(map(frozenset, sides), key=len, reverse=True)
    everybody = frozenset(members)
    missing = everybody.difference(*named)
    return tuple((side | missing if place == 0 else side) for place, side in enumerate(named))


def kind(fault: Fault) -> str:
    """The name of the fault in reports and schedules."""
    tag = fault.__struct_config__.tag
    return str(tag)
