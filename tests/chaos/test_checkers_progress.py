"""The progress check accepts a vault that is slow or overloaded, but only at the cost of time."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from chaos.checkers.progress import TIME_LIMIT_MS, Call, check
from quorumvault._constants import DEFAULT_TIMEOUT_S

SERVED = [Call(f"user {second}", 1000 * second, 1000 * second + 500) for second in range(100)]
REFUSED = [replace(each, error="busy", temporary=True, charged="no") for each in SERVED]
COSTLY = [replace(each, charged="unknown", cost_guess=True) for each in REFUSED]


def test_a_call_has_the_time_limit_of_the_sdk():
    assert TIME_LIMIT_MS == 1000 * DEFAULT_TIMEOUT_S


def test_without_overload_no_call_may_fail():
    assert not check(SERVED)
    (found,) = check([*SERVED, REFUSED[7]])
    assert found.rule == "I14"
    assert "user 7 at 7.0 s" in found.sentence


def test_an_overloaded_vault_may_turn_calls_away_and_misjudge_a_few():
    assert not check(SERVED + COSTLY[:5] + REFUSED[5:], 0.9)


@pytest.mark.parametrize(
    ("calls", "words"),
    [
        (SERVED + COSTLY[:6] + REFUSED[6:], "I14 (progress): 6 calls cost a guess, of 100"),
        ([*SERVED, *REFUSED, replace(COSTLY[0], charged="no")], "I12"),
        ([*SERVED, *REFUSED, replace(SERVED[0], cost_guess=True)], "succeeded, but cost a guess"),
        ([*SERVED, replace(REFUSED[0], temporary=False)], "failed with a permanent error"),
        (SERVED[:49] + REFUSED, "completed 0.00 calls"),
        ([replace(each, ended_ms=101_000) for each in SERVED] + REFUSED, "completed 0.00 calls"),
        (SERVED, "proves nothing"),
    ],
    ids=["costly", "untold", "not reset", "locked", "collapse", "served after the load", "calm"],
)
def test_an_overload_that_costs_more_than_time_is_noticed(calls, words):
    (found,) = check(calls, 0.9)
    assert words in str(found)
