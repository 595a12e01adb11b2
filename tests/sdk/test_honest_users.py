"""Generated mishaps without a liar cost the user no more than the manual says (I5, I6, I12, I13).

Replay a seed with `python -m tests.support.honest SEED --client NAME`.
"""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.honest.search import Run
from tests.support.sdk.client_mistakes import apply, never
from tests.support.seeded_runs.command import CLIENTS
from tests.support.seeded_runs.seeds import PARTS, first_to_break, passing_runs


@pytest.mark.slow
@pytest.mark.parametrize("seeds", PARTS)
@pytest.mark.parametrize("client", CLIENTS)
def test_no_mishap_breaks_a_rule(client, seeds):
    figures = sum((run.judge.figures for run in passing_runs(Run, client, seeds)), Counter())
    assert figures["logins"] > len(seeds)


MISTAKES = {
    "never lets a proof lapse": (
        "a new typing is asked for once",
        ("_protocol.typed_password.dated", "if attempt.used_at and", "if False and"),
    ),
    "is content with a lapsed proof": (
        "a new typing gives the guesses back",
        never("_protocol.saved_proof._send_own", "warning is not None"),
    ),
    "does not warn of counted guesses": (
        "no guess stays counted silently",
        ("_protocol.saved_proof.open_key", "released.warning", "None"),
    ),
    "warns after every late proof": (
        "a warning has a cause",
        never(
            "_protocol.saved_proof._guesses_left_counted",
            "status.guesses_remaining == status.limit",
        ),
    ),
    "sends an old proof after a typo": (
        "a typo is no recovery",
        never("_protocol.saved_proof.send", "_is_late(saved, status)"),
    ),
    "asks for the password of a locked account": (
        "the app is told the true cause",
        ("_protocol.proof.send_or_explain", "if states not in", "if True or states not in"),
    ),
    "calls a late proof a guess": (
        "`charged: yes` is true",
        never("_protocol.saved_proof._send_own", "_is_late(saved, status)"),
    ),
    "does not continue a saved attempt": (
        "the last guess returns the key",
        ("_protocol.attempt.begin", "saved_attempts.saved_for(session, password)", "None"),
    ),
}
"""For each mistake in the Python SDK, the rule that it breaks, and the edit that makes it."""


@pytest.mark.search
@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_search_finds_a_client_that(mistake, monkeypatch):
    rule, edit = MISTAKES[mistake]
    apply(monkeypatch, *edit)
    print(f"seed {first_to_break(Run, rule)}")  # noqa: T201
