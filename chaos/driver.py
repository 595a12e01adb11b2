"""The interface between a chaos run and the cluster it runs on (processes or containers).

A driver knows nothing of schedules and rules. It says which faults it cannot apply, and a schedule
with such a fault is refused before anything starts.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final, Protocol

from msgspec import Struct, field

from chaos.faults import KINDS

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
    from pathlib import Path

    from chaos.active_faults import ActiveFaults
    from chaos.faults import Fault, Need, Schedule
    from cluster.membership.cluster_file import ClusterFile

NOT_RESUMED: Final = "the node is down, and stays down until it is started"


class FaultRefusedError(Exception):
    """The driver does not support the fault; the message says why."""


class DriverError(Exception):
    """The driver failed, not the vault."""


class NotDoneError(DriverError):
    """A fault was not applied, because its node is down or did not obey an operator's command.

    The cause is another fault that is in force.
    """


class NodePausedError(NotDoneError):
    """A node was to be started, but it is paused."""

    def __init__(self, node: int) -> None:
        super().__init__(f"node {node} is paused, so it does not answer: use 'resume {node}'")


class Death(Struct, frozen=True):
    """The exit of a node that the driver did not kill."""

    t_ns: int
    """Monotonic time, as in the history."""
    node: int
    exit_code: int
    line: str
    """The last line of its log."""
    expected_after: str = field(name="excused_by")
    """The fault that explains the end; if empty, the end is a violation."""


class Refusing(Protocol):
    """The part of a driver that says which faults it refuses."""

    name: str
    impossible: Mapping[str, str]
    """The reason for each unsupported fault, by its name."""


class Driver(Refusing, Protocol):
    """One cluster. All methods belong to the event loop that started it."""

    faults: ActiveFaults
    """The faults that have taken effect, and those that are still in force."""

    @property
    def nodes(self) -> tuple[int, ...]:
        """Ids of the members, running or not."""
        ...

    @property
    def connection_file(self) -> Path:
        """The connection file, kept current."""
        ...

    @property
    def witnesses(self) -> Sequence[Path] | None:
        """The witness files of all nodes, including replaced ones; None if nodes keep none."""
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


class CommandedDriver(Driver, Protocol):
    """A driver that takes the commands of a test, one after the other (`chaos.control`)."""

    @property
    def cluster_file(self) -> ClusterFile:
        """The vault's settings."""
        ...

    @property
    def wan(self) -> str:
        """The profile of the simulated WAN, or `none`."""
        ...

    async def notice_changes(self) -> None:
        """Update the driver's view after somebody else has started or changed nodes."""
        ...

    def require(self, fault: Fault) -> None:
        """Raise FaultRefusedError unless the vault can take this fault now."""
        ...

    async def until_listening(self, node: int) -> None:
        """Wait until a started node answers, which needs no quorum."""
        ...


@contextlib.asynccontextmanager
async def lock_after_healing(lock: asyncio.Lock) -> AsyncIterator[None]:
    """Hold a node's lock, but let a healing that began at the same moment acquire it first."""
    await asyncio.sleep(0)  # The healing acquires the locks in tasks, which start one step later.
    async with lock:
        yield


def unsupported(unmet: Mapping[Need, str]) -> dict[str, str]:
    """Map each kind of fault that has an unmet need to the reason why it is unmet.

    If a kind has several such needs, the first one in `unmet` gives the reason.
    """
    found: dict[str, str] = {}
    for need, reason in unmet.items():
        found = {tag(kind): reason for kind in KINDS if kind.needs & need} | found
    return found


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


def refuse_unless_supported(driver: Refusing, fault: Fault) -> None:
    """Raise FaultRefusedError if the driver does not support this fault."""
    for refusal in refusals(driver, [tag(type(fault))]):
        raise FaultRefusedError(refusal)


def refusals(driver: Refusing, kinds: Iterable[str]) -> list[str]:
    """A sentence for each unsupported kind."""
    return [
        f"driver {driver.name!r} cannot inject {kind}: {driver.impossible[kind]}"
        for kind in sorted(kinds)
        if kind in driver.impossible
    ]
