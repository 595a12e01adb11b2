"""Generated liars get no more than the stated bound from either client (I6, I12, I13).

Replay a seed with `python -m tests.support.liars SEED --client NAME`.
"""

from __future__ import annotations

import pytest

from cluster.state_machine import ledger
from tests.support.liars.search import Run
from tests.support.seeded_runs.command import CLIENTS
from tests.support.seeded_runs.seeds import PARTS, first_to_break, passing_runs


@pytest.mark.slow
@pytest.mark.parametrize("seeds", PARTS)
@pytest.mark.parametrize("client", CLIENTS)
def test_no_liar_breaks_a_rule(client, seeds):
    signed = guessed = 0
    for run in passing_runs(Run, client, seeds):
        signed += run.judge.figures["proofs in a call"]
        guessed += run.judge.figures["uncounted guesses of a seat in a call"]
    assert signed > len(seeds) / 2
    assert guessed, "the judge no longer sees which answers a client opens"


@pytest.mark.search
def test_the_search_finds_too_many_counted_guesses_if_a_snapshot_empties_the_ledger(monkeypatch):
    on_snapshot = ledger.on_snapshot
    monkeypatch.setattr(
        ledger,
        "on_snapshot",
        lambda rules, record_id, _row, record: on_snapshot(rules, record_id, None, record),
    )
    print(f"seed {first_to_break(Run, 'counted guesses')}")  # noqa: T201
