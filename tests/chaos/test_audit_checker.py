"""The audit checker excuses a missing event only where the specification allows that."""

from __future__ import annotations

from itertools import count

import pytest
from msgspec.structs import replace

from chaos.checkers import audit
from chaos.history import Event, Seen
from node.audit.lines import Line


def history_of(guesses_by_era):
    """The last guess of each era is proven; None is an era that ends without a proof."""
    versions = count(1)
    for era, guesses in enumerate(guesses_by_era, 1):
        for op in [*["attempt"] * guesses, "prove"] if guesses else []:
            version = next(versions)
            attempt_id = f"attempt-{version - (op == 'prove')}"
            call = Event(0, 1, 1, op, "invoke", "alice", era=era, attempt_id=attempt_id)
            yield call
            yield replace(call, phase="ok", receipt=Seen("vault", 0, version, version, 0))


@pytest.mark.parametrize(
    ("guesses_by_era", "required"),
    [
        ([4], 3),
        ([4, 1], 2),
        ([4, 1, 1], 1),
        ([4, None, 1], 3),
        ([2, 3], 2),
        ([3, 2, 1], 0),
    ],
)
def test_each_later_login_excuses_one_guess_of_an_era(guesses_by_era, required):
    found = audit.check(list(history_of(guesses_by_era)), {"alice": b"a"}, {}, [], 10)
    assert sum("no trail has the wrong guess" in str(each) for each in found) == required


def test_every_node_must_have_the_release_of_each_acknowledged_proof():
    def found(trails):
        told = audit.check(list(history_of([1])), {"alice": b"a"}, trails, [], 10)
        return [each.sentence for each in told if "release" in each.sentence]

    release = Line(kind="key-released", id="0-0-2-1", record="61", version=2, shard=0, index=2)
    registered = replace(release, kind="registered", id="0-0-0-0", version=0, index=0)
    assert not found({1: [registered, release]})
    assert "no trail has the release" in found({1: [registered]})[0]
    assert "node 2 lacks key-released" in found({1: [registered, release], 2: [registered]})[0]


@pytest.mark.parametrize(
    "missing", ["registered", "wrong-guess", "exhausted", "recovered", "locked", "deleted"]
)
def test_a_node_may_lack_only_the_event_of_a_late_proof(missing):
    """A restarted node reports a late proof again, with the version of the last wrong guess."""
    versions = {"registered": 0, "wrong-guess": 1, "exhausted": 1, "recovered": 1}
    versions |= {"locked": 2, "deleted": 3}
    whole = [
        Line(kind=kind, id=f"0-0-{index}-0", record="61", version=version, shard=0, index=index)
        for index, (kind, version) in enumerate(versions.items())
    ]
    trails = {1: whole, 2: [line for line in whole if line.kind != missing]}
    found = audit.check(list(history_of([2])), {"alice": b"a"}, trails, [], 10)
    lacking = [each.sentence.split()[4] for each in found if "node 2 lacks" in each.sentence]
    assert lacking == ([] if missing == "recovered" else [missing])
