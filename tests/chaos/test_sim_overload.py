"""The scenario `overload` in virtual time, with the nodes' real admission (I14)."""

from __future__ import annotations

import pytest

from chaos.scenarios import SCENARIOS
from chaos.sim.run import run_plan
from tests.support.chaos.call_plans import with_calls


@pytest.mark.gate
@pytest.mark.timeout(1800)
def test_an_overloaded_vault_completes_calls_and_charges_the_others_nothing():
    overload = SCENARIOS["overload"]
    verdict = run_plan(with_calls(1, overload.schedule, overload.demand))
    assert not verdict.broken, verdict.broken[0]
