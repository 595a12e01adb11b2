"""Gaps between successes are measured per shard, and assigned to the faults that they overlap."""

from __future__ import annotations

from chaos.gaps import MS, Gaps
from chaos.history import Event

SHARDS = {"a": 0, "b": 1}


def history(**successes: list[int]) -> list[Event]:
    """A history of reads: those at these milliseconds succeed, for each account, with refusals in
    between.
    """
    events = [
        Event(at * MS, 1, 1, "observe", "ok", account)
        for account, times in successes.items()
        for at in times
    ]
    events += [Event(at * MS, 2, 1, "observe", "fail", "a") for at in range(0, 1000, 10)]
    return sorted(events, key=lambda each: each.t_ns)


def test_a_gap_is_the_time_between_two_successes_of_one_shard():
    found = Gaps(history(a=[0, 100, 400, 500], b=[0, 50, 90, 500]), SHARDS, 500 * MS)
    # The gap of b, although a had an answer in between.
    assert found.longest_ms(0, 500 * MS) == 410
    assert found.longest_ms(0, 40 * MS) == 100  # the first gap of a, which ends later
    assert found.longest_ms(450 * MS, 500 * MS) == 410  # the gap began before this time


def test_the_gap_of_a_shard_that_never_recovers_lasts_until_the_end():
    found = Gaps(history(a=[0, 100], b=[0, 900]), SHARDS, 1000 * MS)
    assert found.longest_ms(850 * MS, 1000 * MS) == 900


def test_each_fault_gets_the_longest_gap_before_the_next_fault():
    found = Gaps(history(a=[0, 10, 300, 310, 800], b=[0, 800]), {"a": 0}, 800 * MS)
    assert found.spans_ms([5 * MS, 305 * MS], 800 * MS) == [290, 490]


def test_a_run_without_faults_has_no_spans():
    assert Gaps([], {}, 1_000).spans_ms([], 1_000) == []
