"""Checkers of a run: pure functions over the clients' history and the shares that nodes gave.

There is one file per check. The checkers do not know where the history comes from (simulator,
processes or containers).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers import (
    budget,
    durable,
    equal_state,
    linearizable,
    one_charge,
    sticky_lock,
)
from chaos.checkers.findings import FinalState, NodeState, Violation
from chaos.checkers.operations import NEVER, Operation, pair
from chaos.history import Event

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from chaos.checkers.model import ModelState
    from chaos.witness import Testimony

__all__ = ["FinalState", "NodeState", "Violation", "judge"]


def judge(
    history: Sequence[Event],
    testimony: Testimony,
    final: FinalState,
    limit: int,
    restored: Mapping[str, ModelState] | None = None,
    *,
    finalized: bool = False,
) -> list[Violation]:
    """Check a whole run against I1 to I8 and I12; returns the violations.

    Args:
        history: every event of every client, in order.
        testimony: the shares that nodes gave, and the elements that were combined.
        final: the reads after healing, which may also be in the history, and state hashes.
        limit: the cluster's limit of guesses.
        restored: the first state of each account, if the history begins with a restore.
        finalized: whether every node is known to have level 6. If not, any deletion may be final.
    """
    operations, found = pair(history)
    known = set(map(id, history))
    extra = [each for each in final.reads if id(each) not in known and each not in history]
    # All final reads have the same time, after everything else.
    begin, end = len(history), len(history) + 1
    operations += [Operation(each, each, begin, end, end) for each in extra if each.phase == "ok"]
    # The attempts that a restored record lists count as sent before the history began.
    listed = [
        Operation(Event(0, 0, 0, "attempt", "invoke", account, attempt_id=name), None, -1, NEVER)
        for account, state in (restored or {}).items()
        for name in sorted((state.hidden or state).attempts)
    ]
    return [
        *found,
        *budget.check(listed + operations, testimony, limit),
        *one_charge.check(listed + operations, testimony, limit),
        *sticky_lock.check(listed + operations, testimony),
        *durable.check(operations, final, limit),
        *linearizable.check(operations, limit, restored or {}, finalized=finalized),
        *equal_state.check(final.states),
    ]
