"""Random runs of the simulator are repeatable, pass with the real vault, and fail if a rule is
broken.
"""

import os
import subprocess
import sys

import pytest
from msgspec.structs import replace

from chaos.driver import tag
from chaos.faults import KINDS, NOT_SIMULATED, kind
from chaos.sim.plan import WORKS, Settings, draw, from_json, to_json
from chaos.sim.run import run_plan, run_seed
from chaos.sim.shrink import shrink
from cluster.api import Give
from cluster.host.late_copies import LateCopies
from cluster.raft import boot, share_servers
from cluster.types import Era, RegistrationId

pytestmark = pytest.mark.slow


SHORT = Settings(seconds=8, slow_devices=False)

HASHES = """
from chaos.sim.plan import Settings
from chaos.sim.run import run_seed
for seed in (7, 45):
    print(run_seed(seed, Settings(seconds=8)).trace_hash)
"""


@pytest.mark.gate
def test_the_same_seed_gives_the_same_trace_in_another_process():
    traces = [
        subprocess.run(
            [sys.executable, "-c", HASHES],
            env=os.environ | {"PYTHONHASHSEED": salt},
            check=True,
            capture_output=True,
            text=True,
        ).stdout
        for salt in ("0", "4242")
    ]
    assert traces[0] == traces[1]
    assert len(set(traces[0].split())) == 2


@pytest.mark.gate
def test_a_plan_kept_as_json_plays_the_same_run():
    settings = replace(SHORT, slow_devices=True)
    verdict = run_seed(5, settings)
    again = run_plan(from_json(to_json(draw(5, settings))))
    assert again.trace_hash == verdict.trace_hash
    assert again.history.events == verdict.history.events


def test_a_vault_that_is_lost_and_restored_twice_breaks_no_rule():
    plan = from_json(to_json(draw(2, replace(SHORT, restores=2))))
    verdict = run_plan(plan)
    assert verdict.broken == []
    assert (verdict.totals.seeds, verdict.totals.restores) == (1, 2)
    assert verdict.totals.restored_keys > 0
    receipts = [event.receipt for event in verdict.history.events if event.receipt]
    assert {each.restore_epoch for each in receipts} == {plan.disasters[-1].epoch}


BROKE_A_RULE_ONCE = {
    900386: "a lock between two final reads was called a loss",
    1000022: "two lost asks for ledger rows cost a joiner a minute each",
    1000979: "the order of 222 answers was undecided",
    1201434: "an attempt that was counted in two eras was called impossible",
    1301619: "two that needed a snapshot at once waited a minute, and a joiner another one",
    1506277: "a command of a life that could not speak was taken for the next one's",
    1602033: "a late welcome ended a greeting that nobody had heard",
    1903921: "a proof among many silent guesses was not found",
    1002370: "rows ahead of a joiner that was itself behind were thrown away",
}
"""A seed's run changes with the simulator, so each of these causes also has a test of its own."""
SEEDS = (*range(1, 7), 900386)
"""The first six find most bugs that the simulator finds in bug-bank.md; more: `make soak`."""
BEFORE_A_RELEASE = [
    pytest.param(seed, marks=pytest.mark.search) for seed in BROKE_A_RULE_ONCE if seed not in SEEDS
]


@pytest.mark.parametrize("seed", [*SEEDS, *BEFORE_A_RELEASE])
def test_a_random_run_breaks_no_rule(seed):
    plan = draw(seed, Settings(workers=1, slow_devices=False, undos=False))
    if seed in BROKE_A_RULE_ONCE:  # copies would change the timing that made the seed fail
        plan = replace(plan, copies=False)
    verdict = run_plan(plan)
    assert not verdict.broken, verdict.broken


@pytest.mark.parametrize("seed", [2, 4])
def test_a_random_run_with_workers_breaks_no_rule(seed):
    verdict = run_plan(from_json(to_json(draw(seed, Settings(shards=5, workers=3)))))
    assert not verdict.broken, verdict.broken
    assert verdict.totals.moves > 0


def test_a_run_with_copies_stores_and_activates_first_registrations_at_once():
    verdict = run_seed(43, SHORT)
    assert not verdict.broken, verdict.broken
    assert any(each.activates and each.state == "active" for each in verdict.history.events)


def test_every_third_seed_has_workers_except_the_seeds_of_the_bug_bank():
    assert [seed for seed in range(50) if draw(seed, SHORT).workers > 1] == [42, 45, 48]


def test_a_seed_draws_the_speed_of_all_devices_without_changing_the_rest_of_its_plan():
    slow = replace(SHORT, slow_devices=True)
    plans = [draw(seed, slow) for seed in range(30)]
    stamps = [sorted(each.stamp_ms for each in plan.slowness) for plan in plans]
    assert all(len(set(five)) == 5 and five[-1] <= 2000 for five in stamps)
    assert any(five[0] > 1800 for five in stamps)
    assert any(five[-1] < 10 for five in stamps)
    assert replace(plans[1], slowness=(), settings=SHORT) == draw(1, SHORT)


def test_the_fixed_seeds_cover_every_kind_of_fault_and_operation():
    plans = [draw(seed, Settings()) for seed in SEEDS]
    plans.append(draw(1, Settings(kinds=("link-slow",))))
    kinds = {kind(each.fault) for plan in plans for each in plan.faults}
    assert kinds == set(map(tag, KINDS)) - set(map(tag, NOT_SIMULATED))
    works = {job.work for plan in plans for job in plan.jobs}
    assert works == {"enrol", "erase", "undo", *WORKS}


def failure(seeds, settings=SHORT):
    """The verdict of the first seed that breaks a rule."""
    for seed in seeds:
        verdict = run_seed(seed, settings)
        if verdict.broken:
            return verdict
    raise AssertionError("no seed noticed")


def test_a_share_given_before_the_ledger_is_durable_is_detected_with_a_short_plan(monkeypatch):
    def hasty(core, rules, record, record_id, attempt_id):
        return Give(RegistrationId(record.active.registration_id), Era(record.era))

    monkeypatch.setattr(share_servers, "_by_ledger", hasty)
    verdict = failure(range(20))
    assert verdict.rule in {"share-before-ledger", "budget-of-seat"}
    short = shrink(verdict, cpu_seconds=60)
    assert short.rule == verdict.rule
    assert len(short.plan.faults) + len(short.plan.jobs) <= 4
    assert run_plan(short.plan).trace_hash == short.trace_hash


@pytest.mark.gate
def test_a_late_copy_is_drawn_and_refused_and_would_be_noticed_if_it_counted(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(LateCopies, "suspects", lambda *_: False)
        verdict = failure(range(42, 50))
        assert verdict.rule == "late-copy"
        assert not run_plan(replace(verdict.plan, copies=False)).broken
    assert not run_plan(verdict.plan).broken


def test_a_vote_that_is_forgotten_is_noticed(monkeypatch):
    real = boot.decode_group

    def forgetful(data):
        row = real(data)
        return replace(row, vote=0) if row.vote else row

    monkeypatch.setattr(boot, "decode_group", forgetful)
    monkeypatch.setattr(boot, "_check_stamp", lambda *_: None)
    kinds = ("kill", "restart-loop", "reset-links")
    verdict = failure(range(8), replace(SHORT, seconds=6, accounts=1, shards=4, kinds=kinds))
    assert verdict.rule in {"second-vote", "two-leaders", "forgot"}
