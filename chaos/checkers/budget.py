"""Checks that no more attempts were evaluated than the rules allow (I1, I2, I6).

The limit holds for each registration and era. A registration gets a further era only through a
client's proof or through an undo. The era that an undo begins shares its limit with the era before
the deletion. Each seat also enforces the same limit with its own ledger.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise
from typing import TYPE_CHECKING

from chaos.checkers.findings import Violation, short
from quorumvault_engines.encoding import b64u_decode

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from chaos.checkers.operations import Operation
    from chaos.witness import Testimony

THRESHOLD = 3


def hexed(name: str) -> str:
    """Convert an id from base64url, as in the API, to hex, as in the nodes' logs of shares."""
    return b64u_decode(name, 32).hex()


def check(operations: Sequence[Operation], testimony: Testimony, limit: int) -> list[Violation]:
    """Find shares and evaluations that the rules do not allow."""
    return [
        *_evaluated(testimony, limit),
        *ledgers(testimony, limit),
        *_unasked(operations, testimony),
        *_unproven(operations, testimony, limit),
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


def _unproven(
    operations: Sequence[Operation], testimony: Testimony, limit: int
) -> Iterator[Violation]:
    """Find eras that began without a proof, and undos that allowed extra guesses.

    The first era of a registration needs no proof.
    """
    proofs: set[tuple[str, int]] = set()
    for each in operations:
        call = each.call
        if call.op == "prove" and not call.forged and call.registration_id:
            if call.era is None:
                return  # The history does not say which era was proven.
            proofs.add((hexed(call.registration_id), call.era))
    opened: dict[str, set[int]] = defaultdict(set)
    for attempt in testimony.given:
        opened[attempt.registration_id].add(attempt.era)
    undos = {(hexed(x.registration_id), x.call.era) for x in operations if x.op == "undo"}
    evaluated = testimony.evaluated(THRESHOLD)
    for registration, eras in sorted(opened.items()):
        name = f"registration {short(registration)}"
        made = set(evaluated.get((registration, min(eras)), ()))
        for before, era in pairwise(sorted(eras)):
            is_undone = (registration, era - 1) in undos
            if not is_undone and (registration, era - 1) not in proofs:
                said = f"shares were given in eras {sorted(eras)} of {name}"
                yield Violation("budget", "I6", f"{said}, but nobody made a proof in era {era - 1}")
            is_kept = is_undone and all((registration, x) not in proofs for x in range(before, era))
            made = (made if is_kept else set()) | evaluated.get((registration, era), set())
            if is_kept and len(made) > limit:
                said = f"{len(made)} attempts of {name} were evaluated around an undo"
                yield Violation("budget", "I1", f"{said} in era {era - 1}; the limit is {limit}")
