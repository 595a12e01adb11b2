"""One chaos run against a real cluster: load, faults, healing, verdict.

The clients start on a healthy vault. Each fault is a task of its own, so a long one does not delay
the next. Afterwards everything is healed, every member must be ready, every client must be served,
and every record is read through every node. Then the checks judge the clients' history, the shares,
the state hashes, the audit trails, and the ends and logs of the nodes. If the plan has a demand,
users also make calls during the faults, and the progress check judges them.
"""

from __future__ import annotations

import asyncio
import json
import time
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from chaos import report as pages
from chaos import verdict, witness
from chaos.checkers import FinalState, audit, progress
from chaos.clients.client import OutOfPatienceError
from chaos.clients.crowd import FINAL_FROM, PROBES_FROM, Crowd
from chaos.clients.phone import TWINS_FROM
from chaos.clients.users import Users
from chaos.driver import DriverError, FaultRefusedError, NotDoneError, refuse_unless_possible
from chaos.fault_text import describe
from chaos.faults import MAX_UNAVAILABLE, DiskSlow, HsmSlow, LinkSlow, kind
from chaos.plan import made_unavailable
from chaos.report import Done, RunReport
from chaos.timeline import MIN_OUTAGE_MS, MS, Timeline, timeline_of
from chaos.trails import Trails, TrailScope
from quorumvault import VaultError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from chaos.driver import Death, Driver
    from chaos.faults import Fault, Planned, Schedule

HEAL_S: Final = 120.0
"""How long all members may take to become ready after the faults have ended.

They first read their whole disks, and then elect leaders.
"""
WAIT_FOR_NODES_S: Final = 180.0
"""How long a fault waits for nodes that start or are being replaced."""
MAX_LATE_S: Final = 1.0
FOLLOW_S: Final = 0.5
SERVED_S: Final = 90.0
"""How long each client may take to finish two operations after the faults have ended.

The time in which it waits for its account to be locked does not count.
"""
LEAST_LIMIT: Final = 6
"""The lowest limit of guesses with which a run works, because the phones keep some guesses in
reserve."""
NO_WITNESS: Final = (
    "The checks of the key shares did not run, because the nodes keep no witness file: at most the"
    " limit of guesses is evaluated (I1), none without a charge (I2), none after a lock (I3), and"
    " each attempt to one result (I5). The counts in the answers were checked."
    " 'make up WITNESS=yes' gives a stack such files."
)


@dataclass(frozen=True)
class RunPlan:
    """The settings of a run."""

    name: str
    seed: int
    schedule: Schedule
    seconds: float
    wan: str
    clients: int
    shards: int
    limit: int
    grace_s: int = 5
    careful: bool = False
    """Whether to postpone a fault that would make a third node unavailable.

    That is needed if nodes take longer to start than the schedule assumes.
    """
    workers: tuple[int, ...] = ()
    demand: progress.Demand = field(default_factory=progress.Demand)
    notes: tuple[str, ...] = ()
    """Which faults of a scenario were replaced by gentler ones, and why."""
    account_prefix: str = ""
    """The prefix of the run's account names.

    It is set if others use the vault too. The shares for their accounts are then only counted, and
    not compared with the history.
    """
    least_operations: int = 0
    """The run goes on until each phone has done this many."""
    trail_scope: TrailScope = field(default_factory=TrailScope)
    waits_for_locks: bool = True
    """Whether a phone that has no guesses left waits until the grace ends."""

    @property
    def measures_slowness(self) -> bool:
        """Whether the run measures users' calls while a disk, an HSM or a link is slow.

        The run's phones and probes then send fewer requests, because their usual rate would
        overload such a vault.
        """
        slow = any(isinstance(each.fault, DiskSlow | HsmSlow | LinkSlow) for each in self.schedule)
        return slow and self.demand.per_second > 0


class _Applied(NamedTuple):
    effect_ns: int
    asked_ns: int
    fault: Fault
    seen: str


