"""I3: an exhausted record evaluates no new attempt without a proof, a locked one none at all.

A record is known to be exhausted from an answer with no guesses left, a read, or a refusal. An
attempt first sent after that may only be answered if a proof or an activation came in between.
After a lock, only an activation or a deletion makes new attempts possible.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING

from chaos.checkers.budget import hexed
from chaos.checkers.findings import Violation, short
from chaos.checkers.operations import NEVER, by_account

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.checkers.operations import Operation
    from chaos.witness import Testimony


def check(operations: Sequence[Operation], testimony: Testimony) -> list[Violation]:
    """Find attempts that were answered, or got shares, after a lock."""
    found: list[Violation] = []
    for account, made in by_account(operations).items():
        found += _answered(account, made)
        found += _shared(account, made, testimony)
    return found


def _answered(account: str, made: Sequence[Operation]) -> list[Violation]:
    first_sent = _first_sent(made)
    attempts = sorted((each for each in made if each.op == "attempt"), key=lambda one: one.begin)
    begins = [each.begin for each in attempts]
    found: list[Violation] = []
    for shut in (each for each in made if _exhausted(each) or _locked(each)):
        final = _locked(shut)
        opened = _opened(made, {"activate"} if final else {"activate", "prove"}, since=shut)
        # Look only at later operations that ended before the record could be unlocked.
        for later in attempts[bisect_left(begins, shut.end) : bisect_left(begins, opened)]:
            if not later.ok or later.end > opened:
                continue
            if not final and first_sent[later.attempt_id] < shut.end:
                continue  # it was charged before, and may be answered again within the grace period
            word = "locked" if final else "exhausted"
            found.append(
                Violation(
                    "sticky_lock",
                    "I3",
                    f"account {account} was {word} at {shut}, and yet attempt"
                    f" {short(later.attempt_id)} was answered at {later}",
                )
            )
    return found


def _shared(account: str, made: Sequence[Operation], testimony: Testimony) -> list[Violation]:
    """Find shares for attempts that were first sent after the account had used its last guess.

    The nodes do not record when they gave a share, so the check uses the time at which the client
    first sent the attempt.
    """
    first_sent = _first_sent(made)
    names = {hexed(name): name for name in first_sent}
    full = {
        (hexed(each.registration_id), each.era): each
        for each in reversed(made)
        if _exhausted(each) and each.registration_id and each.era is not None
    }
    found: list[Violation] = []
    for attempt, seats in testimony.given.items():
        shut = full.get((attempt.registration_id, attempt.era))
        name = names.get(attempt.attempt_id)
        if shut is not None and name is not None and first_sent[name] > shut.end:
            found.append(
                Violation(
                    "sticky_lock",
                    "I3",
                    f"account {account} was exhausted in era {attempt.era} at {shut}, and seats"
                    f" {sorted(seats)} gave shares for attempt {short(name)}, sent later",
                )
            )
    return found


def _first_sent(made: Sequence[Operation]) -> dict[str, int]:
    sent: dict[str, int] = {}
    for each in made:
        if each.op == "attempt":
            sent.setdefault(each.attempt_id, each.begin)
    return sent


def _exhausted(each: Operation) -> bool:
    if each.op == "attempt":
        return (each.ok and each.remaining == 0) or (each.failed and each.code == "exhausted")
    return (
        each.op == "observe"
        and each.ok
        and each.answer is not None
        and (each.answer.state == "exhausted")
    )


def _locked(each: Operation) -> bool:
    if each.op == "attempt":
        return each.failed and each.code == "locked"
    return (
        each.op == "observe"
        and each.ok
        and each.answer is not None
        and (each.answer.state == "locked")
    )


def _opened(made: Sequence[Operation], keys: set[str], *, since: Operation) -> float:
    """Return the earliest position after `since` at which the account may have been reopened.

    `keys` names the kinds of operations that reopen it. A proof for another era does not.
    """
    return min(
        (
            each.begin
            for each in made
            if each.op in keys
            and not each.call.forged
            and each.end > since.begin
            and not (each.op == "prove" and _other_era(each, since))
        ),
        default=NEVER,
    )


def _other_era(proof: Operation, shut: Operation) -> bool:
    known = proof.call.era is not None and shut.era is not None
    return known and proof.call.era != shut.era
