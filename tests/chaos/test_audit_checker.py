"""The audit checker excuses a missing wrong guess only where a later login explains it."""

from __future__ import annotations

from itertools import count

import pytest
from msgspec.structs import replace

from chaos.checkers import audit
from chaos.history import Event, Seen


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
