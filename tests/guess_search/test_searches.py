"""The searches confirm the bounds on guesses, and fail when they should (guess-search.md)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.snapshots import contents
from cluster.state_machine.ledger import encode_row
from cluster.state_machine.record import decode_record, ids_match
from cluster.state_machine.restore import derived_row
from quorumvault_admin.restore import records
from tools.guess_search import five_seats, plan
from tools.guess_search.__main__ import main
from tools.guess_search.bounds import Situation, most_guesses
from tools.guess_search.five_seats import FiveSeats
from tools.guess_search.forged_log import ForgedLog, Origin
from tools.guess_search.guards import Guard
from tools.guess_search.honest_guesses import HonestGuesses
from tools.guess_search.model import Model
from tools.guess_search.product import AGREEMENT, CheckedModel
from tools.guess_search.real_values import RECORD_ID

ONE_LIAR = Situation(limit=1, forged_log=True, compromised=1, replacements=1, proofs=1)


@pytest.mark.slow
@pytest.mark.parametrize("size", [[], pytest.param(["--large"], marks=pytest.mark.search)], ids=str)
@pytest.mark.parametrize("part", plan.SEARCHES)
def test_the_bounds_hold_and_the_product_agrees_with_the_model(part, size):
    assert main([part, *size]) == 0


@pytest.mark.slow
def test_every_guard_that_the_bounds_need_has_a_counterexample():
    assert main(["guards"]) == 0


def test_a_counterexample_is_printed_as_steps_and_fails_the_command(monkeypatch, capsys):
    search = HonestGuesses(Model(1, Guard.CHARGE_LIMIT))
    monkeypatch.setitem(plan.SEARCHES, "honest-log", lambda large: [search])
    assert main(["honest-log"]) == 1
    _, _, verdict, *steps, _ = capsys.readouterr().out.splitlines()
    assert "FAILED: a counterexample breaks the promise: at most 1 guesses" in verdict
    assert [step.strip() for step in steps] == [
        "1. A client makes registration A in era 0",
        "2. Register A",
        "3. Activate A",
        "4. Charge guess 1 in era 1",
        "5. Charge guess 2 in era 1",
    ]


def test_a_needed_guard_without_a_counterexample_fails_the_command(monkeypatch, capsys):
    situation = Situation(limit=1, forged_log=True, compromised=2)
    monkeypatch.setattr(plan, "search_without", lambda _: FiveSeats(Model(1), situation))
    assert main(["guards"]) == 1
    assert "FAILED: it finds no counterexample" in capsys.readouterr().out


def test_an_unknown_search_is_refused(capsys):
    with pytest.raises(SystemExit):
        main(["honest"])
    assert "there is no search 'honest'; choose from honest-log," in capsys.readouterr().err


@pytest.mark.parametrize(
    "make", [lambda: HonestGuesses(Model(1)), lambda: FiveSeats(Model(1), ONE_LIAR)]
)
def test_a_search_that_ends_early_fails(make):
    assert "ended early, after 50 states" in make().run(max_states=50).failure


def test_a_search_that_visits_no_attack_fails(monkeypatch):
    monkeypatch.setattr(HonestGuesses, "steps", lambda *_: iter(()))
    assert "never visited these attacks" in HonestGuesses(Model(1)).run().failure


def test_a_search_whose_attacker_falls_short_fails():
    result = FiveSeats(Model(1), Situation(limit=1, old_disks=1), rollbacks=0).run()
    assert result.failure == "its best strategy gets 1, but 2 is expected"


def test_the_search_refutes_that_a_replacement_adds_guesses_only_once(monkeypatch):
    def added_once(situation):
        before_a_login = replace(situation, proofs=0)
        added = most_guesses(before_a_login) - most_guesses(replace(before_a_login, replacements=0))
        return most_guesses(replace(situation, replacements=0)) + added

    monkeypatch.setattr(five_seats, "most_guesses", added_once)
    result = FiveSeats(Model(1), ONE_LIAR).run()
    assert (result.broken, result.most) == ("at most 4 guesses", 5)
    assert "Seat 1 gets a new node, which asks the honest seats 2 and 3" in result.steps


@pytest.mark.parametrize(
    ("method", "guard", "origin"),
    [
        ("apply", Guard.PROOF_SIGNATURE, Origin.FOUNDER),
        ("install", Guard.LEDGER_FLOOR, Origin.FOUNDER),
        ("restore", Guard.RESTORE_LIFTS_ERA, Origin.RESTORED),
        ("allows_share", Guard.SHARE_CURRENT, Origin.RESTORED),
        pytest.param("merge", Guard.MERGE_ID, Origin.REPLACEMENT, marks=pytest.mark.slow),
    ],
)
def test_a_model_that_differs_from_the_product_fails(method, guard, origin):
    result = ForgedLog(CheckedModel(1, guard), origin).run()
    assert result.broken == AGREEMENT
    assert result.steps[-1].startswith(f"`{method}`")


def test_a_fast_path_that_takes_a_record_with_a_false_id_differs_from_the_model(monkeypatch):
    usual_rows = contents.usual_rows

    def trusting(records, own, *arguments):
        rows, others = usual_rows(records, own, *arguments)
        value = records.get(RECORD_ID)
        if value and not ids_match(RECORD_ID, record := decode_record(value)):
            return rows.updated({RECORD_ID: encode_row(derived_row(record))}), []
        return rows, others

    monkeypatch.setattr(contents, "usual_rows", trusting)
    assert ForgedLog(CheckedModel(1), Origin.FOUNDER).run().broken == AGREEMENT


def test_a_restore_whose_fast_path_leaves_all_guesses_differs_from_the_model(monkeypatch):
    usual_restored = records.usual_restored

    def generous(backed_up, **rules):
        return usual_restored(backed_up, **rules | {"made_up": []})

    monkeypatch.setattr(records, "usual_restored", generous)
    assert ForgedLog(CheckedModel(2), Origin.RESTORED).run().broken == AGREEMENT


@pytest.mark.parametrize(("compromised", "old_disks"), [(3, 0), (2, 1), (1, 2), (0, 3)])
def test_there_is_no_bound_for_three_seats(compromised, old_disks):
    with pytest.raises(ValueError, match="no bound holds"):
        most_guesses(Situation(limit=10, compromised=compromised, old_disks=old_disks))
