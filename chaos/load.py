"""The load of a test: the clients and checks of a chaos run, while the test injects the faults."""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections import Counter
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.exposure import calls_between, exposure
from chaos.notation import spell
from chaos.page.document import Section
from chaos.report import as_text
from chaos.run import LEAST_LIMIT, Run, RunPlan
from chaos.timeline import MS, duration
from chaos.trails import TrailScope
from quorumvault._load_report import FaultReport, LoadReport
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from chaos.active_faults import Injected
    from chaos.driver import CommandedDriver
    from chaos.report import RunReport

LONGEST_GRACE_S: Final = 60
"""The longest grace period for which a load's phones wait until their accounts are locked.

If the vault's period is longer, they do not wait.
"""
PHONES: Final = 6
LEAST_OPERATIONS: Final = 12
"""The fewest operations that each phone does, so that even a short test checks something."""
SECOND_NS: Final = 1_000_000_000
LEAST_FAULT_NS: Final = 5 * SECOND_NS
"""The shortest time for which a load keeps a fault in force.

It is long enough for an election, and for calls to the new leader.
"""
LONGEST_HOLD_NS: Final = 10 * SECOND_NS
POLL_S: Final = 0.2


class Load:
    """One load on a running vault; raises InputError if the vault cannot take one.

    Args:
        driver: a started driver.
        trail_scope: the lines of the audit trails that are judged, by default all.
    """

    def __init__(self, driver: CommandedDriver, trail_scope: TrailScope | None) -> None:
        file, seed = driver.cluster_file, secrets.randbits(31)
        if file.limit < LEAST_LIMIT:
            raise InputError(f"a load needs a vault with a limit of at least {LEAST_LIMIT} guesses")
        plan = RunPlan(
            name="load",
            seed=seed,
            schedule=(),
            seconds=0,
            wan=driver.wan,
            clients=PHONES,
            shards=file.shards,
            limit=file.limit,
            grace_s=file.grace_s,
            account_prefix=f"load-{seed}-",
            least_operations=LEAST_OPERATIONS,
            trail_scope=trail_scope or TrailScope(),
            waits_for_locks=file.grace_s <= LONGEST_GRACE_S,
        )
        self.run = Run(driver, plan)
        self._driver = driver
        self._held_ns = 0

    async def go(self, block: Callable[[], Awaitable[None]]) -> LoadReport:
        """Run the clients while `block` runs, and check the answers that they got.

        Afterwards the clients go on for a short time, until the faults that are still in force have
        affected a call. The accounts are then deleted, unless they are the evidence of a broken
        rule.
        """

        async def block_and_hold() -> None:
            await block()
            ended_ns = time.monotonic_ns()
            while self._held_ns < LONGEST_HOLD_NS and not self._has_met_all_faults():
                await asyncio.sleep(POLL_S)
                self._held_ns = time.monotonic_ns() - ended_ns

        found, crowd = await self.run.go(block_and_hold), self.run.crowd
        left = await crowd.delete_accounts() if found.good else sorted(crowd.records)
        return await asyncio.to_thread(self._report, found, left)

    def _has_met_all_faults(self) -> bool:
        now_ns = time.monotonic_ns()
        for each in self._driver.faults.in_force:
            began_ns = max(each.began_ns, self.run.began_ns)
            if now_ns - began_ns < LEAST_FAULT_NS:
                return False
            calls = calls_between(self.run.crowd.history.events, began_ns, now_ns)
            if not exposure(each, calls, self._driver.nodes, (began_ns, now_ns)).calls:
                return False
        return True

    def _next_death_ns(self, fault: Injected) -> int | None:
        """Return when the fault's node was next taken down after this fault had ended, or None."""
        later = (
            each.began_ns
            for each in self._driver.faults.injected
            if each.fault.lasts is f.Lasts.UNTIL_START
            and f.node_of(each.fault) == f.node_of(fault.fault)
            and each.began_ns >= (fault.ended_ns or math.inf)
        )
        return min(later, default=None)

    def _longest_silence_ms(self) -> int:
        """Return the longest time in which some shard answered no request successfully.

        That time may be too short to count as an outage.
        """
        crowd, begin_ns, end_ns = self.run.crowd, self.run.began_ns, self.run.stopped_ns
        served = {shard: [begin_ns] for shard in crowd.shards.values()}
        for each in crowd.history.events:
            if (
                each.phase == "ok"
                and each.account in crowd.shards
                and begin_ns < each.t_ns < end_ns
            ):
                served[crowd.shards[each.account]].append(each.t_ns)
        return max(b - a for times in served.values() for a, b in pairwise([*times, end_ns])) // MS

    def _report(self, found: RunReport, left: Sequence[str]) -> LoadReport:
        crowd, begin_ns, end_ns = self.run.crowd, self.run.began_ns, self.run.stopped_ns
        calls = calls_between(crowd.history.events, begin_ns, end_ns)
        nodes = {each.node for each in calls}
        faults: list[FaultReport] = []
        unmet: list[str] = []
        for each in sorted(self._driver.faults.injected, key=lambda each: each.began_ns):
            if each.is_a_break and each.began_ns < end_ns and (each.ended_ns or end_ns) > begin_ns:
                until_ns = min(end_ns, self._next_death_ns(each) or end_ns)
                met = exposure(each, calls, nodes, (begin_ns, until_ns))
                began_s, lasted_s = _s(met.began_ns - begin_ns), _s(met.ended_ns - met.began_ns)
                faults.append(FaultReport(spell(each.fault), began_s, lasted_s, met.calls))
                if not met.calls and each.fault.lasts is not f.Lasts.WHILE_PLAYED:
                    unmet.append(
                        f"No call of the load met the fault '{faults[-1].fault}', which ended after"
                        f" {duration(lasted_s * 1000)}. Keep it in force for longer."
                    )
        timeline = self.run.timeline()
        gap_ms = max(timeline.longest_outage_ms(0, timeline.length_ms), self._longest_silence_ms())
        results = Counter(x.code or "ok" for x in crowd.history.events if x.phase != "invoke")
        shown = [
            f"the longest gap in service was {duration(gap_ms)}",
            *(f"{x.fault}: {x.calls} requests in {duration(x.lasted_s * 1000)}" for x in faults),
            *unmet,
        ]
        kept = [f"{len(left)}, such as {each}" for each in left[:1]]
        more = Section("What the load has met", shown), Section("Accounts left in the vault", kept)
        return LoadReport(
            calls=results.total(),
            results=dict(results.most_common()),
            longest_gap_s=gap_ms / 1000,
            faults=tuple(faults),
            held_s=_s(self._held_ns),
            unmet=tuple(unmet),
            skipped_checks=found.skipped_checks,
            violations=found.violations,
            text=as_text(found, timeline, *more),
        )


def _s(ns: int) -> float:
    return round(ns / SECOND_NS, 3)
