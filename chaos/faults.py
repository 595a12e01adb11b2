"""The faults that the simulator and the drivers for processes and containers can apply.

A fault says what happens to which node; the driver knows how, and refuses what it does not support.
A schedule is a list of faults with times, and can be saved as JSON and played again. After a final
`Heal` every rule must hold, including liveness.
"""

# ruff: noqa: TC001, TC003 - msgspec reads the annotations at run time

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, get_args

import msgspec
from msgspec import Struct

from cluster.types import NodeId

_FIXED = {"frozen": True, "forbid_unknown_fields": True, "tag_field": "fault"}


class Kill(Struct, tag="kill", **_FIXED):
    """SIGKILL. Only the simulator also loses the data that was not synced."""

    node: NodeId


class PowerCut(Struct, tag="power-cut", **_FIXED):
    """Kill the node, and discard all that it has not synced, also in its token."""

    node: NodeId


class Start(Struct, tag="start", **_FIXED):
    """Start a stopped node."""

    node: NodeId


class Stop(Struct, tag="stop", **_FIXED):
    """SIGTERM: the node drains, hands over its shards and exits with 0."""

    node: NodeId


class RestartLoop(Struct, tag="restart-loop", **_FIXED):
    """Kill and start a node `times` times, `every_ms` apart."""

    node: NodeId
    times: int
    every_ms: int


class Pause(Struct, tag="pause", **_FIXED):
    """SIGSTOP: the process stops, its sockets stay open."""

    node: NodeId


class Resume(Struct, tag="resume", **_FIXED):
    """SIGCONT."""

    node: NodeId


class Cut(Struct, tag="cut", **_FIXED):
    """Block traffic from `sender` to `receiver`; the other direction stays open."""

    sender: NodeId
    receiver: NodeId


class Partition(Struct, tag="partition", **_FIXED):
    """Connect only nodes of the same side; a node may be on two sides (partial mesh).

    A member that no side names is on the largest (`placed`).
    """

    sides: tuple[tuple[NodeId, ...], ...]


class Flap(Struct, tag="flap", **_FIXED):
    """Cut a node's links and restore them, `times` times, `every_ms` apart."""

    node: NodeId
    times: int
    every_ms: int


class ResetLinks(Struct, tag="reset-links", **_FIXED):
    """Reset every connection of a node; it may reconnect."""

    node: NodeId


class Unplug(Struct, tag="unplug", **_FIXED):
    """Remove the network interface between a node and the others; clients still reach it."""

    node: NodeId


class Plug(Struct, tag="plug", **_FIXED):
    """Restore the interface, with the same address."""

    node: NodeId


class BadWire(Struct, tag="bad-wire", **_FIXED):
    """Lose, duplicate and reorder frames with these probabilities."""

    loss: float
    double: float
    reorder: float


class SlowWire(Struct, tag="slow-wire", **_FIXED):
    """Set the one-way delay of every link to a value between these bounds."""

    low_ms: int
    high_ms: int


class LinkSlow(Struct, tag="link-slow", **_FIXED):
    """Each link of a node takes at least this long, one way; 0: the usual time."""

    node: NodeId
    ms: int


class LookupSlow(Struct, tag="lookup-slow", **_FIXED):
    """Each lookup of a host name takes this long; 0: the usual time."""

    node: NodeId
    ms: int


class DiskSlow(Struct, tag="disk-slow", **_FIXED):
    """Each fsync takes this long; 0: the usual time."""

    node: NodeId
    ms: int


class DiskFull(Struct, tag="disk-full", **_FIXED):
    """Use up the space on the disk that has the node's data and its token."""

    node: NodeId


class DiskFreed(Struct, tag="disk-freed", **_FIXED):
    """Free the disk space."""

    node: NodeId


class DiskFails(Struct, tag="disk-fails", **_FIXED):
    """Let the next write or fsync fail with EIO."""

    node: NodeId


class TornWrite(Struct, tag="torn-write", **_FIXED):
    """Cut the power while a batch is written: all of it is on the disk, or nothing."""

    node: NodeId


class DiskCopied(Struct, tag="disk-copied", **_FIXED):
    """Copy the data directory, for `DiskRestored`."""

    node: NodeId


class DiskRestored(Struct, tag="disk-restored", **_FIXED):
    """Kill the node and start it from the copy: it must be refused."""

    node: NodeId


class ByteFlipped(Struct, tag="byte-flipped", **_FIXED):
    """Kill the node and change one byte of its store, chosen by `where` (0 to 1)."""

    node: NodeId
    where: float


class HsmGone(Struct, tag="hsm-gone", **_FIXED):
    """Remove the token, or end its session."""

    node: NodeId


class HsmBack(Struct, tag="hsm-back", **_FIXED):
    """Restore the token."""

    node: NodeId


class HsmSlow(Struct, tag="hsm-slow", **_FIXED):
    """The HSM needs this long for a share. In the simulator, a stamp takes as long."""

    node: NodeId
    ms: int


class ClockJump(Struct, tag="clock-jump", **_FIXED):
    """Move the node's clock at once: the wall clock, or forwards the simulated monotonic clock."""

    node: NodeId
    ms: int


class ClockDrift(Struct, tag="clock-drift", **_FIXED):
    """Run the node's clock at this rate."""

    node: NodeId
    rate: float


class ClockStrobe(Struct, tag="clock-strobe", **_FIXED):
    """Let the node's clock jump there and back `times` times, `every_ms` apart."""

    node: NodeId
    ms: int
    times: int
    every_ms: int


class Replace(Struct, tag="replace", **_FIXED):
    """Lose the node for good and give its seat to a new node with the next free id."""

    node: NodeId


class Drain(Struct, tag="drain", **_FIXED):
    """Take the node out of service as an operator: it leads no shard and refuses requests."""

    node: NodeId


class Undrain(Struct, tag="undrain", **_FIXED):
    """Put the node back into service."""

    node: NodeId


class Transfer(Struct, tag="transfer", **_FIXED):
    """Ask the leader of a shard, as an operator, to hand it over to the node; it may refuse."""

    node: NodeId
    shard: int
    """The shard, modulo the number of shards."""


class Heal(Struct, tag="heal", **_FIXED):
    """End every fault and start all stopped nodes."""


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


def to_json(schedule: Schedule) -> bytes:
    """The schedule as a JSON document."""
    return msgspec.json.encode(schedule)


def from_json(data: bytes) -> Schedule:
    """Read what `to_json` wrote.

    Raises:
        msgspec.DecodeError: it is no schedule of this version.
    """
    return msgspec.json.decode(data, type=Schedule)