class Run:
    """One run on one driver.

    Args:
        driver: a started driver (see `on`); the caller stops it.
        plan: the settings.
        say: called with progress messages.
    """

    def __init__(
        self, driver: Driver, plan: RunPlan, say: Callable[[str], None] = lambda _: None
    ) -> None:
        self._driver = driver
        self._plan = plan
        self._say = say
        self._done: list[_Applied] = []
        self._violations: list[str] = []
        self._earlier_deaths = len(driver.deaths)
        self.began_ns = self.stopped_ns = 0
        """When the clients began, and when all of them had been served after the healing."""
        self._names: dict[int, str] = {}
        """The data center of each node that has been a member."""
        self.final_state = FinalState()
        """The final reads and state hashes, after the run."""
        self.testimony = witness.Testimony({}, (), {})
        """The shares that nodes gave, after the run."""
        self._has_witness = False
        self.trails = Trails(driver.connection_file, plan.trail_scope)
        self.users = Users(driver.connection_file, plan.demand, plan.seconds)
        self.crowd = Crowd(
            driver.connection_file,
            count=plan.clients,
            seed=plan.seed,
            shards=plan.shards,
            limit=plan.limit,
            prefix=plan.account_prefix,
            faults=driver.faults,
            waits_for_locks=plan.waits_for_locks,
            grace_s=plan.grace_s,
        )

    @classmethod
    async def on(
        cls, driver: Driver, plan: RunPlan, say: Callable[[str], None] = lambda _: None
    ) -> Run:
        """Check that the driver supports the schedule, then start the vault.

        Raises:
            FaultRefusedError: the schedule has an unsupported fault.
            DriverError: the vault does not start.
        """
        refuse_unless_possible(driver, plan.schedule)
        await driver.start()
        refuse_unless_possible(driver, plan.schedule)  # A node may have ignored a library.
        return cls(driver, plan, say)

    async def go(self, until: Callable[[], Awaitable[None]] | None = None) -> RunReport:
        """Play the schedule under load, heal the vault, run the checks, and return the report.

        If `until` is given, it is awaited between the schedule and the healing, while the clients
        keep working.
        """
        async with self.crowd as crowd:
            await self._without_faults(self.users.prepare())
            await crowd.start()
            if self._plan.measures_slowness:
                crowd.stand_back(self._plan.seconds)
            self._update_nodes()
            began = self.began_ns = time.monotonic_ns()
            self._say("  The clients are working, and the faults begin.")
            following = asyncio.create_task(self.trails.follow())
            updating = asyncio.create_task(self._keep_nodes_current())
            try:
                await self._play(began)
                if until is not None:
                    await until()
                ended = time.monotonic_ns()
                healed_s = await self._heal()
            finally:
                following.cancel()
                updating.cancel()
            await self._without_faults(self.users.count_guesses())
            self.final_state = await self._final_reads()
        self._say("  Checking the answers and the nodes against the rules.")
        await asyncio.to_thread(self._judge)
        return await asyncio.to_thread(self._report, began, ended, healed_s)

    async def _without_faults(self, calls: Awaitable[None]) -> None:
        try:
            await calls
        except VaultError as error:
            self._violations.append(f"liveness: a call failed without a fault: {error}")

    async def _play(self, began: int) -> None:
        """Apply every fault at its time, until the load ends.

        If the plan sets `careful`, a fault waits while it would make a third node unavailable. All
        later faults are delayed by the same time.
        """
        delay_ns = 0
        async with asyncio.TaskGroup() as group:
            group.create_task(self.users.play())
            for planned in self._plan.schedule:
                await _until(began + planned.at_ms * MS + delay_ns)
                if self._plan.careful:
                    delay_ns += await self._wait_for_nodes(planned)
                group.create_task(self._one(planned))
            await _until(began + int(self._plan.seconds * 1000) * MS + delay_ns)

    async def _wait_for_nodes(self, planned: Planned) -> int:
        """Wait until the fault would leave enough nodes available; returns the wait in ns."""
        began = time.monotonic_ns()
        while time.monotonic_ns() - began < WAIT_FOR_NODES_S * 1e9:
            members = self._driver.nodes
            victims = made_unavailable(planned.fault, members)
            if victims is None:
                return 0
            unavailable = frozenset(members) - await self._driver.ready()
            if len(unavailable | victims) <= MAX_UNAVAILABLE:
                break
        else:
            self._violations.append(
                f"liveness: the nodes {sorted(unavailable)} were not ready within "
                f"{WAIT_FOR_NODES_S:g} s, which delayed the fault {kind(planned.fault)} at "
                f"{planned.at_ms} ms"
            )
        return time.monotonic_ns() - began

    async def _one(self, planned: Planned) -> None:
        try:
            seen = await self.record(planned.fault, self._driver.apply)
        except (DriverError, FaultRefusedError) as error:
            seen = _not_done(error)
            if not isinstance(error, NotDoneError):
                self._violations.append(f"driver: {kind(planned.fault)}: {error}")
        self._say(f"  {planned.at_ms / 1000:6.1f} s  {describe(planned.fault)} ({seen})")

    async def record(self, fault: Fault, apply: Callable[[Fault], Awaitable[str]]) -> str:
        """Apply a fault, and add it to the report even if that raises an error."""
        asked_ns, seen = time.monotonic_ns(), ""
        earlier = len(self._driver.faults.injected)
        try:
            seen = await apply(fault)
        except Exception as error:
            seen = _not_done(error)
            raise
        finally:
            times = (x.began_ns for x in self._driver.faults.injected[earlier:] if x.fault == fault)
            self._done.append(_Applied(next(times, asked_ns), asked_ns, fault, seen))
            self._update_nodes()
        return seen

    async def _keep_nodes_current(self) -> None:
        """Refresh the list of nodes and the trusted CAs regularly, until cancelled.

        An operator may replace a node or the CA outside the run's schedule.
        """
        while True:
            await asyncio.sleep(FOLLOW_S)
            self._update_nodes()

    def _update_nodes(self) -> None:
        """Use the current members: a new node has another id and address."""
        found = json.loads(self._driver.connection_file.read_text("utf-8"))
        self._names |= {each["node"]: each["dc"] for each in found["endpoints"]}
        self.crowd.trust(Path(found["ca_file"]).read_text("utf-8"))
        self.crowd.use_nodes({each["node"]: each["url"] for each in found["endpoints"]})

    async def _heal(self) -> float:
        """End all faults, and check that every member becomes ready and every client is served.

        Return the seconds that the healing took.
        """
        began = time.monotonic()
        try:
            await self._driver.heal(HEAL_S)
        except DriverError as error:
            self._violations.append(f"liveness: after healing: {error}")
        healed_s = time.monotonic() - began
        self._update_nodes()
        self._say(f"  Healing took {healed_s:.1f} s. Waiting until every client is served.")
        try:
            await self.crowd.everybody(SERVED_S, self._plan.least_operations)
        except TimeoutError as error:
            self._violations.append(f"liveness: after healing: {error}")
        self.stopped_ns = time.monotonic_ns()
        await self.crowd.stop()
        self._violations += self.crowd.ended
        return healed_s

    async def _final_reads(self) -> FinalState:
        """Read every record through every node, every state hash and every audit trail."""
        try:
            await self.crowd.read_everywhere()
        except OutOfPatienceError as error:
            self._violations.append(f"liveness: final reads: {error}")
        events = self.crowd.history.events
        beyond: dict[int, int] = {}
        for event in events:
            if event.receipt is not None:
                shard, index = event.receipt.shard, event.receipt.index
                beyond[shard] = max(beyond.get(shard, 0), index)
        states, missing = await verdict.states_after(self._driver, beyond)
        if missing:
            self._violations.append(f"I8: the nodes report no common state hash: {missing}")
        self._violations += await asyncio.to_thread(self.trails.export, beyond)
        reads = tuple(
            event
            for event in events
            if FINAL_FROM <= event.client < TWINS_FROM and event.phase == "ok"
        )
        return FinalState(reads, tuple(states), frozenset(self._driver.nodes))

    def _judge(self) -> None:
        files = self._driver.witnesses
        self.testimony, self._has_witness = witness.read(files or ()), files is not None
        history = self.crowd.history.events
        expectations = self.crowd.expectations
        self._violations += verdict.violations(
            history,
            self.testimony,
            self.final_state,
            expectations,
            self._plan.limit,
            self._unrecorded(),
        )
        self._judge_progress()
        trails, earlier = self.trails.by_node, self.trails.earlier
        found = audit.check(history, self.crowd.records, trails, earlier, self._plan.limit)
        self._violations += map(str, found)
        self._violations += verdict.of_nodes(self._deaths, self._driver.logs)
        self._violations += verdict.internal_errors(history)
        if self._has_witness and not self.testimony.given:
            self._violations.append("witness: no node gave a share, so the run proves nothing")

    def _skipped_checks(self) -> tuple[str, ...]:
        skipped = [] if self._has_witness else [NO_WITNESS]
        if not self._plan.waits_for_locks:
            skipped.append(
                "The check that an account is locked after its last guess (I3) did not run, because"
                f" the grace of {self._plan.grace_s} s is too long to wait for."
            )
        return tuple(skipped)

    def _unrecorded(self) -> set[str]:
        """The registrations whose attempts are not in the history."""
        if not self._plan.account_prefix:
            return self.users.registrations
        ours = {record.hex() for record in self.crowd.records.values()}
        return {each for each, record in self.testimony.records.items() if record not in ours}

    @property
    def _deaths(self) -> tuple[Death, ...]:
        return tuple(self._driver.deaths[self._earlier_deaths :])

    def _judge_progress(self) -> None:
        found = progress.check(self.users.calls, self._plan.demand.least_per_second)
        if found and self.users.late_s > MAX_LATE_S:
            self._violations.append(
                f"driver: calls began up to {self.users.late_s:.1f} s late, so their failures may "
                "not be the vault's; repeat the run on an idle machine"
            )
        self._violations += map(str, found)

    def _report(self, began: int, ended: int, healed_s: float) -> RunReport:
        plan = self._plan
        done = sorted(self._done, key=lambda each: each.effect_ns)
        timeline = self.timeline()
        times = [*((each.effect_ns - began) // MS for each in done), timeline.length_ms]
        # Readers notice a fault only with their next request.
        spans = [
            timeline.longest_outage_ms(at, max(until, at + MIN_OUTAGE_MS))
            for at, until in pairwise(times)
        ]
        figures: dict[str, Any] = pages.counted(self.crowd.history.events, self.testimony)
        return RunReport(
            name=plan.name,
            seed=plan.seed,
            driver=self._driver.name,
            wan=plan.wan,
            workers=plan.workers,
            shards=plan.shards,
            limit=plan.limit,
            clients=plan.clients,
            seconds=round((ended - began) / 1e9, 1),
            healed_s=round(healed_s, 1),
            schedule=plan.schedule,
            done=tuple(
                Done((effect - began) // MS, fault, seen, span, (asked - began) // MS)
                for (effect, asked, fault, seen), span in zip(done, spans, strict=True)
            ),
            impossible=dict(self._driver.impossible),
            deaths=self._deaths,
            notes=plan.notes,
            skipped_checks=self._skipped_checks(),
            violations=tuple(self._violations),
            audit=pages.audit_counts(self.trails.by_node.values()),
            calls=tuple(self.users.calls),
            **figures,
        )

    def timeline(self) -> Timeline:
        """What the phones and probes saw, from their start until all were served again."""
        return timeline_of(
            [event for event in self.crowd.history.events if event.client < FINAL_FROM],
            readers=range(PROBES_FROM, FINAL_FROM),
            one_shard_each=True,
            names=self._names,
            begin_ns=self.began_ns,
            end_ns=self.stopped_ns,
        )

    def write_history(self, path: Path) -> None:
        """Write the history as JSON lines."""
        self.crowd.history.write(path)


def _not_done(error: Exception) -> str:
    return str(error) if isinstance(error, NotDoneError) else f"NOT DONE: {error}"


async def _until(ns: int) -> None:
    await asyncio.sleep(max(0.0, (ns - time.monotonic_ns()) / 1e9))
