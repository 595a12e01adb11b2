"""How long a node waits before it asks a further peer for a share, and what it combines."""

from __future__ import annotations

import pytest

from node.evaluation.combine import MAX_HEDGE_S, MIN_HEDGE_S, Hedge, settle


def test_the_hedge_delay_adapts_and_stays_within_its_bounds():
    hedge = Hedge()
    assert hedge.after_s == MIN_HEDGE_S
    for _ in range(200):
        hedge.learn(0.1)
    assert hedge.after_s == pytest.approx(0.3, rel=0.01)
    for _ in range(200):
        hedge.learn(30)
    assert hedge.after_s == MAX_HEDGE_S


def test_invalid_shares_give_no_evaluation():
    assert settle(3, {1: b"\xff" * 32, 2: b"\xff" * 32, 3: b"\xff" * 32}, thorough=False) is None
