"""Users are served while a fault lasts that the vault must tolerate (I14), in virtual time."""

from __future__ import annotations

from itertools import product

import pytest

from chaos import faults as f
from chaos.scenarios import EVERYBODY
from chaos.sim.plan import from_json, to_json
from chaos.sim.run import run_plan
from chaos.slow_parts import PARTS, Case
from tests.support.chaos.call_plans import with_calls

pytestmark = pytest.mark.slow

ORDINARY = {Case("disk", 1_200, 1, dead=2), Case("hsm", 480, 3, dead=2), Case("link", 400, 5)}
SPREADS = ((1, 0), (3, 0), (5, 0), (1, 2), (3, 2))
"""The numbers of slow nodes and of dead nodes."""


def cases(*parts: str) -> list[Case]:
    """All cases of these parts."""
    return [
        Case(part, ms, slow, dead, flapping)
        for part in parts
        for ms, (slow, dead), flapping in product(PARTS[part].degrees_ms, SPREADS, (False, True))
    ]


def played(schedule):
    plan = from_json(to_json(with_calls(1, schedule)))
    verdict = run_plan(plan)
    assert len(verdict.calls) == len(plan.calls) > 0, verdict.broken
    return verdict


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, marks=() if case in ORDINARY else pytest.mark.search, id=str(case))
        for case in cases("disk", "hsm", "link")
    ],
)
def test_a_slow_part_breaks_no_rule_and_fails_no_call_within_its_bound(case):
    verdict = played(case.schedule)
    assert not [each for each in verdict.broken if case.tolerated or "I14" not in each]
    if case.slow == 5 and not case.flapping:
        assert max(each.ended_ms - each.began_ms for each in verdict.calls) > case.ms


def test_a_vault_that_serves_nobody_until_it_is_healed_fails_the_check():
    kills = (f.Planned(0, f.Kill(node)) for node in EVERYBODY[:3])
    assert played((*kills, f.Planned(35_000, f.Heal()))).rule == "progress"


ONE, TWO, *REST = EVERYBODY
LASTING = {
    "dead": (f.Kill(ONE), f.Kill(TWO)),
    "paused": (f.Pause(ONE), f.Pause(TWO)),
    "drained": (f.Drain(ONE), f.Drain(TWO)),
    "without an HSM": (f.HsmGone(ONE), f.HsmGone(TWO)),
    "without space": (f.DiskFull(ONE), f.DiskFull(TWO)),
    "cut off": (f.Partition(((ONE, TWO), tuple(REST))),),
    "deaf and mute": (*(f.Cut(n, ONE) for n in REST), *(f.Cut(TWO, n) for n in REST)),
    "flapping": (f.Flap(ONE, 60, 1_000), f.Flap(TWO, 12, 5_000)),
    "restarting": (f.RestartLoop(ONE, 60, 1_000), f.RestartLoop(TWO, 12, 5_000)),
}


@pytest.mark.search
@pytest.mark.parametrize("faults", LASTING.values(), ids=LASTING)
def test_every_call_succeeds_while_two_former_leaders_are(faults):
    leaders = (f.Planned(0, f.Transfer(node, shard)) for shard, node in enumerate((ONE, TWO)))
    schedule = (*leaders, *(f.Planned(3_000, each) for each in faults), f.Planned(63_000, f.Heal()))
    assert not played(schedule).broken
