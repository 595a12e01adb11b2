"""Defines the report of a *load*: the calls that simulated users make to a vault in a test.

The demo sends it to the test, so its types are part of the client's wheel.
"""

from __future__ import annotations

from msgspec import Struct


class FaultReport(Struct, frozen=True):
    """Describes one fault that a test injected while simulated users were calling the vault."""

    fault: str
    """The fault as in a schedule, such as `kill 3`."""
    began_s: float
    """The seconds from the start of the load until it took effect; 0 if it was already in force."""
    lasted_s: float
    """How long it was in force during the load. A killed node counts until it answers again."""
    calls: int
    """The number of calls that the fault affected.

    Such a call went to a node that the fault affects, and the fault was in force for the whole
    call, or for half a second of it.
    """


class LoadReport(Struct, frozen=True):
    """The results of a load, in which simulated users call a vault during a test.

    A call is one request to one node, so a retry counts as another call.
    """

    calls: int
    """The number of calls that the load's users made."""
    results: dict[str, int]
    """The calls by their result: `ok`, the vault's error code, `unreachable` if there was no
    connection, or `lost` if there was no answer."""
    longest_gap_s: float
    """The longest time without service: a shard served nobody, or three nodes failed logins or the
    reads of one shard, even if they were only drained."""
    faults: tuple[FaultReport, ...]
    """The faults in the order in which they took effect, without those that only end another."""
    held_s: float
    """How long the load kept faults in force after its block had ended."""
    unmet: tuple[str, ...]
    """A sentence for each fault that ended before any call met it."""
    skipped_checks: tuple[str, ...]
    """A sentence for each check that did not run, with the reason."""
    violations: tuple[str, ...]
    """A sentence for each broken rule."""
    text: str
    """The whole report, for a person."""

    def __str__(self) -> str:
        return self.text
