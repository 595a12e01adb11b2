"""The times of the Python SDK are those of docs/protocol/client-tuning.md, Slow links."""

from __future__ import annotations

import pytest

from quorumvault._protocol import phase
from quorumvault._protocol.pace import Pace


def pace_after(handshakes_s=(), answers_s=()):
    pace = Pace()
    for each in handshakes_s:
        pace.expect(each)
    for each in answers_s:
        pace.note_answer(each)
    return pace


@pytest.mark.parametrize(
    ("handshakes_s", "answers_s", "round_trip_s", "patience_s", "silence_s", "scaled_s"),
    [
        ((), (), 0, 1.5, 12, 3),
        ((0.5, 2), (), 0.5, 2, 12, 3.75),
        ((4,), (), 4, 12, 16, 30),
        ((4,), (0.1,), 0.1, 1.5, 12, 3),
        ((), (2, 0.8, 3, 1), 0.8, 6, 12, 6),
        ((), (7,), 7, 12, 28, 52.5),
    ],
)
def test_the_times_follow_the_link(
    handshakes_s, answers_s, round_trip_s, patience_s, silence_s, scaled_s
):
    pace = pace_after(handshakes_s, answers_s)
    times = pace.round_trip_s, pace.patience_s, pace.silence_s, pace.scaled(3)
    assert times == pytest.approx((round_trip_s, patience_s, silence_s, scaled_s))


@pytest.mark.parametrize(
    ("is_overloaded", "patiences_s"), [(False, [1.5, 3, 6, 6]), (True, [5, 6, 6, 6])]
)
def test_the_patience_doubles_up_to_six_seconds(is_overloaded, patiences_s):
    pace = Pace()
    pace.is_overloaded |= is_overloaded
    for each in patiences_s:
        assert pace.patience_s == each
        pace.note_overdue()


@pytest.mark.parametrize(("limit_s", "patience_s", "needed_s"), [(10, 4, 5), (60, 12, 15)])
def test_the_times_of_a_waiting_call_follow_its_time_limit(limit_s, patience_s, needed_s):
    assert phase.queue_patience_s(limit_s) == patience_s
    assert phase.has_time_to_begin(limit_s, needed_s)
    assert not phase.has_time_to_begin(limit_s, needed_s - 0.01)
