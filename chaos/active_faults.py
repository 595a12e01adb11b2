"""The faults of one vault: when each took effect, and which are still in force.

The drivers derive the state of each link and node from all faults in force, so that the end of one
fault does not undo another. This module never asks a node whether it is ready, so a vault cannot
excuse its own outage.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass, field
from itertools import permutations
from typing import TYPE_CHECKING, Final, TypeVar

from chaos import faults as f

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Generator, Iterator

EXIT_NS: Final = 5_000_000_000
"""A node that a fault has doomed may need this long to exit, even if the fault ends meanwhile."""

_Fault = TypeVar("_Fault", bound=f.Kind)


@dataclass(eq=False)
class Injected:
    """A fault that has taken effect, with its start and end times on the monotonic clock."""

    fault: f.Fault
    began_ns: int = field(default_factory=time.monotonic_ns)
    ended_ns: int | None = None
    is_a_break: bool = True
    """Whether this fault breaks something. It is False if it only ends an earlier fault."""
    is_latent: bool = False
    """Whether a node has accepted the disk that this fault damaged.

    The node may then find the damage, and exit, at any later time.
    """
    is_on: bool = True
    """Whether a fault that alternates is in its harmful phase.

    It is False while a `Flap` has connected its node again, and while a `ClockStrobe` has set the
    clock back.
    """
    _ended: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def is_in_force(self) -> bool:
        """Whether it has not ended yet."""
        return self.ended_ns is None

    def took_effect(self) -> None:
        """Move the fault's start time to now, because it needed some time to take effect."""
        self.began_ns = self.ended_ns or time.monotonic_ns()

    def end(self) -> None:
        """End the fault, unless it has ended before."""
        self.ended_ns = self.ended_ns or time.monotonic_ns()
        self._ended.set()

    async def outlasts(self, ms: int) -> bool:
        """Wait for `ms` or until the fault ends, and return whether the fault is still in force."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ms / 1000):
                await self._ended.wait()
        return self.is_in_force


class ActiveFaults:
    """The faults of one vault."""

    def __init__(self) -> None:
        self.injected: list[Injected] = []
        """Every fault so far, in order."""
        self._in_force: list[Injected] = []

    @property
    def in_force(self) -> list[Injected]:
        """The faults that have not ended, in order."""
        self._in_force = [each for each in self._in_force if each.is_in_force]
        return list(self._in_force)

    def add(self, fault: f.Fault) -> Injected:
        """Record a fault that takes effect now, and end the faults that it ends."""
        for each in self.in_force:
            if _ends(fault, each.fault):
                each.end()
        is_a_break = fault.lasts is not f.Lasts.NEVER and not fault.is_neutral
        if isinstance(fault, f.ClockJump) and self._sets_clock_right(fault):
            self.end_of_kind(f.ClockJump, fault.node)
            is_a_break = False
        added = Injected(fault, is_a_break=is_a_break)
        self.injected.append(added)
        self._in_force.append(added)
        if not is_a_break:
            added.end()
        return added

    def _sets_clock_right(self, jump: f.ClockJump) -> bool:
        return jump.ms + sum(each.ms for each in self.of_kind(f.ClockJump, jump.node)) == 0

    @contextlib.contextmanager
    def playing(self, fault: f.Fault) -> Iterator[Injected]:
        """Record a fault as in force until the `with` block ends or the vault is healed."""
        added = self.add(fault)
        try:
            yield added
        finally:
            added.end()

    def of_node(self, node: int) -> list[Injected]:
        """Return the faults in force whose only target is this node."""
        return [each for each in self.in_force if f.node_of(each.fault) == node]

    def of_kind(self, kind: type[_Fault], node: int | None = None) -> list[_Fault]:
        """The faults in force of one kind, for one node or for all."""
        found = self.in_force if node is None else self.of_node(node)
        return [each.fault for each in found if isinstance(each.fault, kind) and each.is_on]

    def last(self, kind: type[_Fault], node: int | None = None) -> _Fault | None:
        """The newest fault in force of one kind."""
        return next(reversed(self.of_kind(kind, node)), None)

    def delay_ms(self, kind: type[f.DiskSlow | f.HsmSlow | f.LookupSlow], node: int) -> int:
        """Return the delay that faults of this kind add to a node's disk, HSM or lookups, or 0."""
        return max((each.ms for each in self.of_kind(kind, node)), default=0)

    def end_of_node(self, node: int, *lasting: f.Lasts) -> None:
        """End the node's faults whose lifetime, such as `Lasts.UNTIL_START`, is in `lasting`."""
        for each in self.of_node(node):
            if each.fault.lasts in lasting:
                each.end()

    def end_of_kind(self, kind: type[f.Kind], node: int) -> None:
        """End a node's faults of one kind."""
        for each in self.of_node(node):
            if isinstance(each.fault, kind):
                each.end()

    def node_replaced(self, old: int, members: Collection[int]) -> None:
        """End the faults of the replaced node `old`, and partitions that now separate nobody."""
        self.end_of_node(old, f.Lasts.UNTIL_START, f.Lasts.UNTIL_ENDED)
        for each in self.in_force:
            fault = each.fault
            if isinstance(fault, f.Partition) and f.placed(fault.sides, members)[0] >= {*members}:
                each.end()

    def node_starts(self, node: int) -> None:
        """Record that a node starts, which ends the faults that kept it down.

        It also ends the faults that affected only the node's previous process.
        """
        self.end_of_node(node, f.Lasts.UNTIL_START, f.Lasts.UNTIL_EXIT)

    def cuts(
        self, members: Collection[int], alone: Collection[int] = ()
    ) -> frozenset[tuple[int, int]]:
        """Return the (sender, receiver) pairs whose traffic the faults in force block.

        The nodes in `alone` also count as cut off from all others.
        """
        one_way = {(each.sender, each.receiver) for each in self.of_kind(f.Cut)}
        cut_off = {*alone, *(each.node for each in self.of_kind(f.Flap))}
        splits = [f.placed(each.sides, members) for each in self.of_kind(f.Partition)]
        return frozenset(
            pair
            for pair in permutations(members, 2)
            if pair in one_way
            or not cut_off.isdisjoint(pair)
            or any(not any(side.issuperset(pair) for side in sides) for sides in splits)
        )

    def leaves_quorum(self, members: Collection[int], dead: Collection[int]) -> bool:
        """Whether some working node can still reach enough others to form a majority."""
        unavailable = {
            f.node_of(each.fault)
            for each in self.in_force
            if each.fault.makes_node_unavailable
            and each.fault.lasts in (f.Lasts.UNTIL_EXIT, f.Lasts.UNTIL_ENDED)
        }
        able, cuts = set(members) - unavailable - set(dead), self.cuts(members)
        return any(
            sum(cuts.isdisjoint([(hub, node), (node, hub)]) for node in able)
            >= len(members) - f.MAX_UNAVAILABLE
            for hub in able
        )

    def cause_of_exit(self, node: int, code: int, started_ns: int) -> str:
        """Return the kind of fault that explains a node's exit, or an empty string.

        `started_ns` is the time at which the process that has just exited was started.
        """
        since_ns = max(started_ns, time.monotonic_ns() - EXIT_NS)
        for each in reversed(self.injected):
            is_cause = each.is_latent or each.ended_ns is None or each.ended_ns > since_ns
            if is_cause and f.node_of(each.fault) == node and code in each.fault.exits:
                return f.kind(each.fault)
        return ""

    def steps(self, fault: f.Flap | f.RestartLoop | f.ClockStrobe) -> Generator[Injected]:
        """Yield once for each step of a fault that repeats, while the fault is in force.

        At each step, the caller acts and then waits for the fault's `every_ms`.
        """
        states = (True,) if isinstance(fault, f.RestartLoop) else (True, False)
        with self.playing(fault) as played:
            for played.is_on in states * fault.times:
                if played.is_in_force:
                    yield played

    async def flap(self, fault: f.Flap, set_links: Callable[[], Awaitable[None]]) -> str:
        """Cut a node off and reconnect it repeatedly, and return a description of what was done.

        `set_links` is called after each change, and must block exactly the links that `cuts`
        returns.
        """
        rounds = 0
        try:
            with contextlib.closing(self.steps(fault)) as steps:
                for flap in steps:
                    rounds += flap.is_on
                    await set_links()
                    await flap.outlasts(fault.every_ms)
        finally:
            await set_links()
        return f"disconnected {rounds} times"

    async def restart_loop(
        self, fault: f.RestartLoop, lock: asyncio.Lock, restart: Callable[[], Awaitable[object]]
    ) -> str:
        """Restart a node repeatedly, as the fault says, and hold `lock` during each restart."""
        restarts = 0
        with contextlib.closing(self.steps(fault)) as steps:
            for loop in steps:
                async with lock:
                    if self.may_restart(loop, fault.node):
                        await restart()
                        restarts += 1
                await loop.outlasts(fault.every_ms)
        return f"killed and started {restarts} times"

    def may_restart(self, loop: Injected, node: int) -> bool:
        """Whether the restart loop may restart the node now.

        It may not if the loop has ended, or if a restart would undo a later kill or pause.
        """
        found = self.of_node(node)
        return loop in found and not any(
            each.fault.lasts in (f.Lasts.UNTIL_START, f.Lasts.UNTIL_EXIT)
            for each in found[found.index(loop) :]
        )


def _ends(later: f.Fault, earlier: f.Fault) -> bool:
    if isinstance(later, f.Heal):
        return True
    if f.node_of(later) != f.node_of(earlier):
        return isinstance(later, f.Replace) and _is_link_of(earlier, later.node)
    if isinstance(later, f.Replace):
        return True
    if later.lasts is f.Lasts.UNTIL_START and earlier.lasts is f.Lasts.UNTIL_EXIT:
        return True
    return f.kind(earlier) in later.ends


def _is_link_of(fault: f.Fault, node: int) -> bool:
    return isinstance(fault, f.Cut) and node in (fault.sender, fault.receiver)
