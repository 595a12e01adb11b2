"""Clients may wait without a limit only while the faults leave no quorum."""

from __future__ import annotations

import pytest

from chaos import faults as f
from chaos.damage import Damage
from chaos.notation import KINDS, read_schedule
from chaos.plan import random_schedule
from chaos.scenarios import SCENARIOS


def quorum_after_each(schedule) -> list[bool]:
    damage, members, dead, found = Damage(), [1, 2, 3, 4, 5], set(), []
    for planned in schedule:
        damage.add(planned.fault, members)
        match planned.fault:
            case f.Replace(node):
                members[members.index(node)] = max(members) + 1
            case f.Kill(node) | f.PowerCut(node):
                dead.add(node)
            case f.Start(node):
                dead.discard(node)
            case f.Heal():
                dead.clear()
        found.append(damage.leaves_quorum(members, dead))
    return found


@pytest.mark.parametrize(
    ("faults", "has_quorum"),
    [
        ("kill 1 2", True),
        ("kill 1; pause 2; hsm-gone 3", False),
        ("kill 1; pause 2; hsm-gone 3; start 3", False),
        ("kill 1; pause 2; hsm-gone 3; hsm-back 3", True),
        ("pause 1 2 3; kill 3; start 3", True),
        ("pause 1 2 3; restart-loop 3 times=1 every_ms=0", True),
        ("drain 1 2 3; kill 3; start 3", True),
        ("partition 1,2 3,4 5", False),
        ("partition 1,2 3,4 5; partition 1,2", True),
        ("partition 1,2; kill 3", False),
        ("partition 1,5 2,5 3,5 4,5", True),
        ("kill 1 2; cut 3 4", True),
        ("kill 1 2; cut 3 4; cut 5 4", False),
        ("power-cut 1 2 3 4 5; heal; kill 1", True),
    ],
)
def test_a_quorum_needs_a_node_that_reaches_two_able_others(faults, has_quorum):
    text = "".join(f"1 {line}\n" for line in faults.split("; "))
    assert quorum_after_each(read_schedule(text, "file"))[-2] is has_quorum


def test_only_the_scenarios_that_take_three_nodes_away_excuse_an_outage():
    excused = {
        name for name, each in SCENARIOS.items() if not all(quorum_after_each(each.schedule))
    }
    assert excused == {"power-cut-all", "power-cut-paused", "drain-paused"}
    for seed in range(20):
        assert all(quorum_after_each(random_schedule(seed, 600_000, frozenset(KINDS)))), seed
