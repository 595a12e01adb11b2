"""Real nodes serve the real SDK while parts are slow, and under overload (I14).

The simulator plays the whole sweep for disks, HSMs and links. These cases add what it only models:
the transport between nodes, the threads of the disk and the HSM, and name lookups.
"""

from __future__ import annotations

import pytest

from chaos.checkers.progress import LIGHT
from chaos.faults import kind
from chaos.process.driver import ProcessDriver
from chaos.report import as_text
from chaos.run import Run, RunPlan
from chaos.scenarios import SCENARIOS
from chaos.slow_parts import Case

pytestmark = [pytest.mark.system, pytest.mark.search, pytest.mark.timeout(1800)]

CASES = (
    Case("disk", 1_200, slow=1, dead=2),
    Case("disk", 1_200, slow=5, flapping=True),
    Case("hsm", 480, slow=3, dead=2),
    Case("hsm", 20_000, slow=1, flapping=True),
    Case("link", 400, slow=1, dead=2),
    Case("link", 800, slow=5, flapping=True),
    Case("lookup", 10_000, slow=1),
    Case("lookup", 5_000, slow=3, flapping=True),
    Case("lookup", 5_000, slow=5),
    Case("lookup", 1_000, slow=1, dead=2, flapping=True),
    Case("lookup", 5_000, slow=3, dead=2),
)


async def played(root, schedule, demand):
    kinds = frozenset(kind(each.fault) for each in schedule)
    wan = "europe" if kinds & {"link-slow", "lookup-slow"} else "none"
    driver = ProcessDriver(root, wan=wan, kinds=kinds)
    seconds = schedule[-1].at_ms / 1000
    plan = RunPlan(
        "progress", 1, schedule, seconds, wan, clients=2, shards=3, limit=10, demand=demand
    )
    try:
        run = await Run.on(driver, plan)
        report = await run.go()
    finally:
        await driver.stop()
    print(as_text(report, run.timeline()))  # noqa: T201 - shown when a test fails
    assert report.calls
    return report


@pytest.mark.parametrize("case", CASES, ids=str)
async def test_every_call_succeeds_while_a_part_is_slow(tmp_path, case):
    assert (await played(tmp_path, case.schedule, LIGHT)).violations == ()


async def test_overload_costs_neither_guesses_nor_keys(tmp_path):
    overload = SCENARIOS["overload"]
    assert (await played(tmp_path, overload.schedule, overload.demand)).violations == ()
