"""Which calls count as having met a fault."""

from __future__ import annotations

import pytest

from chaos import faults as f
from chaos.active_faults import Injected
from chaos.exposure import Call, calls_between, exposure
from chaos.history import Event

MS = 1_000_000
NODES = (1, 2, 3, 4, 5)
SPLIT = f.Partition(((1, 2), (3, 4, 5)))


def met(fault, in_force_ms, *calls):
    began, ended = (None if each is None else each * MS for each in in_force_ms)
    made = [Call(node, begin * MS, end * MS, result) for node, begin, end, result in calls]
    return exposure(Injected(fault, began, ended), made, NODES, (100 * MS, 20_000 * MS))


@pytest.mark.parametrize(
    ("begin_ms", "end_ms", "counts"),
    [
        (500, 900, False),  # before
        (990, 1_010, False),  # on its way when the fault began
        (500, 1_600, True),  # held up by the fault
        (1_500, 1_510, True),
        (1_200, 9_000, True),  # answered only after the fault
        (2_990, 3_010, False),
        (3_001, 3_010, False),  # after
    ],
)
def test_a_call_meets_a_fault_that_covers_all_or_half_a_second_of_it(begin_ms, end_ms, counts):
    assert met(f.Pause(1), (1_000, 3_000), (1, begin_ms, end_ms, "ok")).calls == counts


def test_no_call_meets_a_fault_that_is_shorter_than_itself():
    assert met(SPLIT, (1_000, 1_005), (1, 990, 1_020, "ok"), (2, 1_001, 9_000, "ok")).calls == 0


@pytest.mark.parametrize(
    ("fault", "nodes"),
    [
        (f.DiskSlow(2, 100), {2}),
        (f.Cut(1, 4), {1, 4}),
        (SPLIT, {1, 2}),
        (f.Partition(((1, 2, 3), (3, 4, 5))), {4, 5}),
        (f.SlowWire(5, 9), set(NODES)),
    ],
)
def test_only_calls_to_the_affected_nodes_meet_a_fault(fault, nodes):
    assert {n for n in NODES if met(fault, (1_000, None), (n, 2_000, 2_001, "ok")).calls} == nodes


def test_a_killed_node_is_away_until_it_answers_again():
    calls = [(1, 1_400, 1_401, "unreachable"), (2, 1_500, 1_510, "ok"), (1, 2_200, 2_210, "ok")]
    found = met(f.Kill(1), (1_000, 1_005), *calls)
    assert (found.ended_ns // MS, found.calls) == (2_200, 1)


def test_that_time_does_not_reach_into_the_nodes_next_death():
    calls = [Call(1, 5_000 * MS, 5_001 * MS, "unreachable"), Call(1, 9_000 * MS, 9_001 * MS, "ok")]
    found = exposure(Injected(f.Kill(1), MS, 2 * MS), calls, NODES, (0, 900 * MS))
    assert (found.ended_ns // MS, found.calls) == (900, 0)


def test_a_fault_from_before_the_load_counts_from_the_loads_start_to_its_end():
    found = met(f.Pause(1), (1, None))
    assert (found.began_ns // MS, found.ended_ns // MS) == (100, 20_000)


def test_each_request_is_one_call_with_its_result():
    history = [
        Event(1, 0, 1, "observe", "invoke", "early"),
        Event(10, 1, 2, "register", "invoke", "a", activates=True),
        Event(11, 0, 1, "observe", "ok", "early"),
        Event(12, 2, 3, "attempt", "invoke", "b"),
        Event(13, 3, 4, "observe", "invoke", "open"),
        Event(14, 2, 3, "attempt", "fail", "b", code="locked"),
        Event(15, 1, 2, "register", "ok", "a"),
        Event(30, 3, 4, "observe", "ok", "open"),
    ]
    assert calls_between(history, 10, 20) == [
        Call(2, 10, 15, "ok"),
        Call(3, 12, 14, "locked"),
        Call(4, 13, 20, "lost"),
    ]
