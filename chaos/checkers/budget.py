"""I1, I2 and I6: could more attempts be evaluated than the rules allow?

The limit holds for each registration and era. A registration gets a further era only by a proof
that a client made. Each seat keeps the same limit by its own ledger.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from chaos.checkers.findings import Violation, short
from quorumvault_engines.encoding import b64u_decode

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.checkers.operations import Operation
    from chaos.witness import Testimony

THRESHOLD = 3


def hexed(name: str) -> str:
    """Convert an id from the form in the API to that in the witness file."""
    return b64u_decode(name, 32).hex()


def check(operations: Sequence[Operation], testimony: Testimony, limit: int) -> list[Violation]:
    """Find shares and evaluations that the rules do not allow."""
    return [
        *_evaluated(testimony, limit),
        *ledgers(testimony, limit),
        *_unasked(operations, testimony),
        *_unproven(operations, testimony),
    ]


def _evaluated(testimony: Testimony, limit: int) -> list[Violation]:
    return [
        Violation(
            "budget",
            "I1",
            f"registration {short(registration)} in era {era}: {len(attempts)} attempts evaluated,"
            f" the limit is {limit}: {sorted(map(short, attempts))}",
        )
        for (registration, era), attempts in testimony.evaluated(THRESHOLD).items()
        if len(attempts) > limit
    ]


def ledgers(testimony: Testimony, limit: int) -> list[Violation]:
    """Find seats that gave shares for more than `limit` attempts between two proofs."""
    given: dict[tuple[str, int, int], set[str]] = defaultdict(set)
    for attempt, seats in testimony.given.items():
        for seat in seats:
            given[attempt.registration_id, attempt.era, seat].add(attempt.attempt_id)
    return [
        Violation(
            "budget",
            "I1",
            f"seat {seat} gave shares for {len(attempts)} attempts of registration"
            f" {short(registration)} in era {era}; the limit is {limit}",
        )
        for (registration, era, seat), attempts in given.items()
        if len(attempts) > limit
    ]


def _unasked(operations: Sequence[Operation], testimony: Testimony) -> list[Violation]:
    """Find shares for attempts that no client made."""
    made = {hexed(each.attempt_id) for each in operations if each.op == "attempt"}
    return [
        Violation(
            "budget",
            "I2",
            f"seats {sorted(seats)} gave shares for attempt {short(attempt.attempt_id)}, which no"
            f" client made (registration {short(attempt.registration_id)}, era {attempt.era})",
        )
        for attempt, seats in testimony.given.items()
        if attempt.attempt_id not in made
    ]


def _unproven(operations: Sequence[Operation], testimony: Testimony) -> list[Violation]:
    """Find eras after the first that began without a proof."""
    proofs: set[tuple[str, int]] = set()
    for each in operations:
        call = each.call
        if call.op == "prove" and not call.forged and call.registration_id:
            if call.era is None:
                return []  # The history does not say which era was proven.
            proofs.add((hexed(call.registration_id), call.era))
    opened: dict[str, set[int]] = defaultdict(set)
    for attempt in testimony.given:
        opened[attempt.registration_id].add(attempt.era)
    return [
        Violation(
            "budget",
            "I6",
            f"shares were given in eras {sorted(eras)} of registration {short(registration)}, but"
            f" nobody made a proof in era {era - 1}",
        )
        for registration, eras in sorted(opened.items())
        for era in sorted(eras)[1:]
        if (registration, era - 1) not in proofs
    ]
