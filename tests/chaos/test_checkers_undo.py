"""The checkers know hidden keys, undos and purges."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from chaos.checkers import FinalState, audit, judge
from chaos.checkers.model import ModelState
from node.audit.lines import Line
from tests.support.chaos.checker_kit import LIMIT, ScriptedHistory, name, seen

NOT_LINEARIZABLE = {("linearizable", "I7")}


def found(story, final=None, first=None, *, finalized=True):
    final = final or FinalState()
    findings = judge(story.events, story.testimony, final, LIMIT, first, finalized=finalized)
    return {(each.check, each.rule) for each in findings}


def hidden(*, final=False):
    """A key with two guesses left is deleted, which begins era 2 with version 4."""
    story = ScriptedHistory().enrolled().guessed("a", 2, 3).gave("a")
    return story.deleted(1, 4, final)


def undo(story, era, version, remaining=2):
    asked = {"era": era, "registration_id": name("key")}
    return story.did("undo", asked, {"guesses_remaining": remaining, "receipt": seen(version)})


def purged(story):
    return story.looked("none", None, 3, 5, registration="")


def test_an_undone_key_goes_on_with_its_list_and_the_undo_may_be_repeated():
    story = undo(undo(hidden(), 2, 5), 2, 5).looked("active", 2, 3, 5)
    story.guessed("a", 2, 5, era=3, replayed=True).gave("a", era=3)
    story.guessed("b", 1, 6, era=3).gave("b", era=3).proved("b", 7, era=3)
    assert not found(story.looked("active", 3, 4, 7))


@pytest.mark.parametrize(
    "story",
    [
        undo(hidden(), 2, 5, remaining=3),
        undo(hidden(final=True), 2, 5),
        undo(purged(hidden()), 3, 6),
        undo(hidden().enrolled("new", era=2, version=4).deleted(3, 7), 4, 8),
        purged(hidden(final=True)),
        purged(hidden()).looked("none", None, 4, 6, registration=""),
        hidden().guessed("b", 1, 5, era=2),
    ],
    ids=["more guesses", "final", "purged", "replaced", "nothing to purge", "two purges", "guess"],
)
def test_an_impossible_step_after_a_deletion_is_noticed(story):
    assert found(story, finalized=False) >= NOT_LINEARIZABLE


def test_an_exhausted_key_cannot_be_brought_back():
    story = ScriptedHistory().enrolled().guessed("a", 2, 3).guessed("b", 1, 4).guessed("c", 0, 5)
    assert found(undo(story.deleted(1, 6), 2, 7, remaining=0)) == NOT_LINEARIZABLE


@pytest.mark.parametrize("finalized", [False, True])
def test_only_a_vault_that_may_be_unfinalized_can_have_erased_the_key_at_once(finalized):
    asked = {"era": 2, "registration_id": name("key")}
    story = hidden().did("undo", asked, {"code": "not-registered"}, phase="fail")
    story.deleted(2, 4, final=True)
    assert found(story, finalized=finalized) == (NOT_LINEARIZABLE if finalized else set())


@pytest.mark.parametrize(("guesses", "expected"), [("ac", set()), ("bcd", {("budget", "I1")})])
def test_the_eras_before_and_after_an_undo_share_one_limit(guesses, expected):
    story = undo(hidden(), 2, 5)
    for client, guess in enumerate(guesses, 2):
        story.call(client, "attempt", attempt_id=name(guess)).gave(guess, era=3)
    assert found(story) == expected


def test_a_purge_may_come_between_two_final_reads():
    story = purged(hidden().looked("none", None, 2, 4, registration="", node=2))
    assert not found(story, FinalState((story.events[-3], story.events[-1])))


@pytest.mark.parametrize("era", [2, 3])
def test_a_history_may_begin_with_a_key_that_is_possibly_hidden(era):
    story = ScriptedHistory().enrolled(era=era, version=era + 2)
    first = {"alice": ModelState(4, 2, hidden=ModelState())}
    assert not found(story, first=first, finalized=False)


@pytest.mark.parametrize("undo_until", [None, "2027-01-01T00:00:00Z"])
def test_the_trail_has_an_undo_only_after_a_deletion_that_hid_the_key(undo_until):
    kinds = {2: "registered", 3: "wrong-guess", 4: "deleted", 5: "deletion-undone"}
    lines = [
        Line(kind=kind, id=f"0-0-{at}-0", record="61", version=at, shard=0, index=at)
        for at, kind in kinds.items()
    ]
    lines[1] = replace(lines[1], guesses_remaining=2)
    lines[2] = replace(lines[2], undo_until=undo_until)
    history = undo(hidden(), 2, 5).events
    assert bool(audit.check(history, {"alice": b"a"}, {1: lines}, [], LIMIT)) == (not undo_until)
    assert audit.check(history, {"alice": b"a"}, {1: lines, 2: lines[:3]}, [], LIMIT)
