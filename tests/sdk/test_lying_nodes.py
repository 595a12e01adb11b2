"""Generated liars get no more than the stated bound from either client (I6, I12, I13).

Replay a seed with `python -m tests.support.liars SEED --client NAME`.
"""

from __future__ import annotations

import pytest

from cluster.state_machine import ledger
from tests.support.liars.__main__ import CLIENTS
from tests.support.liars.search import Run
from tests.support.sdk.client_mistakes import apply, never

SHORT, LONG = range(50), range(50, 3000)
PART = 500


def parts(seeds: range) -> list:
    return [
        pytest.param(seeds[at : at + PART], id=f"from {seeds[at]}", marks=pytest.mark.release)
        for at in range(0, len(seeds), PART)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [pytest.param(SHORT, id="short"), *parts(LONG)])
@pytest.mark.parametrize("client", CLIENTS)
def test_no_liar_breaks_a_rule(client, seeds):
    signed = guessed = 0
    for seed in seeds:
        run = Run(seed, CLIENTS[client]).play()
        assert not run.judge.findings, "\n".join([f"seed {seed}", *run.trace])
        signed += run.judge.figures["proofs in a call"]
        guessed += run.judge.figures["uncounted guesses of a seat in a call"]
    assert signed > len(seeds) / 2
    assert guessed, "the judge no longer sees which answers a client opens"


MISTAKES = {
    "signs again after a refused proof": (
        "proofs in a call",
        (
            "_protocol.recovery.recover",
            "return (yield from proof.prove(session, right))",
            """try:
            return (yield from proof.prove(session, right))
        except proof.Superseded:
            right = yield from _try_forms(session, guess, begun, password)
            return (yield from proof.prove(session, right))""",
        ),
    ),
    "signs again before the app is told": (
        "proofs without the user's permit",
        never("_protocol.proof.send_saved", "not proof.was_superseded"),
    ),
    "drops the proof before the call ends": (
        "proofs for a typed password",
        ("_protocol.proof._open_key", "attempt=signed", "attempt=None"),
    ),
    "asks the same seat again": (
        "uncounted guesses of a seat in a call",
        ("_protocol.attempt._send", "besides=unopened", "besides=None"),
    ),
    "invites a repeat after an answer has not opened": (
        "uncounted guesses of a seat for a typed password",
        ("_protocol.attempt.try_password", "raise wrong from error", "raise"),
    ),
    "drops a refused proof": (
        "the right password returns the key",
        (
            "_protocol.state.State.with_proofs_superseded",
            "    def noted(",
            "    return self.without_proofs()\n    def noted(",
        ),
    ),
    "signs anew at the same node": (
        "typing again gets past one liar",
        ("_protocol.saved_attempts.prefer_other_nodes", "session.nodes.ask_last(endpoint)", "pass"),
    ),
    "confirms a recovered key at one seat": (
        "the true key is kept",
        ("_protocol.registration.seal", "readers = 2", "readers = 1"),
    ),
}
"""For each mistake in the Python SDK, the rule that it breaks, and the edit that makes it."""


@pytest.mark.release
@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_search_finds_a_client_that(mistake, monkeypatch):
    rule, edit = MISTAKES[mistake]
    apply(monkeypatch, *edit)
    runs = (Run(seed, CLIENTS["python"]).play() for seed in range(LONG.stop))
    found = next((run for run in runs if rule in run.judge.findings), None)
    assert found, f"no seed breaks the rule: {rule}"
    print(f"seed {found.seed}")  # noqa: T201


@pytest.mark.slow
def test_the_search_finds_too_many_counted_guesses_if_a_snapshot_empties_the_ledger(monkeypatch):
    on_snapshot = ledger.on_snapshot
    monkeypatch.setattr(
        ledger,
        "on_snapshot",
        lambda rules, record_id, _row, record: on_snapshot(rules, record_id, None, record),
    )
    runs = (Run(seed, CLIENTS["python"]).play() for seed in SHORT)
    assert any("counted guesses" in run.judge.findings for run in runs)
