"""Generated mishaps without a liar cost the user no more than the manual says (I5, I6, I12, I13).

Replay a seed with `python -m tests.support.honest SEED --client NAME`.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.honest.search import Run
from tests.support.seeded_runs.command import CLIENTS
from tests.support.seeded_runs.seeds import PARTS, passing_runs


@pytest.mark.slow
@pytest.mark.parametrize("seeds", PARTS)
@pytest.mark.parametrize("client", CLIENTS)
def test_no_mishap_breaks_a_rule(client, seeds):
    figures = sum((run.judge.figures for run in passing_runs(Run, client, seeds)), Counter())
    assert figures["logins"] > len(seeds)
