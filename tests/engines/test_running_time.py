"""The clock of the watchdogs leaves out a stop of the process, and nothing else."""

import itertools

import pytest

from quorumvault_engines.running_time import RunningClock, waits


def counted(gaps, limit_s, every_s=0):
    clock = RunningClock(itertools.accumulate([1000, *gaps]).__next__, limit_s, every_s)
    first, *_, last = (clock.now() for _ in range(len(gaps) + 1))
    return last - first


@pytest.mark.parametrize("gap_s", [0.05, 0.5, 2, 6])
def test_the_gaps_of_a_busy_or_throttled_process_count_in_full(gap_s):
    assert counted([gap_s] * 100, limit_s=30) == pytest.approx(100 * gap_s)


@pytest.mark.parametrize("stop_s", [7, 35, 86_400])
def test_a_stop_of_any_length_counts_as_a_fifth_of_the_limit(stop_s):
    assert counted([1, stop_s, 1], limit_s=30) == 8


def test_a_short_limit_allows_for_the_time_between_two_readings():
    assert counted([1, 1.25, 35], limit_s=3, every_s=1) == 3.75


@pytest.mark.parametrize(("stop_s", "waited_s"), [(0, 10), (35, 9)])
def test_waits_add_up_to_the_limit_although_the_process_is_stopped(stop_s, waited_s):
    passed = []
    for number, wait_s in enumerate(waits(lambda: sum(passed), 10)):
        passed.append(wait_s + (stop_s if number == 3 else 0))
    assert sum(passed) - stop_s == waited_s
