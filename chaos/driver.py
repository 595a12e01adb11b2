"""The interface between a chaos run and the cluster it runs on (processes or containers).

A driver knows nothing of schedules and rules. It names the kinds of faults that it does not
support; a schedule with one of them is refused before anything starts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from chaos.faults import KINDS

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from pathlib import Path

    from chaos.faults import Fault, Schedule


class FaultRefusedError(Exception):
    """The driver does not support the fault; the message says why."""


class DriverError(Exception):
    """The driver failed, not the vault."""


class NotDoneError(DriverError):
    """The vault has refused or not answered an operator, which it may do during other faults."""


class Death(Struct, frozen=True):
    """A node ended, but not by our kill."""

    t_ns: int
    """Monotonic time, as in the history."""
    node: int
    exit_code: int
    line: str
    """The last line of its log."""
    excused_by: str
    """The fault that explains the end; if empty, the end is a violation."""


class Driver(Protocol):
    """One cluster. All methods belong to the event loop that started it."""

    name: str
    impossible: Mapping[str, str]
    """The reason for each unsupported fault, by its name."""

    @property
    def nodes(self) -> tuple[int, ...]:
        """Ids of the members, running or not."""
        ...

    @property
    def connection_file(self) -> Path:
        """The connection file, kept current."""
        ...

    @property
    def witnesses(self) -> Sequence[Path]:
        """The witness files of all nodes, including replaced ones."""
        ...

    @property
    def logs(self) -> Mapping[int, Path]:
        """The log of each node, including replaced ones."""
        ...

    @property
    def deaths(self) -> Sequence[Death]:
        """Nodes that ended by themselves so far."""
        ...

    async def start(self) -> None:
        """Start the vault and wait until every node is ready.

        Raises:
            DriverError: it does not start.
        """
        ...

    async def ready(self) -> frozenset[int]:
        """The members that are ready and vote in every shard."""
        ...

    async def apply(self, fault: Fault) -> str:
        """Apply the fault; return a short description of the effect.

        A fault with a duration, such as a restart loop, returns at its end.

        Raises:
            FaultRefusedError: it is not supported.
            DriverError, NotDoneError: it could not be applied.
        """
        ...

    async def heal(self, timeout_s: float) -> None:
        """End every fault, start all nodes and wait until every member is ready.

        Raises:
            DriverError: a node is not ready in time; the message says which and why.
        """
        ...

    async def stop(self) -> None:
        """End everything that was started here, including mounts."""
        ...


def tag(kind: type[Struct]) -> str:
    """The name of a kind of fault in schedules."""
    return str(kind.__struct_config__.tag)


def possible(driver: Driver) -> frozenset[str]:
    """The names of the supported faults."""
    return frozenset(map(tag, KINDS)) - set(driver.impossible)


def refuse_unless_possible(driver: Driver, schedule: Schedule) -> None:
    """Check a whole schedule.

    Raises:
        FaultRefusedError: names each unsupported kind.
    """
    wanted = {tag(type(planned.fault)) for planned in schedule}
    refused = refusals(driver, wanted)
    if refused:
        raise FaultRefusedError("; ".join(refused))


def refusals(driver: Driver, kinds: Iterable[str]) -> list[str]:
    """A sentence for each unsupported kind."""
    return [
        f"driver {driver.name!r} cannot inject {kind}: {driver.impossible[kind]}"
        for kind in sorted(kinds)
        if kind in driver.impossible
    ]
