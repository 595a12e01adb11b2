"""Generated liars get no more than the stated bound from either client (I6, I12, I13).

Replay a seed with `python -m tests.support.liars SEED --client NAME`.
"""

from __future__ import annotations

import pytest

from cluster.state_machine import ledger
from tests.support.liars.search import Run
from tests.support.sdk.client_mistakes import apply, never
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
        never("_protocol.saved_proof._send_own", "not saved.has_lapsed"),
    ),
    "drops the proof before the call ends": (
        "proofs for a typed password",
        ("_protocol.proof.open_key", "attempt=signed", "attempt=None"),
    ),
    "asks the same seat again": (
        "uncounted guesses of a seat in a call",
        ("_protocol.attempt._send", "besides=attempt.tries", "besides=()"),
    ),
    "forgets the tries between two calls": (
        "uncounted guesses of a seat for a typed password",
        ("_protocol.typed_password.dated", "used_at=session", "tries=(), used_at=session"),
    ),
    "lets a typing end during the repeats": (
        "uncounted guesses of a seat for a typed password",
        ("_protocol.typed_password.dated", "replace(attempt, used_at=session.date_s)", "attempt"),
    ),
    "hides a refusal behind a failed read": (
        "guesses that a typed password costs",
        ("_protocol.succession._has_moved", "if isinstance(", "if True or isinstance("),
    ),
    "drops a refused proof": (
        "the right password returns the key",
        ("_protocol.typed_password._ended", "return ", "return None if proof else "),
    ),
    "drops the last guess after one verified answer": (
        "the right password returns the key",
        ("_protocol.saved_attempts.may_drop", ">= 2", ">= 1"),
    ),
    "drops the last guess on a share server's word": (
        "the right password returns the key",
        never("_protocol.saved_attempts.keep_or_drop", "isinstance(error, Superseded)"),
    ),
    "believes one node that it has deleted": (
        "a deletion deletes",
        ("_protocol.record.erase", "if confirm:", "if False:"),
    ),
    "believes one node that it has activated": (
        "the app is told the truth",
        never(
            "_protocol.registration.finish", "len(doubts) > THRESHOLD_SEATS - MIN_COMPARED_SEATS"
        ),
    ),
    "believes one node that there is nothing to delete": (
        "a switch to the digits ends the password",
        never("_protocol.confirmed_status.confirmed_status", "len(facts) > 1"),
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


@pytest.mark.search
@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_search_finds_a_client_that(mistake, monkeypatch):
    rule, edit = MISTAKES[mistake]
    apply(monkeypatch, *edit)
    print(f"seed {first_to_break(Run, rule)}")  # noqa: T201


@pytest.mark.search
def test_the_search_finds_too_many_counted_guesses_if_a_snapshot_empties_the_ledger(monkeypatch):
    on_snapshot = ledger.on_snapshot
    monkeypatch.setattr(
        ledger,
        "on_snapshot",
        lambda rules, record_id, _row, record: on_snapshot(rules, record_id, None, record),
    )
    print(f"seed {first_to_break(Run, 'counted guesses')}")  # noqa: T201
