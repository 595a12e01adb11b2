"""The plans and the judge of tests/trials/life_trial.py, without nodes."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from tests.support.life.judge import UNUSED, BrokenRuleError, Judge, Secret, attempts_after_restores
from tests.support.life.plan import DECK, OTHER_OPTIONS, SEATS, STARTS, draw

PLANS = [draw(seed, 2 * len(DECK)) for seed in range(200)]
FIRST, SECOND = Secret("first", b"1"), Secret("second", b"2")


def test_a_seed_repeats_its_plan_and_fewer_steps_are_its_beginning():
    assert draw(7, 5).steps == PLANS[7].steps[:5]
    assert len(set(PLANS)) == len(PLANS)


def test_every_kind_of_step_follows_every_other_from_every_start():
    found = {
        (plan.start, one.kind, other.kind)
        for plan in PLANS
        for one, other in itertools.combinations(plan.steps, 2)
        if one.kind != other.kind
    }
    pairs = itertools.permutations(set(DECK), 2)
    assert found == {(start, *pair) for pair in pairs for start in STARTS}


def test_each_option_is_regretted_at_each_stage_of_a_restore_of_one_or_both_vaults():
    restores = [step for plan in PLANS for step in plan.steps if step.first_try]
    found = {(step.first_try.differs, step.first_try.reach, step.vaults) for step in restores}
    stages = ("prepared", "served", "backed-up")
    assert found == set(itertools.product(OTHER_OPTIONS, stages, [(0,), (1,), (0, 1)]))


def test_no_step_needs_a_vault_that_is_still_to_come():
    for plan in PLANS:
        vaults = 1
        for step in plan.steps:
            vaults += step.kind == "succeed"
            assert max(step.vaults) < vaults
            assert step.away != step.seat
        assert vaults == 2


def after(story: str) -> Judge:
    """The judge after these events of one account, which has a key in the first vault's backup."""
    judge = Judge({"a": UNUSED})

    def restore(vaults, older=False, **options):
        for vault, chosen in judge.choose(vaults, older=older).items():
            judge.restore(vault, replace(chosen, **options))

    events = {
        "register": lambda: judge.register("a", SECOND),
        "login": lambda: judge.login("a"),
        "move": lambda: (judge.login("a"), see(judge, 0, "deleted")),
        "second-login": lambda: (judge.login("a"), judge.finish_move("a")),
        "guess": lambda: judge.guess("a"),
        "lock": lambda: [judge.guess("a") for _ in range(judge.record("a").left)],
        "delete": lambda: judge.delete("a"),
        "backup": lambda: [judge.back_up(vault) for vault in range(len(judge.models))],
        "lists": lambda: [model.store_lists() for model in judge.models],
        "succeed": lambda: (judge.succeed(), judge.back_up(1)),
        "backup-old": lambda: judge.back_up(0),
        "power-cut": lambda: judge.models[0].restart(SEATS),
        "restore-old": lambda: restore((0,)),
        "restore-older": lambda: restore((0,), older=True),
        "revive": lambda: restore((0,), revives=True),
        "advised": lambda: restore((0, 1), before_life=1),
        "restore": lambda: restore(tuple(range(len(judge.models)))),
    }
    judge.register("a", FIRST)
    for event in ["backup", *story.split()]:
        events[event]()
    return judge


def see(judge: Judge, vault: int, status: int | str) -> None:
    if isinstance(status, int):
        judge.see(vault, "a", "active", status, used=True)
    else:
        state = "locked" if status == "locked" else "none"
        judge.see(vault, "a", state, None, used=status != "unused")


@pytest.mark.parametrize(
    ("story", "vault", "right", "wrong", "rule"),
    [
        ("guess", 0, 9, 10, "a guess is not counted"),
        ("guess", 0, 9, 8, "a guess is counted twice"),
        ("guess login", 0, 10, "deleted", "a key is lost"),
        ("restore", 0, 3, 4, "a guess is not counted"),
        ("guess " * 8 + "backup restore", 0, 2, 3, "a guess is not counted"),
        ("lock", 0, "locked", 1, "is undone"),
        ("lock restore", 0, 3, "locked", "a key is lost"),
        ("lock lists restore", 0, "locked", 3, "is undone"),
        ("delete lists register lists restore restore", 0, "deleted", 3, "is undone"),
        ("delete register lists restore", 0, "deleted", 10, "a guess is not counted"),
        ("delete lists register backup restore", 0, 3, "deleted", "a key is lost"),
        ("delete backup register backup restore-older", 0, "deleted", 3, "is undone"),
        ("succeed delete", 1, "unused", "deleted", "wrong state"),
        ("succeed login", 0, 10, 9, "a guess is counted twice"),
        ("succeed move", 0, "deleted", 10, "is undone"),
        ("succeed login second-login", 0, "deleted", 10, "is undone"),
        ("succeed login", 1, 10, "unused", "a key is lost"),
        ("succeed move lists restore", 0, 3, "deleted", "a key is lost"),
        ("succeed move backup-old restore", 0, 3, "deleted", "a key is lost"),
        ("succeed move power-cut lists restore", 0, "deleted", 10, "a guess is not counted"),
        ("succeed move lists restore-old", 0, "deleted", 3, "is undone"),
        ("succeed move lists restore-old lists restore", 0, 3, "deleted", "a key is lost"),
        ("succeed move lists restore-old delete lists restore", 0, "deleted", 3, "is undone"),
        ("succeed move lists restore-old delete lists advised", 0, 3, "deleted", "a key is lost"),
        ("lock lists restore lists revive", 0, 3, "locked", "a key is lost"),
        ("lock lists revive lists restore", 0, "locked", 3, "is undone"),
        ("backup restore lock lists restore-older", 0, 3, "locked", "a key is lost"),
        ("succeed move lock lists restore", 1, "locked", "unused", "wrong state"),
        ("succeed move delete lists restore", 0, "deleted", 3, "is undone"),
        ("succeed move delete lists restore", 1, "deleted", "unused", "wrong state"),
    ],
)
def test_the_judge_accepts_the_right_record_and_names_the_rule(story, vault, right, wrong, rule):
    see(after(story), vault, right)
    with pytest.raises(BrokenRuleError, match=rule):
        see(after(story), vault, wrong)


def test_of_two_allowed_outcomes_the_judge_keeps_the_one_that_it_saw():
    judge = after("delete register lists restore")
    see(judge, 0, 3)
    assert judge.record("a").secret == FIRST
    with pytest.raises(BrokenRuleError, match="a key is lost"):
        see(judge, 0, "deleted")


def test_only_the_first_era_after_a_restore_has_the_lower_bound():
    attempts = {("a", 1): 10, ("a", 2**40 + 1): 4, ("a", 2**40 + 2): 10, ("b", 2**41 + 1): 10}
    evaluated = {key: set(range(count)) for key, count in attempts.items()}
    assert attempts_after_restores(evaluated) == [4]
