"""Whether a device may have the last copy of its key, for every combination of the facts."""

from __future__ import annotations

from typing import get_args

import pytest

from quorumvault.backup.key.lock_state import Reply
from quorumvault.backup.key.safety import SavedAnswer, assess

DAY_S = 86_400
RECENT = (0, 30 * DAY_S - 1, -1, -29 * DAY_S)
OLD = (30 * DAY_S, 400 * DAY_S, -30 * DAY_S, -57 * 365 * DAY_S)
SAFE, UNCONFIRMED, AT_RISK = "safe", "unconfirmed", "at-risk"

TABLE = [
    # The answer, whether the key is superseded, and the result for a new, recent and old answer.
    ("held", False, SAFE, UNCONFIRMED, AT_RISK),
    ("held", True, SAFE, UNCONFIRMED, AT_RISK),
    ("move-due", False, SAFE, UNCONFIRMED, AT_RISK),
    ("move-due", True, SAFE, UNCONFIRMED, AT_RISK),
    ("replaced", False, AT_RISK, AT_RISK, AT_RISK),
    ("replaced", True, SAFE, UNCONFIRMED, AT_RISK),
    ("moved", False, AT_RISK, AT_RISK, AT_RISK),
    ("moved", True, SAFE, UNCONFIRMED, AT_RISK),
    ("gone", False, AT_RISK, AT_RISK, AT_RISK),
    ("gone", True, AT_RISK, AT_RISK, AT_RISK),
    ("exhausted", False, AT_RISK, AT_RISK, AT_RISK),
    ("exhausted", True, AT_RISK, AT_RISK, AT_RISK),
    ("reverted", False, AT_RISK, AT_RISK, AT_RISK),
    ("reverted", True, AT_RISK, AT_RISK, AT_RISK),
    ("other-account", False, AT_RISK, AT_RISK, AT_RISK),
    ("other-account", True, AT_RISK, AT_RISK, AT_RISK),
    (None, False, AT_RISK, AT_RISK, AT_RISK),
    (None, True, AT_RISK, AT_RISK, AT_RISK),
]


@pytest.mark.parametrize(("answer", "superseded", "new", "recent", "old"), TABLE)
def test_only_a_good_answer_counts_and_only_for_30_days(answer, superseded, new, recent, old):
    assert assess(answer, None, superseded=superseded) == new
    assert {assess(answer, age_s, superseded=superseded) for age_s in RECENT} == {recent}
    assert {assess(answer, age_s, superseded=superseded) for age_s in OLD} == {old}


def test_the_table_has_every_case():
    answers = (*get_args(SavedAnswer), "other-account", None)
    assert {row[:2] for row in TABLE} == {(a, b) for a in answers for b in (False, True)}


@pytest.mark.parametrize(
    ("answer", "superseded", "recent"), [(*r[:2], r[3]) for r in TABLE if r[0]]
)
def test_a_saved_answer_is_judged_alike_without_the_storage(answer, superseded, recent):
    saved = Reply(answer, superseded).to_save().answer
    assert saved in get_args(SavedAnswer)
    assert assess(saved, DAY_S, superseded=False) == recent
