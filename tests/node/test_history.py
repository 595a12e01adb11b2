"""What a node remembers of its last 15 minutes."""

from __future__ import annotations

import pytest

from node.monitoring.history import BUCKET_S, BUCKETS, START_S, History
from node.monitoring.status_report import Bucket, Counts

NOON = 1_000_000


def sampled(seconds, is_ready) -> list[Bucket]:
    """The history of a node that counts one of everything in each second."""
    history = History()
    for number, second in enumerate(seconds, 1):
        history.add(NOON + second, Counts(*[number] * 5), is_ready=is_ready(second))
    return list(history.buckets)


def test_counts_and_the_time_without_readiness_go_to_their_bucket():
    assert sampled(range(30), lambda second: not 17 <= second < 24)[1:] == [
        Bucket(NOON + 10, attempts=10, exhaustions=10, errors=10, unready_s=3),
        Bucket(NOON + 20, attempts=10, exhaustions=10, errors=10, unready_s=4),
    ]


@pytest.mark.parametrize("proof_s", [5, 15, 25])
def test_a_right_last_guess_is_taken_back_whenever_its_proof_comes(proof_s):
    history = History()
    for second in range(3 * BUCKET_S):
        counts = Counts(0, 0, 0, 0, exhaustions=(second >= 2) + (3 <= second < proof_s))
        history.add(NOON + second, counts, is_ready=True)
    assert [each.exhaustions for each in history.buckets] == [1, 0, 0]


def test_a_start_is_no_outage_unless_the_node_stays_unready():
    *starting, last = sampled(range(int(START_S) + BUCKET_S), lambda _: False)
    assert {(each.unready_s, each.exhaustions, each.errors) for each in starting} == {(None, 0, 10)}
    assert last.unready_s == 9


def test_only_fifteen_minutes_are_kept():
    found = sampled(range(2000), bool)
    assert (len(found), found[-1].start) == (BUCKETS, NOON + 1990)


def test_a_pause_or_a_jump_of_the_clock_invents_no_bucket_and_no_long_outage():
    found = sampled([0, 1, 600, -600], lambda second: second in {0, 1})
    assert [(each.start - NOON, each.unready_s) for each in found] == [(0, 0), (600, 10), (-600, 0)]
